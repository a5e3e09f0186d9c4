-- The REPL's function that calls the app's routes. The request travels over the REPL's own
-- connection (src/node/server/http/tunnel.c). init.lua describes the rows.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local check_options = require("moonclave.base.names").check
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local errors = require "moonclave.base.errors"
local fail = errors.fail
local printer = require "moonclave.base.printer"
local secret = require "moonclave.secret"
local state = require "moonclave.cli.repl.state"

local TIMEOUT_S = 30
local TOKEN_S = 300 -- allows for a node's clock that is ahead
local USAGE =
  'route takes a method, a path and optionally a body, as in route("POST /orders", {})'
local BODY_SHOWN = 500 -- in the message of an error

---@param character string
---@return string
local function percent_encoded(character) return ("%%%02X"):format(character:byte()) end

---Returns a token that is safe to show to the app's handlers, which can read the request's headers.
---The REPL's own credentials would let them operate the cluster.
---@param role string
---@return string?
local function short_token(role)
  if credentials.token or not credentials.secret_file then return nil end
  local token, code, why =
    secret.token(credentials.secret_file, role, "repl", os.time() + TOKEN_S)
  return token or fail(code, "%s", why)
end

---Returns the headers of a request by their names in lower case.
---@param session table
---@param method string
---@param options table  those of `route`
---@return table<string, any>
local function headers_of(session, method, options)
  local headers = { host = "localhost" }
  if method ~= "GET" and method ~= "HEAD" then
    headers["idempotency-key"] = session:new_key()
  end
  for name, value in pairs(options.headers or {}) do
    if not tostring(name):find "^[%w_-]+$" or tostring(value):find "%c" then
      fail("usage", "route: the header %s has an invalid name or value", printer.lua(name))
    end
    headers[tostring(name):lower()] = value
  end

  local token = not (headers.authorization or headers.cookie)
    and short_token(options.role or "write")
  if token then headers.authorization = "Bearer " .. token end
  return headers
end

---@param session table
---@param line string  the method and the path
---@param body any
---@param options table
---@return string
local function request_of(session, line, body, options)
  local method, path = line:match "^(%a+) +(/.*)"
  if not method then fail("usage", USAGE) end
  method = method:upper()
  local parameter = path:match "^[^?]-/([:*][%a_][%w_]*)"
  if parameter then fail("usage", "route: replace %s in the path with its value", parameter) end

  local headers = headers_of(session, method, options)
  if body ~= nil and type(body) ~= "string" then
    local is_bare = type(body) == "table" and not next(body) and not getmetatable(body)
    body = is_bare and "{}" or printer.json(state.plain(body))
    headers["content-type"] = headers["content-type"] or "application/json"
  end
  headers["content-length"], headers.connection = #(body or ""), "close"

  local lines = { ("%s %s HTTP/1.1"):format(method, (path:gsub("[^!$-~]", percent_encoded))) }
  for _, name in ipairs(collections.keys(headers)) do
    lines[#lines + 1] = ("%s: %s"):format(name, headers[name])
  end
  return table.concat(lines, "\r\n") .. "\r\n\r\n" .. (body or "")
end

---Returns nil if the last chunk is missing.
---@param text string
---@return string?
local function without_chunks(text)
  local parts, at = {}, 1
  repeat
    local digits, first = text:match("^(%x+)\r\n()", at)
    if not digits then return nil end
    local size = tonumber(digits, 16)
    parts[#parts + 1], at = text:sub(first, first + size - 1), first + size + 2
  until size == 0
  return table.concat(parts)
end

---Returns the status, headers and body of a response. A body of JSON is decoded.
---@param text string
---@param is_head boolean  true if the response has only a head
---@return { status: integer, headers: table<string, string>, body: any }
local function response_of(text, is_head)
  local status, head, body = text:match "^HTTP/1%.1 (%d+)(.-\r\n)\r\n(.*)"
  local headers = {}
  for name, value in (head or ""):gmatch "\n([^:]+): *([^\r]*)" do
    name = name:lower()
    headers[name] = headers[name] and headers[name] .. ", " .. value or value
  end

  if not is_head and headers["transfer-encoding"] then body = without_chunks(body) end
  if not body or not is_head and #body < tonumber(headers["content-length"] or "0") then
    fail("internal", "the route may have run, but its response is incomplete: see errors()")
  end
  local packed = (headers["content-type"] or ""):find "json" and archive.from_json(body)
  return {
    status = math.tointeger(tonumber(status)),
    headers = headers,
    body = not packed and body or channel.unpack(packed)[1],
  }
end

---Raises the error that a response describes. It has the `status` and the `body`.
---@param response table
local function raise(response)
  local body = response.body
  local own = type(body) == "table" and type(body.error) == "table" and body.error or {}
  local text = own.message or type(body) == "string" and body or printer.line(body)
  local err = errors.new(
    type(own.code) == "string" and own.code or "rejected",
    ("%s (status %d)"):format(tostring(text):sub(1, BODY_SHOWN), response.status)
  )
  if own.id then
    err.message = ("%s. The id is %s: see errors()"):format(err.message, own.id)
  end
  if response.status == 401 then err.message = err.message .. ': see help "route"' end
  error(collections.merge(err, { status = response.status, body = body }), 0)
end

return {
  {
    "route",
    'route("POST /path", body)',
    "call a route of the app's api.lua",
    details = "A table is sent as JSON, and a string as it is. The result has the response's "
      .. "status, headers and body, which is decoded if it is JSON. A status from 400 on is an "
      .. "error. The options are `headers`, `role`, and `timeout` in seconds. If the REPL has the "
      .. "cluster's secret, the request has a token for five minutes, with the role `write` unless "
      .. "you name another. To call as a user, or if the REPL has only a token, give the header "
      .. "authorization or cookie. The REPL itself needs the role `operate`.",
    examples = {
      'route "GET /orders/7?fields=all".body',
      'route("POST /orders", { item = "tea" }, { headers = { cookie = "session=..." } })',
    },
    arguments_max = 3,
    run = function(session, line, body, options)
      if type(line) ~= "string" then fail("usage", USAGE) end
      if session.user then
        fail("usage", "a route cannot run as a user: give the user's header")
      end
      check_options("route", options, { "headers", "role", "timeout" }, 0)
      options = options or {}

      local request = request_of(session, line, body, options)
      local where = session:where(options.timeout or TIMEOUT_S)
      local text, err = session.client:rpc("app/http", { request }, where)
      if err and err.code == "timeout" then
        session.client = session.client:replace() -- Only this ends a stream.
      end
      if err then session.explain_call(err, "app/http") end

      local response = response_of(text, request:find "^HEAD" ~= nil)
      if response.status >= 400 then raise(response) end
      session:hint(response, {
        text = function(_, style)
          return ("status %d\n%s"):format(response.status, printer.show(response.body, style))
        end,
      })
      return response
    end,
  },
}
