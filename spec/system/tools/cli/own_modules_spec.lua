-- The tools must not guess what an app does from the keys of its state or the words in its source.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local FILES = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" {}
fsm.use("bowling", { init = function() return { lanes = {}, runs = {}, calls = { 1 } } end })
return fsm]],
  ["api.lua"] = 'return (require "background")',
  ["background.lua"] = "return { tasks = { idle = function() end } }",
  ["lines"] = '{"path":["bowling","lanes","a"],"value":1}\n',
}

describe("for an app whose own module has the keys of a shipped one, #extra", function()
  local folder, c
  local function must(...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return expect.exit(0, cluster.execute(cluster.program, words))
  end
  local function preview() return must("restore", folder .. "/backup", "--dry-run") end

  lazy_setup(function()
    folder = cluster.folder()
    for name, text in pairs(FILES) do
      shell.write(folder .. "/" .. name, text)
    end
    cluster.run(function()
      c = cluster.started { nodes = 1, app = folder }
      must("backup", folder .. "/backup")
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
    shell.remove(folder)
  end)

  cluster.it(
    "a restore reports no open work in that module",
    function() assert.not_matches("bowling", preview()) end
  )

  cluster.it(
    "a restore warns of tasks that api.lua takes from another file",
    function() assert.matches("hold: [^\n]*tasks", preview()) end
  )

  cluster.it("an import writes no single keys of that module", function()
    local address = "--addr=" .. c:address "n1"
    assert.matches(
      "state.bowling belongs to a module, whose data can only be replaced as a whole",
      expect.exit(
        1,
        cluster.moonclave("import", folder .. "/lines", "--mode=replace", "-y", address)
      )
    )
  end)
end)
