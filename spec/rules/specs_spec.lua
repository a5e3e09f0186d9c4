-- The rules for the specs themselves (spec/README.md).
local cluster = require "support.cluster"
local shell = require "support.shell"

describe("the specs", function()
  it("are in five folders", function()
    local expected = { "README.md", "rules", "search", "support", "system", "unit" }
    assert.same(expected, shell.lines(shell.must "LC_ALL=C ls spec"))
  end)

  it("fail in spec/unit if they start a process, and only there", function()
    local SPEC = [[
      it("popen", function() io.popen "true":close() end)
      it("execute", function() os.execute "true" end)
      local cluster = require "support.cluster"
      cluster.it("spawn", function() cluster.execute("true", {}) end)]]
    local folder = cluster.folder()
    finally(function() shell.remove(folder) end)
    for group, expected in pairs { unit = "^0 success.* 3 errors", system = "^3 successes" } do
      local path = ("spec/%s/a_spec.lua"):format(group)
      shell.write_files(folder, { [path] = SPEC })
      local _, text = shell.run("busted --lua=lua5.4 '%s/%s'", folder, path)
      assert.matches(expected, text:match "%d+ success[^\n]*" or text)
    end
  end)
end)
