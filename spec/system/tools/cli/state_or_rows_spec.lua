-- Deploys, rollbacks, imports and restores protect SQL rows as they protect the state. The apps
-- reach their data only through `each`, `put` and `clear`, which exist for both places.
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local rollbacks = require "support.workloads.rollbacks"

local PLACES = {}
PLACES.state = [[
function fsm.init() return { t = moonclave.object {}, u = moonclave.object {} } end
local function each(state, ctx, name, after, limit)
  local id = after or 0
  return function()
    id = id + 1
    local item = id <= (after or 0) + (limit or id) and state[name][id]
    return item and { id = id, price = item.price, tax = item.tax } or nil
  end
end
local function put(state, ctx, name, row) state[name][row.id] = row end
local function clear(state, ctx, name) state[name] = moonclave.object {} end
]]
PLACES.rows = [[
local function declare()
  return { columns = { id = "integer", price = "integer", tax = "integer" }, key = { "id" } }
end
fsm.sql = { tables = { t = declare(), u = declare() } }
local function each(state, ctx, name, after, limit)
  return ctx.sql.range(name, "all", { after = after, limit = limit })
end
local function put(state, ctx, name, row) ctx.sql.put(name, row) end
local function clear(state, ctx, name) ctx.sql.delete(name, "all") end
]]

