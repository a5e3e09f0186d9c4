-- Actions whose effect outside the cluster must be neither repeated nor forgotten.
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.units.workflows"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function fsm.commands.claim(state)
  if state.is_claimed then error { code = "already_claimed" } end
  state.is_claimed = true
end
function fsm.queries.approval() error { code = "not_approved" } end
function flows.define.pay(flow, action)
  flow:call(action, nil, { attempts = action == "claiming" and 2 or 1, compensation = "reverse" })
end
return fsm]]

local API = [[
local cluster, http = require "moonclave.cluster", require "moonclave.http"
local function send(path) assert(http.request { url = "http://bank.example/" .. path }) end
local actions = {}
function actions.reverse(step) send(step.outcome_unknown and "reverse_if_sent" or "reverse") end
function actions.plain() send "transfer" end
function actions.claiming()
  cluster.command "claim"
  send "transfer"
end
function actions.querying()
  send "transfer"
  cluster.query "approval"
end
function actions.following()
  send "transfer"
  for _, err in cluster.live "approval" do error(err) end
end
function actions.raising_again()
  send "transfer"
  error(select(2, moonclave.try(cluster.query, "approval")))
end
function actions.notifying()
  send "transfer"
  assert(http.request { url = "http://customer.example/private", public_only = true })
end
return { actions = actions }]]

-- Returns a cluster whose workflow "w" has sent its first request, and the list of all requests.
local function start(action)
  local folder <close>, requests = shell.folder(), {}
  shell.write(folder.path .. "/fsm.lua", FSM)
  shell.write(folder.path .. "/api.lua", API)
  local c = sim.cluster {
    app = folder.path,
    http = function(request)
      if request.url:find "private$" then return { is_private = true } end
      table.insert(requests, request.url:match "[^/]+$")
      return { seconds = 5 }
    end,
  }
  assert(c:command("flows.start", { id = "w", name = "pay", input = action }))
  c:run(2)
  assert.same({ "transfer" }, requests)
  return c, requests
end

local function status_later(c)
  c:run(60)
  return assert(c:query("flows.get", { id = "w" })).status
end

describe("an action whose node is killed", function()
  it("is compensated and listed, and does not run again, if it has attempts = 1", function()
    local c, requests = start "plain"
    c:crash(c:leader())
    assert.same({ "failed", { "transfer", "reverse_if_sent" } }, { status_later(c), requests })
    assert.equal("w", c:failures "flows"[1].id)
  end)

  it("has its effect at most once if it first sends a command that claims the work", function()
    local c, requests = start "claiming"
    c:crash(c:leader())
    assert.equal("suspended", status_later(c))
    assert(c:retry "flows")
    assert.same({ "suspended", { "transfer" } }, { status_later(c), requests })
  end)
end)

describe("a call whose first attempt is rejected with the code of an outage", function()
  local function rejected(code, options)
    local source = [[
      function fsm.commands.undo(state, step) state.notes[1] = tostring(step.outcome_unknown) end
      function flows.define.main(flow) flow:call("charge", nil, %s) end]]
    local app = workflows.new(source:format(options))
    app:start "w"
    app:answer(app:take "charge"[1], { error = { code = code } })
    return app
  end

  it("is compensated at once if the workflow catches a passed-on call_failed", function()
    local app = workflows.new [[
      function fsm.commands.undo(state) state.notes[1] = "undone" end
      function flows.define.main(flow)
        moonclave.try(flow.call, flow, "charge", nil, { compensation = "undo" })
      end]]
    app:start "w"
    app:answer(app:take "charge"[1], { error = { code = "call_failed" } })
    assert.equal("undone", app:notes())
  end)

  local codes = { "unavailable", "timeout", "call_failed", "commit_unknown", "http_timeout" }
  for _, code in ipairs(codes) do
    it("is compensated, or else prevents a retry: " .. code, function()
      assert.equal("true", rejected(code, '{ compensation = "undo" }'):notes())
      assert.equal("conflict", rejected(code, "{}"):rejection("flows.rerun", { id = "w" }))
    end)
  end
end)

