-- What the operator is told when something stops a rollback.
local cluster = require "support.cluster"
local connect = require "moonclave".connect
local expect = require "support.expect"
local pack = require "moonclave.channel".pack
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer" }
fsm.sql = { tables = { items = { key = { "id" }, columns = columns } } }
%s
return fsm]]

local function has(text, part) assert.matches(part, text, 1, true) end

describe("a rollback #extra", function()
  local folder, c
  before_each(function() folder = shell.folder() end)
  after_each(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)

  local function app(text)
    shell.write(folder.path .. "/fsm.lua", APP:format(text))
    return folder.path
  end
  local function start(text) c = cluster.started { nodes = 1, app = app(text) } end
  local function run(code, name, ...)
    return (expect.exit(code, cluster.moonclave(name, "--addr", c:address "n1", "--yes", ...)))
  end

  for kind, column in pairs {
    required = '"integer"',
    ["required computed"] = '{ type = "integer", computed = function() return 1 end }',
  } do
    cluster.it(("is announced as impossible if a %s column is removed"):format(kind), function()
      start("columns.n = " .. column)
      for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do
        assert.matches(
          "rollback  NOT possible: [^\n]*items.n[^\n]*in the previous app's files",
          run(0, "deploy", app "", "--keep-data", flag)
        )
      end
      assert.not_matches("default", run(1, "rollback"))
    end)
  end

  cluster.it("brings back a removed column that is optional or has a default", function()
    start 'columns.a, columns.b = "integer?", { type = "integer", default = 1 }'
    assert.not_matches(
      "NOT possible",
      run(0, "deploy", app "", "--keep-data", "--skip-dry-run")
    )
    run(0, "rollback")
  end)

  cluster.it("is not announced as impossible if a deploy reuses a former name", function()
    start 'columns.b = { type = "integer", renamed_from = "a" }'
    local reusing = app 'columns.a, columns.b = "string?", "integer"'
    assert.not_matches("NOT possible", run(0, "deploy", reusing, "--skip-dry-run"))
    run(0, "rollback")
  end)

  cluster.it("names `import --abandon` while an import is unfinished", function()
    start ""
    run(0, "deploy", app "-- changed")
    local client <close> = assert(connect { addresses = { c:address "n1" } })
    local record = { name = "f", line = 1, tables = { items = true } }
    local writes = pack { { fence = 0, since = 1000 }, { unfinished = record } }
    assert(client:rpc("state/import", { writes }))
    has(run(1, "rollback"), "`moonclave import --abandon`")
    has(run(1, "rollback", "--skip-dry-run"), "`moonclave import --abandon`")
    run(0, "import", "--abandon")
    run(0, "rollback")
  end)
end)
