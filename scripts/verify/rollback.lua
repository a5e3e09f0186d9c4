-- Under load, three nodes of examples/warehouse get a version with a computed column, a new table,
-- a unique index and the scheduler. It is rolled back in the middle of the pass, serves orders, and
-- is deployed again. No request that both versions know may fail, and no value may be lost.
-- Usage: scripts/verify/rollback [ORDERS (100000)], which exist before the first deploy.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local ORDERS = assert(math.tointeger(tonumber(arg[1] or 100000)), "ORDERS must be an integer")
local CLIENTS, BATCH, STOCK, PHASE_MS = 6, 1000, 1000000, 2000
local EMAIL = "ann@example.com"

-- Both versions have these commands. `postpone` changes the input of the computed column.
local COMMON = [[
function fsm.commands.seed(_, args, ctx)
  local customer = customer_of(args, ctx).id
  for n = args.first, args.last do
    local order = { id = -n, customer = customer, ref = "old" .. n, status = "shipped", due = n }
    ctx.sql.insert("orders", order)
  end
end
function fsm.commands.postpone(_, args, ctx)
  local order = order_of(args, ctx)
  ctx.sql.update("orders", { id = order.id }, { due = args.due })
end
]]
local ADDED = [[
local orders = fsm.sql.tables.orders
orders.columns.late =
  { type = "integer?", computed = function(row) return row.due + 1000 end }
orders.columns.gift = "string?"
orders.indexes.by_own_ref = { "ref", unique = true }
fsm.sql.tables.notes = { columns = { ref = "string" }, key = { "ref" } }
local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "audit" } })
function fsm.commands.audit() end
function fsm.commands.wrap(_, args, ctx)
  ctx.sql.update("orders", { id = order_of(args, ctx).id }, { gift = args.ref })
  ctx.sql.insert("notes", { ref = args.ref })
  cron.set { name = args.ref, cron = "@yearly", command = "audit" }
end
]]

local function write_version(folder, more)
  local text = shell.read "examples/warehouse/fsm.lua":gsub("return fsm\n$", "")
  shell.write_files(folder, {
    ["fsm.lua"] = text .. COMMON .. more .. "return fsm\n",
    ["api.lua"] = shell.read "examples/warehouse/api.lua",
  })
  return folder
end

