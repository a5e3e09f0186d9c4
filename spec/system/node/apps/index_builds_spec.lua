-- A unique index is added to a large table of a real cluster.
local cluster = require "support.cluster"
local expect = require "support.expect"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "id" }, columns = { id = "integer", v = "integer" }, indexes = %s }
fsm.sql = { tables = { t = t } }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 2000 do ctx.sql.put("t", { id = id, v = id %% 1999 }) end
end
function fsm.commands.repair(_, _, ctx) ctx.sql.delete("t", { id = 2000 }) end
function fsm.commands.find(_, _, ctx) return t.indexes and ctx.sql.get("t.by_v", { v = 77 }).id end
return fsm]]

describe("a new unique index on a large table", function()
  cluster.it("reports its duplicates, and is completed after a restore", function()
    local c <close> = cluster.new { nodes = 1 }
    local function run(name, ...)
      return expect.exit(0, cluster.moonclave(name, "--addr=" .. c:address "n1", ...))
    end
    local function call(code)
      return expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", code))
    end
    local function await_failure()
      cluster.eventually("the duplicates in the health report", function()
        local _, text = cluster.moonclave("health", "--addr=" .. c:address "n1")
        return text:find "they begin with { id = 1 } like { id = 2000 }"
      end)
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format "nil")
    c:start()
    call "command.fill {} command.find {}"
    cluster.write_file(c.app, APP:format "{ by_v = { 'v', unique = true } }")
    local replay = { "inspect", "replay", "--last=1", "--app", c.app, "--addr", c:address "n1" }
    assert.matches("next app: 77", (expect.exit(0, cluster.moonclave(table.unpack(replay)))))
    local deployed = run("deploy", c.app, "--yes")
    assert.matches("the index t.by_v will not be ready at once", deployed)
    assert.matches("new indexes are being built or checked", deployed)
    await_failure()
    assert.matches("new indexes: 0 building, 0 validating, 1 failed", (run "status"))
    assert.matches("warning: rows of the cluster break", (run("export", c.folder .. "/export")))
    run("backup", c.folder .. "/backup")
    call "command.repair {}"
    run("restore", c.folder .. "/backup", "--yes")
    await_failure()
    call "command.repair {}"
    cluster.eventually("the index to be ready", function()
      local status = c:status "n1"
      return status and not status:find "tables_indexes"
    end)
    assert.matches("77", (call "command.find {}"))

    -- The dry run of the next change reads the cluster's rows through the retired index.
    cluster.write_file(
      c.app,
      APP:format "{ by_v = { 'v', unique = true, where = { v = 77 } } }"
    )
    deployed = run("deploy", c.app, "--yes")
    assert.matches(
      "retires the unique index t.by_v on %(v%): a later deploy drops it",
      deployed
    )
    assert.matches("77", (call "command.find {}"))
    run("backup", c.folder .. "/retired")
    run("restore", c.folder .. "/retired", "--yes")
    assert.matches("77", (call "command.find {}"))
  end)
end)
