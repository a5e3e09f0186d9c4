-- HTTP in the test kit. Each simulated node has the server of a real node, and runs api.lua
-- (src/tools/bindings/sim/front.c). This file is the client of those servers. It also provides the
-- time, the secrets and the responses to moonclave.http that api.lua requests from its node.
-- cluster.lua documents the interface for specs.
local core = require "moonclave.simcore"
local errors = require "moonclave.base.errors"
local json = require "moonclave.json"
local names = require "moonclave.base.names"
local scripts = require "moonclave.scripts"
local secret = require "moonclave.secret"

local M = {}

local LEVELS = { [0] = "debug", "info", "warn", "error" }
local TOKEN_UNTIL_S = 7258118400 -- the year 2200
local STEP_S = 0.001 -- how often to check for an event of a stream, in virtual time

local REQUEST = {
  method = "string",
  path = "string",
  query = "table",
  headers = "table",
  body = "string",
  json = true,
  token = "string",
  node = "string",
  interrupt_after = "number",
}
local RESPONSE_FIELDS = {
  status = "number",
  headers = "table",
  body = "string",
  json = true,
  seconds = "number",
  error = "string",
  is_private = "boolean",
}

local function check_fields(what, given, known, level)
  if type(given) ~= "table" then
    error(("%s is a table, not a %s"):format(what, type(given)), level)
  end
  names.check(what, given, names.of(known), level)
  for name, value in pairs(given) do
    if known[name] ~= true and type(value) ~= known[name] then
      error(
        ("%s: %s must be a %s, not a %s"):format(what, name, known[name], type(value)),
        level
      )
    end
  end
  if given.body and given.json ~= nil then
    error(what .. ": give body or json, not both", level)
  end
end

-- ---- messages ----

local function json_of(field, decode)
  return function(message)
    local value, why = decode(message[field])
    if why then error(why, 2) end
    if value == core.null then return nil end
    return value
  end
end

-- A spec reads a node's responses and events as a client library does. It reads a call in the place
-- of another service, which does not know the tags for bytes and floats.
local Response = { __index = { json = json_of("body", json.decode) } }
local Event = { __index = { json = json_of("data", json.decode) } }
local Call = { __index = { json = json_of("body", json.decode_plain) } }

-- Returns the header lines and the body of a request or a response. `headers` holds defaults, which
-- the message may override.
local function encode(message, headers)
  local body = message.json ~= nil and json.encode(message.json) or message.body or ""
  if message.json ~= nil then headers["content-type"] = "application/json" end
  for name, value in pairs(message.headers or {}) do
    headers[tostring(name):lower()] = value
  end
  headers["content-length"] = #body
  local lines = {}
  for i, name in ipairs(names.of(headers)) do
    local value = headers[name]
    if type(value) ~= "string" and type(value) ~= "number" or (name .. value):find "[\r\n]" then
      error(("the header %s must be one line of text"):format(name), 0)
    end
    lines[i] = name .. ": " .. value .. "\r\n"
  end
  return table.concat(lines) .. "\r\n", body
end

local function add_header(headers, name, value)
  name = name:lower()
  headers[name] = headers[name] and headers[name] .. ", " .. value or value
end

local function escaped(text)
  return (tostring(text):gsub("[^%w._~-]", function(c) return ("%%%02X"):format(c:byte()) end))
end

---Returns the bytes of a request, and a name for error messages. If the request is invalid, raises
---an error at the line of the spec.
---@param request moonclave.sim.request
function M.request_text(request)
  check_fields("a request", request, REQUEST, 4)
  local path = request.path
  if not path or not path:find "^/[^%c ]*$" then
    error(
      'a request needs a path that begins with / and has no blanks: { path = "/items/a%20b" }',
      3
    )
  end
  local count = request.interrupt_after
  if count and (math.type(count) ~= "integer" or count < 1) then
    error("a request: interrupt_after is a number of commands, from 1", 3)
  end

  for _, name in ipairs(names.of(request.query or {})) do
    path = ("%s%s%s=%s"):format(
      path,
      path:find "?" and "&" or "?",
      escaped(name),
      escaped(request.query[name])
    )
  end
  local name = (request.method or (request.body or request.json ~= nil) and "POST" or "GET")
    .. " "
    .. path

  local head, body = encode(request, {
    host = "localhost",
    connection = "close",
    authorization = request.token and "Bearer " .. request.token,
    ["moonclave-interrupt-after"] = count,
  })
  return name .. " HTTP/1.1\r\n" .. head .. body, name
end

local function read_head(head)
  local response =
    { status = tonumber(head:match "^%S+ (%d+)"), headers = {}, cookies = {}, body = "" }
  for name, value in head:gmatch "\n([^:]+): *([^\r]*)" do
    add_header(response.headers, name, value)
    local cookie, content = value:match "^([^=;]+)=([^;]*)"
    if cookie and name:lower() == "set-cookie" then response.cookies[cookie] = content end
  end
  return setmetatable(response, Response)
end

-- ---- streams ----

-- For each streaming response: its exchange, its cluster, and the read position.
local streams = setmetatable({}, { __mode = "k" })

