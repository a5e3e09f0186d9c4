-- How `moonclave exec` reads the file with its code.
local command = require "moonclave.cli.command.exec"

describe("moonclave exec FILE", function()
  it("skips a byte order mark and a shebang, and keeps the line numbers", function()
    local path = os.tmpname()
    finally(function() os.remove(path) end)
    for _, start in ipairs { "", "\u{FEFF}", "#!/bin/lua", "\u{FEFF}#!/bin/lua" } do
      assert(io.open(path, "wb")):write(start, "\nreturn #state"):close()
      local options = { path }
      command.check(options)
      assert.equal("\nreturn #state", options.code)
    end
  end)

  it(
    "says that a script in UTF-16 must be saved as UTF-8",
    function()
      assert.matches(
        "as UTF%-8",
        select(2, pcall(command.check, { eval = { "\255\254a" } })).message
      )
    end
  )

  it("may be replaced by several -e, but not by empty code", function()
    local options = { eval = { "local a = 1", "return a" } }
    command.check(options)
    assert.equal("local a = 1\nreturn a", options.code)
    assert.matches("empty", select(2, pcall(command.check, { eval = { " " } })).message)
  end)
end)
