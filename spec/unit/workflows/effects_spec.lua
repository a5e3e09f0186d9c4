-- Actions whose effect outside the cluster must be neither repeated nor forgotten.
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.workflows"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function fsm.commands.claim(state)
  if state.is_claimed then error { code = "already_claimed" } end
  state.is_claimed = true
end
function fsm.queries.approval() error { code = "not_approved" } end
function flows.define.pay(flow, action)
  flow:call(action, nil, { attempts = 1, compensation = "reverse" })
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

describe("an action with attempts = 1, whose node is killed,", function()
  it("runs again", function()
    local c, requests = start "plain"
    c:crash(c:leader())
    assert.same({ "done", { "transfer", "transfer" } }, { status_later(c), requests })
  end)

  it("has its effect at most once if it first sends a command that claims the work", function()
    local c, requests = start "claiming"
    c:crash(c:leader())
    assert.equal("suspended", status_later(c))
    assert(c:retry "flows")
    assert.same({ "suspended", { "transfer" } }, { status_later(c), requests })
  end)
end)

describe("a workflow that fails because the second attempt of its call is rejected", function()
  -- Returns the error of each listed workflow, by the workflow's name.
  local function listed(body, expected)
    local app = workflows.new(
      ([[fsm.expected_errors = { %q }
      function fsm.commands.undo() end
      function flows.define.main(flow) %s end
      function flows.define.pay(flow) flow:call "charge" end]]):format(
        expected or "other",
        body
      )
    )
    app:start "w"
    for _, answer in ipairs { { failure = "timeout" }, { error = { code = "denied" } } } do
      app:pass(1000)
      app:answer(app:take "charge"[1], answer)
    end
    app:pass(1000)
    assert.equal("failed", app:get "w".status)
    local errors = {}
    for _, item in ipairs(app:query("$failures", { kind = "flows" }).items) do
      errors[item.arguments.name] = item.error
    end
    return errors
  end
  local LEFT = "a call without a compensation may have had its effect before denied"

  it("is listed if the call has no compensation, even as a child", function()
    assert.same({ main = LEFT }, listed 'flow:call "charge"')
    assert.same({ pay = LEFT }, listed 'flow:child "pay"')
  end)

  it(
    "is not listed if the call is compensated, or the app expects or replaces the error",
    function()
      assert.same({}, listed 'flow:call("charge", nil, { compensation = "undo" })')
      assert.same({}, listed('flow:call "charge"', "denied"))
      assert.same(
        {},
        listed 'moonclave.try(flow.call, flow, "charge") error { code = "unpaid" }'
      )
    end
  )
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
