-- Applies the `params`, `query`, `body`, `multipart`, `status` and `result` that a route declares.
-- The values are checked by the same code as those of commands (src/replicated/vm/type_rules.h).
local native = ...
local forms = require "moonclave.worker.forms"
local retries = require "moonclave.worker.retries"
local types = require "moonclave.worker.types"

local null, object = native.null, native.object
local NESTED = { list = true, map = true, record = true }
local FIELDS_MAX = 20 -- as MISTAKES_MAX in src/replicated/vm/type_rules.c
local WARNING = "the request succeeded, but its response is not the one that the route declares"
local BLANK_IN_PATCH = "%s: '%s' is blank, which could mean to keep its value or to clear it: "
  .. "leave it out, or send null in JSON"

local function fail(place, format, ...) error(("api.lua: %s" .. format):format(place, ...), 0) end

local function is_read(pattern) return pattern:find "^GET " or pattern:find "^HEAD " end

-- ---- the parts of a request: each function returns the value that is then checked in place ----
-- A second result is true if the value has the fields of an HTML form.

-- Returns the value of a name that a query string or form has given once or more.
local function value_of(values, field)
  return field and (field.type == "list" or values[2]) and values or values[1]
end

local function record_of(lists, form)
  local record = object()
  for name, values in pairs(lists) do
    record[name] = value_of(values, form.fields[name])
  end
  return record, true
end

local function read_params(request) return request.params end

-- Only lists are replaced, so that the changes that middleware has made to other values remain.
local function read_query(request, form)
  for name, values in pairs(assert(forms.parse_query(request.query_string))) do
    local value = value_of(values, form.fields[name])
    if value == values then request.query[name] = values end
  end
  -- Only a GET form sends its fields here. In a write, an omitted filter could match everything.
  return request.query, request.method == "GET" or request.method == "HEAD"
end

-- `curl -d` labels JSON as a form. A real form would escape the brace or the bracket.
local function is_form(request)
  local media_type = (request.headers["content-type"] or ""):match "^[^;%s]*":lower()
  local is_json = request.body:find "^%s*[{[]" or request.body:find "^\u{FEFF}%s*[{[]"
  return media_type == "application/x-www-form-urlencoded" and not is_json
end

local function read_body(request, form)
  local may_be_omitted = form.optional or form.default ~= nil
  local is_raw = form.type == "string" or form.type == "bytes"
  if request.body == "" and may_be_omitted then return nil end
  if is_raw then return request.body end
  if request.body == "" then return form.fields and object() end
  if request.body:find "^%s*null%s*$" then return null end
  if form.fields and is_form(request) then
    return record_of(assert(forms.parse_query(request.body)), form)
  end
  local value, err = native.declared_json(request)
  if err then error(err) end
  return value
end

-- For a file input that is left empty, a browser sends a part without a file name and content.
local function read_multipart(request, form)
  local lists = {}
  request.parts = assert(forms.parse_multipart(request))
  for _, part in ipairs(request.parts) do
    if part.filename ~= "" or part.body ~= "" then
      lists[part.name] = lists[part.name] or {}
      table.insert(lists[part.name], part.body)
    end
  end
  return record_of(lists, form)
end

-- ---- what each part can declare: each function returns the normal form ----

-- A parameter of the path that is not declared is a string.
local function declare_params(place, declared, pattern)
  local form, in_path = types.read_record(place, declared), {}
  for name in pattern:gmatch "/[:*]([%w_]+)" do
    form.fields[name], in_path[name] = form.fields[name] or types.read(place, "string"), true
  end
  for name, field in pairs(form.fields) do
    if not in_path[name] then
      fail(place, ".%s: the path has no such parameter: correct or remove it", name)
    elseif NESTED[field.type] or field.optional or field.default ~= nil then
      fail(place, ".%s: a part of the path cannot be a table, have a ? or a default", name)
    end
  end
  return form
end

local function declare_flat(place, declared)
  local form = types.read_record(place, declared)
  for name, field in pairs(form.fields) do
    if NESTED[(field.type == "list" and field.items or field).type] then
      fail(place, ".%s cannot be a record, a map or a nested list: use a JSON `body`", name)
    end
  end
  return form
end

local PARTS = {
  { name = "params", label = "the path", read = read_params, declare = declare_params },
  { name = "query", label = "the query string", read = read_query, declare = declare_flat },
  { name = "body", label = "the body", read = read_body, declare = types.read, is_body = true },
  {
    name = "multipart",
    label = "the form",
    read = read_multipart,
    declare = declare_flat,
    is_body = true,
  },
}

local function data_of(request) return request.data end

-- Returns { read, check } for a declared part. The checks work on records, so any other
-- body is checked as the field `body` of a record. For wrong values, `check` returns a message and
-- the list of fields.
local function input_of(part, form, place, ignores_unknown)
  local is_record = form.fields and not form.optional and form.default == nil
  local input = {}
  local checker = types.checker(
    is_record and place or place:gsub("%.body$", ""),
    is_record and form or { type = "record", fields = { body = form } },
    ignores_unknown
  )
  local read_form = form.fields and types.form_reader(place, form)

  function input.read(request)
    local value, has_form_fields = part.read(request, form)
    local blank = has_form_fields and read_form(value)
    if blank then
      local message = BLANK_IN_PATCH:format(part.label, blank)
      error {
        code = "bad_request",
        message = message,
        fields = { { path = blank, rule = "type" } },
      }
    end
    if is_record then return value end
    return { body = value }
  end

  function input.check(request, values)
    if type(values) ~= "table" then
      return "the body must be a JSON object", { { path = "", rule = "type" } }
    end
    local wrong, fields = checker(is_record and part.label or "the request", values)
    for _, field in ipairs(not is_record and fields or {}) do
      field.path = field.path:gsub("^body%.?", "")
    end

    -- If request:json() parsed the body again, it would return the unconverted values.
    if part.is_body then
      request.data, request.json = values, data_of
      if not is_record then request.data = values.body end
    end
    return wrong, fields
  end
  return input
