-- Orders of examples/orders whose payment service hangs or declines, as an operator sees and
-- handles them in the dashboard.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

-- Returns a payment service that reads requests, and answers them only while `is_up` is true.
-- `keys` has the idempotency key of the last request for each path, and `counts` the number of
-- requests. It declines those for the path `declined`.
local function start_service()
  local server = uv.new_tcp()
  local service = setmetatable(
    { keys = {}, counts = {} },
    { __close = function() server:close() end }
  )
  server:bind("127.0.0.1", 0)
  server:listen(16, function()
    local socket = uv.new_tcp()
    server:accept(socket)
    socket:read_start(function(_, data)
      if not data then return socket:close() end
      local path, key = data:match "^POST (%S+).-idempotency%-key: (%x+)"
      if not path then return end
      service.keys[path], service.counts[path] = key, (service.counts[path] or 0) + 1
      if path == service.declined then
        socket:write "HTTP/1.1 402 Payment Required\r\ncontent-length: 0\r\n\r\n"
      elseif service.is_up then
        socket:write 'HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{"receipt":"r"}'
      end
    end)
  end)
  service.url = "http://127.0.0.1:" .. server:getsockname().port
  return service
end

-- Copies the example, and gives its requests another timeout.
local function copy_app(folder, url, timeout_ms)
  shell.must("cp examples/orders/fsm.lua examples/orders/payouts.lua '%s'", folder)
  local api, count = cluster
    .read_file("examples/orders/api.lua")
    :gsub("url = PAY", ("timeout_ms = %d, url = %q"):format(timeout_ms, url))
  assert.equal(1, count)
  cluster.write_file(folder .. "/api.lua", api)
end

describe("an order whose payment service hangs #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end

  cluster.it("is found, cancelled and refunded in the dashboard", function()
    local service <close> = start_service()
    local folder <close> = shell.folder()
    copy_app(folder.path, service.url, 500)
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    c:http("n1", "POST", "/v1/command/stock", '{"item":"tea","count":1}')
    c:http("n1", "POST", "/v1/command/order", '{"id":"o1","item":"tea","cents":450}')
    cluster.eventually(
      "an attempt has timed out",
      function()
        return service.keys["/charges"]
          and c:http("n1", "GET", "/v1/query/flows.counts").body:find '"failing":1'
      end
    )
    local page <close> =
      browser.open(c.folder, ("http://127.0.0.1:%d/ui/#/failures"):format(c.nodes.n1.http_port))
    local function send(command, option)
      page:choose(command)
      page:sees("#call", '"id":"o1"')
      if option then
        page:reach(option)
        page:eval 'document.activeElement.value = "true", call.oninput()'
      end
      page:choose "Run"
      page:sees("#outcome", "Done")
      page:choose "Back to the workflow"
    end

    page:sees("#failures", "background work has failed")
    page:choose "flows: 1 failing workflow"
    page:sees("#runs", "^o1 .*Last failure: http_timeout")
    page:choose "o1"
    -- With this key, the operator can ask the service whether the customer has paid.
    page:sees("#run", "idempotency key " .. service.keys["/charges"])

    send "Cancel"
    page:sees(
      "#run",
      "cancelling failing Cancel… Retry… The cancellation waits .* with force"
    )
    send("Cancel", "force")
    page:sees("#run", 'retry with skip.* compensation "refund" .*Last failure: http_timeout')

    service.is_up = true
    page:sees(
      "#run",
      'o1 cancelled .* compensation "release" done.* compensation "refund" done'
    )
    assert.is_string(service.keys["/refunds"])
    assert.matches('"left":{"tea":1}', c:http("n1", "GET", "/v1/query/totals").body)
    page:choose "Failures"
    page:sees("#failed-title", "^No background work has failed")
    assert.same({}, page.errors)
  end)
end)

