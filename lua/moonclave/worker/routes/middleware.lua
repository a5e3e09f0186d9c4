-- api.route_middleware: functions that run around the handler of every route.
--
-- Middleware often catches errors, so `next` logs a bug before it raises an error, and that error
-- contains only what the client may see.
local registry = debug.getregistry()
local log = registry["moonclave.log"]
local ERROR, to_text = registry["moonclave.error"], registry["moonclave.to_text"]
local report_error = registry["moonclave.report_error"]
local M = {}

-- ---- errors ----

local is_logged = setmetatable({}, { __mode = "k" }) -- the errors that outer layers only pass on
local SEES_BUGS = { operate = true, admin = true }

-- The same test as value_is_rejection in src/replicated/vm/values.c.
local function is_rejection(err)
  return type(err) == "table"
    and (type(rawget(err, "code")) == "string" or type(rawget(err, "status")) == "number")
end

-- Writes a line like that of log_failure in src/node/script/api/api.c, and returns its id.
local function log_failure(pattern, text)
  local id = registry["moonclave.request_id"]()
  log("error", ("id %s: %s failed: %s"):format(id, pattern, (text:gsub("\n\t?", " | "))))
  return id
end

-- Logs the error if it is a bug, and returns the error that `next` raises in its place.
local function screen(err, pattern, role)
  if not is_rejection(err) then
    local trace = debug.traceback(to_text(err), 2)
    report_error(trace)
    local id = log_failure(pattern, trace)
    local message = "the handler failed: find this id in the node's log"
    return setmetatable({ code = "internal", message = message, id = id }, ERROR)
  end
  if err.code ~= "command_failed" or is_logged[err] then return err end
  local id = log_failure(pattern, ("%s\n%s"):format(err.message, err.traceback or ""))
  if not SEES_BUGS[role] then
    local message = ("a command or query failed: find the id %s in the node's log"):format(id)
    err = setmetatable({ code = err.code, message = message, id = id }, ERROR)
  end
  is_logged[err] = true
  return err
end

-- ---- the chain ----

-- Copies the headers, because a handler may return the same table to every client.
local function with_own_headers(status, body, headers, ...)
  -- `return 200, request:json()` may put an error where the headers belong.
  if not body and is_rejection(headers) then error(headers) end
  if headers ~= nil and type(headers) ~= "table" then
    error("a handler's headers must be a table, not a " .. type(headers), 0)
  end
  local copy = {}
  for name, value in pairs(headers or copy) do
    copy[name] = type(value) == "table" and { table.unpack(value) } or value
  end
  return status, body, copy, ...
end

-- Returns the function `next` that runs `inner`.
local function next_of(inner, pattern)
  local function run(request) return with_own_headers(inner(request)) end
  local function finish(succeeded, first, ...)
    if succeeded then return first, ... end
    -- Lua calls no message handler when it is out of memory.
    if type(first) == "string" then log_failure(pattern, first) end
    error(first, 0)
  end
  return function(request)
    if type(request) ~= "table" or not request.caller then
      error("middleware must pass on its request: write next(request)", 2)
    end
    local role = request.caller.role
    return finish(xpcall(run, function(err) return screen(err, pattern, role) end, request))
  end
end

-- The characters that a path cannot contain without an escape (RFC 3986, section 3.3).
local NEEDS_ESCAPE = "[^%w._~!$&'()*+,;=:@/-]"

local function escape(character) return ("%%%02X"):format(character:byte()) end
local function unescape(hex) return string.char(tonumber(hex, 16)) end

-- Returns one spelling for all paths that give the handler the same parameters. The router decodes
-- escapes, so "/%61dmin" and "/admin%2Fa" must not get past middleware that looks for "/admin/".
local function normalized(path, pattern)
  local next_segment = pattern:gmatch "/[^/]*"
  return (
    path:gsub("/([^/]*)", function(sent)
      local declared = next_segment() or "/*"
      if not declared:find "^/[:*]" then return declared end
      local text = sent:gsub("%%(%x%x)", unescape):gsub(NEEDS_ESCAPE, escape)
      return "/" .. (declared:find "^/:" and text:gsub("/", escape) or text)
    end)
  )
end

local NOT_A_LIST = "api.lua: api.route_middleware must be a list of functions, without gaps"

---Returns a copy of api.route_middleware. Raises an error unless it is nil or a list of functions.
function M.read(list)
  if list ~= nil and type(list) ~= "table" then error(NOT_A_LIST, 0) end
  local copy = {}
  for _ in pairs(list or {}) do
    if type(list[#copy + 1]) ~= "function" then error(NOT_A_LIST, 0) end
    copy[#copy + 1] = list[#copy + 1]
  end
  return copy
end

---Returns a handler that runs the functions of `list` around `handler`, with the first outermost.
---@param pattern string the route's key in api.routes
function M.wrap(list, pattern, handler)
  if #list == 0 then return handler end
  for position = #list, 1, -1 do
    local middleware, next = list[position], next_of(handler, pattern)
    handler = function(request) return middleware(request, next) end
  end
  return function(request)
    request.route = pattern
    if request.path:find(NEEDS_ESCAPE) then request.path = normalized(request.path, pattern) end
    return handler(request)
  end
end

return M