-- Returns the next whole event that has data, or nil. The format is that of the HTML standard,
-- section 9.2.
local function take_event(body, stream)
  local text, after = body:match("^(.-\n)\n()", stream.at)
  if not text then return nil end
  stream.at = after
  local event = {}
  for name, value in text:gmatch "([^:\n]*): ?([^\n]*)\n" do
    if name == "data" then event.data = event.data and event.data .. "\n" .. value or value end
    if name == "event" or name == "id" then event[name] = value end
  end
  return event.data and setmetatable(event, Event) or take_event(body, stream)
end

-- Runs the cluster until take(stream) returns a value, the stream ends, or the time is over.
local function await(response, seconds, take)
  local stream = streams[response]
    or error(("this response is not a stream: %d %s"):format(response.status, response.body), 2)
  local deadline = stream.cluster:now() + (seconds or 5)
  while true do
    local value = take(stream)
    if value then return value end
    if stream.exchange.is_closed then return nil, "ended" end
    if stream.cluster:now() >= deadline then return nil, "timeout" end
    stream.cluster:run(STEP_S)
  end
end

function Response.__index:next_event(seconds)
  return await(self, seconds, function(stream) return take_event(self.body, stream) end)
end

function Response.__index:read_all(seconds)
  local body, why = await(
    self,
    seconds,
    function(stream) return stream.is_complete and self.body end
  )
  return body, why == "ended" and "truncated" or why
end

-- Adds received bytes to the body of a stream. `undecoded` is nil unless the body is chunked.
local function receive(response, bytes)
  local stream = streams[response]
  if not stream.undecoded then
    response.body = response.body .. bytes
    return
  end
  stream.undecoded = stream.undecoded .. bytes
  while true do
    local digits, first = stream.undecoded:match "^(%x+)\r\n()"
    local after = digits and first + tonumber(digits, 16)
    if not after or #stream.undecoded <= after then return end
    response.body = response.body .. stream.undecoded:sub(first, after - 1)
    stream.undecoded, stream.is_complete = stream.undecoded:sub(after + 2), after == first
  end
end

-- ---- the fronts of a cluster ----

local front = {}
front.__index = front

---@param cluster moonclave.sim.cluster
---@param options moonclave.sim.cluster_options
function M.new(cluster, options)
  local self = setmetatable({
    cluster = cluster,
    http = options.http,
    secrets = options.secrets or {},
    exchanges = {},
    sent = 0,
    interruptions = 0, -- the number of handlers that `interrupt_after` has ended
    conflicts = {}, -- the idempotency conflicts that handlers have met
    busy_until = 0, -- in virtual seconds
    lines = {},
    task_rows = {},
  }, front)

  for name, value in pairs(self.secrets) do
    if type(value) ~= "string" then
      error(("sim.cluster: secrets.%s must be a string"):format(name), 4)
    end
  end

  if options.secret then
    self.secret_file = os.tmpname() -- readable only by its owner, as a node requires
    assert(io.open(self.secret_file, "w")):write(secret.make(), "\n"):close()
  end
  return self
end

function front:close()
  if self.secret_file then os.remove(self.secret_file) end
  self.secret_file = nil
end
front.__gc = front.close

function front:token(role, name)
  if not self.secret_file then
    error("this cluster has no secret: write sim.cluster { secret = true }", 2)
  end
  local token, _, problem = secret.token(self.secret_file, role, name, TOKEN_UNTIL_S)
  return token or error(problem, 2)
end

---Raises the first error that was recorded while the simulator ran, and clears it.
function front:raise()
  local problem = self.problem
  self.problem = nil
  if problem then error(problem, 0) end
end

---Returns the `tasks` field of a node's status. Only the leader runs tasks.
function front:tasks(node, status) return status.role == "leader" and self.task_rows[node] or {} end

---Returns true while a request is open, or a live query of api.lua waits with a timeout. Nodes
---measure those waits on their monotonic clocks, which stand still when idle time is skipped.
function front:is_busy()
  return next(self.exchanges) ~= nil or self.cluster:now() < self.busy_until
end

local function fail(exchange, outcome, code, message)
  exchange.done, exchange.outcome = true, outcome
  exchange.error = setmetatable({ code = code, message = message }, errors.type)
end

---Sends the bytes of a request to `node`, which is nil if no node is up. Returns the exchange.
function front:send(node, text, name)
  local exchange, box = { name = name, done = false, parts = {} }, self.cluster.box
  self.sent = self.sent + 1
  if not node or not box:up(node) then
    fail(
      exchange,
      "failed",
      "unavailable",
      node and self.cluster.names[node + 1] .. " is down" or "no node is up"
    )
  elseif box:send(node, self.sent, text) then
    self.exchanges[self.sent] = exchange
  else
    error("no socket is left for this request: raise the limit of open files (ulimit -n)", 0)
  end
  return exchange
end

-- ---- callbacks from the nodes: each receives the node, a number and bytes ----

local told = {}

