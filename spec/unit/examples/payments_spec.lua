-- examples/orders against a payment service that behaves as real ones do. Whatever the service
-- answers, a customer pays once for an order that is done, and nothing for any other order.
local sim = require "moonclave.sim"

local HTML = "<html>We will be back soon.</html>"

-- Returns a service with idempotency keys, and its books. The first requests to a path get the
-- responses in `script[path]`, after they have had their effect. Later ones get the stored one.
local function service(script, now)
  local books, stored = { cents = 0, ["/charges"] = {}, ["/refunds"] = {} }, {}
  return function(call)
    local path, key = call.url:match "/%a+$", call.headers["idempotency-key"]
    table.insert(books[path], now())
    if not stored[key] then
      local cents = call:json().cents
      books.cents = books.cents + (path == "/charges" and cents or -cents)
      stored[key] = { json = { receipt = "r1", cents = cents } }
    end
    return (script[path] or {})[#books[path]] or stored[key]
  end,
    books
end

-- Places one order, and returns its workflow when that has ended, and the books. `steer` is
-- called soon after the order was placed.
local function checkout(script, cents, steer)
  local clock
  local http, books = service(script, function() return clock:now() end)
  local cluster <close> = sim.cluster { app = "examples/orders", nodes = 1, http = http }
  clock = cluster
  cluster:command("stock", { item = "tea", count = 1 })
  assert(cluster:command("order", { id = "o", item = "tea", cents = cents }))
  cluster:run(0.2)
  if steer then steer(cluster) end
  for ended in cluster:live("flows.result", { id = "o" }, { timeout = 120 }) do
    if ended ~= sim.null then break end
  end
  return cluster:query("flows.get", { id = "o" }), books
end

local function disapprove(cluster)
  assert(cluster:command("flows.signal", { id = "o", name = "approved", value = false }))
end

-- Responses that do not tell the outcome.
local UNCERTAIN = {
  { "a timeout, and then 409 for the key in use", { seconds = 60 }, { status = 409 } },
  { "500 and then 502 with HTML", { status = 500 }, { status = 502, body = HTML } },
  { "a lost connection, and then 401", { error = "reset" }, { status = 401 } },
  { "a redirect", { status = 303, headers = { location = "/charges/1" } } },
  {
    "503 with a date in Retry-After",
    { status = 503, headers = { ["retry-after"] = "Fri, 31 Dec 1999 23:59:59 GMT" } },
  },
}

describe("examples/orders", function()
  local function sells_after(what, ...)
    local responses = { ... }
    it("sells an order and charges once after " .. what, function()
      local workflow, books = checkout({ ["/charges"] = responses }, 450)
      assert.same({ "done", "r1", 450 }, { workflow.status, workflow.result, books.cents })
    end)
  end

  sells_after("201", { status = 201, json = { receipt = "r1" } })
  sells_after("200 with HTML", { body = HTML })
  sells_after(
    "responses without a receipt",
    { status = 202, json = { status = "pending" } },
    { body = '{"receipt":null}' },
    { body = "null" }
  )

  for _, row in ipairs(UNCERTAIN) do
    local what, responses = row[1], { table.unpack(row, 2) }
    sells_after(what, table.unpack(responses))

    it("refunds a failed order once after " .. what, function()
      local workflow, books = checkout({ ["/refunds"] = responses }, 100001, disapprove)
      assert.same({ "failed", 0 }, { workflow.status, books.cents })
      assert.equal(#responses + 1, #books["/refunds"])
    end)

    it("refunds an order that is cancelled while its charge gets " .. what, function()
      local workflow, books = checkout(
        { ["/charges"] = responses },
        450,
        function(cluster) assert(cluster:command("flows.cancel", { id = "o" })) end
      )
      assert.same({ "cancelled", 0 }, { workflow.status, books.cents })
    end)
  end

  it("accepts 204 without a body for a refund", function()
    local workflow, books =
      checkout({ ["/refunds"] = { { status = 204 } } }, 100001, disapprove)
    assert.same({ "failed", 0, 1 }, { workflow.status, books.cents, #books["/refunds"] })
  end)

  it("fails an order whose card is declined, without a retry or a refund", function()
    local workflow, books = checkout({ ["/charges"] = { { status = 402, body = HTML } } }, 450)
    assert.same(
      { "payment_rejected", 1, 0 },
      { workflow.error.code, #books["/charges"], #books["/refunds"] }
    )
  end)

  it("fails orders that the service of sim.lua declines in a later attempt", function()
    math.randomseed(1)
    local respond, refunds = dofile("examples/orders/sim.lua").modules.flows.http, 0
    local function http(call)
      if call:json().key then refunds = refunds + 1 end
      return respond(call)
    end
    local cluster <close> = sim.cluster { app = "examples/orders", nodes = 1, http = http }
    cluster:command("stock", { item = "tea", count = 30 })
    for i = 1, 30 do
      assert(cluster:command("order", { id = "o" .. i, item = "tea", cents = 450 }))
    end
    cluster:run(120)
    assert.equal(30, cluster:query("flows.counts").failed)
    assert.is_true(refunds > 0)
  end)

  it("waits as long as the Retry-After of a 429 says", function()
    local busy = { status = 429, headers = { ["retry-after"] = "20" } }
    local workflow, books = checkout({ ["/charges"] = { busy } }, 450)
    assert.equal("done", workflow.status)
    assert.is_true(books["/charges"][2] - books["/charges"][1] >= 20)
  end)
end)
