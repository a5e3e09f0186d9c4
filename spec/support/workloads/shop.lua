-- The environment of a real cluster of examples/orders: a payment service, the workers of
-- examples/workers, and an audit.
--
-- An order's outcome follows from its number: the payment service rejects some, some are large and
-- are approved or not, and some ask for an item that is sold out. The service also gives some first
-- attempts the answers in MISHAPS, after it has charged.
local clients = require "support.clients.packages"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"
local uv = require "luv"

local M = {}
local shop = {}
shop.__index = shop

local WORKERS = {
  Lua = { "lua5.4", "worker.lua" },
  Python = { "python3", "worker.py" },
  Node = { "node", "worker.mjs" },
}
local AGENTS = { LuaSocket = "Lua", Python = "Python", node = "Node", undici = "Node" }
local EXPECTED =
  { [3] = "payment_rejected", [7] = "approved", [11] = "not_approved", [13] = "sold_out" }

-- By the order's number modulo 20: the status and the headers of a response, and its body.
local MISHAPS = {
  [1] = { "503 X" },
  [2] = { "409 X" },
  [3] = { "503 X" },
  [4] = { "429 X\r\nretry-after: 1" },
  [5] = { "303 X\r\nlocation: /elsewhere" },
  [6] = { "200 X", "<html>We will be back soon.</html>" },
  [8] = { "202 X", '{"receipt":null}' },
  [9] = { "401 X" },
}

local function response_of(status, body)
  return ("HTTP/1.1 %s\r\ncontent-length: %d\r\n\r\n%s"):format(
    status,
    #(body or ""),
    body or ""
  )
end

local function expected_outcome(number) return EXPECTED[number % 20] or "sold" end

local function order_of(number)
  local expected = expected_outcome(number)
  return {
    id = "o" .. number,
    item = expected == "sold_out" and "gold" or "tea",
    cents = number % 997 + (expected:find "approved" and 100001 or 1),
  }
end

-- ---- the payment service ----

-- Books a charge or refund that has a new idempotency key. Returns the status and the body of the
-- response, and the order's number.
function shop:book(path, body)
  -- A charge that is declined in a later attempt is refunded by its key, which moves no money.
  if body.key and self.replies[body.key]:find "^HTTP/1.1 402" then return 204, "", 0 end
  local number = tonumber((body.id or body.receipt):match "%d+")
  local keys = self.keys[path]
  keys[number] = (keys[number] or 0) + 1
  if expected_outcome(number) == "payment_rejected" then return 402, "{}", number end
  self.cents = self.cents + (path == "/charges" and body.cents or -body.cents)
  if path == "/refunds" then return 204, "", number end
  return 201, json.encode { receipt = "r" .. number, cents = body.cents }, number
end

function shop:respond(head, body)
  if head:find "^GET" then
    self.redirected = true
    return response_of("200 X", "{}")
  end
  local key, worker =
    head:lower():match "\nidempotency%-key: (%x+)",
    AGENTS[head:match "\n[Uu]ser%-[Aa]gent: (%a+)"]
  self.requests[worker or "api.lua"] = (self.requests[worker or "api.lua"] or 0) + 1
  if self.replies[key] then
    self.repeated = self.repeated + 1
    return self.replies[key]
  end
  local status, text, number = self:book(head:match "^POST (%S+)", json.decode(body))
  self.replies[key] = response_of(status .. " X", text)
  local mishap = MISHAPS[number % 20]
  return mishap and response_of(table.unpack(mishap)) or self.replies[key]
end

function shop:accept()
  local socket, buffer = uv.new_tcp(), ""
  self.server:accept(socket)
  self.sockets[socket] = true
  socket:read_start(function(_, bytes)
    if not bytes then
      self.sockets[socket] = nil
      return socket:close()
    end
    buffer = buffer .. bytes
    local head, body = buffer:match "^(.-)\r\n\r\n(.*)"
    if not head or #body < tonumber(head:lower():match "\ncontent%-length: (%d+)" or 0) then
      return
    end
    buffer = ""
    socket:write(self:respond(head, body))
  end)
end

---Starts the payment service and sets PAY_URL, so it must be called before the cluster `c` starts.
---Close the result. Its field `requests` counts requests by the worker's name, and `repeated`
---counts the retries.
function M.open(c)
  local self = setmetatable({
    c = c,
    server = uv.new_tcp(),
    sockets = {},
    workers = {},
    replies = {},
    requests = {},
    keys = { ["/charges"] = {}, ["/refunds"] = {} },
    cents = 0,
    repeated = 0,
    idle = {},
    turn = 0,
  }, shop)
  assert(self.server:bind("127.0.0.1", 0))
  assert(self.server:listen(1024, function() self:accept() end))
  self.sigpipe = uv.new_signal()
  self.sigpipe:start("sigpipe", function() end) -- a killed node leaves broken connections
  self.url = "http://127.0.0.1:" .. self.server:getsockname().port
  uv.os_setenv("PAY_URL", self.url)
  return self
