-- examples/warehouse in the test kit.
local sim = require "moonclave.sim"

describe("examples/warehouse", function()
  local c, parcels

  local function rejection(...) return (select(2, c:command(...)) or {}).code end
  local function named(ref) return { email = "ANN@example.com", ref = ref } end
  local function order(ref, count, due)
    local new = named(ref)
    new.items, new.due = { { sku = "t", count = count } }, due
    return new
  end
  local function left(location) return c:query("shelf", { location = location })[1].count end

  before_each(function()
    parcels = {}
    local function http(call)
      table.insert(parcels, call:json().lines)
      return { status = 204 }
    end
    c = sim.cluster { app = "examples/warehouse", nodes = 1, http = http }
    assert.is_nil(rejection("register", { email = "ann@example.com" }))
    assert.is_nil(rejection("describe", { sku = "t", name = "Grüner Tee" }))
    assert.is_nil(rejection("receive", { sku = "t", location = "A", count = 2 }))
    assert.is_nil(rejection("receive", { sku = "t", location = "B", count = 3 }))
  end)
  after_each(function() c:close() end)

  it("rejects duplicates, unknown products and orders beyond the stock", function()
    assert.equal("duplicate", rejection("register", { email = "Ann@Example.com" }))
    assert.equal(
      "missing_parent",
      rejection("receive", { sku = "none", location = "A", count = 1 })
    )
    assert.equal("sold_out", rejection("place", order("r", 6)))
    assert.is_nil(rejection("place", order("r", 1)))
    assert.equal("duplicate", rejection("place", order("r", 1)))
    assert.same({ 1, 3 }, { left "A", left "B" })
  end)

  it("frees the stock, the lines and the reference of a cancelled order", function()
    local id = c:command("place", order("r", 4)).id
    assert.is_nil(rejection("cancel", named "r"))
    assert.same({}, c:query("packing_list", { id = id }))
    assert.same({ 2, 3 }, { left "A", left "B" })
    assert.is_nil(rejection("place", order("r", 5)))
  end)

  it("ships the order that is due first, with its packing list", function()
    assert(c:command("place", order("late", 1, 20)))
    assert(c:command("place", order("early", 3, 10)))
    assert.equal("early", c:command("pick", {}).ref)
    assert.equal("conflict", rejection("cancel", named "early"))
    c:crash "n1"
    c:restart "n1"
    c:run(30)
    assert.same({
      { location = "A", sku = "t", name = "Grüner Tee", count = 1 },
      { location = "B", sku = "t", name = "Grüner Tee", count = 2 },
    }, parcels[1])
    assert.equal("shipped", c:query("order", named "early").status)
    assert.equal("late", c:command("pick", {}).ref)
  end)

  it("finds a product by the beginning of a word of its current name", function()
    assert.equal("t", c:query("search", { text = "GRÜN" })[1].sku)
    assert.equal("t", c:query("search", { text = "grun" })[1].sku)
    c:command("describe", { sku = "t", name = "Schwarzer Tee" })
    assert.same({}, c:query("search", { text = "GRÜN" }))
  end)
end)
