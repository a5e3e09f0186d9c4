-- Generates the OpenAPI 3.0 description of an app, which a node serves at /v1/openapi.json. None of
-- the app's code is run. The arguments of this chunk include:
--   about       the chunk of about.lua
--   declaration the chunk of sandbox/declaration.lua
--   app         the result of about.lua for fsm.lua
--   files       the app's source, by path
--   api         the report of worker/load.lua, or nil
--   errors      a list of { code, status, help }
local object, null, about, declaration, hash, app, files, api, errors = ...
local names_of = declaration().names_of
api = api or { routes = {} }

-- The methods that OpenAPI knows, and whether it lets a request have a body.
local METHODS = {
  get = false,
  head = false,
  options = false,
  trace = false,
  delete = false,
  patch = true,
  post = true,
  put = true,
}
local ANY, STRING = object(), { type = "string" }
local ANY_CONTENT = { ["*/*"] = { schema = ANY } }
local ROWS = { type = "array", items = { type = "object", additionalProperties = true } }
local TAGGED_BYTES = { ["$ref"] = "#/components/schemas/Bytes" }

-- ---- schemas: each is made from a type in its normal form ----

local JSON_TYPES = { bytes = "string", list = "array", map = "object", record = "object" }
local BOUNDS = {
  bytes = { "x-min-bytes", "x-max-bytes" }, -- JSON Schema can only count characters.
  integer = { "minimum", "maximum" },
  number = { "minimum", "maximum" },
  string = { "minLength", "maxLength" },
  list = { "minItems", "maxItems" },
  map = { "minProperties", "maxProperties" },
}

local function may_be_omitted(declared) return declared.optional or declared.default ~= nil end

local function without_repeats(values)
  local list, seen = {}, {}
  for _, value in ipairs(values) do
    if not seen[value] then table.insert(list, value) end
    seen[value] = true
  end
  return list
end

local function add_bounds(schema, declared)
  local bounds = BOUNDS[declared.type]
  if bounds then
    schema[bounds[1]], schema[bounds[2]] = declared.min, declared.max
  end
  schema.enum = declared.one_of and without_repeats(declared.one_of)
  if declared.type == "string" and not schema.enum then schema.pattern = "^[^\\x00]*$" end
end

-- In OpenAPI 3.0, `nullable` needs a `type`, and an `enum` must also list null.
local function allow_null(schema)
  schema.nullable = schema.type and true
  if schema.enum then table.insert(schema.enum, null) end
end

local schema_of

