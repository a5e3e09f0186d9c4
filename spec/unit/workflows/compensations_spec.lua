-- Compensations that a workflow has not reached, that nobody takes, or that meet a flow:restart.
local apps = require "support.workflows"

local function source(body) return "function flows.define.main(flow, order) " .. body .. " end" end

local CHARGE = 'local payment = flow:call("charge", order) '
local REFUND = ' flow:add_compensation("note", { text = payment.id })'

-- Starts a workflow, and completes its first call, "charge".
local function charged(body)
  local app = apps.new(source(CHARGE .. body))
  app:start("w", { item = "tea" })
  app:answer(app:take "charge"[1], { result = { id = "p1", item = "tea" } })
  return app
end

local function cancel(app)
  app:must("flows.cancel", { id = "w" })
  app:pass()
  return { app:get "w".status, app:notes() }
end

describe("cancelling  runs a compensation that is registered after", function()
  for what, body in pairs {
    ["a wait"] = 'if not flow:wait("ok", 1000) then error { code = "late" } end '
      .. 'flow:add_compensation("note", { text = "p1" })',
    ["a sleep and a query"] = "flow:sleep(1000) "
      .. 'flow:add_compensation("note", { text = "p" .. #flow:query "notes" + 1 })',
    ["a race of waits"] = 'flow:first { function() flow:wait "a" end, '
      .. "function() flow:sleep(50) end } "
      .. 'flow:add_compensation("note", { text = "p1" })',
    ["another call"] = 'flow:call("ship", order)' .. REFUND,
    ["calls in branches"] = 'flow:all { function() flow:call "a" end, '
      .. 'function() flow:call "b" end }'
      .. REFUND,
    ["another call and its compensation"] = 'local parcel = flow:call "ship" '
      .. 'flow:add_compensation("note", { text = parcel.id })'
      .. REFUND,
    ["code that computes with the result of a skipped step"] = 'local parcel = flow:call "ship" '
      .. 'parcel.label = parcel.city:upper() .. " " .. parcel.grams // 1000 + 1 '
      .. 'if parcel.grams > 500 then flow:call "insure" end'
      .. REFUND,
    ["a call that it does not name"] = 'flow:call("mail", payment) '
      .. 'flow:add_compensation("note", { text = "p1" }, { compensates = "charge" })',
  } do
    it(what, function()
      local app = charged(body)
      assert.same({ "cancelled", "p1" }, cancel(app))
      app:assert_no_calls()
    end)
  end

  it("another call, also if the first call was still running", function()
    local app =
      apps.new(source(CHARGE .. 'flow:call "ship" flow:add_compensation("refund", payment)'))
    app:start "w"
    local call = app:take "charge"[1]
    cancel(app)
    app:answer(call, { result = 17 })
    local calls = app:take("ship", "refund")
    assert.same({ 1, "refund", 17 }, { #calls, calls[1].action, calls[1].input })
    app:answer(calls[1], {})
    assert.equal("cancelled", app:get "w".status)
  end)

  it("a wait, in a history that is too large to replay twice in one command", function()
    local app = charged('flow:wait "a" flow:wait "b"' .. REFUND)
    app:signal("w", "a", ("x"):rep(100000))
    app:must("flows.signal", { id = "w", name = "c" })
    assert.same({ "cancelled", "p1" }, cancel(app))
  end)
end)

describe("cancelling  does not run the compensation", function()
  for what, body in pairs {
    ["of a step that has not happened"] = 'flow:call("ship", order) '
      .. 'flow:add_compensation("note", { text = order.item })',
    ["that precedes a later step"] = 'flow:add_compensation("note", {}) '
      .. 'flow:wait "ok" '
      .. 'flow:add_compensation("note", { text = "x" }) flow:call "ship"',
    ["that names a step that has not happened"] = 'flow:call("ship", payment) '
      .. 'flow:add_compensation("note", { text = payment.id }, { compensates = "ship" })',
    ["of a later round of an endless loop"] = 'while true do flow:call "charge" '
      .. 'flow:add_compensation("note", { text = "x" }, { compensates = "charge" }) end',
    ["of another branch"] = 'flow:add_compensation("note", {}) '
      .. 'flow:all { function() flow:command("note", {}) end, function() '
      .. 'flow:wait "ok" '
      .. 'flow:add_compensation("note", { text = "x" }) end }',
    ["behind a loop that never ends for a placeholder"] = 'local node = flow:wait "list" '
      .. "while node do node = node.next end"
      .. REFUND,
  } do
    it(what, function() assert.same({ "cancelled", "" }, cancel(charged(body))) end)
  end

  it("without a warning if an earlier call has no compensation", function()
    local app = charged 'flow:call("ship", order) flow:add_compensation("note", order)'
    cancel(app)
    assert.matches(
      'warning: .* call "charge" .* compensation "note" may reverse it',
      app.machine:logged()
    )
  end)
end)

describe("flows.get has a warning", function()
  local UNCLEAR = 'flow:call("ship", order) flow:add_compensation("note", order)'

  it("if a cancel leaves out a compensation that may reverse an earlier call", function()
    local app = charged(UNCLEAR)
    cancel(app)
    assert.matches('call "charge" .* compensation "note" may reverse it', app:get "w".warning)
  end)

  it("if a failure leaves out such a compensation", function()
    local app = charged(UNCLEAR)
    app:answer(app:take "ship"[1], { error = { code = "no" } })
    assert.matches('call "charge" .* compensation "note" may reverse it', app:get "w".warning)
  end)

  it("if the search for compensations reaches its limit of steps", function()
    local app = charged("for _ = 1, 101 do flow:sleep(1000) end" .. REFUND)
    assert.same({ "cancelled", "" }, cancel(app))
    assert.matches("ended after 100 steps", app:get "w".warning)
  end)

  for what, row in pairs {
    ["runs out of instructions"] = {
      'local node = flow:wait "list" while node do node = node.next end' .. REFUND,
      "instructions_max",
    },
    ["raises an error for a placeholder"] = {
      'for _ = 1, flow:wait "count" do end' .. REFUND,
      "raised an error",
    },
    ["raises an error in a branch"] = {
      'flow:all { function() for _ = 1, flow:wait "count" do end' .. REFUND .. " end }",
      "raised an error",
    },
    ["rejects a placeholder"] = {
      'if flow:wait "answer" ~= "yes" then error { code = "denied" } end' .. REFUND,
      "raised an error",
    },
    ["cannot compute the input of a compensation"] = {
      'flow:add_compensation("note", { text = payment.id, why = flow:wait "why" })',
      'compensation "note" needs the result of a step that has not happened',
    },
    ["does not find the step that a compensation names"] = {
      'flow:wait "ok" flow:add_compensation("note", {}, { compensates = "chrage" })',
      'compensation "note" may reverse',
    },
    ["finds no step for a compensation"] = {
      'flow:command("note", {}) flow:add_compensation("note", {}) '
        .. 'flow:wait "ok" flow:add_compensation("refund", order)',
      'compensation "refund" may reverse',
    },
    ["finds one compensation, and is unsure of the next"] = {
      'flow:command("note", {}) flow:wait "ok" flow:add_compensation("note", {}) ' .. UNCLEAR,
      'compensation "note" may reverse',
    },
  } do
    it("if the search " .. what, function()
      local app = charged(row[1])
      assert.equal("cancelled", cancel(app)[1])
      assert.matches(row[2], app:get "w".warning or "none", 1, true)
      assert.matches('call "charge"', app:get "w".warning)
    end)
  end

  it("if a deploy has changed the steps before the search", function()
    for _, changed in ipairs { "", source('local payment = flow:call("charge", 1)' .. REFUND) } do
      local app = charged('flow:call("receipt", payment)' .. REFUND)
      assert.equal("suspended", cancel(app)[1])
      assert(app:deploy(changed))
      assert.matches('call "charge".* does not fit', app:get "w".warning or "none")
    end
  end)

  it("that names the child whose compensation may have been left out", function()
    local app = apps.new(
      source 'flow:child("item", order, { id = "c" })'
        .. (" function flows.define.item(flow, order) %s end"):format(CHARGE .. UNCLEAR)
    )
    app:start("w", {})
    app:pass()
    app:answer(app:take "charge"[1], {})
    cancel(app)
    app:pass()
    assert.equal("see the warning of its child c", app:get "w".warning)
  end)

  it("only if a compensation may have been left out", function()
    for _, body in ipairs {
      "for _ = 1, 100 do flow:sleep(1000) end" .. REFUND,
      REFUND .. " while true do flow:sleep(1000) end",
      'flow:call("ship", order) flow:add_compensation("unship", order)' .. REFUND,
    } do
      local app = charged(body)
      assert.same({ "cancelled", "p1" }, cancel(app))
      assert.is_nil(app:get "w".warning)
    end
  end)
end)

describe("a rejected call causes no warning", function()
  for what, body in pairs {
    ["if its compensation takes its result"] = 'flow:add_compensation("unship", flow:call "ship".id)',
    ["if its compensation names it"] = 'flow:call "ship" '
      .. 'flow:add_compensation("unship", order, { compensates = "ship" })',
    ["if the workflow computes with its result"] = 'return "parcel " .. flow:call "ship".id',
    ["if the workflow checks its result"] = 'if flow:call "ship" ~= "ok" then '
      .. 'error { code = "lost" } end',
    ["if an earlier command has no compensation"] = REFUND
      .. ' flow:command("note", {}) flow:call "ship" flow:add_compensation("unship", order)',
    ["if the workflow handles the error and raises it again"] = REFUND
      .. ' local ok, err = pcall(flow.call, flow, "ship") '
      .. 'if not ok then flow:command("note", {}) error(err) end flow:sleep(1)',
  } do
    it(what, function()
      local app = charged(body)
      app:answer(app:take "ship"[1], { error = { code = "no" } })
      assert.same({ "failed" }, { app:get "w".status, app:get "w".warning })
    end)
  end
end)

describe("a compensation that may belong to either of two calls", function()
  local BODY = 'flow:call("receipt", payment)' .. REFUND

  it("suspends a cancelled workflow until the operator or a deploy decides", function()
    for notes, decide in pairs {
      p1 = function(app) app:must("flows.retry", { id = "w", accept = { "note" } }) end,
      [""] = function(app) app:must("flows.retry", { id = "w", skip = true }) end,
      named = function(app)
        assert(
          app:deploy(
            source(
              CHARGE
                .. 'flow:call("receipt", payment) '
                .. 'flow:add_compensation("note", { text = "named" }, { compensates = "charge" })'
            )
          )
        )
      end,
    } do
      local app = charged(BODY)
      assert.same({ "suspended", "" }, cancel(app))
      assert.matches(
        'may reverse call "charge", which has happened',
        app:must("flows.retry", { id = "w", accept = { "other" } }).problem
      )
      app:assert_no_calls()
      decide(app)
      assert.same({ "cancelled", notes }, { app:get "w".status, app:notes() })
    end
  end)

  it("belongs to the second call if that is rejected", function()
    local app = charged(BODY)
    app:answer(app:take "receipt"[1], { error = { code = "no" } })
    assert.same({ "failed", "" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a failure runs a compensation that is registered after", function()
  for what, body in pairs {
    ["the rejected call"] = 'flow:call "ship"',
    ["the rejected branch"] = 'flow:all { function() flow:call "ship" end, '
      .. 'function() flow:wait "ok" end }',
  } do
    it(what, function()
      local app = charged(body .. REFUND)
      app:answer(app:take "ship"[1], { error = { code = "no" } })
      assert.same({ "failed", "p1" }, { app:get "w".status, app:notes() })
    end)
  end
end)

describe("flow:restart with compensations", function()
  local function rounds(options)
    return source(([[
      if order == 3 then flow:wait "go" end
      flow:add_compensation("refund", order)
      flow:restart(order + 1, %s)]]):format(options))
  end

  it("suspends the workflow until the code says whether to keep them", function()
    for choice, expected in pairs { keep = { 2, 1 }, drop = {} } do
      local app, refunds, keys = apps.new(rounds "nil"), {}, {}
      assert.matches('would forget compensation "refund"', app:start("w", 1).problem)
      assert(app:deploy(rounds(("{ compensations = %q }"):format(choice))))
      app:pass()
      cancel(app)
      for call in function() return app:take "refund"[1] end do
        assert.is_nil(keys[call.key])
        refunds[#refunds + 1], keys[call.key] = call.input, true
        app:answer(call, {})
      end
      assert.same({ "cancelled", expected }, { app:get "w".status, refunds })
    end
  end)

  it("of children suspends the workflow unless they are dropped", function()
    local function parent(options)
      return source(
        'if order then return end flow:child "item" flow:restart(1, ' .. options .. ")"
      ) .. ' function flows.define.item(flow) flow:add_compensation("note", { text = "x" }) end'
    end
    local app = apps.new(parent '{ compensations = "keep" }')
    app:start "w"
    app:pass()
    app:pass()
    assert.matches("cannot keep the compensations of children", app:get "w".problem)
    assert(app:deploy(parent '{ compensations = "drop" }'))
    app:pass()
    assert.same({ "done", "" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a mistyped name", function()
  local function saga(name)
    return source(('flow:add_compensation(%q, { text = "x" }) flow:wait "go"'):format(name))
  end

  local function stuck()
    local app = apps.new(saga "ntoe")
    app:start "w"
    assert.same({ "compensating", "" }, cancel(app))
    app:pass(60000)
    assert.matches(
      'compensation "ntoe" is not a command of the app, and no worker',
      app:get "w".problem or "none"
    )
    return app
  end

  it("of a compensation suspends its workflow, until a deploy corrects the name", function()
    local app = stuck()
    app:must("flows.retry", { id = "w" })
    app:pass(60000)
    assert.equal("suspended", app:get "w".status)
    app:start "running"
    app:start "compensating"
    app:must("flows.cancel", { id = "compensating" })
    assert(app:deploy(saga "note"))
    app:must("flows.cancel", { id = "running" })
    assert.same({ 3, "x x x" }, { app:query "flows.counts".cancelled, app:notes() })
    app:assert_no_calls()
  end)

  it("of a compensation becomes a command if a deploy defines that command", function()
    local app = stuck()
    assert(app:deploy(saga "ntoe" .. " function fsm.commands.ntoe(s) s.notes[1] = 'y' end"))
    assert.same({ "cancelled", "y" }, { app:get "w".status, app:notes() })
    app:assert_no_calls()
  end)

  it("is no longer suspected once a worker has served the action", function()
    local app = stuck()
    app:answer(app:take "ntoe"[1], {})
    assert.equal("cancelled", app:get "w".status)
    app:start "later"
    app:must("flows.cancel", { id = "later" })
    app:pass(60000)
    assert.equal("compensating", app:get "later".status)
  end)

  it("of a call can be corrected by a deploy, but only until a worker has served it", function()
    local app = apps.new(source 'return flow:call("chrage", 5)')
    app:start "w"
    assert(app:deploy(source 'return flow:call("charge", 5)'))
    local calls = app:take("chrage", "charge")
    assert.same({ 1, "charge", 5 }, { #calls, calls[1].action, calls[1].input })
    assert(app:deploy(source 'return flow:call("other", 5)'))
    assert.matches('was call "charge", and is now call "other"', app:get "w".problem)
  end)
end)

describe("the stored arguments of a compensation", function()
  it("can be replaced after a deploy, while the workflow runs its compensations", function()
    local body = 'flow:add_compensation("note", { text = "old" }) '
      .. 'flow:add_compensation("refund") flow:wait "go"'
    local app = apps.new(source(body))
    app:start "w"
    cancel(app)
    local refund = app:take "refund"[1]
    assert(
      app:deploy(
        source((body:gsub('"old"', '"new", n = 1')))
          .. ' fsm.arguments.note = { text = "string", n = { type = "integer", required = true } }'
      )
    )
    assert.matches('compensation "note", would fail', app:get "w".problem)
    app:answer(refund, {})
    app:must("flows.retry", { id = "w", accept = { "note" } })
    assert.same({ "cancelled", "new" }, { app:get "w".status, app:notes() })
  end)
end)