describe("a call whose compensation an operator skips", function()
  for what, row in pairs {
    ["has succeeded"] = { "pay(flow)", { result = true }, "has succeeded" },
    ["has succeeded in a child"] = { 'flow:child "pay"', { result = true }, "has succeeded" },
    ["has used up its attempts"] = { "pay(flow)", { failure = "lost" }, "outcome is unknown" },
  } do
    it(("is listed, and prevents a retry, if it %s"):format(what), function()
      local source = [[
        function fsm.commands.refuse() error { code = "no" } end
        local function pay(flow)
          flow:call("charge", nil, { attempts = 1, compensation = "refuse" })
        end
        flows.define.pay = pay
        function flows.define.main(flow) moonclave.try(function() %s end) error { code = "x" } end]]
      local app = workflows.new(source:format(row[1]))
      app:start "w"
      app:pass()
      local call = app:take "charge"[1]
      app:answer(call, row[2])
      app:pass()
      local id = app:query("flows.list", { status = "suspended" }).workflows[1].id
      app:must("flows.retry", { id = id, skip = true })
      app:pass()
      app:pass(2 * 3600000)

      local item = app:query("$failures", { kind = "flows" }).items[1]
      assert.matches(("key %s%%).*%s.*refuse was skipped"):format(call.key, row[3]), item.error)
      assert.equal("conflict", app:rejection("flows.rerun", { id = "w" }))
      app:must("$failures.dismiss", { kind = "flows", all = true })
      assert.equal("running", app:must("flows.rerun", { id = "w" }).status)
    end)
  end
end)

