-- The lists in the guide's page on stability equal the program's own tables, so that nothing
-- becomes stable, or stops being stable, without a change to that page. public_names_spec.lua
-- covers the other names.
local shell = require "support.shell"

local PAGE = shell.read "src/guide/stability.md"

local function set_of(text, pattern)
  local set = {}
  for match in text:gmatch(pattern) do
    set[match] = true
  end
  return set
end

describe("the page on stability", function()
  it("lists the stable names of the REPL, which all exist", function()
    local session = require "moonclave.cli.repl.session".new {}
    local promised = {}
    for _, name in ipairs { "command", "exec", "member", "query", "sql", "state" } do
      promised[name] = rawget(session.environment, name) ~= nil
    end
    assert.same(promised, set_of(PAGE:match "The stable names are(.-)%.%s", "`(.-)`"))
  end)

  it("names each of Moonclave's environment variables", function()
    local reads =
      shell.must "grep -rhE 'getenv|environment[.]get' lua src --include=*.lua --include=*.c"
    assert.same(set_of(reads, "MOONCLAVE_[%u_]+"), set_of(PAGE, "MOONCLAVE_[%u_]+"))
  end)
end)
