-- Usage-based billing. The tenants are in the state. Their events, monthly totals and invoices grow
-- for ever, so they are in SQL tables.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local timezones = require "moonclave.timezones"

local ZERO = { type = "integer", default = 0 }
fsm.sql.tables.events = {
  columns = { tenant = "string", id = "string", month = "string", units = "integer" },
  key = { "tenant", "id" },
}
fsm.sql.tables.usage = { -- `billed` is the number of units that invoices have charged.
  columns = { tenant = "string", month = "string", units = "integer", billed = ZERO },
  key = { "tenant", "month" },
}
fsm.sql.tables.invoices = {
  columns = { tenant = "string", month = "string", units = "integer", cents = "integer" },
  key = { "tenant", "month" },
}
fsm.sql.queries.invoices =
  "SELECT month, units, cents FROM invoices WHERE tenant = :tenant ORDER BY month"

-- A month's total is the sum of its events.
fsm.invariants.totals = [[SELECT tenant, month, sum(units) AS surplus
  FROM (SELECT tenant, month, units FROM usage UNION ALL SELECT tenant, month, -units FROM events)
  GROUP BY tenant, month HAVING surplus <> 0]]

local TEXT = { type = "string", min = 1, max = 100 }
local UNITS = { type = "integer", min = 0, max = 1 << 32 }
local PRICE = { type = "integer", min = 0, max = 100000 }
local PLAN = { tenant = TEXT, zone = TEXT, quota = UNITS, unit_cents = PRICE }
local EVENT, TENANT = { tenant = TEXT, id = TEXT, units = UNITS }, { tenant = TEXT }

-- Your services record events and read totals. Only operators change plans and past events.
fsm.declare = {
  record = { access = "write", arguments = EVENT },
  usage = { access = "read", arguments = TENANT },
  invoices = { access = "read", arguments = TENANT },
  subscribe = { access = "operate", arguments = PLAN },
  correct = { access = "operate", arguments = EVENT },
  erase = { access = "operate", arguments = TENANT },
  close_month = { access = "internal" },
  delete_workflow = { access = "internal" },
}

function fsm.init() return { tenants = {} } end

local function plan_of(state, tenant)
  return state.tenants[tenant] or error { code = "not_found", message = "no such tenant" }
end

-- Returns a month such as "2031-05".
local function month_at(zone, time_ms) return timezones.date(zone, "%Y-%m", time_ms // 1000) end

local function current_usage(plan, ctx)
  local key = { tenant = plan.tenant, month = month_at(plan.zone, ctx.time) }
  return ctx.sql.get("usage", key) or { tenant = key.tenant, month = key.month, units = 0 }
end

-- Adds a tenant, who may use `quota` units in each month of its time zone.
function fsm.commands.subscribe(state, plan, ctx)
  if state.tenants[plan.tenant] then
    error { code = "conflict", message = "the tenant exists" }
  end
  assert(timezones.check(plan.zone))
  plan.workflow = "bill-" .. ctx.new_id()
  state.tenants[plan.tenant] = plan
  local period =
    { tenant = plan.tenant, zone = plan.zone, month = month_at(plan.zone, ctx.time) }
  flows.start { id = plan.workflow, name = "bill", input = period }
end

-- Counts an event in the current month, unless an event with its id has ever been counted.
function fsm.commands.record(state, event, ctx)
  local plan = plan_of(state, event.tenant)
  if ctx.sql.get("events", { tenant = event.tenant, id = event.id }) then return "duplicate" end
  local usage = current_usage(plan, ctx)
  usage.units, event.month = usage.units + event.units, usage.month
  if usage.units > plan.quota then
    error { code = "over_quota", message = "this event would exceed the month's quota" }
  end
  ctx.sql.put("events", event)
  ctx.sql.put("usage", usage)
  return "recorded"
end

-- Changes the units of an event of any age, regardless of the quota. Returns its previous units.
function fsm.commands.correct(_, new, ctx)
  local event_key = { tenant = new.tenant, id = new.id }
  local old = ctx.sql.get("events", event_key)
  if not old then error { code = "not_found", message = "no such event" } end
  local usage = ctx.sql.get("usage", { tenant = old.tenant, month = old.month })
  usage.units = usage.units - old.units + new.units
  ctx.sql.put("usage", usage)
  ctx.sql.update("events", event_key, { units = new.units })
  return old.units
end

-- Returns the units of the current month, and the quota.
function fsm.queries.usage(state, query, ctx)
  local plan = plan_of(state, query.tenant)
  local usage = current_usage(plan, ctx)
  return { month = usage.month, units = usage.units, quota = plan.quota }
end

-- Makes a month's invoice, which includes the corrections of earlier months. An invoice never
-- changes, even if an operator cancels the workflow and starts it again.
function fsm.commands.close_month(state, key, ctx)
  local invoice = ctx.sql.get("invoices", key)
  if invoice then return invoice.cents end
  invoice = { tenant = key.tenant, month = key.month, units = 0 }
  for usage in ctx.sql.range("usage", { tenant = key.tenant }, { to = key.month }) do
    if usage.units ~= usage.billed then
      invoice.units, usage.billed = invoice.units + usage.units - usage.billed, usage.units
      ctx.sql.put("usage", usage)
    end
  end
  invoice.cents = invoice.units * plan_of(state, key.tenant).unit_cents
  ctx.sql.put("invoices", invoice)
  return invoice.cents
end

-- Each round bills one month, so no month is skipped after an outage.
function flows.define.bill(flow, period)
  local year, month = period.month:match "(%d+)-(%d+)"
  local next_month = { year = tonumber(year), month = tonumber(month) + 1, day = 1, hour = 0 }
  local end_ms = timezones.time(period.zone, next_month) * 1000
  flow:sleep(math.max(end_ms - flow:now(), 0))
  local cents = flow:command("close_month", { tenant = period.tenant, month = period.month })
  local invoice = { tenant = period.tenant, month = period.month, cents = cents }
  flow:call("send_invoice", invoice, { irreversible = true })
  period.month = month_at(period.zone, end_ms)
  return flow:restart(period)
end

-- Deletes all data of a tenant. Run `moonclave purge` afterwards to remove it from the disks.
function fsm.commands.erase(state, key, ctx)
  local workflow = plan_of(state, key.tenant).workflow
  state.tenants[key.tenant] = nil
  ctx.sql.delete("events", key, "all")
  ctx.sql.delete("usage", key, "all")
  ctx.sql.delete("invoices", key, "all")
  moonclave.try(flows.cancel, { id = workflow, force = true }) -- It may have ended already.
  ctx.after(0, "delete_workflow", { id = workflow })
end

-- A cancelled workflow still has the tenant's name, and can only be deleted once it has ended.
function fsm.commands.delete_workflow(_, workflow, ctx)
  local ok, err = moonclave.try(flows.delete, workflow)
  if not ok and err.code == "conflict" then ctx.after(100, "delete_workflow", workflow) end
end

return fsm
