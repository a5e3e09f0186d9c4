-- The filters and orders of flows.list.
local apps = require "support.units.workflows"

local SOURCE = [[
function flows.define.main(flow) return flow:wait "go" or error { code = "no" } end
function flows.define.main2(flow) flow:call "x" flow:wait "go" error "bug" end]]

-- Returns the ids on all pages of the list.
local function listed(app, query)
  local ids = {}
  query.limit = 2
  repeat
    local page, err = app:query("flows.list", query)
    assert(page, err and err.message)
    for _, one in ipairs(page.workflows) do
      ids[#ids + 1] = one.id
    end
    query.after = page.after
  until not page.after
  return table.concat(ids, " ")
end

-- Starts the workflows f to a, one each second. The names main and main2 alternate.
local function six(options)
  local app = apps.new(SOURCE, options)
  for i, id in ipairs { "f", "e", "d", "c", "b", "a" } do
    app:must("flows.start", { id = id, name = i % 2 == 1 and "main" or "main2" })
    app:pass(997)
  end
  return app
end

describe("flows.list", function()
  it("includes the result or the error of each ended workflow", function()
    local app = six()
    app:must("flows.signal", { id = "b", name = "go", value = 7 })
    app:must("flows.signal", { id = "d", name = "go", value = false })
    local list = app:query("flows.list", {}).workflows
    assert.same({ 7, "no" }, { list[2].result, list[4].error.code })
  end)

  it("selects by name, age and status, and orders by age across names and statuses", function()
    local app = six()
    app:signal("d", "go")
    for expected, query in pairs {
      ["a b c d e f"] = {},
      ["f e d c b a"] = { order = "oldest" },
      ["f d b"] = { name = "main" },
      ["b d f"] = { name = "main", order = "newest" },
      ["f b"] = { name = "main", status = "running" },
      ["f e d"] = { min_age_ms = 4000 },
      ["a b c d"] = { max_age_ms = 4000, order = "newest" },
      ["e c"] = { name = "main2", min_age_ms = 2000, max_age_ms = 5000 },
      [""] = { name = "mai" },
    } do
      assert.equal(expected, listed(app, query))
    end
  end)

  it("pages through workflows that have started in the same millisecond", function()
    local app = apps.new(SOURCE)
    for i, id in ipairs { "c", "1 a", "e", "b", "d" } do
      app:must("flows.start", { id = id, name = i % 2 == 1 and "main" or "main2" })
    end
    assert.equal("1 a b c d e", listed(app, { order = "oldest" }))
    assert.equal("e d c b 1 a", listed(app, { order = "newest" }))
  end)

  it("selects the workflows that are suspended, or wait for a call that has failed", function()
    local app = six()
    local e, c, a = table.unpack(app:take "x")
    local function failing(status) return listed(app, { failing = true, status = status }) end
    app:answer(e, { failure = "down" })
    app:answer(a, { failure = "down" })
    app:answer(c, {})
    app:signal("c", "go")
    assert.same({ "e c a", "e a", "" }, { failing(), failing "running", failing "done" })
    assert.same({ 3, 1 }, { app:query "flows.counts".failing, app:get "a".failing_calls })
    assert.equal("", listed(app, { failing = true, name = "main" }))
    app:must("flows.cancel", { id = "a", force = true })
    app:pass(1000)
    app:answer(app:take "x"[1], { failure = "still down" })
    assert.equal("e c", failing())
    app:pass(2000)
    app:answer(app:take "x"[1], {})
    assert.equal("c", failing())
  end)

  it("forgets deleted and expired workflows, but not one that was retried", function()
    local app = six "{ keep_ms = 1000 }"
    for _, id in ipairs { "b", "d", "f" } do
      app:signal(id, "go", false)
    end
    app:must("flows.delete", { id = "b" })
    app:must("flows.rerun", { id = "d" })
    assert.equal("f d", listed(app, { name = "main" }))
    app:pass(1000)
    assert.equal("d", listed(app, { name = "main" }))
  end)

  it("finds a few workflows among many without reading the others", function()
    local app = apps.new(SOURCE, nil, { query_steps_max = 10000 })
    for i = 1, 3000 do
      app:start("w" .. i)
    end
    app:pass(1000)
    app:must("flows.start", { id = "x", name = "main2" })
    assert.equal("x", listed(app, { name = "main2" }))
    assert.equal("x", listed(app, { max_age_ms = 500 }))
  end)

  it("rejects a prefix with other filters, and the `after` of another order", function()
    for _, query in ipairs { { name = "main", prefix = "a" }, { name = "main", after = "a" } } do
      assert.equal("bad_request", select(2, six():query("flows.list", query)).code)
    end
  end)
end)
