-- Gives errors on the app's routes their form, with api.format_error, and replaces messages that
-- are meant for operators. The node's own errors are formatted once, while the app loads, so that
-- the node can reject a flood by itself (src/node/server/http/errors.c).
--
-- pack(value) returns msgpack, and raises an error unless the value is plain data.
-- plain_message(status, is_read) is api_plain_message (src/node/script/api/plain_message.h).
local pack, log, plain_message = ...
local HEADERS_MAX = 16 -- as in src/node/server/http/web.h

-- The statuses and codes of the node's errors.
local ERRORS = {
  { 400, "bad_request" },
  { 401, "unauthorized" },
  { 403, "forbidden" },
  { 404, "not_found" },
  { 405, "bad_request" },
  { 413, "too_large" },
  { 429, "overloaded" },
  { 500, "internal" },
  { 503, "unavailable" },
  { 504, "timeout" },
  { 507, "disk_full" },
}

-- The messages about limits and outages name settings or tools.
local function without_advice(status, err, is_read)
  if err.code == "http_failed" or err.code == "http_too_large" then
    return "a request to another service has failed" -- The original can name a private host.
  end
  if err.code == "commit_unknown" then return plain_message(504) end
  return (status == 413 or status == 429 or status >= 500) and plain_message(status, is_read)
    or nil
end

-- Turns { name = value or values } into { name, value, name, value, ... }.
local function flattened(headers)
  if type(headers) ~= "table" then error("its headers are not a table", 0) end
  local flat = {}
  for name, values in pairs(headers) do
    for _, value in ipairs(type(values) == "table" and values or { values }) do
      if type(value) == "number" then value = tostring(value) end
      local has_name = type(name) == "string" and name:find "^[%w_.-]+$"
      if not has_name or type(value) ~= "string" or value:find "%c" then
        error(("the header %s cannot be sent"):format(name), 0)
      end
      table.insert(flat, name)
      table.insert(flat, value)
    end
  end
  if #flat > 2 * HEADERS_MAX then error(("it has over %d headers"):format(HEADERS_MAX), 0) end
  return flat
end

local function prepared(format, row, is_read)
  local status, body, headers =
    format { status = row[1], code = row[2], message = plain_message(row[1], is_read) }
  if math.type(status) ~= "integer" or status < 200 or status > 599 then
    error("it must return a status from 200 to 599, a body, and optionally headers", 0)
  end
  local response = { status = status, headers = flattened(headers or {}) }
  if type(body) == "string" then
    response.bytes = body
  elseif body ~= nil then
    response.value = pack(body)
  end
  return response
end

-- The node derives Retry-After from an error's body, which it can read only in the default form.
local function with_retry_after(ms, status, body, headers, ...)
  if math.type(ms) ~= "integer" or ms < 0 then return status, body, headers, ... end
  local all = {}
  for name, value in pairs(headers or {}) do
    if tostring(name):lower() == "retry-after" then return status, body, headers, ... end
    all[name] = value
  end
  all["retry-after"] = math.ceil(ms / 1000)
  return status, body, all, ...
end

local M = {}

---Returns the node's errors by their status, as outline_error describes them
---(node/script/api/api.h).
---@param format? function api.format_error
function M.report(format)
  if not format then return nil end
  local report = {}
  for _, row in ipairs(ERRORS) do
    local status = tostring(row[1])
    local function form(is_read)
      local ok, result = pcall(prepared, format, row, is_read)
      if ok then return result end
      error(("api.lua: api.format_error fails for the status %s: %s"):format(status, result), 0)
    end
    local differs = plain_message(row[1], true) ~= plain_message(row[1], false)
    report[status] = form(false)
    report[status .. " read"] = differs and form(true) or report[status]
  end
  return report
end

---Returns the handler that answers for a handler that has failed. Its argument is
---{ error, status, is_ours, is_read }, where `is_ours` is false if the app has written the message,
---and `is_read` is true if the handler has only read.
---@param format? function api.format_error
function M.handler(format)
  return function(failure)
    local err, status = failure.error, failure.status
    -- The node logs the text and traceback of this error, and then sends its own 500.
    if err.code == "command_failed" then return status, { error = err } end
    local message = failure.is_ours and without_advice(status, err, failure.is_read)
      or err.message
    if message ~= err.message and not err.id then -- An error with an id is in the log already.
      log("warn", ("a request for a route got the status %d: %s"):format(status, err.message))
    end
    err.message = message
    if not format then return status, { error = err } end
    err.status = status
    return with_retry_after(err.retry_after_ms, format(err))
  end
end

return M