describe("an order whose refund is declined #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end
  local service, folder, c, page

  setup(function()
    folder = cluster.folder()
    cluster.run(function()
      service = start_service()
      service.is_up = true
      copy_app(folder, service.url, 60000)
      c = cluster.started { nodes = 1, app = folder }
      c:http("n1", "POST", "/v1/command/stock", '{"item":"tea","count":100}')
      page = browser.open(c.folder, ("http://127.0.0.1:%d/ui/"):format(c.nodes.n1.http_port))
      page:answer_dialogs(true)
    end)
  end)
  teardown(function()
    cluster.run(function()
      page:__close()
      c:close()
      getmetatable(service).__close()
    end)
    cluster.remove(folder)
  end)

  local function send(name, id, rest)
    local body = ('{"id":"%s"%s}'):format(id, rest or "")
    assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, body).status)
  end

  local function get(id) return c:http("n1", "GET", "/v1/query/flows.get?id=" .. id).body end
  local function await(id, text)
    cluster.eventually(id .. " has " .. text, function() return get(id):find(text), get(id) end)
  end

  local function charge(id)
    send("order", id, ',"item":"tea","cents":450000')
    await(id, '"name":"approved"')
  end

  local function suspend(id)
    charge(id)
    service.declined = "/refunds"
    send("flows.cancel", id)
    await(id, '"status":"suspended"')
  end

  local function open(address, selector, pattern)
    page:eval 'location.hash = "#/overview"'
    page:sees("#health", "voters")
    page:eval(("location.hash = %q"):format(address))
    page:sees(selector, pattern)
  end

  local function open_form(id, command)
    open("#/workflows/flows/all/" .. id, "#run", id .. " .*" .. command)
    page:choose(command)
    page:sees("#call", ('"id":"%s"'):format(id))
  end

  local function press(action)
    page:sees("#failures:not([aria-busy])", "Failures")
    page:click(("#failed [data-action=%s]"):format(action))
  end

  -- Returns whether the command was "Done", or met an "Error".
  local function run()
    page:click "#call .primary"
    page:sees("#outcome", "[DE][or][nr][eo]")
    return (page:eval "outcome.innerText"):match "[DE]%l+"
  end

  cluster.it("is not charged again by a second Retry, but only by a Rerun", function()
    for id, retry_first in pairs {
      twice = run,
      late = function() send("flows.retry", "late") end,
    } do
      suspend(id)
      open_form(id, "Retry")
      service.declined = nil
      retry_first()
      await(id, '"status":"cancelled"')
      assert.equal("Error", run())
      assert.matches('"status":"cancelled"', get(id))
    end

    local charges = service.counts["/charges"]
    open_form("twice", "Rerun")
    assert.same({ "Done", "Error" }, { run(), run() })
    await("twice", '"name":"approved"')
    assert.equal(charges + 1, service.counts["/charges"])
  end)

  cluster.it("is not cancelled again after somebody else has begun it again", function()
    suspend "again"
    open_form("again", "Cancel")
    service.declined = nil
    send("flows.retry", "again")
    await("again", '"status":"cancelled"')
    send("flows.delete", "again")
    charge "again"
    assert.equal("Error", run())
    assert.not_matches("cancel", get "again")
  end)

  cluster.it("has the true outcome of each retry at its row", function()
    suspend "row"
    open("#/failures/flows", "#failed", "^row ")
    local refunds = service.counts["/refunds"]
    local function retry()
      press "retry"
      cluster.eventually("a refund", function() return service.counts["/refunds"] > refunds end)
      await("row", service.declined and '"status":"suspended"' or '"status":"cancelled"')
      refunds = refunds + 1
    end

    retry()
    page:sees("#failed", "Retried at [%d:]+, but listed as failed")

    page:eval [[window.fetch = (send => async (path, how) => {
      if (!path.endsWith("retry")) return send(path, how);
      window.fetch = send;
      throw await send(path, how);
    })(fetch)]]
    retry()
    page:sees("#failed", "Retry Dismiss Unknown: this may have been retried")
    service.declined = nil
    press "retry" -- This repeats the request, and not the refund.
    page:sees("#failed", "Retried at [%d:]+, but listed as failed")
    assert.equal(refunds, service.counts["/refunds"])

    retry()
    page:sees("#failed", "^row .*Retried at [%d:]+, and had not failed again")
    page:sees("#failed-title", "0 items")
  end)

  cluster.it("is listed with a link and fitting advice once the refund is skipped", function()
    suspend "skipped"
    send("flows.retry", "skipped", ',"skip":true')
    open("#/failures/flows", "#failed", "compensation refund was skipped")
    assert.not_matches("compensation = false", page:eval "failed.innerText")
    page:choose "skipped"
    page:sees("#run", "^Back to the list skipped cancelled")
    c:http("n1", "POST", "/v1/failures/dismiss", '{"kind":"flows","id":"skipped"}')
  end)

  cluster.it("is not dismissed if its entry has changed since it was shown", function()
    suspend "changed"
    open("#/failures/flows", "#failed", "^changed ")
    send("flows.retry", "changed", ',"skip":true')
    press "dismiss"
    page:sees("#failed", "was skipped.*Not dismissed: The item has changed")
    press "dismiss"
    page:sees("#failed", "Dismissed at")
    assert.same({}, page.errors)
  end)
end)
