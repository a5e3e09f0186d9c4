-- Deploys with keep_data, after which the data that the app does not know is dormant.
local sim = require "moonclave.sim"
local shell = require "support.shell"

-- Returns an app with the table `items`. `more` may change it.
local function app(more)
  return {
    ["fsm.lua"] = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local items = { key = { "id" }, columns = { id = "integer", name = "string?" } }
      local tags = { key = { "id" }, columns = { id = "integer" } }
      fsm.sql = {
        tables = { items = items, tags = tags },
        queries = { all = "SELECT * FROM items", names = "SELECT name FROM items, tags" },
      }
      function fsm.init() return { rung = 0 } end
      function fsm.commands.run(state, code, ctx)
        return assert(load("local state, ctx = ... " .. code))(state, ctx)
      end
      ]] .. (more or "") .. " return fsm",
  }
end

describe("a deploy with keep_data", function()
  local c
  after_each(function() c:close() end)

  local function start(files, nodes)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", files["fsm.lua"])
    c = sim.cluster { app = folder.path, nodes = nodes or 1 }
  end
  local function run(code) return assert(c:command("run", code)) end
  local function keep(more) return assert(c:deploy(app(more), { keep_data = true })) end
  local function rejection(more, options) return select(2, c:deploy(app(more), options)).message end
  local function restart_from_snapshot()
    assert(c:snapshot "n1")
    c:crash "n1"
    c:restart "n1"
    c:settle()
  end

  local COLUMNS =
    [[items.columns.note = "string?" items.columns.size = { type = "integer", default = 7 }
    tags.columns.name2 = "string?"]]

  it("hides columns from the app, whose writes keep their values until they return", function()
    start(app(COLUMNS), 3)
    run [[for id = 1, 3 do ctx.sql.put("items", { id = id, note = "n" .. id, size = id }) end return 1]]
    assert.matches("deploy %-%-keep%-data", rejection())
    keep()
    restart_from_snapshot()
    assert.same({ id = 1 }, run 'return ctx.sql.get("items", { id = 1 })')
    run [[ctx.sql.put("items", { id = 1, name = "a" }) ctx.sql.update("items", { id = 2 }, { name = "b" })
      ctx.sql.delete("items", { id = 3 }) ctx.sql.put("items", { id = 3 }) return 1]]
    assert.same({ { id = 1, name = "a" }, { id = 2, name = "b" }, { id = 3 } }, c:query "all")
    assert.same(
      { { _dormant_note = "n1" } },
      c:sql "SELECT _dormant_note FROM items WHERE id = 1"
    )
    assert(c:deploy(app "local _ = 'Another deploy keeps them dormant.'"))
    assert(c:deploy(app(COLUMNS)))
    assert.same({
      { id = 1, name = "a", note = "n1", size = 1 },
      { id = 2, name = "b", note = "n2", size = 2 },
      { id = 3, size = 7 },
    }, c:query "all")
  end)

  it(
    "gives rows that were added while a column was dormant the default of its return",
    function()
      local ROLE = 'items.columns.role = { type = "string", default = %q } '
      local INDEX = 'items.indexes = { by_role = { "role", unique = true } } '
      local MIGRATE = [[fsm.version = 2 function fsm.migrate(state, _, ctx)
      state.seen = ctx.sql.get("items", { id = 2 }).role return state end]]
      start(app(ROLE:format "admin"))
      run 'ctx.sql.put("items", { id = 1 }) return 1'
      keep()
      run 'ctx.sql.put("items", { id = 2 }) return 1'
      restart_from_snapshot()
      assert.matches("or give it a default", rejection 'items.columns.role = "string"')
      assert(c:deploy(app(ROLE:format "guest" .. INDEX .. MIGRATE)))
      assert.equal("guest", run "return state.seen")
      assert.same({ { id = 1, role = "admin" }, { id = 2, role = "guest" } }, c:query "all")
      assert.equal(2, run 'return ctx.sql.get("items.by_role", { role = "guest" }).id')
    end
  )

  it("finds the children that get the default of a returning reference", function()
    local TAG = [[items.columns.tag = { type = "integer", default = %d, references = "tags",
      on_delete = "cascade" } ]]
    -- The migration runs before the file has the new schema, so it must not use the old index.
    local MIGRATE = [[fsm.version = 2 function fsm.migrate(state, _, ctx)
      state.result = { pcall(ctx.sql.delete, "tags", { id = 2 }) } return state end]]
    start(app(TAG:format(1)))
    run 'ctx.sql.put("tags", { id = 1 }) ctx.sql.put("tags", { id = 2 }) return 1'
    keep()
    run 'ctx.sql.put("items", { id = 1 }) return 1'
    restart_from_snapshot()
    assert(c:deploy(app(TAG:format(2) .. MIGRATE)))
    assert.same({ true }, run "return state.result")
    assert.same({}, c:query "all")
  end)

  it(
    "fails a UNION ALL of SELECT * whose tables have their columns in another order",
    function()
      local UNITED =
        [[fsm.sql.tables.old = { key = { "id" }, columns = { id = "integer", name = "string?" } }
      fsm.sql.queries.both = "SELECT *, 1 AS kind FROM items UNION ALL SELECT *, 2 FROM old" ]]
      local EXTRA = 'items.columns.a = "string?" fsm.sql.tables.old.columns.z = "string?"'
      start(app(UNITED))
      run [[ctx.sql.put("old", { id = 2, name = "b" }) return 1]]
      assert.same({ { id = 2, name = "b", kind = 2 } }, c:query "both")
      c:close()

      start(app(UNITED .. EXTRA))
      run [[ctx.sql.put("old", { id = 2, name = "b", z = "hidden" }) return 1]]
      keep(UNITED)
      local rows, err = c:query "both"
      assert.is_nil(rows)
      assert.matches("have the column name in different places: name the columns", err.message)
      assert.same(
        { { id = 2 } },
        c:sql "SELECT * FROM (SELECT id FROM items) UNION ALL SELECT * FROM (SELECT id FROM old)"
      )
    end
  )

  it("rolls back a version that has reused the former name of a column or a table", function()
    local RENAMED = [[items.columns.mobile = { type = "string?", renamed_from = "phone" }
      tags.renamed_from = "labels"]]
    local REUSED = [[items.columns.mobile = "string?" items.columns.phone = "string?"
      fsm.sql.tables.labels = { key = { "id" }, columns = { id = "integer" } }]]
    start(app(RENAMED), 3)
    assert(c:deploy(app(REUSED)))
    run [[ctx.sql.put("items", { id = 1, mobile = "m", phone = "p" })
      ctx.sql.put("tags", { id = 1 }) ctx.sql.put("labels", { id = 2 }) return 1]]
    -- The outcome once depended on the order of a Lua table, so one round could pass by chance.
    for _ = 1, 4 do
      keep(RENAMED)
      assert(c:deploy(app(RENAMED .. " local _ = 'Another version.'")))
      assert.same({ { id = 1, mobile = "m" } }, c:query "all")
      assert(c:deploy(app(REUSED)))
      assert.same({ { id = 1, mobile = "m", phone = "p" } }, c:query "all")
      assert.same({ { a = 1, b = 2 } }, c:sql "SELECT tags.id a, labels.id b FROM tags, labels")
    end
  end)

  it("explains the two deploys that revive a column and reuse its former name", function()
    start(app 'items.columns.mobile = { type = "string?", renamed_from = "fax" }')
    run [[ctx.sql.put("items", { id = 1, mobile = "m" }) return 1]]
    keep()
    local both = 'items.columns.mobile = "string?" items.columns.fax = "string?"'
    assert.matches(
      "items.mobile is dormant, and both fax and mobile .* only the one",
      rejection(both)
    )
    keep 'items.columns.mobile = "string?"'
    keep(both)
    assert.same({ { id = 1, mobile = "m" } }, c:query "all")
  end)

  it("rejects a rename to the name of a dormant column or table", function()
    start(
      app [[items.columns.a = "string?" items.columns.z = "string?" fsm.sql.tables.old = tags]]
    )
    keep()
    for _, name in ipairs { "a", "z" } do
      local more =
        "items.columns.name = nil items.columns.%s = { type = 'string?', renamed_from = 'name' }"
      local message = rejection(more:format(name), { keep_data = true })
      assert.matches(
        "items%." .. name .. " would get the data of both .*dormant %-%-drop",
        message
      )
    end
    local more = "tags.renamed_from = 'tags' fsm.sql.tables = { items = items, old = tags }"
    assert.matches("old would get the data of both", rejection(more, { keep_data = true }))
  end)

  it("is accepted by a new leader that has not yet applied the cluster's level", function()
    start(app(COLUMNS))
    c:disk_latency("n1", 0.02)
    c:crash "n1"
    c:restart "n1"
    keep()
  end)

  it("does not let the app write a dormant column under its stored name", function()
    start(app(COLUMNS))
    keep()
    local _, err = c:command("run", 'ctx.sql.insert("items", { id = 1, _dormant_size = 1 })')
    assert.matches("items has no column '_dormant_size'", err.message)
  end)

  it("keeps a filled value that was dormant first with its table, and then alone", function()
    local prices = [[local columns = { id = "integer", euros = "integer" }
      fsm.sql.tables.prices = { key = { "id" }, columns = columns } ]]
    local cents = [[columns.cents =
      { type = "integer?", fill = function(row) return row.euros * 100 end }]]
    start(app(prices .. cents))
    run [[ctx.sql.put("prices", { id = 1, euros = 1 }) return 1]]
    keep()
    keep(prices)
    run [[ctx.sql.put("prices", { id = 1, euros = 2 }) return 1]]
    keep(prices .. cents)
    c:settle()
    assert.same({ { cents = 100 } }, c:sql "SELECT cents FROM prices")
  end)

  it("does not let a dormant column make a SELECT of the app ambiguous", function()
    start(app [[tags.columns.name = "string?" fsm.sql.queries.names = nil]])
    run [[ctx.sql.put("items", { id = 1, name = "item" }) ctx.sql.put("tags", { id = 1, name = "tag" }) return 1]]
    keep()
    assert.same({ { name = "item" } }, c:query "names")
  end)

  it(
    "lets a column return under a new name, but not with another type or as required",
    function()
      start(app 'items.columns.note = "string"')
      run [[ctx.sql.put("items", { id = 1, note = "a" }) return 1]]
      keep()
      run [[ctx.sql.put("items", { id = 2 }) return 1]]
      assert.matches(
        "while the column items.note was dormant",
        rejection 'items.columns.note = "string"'
      )
      assert.matches(
        "dormant column items.note has the type",
        rejection 'items.columns.note = "integer?"'
      )
      assert(c:deploy(app 'items.columns.memo = { type = "string?", renamed_from = "note" }'))
      assert.same({ { id = 1, memo = "a" }, { id = 2 } }, c:query "all")
    end
  )

  local TABLE = [[fsm.sql.tables.stars = { key = { "id" },
    columns = { id = "integer", item = { type = "integer", references = "items" } } }]]

  it("hides a table and its references, also from an app without any tables", function()
    start(app(TABLE))
    run [[for id = 1, 2 do ctx.sql.put("items", { id = id }) end
      ctx.sql.put("stars", { id = 1, item = 1 }) return 1]]
    keep()
    for _, code in ipairs {
      'ctx.sql.get("stars", { id = 1 })',
      'ctx.sql.range("stars._item", "all")',
    } do
      assert.matches("has no table 'stars", select(2, c:command("run", code)).message)
    end
    run [[ctx.sql.delete("items", { id = 1 }) return 1]]
    keep "fsm.sql = nil"
    restart_from_snapshot()
    assert.same({ { n = 1 } }, c:sql "SELECT count(*) AS n FROM items")
    assert(c:deploy(app(TABLE)))
    assert.same({ id = 1, item = 1 }, run 'return ctx.sql.get("stars", { id = 1 })')
    c:settle()
    assert.equal("index_failed", c:health()[1].code) -- Only now can the app delete the orphan.
  end)

  it("still needs shorten_retention to keep rows for a shorter time", function()
    start(app())
    assert.matches(
      "the rows of items after",
      rejection("items.keep_ms = 5", { keep_data = true })
    )
  end)

  local RING = "function fsm.commands.ring(state) state.rung = state.rung + 1 end"

  for what, older in pairs {
    command = "",
    argument = RING .. " fsm.declare.ring = { arguments = { times = 'integer?' } }",
  } do
    it(
      ("keeps timers with an unknown %s pending, and lists them when due"):format(what),
      function()
        start(app(RING))
        run [[ctx.after(5000, "ring", { loud = true }) return ctx.after(60000, "ring", { loud = true })]]
        keep(older)
        c:run(10)
        restart_from_snapshot()
        assert.same({ 1, 1 }, { c:status("n1").timers.pending, #c:failures "timer:ring" })
        assert.equal("timer_failed", c:health()[1].code)
        assert(c:deploy(app(RING)))
        c:retry "timer:ring"
        c:run(60)
        assert.equal(2, c:state("n1").rung)
      end
    )
  end

  it("reports dormant modules, whose work continues when they return", function()
    local WORKING = [[fsm.use("jobs", require "moonclave.queue")
      fsm.use("idle", require "moonclave.queue")
      fsm.use("leases", require "moonclave.leases")
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.nap(flow) flow:sleep(5000) end]]
    start(app(WORKING))
    assert(c:command("jobs.push", {}))
    assert(c:command("jobs.push", { delay_ms = 5000 }))
    assert(c:command("leases.grant", { ttl_ms = 5000 }))
    assert(c:command("flows.start", { id = "a", name = "nap" }))
    keep()
    c:run(10)
    local reported = {}
    for i, problem in ipairs(c:health()) do
      reported[i] = problem.severity .. " " .. problem.text:match "^the module (%a+) is dormant"
    end
    table.sort(reported)
    assert.same({
      "warning flows",
      "warning idle",
      "warning jobs",
      "warning leases",
    }, reported)
    assert(c:deploy(app(WORKING)))
    c:run(1)
    assert.same({ 1, 2 }, { c:query("flows.counts").done, c:query("jobs.counts").ready })
    assert.same({}, c:failures())
  end)

  local MODULES = [[fsm.use("leases", require "moonclave.leases")
    fsm.use("quota", require "moonclave.limiter", { limit = 1, window_ms = 200000 })]]

  it(
    "sets a module aside with its timers and expiries, and counts that as its downtime",
    function()
      start(app(MODULES), 3)
      local lease = assert(c:command("leases.grant", { ttl_ms = 10000, values = { a = 1 } }))
      assert(c:command("quota.take", { name = "ann" }))
      assert.matches("deploy with %-%-keep%-data", rejection(nil, { shorten_retention = true }))
      assert(c:deploy({
        ["fsm.lua"] = [[return { version = 2, commands = {},
      migrate = function() return { rung = 5 } end, rollback = { [2] = function(s) return s end } }]],
      }, { keep_data = true }))
      assert.same({ rung = 5 }, c:state(c:leader()))
      c:run(100)
      restart_from_snapshot()
      assert(c:deploy(app(MODULES)))
      c:run(1)
      assert(c:command("leases.renew", { id = lease.id }))
      assert.equal(1, c:query("quota.used", { name = "ann" }))
      c:run(110)
      assert.is_nil(next(c:query("leases.list").values))
      assert.is_nil(next(c:state(c:leader()).quota.windows))
    end
  )

  it("does not mistake a plain app's own state._modules for the versions of modules", function()
    local plain = [[return { commands = { f = function() end },
      init = function() return { _modules = { a = "text" }, a = { 1 } } end }]]
    start({ ["fsm.lua"] = plain }, 3)
    assert(c:deploy({ ["fsm.lua"] = plain .. "\n" }, { keep_data = true }))
    c:settle()
    assert.same({ _modules = { a = "text" }, a = { 1 } }, c:state "n1")
  end)

  it("does not let a module return over the app's own data", function()
    start(app(MODULES))
    keep()
    run "state.quota = 1 return 1"
    assert.matches("the dormant module quota needs state.quota", rejection(MODULES))
  end)
end)
