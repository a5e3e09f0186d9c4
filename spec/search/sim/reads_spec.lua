-- Commands, timers and queries that read rows, under all faults.
local depth = require "support.depth"
local search = require "search.sim.search"
local shell = require "support.shell"
local sim = require "support.units.sim"

local APP = "spec/search/sim/reads"

-- The app's next version adds a column, and reads and changes all rows in its migrate.
local NEXT = shell.must("cat %s/fsm.lua", APP):gsub(
  "return fsm",
  [[
fsm.version = 2
fsm.sql.tables.counters.columns.unit = { type = "string", default = "each" }
function fsm.migrate(state, _, ctx)
  for row in ctx.sql.range("counters", "all") do
    expect(state, state.owners[row.owner][row.id] .. "each", row.value .. row.unit)
    if row.id > 12 then
      ctx.sql.update("counters", { owner = row.owner, id = row.id }, { unit = "dozen" })
    end
  end
  return state
end
return fsm]]
)

describe("reads of rows under all faults", function()
  local seeds = depth(1, 25)

  -- Some situations are rare, so a deep search goes on with further seeds until it has met all.
  local function assert_meets(situations, options)
    for round = 1, math.max(8, 200 // seeds) do
      options.first, options.last = (round - 1) * seeds + 1, round * seeds
      local found = search.seeds(options)
      assert.same({ {}, seeds }, { found.violations, found.sums.seeds })
      for i = #situations, 1, -1 do
        if found.sums["coverage." .. situations[i]] > 0 then table.remove(situations, i) end
      end
      if not (depth.is_deep and situations[1]) then return end
    end
    assert.same({}, situations)
  end

  it(
    "agree with the state on every node, through crashes, damage, copies and repairs",
    function()
      assert_meets({
        "long_commands",
        "sql_lookups_delayed",
        "sql_lookups_damaged",
        "sql_lookups_overtaken",
        "sql_replayed",
      }, { app = APP, divergence = true, long_calls = true })
    end
  )

  it(
    "are replayed around the restore of a backup, or replaced by a snapshot #extra",
    function()
      assert_meets(
        { "sql_restored", "sql_replayed", "sql_record_lacking" },
        { app = "spec/search/sim/app_reads", machine = "lua", restores = true }
      )
    end
  )

  it("see a new column in migrate #extra", function()
    local folder = shell.must("mktemp -d"):match "%S+"
    finally(function() shell.must("rm -r '%s'", folder) end)
    assert(io.open(folder .. "/fsm.lua", "w")):write(NEXT):close()
    for seed = 1, depth(1, 24) do
      local result = sim.run { app = APP, deploy = folder, seed = seed, divergence = true }
      assert(result.ok, sim.report(result))
    end
  end)
end)

describe("a live query that reads rows", function()
  it("has the result of a fresh query after writes, restarts and a deploy", function()
    local QUERIES = {
      {},
      { owner = "a" },
      { owner = "a", id = 5 },
      { owner = "b", id = 7 },
      { owner = "b", options = { from = 4, to = 8, reverse = true, limit = 2 } },
    }
    math.randomseed(1)
    local c <close> = sim.cluster { app = APP, nodes = 1 }
    local followed = {}
    for i, query in ipairs(QUERIES) do
      followed[i] = { next = c:live("rows", query, { timeout = 0.001 }) }
    end
    for step = 1, 120 do
      local key = { owner = math.random(2) == 1 and "a" or "b", id = math.random(2, 9) }
      c:command(math.random(6) == 1 and "erase" or "add", key)
      if step == 70 then assert(c:deploy { ["fsm.lua"] = NEXT }) end
      if step % 40 == 0 then assert(c:snapshot "n1") end
      if step % 25 == 0 then
        c:crash "n1"
        c:restart "n1"
        c:settle()
      end
      for i, one in ipairs(followed) do
        one.last = one.next() or one.last
        assert.same(
          c:query("rows", QUERIES[i]),
          one.last,
          ("step %d, query %d"):format(step, i)
        )
      end
    end
  end)
end)
