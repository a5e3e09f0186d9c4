-- An order of examples/orders whose payment service hangs, as an operator sees and handles it in
-- the dashboard.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

-- Returns a payment service that reads requests, and answers them only while `is_up` is true.
-- `keys` has the idempotency key of the last request for each path.
local function start_service()
  local server = uv.new_tcp()
  local service = setmetatable({ keys = {} }, { __close = function() server:close() end })
  server:bind("127.0.0.1", 0)
  server:listen(16, function()
    local socket = uv.new_tcp()
    server:accept(socket)
    socket:read_start(function(_, data)
      if not data then return socket:close() end
      local path, key = data:match "^POST (%S+).-idempotency%-key: (%x+)"
      if not path then return end
      service.keys[path] = key
      if service.is_up then
        socket:write 'HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{"receipt":"r"}'
      end
    end)
  end)
  service.url = "http://127.0.0.1:" .. server:getsockname().port
  return service
end

-- Copies the example, and lets its requests time out sooner than after ten seconds.
local function copy_app(folder, url)
  shell.must("cp examples/orders/fsm.lua examples/orders/payouts.lua '%s'", folder)
  local api, count = cluster
    .read_file("examples/orders/api.lua")
    :gsub("url = PAY", ("timeout_ms = 500, url = %q"):format(url))
  assert.equal(1, count)
  cluster.write_file(folder .. "/api.lua", api)
end

describe("an order whose payment service hangs #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end

  cluster.it("is found, cancelled and refunded in the dashboard", function()
    local service <close> = start_service()
    local folder <close> = shell.folder()
    copy_app(folder.path, service.url)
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
