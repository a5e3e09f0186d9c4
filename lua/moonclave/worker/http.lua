-- moonclave.http: the HTTP client of handlers and tasks. lua/moonclave/kit/meta/http.lua documents
-- it. fetch(options) waits for src/node/worker/http_client.c. json(message) is request:json().
-- trace() returns the lines traceparent and tracestate of the request that is being handled.
local fetch, json, error_type, trace = ...
local forms = require "moonclave.worker.forms"
local surplus = require "moonclave.worker.surplus"
local M = { parse_query = forms.parse_query, parse_multipart = forms.parse_multipart }
local Error = error_type { is_http_error = true } -- for cluster_is_own_error
-- The errors that blame the request and not the service, for runner/action.lua.
local Mistake = error_type { is_http_error = true, is_http_mistake = true }
local Response = { __index = {} }

local TOKEN = "^[%w!#$%%&'*+.^_`|~-]+$"
local OPTIONS = {
  url = "string",
  method = "string",
  headers = "table",
  body = "string",
  json = true,
  timeout_ms = "number",
  bytes_max = "number",
  ca_file = "string",
  http2 = "boolean",
  public_only = "boolean",
}
local HAS_BODY = { POST = true, PUT = true, PATCH = true }

-- Raises an error at the line that called M.request. Only the helpers of M.request may call this.
local function misuse(format, ...) error("http.request: " .. format:format(...), 4) end

local function check(options)
  if type(options) ~= "table" or not options.url then
    misuse 'give a table with a url: { url = "https://..." }'
  end

  for name, value in pairs(options) do
    local kind = OPTIONS[name]
    if not kind then
      misuse(
        "there is no option %s, only url, method, headers, body, json, timeout_ms, "
          .. "bytes_max, ca_file, http2 and public_only",
        name
      )
    end
    if kind ~= true and type(value) ~= kind then
      misuse("%s must be a %s, not a %s", name, kind, type(value))
    end
    if kind == "number" and not (value >= 1 and value < 1 << 31) then
      misuse("%s must be from 1 to 2^31 - 1", name)
    end
  end

  if options.body and options.json ~= nil then misuse "give body or json, not both" end
  if options.ca_file and (#options.ca_file > 4096 or options.ca_file:find "\0") then
    misuse "ca_file must be the path of a file with certificates"
  end
  if options.method and not options.method:find "^%u[%u-]*$" then
    misuse 'method must be in capitals: "PUT"'
  end
end

-- For libcurl, "name:" removes a default header, and "name;" sends an empty header.
local function header_lines(options)
  local lines, given = {}, {}
  local defaults = {
    expect = "",
    ["user-agent"] = " moonclave",
    ["content-type"] = options.json ~= nil and " application/json" or "",
  }

  for name, value in pairs(options.headers or {}) do
    if type(value) == "number" then value = tostring(value) end
    if
      type(name) ~= "string"
      or not name:find(TOKEN)
      or type(value) ~= "string"
      or value:find "[\0\r\n]"
    then
      misuse(
        'the header %q is not valid: write { ["x-name"] = "one line of text" }',
        tostring(name)
      )
    end
    lines[#lines + 1] = value:find "%S" and name .. ": " .. value or name .. ";"
    defaults[name:lower()], given[name:lower()] = nil, true
  end

  -- The trace context is passed on unchanged, because a node exports no spans of its own.
  for line, name in trace():gmatch "((%a+):[^\n]*)" do
    if not (given.traceparent or given[name]) then lines[#lines + 1] = line end
  end

  for name, value in pairs(defaults) do
    lines[#lines + 1] = name .. ":" .. value
  end
  return lines
end

-- Returns the headers of the final response. The headers of a proxy's response or of a 1xx response
-- may precede them.
local function read_headers(head)
  local headers = {}
  for line in head:gmatch "[^\r\n]+" do
    local name, value = line:match "^([^%s:]+):%s*(.*)"
    if line:find "^HTTP/" then
      headers = {}
    elseif name then
      name, value = name:lower(), value:match "^.*%S" or ""
      headers[name] = headers[name] and headers[name] .. ", " .. value or value
    end
  end
  return headers
end

local function failure(code, message, class)
  return nil,
    setmetatable(
      { code = code, message = message, status = code == "http_timeout" and 504 or 502 },
      class or Error
    )
end

function Response.__index:json()
  local value, err = json(self)
  if err then return failure("http_failed", err.message) end
  return value
end

function M.request(options, extra)
  check(options)
  surplus.check("http.request", extra)
  local headers = header_lines(options)
  if not options.url:lower():find "^https?://[^%c ]+$" then
    return failure(
      "http_failed",
      "the url must begin with http:// or https:// and have no blanks",
      Mistake
    )
  end

  local method = options.method or (options.body or options.json ~= nil) and "POST" or "GET"
  local bytes_max = math.floor(options.bytes_max or 8 << 20)
  local reply, problem = fetch {
    url = options.url,
    method = method,
    headers = headers,
    json = options.json,
    body = options.body or HAS_BODY[method] and "" or nil,
    ca_file = options.ca_file,
    http2 = options.http2,
    public_only = options.public_only,
    bytes_max = bytes_max,
    timeout_ms = math.ceil(options.timeout_ms or 10000),
  }
  if not reply then return failure("http_failed", problem) end

  if reply.code == "bad_url" then
    return failure("http_failed", reply.message, Mistake)
  elseif reply.code == "http_too_large" then
    local message = string.format(
      "the response has a body over %d bytes (bytes_max), or headers over 256 KiB",
      bytes_max
    )
    return failure(reply.code, message, Mistake)
  elseif reply.code == "http_not_public" then
    reply.message = "the URL's host has no public address, so the request was not sent"
  end
  if reply.code then return failure(reply.code, reply.message) end

  return setmetatable(
    { status = reply.status, headers = read_headers(reply.head), body = reply.body },
    Response
  )
end

return M
