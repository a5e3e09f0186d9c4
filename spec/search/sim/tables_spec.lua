-- The SQL tables under all faults. spec/support/native/sim/rows.c compares each node's file with a
-- model.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "moonclave.sim"

local APP = "spec/search/sim/tables"

describe("SQL tables under all faults", function()
  it("equal the model on every node, through crashes, damage, copies and repairs", function()
    local situations = { "sql_ahead", "sql_copied", "sql_flips_found", "sql_copies_flipped" }
    search.check({ 1, 4, 25 }, { app = APP, divergence = true }, situations)
  end)

  -- MOONCLAVE_DEPTH=100 runs 2,000 seeds.
  it(
    "reach no second node or backup with a page whose write was lost or misplaced",
    function()
      search.check({ 2, 4, 20 }, { app = APP, lost_writes = true }, {
        "sql_writes_lost",
        "sql_writes_misplaced",
        "sql_lost_writes_found",
        "sql_copied",
        "sql_backups",
        "sql_backups_rejected",
      })
    end
  )

  it(
    "are restored from backups that have their rows, and from backups that do not #extra",
    function()
      local options = { machine = "lua", app = "spec/search/sim/app_rows", restores = true }
      -- sql_queued: commands go on during a long write.
      search.check({ 1, 4, 25 }, options, { "sql_restored", "sql_queued" })
    end
  )

  it("follow a deploy that adds a table and a column, and changes indexes #extra", function()
    local file <close> = assert(io.open(APP .. "/fsm.lua"))
    local changed = file:read "a":gsub(
      "return fsm",
      [[
      fsm.version = 2
      fsm.sql.tables.entries.columns.added = "string?"
      fsm.sql.tables.entries.indexes = { { "added", "n" } }
      fsm.sql.tables.later = { columns = { id = "string" }, key = { "id" } }
      function fsm.migrate(state, _, ctx)
        ctx.sql.put("later", { id = "" })
        ctx.sql.put("entries", { account = "", n = 0, order = "", added = "yes" })
        return state
      end
      return fsm]]
    )
    local path = os.tmpname()
    os.remove(path)
    path = path .. ".lua"
    finally(function() os.remove(path) end)
    assert(io.open(path, "w")):write(changed):close()
    for seed = 1, depth(1, 20) do
      local result = sim.run { app = APP, deploy = path, seed = seed }
      assert(result.ok, sim.report(result))
    end
  end)
end)
