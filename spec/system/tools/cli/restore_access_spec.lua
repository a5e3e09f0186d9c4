-- What `moonclave restore` says about the API of the backup's app, which only the nodes may load.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local FSM =
  "return { commands = { pay = function() end, wipe = function() end }, declare = { %s } }"

describe("moonclave restore #extra", function()
  local folder, c
  local function must(...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return expect.exit(0, cluster.execute(cluster.program, words))
  end
  local function preview(...) return must("restore", folder .. "/backup", "--dry-run", ...) end

  -- Makes a backup of an app with this api.lua and these declarations, and then deploys one in
  -- which `wipe` is internal.
  local function back_up(api, declarations)
    shell.write_files(
      folder .. "/app",
      { ["fsm.lua"] = FSM:format(declarations or ""), ["api.lua"] = api }
    )
    c = cluster.started { nodes = 1, app = folder .. "/app" }
    must("backup", folder .. "/backup")
    shell.write(folder .. "/app/fsm.lua", FSM:format 'wipe = { access = "internal" }')
    shell.write(folder .. "/app/api.lua", "return {}")
    must("deploy", folder .. "/app", "--yes")
  end

  before_each(function() folder = cluster.folder() end)
  after_each(function()
    cluster.run(function() c:close() end)
    shell.remove(folder)
  end)

  cluster.it("prints the access rules that change, also with --force", function()
    back_up("return {}", 'wipe = { access = "public" }, pay = { access = "admin" }')
    for _, text in ipairs { preview(), (preview "--force") } do
      assert.matches("opens: +nobody %-> public: wipe\ncloses: +write %-> admin: pay\n", text)
      assert.not_matches("tasks", text)
    end
    assert.matches('"routes": ?{}', preview("--json", "--yes"))
  end)

  cluster.it("prints the fields of results that it reveals, and what it narrows", function()
    back_up("return {}", 'pay = { arguments = { sum = "integer" } }')
    shell.write(folder .. "/old.lua", FSM:format 'pay = { arguments = { sum = "integer" } }')
    local hiding = 'wipe = { access = "internal", result = { id = "any" } }'
    shell.write(folder .. "/app/fsm.lua", FSM:format(hiding))
    must("deploy", folder .. "/app", "--yes")
    local text = preview("--app", folder .. "/old.lua")
    assert.matches("the result of wipe: all fields\n", text)
    assert.matches("narrows:  pay: arguments.sum is now required\n", text)
  end)

  cluster.it("prints the default rules of a backup without api.lua", function()
    back_up(nil)
    assert.matches("opens: +nobody %-> write: wipe\n", preview())
  end)

  cluster.it("says so if it cannot know the access rules", function()
    back_up(("assert(not io.open %q) return {}"):format(folder .. "/backup"))
    assert.matches("not reported the backup's access rules", preview "--force")
  end)
end)