-- The server closes the connection after a response. A streaming response is returned as soon as
-- its headers have arrived.
function told:received(_, number, bytes)
  local exchange = self.exchanges[number]
  if exchange.response then return receive(exchange.response, bytes) end
  exchange.parts[#exchange.parts + 1] = bytes
  local head, body = exchange.parts[1]:match "^(.-\r\n)\r\n(.*)"
  if not head or head:find "\ncontent%-length:" or exchange.name:find "^HEAD " then return end
  local is_chunked = head:find "\ntransfer%-encoding: chunked"
  if not is_chunked and not head:find "\ncontent%-type: text/event%-stream" then return end
  exchange.done, exchange.response = true, read_head(head)
  streams[exchange.response] =
    { exchange = exchange, cluster = self.cluster, at = 1, undecoded = is_chunked and "" }
  receive(exchange.response, body)
end

function told:closed(node, number)
  local exchange = self.exchanges[number]
  self.exchanges[number], exchange.is_closed = nil, true
  if exchange.done then return end

  local head, body = table.concat(exchange.parts):match "^(.-\r\n)\r\n(.*)"
  if not head then
    return fail(
      exchange,
      "unknown",
      "timeout",
      self.cluster.names[node + 1]
        .. " closed the connection: the request may or may not have been applied"
    )
  end

  exchange.done, exchange.response, exchange.parts = true, read_head(head), nil
  exchange.response.body = body

  if
    exchange.response.status == 404 and scripts.is_for_operators(exchange.name:match " ([^?]*)")
  then
    error(
      exchange.name
        .. ": the test kit does not serve the routes for operators: "
        .. "use the methods of the cluster, such as status and deploy",
      0
    )
  end
end

function told:log(node, level, text)
  self.lines[#self.lines + 1] = ("%s %s: %s"):format(
    self.cluster.names[node + 1],
    LEVELS[level],
    text
  )
end

function told:interrupted() self.interruptions = self.interruptions + 1 end

function told:conflict(_, _, body) table.insert(self.conflicts, core.unpack(body)) end

function told:tasks(node, _, rows) self.task_rows[node] = core.unpack(rows) end

function told.failed(_, _, _, text) error(text, 0) end

function told.admin(_, _, _, call)
  error(
    (
      'api.lua calls cluster.admin "%s", which the test kit does not do: '
      .. "test that with real nodes"
    ):format(core.unpack(call)[1]),
    0
  )
end

-- If this returns nothing for a secret, api.lua gets a placeholder value.
function told:report(node, now_ms, what)
  if what == "status" then
    return core.pack(self.cluster:status(self.cluster.names[node + 1]))
  end
  if what == "clock" then
    return core.pack { ms = now_ms, seed = self.cluster.seed * 1000003 + now_ms * 8 + node }
  end
  local wait_ms = what:match "^waits/(%d+)"
  if wait_ms then
    self.busy_until = math.max(self.busy_until, self.cluster:now() + wait_ms / 1000 + 1)
    return core.pack(true)
  end
  local value = self.secrets[what:match "^secret/(.*)"]
  return value and core.pack(value)
end

-- Returns the result of an HTTP call (see src/node/worker/http_client.h), and its delay in
-- milliseconds.
local function fetched(response, options)
  if response.is_private and options.public_only then return { code = "http_not_public" }, 0 end
  local ms = math.ceil((response.seconds or 0.001) * 1000)
  if ms > options.timeout_ms then
    return {
      code = "http_timeout",
      message = ("no response within %d ms"):format(options.timeout_ms),
    },
      options.timeout_ms
  end
  if response.error then return { code = "http_failed", message = response.error }, ms end
  local head, body = encode(response, {})
  if #body > options.bytes_max then return { code = "http_too_large" }, ms end
  return { status = response.status or 200, head = head, body = body }, ms
end

---Answers an outgoing HTTP call with the spec's function `http`. `options` are those that
---worker/http.lua passes to its `fetch`. Returns the same values as `fetched`.
function M.fetch(http, options)
  local headers = {}
  for _, line in ipairs(options.headers) do -- "name:" is no header, and "name;" an empty one
    local name, value = line:match "^([^:;]+): (.*)"
    if name or line:find ";$" then add_header(headers, name or line:sub(1, -2), value or "") end
  end

  local body = options.json ~= nil and json.encode(options.json) or options.body or ""
  local call = setmetatable(
    { method = options.method, url = options.url, headers = headers, body = body },
    Call
  )

  local response = http and http(call)
  if not response then
    error(
      (
        "api.lua calls %s %s, and the spec gives no answer: sim.cluster { http = "
        .. "function(call) return { status = "
        .. "200, json = {} } end }"
      ):format(call.method, call.url),
      0
    )
  end

  check_fields("the answer of the option http", response, RESPONSE_FIELDS, 0)
  return fetched(response, options)
end

function told:fetch(_, _, bytes)
  local value, ms = M.fetch(self.http, core.unpack(bytes))
  return core.pack(value), math.max(ms, 1)
end

---The callback for the option `front` of moonclave.simcore. An error must not end the simulation,
---so it is stored for `raise`.
function front:take(node, what, number, bytes)
  local fine, first, second = pcall(told[what], self, node, number, bytes)
  if fine then return first, second end
  self.problem = self.problem or first
end

return M