local function moonclave(c, ...)
  local words = { ... }
  words[#words + 1] = "--addr=" .. c:address "n1"
  local code, text = cluster.execute(cluster.program, words, { limit_ms = 300000 })
  assert(code == 0, ("`moonclave %s` has failed:\n%s"):format(table.concat(words, " "), text))
  return text
end

-- Returns the result of a request, or nil and why it has failed.
local function call(client, path, arguments)
  local answer, why = client:request("POST", "/v1/" .. path, json.encode(arguments))
  if answer and answer.status == 200 then return json.decode(answer.body) end
  return nil, ("%s: %s"):format(path, answer and answer.body or why)
end

local function prepare(client)
  assert(call(client, "command/register", { email = EMAIL }))
  assert(call(client, "command/describe", { sku = "nut", name = "Nut" }))
  assert(call(client, "command/receive", { sku = "nut", location = "a", count = STOCK }))
  for first = 1, ORDERS, BATCH do
    local last = math.min(first + BATCH - 1, ORDERS)
    assert(call(client, "command/seed", { email = EMAIL, first = first, last = last }))
  end
end

-- Each client changes only its own orders, so `model` has the exact values by `ref`.
local function shop(client, number, going, model)
  local own = {}
  while going() do
    local order = { email = EMAIL, ref = number .. "-" .. #own, due = math.random(ORDERS) }
    own[#own + 1] = order.ref
    order.items = { { sku = "nut", count = 1 } }
    assert(call(client, "command/place", order))
    model.dues[order.ref], model.placed = order.due, model.placed + 1
    local key = { email = EMAIL, ref = order.ref }
    if #own % 5 == 0 then
      local is_done, why = call(client, "command/wrap", key) -- Only the new version knows it.
      assert(is_done or why:find "no_such_command" or why:find "not_found", why)
      model.gifts[order.ref] = is_done and true
    end
    assert(assert(call(client, "query/order", key)).due == order.due, "a read is wrong")
    local old = number + CLIENTS * math.random(0, ORDERS // CLIENTS - 1)
    key.ref, key.due =
      math.random(2) == 1 and "old" .. old or own[math.random(#own)], -model.placed
    assert(call(client, "command/postpone", key))
    model.dues[key.ref] = key.due
  end
end

local function status_of(c) return json.decode(c:status(c:leader())) end

local function select_rows(client, sql) return assert(call(client, "sql", { sql = sql })) end

local function number_of(client, sql) return select_rows(client, sql)[1].n end

local function operate(c, second, model)
  local function serve(phase)
    local before = model.placed
    cluster.sleep(PHASE_MS)
    print(("%s: %d orders"):format(phase, model.placed - before))
    assert(model.placed > before, "no order was placed")
  end
  serve "first version"
  moonclave(c, "deploy", second, "--yes")
  cluster.eventually("a gift", function() return next(model.gifts) end)
  local filled = (status_of(c).tables_fills or {}).checked_rows or ORDERS
  -- A dry run could outlast the pass.
  moonclave(c, "rollback", "--yes", "--skip-dry-run")
  print(("rolled back when %d of %d rows were filled"):format(filled, ORDERS))
  assert(filled > 0 and filled < ORDERS * 0.9, "the fill was not in progress: use more ORDERS")
  io.write(moonclave(c, "dormant"))
  serve "after the rollback"
  moonclave(c, "deploy", second, "--yes")
  serve "second version"
  cluster.eventually("the fill and the index", function()
    local status = status_of(c)
    return not (status.tables_fills or status.tables_indexes)
  end, 300000)
end

local function check(c, model)
  local client, gifts = c:client "n1", 0
  local wrong = "SELECT count(*) AS n FROM orders WHERE late IS NOT due + 1000"
  assert(number_of(client, wrong) == 0, "a filled value is missing or stale")
  assert(number_of(client, "SELECT count(*) AS n FROM orders") == ORDERS + model.placed)
  assert(number_of(client, "SELECT count(*) AS n FROM lines") == model.placed)
  assert(number_of(client, "SELECT count AS n FROM stock") == STOCK - model.placed)
  for ref, due in pairs(model.dues) do
    local order = assert(call(client, "query/order", { email = EMAIL, ref = ref }))
    assert(order.due == due, "the due time of " .. ref .. " is lost")
    assert(order.gift == (model.gifts[ref] and ref), "the gift of " .. ref .. " is lost")
  end
  for ref in pairs(model.gifts) do
    gifts = gifts + 1
    local schedule = assert(call(client, "query/cron.get", { name = ref }))
    assert(schedule.command == "audit", "the schedule of " .. ref .. " is lost")
  end
  assert(number_of(client, "SELECT count(*) AS n FROM notes") == gifts, "a note is lost")
  assert(not status_of(c).dormant, "some data is still dormant")
  print(
    ("%d orders and %d gifts: no request failed, and no value is lost"):format(
      model.placed,
      gifts
    )
  )
end

cluster.run(function()
  local folder <close> = shell.folder()
  local second = write_version(folder.path .. "/second", ADDED)
  local c <close> =
    cluster.started { nodes = 3, app = write_version(folder.path .. "/first", "") }
  local model = { dues = {}, gifts = {}, placed = 0 }
  prepare(c:client(c:leader()))
  cluster.with_clients(
    CLIENTS,
    function(number, going) shop(c:client(c.names[number % 3 + 1]), number, going, model) end,
    function() operate(c, second, model) end
  )
  check(c, model)
end)