local APP = [[
local fsm = { version = $version, commands = {}, queries = {} }
$place
local function scale(state, ctx, name, field, factor, after, limit)
  local last
  for row in each(state, ctx, name, after, limit) do
    row[field], last = math.floor(row[field] * factor + 0.5), row.id
    put(state, ctx, name, row)
  end
  return last
end
function fsm.commands.fill(state, a, ctx)
  for id = a.from, a.to do put(state, ctx, a.name, { id = id, price = 5, tax = 1 }) end
  return true
end
function fsm.commands.backfill(state, a, ctx)
  a.after = scale(state, ctx, "t", "price", a.factor, a.after, a.limit or 2)
  if a.after then ctx.after(0, "backfill", a) end
end
function fsm.commands.tick(state) state.ticks = (state.ticks or 0) + 1 end
function fsm.queries.prices(state, _, ctx)
  local prices = {}
  for row in each(state, ctx, "t") do prices[#prices + 1] = row.price end
  return table.concat(prices, " ")
end
function fsm.migrate(state, _, ctx) $migrate return state end -- check: ignore
fsm.rollback = { [2] = function(state, ctx) $rollback return state end }
$more
return fsm]]

local function scale(name, field, factor)
  return ("scale(state, ctx, %q, %q, %s) "):format(name, field, factor)
end
local UP, DOWN = scale("t", "price", 100), scale("t", "price", 0.01)
local FILL_UP = 'ctx.after(0, "backfill", { factor = 100 })'
local FILL_DOWN = 'ctx.after(0, "backfill", { factor = 0.01 })'
local UNDO_REACHED = [[for row in each(state, ctx, "t") do
    if row.price >= 100 then scale(state, ctx, "t", "price", 0.01, row.id - 1, 1) end
  end]]
local CONVERT = [[fsm.sql.tables.t.columns.vat = "integer?"
  function fsm.commands.convert(_, a, ctx)
    local row = ctx.sql.range("t", "all", { after = a.after })()
    if not row then return end
    row.vat = row.tax
    ctx.sql.put("t", row)
    ctx.after(0, "convert", { after = row.id })
  end]]
local INEXACT = "\nwarning   the rollback does not undo the migration"
local RECORDS = "\nwarning   the cluster will record that this rollback is inexact"
local LIMIT_MS = 600000 -- The largest dry run takes over ten seconds on an idle machine.

local function has(text, part) assert.matches(part, text, 1, true) end

-- Starts a node with version 1, and three records in each table. The caller closes the result.
local function start(place)
  local node, folder, count = {}, cluster.folder(), 0
  function node.path(name) return folder .. "/" .. name end
  function node.app(version, migrate, rollback, more)
    local parts = {
      version = version,
      place = PLACES[place],
      migrate = migrate,
      rollback = rollback,
      more = more,
    }
    count = count + 1
    local path = node.path(count .. ".lua")
    cluster.write_file(path, (APP:gsub("%$(%l+)", function(name) return parts[name] or "" end)))
    return path
  end
  node.first = node.app(1)
  local c =
    cluster.new { nodes = 1, app = node.first, flags = { "--request-timeout-ms=60000" } }
  c:start()
  function node.run(command, ...)
    local words = { command, "--addr", c:address "n1", ... }
    return cluster.execute(cluster.program, words, { limit_ms = LIMIT_MS })
  end
  function node.deploy(code, ...)
    return (expect.exit(code, node.run("deploy", "--yes", "--show-calls", ...)))
  end
  function node.prices() return c:http("n1", "GET", "/v1/query/prices").body:match '^"(.*)"$' end
  function node.command(name, body)
    assert.equal("true", c:http("n1", "POST", "/v1/command/" .. name, body).body)
  end
  function node.fill(...) node.command("fill", ('{"name":%q,"from":%d,"to":%d}'):format(...)) end
  node.fill("t", 1, 3)
  node.fill("u", 1, 3)
  return setmetatable(node, {
    __close = function()
      c:close()
      cluster.remove(folder)
    end,
  })
end

-- Each step is { exit code, a part of the output, the price afterwards, the command ... }.
local function sequence(node)
  local app, first, backup, export =
    node.app, node.first, node.path "backup", node.path "export"
  local with_tax, with_u = UP .. scale("t", "tax", 100), UP .. scale("u", "price", 100)
  return {
    { 0, "", 5, "backup", backup },
    { 0, "", 5, "export", export },
    {
      0,
      "0 added, 3 removed, 0 changed",
      5,
      "deploy",
      app(2, 'clear(state, ctx, "t")'),
      "--dry-run",
    },
    { 1, "not today", 5, "deploy", app(2, UP .. 'error "not today"'), "-y" },
    { 0, "0 added, 0 removed, 3 changed", 500, "deploy", app(2, UP), "-y" },
    { 0, INEXACT, 500, "deploy", first, "--dry-run" },
    { 1, "version", 500, "import", export, "--mode=replace", "-y" },
    -- These rollbacks forget one field, and one table.
    { 0, "deployed", 500, "deploy", app(2, with_tax, DOWN), "-y" },
    { 0, INEXACT, 500, "deploy", first, "--dry-run" },
    { 0, "deployed", 500, "deploy", app(2, with_u, DOWN), "-y" },
    { 0, INEXACT, 500, "deploy", first, "--dry-run" },
    -- This one loses information, which may be unavoidable.
    { 0, "deployed", 500, "deploy", app(2, UP, scale("t", "price", 0)), "-y" },
    { 0, "again would change 3 ", 500, "deploy", first, "--dry-run" },
    { 0, "deployed", 500, "deploy", app(2, UP, DOWN), "-y" },
    { 0, "0 added, 0 removed, 3 changed", 5, "deploy", first, "-y" },
    { 0, "deployed", 500, "deploy", app(2, FILL_UP), "-y" },
    { 0, "again would change 3 ", 500, "deploy", first, "--dry-run" },
    { 0, "deployed", 500, "deploy", app(2, FILL_UP, FILL_DOWN), "-y" },
    { 0, "deployed", 5, "deploy", first, "-y" },
    { 0, "deployed", 500, "deploy", app(2, UP), "-y" },
    { 0, INEXACT, 500, "deploy", first, "-y" },
    { 1, "convert data twice: it changes 3 ", 500, "deploy", app(2, UP), "--dry-run" },
    { 1, "convert data twice: it changes 3 ", 500, "deploy", app(2, FILL_UP), "--dry-run" },
    { 0, "imported", 500, "import", export, "--mode=missing", "-y" },
    { 0, "imported", 5, "import", export, "--mode=replace", "-y" },
    { 0, "deployed", 500, "deploy", app(2, UP), "-y", "--force" },
    { 0, "restored", 5, "restore", backup, "-y" },
    { 0, "version 1 -> 2", 500, "deploy", app(2, UP), "-y" },
    { 0, INEXACT, 500, "deploy", first, "--dry-run" },
    { 0, "nothing checks that the rollback", 500, "deploy", first, "-y", "--skip-dry-run" },
  }
end

describe("deploys, rollbacks, imports and restores get the same verdicts", function()
  for _, place in ipairs { "state", "rows" } do
    cluster.it("with the data in the " .. place, function()
      local node <close> = start(place)
      for i, step in ipairs(sequence(node)) do
        local code, text = node.run(table.unpack(step, 4))
        assert(code == step[1] and text:find(step[2], 1, true), ("step %d: %s"):format(i, text))
        local prices = tostring(step[3]):rep(3, " ")
        cluster.eventually(
          "the prices of step " .. i,
          function() return node.prices() == prices end
        )
      end
    end)
  end
end)

describe("the dry run of a deploy", function()
  cluster.it("lists every table whose rows change, and every finding", function()
    local node <close> = start "rows"
    local migrate = UP
      .. [[ctx.sql.delete("u", "all", { from = 1, to = 2 })
      for id = 2, 4 do ctx.sql.put("u", { id = id, price = 5, tax = 1 }) end]]
    local text = node.deploy(0, node.app(2, migrate))
    assert.not_matches("has run before", text)
    has(
      text,
      "\nrows      t: 0 added, 0 removed, 3 changed\n          ~ t[1].price  5 -> 500\n"
    )
    has(text, "\nrows      u: 1 added, 1 removed, 0 changed\n          - u[1]  { id = 1,")
    local broken = node.app(1, "", "", "function fsm.commands.fill() error 'broken' end")
    text = node.deploy(0, broken)
    has(text, "again would change 3 rows, first t[1].price 500 -> 50000")
    has(text, "! fill  2 of 2")
  end)

  cluster.it(
    "tells unfinished backfills and recurring jobs from repeated migrations",
    function()
      local node <close> = start "rows"
      local cancel = "ctx.cancel(state.job) state.job = nil"
      local backfill = 'state.job = ctx.after(3000000, "backfill", { factor = 100 })'
      local job = 'state.job = ctx.every(3000000, "tick")'
      node.deploy(0, node.app(2, backfill, cancel))
      assert.not_matches("%.price", node.deploy(0, node.first))
      node.deploy(0, node.app(2, job, "state.job = nil"))
      local text = node.deploy(0, node.first, "--dry-run")
      has(text, "; timers of tick, 1 -> 2")
      has(text, RECORDS)
      node.deploy(0, node.app(2, job, cancel))
      has(node.deploy(0, node.first), "leaves out the distant or endless timers of tick")
    end
  )

  cluster.it(
    "accepts the rollback of a backfill into a new column, which may run twice",
    function()
      local node <close> = start "rows"
      for _, delay_ms in ipairs { 3000000, 0 } do
        node.deploy(
          0,
          node.app(2, ('ctx.after(%d, "convert", {})'):format(delay_ms), "", CONVERT)
        )
        assert.not_matches("\nwarning", node.deploy(0, node.first, "--keep-data"))
      end
    end
  )

  for _, place in ipairs { "rows", "state" } do
    cluster.it(
      "objects to undoing a backfill that is not finished, in the " .. place,
      function()
        local node <close> = start(place)
        local half = 'scale(state, ctx, "t", "price", 100, nil, 1) '
        local rest = 'ctx.after(3000000, "backfill", { factor = 100, after = 1 })'
        local cancel = "ctx.cancel(state.job) state.job = nil "
        node.deploy(0, node.app(2, half .. "state.job = " .. rest, cancel .. DOWN))
        assert.equal("500 5 5", node.prices())
        local text = node.deploy(1, node.first)
        has(text, "the migration's timers have not finished")
        has(text, RECORDS)
        assert.matches("have not reached %(2 %a+, first t%[2%]", text)
        -- This rollback converts only the first record, which the migration has reached.
        node.deploy(0, node.app(2, half .. "state.job = " .. rest, cancel .. UNDO_REACHED))
        assert.not_matches("unfinished", node.deploy(0, node.first))
        assert.equal("5 5 5", node.prices())
      end
    )
  end

  cluster.it(
    "suspects an unfinished migration if the older version lacks a timer's command",
    function()
      local node <close> = start "rows"
      local by_hand = [[fsm.commands.convert = fsm.commands.backfill
      function fsm.commands.begin(state, a, ctx)
        if state.job then ctx.cancel(state.job) end
        if not state.job then scale(state, ctx, "t", "price", 100, nil, 1) end
        state.job = ctx.after(a.delay, "convert", { factor = 100, after = 1 })
        return true
      end]]
      node.deploy(0, node.app(2, "", DOWN, by_hand))
      node.command("begin", '{"delay":3000000}')
      has(
        node.deploy(1, node.first, "--keep-data"),
        "not reached (2 rows, first t[2].price 5 -> 0)"
      )
      -- The dry run does not run a timer that is this distant, and so cannot show the damage.
      node.command("begin", '{"delay":86400000}')
      has(
        node.deploy(0, node.first, "--keep-data"),
        "\nwarning   the migration may be unfinished, because timers of convert are pending"
      )
    end
  )

  cluster.it("finds no fault in correct rollbacks while clients and on_deploy write", function()
    local found = rollbacks.run(depth(4, 200))
    assert.same({ {}, {} }, { found.refused, found.inexact })
  end)

  cluster.it("compares rows across the renames of a table and its columns", function()
    local node <close> = start "rows"
    local renames = [[fsm.sql.tables.u = nil
      function fsm.commands.fill() end -- Recent calls name the table u.
      fsm.sql.tables.wares = { renamed_from = "u", key = { "id" }, columns = {
        id = "integer", tax = "integer", worth = { type = "integer", renamed_from = "price" } } }]]
    local up, down = scale("wares", "worth", 100), scale("wares", "worth", 0.01)
    has(
      node.deploy(0, node.app(2, up, "", renames)),
      "3 changed\n          ~ wares[1].worth  5 ->"
    )
    has(node.deploy(0, node.first, "--dry-run"), "3 rows, first wares[1].worth 500 -> 50000")
    node.deploy(0, node.app(2, up, down, renames))
    local text = node.deploy(0, node.first)
    has(text, "u: 0 added, 0 removed, 3 changed\n          ~ u[1].price  500 -> 5\n")
    assert.not_matches("upgrading again", text)
  end)

  cluster.it("warns about a rollback of more rows than it compares #deep", function()
    local node <close> = start "rows"
    local function fill(from, to)
      for id = from, to, 5000 do
        node.fill("t", id, id + 4999)
      end
    end
    local backfill = node.app(2, 'ctx.after(0, "backfill", { factor = 100, limit = 500 })')
    fill(1, 40000)
    node.deploy(0, node.app(2, UP), "--skip-dry-run")
    node.deploy(0, backfill, "--skip-dry-run")
    has(node.deploy(0, node.first, "--dry-run"), "40000 rows, first t[1].price 500 -> 50000")
    fill(40001, 105000)
    has(
      node.deploy(0, node.first, "--dry-run"),
      "the timers of backfill read more than 100000 rows"
    )
    node.deploy(0, node.app(2, UP, DOWN), "--skip-dry-run")
    local text = node.deploy(0, node.first)
    has(text, "100000 changed; further rows are affected")
    has(text, "\nwarning   the dry run cannot check that the rollback undoes the migration")
    has(text, "\nwarning   an unchecked rollback counts as inexact")
  end)
end)