describe("a call whose second attempt is rejected", function()
  local SOURCE = [[
    fsm.expected_errors = { "declined" }
    function fsm.commands.undo() end
    function fsm.commands.refuse() error { code = "no" } end
    function flows.define.pay(flow) flow:call "charge" end
    function flows.define.main(flow, input)
      local function try(options) return moonclave.try(flow.call, flow, "charge", nil, options) end
      %s
    end]]
  local UNKNOWN =
    "^outcome unknown: .*fsm.expected_errors.*charge %%(key %s%%) was rejected with denied"
  local app

  local function begin(body)
    app = workflows.new(SOURCE:format(body))
    app:start "w"
    app:pass(1000)
  end

  -- Lets the first attempt time out, and gives the second this answer. Returns the call's key.
  local function answer_twice(answer)
    app:answer(app:take "charge"[1], { failure = "timeout" })
    app:pass(1000)
    local call = app:take "charge"[1]
    app:answer(call, answer or { error = { code = "denied" } })
    app:pass(1000)
    return call.key
  end

  local function listed() return app:query("$failures", { kind = "flows" }).items end

  local function assert_is_listed(key, status)
    local items = listed()
    assert.equal(1, #items)
    assert.matches(UNKNOWN:format(key), items[1].error)
    if status then assert.equal(status, app:get(items[1].id).status) end
  end

  local function dismiss() app:must("$failures.dismiss", { kind = "flows", all = true }) end

  for _, row in ipairs {
    { "fails with it", 'flow:call "charge"', "failed" },
    { "fails with it as a child", 'flow:child "pay"', "failed" },
    { "catches it, and fails with another error", 'try() error { code = "unpaid" }', "failed" },
    { "catches it, and succeeds", "try()", "done" },
    { "succeeds without running its compensation", 'try { compensation = "undo" }', "done" },
    {
      "restarts, and keeps running",
      'if input then flow:wait "never" end try() flow:restart(true)',
      "running",
    },
  } do
    it(("is listed until it is dismissed if the workflow %s"):format(row[1]), function()
      begin(row[2])
      local key = answer_twice()
      assert.matches("may have had its effect: charge %(key " .. key, app.machine:logged())
      app:pass(2 * 86400000)
      assert_is_listed(key, row[3])

      dismiss()
      assert.same({}, listed())
    end)
  end

  it("is listed if that happens while the workflow is being cancelled", function()
    begin 'flow:call "charge"'
    app:answer(app:take "charge"[1], { failure = "timeout" })
    app:pass(1000)
    local call = app:take "charge"[1]
    app:must("flows.cancel", { id = "w" })
    app:answer(call, { error = { code = "denied" } })
    assert_is_listed(call.key, "failed")
  end)

  it("is listed if an operator skips its compensation", function()
    begin 'flow:call("charge", nil, { compensation = "refuse" })'
    local key = answer_twice()
    app:must("flows.retry", { id = "w", skip = true })
    assert_is_listed(key, "failed")
  end)

  it("is not listed if it is compensated, or the app expects the code", function()
    begin 'flow:call("charge", nil, { compensation = "undo" })'
    answer_twice()
    assert.same({ "failed", {} }, { app:get "w".status, listed() })

    begin "try()"
    answer_twice { error = { code = "declined" } }
    assert.same({ "done", {} }, { app:get "w".status, listed() })
  end)

  it("is not listed if it is declared harmless", function()
    begin "try { compensation = false }"
    answer_twice()
    assert.same({ "done", {} }, { app:get "w".status, listed() })
  end)

  it("is listed if the workflow has abandoned it before the rejection", function()
    begin [[
      flow:first { function() flow:call "charge" end, function() flow:wait "stop" end }]]
    app:answer(app:take "charge"[1], { failure = "timeout" })
    app:pass(1000)
    local call = app:take "charge"[1]
    app:signal("w", "stop")
    app:answer(call, { error = { code = "denied" } })
    assert.matches(call.key .. "%) had begun", listed()[1].error)
  end)

  it("is listed together with such calls of earlier rounds", function()
    begin "try() flow:restart()"
    local first, second = answer_twice(), answer_twice()
    assert_is_listed(first)
    assert_is_listed(second)
  end)

  it("stops flows.rerun until it is dismissed", function()
    begin 'flow:call "charge"'
    local key = answer_twice()
    assert.equal("conflict", app:rejection("flows.rerun", { id = "w" }))
    assert_is_listed(key, "failed")

    dismiss()
    assert.equal("running", app:must("flows.rerun", { id = "w" }).status)
  end)

  it("stays listed when a later suspension of the workflow is dismissed", function()
    begin 'if input then flow:sleep(5000) error "a bug" end try() flow:restart(true)'
    local key = answer_twice()
    app:pass(5000)
    assert.matches("a bug", listed()[1].error)
    dismiss()
    app:must("flows.cancel", { id = "w", force = true })
    app:pass(1000)
    assert_is_listed(key, "cancelled")
  end)

  it("stays listed when the parent reuses the child's id", function()
    begin [[
      moonclave.try(flow.child, flow, "pay", nil, { id = "c" })
      flow:child("pay", nil, { id = "c" })]]
    local key = answer_twice()
    assert_is_listed(key)
    assert.equal("w", listed()[1].id)
  end)

  it("postpones the deletion of its workflow until it is dismissed", function()
    begin "try()"
    local key = answer_twice()
    assert.is_false(app:command("flows.delete", { id = "w" }))
    app:pass(1000)
    assert_is_listed(key)

    dismiss()
    assert.equal("not_found", select(2, app:query("flows.get", { id = "w" })).code)
  end)

  it("stays listed in a note if its workflow is erased with its parent", function()
    begin 'flow:child("pay", "ann@example.com", { id = "order: ann@example.com" })'
    local key = answer_twice()
    assert.is_true(app:command("flows.delete", { id = "w" }))
    app:pass(1000)
    assert.not_matches("ann@", app.machine:encode())
    assert_is_listed(key)

    dismiss()
    assert.same({}, app:query("flows.list").workflows)
  end)
end)

describe("an action suspends its workflow, and is compensated by a cancel, after", function()
  for action, what in pairs {
    querying = "the rejection of its query",
    following = "the rejection of its live query",
    raising_again = "a rejection that it catches and raises again",
  } do
    it(what, function()
      local c, requests = start(action)
      assert.same({ "suspended", { "transfer" } }, { status_later(c), requests })
      assert(c:command("flows.cancel", { id = "w" }))
      assert.same(
        { "cancelled", { "transfer", "reverse_if_sent" } },
        { status_later(c), requests }
      )
    end)
  end
end)

describe("an action whose second request is rejected by public_only", function()
  it("is compensated, although it was in its first attempt", function()
    local c, requests = start "notifying"
    assert.same({ "failed", { "transfer", "reverse_if_sent" } }, { status_later(c), requests })
    assert.equal("http_not_public", c:query("flows.get", { id = "w" }).error.code)
  end)
end)
