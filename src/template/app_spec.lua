-- Tests @NAME@ in simulated clusters. Run `busted` in the app's folder.
local sim = require "moonclave.sim"

describe("@NAME@", function()
  it("counts items, and rejects taking more than is in stock", function()
    local cluster <close> = sim.cluster { app = ".", nodes = 3, seed = 1 }
    assert.same(
      { name = "apple", count = 3 },
      cluster:command("add", { name = "apple", count = 3 })
    )
    assert.same(
      { name = "apple", count = 1 },
      cluster:command("take", { name = "apple", count = 2 })
    )
    local taken, err = cluster:command("take", { name = "apple", count = 2 })
    assert.is_nil(taken)
    assert.equal("not_enough", err and err.code)
    assert.same({ name = "apple", count = 1 }, cluster:query("get", { name = "apple" }))
    assert.equal(
      "bad_request",
      select(2, cluster:command("add", { name = "apple", count = "many" })).code
    )
  end)

  it("lists items in the order of their names, page by page", function()
    local cluster <close> = sim.cluster { app = ".", nodes = 1, seed = 2 }
    for _, name in ipairs { "pear", "apple", "fig" } do
      cluster:command("add", { name = name, count = 1 })
    end
    local first, second = { name = "apple", count = 1 }, { name = "fig", count = 1 }
    assert.same({ first, second }, cluster:query("list", { limit = 2 }))
    assert.same({ { name = "pear", count = 1 } }, cluster:query("list", { after = "fig" }))
  end)

  it("applies a request only once if it is repeated with the same idempotency key", function()
    local cluster <close> = sim.cluster { app = "." }
    local headers = { ["idempotency-key"] = "order-1" }
    for _, node in ipairs { "n1", "n2" } do
      local response = assert(cluster:request {
        method = "POST",
        path = "/items/apple/add",
        json = { count = 3 },
        headers = headers,
        node = node,
      })
      assert.same({ 200, { name = "apple", count = 3 } }, { response.status, response:json() })
    end
    local rejected = assert(cluster:request { method = "GET", path = "/items?limit=0" })
    assert.equal(400, rejected.status)
    assert.matches("'limit' must be an integer from 1", rejected:json().error.message)
  end)

  it("keeps acknowledged commands when the leader crashes", function()
    local cluster <close> = sim.cluster { app = ".", nodes = 3, seed = 3 }
    cluster:command("add", { name = "apple", count = 3 })
    cluster:crash((assert(cluster:leader())))
    assert.same({ name = "apple", count = 3 }, cluster:query("get", { name = "apple" }))
    assert.linearizable(cluster:history())
  end)

  it(
    "survives random crashes, partitions, full disks and jumping clocks",
    function() sim.check(".", { seeds = 10 }) end
  )
end)
