-- Searches for lost money. The real api.lua calls a model of the payment service, while nodes die
-- and operators intervene. Run it from the app's folder. The environment variables SEEDS and FIRST
-- set the number of runs, and the seed of the first one.
local sim = require "moonclave.sim"

local SELLERS, EARNED = { "ann", "bob", "eve" }, 10000

local function one_of(list) return list[math.random(#list)] end

-- ---- the model of the payment service ----

local FAULTS = { "down", "denied", "delayed", "lost", "slow" }

local Service = {}
Service.__index = Service

local function new_service()
  return setmetatable({
    charges = {}, -- by receipt: the order, and the number of refunds
    receipts = {}, -- by idempotency key
    transfers = {}, -- by the payout's id: the payout
    settled = {}, -- the keys of the charges that the operator has asked to refund
    responses = {}, -- by idempotency key
    delayed = {}, -- the requests that are still on their way
  }, Service)
end

function Service:charge(order, key)
  if math.random(8) == 1 then return { status = 402 } end
  table.insert(self.charges, { order = order.id, refunds = 0 })
  self.receipts[key] = #self.charges
  return { status = 201, json = { receipt = #self.charges } }
end

function Service:refund(body)
  local charge = self.charges[body.receipt or self.receipts[body.key]]
  if charge then
    charge.refunds = charge.refunds + 1
  else
    self.responses[body.key] = { status = 402 } -- The charge may still be on its way.
  end
  return { status = 204 }
end

function Service:transfer(payout)
  if math.random(8) == 1 then return { status = 402 } end
  assert(not self.transfers[payout.id], ("payout %s was made twice"):format(payout.id))
  self.transfers[payout.id] = payout
  return { status = 201 }
end

-- Handles each idempotency key once, and repeats its response afterwards.
function Service:handle(request)
  local key = request.headers["idempotency-key"]
  local handler = self[request.url:match "/(%a+)s$"]
  self.responses[key] = self.responses[key] or handler(self, request:json(), key)
  return self.responses[key]
end

function Service:handle_delayed()
  while self.delayed[1] do
    self:handle(table.remove(self.delayed))
  end
end

function Service:respond(request)
  local fault = self.is_faulty and math.random(3) > 1 and one_of(FAULTS)
  if fault == "down" then return { status = 503 } end
  if fault == "denied" then return { status = 401 } end
  if fault == "delayed" then
    table.insert(self.delayed, request)
    return { status = 504 }
  end
  local response = self:handle(request)
  if fault == "lost" then return { error = "connection reset" } end
  local seconds = fault == "slow" and math.random(15) or 0.2 -- api.lua waits for 10 seconds.
  return { status = response.status, json = response.json, seconds = seconds }
end

-- ---- what happens to the cluster ----

-- Returns the app's files, with an addition to fsm.lua.
local function release_with(code)
  local files = {}
  local paths <close> = assert(io.popen "find * -name '*.lua' ! -path 'spec/*'")
  for path in paths:lines() do
    local file <close> = assert(io.open(path))
    files[path] = file:read "a"
  end
  files["fsm.lua"] = files["fsm.lua"]:gsub("\nreturn fsm", "\n" .. code .. "%0")
  return files
end

local FAULTY_RELEASE = release_with 'function fsm.commands.sell() error "a bug" end'

-- The operator refunds each charge whose key is in the list of failures, and dismisses the entries.
local function work_through_failures(cluster, _, service)
  for _, item in ipairs(cluster:failures "flows" or {}) do
    for key in (item.error or ""):gmatch "charge %(key (%x+)%)" do
      if not service.settled[key] then service:refund { key = key } end
      service.settled[key] = true
    end
    cluster:dismiss("flows", item.id)
  end
end

-- Each event gets the id of a random order or batch of payouts. Many of these requests are
-- rejected, which is harmless. None retries with `skip`, which gives up a refund on purpose.
local EVENTS = {
  function(cluster)
    local node = cluster:leader() or "n1"
    cluster:crash(node)
    cluster:run(2)
    cluster:restart(node)
  end,
  function(cluster)
    cluster:isolate(cluster:leader() or "n1")
    cluster:run(3)
    cluster:heal()
  end,
  function(cluster)
    local _, err = cluster:deploy(one_of { FAULTY_RELEASE, "." }) -- "." is the rollback.
    assert(not err or err.code ~= "script_error", err)
  end,
  function(cluster, id) cluster:command("flows.cancel", { id = id }) end,
  function(cluster, id) cluster:command("flows.cancel", { id = id, force = true }) end,
  function(cluster, id) cluster:command("flows.retry", { id = id }) end,
  function(cluster, id) cluster:command("flows.rerun", { id = id }) end,
  function(cluster) cluster:retry "flows" end,
  work_through_failures,
}

-- ---- the invariants ----

-- Each charge has paid for a finished order, was refunded once, or is listed in `failures`.
local function check_money(cluster, service, ids)
  local paid, listed = {}, {}
  for _, charge in ipairs(service.charges) do
    assert(charge.refunds <= 1, ("order %s was refunded more than once"):format(charge.order))
    paid[charge.order] = (paid[charge.order] or 0) + 1 - charge.refunds
  end
  for _, item in ipairs(assert(cluster:failures "flows")) do
    listed[item.id] = true
  end
  for _, id in ipairs(ids) do
    local order = cluster:query("flows.get", { id = id }) or { status = "missing" }
    local charges = paid[id] or 0
    local has_receipt = type(order.result) == "number"
    if charges ~= (has_receipt and 1 or 0) and not listed[id] then
      local outcome = order.error and order.error.code or order.status
      error(("order %s (%s) has %d charges without a refund"):format(id, outcome, charges))
    end
  end
end

-- What a seller has earned was either transferred or is still owed.
local function check_payouts(cluster, service)
  local accounted = assert(cluster:query "owed")
  for _, payout in pairs(service.transfers) do
    accounted[payout.seller] = accounted[payout.seller] + payout.cents
  end
  for _, seller in ipairs(SELLERS) do
    local text = "%s has earned %d cents, but the transfers and the balance add up to %d"
    assert(accounted[seller] == EARNED, text:format(seller, EARNED, accounted[seller]))
  end
end

-- ---- the search ----

local function pay_sellers(cluster, id)
  local payouts = {}
  for i, seller in ipairs(SELLERS) do
    payouts[i] = { seller = seller, cents = math.random(1000) }
  end
  cluster:command("pay_sellers", { id = id, payouts = payouts })
end

-- Starts the failed and cancelled workflows again, adds new ones to `ids`, and disturbs them all.
local function disturb(cluster, service, ids)
  service.is_faulty = true
  for _, id in ipairs(ids) do
    cluster:command("flows.retry", { id = id })
    cluster:command("flows.rerun", { id = id })
  end
  for _ = 1, 5 do
    table.insert(ids, "o" .. #ids + 1)
    cluster:command("order", { id = ids[#ids], item = "tea", cents = math.random(200000) })
  end
  local batch = "p" .. #ids + 1
  table.insert(ids, batch)
  pay_sellers(cluster, batch)

  for _ = 1, 6 do
    cluster:run(math.random())
    one_of(EVENTS)(cluster, math.random(3) == 1 and batch or one_of(ids), service)
    if math.random(3) == 1 then service:handle_delayed() end
  end
end

-- The operator asks the bank about each payout that waits for that, as the README describes.
local function ask_the_bank(cluster, service)
  local suspended =
    assert(cluster:query("flows.list", { name = "payout", status = "suspended" }))
  for _, workflow in ipairs(suspended.workflows) do
    local id = assert(cluster:query("flows.get", { id = workflow.id })).input.id
    local is_paid = service.transfers[id] ~= nil
    if is_paid then cluster:command("confirm_payout", { id = id }) end
    assert(cluster:command("flows.retry", { id = workflow.id, skip = not is_paid }))
  end
  cluster:run(1)
end

-- Ends the faults, and gives the workflows time to finish.
local function recover(cluster, service, ids)
  service.is_faulty = false
  cluster:settle()
  assert(cluster:deploy ".")
  for _, id in ipairs(ids) do
    cluster:command("flows.signal", { id = id, name = "approved", value = math.random(2) == 1 })
  end
  cluster:run(120)
  service:handle_delayed()
  ask_the_bank(cluster, service)
end

local first, count = tonumber(os.getenv "FIRST" or 1), tonumber(os.getenv "SEEDS" or 10)
for seed = first, first + count - 1 do
  it("loses no money with seed " .. seed, function()
    math.randomseed(seed)
    local service, ids = new_service(), {}
    local function http(request) return service:respond(request) end
    local cluster <close> = sim.cluster { app = ".", seed = seed, http = http }
    assert(cluster:command("stock", { item = "tea", count = 100 }))
    for _, seller in ipairs(SELLERS) do
      cluster:command("earn", { seller = seller, cents = EARNED })
    end

    for _ = 1, 2 do
      disturb(cluster, service, ids)
      recover(cluster, service, ids)
      check_money(cluster, service, ids)
      check_payouts(cluster, service)
    end
  end)
end
