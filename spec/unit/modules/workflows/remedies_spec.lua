-- The remedies that health advises for workflows and jobs work at the limit that has caused the
-- problem. spec/system/node/limits/limits_spec.lua tests the remedies of the node's own limits.
local apps = require "support.units.workflows"
local monitor = require "moonclave.node.monitor.app"

local LIMIT_BYTES = 40000

-- The command `undo` and the action `refund` are compensations, which are counted.
local SOURCE = [[
fsm.use("jobs", require "moonclave.queue", { attempts = 1 })
function fsm.commands.undo(state) state.undone = (state.undone or 0) + 1 end
function fsm.commands.fill(state, bytes)
  state.filling = state.filling or {}
  table.insert(state.filling, ("x"):rep(bytes))
end
function fsm.queries.text(_, bytes) return ("x"):rep(bytes) end
function fsm.commands.refuse() error { code = "no" } end
function flows.define.child(flow)
  flow:add_compensation "refund"
  flow:wait "go"
end
function flows.define.main(flow) %s end]]

local app, ids, refunds
local receipt -- the result of each refund

local function begin(body, options, settings)
  app, ids, refunds = apps.new(SOURCE:format(body), options, settings), {}, {}
  receipt = nil
end

local function start()
  local id = "w" .. #ids + 1
  local is_started = app:command("flows.start", { id = id, name = "main" })
  ids[#ids + 1] = is_started and id
  app:pass(0, true)
  return is_started
end

local function fill()
  for shift = 16, 0, -1 do
    repeat
    until app:rejection("fill", 1 << shift)
  end
end

-- Acts as a worker, which sends its answers apart as it does after `state_full`. The first attempt
-- of each call fails. Then lets the timers run that wait for space.
local function work()
  local reply = app:command("flows.work", { actions = { "refund" }, take = 1000 })
  for _, call in ipairs(reply and reply.calls or {}) do
    local failure = call.attempt == 1 and "down" or nil
    local answer = { key = call.key, token = call.token, failure = failure }
    answer.result = not failure and receipt or nil
    app:must("flows.work", { answers = { answer }, take = 0, careful = true })
    refunds[call.key] = not failure or nil
  end
  app:pass(61000, true)
end

local function compensated()
  local total = app.machine:state().undone or 0
  for _ in pairs(refunds) do
    total = total + 1
  end
  return total
end

local function problems()
  local codes = {}
  for _, problem in ipairs(monitor.reported(app.machine:health(app.time))) do
    codes[#codes + 1] = problem.code
  end
  return table.concat(codes, " ")
end

local function cancel(id) return app:command("flows.cancel", { id = id }) end

-- Applies the remedy to as many workflows as the limit allows, and deletes those that end. Repeats
-- that until none is left.
local function remove_all(remedy)
  for _ = 1, 20 do
    for _, id in ipairs(ids) do
      remedy(id)
    end
    for _ = 1, 5 do
      work()
    end
    local open = {}
    for _, id in ipairs(ids) do
      if app:rejection("flows.delete", { id = id }) then open[#open + 1] = id end
    end
    ids = open
    app:pass(0, true)
    if not ids[1] then return end
  end
  error(("%d workflows are left, and the first is %s"):format(#ids, app:get(ids[1]).status))
end

-- `each` is how often one workflow must complete `undo` or `refund`.
local OPEN_WORKFLOWS = {
  {
    "cancel runs commands as compensations",
    "flow:add_compensation 'undo' flow:wait 'go'",
    each = 1,
  },
  {
    "cancel runs actions as compensations",
    "flow:add_compensation 'refund' flow:add_compensation 'refund' flow:wait 'go'",
    each = 2,
  },
  {
    "cancel completes and compensates calls that are being retried",
    "flow:call('refund', nil, { compensation = 'undo', retry_ms = 100000 })",
    each = 2,
    has_begun = true,
  },
  {
    "cancel compensates children",
    "flow:map('child', { 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 }, { concurrency = 10 })",
    each = 10,
  },
  {
    "cancel compensates suspended workflows",
    "flow:add_compensation 'refund' flow:now() error 'a bug'",
    each = 1,
  },
  {
    "retry skips the compensation at which a cancel has stopped",
    "flow:add_compensation 'refund' flow:add_compensation 'refuse' flow:wait 'go'",
    each = 1,
    remedy = function(id)
      cancel(id)
      if app:get(id).problem then app:must("flows.retry", { id = id, skip = true }) end
    end,
  },
  {
    "a signal ends the workflows that wait for it",
    "flow:command('undo', { flow:wait 'go' })",
    each = 1,
    remedy = function(id)
      app:command("flows.signal", { id = id, name = "go", value = ("x"):rep(100) })
    end,
  },
}

for limit, reach in pairs {
  ["a full state"] = function() app.machine:configure { state_bytes_max = app.machine:bytes() } end,
  ["a disk that is nearly full"] = function() app.is_disk_low = true end,
} do
  describe("with " .. limit, function()
    for _, case in ipairs(OPEN_WORKFLOWS) do
      it(case[1] .. ", and deleting them frees their space", function()
        begin(case[2], "{ remembered_max = 10 }")
        while app.machine:bytes() < LIMIT_BYTES do
          assert(start())
        end
        if case.has_begun then work() end
        reach()
        local total, full_bytes = #ids, app.machine:bytes()
        assert.is_nil(start())
        remove_all(case.remedy or cancel)
        assert.same({ total * case.each, "" }, { compensated(), problems() })
        assert.is_true(app.machine:bytes() < full_bytes / 4, app.machine:bytes())
      end)
    end

    it("dead letters can be retried, dismissed and deleted", function()
      begin ""
      for i = 1, 3 do
        ids[i] = app:must "jobs.push"
        app:must("jobs.fail", { id = ids[i], token = app:must("jobs.take").token })
      end
      app:must("fill", LIMIT_BYTES)
      reach()
      assert.equal("jobs.dead_letters", problems())
      app:must("$failures.retry", { kind = "jobs", id = ids[1] })
      app:must("jobs.ack", { id = ids[1], token = app:must("jobs.take").token })
      app:must("$failures.dismiss", { kind = "jobs", id = ids[2] })
      app:must("jobs.delete", { id = ids[3] })
      assert.equal("", problems())
    end)
  end)
end

describe("a full state", function()
  before_each(function()
    begin("flow:wait 'go' flow:call 'refund'", nil, { state_bytes_max = LIMIT_BYTES })
    for _ = 1, 3 do
      assert(start())
    end
    fill()
  end)

  it("keeps space for cancels however many signals arrive", function()
    for _, bytes in ipairs { 1000, 1 } do
      repeat
        local signal = { id = ids[1], name = "other", value = ("x"):rep(bytes) }
        local code = app:rejection("flows.signal", signal)
      until code and assert.equal("state_full", code)
    end
    assert.equal("cancelled", cancel(ids[2]).status)
  end)

  it("lets no worker take the calls of workflows that are not ending", function()
    app:signal(ids[1], "go")
    assert.equal("state_full", app:rejection("flows.work", { actions = { "refund" } }))
  end)
end)

describe("cancel compensates a workflow that is suspended by", function()
  for _, case in ipairs {
    {
      "steps_max",
      "for _ = 1, 60 do flow:now() end",
      options = "{ steps_max = 50 }",
      problem = "steps",
    },
    {
      "instructions_max, after many steps",
      "for _ = 1, 900 do flow:sleep(0) end",
      options = "{ instructions_max = 50000 }",
      problem = "instructions_max",
    },
    {
      "instructions_max, after large steps",
      "for _ = 1, 400 do flow:query('text', 5000) flow:sleep(0) end",
      options = "{ instructions_max = 400000 }",
      problem = "instructions_max",
    },
    {
      "the size of its history",
      [[for _ = 1, 20 do flow:query("text", 209000) end
      flow:sleep(0)
      flow:query("text", 209000)
      flow:sleep(0)]],
      options = "{ instructions_max = 50000000 }",
      settings = { command_steps_max = 100000000 },
      problem = "the history has more than",
      receipt = ("x"):rep(40000),
    },
  } do
    it(case[1], function()
      begin("flow:add_compensation 'refund' " .. case[2], case.options, case.settings)
      start()
      for _ = 1, 900 do
        if app:get("w1").problem then break end
        app:pass()
      end
      assert.matches(case.problem, app:get("w1").problem)
      assert.equal("flows.suspended", problems())
      receipt = case.receipt
      remove_all(cancel)
      assert.same({ true, "" }, { next(refunds) ~= nil, problems() })
    end)
  end
end)

describe("a retry of all failures", function()
  it("rejects compensated workflows without reading their histories", function()
    begin [[for _ = 1, 900 do flow:now() end
      flow:call("charge", nil, { attempts = 1, compensation = false })]]
    start()
    app:answer(app:take "charge"[1], { failure = "down", status = 503 })

    app.machine:steps()
    local rejected = app:must("$failures.retry", { kind = "flows", all = true }).rejected
    assert.matches("signals .* must be sent again", rejected[1].message)
    assert.is_true(app.machine:steps() < 10000)
  end)
end)