end

-- The error has the message of the first wrong input, and the wrong fields of all.
local function checking_request(handler, inputs)
  local function check_request(request)
    local err
    for _, input in ipairs(inputs) do
      local wrong, fields = input.check(request, input.read(request))
      if wrong then
        err = err or { code = "bad_request", message = wrong, fields = {} }
        local count = #err.fields
        table.move(fields, 1, math.min(#fields, FIELDS_MAX - count), count + 1, err.fields)
      end
    end
    if err then error(err) end
  end
  return function(request)
    retries.check_input(request, check_request)
    return handler(request)
  end
end

-- ---- responses ----

-- In `return 200, request:json()`, a failure puts its error in the place of the headers.
local function is_success(status, body, headers)
  if math.type(status) ~= "integer" or status // 100 ~= 2 then return false end
  return body or not (type(headers) == "table" and (headers.code or headers.status))
end

local function has_no_content(status) return status == 204 or status == 205 end

local function with_warning(headers)
  local all = { ["moonclave-warning"] = WARNING }
  for name, value in pairs(headers or {}) do
    all[name] = value
  end
  return all
end

-- `shape` is from types.result_checker. It or `declared_status` may be nil.
local function checking_response(handler, pattern, declared_status, shape)
  -- Returns the body that is sent, and what is wrong with the response.
  local function check(status, body)
    local wrong
    local is_stream = type(body) == "function"
    if shape and not is_stream and not (body == nil and has_no_content(status)) then
      body, wrong = shape(body)
    end
    if wrong then return null, "the result does not have the declared type: " .. wrong end
    if status == (declared_status or status) then return body end
    local text = "the status is %d, but the route declares %d: change one of them"
    return body, text:format(status, declared_status)
  end

  local function respond(status, body, headers, ...)
    if not is_success(status, body, headers) then return status, body, headers, ... end
    local sent, wrong = check(status, body)
    if not wrong then return status, sent, headers, ... end
    if is_read(pattern) then error(wrong, 0) end

    -- The handler's commands have been applied. After an error, the client would repeat them.
    native.report_error(debug.traceback(wrong))
    native.log("error", ("%s succeeded with a wrong response: %s"):format(pattern, wrong))
    return status, sent, with_warning(headers), ...
  end

  return function(request) return respond(handler(request)) end
end

local function declare_result(place, declared)
  local form = types.read(place, declared)
  if not NESTED[form.type] or form.optional then
    fail(place, ' must be a record, a list or a map without ?, as in { id = "integer" }')
  end
  return form
end

local function check_options(place, pattern, route)
  local status, unknown, has_body = route.status, route.unknown, route.body or route.multipart
  if status ~= nil and (math.type(status) ~= "integer" or status // 100 ~= 2) then
    fail(place, ".status must be the status of a success, from 200 to 299")
  elseif has_no_content(status) and route.result then
    fail(place, ": the status %d has no body: remove `result`", status)
  elseif route.body and route.multipart then
    fail(place, ": give `body` or `multipart`, not both")
  elseif has_body and is_read(pattern) then
    fail(place, ": this method has no body: use `query`")
  elseif unknown ~= nil and unknown ~= "ignore" and unknown ~= "reject" then
    fail(place, '.unknown must be "ignore" or "reject"')
  elseif unknown and not (has_body or route.query) then
    fail(place, ".unknown has no effect: declare the known names in `query` or `body`")
  end
end

-- Returns the route's handler within its checks, and what it declares: the normal forms `params`,
-- `query`, `body`, `multipart` and `result`, and the values `status` and `unknown`. For a route
-- that declares none, returns only its own handler. Raises an error that says where a mistake is.
return function(pattern, route)
  local handler, place = route.handler, ('api.routes["%s"]'):format(pattern)
  local declared, shape = { status = route.status, unknown = route.unknown }, nil
  check_options(place, pattern, route)

  if route.result ~= nil then
    declared.result = declare_result(place .. ".result", route.result)
    shape = types.result_checker(place .. ".result", declared.result)
  end
  if shape or route.status then
    handler = checking_response(handler, pattern, route.status, shape)
  end

  local unknown, inputs = route.unknown or is_read(pattern) and "ignore", {}
  -- A client that sends its names in the wrong part must not be ignored either.
  local has_body = route.body or route.multipart
  local empty_part = unknown ~= "ignore"
    and (has_body and not route.query and "query" or route.query and not has_body and "body")

  for _, part in ipairs(PARTS) do
    local given, at = route[part.name], place .. "." .. part.name
    if given ~= nil then
      local form = part.declare(at, given, pattern)
      table.insert(inputs, input_of(part, form, at, unknown == "ignore"))
      declared[part.name] = form
    elseif part.name == empty_part then
      table.insert(inputs, input_of(part, types.read_record(at, {}), at, false))
    end
  end

  if inputs[1] then handler = checking_request(handler, inputs) end
  return handler, next(declared) and declared
end