local function add_fields(schema, record, how)
  local required = {}
  schema.properties = object()
  for _, name in ipairs(names_of(record.fields)) do
    local field = record.fields[name]
    schema.properties[name] = schema_of(field, how, record.patch)
    required[#required + 1] = not (record.patch or may_be_omitted(field)) and name or nil
  end
  schema.required = required[1] and required
  if not how.is_result then schema.additionalProperties = how.ignores_unknown or false end
end

-- `how` says where the value is, with these optional fields:
--   is_result        Results are not checked against their bounds, so none are promised.
--   is_text          The value is in a URL or a form, which have neither null nor tagged bytes.
--   ignores_unknown  Records may have undeclared fields.
--   bytes_format     The format of bytes in such text.
function schema_of(declared, how, is_in_patch)
  local schema, kind = object(), declared.type
  schema.type = kind ~= "any" and (JSON_TYPES[kind] or kind) or nil
  schema.format = kind == "integer" and "int64" or nil
  if not how.is_result then add_bounds(schema, declared) end
  if kind == "record" then add_fields(schema, declared, how) end
  if kind == "list" then schema.items = schema_of(declared.items, how) end
  if kind == "map" then schema.additionalProperties = schema_of(declared.items, how) end
  local default = nil
  if not (is_in_patch or how.is_result) then default = declared.default end
  if not how.is_text and (declared.optional or default ~= nil) then allow_null(schema) end
  if kind == "bytes" and how.is_text then
    schema.format = how.bytes_format
  elseif kind == "bytes" then
    local min, max = table.unpack(BOUNDS.bytes)
    local text = { type = "string", nullable = schema.nullable, enum = schema.enum }
    schema = { anyOf = { text, TAGGED_BYTES }, [min] = schema[min], [max] = schema[max] }
  end
  schema.default = default
  -- An empty Lua table would be encoded as a list.
  if default and JSON_TYPES[kind] == "object" then object(default) end
  return schema
end

local RESULT = { is_result = true }

-- ---- operations ----

local function parameter(location, name, description, schema)
  return {
    ["in"] = location,
    name = name,
    description = description,
    schema = schema or STRING,
    required = location == "path" or nil,
  }
end

local PARAMETERS = {
  key = parameter(
    "header",
    "Idempotency-Key",
    "Repeats with this key are applied once, and get the first reply."
  ),
  timeout = parameter(
    "query",
    "timeout",
    "Seconds to wait for the outcome.",
    { type = "number" }
  ),
  consistency = parameter(
    "query",
    "consistency",
    "With stale, the node answers alone and may be out of date.",
    { type = "string", enum = { "linearizable", "lease", "stale" } }
  ),
  wait = parameter(
    "query",
    "wait",
    "Wait this long for a change, as in 30s. The answer is then "
      .. "{changed, index, tag}, with result or error if changed is true."
  ),
  after = parameter("query", "after", "With wait: the tag of the last answer."),
}

local function shared(name) return { ["$ref"] = "#/components/parameters/" .. name } end

local keyed = api.keyed or {} -- from api.require_key; [""] is for all commands
local function key_parameter(required)
  if not required then return shared "key" end
  local key = parameter("header", PARAMETERS.key.name, PARAMETERS.key.description)
  key.required = true
  return key
end

local function json(schema) return { ["application/json"] = { schema = schema } } end
local function json_body(schema)
  return { content = json(schema), required = schema.required and true }
end
local function escaped(text)
  return (text:gsub("[^%w._~-]", function(c) return ("%%%02X"):format(c:byte()) end))
end

local paths, taken = object(), {}

-- Code generators turn an id into a function name, so ids must differ in more than case and
-- punctuation.
local function unique_id(name)
  local id, plain = name:gsub("%W+", "_"), name:lower():gsub("%W", "")
  local number = 1
  while taken[number == 1 and plain or plain .. number] do
    number = number + 1
  end
  taken[number == 1 and plain or plain .. number] = true
  return number == 1 and id or id .. "_" .. number
end

-- Adds an operation, and returns it. `rule` is its access rule.
local function add(method, path, tag, name, comment, rule)
  if type(rule) == "string" then rule = { role = rule } end
  if not utf8.len(comment) then comment = comment:gsub("[\128-\255]", "?") end
  paths[path] = paths[path] or {}
  paths[path][method] = {
    operationId = unique_id(name),
    tags = { tag },
    description = comment ~= "" and comment or nil,
    ["x-role"] = rule.role,
    ["x-callers"] = rule.callers,
    security = rule.role == "public" and { ANY, { token = {} } } or nil,
  }
  return paths[path][method]
end

-- Queries are described with POST, too: JSON keeps the types of arguments, and a URL does not.
local function add_call(kind, tag, name, parameters)
  local declared, path = app.declare[name] or {}, ("/v1/%s/%s"):format(kind, escaped(name))
  local operation = add("post", path, tag, name, app.about[kind][name], app.access[tag][name])
  local result = declared.result and schema_of(declared.result, RESULT)
    or kind == "query" and app.sql and app.sql.queries[name] and ROWS
    or ANY
  local fields = declared.arguments
  local arguments = fields and { type = "record", fields = fields, patch = declared.patch }
  operation.parameters = parameters
  operation.requestBody = json_body(arguments and schema_of(arguments, {}) or ANY)
  operation.responses = {
    ["200"] = { description = "The result.", content = json(result) },
    default = { ["$ref"] = "#/components/responses/Failure" },
  }
end

-- OpenAPI forbids two paths that differ only in the names of their parameters, so the names in the
-- first such path are used for all of them.
local templates = {}
local function template_of(path)
  local template = path:gsub(
    "[^/]+",
    function(part) return part:find "^[:*]" and "{" .. part:sub(2) .. "}" or escaped(part) end
  )
  local shape = template:gsub("%b{}", "{}")
  templates[shape] = templates[shape] or template
  return templates[shape]
end

-- In the next three functions, `route` is the route's declaration, from routes/checks.lua.
local function route_parameters(pattern, template, route)
  local parameters, next_name = {}, pattern:gmatch "/[:*]([%w_]+)"
  for name in template:gmatch "{(.-)}" do
    local declared = route.params and route.params.fields[next_name()]
    local schema = declared and schema_of(declared, { is_text = true })
    table.insert(parameters, parameter("path", name, nil, schema))
  end
  for _, name in ipairs(names_of(route.query and route.query.fields or {})) do
    local declared = route.query.fields[name]
    local schema = schema_of(declared, { is_text = true }, route.query.patch)
    table.insert(parameters, parameter("query", name, nil, schema))
    parameters[#parameters].required = not (route.query.patch or may_be_omitted(declared))
      or nil
  end
  return parameters
end

local function route_body(route)
  local body, how =
    route.body or route.multipart, { ignores_unknown = route.unknown == "ignore" }
  if not body then return { content = ANY_CONTENT } end
  how.is_text = route.multipart or body.type == "string" or body.type == "bytes"
  how.bytes_format = "binary"
  local schema = schema_of(body, how)
  local media_type = route.multipart and "multipart/form-data"
    or body.type == "string" and "text/plain"
    or body.type == "bytes" and "application/octet-stream"
    or "application/json"
  -- An empty body stands for an empty record or an empty string.
  local is_needed = body.type ~= "record" and not how.is_text or schema.required or body.min
  return {
    content = { [media_type] = { schema = schema } },
    required = (route.multipart or is_needed and not may_be_omitted(body)) and true or nil,
  }
end

-- A handler can return any response, so only a declared status or result has a known form.
local function route_responses(route)
  local content = route.result and json(schema_of(route.result, RESULT)) or ANY_CONTENT
  local is_empty = route.status == 204 or route.status == 205
  local success = { description = "Success.", content = not is_empty and content or nil }
  local other = api.formats_errors and "Any other response."
    or "Any other response. An error that is raised has the schema Failure."
  local responses = { default = { description = other, content = ANY_CONTENT } }
  responses[tostring(route.status or 200)] = success
  if not route.status then responses["2XX"] = success end
  return responses
end

local function without_names(pattern)
  return (pattern:gsub(" +", " "):gsub("(/[:*])[^/]*", "%1"))
end

-- `/p/*rest` has the same template as `/p/:id`, and the latter gets the requests that it describes.
local function is_shadowed(pattern)
  local prefix = without_names(pattern):match "^(.*/)%*$"
  for other in pairs(prefix and api.routes or {}) do
    if without_names(other) == prefix .. ":" then return true end
  end
  return false
end

local omitted = {} -- the patterns of the routes that OpenAPI cannot describe

local function add_route(pattern, comment)
  local method, path = pattern:match "^(%u+) +(.*)$"
  local role, route = app.access.routes[pattern], (api.route_types or {})[pattern] or {}
  if not role then return end
  local has_body = METHODS[method:lower()]
  local loses_body = not has_body and (route.body or route.multipart)
  if has_body == nil or loses_body or is_shadowed(pattern) then
    return table.insert(omitted, "`" .. pattern .. "`")
  end
  method, path = method:lower(), template_of(path)
  local name = method .. (path == "/" and "/root" or path:gsub("{(.-)}", "by_%1"))
  local operation = add(method, path, "routes", name, comment, role)
  operation.parameters = route_parameters(pattern, path, route)
  if method ~= "get" and method ~= "head" then
    table.insert(operation.parameters, key_parameter(keyed[pattern]))
  end
  operation.requestBody = has_body and route_body(route) or nil
  operation.responses = route_responses(route)
end

-- Returns the line at which a route's table begins, if the file has it as `["PATTERN"] = {`.
local function line_of_table(file, pattern)
  local text = files[file] or ""
  local at = text:find(('["%s"] = {'):format(pattern), 1, true)
  return at and select(2, text:sub(1, at):gsub("\n", "")) + 1
end

-- A route's description is the comment above its table, or else the one above its handler.
local function add_routes()
  local patterns = names_of(api.routes)
  local function comments(find)
    return about(find, object, files)({ commands = {}, queries = patterns }, {}).about.query
  end
  local of_handlers = comments(
    function(_, pattern) return table.unpack(api.routes[pattern]) end
  )
  local of_tables = comments(function(_, pattern)
    local file = api.routes[pattern][1]
    local line = line_of_table(file, pattern) or 1
    return file, line, line
  end)
  for _, pattern in ipairs(patterns) do
    add_route(pattern, of_tables[pattern] ~= "" and of_tables[pattern] or of_handlers[pattern])
  end
end

local function failure_schema()
  local lines = { "A code of the app, or one of these:", "" }
  for _, row in ipairs(errors) do
    if row[2] ~= 200 then lines[#lines + 1] = ("- `%s` (%d): %s"):format(table.unpack(row)) end
  end
  local code = { type = "string", description = table.concat(lines, "\n") }
  return {
    type = "object",
    required = { "error" },
    properties = {
      error = {
        type = "object",
        required = { "code" },
        properties = { code = code, message = STRING },
        additionalProperties = true,
      },
    },
  }
end

for _, name in ipairs(app.commands) do
  add_call(
    "command",
    "commands",
    name,
    { key_parameter(keyed[name] or keyed[""]), shared "timeout" }
  )
end
for _, name in ipairs(app.queries) do
  add_call(
    "query",
    "queries",
    name,
    { shared "consistency", shared "timeout", shared "wait", shared "after" }
  )
end
add_routes()

local summary = "Every node of the cluster takes every request."
if omitted[1] then
  summary = ("%s OpenAPI cannot describe these routes: %s."):format(
    summary,
    table.concat(omitted, ", ")
  )
end

return {
  openapi = "3.0.3",
  info = {
    title = "Moonclave app",
    version = hash,
    description = summary,
  },
  paths = paths,
  security = { { token = {} }, ANY },
  components = {
    parameters = PARAMETERS,
    schemas = {
      Failure = failure_schema(),
      Bytes = {
        description = "Bytes that need not be UTF-8, in base64.",
        type = "object",
        required = { "$bytes" },
        properties = { ["$bytes"] = { type = "string", format = "byte" } },
        additionalProperties = false,
      },
    },
    responses = {
      Failure = {
        content = json { ["$ref"] = "#/components/schemas/Failure" },
        description = "429, 503: this attempt was not applied; retry. 504: perhaps applied, "
          .. "whatever the code; retry with the same Idempotency-Key. Once a route's command may "
          .. "have been applied, an error with the status 429, 503 or 507 becomes a 504.",
      },
    },
    securitySchemes = {
      token = {
        type = "http",
        scheme = "bearer",
        description = "From `moonclave token`, if the cluster has a secret. "
          .. "An operation needs its x-role or above. If it has x-callers, the token must also "
          .. "have one of those names, or the role admin.",
      },
    },
  },
}
