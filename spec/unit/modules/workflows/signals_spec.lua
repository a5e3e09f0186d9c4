-- The signals that a workflow has not read when it ends.
local workflows = require "support.units.workflows"

local app

-- `mail()` keeps the workflow open for five seconds.
local function start(body)
  app = workflows.new(([[
    function fsm.queries.is_stocked(state) return state.notes[1] ~= nil end
    function flows.define.main(flow, input)
      local function mail() flow:sleep(5000) end
      local function wait() return flow:wait "paid" end
      %s
    end]]):format(body))
  app:start "w"
end

local function listed() return app:query("$failures", { kind = "flows" }).items end

-- Sends the signal after the first second, and lets the workflow end.
local function signal_late()
  app:pass(1000)
  app:pass(10)
  app:signal("w", "paid", "p_77")
  app:pass(5000)
  assert.is_number(app:get "w".ended)
end

describe("a signal that arrives after its wait has timed out", function()
  for how, body in pairs {
    ["with a timeout"] = 'flow:wait("paid", 1000) mail()',
    ["in a long history"] = 'flow:now() flow:wait("paid", 1000) flow:now() flow:sleep(0) mail()',
    ["in a race"] = "flow:first { wait, function() flow:sleep(1000) end } mail()",
    ["in an earlier round"] = [[if input then return mail() end
      flow:wait("paid", 1000) flow:restart(1)]],
    ["before a failure"] = 'flow:wait("paid", 1000) mail() error { code = "expired" }',
  } do
    it("is listed without its value, for a wait " .. how, function()
      start(body)
      signal_late()
      app:pass(2 * 86400000)
      assert.matches('^a signal was accepted .* "paid" has arrived after', listed()[1].error)
      assert.not_matches("p_77", require("moonclave.json").encode { listed(), app:get "w" })
      app:must("$failures.dismiss", { kind = "flows", all = true })
      assert.same({}, listed())
    end)
  end

  it("is listed without its name once the workflow is deleted", function()
    start 'flow:wait("paid", 1000) mail()'
    signal_late()
    app:must("flows.delete", { id = "w" })
    assert.matches(": a signal has arrived after", listed()[1].error)
  end)
end)

describe("a signal is not listed", function()
  for why, body in pairs {
    ["if the workflow waits again"] = 'flow:wait("paid", 1000) mail() wait()',
    ["if the last step discards it"] = 'flow:wait("paid", 1000) mail() flow:wait("paid", 0)',
    ["if the workflow never waits for it"] = 'flow:wait("other", 1000) mail()',
    ["if its wait has lost to work"] = "flow:first { wait, function() flow:now() end } mail()",
  } do
    it(why, function()
      start(body)
      signal_late()
      assert.same({}, listed())
    end)
  end

  it("if it repeats one that a second wait has received", function()
    start 'flow:wait("paid", 500) wait() mail()'
    app:pass(500)
    app:signal("w", "paid")
    signal_late()
    assert.same({ 1, {} }, { app:get "w".unread, listed() })
  end)
end)

describe("flows.rerun", function()
  local ORDER = [[mail()
    if not flow:query "is_stocked" then error { code = "sold_out" } end
    return { wait(), wait(), flow:wait("paid", 1000) or "no more" }]]

  it(
    "delivers the unread signals again, in their order, and also after a second failure",
    function()
      start(ORDER)
      app:signal("w", "paid", "first")
      app:pass(5000)
      app:must("flows.rerun", { id = "w" })
      app:signal("w", "paid", "second")
      app:pass(5000)
      assert.same({ "failed", 2 }, { app:get "w".status, app:get "w".unread })

      app:must("note", { text = "stocked" })
      app:must("flows.rerun", { id = "w" })
      app:pass(5000)
      app:pass(5000)
      assert.same({ "first", "second", "no more" }, app:get "w".result)
    end
  )

  it("is rejected if the unread signals were too large to keep", function()
    start(ORDER)
    for _ = 1, 5 do
      app:signal("w", "paid", ("x"):rep(250000))
    end
    app:pass(5000)
    local _, err = app:command("flows.rerun", { id = "w" })
    assert.matches(
      "has not kept its 5 unread signals.* flows.delete, and flows.start",
      err.message
    )
  end)
end)
