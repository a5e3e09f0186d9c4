-- Applies the `params`, `query`, `body` and `result` that a route declares. The values are checked
-- by the same code as the arguments of commands (src/script/type_rules.c).
local native = ...
local forms = require "moonclave.worker.forms"
local types = require "moonclave.worker.types"

local null, object = native.null, native.object
local NESTED = { list = true, map = true, record = true }
local WARNING = "the request succeeded, but its result does not have the declared type"

local function fail(place, format, ...) error(("api.lua: %s" .. format):format(place, ...), 0) end

local function reject(message, fields)
  error { code = "bad_request", message = message, fields = fields }
end

local function is_read(pattern) return pattern:find "^GET " or pattern:find "^HEAD " end

-- ---- the parts of a request: each function returns a table, which is then checked in place ----

-- Returns the value of a name that a query string or form has given once or more.
local function value_of(name, values, field)
  if field and field.type == "list" then return values end
  if field and values[2] then
    reject(("the argument '%s' is repeated: give it once"):format(name))
  end
  return values[1]
end

local function read_params(request) return request.params end

-- Only lists are replaced, so that the changes that middleware has made to other values remain.
local function read_query(request, fields)
  for name, values in pairs(assert(forms.parse_query(request.query_string))) do
    local value = value_of(name, values, fields[name])
    if value == values then request.query[name] = values end
  end
  return request.query
end

-- `curl -d` labels JSON as a form. A real form would escape the brace.
local function is_form(request)
  local media_type = (request.headers["content-type"] or ""):match "^[^;%s]*":lower()
  return media_type == "application/x-www-form-urlencoded" and not request.body:find "^%s*{"
end

local function data_of(request) return request.data end

local function read_body(request, fields)
  local data = object()
  if is_form(request) then
    for name, values in pairs(assert(forms.parse_query(request.body))) do
      data[name] = value_of(name, values, fields[name])
    end
  else
    local value, err = native.json(request, data)
    if err then error(err) end
    data = type(value) == "table" and value or reject "the body must be a JSON object"
  end
  -- If request:json() parsed the body again, it would return the unconverted values.
  request.data, request.json = data, data_of
  return data
end

-- ---- what each part can declare ----

local function check_params(place, fields, pattern)
  for name, field in pairs(fields) do
    if not name:find "^[%w_]+$" or not (pattern .. "/"):find("/[:*]" .. name .. "/") then
      fail(place, ".%s: the path has no such parameter: correct or remove it", name)
    elseif NESTED[field.type] or field.default ~= nil then
      fail(
        place,
        ".%s: a part of the path cannot be a table or a list, or have a default",
        name
      )
    end
    field.optional = nil
  end
end

local function check_query(place, fields)
  for name, field in pairs(fields) do
    if NESTED[(field.items or field).type] then
      fail(place, ".%s: a query string has no tables or nested lists: use the body", name)
    end
  end
end

local function check_body(place, _, pattern)
  if is_read(pattern) then fail(place, ": this method has no body: use `query`") end
end

-- The last part is checked first.
local PARTS = {
  { name = "body", label = "the body", read = read_body, check = check_body },
  { name = "query", label = "the query string", read = read_query, check = check_query },
  { name = "params", label = "the path", read = read_params, check = check_params },
}

-- Returns `params` with a string for each parameter of the path that it does not declare.
local function all_params(pattern, params)
  if type(params) ~= "table" then return params end
  local all = {}
  for name in pattern:gmatch "/[:*]([%w_]+)" do
    all[name] = "string"
  end
  for name, field in pairs(params) do
    all[name] = field
  end
  return all
end

local function checking_part(handler, part, record, place)
  local check = types.checker(place, record)
  return function(request)
    local wrong, fields = check(part.label, part.read(request, record.fields))
    if wrong then reject(wrong, fields) end
    return handler(request)
  end
end

-- ---- results ----

-- Returns true if a handler has returned a success with a body. In `return 200, cluster.query()`, a
-- failed call puts its error in the place of the headers.
local function has_result(status, body, headers)
  if math.type(status) ~= "integer" or status // 100 ~= 2 then return false end
  if type(body) == "function" then return false end -- a stream
  local has_failed = type(headers) == "table" and (headers.code or headers.status)
  return body ~= nil or not (status == 204 or status == 205 or has_failed)
end

local function with_warning(headers)
  local all = { ["moonclave-warning"] = WARNING }
  for name, value in pairs(headers or {}) do
    all[name] = value
  end
  return all
end

local function checking_result(handler, pattern, declared, place)
  local shape = types.result_checker(place, declared)
  local function respond(status, body, headers, ...)
    if not has_result(status, body, headers) then return status, body, headers, ... end
    local copy, wrong = shape(body)
    if not wrong then return status, copy, headers, ... end
    wrong = "the response does not have the declared type: " .. wrong
    if is_read(pattern) then error(wrong, 0) end
    -- The handler's commands have been applied. After an error, the client would repeat them.
    native.report_error(debug.traceback(wrong))
    native.log("error", ("%s succeeded with a wrong result: %s"):format(pattern, wrong))
    return status, null, with_warning(headers), ...
  end
  return function(request) return respond(handler(request)) end
end

-- Returns the route's handler within its checks, and the normal forms of its declarations, as
-- { params, query, body, result }. For a route that declares none, returns only its own handler.
-- Raises an error that says where a declaration has a mistake.
return function(pattern, route)
  local handler, place, declared = route.handler, ('api.routes["%s"]'):format(pattern), {}
  if route.result ~= nil then
    declared.result = types.read(place .. ".result", route.result)
    handler = checking_result(handler, pattern, declared.result, place .. ".result")
  end
  for _, part in ipairs(PARTS) do
    local given, at = route[part.name], place .. "." .. part.name
    if given ~= nil then
      local record =
        types.read_record(at, part.name == "params" and all_params(pattern, given) or given)
      part.check(at, record.fields, pattern)
      handler, declared[part.name] = checking_part(handler, part, record, at), record
    end
  end
  return handler, next(declared) and declared
end
