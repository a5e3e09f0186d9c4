-- examples/billing over several months of virtual time.
local sim = require "moonclave.sim"

local HOUR_S, DAY_S = 3600, 86400

describe("examples/billing", function()
  local c, sent, service_status

  local function subscribe(tenant, zone)
    local plan = { tenant = tenant, zone = zone, quota = 100, unit_cents = 3 }
    assert.is_nil((select(2, c:command("subscribe", plan))))
  end
  local function send(command, tenant, id, units)
    local result, err = c:command(command, { tenant = tenant, id = id, units = units })
    return err and err.code or result
  end
  -- Moves the time to the next beginning of a month in UTC, plus an offset.
  local function go_to_next_month(offset_s)
    local now = c:status("n1").time_ms // 1000
    local day = now // DAY_S + 1
    while os.date("!*t", day * DAY_S).day ~= 1 do
      day = day + 1
    end
    c:clock_jump("n1", day * DAY_S + (offset_s or 0) - now)
    c:run(200)
  end

  before_each(function()
    sent, service_status = {}, 204
    local function http(call)
      local invoice = call:json()
      if service_status == 204 then sent[#sent + 1] = invoice.tenant .. " " .. invoice.cents end
      return { status = service_status }
    end
    c = sim.cluster { app = "examples/billing", nodes = 1, http = http }
    subscribe("acme", "Asia/Tokyo")
    assert.equal("recorded", send("record", "acme", "e1", 60))
  end)
  after_each(function() c:close() end)

  it("renews the quota each month, and still recognizes old events", function()
    assert.equal("over_quota", send("record", "acme", "e2", 41))
    go_to_next_month()
    c:crash "n1"
    c:restart "n1"
    assert.equal("duplicate", send("record", "acme", "e1", 60))
    assert.equal("recorded", send("record", "acme", "e2", 100))
    assert.equal(100, c:query("usage", { tenant = "acme" }).units)
  end)

  it("sends each invoice when the month ends in the tenant's time zone", function()
    subscribe("west", "Pacific/Honolulu")
    go_to_next_month(-9 * HOUR_S - 600)
    assert.same({}, sent)
    go_to_next_month(-9 * HOUR_S)
    assert.same({ "acme 180" }, sent)
    send("record", "west", "e1", 5)
    go_to_next_month(10 * HOUR_S)
    assert.same({ "acme 180", "west 15" }, sent)
  end)

  it("credits the correction of a billed event once, on the next invoice", function()
    go_to_next_month()
    assert.equal(60, send("correct", "acme", "e1", 50))
    send("record", "acme", "e2", 1)
    go_to_next_month()
    go_to_next_month()
    assert.same({ "acme 180", "acme -27", "acme 0" }, sent)
    assert.equal(180, c:query("invoices", { tenant = "acme" })[1].cents)
  end)

  it("skips no month while the invoice service is down", function()
    service_status = 500
    for units = 1, 2 do
      go_to_next_month()
      send("record", "acme", "later" .. units, units)
    end
    service_status = 204
    c:run(200)
    assert.same({ "acme 180", "acme 3" }, sent)
  end)

  it("does not send an invoice under a second key after a cancel and a rerun", function()
    service_status = 500
    go_to_next_month()
    local id = c:query("flows.list", {}).workflows[1].id
    assert(c:command("flows.cancel", { id = id, force = true }))
    c:run(10)
    local _, err = c:command("flows.rerun", { id = id })
    assert.matches("send_invoice %(key", err.message)
  end)

  it("erases one tenant, even while its invoice is being sent", function()
    subscribe("other", "UTC")
    send("record", "other", "e1", 1)
    service_status = 500
    go_to_next_month()
    assert.equal(sim.null, send("erase", "acme"))
    for _, name in ipairs { "events", "usage", "invoices" } do
      assert.same({ { tenant = "other" } }, (c:sql("SELECT tenant FROM " .. name)))
    end
    service_status = 204
    c:run(200)
    assert.same({ "other 3" }, sent)
    local function has_name(value)
      if type(value) ~= "table" then return tostring(value):find "acme" end
      for key, inner in pairs(value) do
        if has_name(key) or has_name(inner) then return true end
      end
    end
    assert.is_nil(has_name(c:state "n1"))
  end)
end)

describe("the model in examples/billing/sim.lua", function()
  it("begins a new quota when a jump of the clocks has ended the month", function()
    local step, events = dofile("examples/billing/sim.lua").model.step, {}
    local function accepts(name, time, arguments, result)
      return (
        step(events, { name = name, time = time, arguments = arguments, result = result })
      )
    end
    local december_ms = 1701356400000 -- 2023-12-01 00:00 in Tokyo
    assert.is_true(accepts("record", december_ms - 1, { id = "a", units = 30 }, "recorded"))
    assert.is_true(accepts("record", december_ms, { id = "b", units = 4 }, "recorded"))
    assert.is_true(accepts("correct", december_ms, { id = "a", units = 1 }, 30))
    assert.is_true(accepts("usage", december_ms, {}, { month = "2023-12", units = 4 }))
    assert.is_false(accepts("usage", december_ms, {}, { month = "2023-12", units = 5 }))
  end)
end)
