-- The steps that a workflow keeps when a later step suspends it, or has to wait.
local apps = require "support.units.workflows"

local HOUR_MS = 3600000
local COMMANDS = [[
function fsm.commands.pay(state) table.insert(state.notes, "paid") end
function fsm.commands.refund(state) table.insert(state.notes, "refunded") end
function fsm.commands.order(_, _, ctx)
  ctx.after(60000, "cancel_unpaid")
  flows.start { id = "w", name = "main" }
end
function fsm.commands.cancel_unpaid(state)
  if state.notes[1] ~= "paid" then table.insert(state.notes, "cancelled") end
end
function fsm.commands.broken(state) table.insert(state.notes, "broken") error "typo" end
function fsm.commands.unstorable(state) table.insert(state.notes, "big") return ("x"):rep(3e5) end
function fsm.commands.endless() while true do end end
function fsm.commands.slow() for _ = 1, 30000 do end end
function fsm.queries.rate() return RATE end
]]
local OPTIONS = "{ instructions_max = 400000, steps_max = 40 }"

local function source(body, rate)
  return COMMANDS:gsub("RATE", rate or "1")
    .. "function flows.define.main(flow) "
    .. body
    .. " end"
end

local function with(body, bug) return source((body:gsub("BUG", bug))) end

describe("a workflow that waits after a temporary error", function()
  local BUSY = [[
    function fsm.commands.ship(state, _, ctx)
      if ctx.time < 1700000000000 + 120000 then error { code = "busy", status = 503 } end
      table.insert(state.notes, "shipped")
    end
    function fsm.queries.count(state) return #state.notes end ]]
  local STEPS = [[local began = flow:now() flow:command "pay"
    local count = flow:query "count" flow:command "ship" return { began, count }]]
  for place, body in pairs {
    ["in its first run"] = STEPS,
    ["in a branch"] = "return flow:all { function() " .. STEPS .. " end }[1]",
  } do
    it("keeps its commands and flow:now, and repeats its last query, " .. place, function()
      local app = apps.new(BUSY .. source(body))
      local began = app.time
      app:must "order"
      app:pass(90000)
      app:must("note", { text = "meanwhile" })
      app:pass(HOUR_MS)
      assert.same(
        { { began, 2 }, "paid meanwhile shipped" },
        { app:get "w".result, app:notes() }
      )
    end)
  end

  it("keeps its commands while on_end waits", function()
    local app = apps.new(BUSY .. source 'flow:command "pay"', '{ on_end = "ship" }')
    app:must "order"
    app:pass(90000)
    assert.same({ "running", "paid" }, { app:get "w".status, app:notes() })
    app:pass(HOUR_MS)
    assert.same({ "done", "paid shipped" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a suspended workflow", function()
  local BUGS = {
    ["a Lua error"] = "flow.typo()",
    ["a missing command"] = 'flow:command "typo"',
    ["a command that fails"] = 'flow:command "broken"',
    ["a result that cannot be stored"] = 'flow:command "unstorable"',
    ["a wrong option"] = 'flow:call("mail", 1, { typo = 1 })',
    ["a module's rejection"] = 'flow:command("flows.cancel", { id = "none" })',
    ["an endless loop"] = "while true do end",
    ["an endless command"] = 'flow:command "endless"',
    ["too many steps"] = 'while true do flow:query "rate" end',
  }
  local PLACES = {
    ["after a signal"] = 'flow:wait "go" flow:command "pay" BUG',
    ["in its first run"] = 'flow:command "pay" BUG',
    ["in a branch"] = [[flow:all {
      function() flow:wait "go" flow:command "pay" BUG end, function() flow:sleep(10) end }]],
    ["in another branch"] = 'flow:all { function() flow:command "pay" end, function() BUG end }',
    ["in a race with a timeout"] = [[assert(2 == flow:first {
      function() flow:sleep(1000) end, function() flow:wait "go" flow:command "pay" BUG end })]],
  }
  for cause, bug in pairs(BUGS) do
    for place, body in pairs(PLACES) do
      it(("keeps a command that precedes %s %s"):format(cause, place), function()
        local app = apps.new(with(body, bug), OPTIONS)
        app:must "order"
        app:signal("w", "go")
        assert.equal("paid", app:notes())
        app:pass(HOUR_MS)
        app:must("flows.retry", { id = "w" })
        assert.same({ "suspended", "paid" }, { app:get "w".status, app:notes() })
        assert(app:deploy(with(body, ""), OPTIONS))
        assert.same({ "done", "paid" }, { app:get "w".status, app:notes() })
      end)
    end
  end

  it("keeps flow:now, so a punctual payer gets no late fee", function()
    local body = [[local due = flow:now() + 1000
      flow:wait "paid" local is_late = flow:now() > due BUG return is_late and "fee" or "no fee"]]
    local app = apps.new(with(body, "flow.typo()"))
    app:start "w"
    app:signal("w", "paid")
    app:pass(HOUR_MS)
    assert(app:deploy(with(body, "")))
    assert.equal("no fee", app:get "w".result)
  end)

  it("keeps the commands that have used most of instructions_max", function()
    local body = 'for _ = 1, 30 do flow:command "slow" end'
    local app = apps.new(source('flow:command "pay" ' .. body), OPTIONS)
    app:start "w"
    app:pass()
    assert.same({ "suspended", "paid" }, { app:get "w".status, app:notes() })
    assert(app:deploy(source('flow:command "pay" ' .. body)))
    assert.same({ "done", "paid" }, { app:get "w".status, app:notes() })
  end)

  for place, query in pairs {
    ["after its last command"] = 'flow:query "rate"',
    ["in a flow:all that has ended"] = 'flow:all { function() return flow:query "rate" end }[1]',
  } do
    it("runs a query " .. place .. " again", function()
      local body = 'local old = flow:query "rate" flow:command "pay" return old .. 6 // '
        .. query
      local app = apps.new(source(body, "0"))
      assert.equal("suspended", app:start("w").status)
      assert(app:deploy(source(body, "2")))
      assert.same({ "03", "paid" }, { app:get "w".result, app:notes() })
    end)
  end

  it("runs the last query of a branch again, and keeps the branch's command", function()
    local body = [[return 6 // flow:all {
      function() flow:command "pay" return flow:query "rate" end }[1] ]]
    local app = apps.new(source(body, "0"))
    app:start "w"
    assert(app:deploy(source(body, "2")))
    assert.same({ 3, "paid" }, { app:get "w".result, app:notes() })
  end)

  it("runs the compensations of its kept steps when it is cancelled", function()
    local app = apps.new(source [[flow:command("pay", nil, { compensation = "refund" })
      flow:add_compensation("note", { text = "released" }) flow.typo()]])
    app:start "w"
    assert.equal("cancelled", app:must("flows.cancel", { id = "w" }).status)
    assert.equal("paid released refunded", app:notes())
  end)

  it("keeps a flow:add_compensation that no command precedes, for a cancel", function()
    local app = apps.new(source [[flow:add_compensation "refund" flow.typo()]])
    assert.equal("suspended", app:start("w").status)
    assert.equal("cancelled", app:must("flows.cancel", { id = "w" }).status)
    assert.equal("refunded", app:notes())
  end)

  it("keeps a flow:add_compensation that follows a call, for a forced cancel", function()
    local app =
      apps.new(source [[flow:call "charge" flow:add_compensation "refund" flow.typo()]])
    app:start "w"
    app:answer(app:take "charge"[1], { result = "p1" })
    assert.equal("cancelled", app:must("flows.cancel", { id = "w", force = true }).status)
    assert.equal("refunded", app:notes())
  end)

  it("keeps its commands and compensations if on_end fails", function()
    local body = 'flow:command("pay", nil, { compensation = "refund" }) BUG'
    for ending, notes in pairs { [""] = "paid", ['error { code = "no" }'] = "paid refunded" } do
      local app = apps.new(with(body, ending), '{ on_end = "broken" }')
      assert.same({ "suspended", notes }, { app:start("w").status, app:notes() })
      assert(app:deploy(with(body, ending)))
      assert.same({ true, notes }, { app:get "w".ended ~= nil, app:notes() })
    end
  end)

  it("stays suspended if it raises a module's rejection again after a command", function()
    local body = [[local _, err = pcall(flow.command, flow, "flows.cancel", { id = "none" })
      flow:command "pay" error(err)]]
    local app = apps.new(source(body))
    app:start "w"
    assert(app:deploy(source(body)))
    assert.same({ "suspended", "paid" }, { app:get "w".status, app:notes() })
  end)

  it("waits through a rollback to code that lacks a kept step, which names it", function()
    local body = 'flow:wait "go" flow:command("pay", nil, { compensation = "refund" }) BUG'
    local app = apps.new(with(body, "flow.typo()"))
    app:start "w"
    app:signal("w", "go")
    local old =
      require "native.machine".bundle { ["fsm.lua"] = apps.source(source 'flow:wait "go"') }
    assert.equal("ok", app.machine:upgrade(old, app:entry()))
    assert.matches(
      '"pay", and is no longer reached',
      app:review "deploy".still_suspended.detail
    )
    app:pass()
    assert.same({ "suspended", "paid" }, { app:get "w".status, app:notes() })
    assert(app:deploy(with(body, 'error { code = "no" }')))
    assert.same({ "failed", "paid refunded" }, { app:get "w".status, app:notes() })
  end)

  it("takes no step in code that another branch does not fit", function()
    local body = [[flow:all { function() flow:wait "go" flow:command "pay" end,
      function() flow:wait "BUG" end }]]
    local app = apps.new(with(body, "new"))
    app:start "w"
    assert(app:deploy(with(body, "old")))
    app:signal("w", "go")
    app:must("flows.retry", { id = "w" })
    assert.same({ "suspended", "" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a module's rejection that ends a branch of flow:all", function()
  local APP = [[
    local limiter = fsm.use("limiter", require "moonclave.limiter", { limit = 1 })
    function fsm.commands.charge(state)
      limiter.take { name = "bank" }
      table.insert(state.notes, "charged")
    end
    function fsm.commands.send(state) BUG table.insert(state.notes, "sent") end ]]
  local BUG = 'flows.signal { id = "nobody", name = "sent" }'
  local BRANCHES =
    '{ function() flow:command "charge" end, function() flow:command "send" end }'

  local function app_with(bug, body) return APP:gsub("BUG", bug) .. source(body) end

  local function started(body)
    local app = apps.new(app_with(BUG, body))
    app:start "w"
    app:pass()
    return app
  end

  it(
    "keeps the command of an earlier branch, which the limiter would not admit again",
    function()
      local app = started("flow:all " .. BRANCHES)
      assert.same({ "suspended", "charged" }, { app:get "w".status, app:notes() })
      assert(app:deploy(app_with("", "flow:all " .. BRANCHES)))
      assert.same({ "done", "charged sent" }, { app:get "w".status, app:notes() })
    end
  )

  it("does not count a command twice whose pass is repeated after an endless loop", function()
    local app = started 'flow:command "charge" while true do end'
    app:pass()
    assert.same({ "suspended", "charged" }, { app:get "w".status, app:notes() })
    assert.equal(1, app:query("limiter.used", { name = "bank" }))
  end)

  it("counts a command once if its own endless loop suspends the workflow", function()
    local app =
      apps.new(app_with('limiter.take { name = "a" } while true do end', 'flow:command "send"'))
    app:start "w"
    assert.same(
      { "suspended", 1 },
      { app:get "w".status, (app:query("limiter.used", { name = "a" })) }
    )
  end)

  it("can be caught around flow:all", function()
    local app = started(("return select(2, pcall(flow.all, flow, %s)).code"):format(BRANCHES))
    assert.same({ "not_found", "charged" }, { app:get "w".result, app:notes() })
  end)

  it("is cured by a correction although a later branch begins with flow:now", function()
    local body = [[flow:all {
      function() flow:command "send" end,
      function() flow:now() flow:command "charge" end,
    }]]
    local app = started(body)
    assert.equal("suspended", app:get "w".status)
    assert(app:deploy(app_with("", body)))
    assert.same({ "done", "sent charged" }, { app:get "w".status, app:notes() })
  end)
end)

describe(
  "a module's rejection from an action, which the workflow catches and raises again",
  function()
    local function rejected(handler)
      local body = [[local ok, err = pcall(flow.call, flow, "act") ]]
        .. handler
        .. " error(err)"
      local app = apps.new(source(body))
      app:start "w"
      app:answer(app:take("act")[1], { error = { code = "none", from_module = "flows" } })
      app:pass()
      assert.equal("suspended", app:get "w".status)
      return app
    end

    it("keeps a command in between, and does not repeat the action", function()
      local app = rejected 'flow:command "refund"'
      assert.equal("refunded", app:notes())
      app:must("flows.retry", { id = "w" })
      app:pass()
      assert.same(
        { "suspended", "refunded", {} },
        { app:get "w".status, app:notes(), app:take "act" }
      )
    end)

    it("lets a retry repeat the action if there is only a query in between", function()
      local app = rejected 'flow:query "rate"'
      app:must("flows.retry", { id = "w" })
      app:pass()
      assert.equal(1, #app:take "act")
    end)
  end
)
