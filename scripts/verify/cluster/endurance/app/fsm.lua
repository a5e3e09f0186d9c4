-- The app of the endurance test. All its data is bounded, so any growth of a node is Moonclave's.
-- deploys.lua writes the module `release`. Version 2 stores each count multiplied by 100, so a
-- migration that is skipped or repeated gives a wrong count.
local release = require "release"

local fsm = require "moonclave.fsm" { version = release.version }
local flows = fsm.use("flows", require "moonclave.workflows", { keep_ms = release.keep_ms })

local UNIT = release.version == 1 and 1 or 100
local ALARM_MS = 15000

fsm.sql.tables.registers = { key = { "name" }, columns = { name = "string", value = "string" } }
fsm.sql.tables.counts =
  { key = { "client" }, columns = { client = "string", count = "integer" } }
-- Nothing reads this table. It makes the nodes insert rows, and delete the expired ones.
fsm.sql.tables.changes =
  { key = { "id" }, columns = { id = "integer", value = "string" }, keep_ms = release.keep_ms }

function fsm.init()
  return { counted = 0, alarms = {}, rung = 0, held = {}, sold = 0, released = 0 }
end

function fsm.commands.nothing() end

function fsm.queries.revision() return release.revision end

function fsm.queries.totals(state)
  return {
    counted = state.counted // UNIT,
    alarms = count(state.alarms),
    rung = state.rung,
    held = count(state.held),
    sold = state.sold,
    released = state.released,
  }
end

-- ---- registers and counts ----

local function read(ctx, name) return (ctx.sql.get("registers", { name = name }) or {}).value end

function fsm.queries.read(_, op, ctx) return { value = read(ctx, op.key) } end

function fsm.commands.change(_, op, ctx)
  local prefix = op.kind == "append" and read(ctx, op.key) or ""
  ctx.sql.put("registers", { name = op.key, value = prefix .. op.value })
  ctx.sql.insert("changes", { id = ctx.new_id(), value = op.value })
end

-- Returns how often it has been applied for this client.
function fsm.commands.count(state, client, ctx)
  local row = ctx.sql.get("counts", { client = client }) or { client = client, count = 0 }
  row.count, state.counted = row.count + UNIT, state.counted + UNIT
  ctx.sql.put("counts", row)
  return row.count // UNIT
end

local function convert(state, ctx, times, by)
  for row in ctx.sql.range("counts", "all") do
    row.count = row.count * times // by
    ctx.sql.put("counts", row)
  end
  state.counted = state.counted * times // by
  return state
end

if release.version == 2 then
  function fsm.migrate(state, _, ctx) return convert(state, ctx, 100, 1) end
  fsm.rollback = { [2] = function(state, ctx) return convert(state, ctx, 1, 100) end }
end

-- ---- orders, each with a workflow and a timer ----

function fsm.commands.order(state, order, ctx)
  state.alarms[order.id] = true
  ctx.after(ALARM_MS, "ring", order.id)
  flows.start { id = order.id, name = "checkout", input = order }
end

function fsm.commands.ring(state, id)
  state.alarms[id], state.rung = nil, state.rung + 1
end

function flows.define.checkout(flow, order)
  flow:command("hold", order, { compensation = "release" })
  flow:call("charge", order, { compensation = "refund" })
  flow:sleep(order.sleep_ms)
  if order.is_returned then error { code = "returned" } end
  flow:command("sell", order)
end

function fsm.commands.hold(state, order) state.held[order.id] = true end

function fsm.commands.release(state, hold)
  state.held[hold.input.id], state.released = nil, state.released + 1
end

function fsm.commands.sell(state, order)
  state.held[order.id], state.sold = nil, state.sold + 1
end

return fsm