end

function shop:__close()
  for name in pairs(self.workers) do
    self:dismiss(name)
  end
  for socket in pairs(self.sockets) do
    socket:close()
  end
  for _, connection in ipairs(self.idle) do
    connection:close()
  end
  self.server:close()
  self.sigpipe:close()
  uv.os_unsetenv "PAY_URL"
end

-- ---- workers and customers ----

---Starts the worker "Lua", "Python" or "Node". It begins at the node `first`.
function shop:hire(name, first)
  local c, arguments = self.c, { self.c.folder .. "/" .. WORKERS[name][2] }
  clients.link(c.folder)
  shell.must("cp examples/workers/%s '%s'", WORKERS[name][2], c.folder)
  for i, node in ipairs { first, table.unpack(c:others(first)) } do
    arguments[i + 1] = "http://127.0.0.1:" .. c.nodes[node].http_port
  end
  uv.os_setenv("PAY_URL", self.url) -- Several shops may be open.
  self.workers[name] =
    cluster.process(WORKERS[name][1], arguments, { log = ("%s/%s.log"):format(c.folder, name) })
end

---Ends a worker with a signal (default "sigkill"), and returns its exit code.
function shop:dismiss(name, signal)
  cluster.signal(self.workers[name], signal or "sigkill")
  local code = cluster.wait(self.workers[name])
  self.workers[name] = nil
  return code
end

---Raises if a worker has ended.
function shop:check_workers()
  for name, worker in pairs(self.workers) do
    if worker.exited then
      error(("the worker in %s has ended:\n%s"):format(name, cluster.read_file(worker.log)))
    end
  end
end

---Sends a command or query, such as "query/totals", to any node until it has an outcome. Returns
---the decoded body.
function shop:ask(path, arguments, key)
  local body, options = json.encode(arguments), { headers = { ["idempotency-key"] = key } }
  return cluster.eventually(path .. " has an outcome", function()
    self.turn = self.turn % #self.c.names + 1
    local connection = table.remove(self.idle) or self.c:client(self.c.names[self.turn])
    local answer, why = connection:request("POST", "/v1/" .. path, body, options)
    if not answer or answer.status == 429 or answer.status > 500 then
      connection:close()
      return nil, why or answer.body
    end
    table.insert(self.idle, connection)
    assert(answer.status == 200, answer.body)
    return { (json.decode(answer.body)) }
  end)[1]
end

function shop:stock(count)
  self.stocked = count
  self:ask("command/stock", { item = "tea", count = count }, "stock")
end

---Places the order with this number, and decides on its approval if it needs one.
function shop:order(number)
  local order, expected = order_of(number), expected_outcome(number)
  self:ask("command/order", order, order.id)
  if not expected:find "approved" then return end
  self:ask(
    "command/flows.signal",
    { id = order.id, name = "approved", value = expected == "approved" },
    "s" .. number
  )
end

-- ---- the audit ----

local function expect(what, found, wanted)
  if found ~= wanted then error(("%s: %s, and not %s"):format(what, found, wanted), 0) end
end

---Returns whether no workflow is open, and the counts as text.
function shop:is_quiet()
  self:check_workers()
  local counts = self:ask("query/flows.counts", {})
  expect("suspended workflows", counts.suspended, 0)
  return counts.running + counts.compensating == 0, json.encode(counts)
end

---Raises unless the orders from 1 to `count` have their expected outcomes, each with one
---idempotency key per charge or refund, and stock and money add up. Returns the number of sold
---orders, and their cents.
function shop:audit(count)
  local statuses, page, sold, cents = {}, {}, 0, 0
  repeat
    page = self:ask("query/flows.list", { limit = 500, after = page.after })
    for _, workflow in ipairs(page.workflows) do
      statuses[workflow.id] = workflow.status
    end
  until not page.after
  for number = 1, count do
    local expected, order = expected_outcome(number), order_of(number)
    local is_sold = expected == "sold" or expected == "approved"
    expect("the status of " .. order.id, statuses[order.id], is_sold and "done" or "failed")
    expect(
      "keys that charged " .. order.id,
      self.keys["/charges"][number] or 0,
      expected == "sold_out" and 0 or 1
    )
    expect(
      "keys that refunded " .. order.id,
      self.keys["/refunds"][number] or 0,
      expected == "not_approved" and 1 or 0
    )
    if is_sold then
      sold, cents = sold + 1, cents + order.cents
    end
  end
  local totals = self:ask("query/totals", {})
  expect("a worker has followed a redirect", self.redirected or false, false)
  expect("items sold", totals.sold, sold)
  expect("items held", totals.held, 0)
  expect("items left", totals.left.tea, self.stocked - sold)
  expect("cents in the app", totals.cents, cents)
  expect("cents at the payment service", self.cents, cents)
  expect("open calls", self:ask("query/flows.counts", {}).calls, 0)
  return sold, cents
end

return M
