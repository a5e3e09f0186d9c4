-- SELECTs in the simulator and in the test kit. spec/system/node/apps/selects_spec.lua has those
-- of real nodes.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "moonclave.sim"

local APP = "spec/search/sim/selects"

describe("SELECTs under all faults", function()
  it("are linearizable", function()
    local seeds = depth(1, 20)
    local found = search.seeds { first = 1, last = seeds, app = APP }
    assert.same({ {}, seeds }, { found.violations, found.sums.seeds })
    assert.is_true(found.sums["coverage.queries_ok"] > 0)
  end)
end)

describe("a cluster of the test kit", function()
  it(
    "answers named SELECTs, those of a user, live ones, and those of HTTP routes and handlers",
    function()
      local cluster <close> =
        sim.cluster { app = "spec/support/apps/notes", nodes = 3, seed = 7 }
      local mine = cluster:live("mine", {}, { user = { id = "ann" } })
      assert.same({}, mine())
      cluster:command("note", { owner = "ann", n = 1, done = true })
      assert.same({ { n = 1 } }, mine())
      assert.same(
        { { n = 1, done = true } },
        cluster:query("notes", { owner = "ann", after = 0 })
      )
      assert.same({}, cluster:query("mine", {}, { user = { id = "bob" } }))
      assert.same({ { count = 1 } }, cluster:request { path = "/count?owner=ann" }:json())
      assert.same({ { n = 1 } }, cluster:sql("SELECT n FROM notes WHERE owner = ?", { "ann" }))
      assert.equal("bad_request", select(2, cluster:query "notes").code)
      assert.equal("command_failed", select(2, cluster:query "overflows").code)
      cluster:crash(cluster:leader())
      assert.same({ { n = 1 } }, cluster:query("page", { owner = "ann" }))
    end
  )

  it("returns _index and _number only from a SELECT that mentions them", function()
    local cluster <close> = sim.cluster { app = "spec/support/apps/notes", nodes = 1 }
    local note = { owner = "ann", n = 1, done = true }
    cluster:command("note", note)
    assert.same({ note }, cluster:sql "SELECT * FROM notes AS not_index")
    assert.same({ { _number = 1 } }, cluster:sql 'SELECT "_NUMBER" FROM notes')
  end)

  it("runs a named SELECT whatever the length of its name", function()
    local name, path = ("q"):rep(300), os.tmpname() .. ".lua"
    finally(function() return os.remove(path), os.remove(path:sub(1, -5)) end)
    assert(io.open(path, "w"))
      :write(([[return { commands = {}, sql = {
        tables = { t = { columns = { id = "integer" }, key = { "id" } } },
        queries = { %s = "SELECT 1 AS one" } } }]]):format(name))
      :close()
    local cluster <close> = sim.cluster { app = path, nodes = 1, seed = 7 }
    assert.same({ { one = 1 } }, cluster:query(name, {}))
  end)

  it("ends a SELECT that is too large or endless", function()
    local cluster <close> = sim.cluster { app = APP, nodes = 1, seed = 7 }
    local function code(sql) return select(2, cluster:sql(sql)).code end
    assert.equal("too_large", code "SELECT zeroblob(1000000000)")
    assert.equal(
      "timeout",
      code "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x FROM c) SELECT count(*) FROM c"
    )
  end)

  it(
    "blames the disk in the error of a SELECT that waits for rows that cannot be written",
    function()
      local cluster <close> =
        sim.cluster { app = "spec/support/apps/notes", nodes = 1, seed = 7, disk = "sqlite" }
      -- The writer rests after this row, so the next ones wait.
      cluster:command("emit", { count = 1, padding = 1 })
      cluster:command("emit", { count = 5, padding = 100000 })
      cluster:disk_full("n1", 100)
      local _, err = cluster:query("events", {}, { consistency = "stale" })
      assert.equal("timeout", err.code)
      assert.matches("disk is full", err.message)
    end
  )

  it("shows the rows of a timer to a live SELECT", function()
    local cluster <close> = sim.cluster { app = APP, nodes = 3, seed = 7 }
    cluster:command("add_later", { ms = 2000 })
    local rows = cluster:live "rows"
    assert.same({ { count = 0, last = 0 } }, rows())
    assert.same({ { count = 1, last = 1 } }, rows())
  end)
end)
