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

-- The methods that OpenAPI knows, and whether a request may have a body.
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
local SCHEMAS = {
  any = ANY,
  string = STRING,
  bytes = STRING,
  map = { type = "object" },
  boolean = { type = "boolean" },
  number = { type = "number" },
  integer = { type = "integer", format = "int64" },
  list = { type = "array" },
}
local ROWS = { type = "array", items = { type = "object", additionalProperties = true } }
local BOUNDS = { string = { "minLength", "maxLength" }, list = { "minItems", "maxItems" } }

-- In OpenAPI 3.0, `nullable` needs a `type`, and an `enum` must also list null.
local function or_null(schema)
  if not schema.type then return ANY end
  if schema.enum and not schema.nullable then
    schema.enum = table.move(schema.enum, 1, #schema.enum, 1, {})
    table.insert(schema.enum, null)
  end
  schema.nullable = true
  return schema
end

-- Returns the schema for a declaration in its normal form (sandbox/types.lua).
local function schema_of(declared)
  local schema, bounds = object(), BOUNDS[declared.type] or { "minimum", "maximum" }
  if declared.fields then
    local required = {}
    schema.type, schema.properties, schema.additionalProperties = "object", object(), false
    for name, field in pairs(declared.fields) do
      schema.properties[name] = schema_of(field)
      if not (declared.patch or field.optional or field.default ~= nil) then
        required[#required + 1] = name
      end
    end
    table.sort(required)
    schema.required = required[1] and required
  else
    for key, value in pairs(SCHEMAS[declared.type]) do
      schema[key] = value
    end
  end
  schema[bounds[1]], schema[bounds[2]] = declared.min, declared.max
  schema.enum, schema.items =
    declared.one_of, declared.type == "list" and schema_of(declared.items) or nil
  schema.default = declared.default
  -- An empty Lua table would be encoded as a list.
  if declared.fields and declared.default then object(declared.default) end
  return declared.optional and or_null(schema) or schema
end

-- Returns the schema for an entry of api.results, or a part of one. A value that is not required
-- may be null, and a table may have more fields than it declares.
local function result_schema(declared, is_item)
  local schema = schema_of(declared)
  if declared.type == "list" then schema.items = result_schema(declared.items, true) end
  if declared.fields then schema.additionalProperties = nil end
  for name, field in pairs(declared.fields or {}) do
    schema.properties[name] = result_schema(field)
  end
  return (is_item or not declared.optional) and schema or or_null(schema)
end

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
  timeout = parameter("query", "timeout", "Seconds to wait for the outcome.", SCHEMAS.number),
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

-- Adds an operation, and returns it. `rule` is its rule of api.access.
local function add(method, path, tag, name, comment, rule, result)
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
    responses = {
      ["200"] = { description = "The result.", content = result },
      default = { ["$ref"] = "#/components/responses/Failure" },
    },
  }
  return paths[path][method]
end

-- Queries are described with POST, too: JSON keeps the types of arguments, and a URL does not.
local function add_call(kind, tag, name, parameters)
  local declared, properties = (app.declare[name] or {}).arguments, object()
  for _, field in ipairs(app.arguments[kind][name]) do
    properties[field] = ANY
  end
  local role = app.access[tag][name]
  if role == "internal" then return end
  local path = ("/v1/%s/%s"):format(kind, escaped(name))
  local result = app.sql and app.sql.queries[name] and ROWS or ANY
  if api.results and api.results[name] then result = result_schema(api.results[name]) end
  local operation = add("post", path, tag, name, app.about[kind][name], role, json(result))
  local schema = declared and schema_of { fields = declared }
    or next(properties) and {
      type = "object",
      properties = properties,
      additionalProperties = true,
    }
    or ANY
  operation.parameters = parameters
  operation.requestBody = json_body(schema)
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

-- Returns the parameters in the path and the query string. `types` has the route's declarations.
local function route_parameters(pattern, template, types, query)
  local parameters, next_name = {}, pattern:gmatch "/[:*]([%w_]+)"
  for name in template:gmatch "{(.-)}" do
    local schema = types.params and schema_of(types.params.fields[next_name()])
    table.insert(parameters, parameter("path", name, nil, schema))
  end
  for _, name in ipairs(types.query and names_of(types.query.fields) or query) do
    local declared = types.query and types.query.fields[name] or STRING
    table.insert(parameters, parameter("query", name, nil, schema_of(declared)))
    parameters[#parameters].required = types.query
        and not declared.optional
        and declared.default == nil
      or nil
  end
  return parameters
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

-- `query` and `request` list the fields of request.query and of request that the handler reads.
local function add_route(pattern, comment, query, request)
  local method, path = pattern:match "^(%u+) +(.*)$"
  local role, types = app.access.routes[pattern], (api.route_types or {})[pattern] or {}
  if not role then return end
  if METHODS[method:lower()] == nil or is_shadowed(pattern) then
    return table.insert(omitted, "`" .. pattern .. "`")
  end
  method, path = method:lower(), template_of(path)
  local reads = method == "get" or method == "head"
  local name = method .. (path == "/" and "/root" or path:gsub("{(.-)}", "by_%1"))
  local result = types.result and json(result_schema(types.result)) or ANY_CONTENT
  local operation = add(method, path, "routes", name, comment, role, result)
  -- Otherwise a status such as 201 would be described as a failure.
  if types.result then operation.responses["2XX"] = operation.responses["200"] end
  if api.formats_errors then
    operation.responses.default = { description = "An error.", content = ANY_CONTENT }
  end
  local parameters = route_parameters(pattern, path, types, query)
  if not reads then parameters[#parameters + 1] = key_parameter(keyed[pattern]) end
  operation.parameters = parameters
  operation.requestBody = types.body and json_body(schema_of(types.body))
  if types.body or not METHODS[method] then return end
  operation.requestBody = { content = json(ANY) }
  for _, field in ipairs(request) do
    if field == "body" then
      operation.requestBody.content = { ["text/plain"] = { schema = STRING } }
    end
  end
end

-- Returns the line at which a route's table begins, if the file has it as `["PATTERN"] = {`.
local function line_of_table(file, pattern)
  local text = files[file] or ""
  local at = text:find(('["%s"] = {'):format(pattern), 1, true)
  return at and select(2, text:sub(1, at):gsub("\n", "")) + 1
end

local function add_routes()
  local patterns = names_of(api.routes)
  -- about.lua reads each handler twice: as a command for `request.NAME`, as a query for
  -- `request.query.NAME`.
  local function find(list, pattern)
    local file, first, last, name = table.unpack(api.routes[pattern])
    return file,
      first,
      last,
      name and name:match "^[%w_]+" .. (list == "queries" and "%.query" or "")
  end
  local found = about(find, object, files)({ commands = patterns, queries = patterns }, {})
  local function find_table(_, pattern)
    local file = api.routes[pattern][1]
    local line = line_of_table(file, pattern) or 1
    return file, line, line
  end
  local tables = about(find_table, object, files)({ commands = {}, queries = patterns }, {})
  for _, pattern in ipairs(patterns) do
    local comment = tables.about.query[pattern]
    add_route(
      pattern,
      comment ~= "" and comment or found.about.query[pattern],
      found.arguments.query[pattern],
      found.arguments.command[pattern]
    )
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
    schemas = { Failure = failure_schema() },
    responses = {
      Failure = {
        content = json { ["$ref"] = "#/components/schemas/Failure" },
        description = "429, 503: not applied; retry. 504: perhaps applied; retry with the same "
          .. "Idempotency-Key.",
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
