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
local SCHEMAS = "#/components/schemas/"
local TAGGED_BYTES = { ["$ref"] = SCHEMAS .. "Bytes" }

-- ---- names: code generators turn them into the names of functions and types ----

local function hex_of(character) return ("%02X"):format(character:byte()) end
local function in_ascii(name) return (name:gsub("[\128-\255]", hex_of)) end
local function folded(name) return (name:lower():gsub("%W", "")) end

-- Returns six hexadecimal digits of the text's FNV-1a hash.
local function short_hash(text)
  local value = 0x811c9dc5
  for i = 1, #text do
    value = (value ~ text:byte(i)) * 0x01000193 & 0xffffffff
  end
  return ("%06x"):format((value ~ value >> 24) & 0xffffff)
end

-- Makes the `name` of each item differ from the others in more than case and punctuation. All items
-- that share a name get a suffix: their `hint`, if they have one, and then a hash of their unique
-- `identity`. With a counter instead, a new item could take over the name of an old one.
local function make_distinct(items)
  repeat
    local counts, is_distinct = {}, true
    for _, item in ipairs(items) do
      counts[folded(item.name)] = (counts[folded(item.name)] or 0) + 1
    end
    for _, item in ipairs(items) do
      if counts[folded(item.name)] > 1 then
        item.name = item.name .. "_" .. (item.hint or short_hash(item.name .. item.identity))
        item.hint, is_distinct = nil, false
      end
    end
  until is_distinct
end

local function capitalized(words)
  return (in_ascii(words):gsub("%f[%w]%l", string.upper):gsub("%W", ""))
end

-- A place is an operation, or a value in its request or response. It has the `name` that a record
-- would get there, such as PlaceCommandArgsItemsItem, and an `identity` that no other place has.
local function place_in(outer, word)
  return {
    name = outer.name .. capitalized(word),
    identity = ("%s %q"):format(outer.identity, word),
  }
end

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

local function required_names(record)
  local required = {}
  for _, name in ipairs(record.patch and {} or names_of(record.fields)) do
    if not may_be_omitted(record.fields[name]) then table.insert(required, name) end
  end
  return required[1] and required
end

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
local records = {} -- the places of the records, each with its `schema` and the `reference` to it

-- Returns a reference to a new schema for the record, because generators for Go and Python only
-- make types for named schemas. The reference is empty until named_schemas chooses the names.
local function add_record(record, how, place)
  local schema = { type = "object", properties = object(), required = required_names(record) }
  for _, name in ipairs(names_of(record.fields)) do
    schema.properties[name] =
      schema_of(record.fields[name], how, place_in(place, name), record.patch)
  end
  if not how.is_result then schema.additionalProperties = how.ignores_unknown or false end
  place.schema, place.reference = schema, {}
  table.insert(records, place)
  return place.reference
end

-- `how` says where the value is, with these optional fields:
--   is_result        Results are not checked against their bounds, so none are promised.
--   is_text          The value is in a URL or a form, which have neither null nor tagged bytes.
--   ignores_unknown  Records may have undeclared fields.
--   bytes_format     The format of bytes in such text.
-- Parameters cannot hold records, and need no `place`.
function schema_of(declared, how, place, is_in_patch)
  local schema, kind = object(), declared.type
  schema.type = kind ~= "any" and (JSON_TYPES[kind] or kind) or nil
  schema.format = kind == "integer" and "int64" or nil
  if not how.is_result then add_bounds(schema, declared) end

  local items = declared.items
    and schema_of(declared.items, how, place and place_in(place, "item"))
  schema[kind == "list" and "items" or "additionalProperties"] = items

  local default = nil
  if not (is_in_patch or how.is_result) then default = declared.default end
  if not how.is_text and (declared.optional or default ~= nil) then allow_null(schema) end

  if kind == "bytes" and how.is_text then
    schema.format = how.bytes_format
  elseif kind == "bytes" then
    local min, max = table.unpack(BOUNDS.bytes)
    local text = { type = "string", nullable = schema.nullable, enum = schema.enum }
    schema = { anyOf = { text, TAGGED_BYTES }, [min] = schema[min], [max] = schema[max] }
  elseif kind == "record" then
    -- `nullable` has no effect beside a reference, and the generators for Go and Python of Redocly
    -- CLI 2.77.0 make no type for a named schema that is nullable itself.
    local reference = add_record(declared, how, place)
    if not schema.nullable then return reference end
    schema = { anyOf = { reference, { enum = { null } } } }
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
local function escaped(text)
  return (text:gsub("[^%w._~-]", function(c) return ("%%%02X"):format(c:byte()) end))
end

local paths, ids = object(), {}
local TAGS = { command = "commands", query = "queries", route = "routes" }

-- Returns the words for a route's names, such as "get/seats/by_id". They come from the pattern,
-- because the route's template may have the parameters of another route.
local function words_of(pattern)
  local method, path = pattern:match "^(%u+) +(.*)$"
  return method:lower() .. (path == "/" and "/root" or path:gsub("/[:*]", "/by_"))
end

-- Adds a command, query or route, and returns its operation and its place. A route's `name` is its
-- pattern. `rule` is the access rule. The operation gets its id when all operations are known.
local function add(method, path, kind, name, comment, rule)
  if type(rule) == "string" then rule = { role = rule } end
  if not utf8.len(comment) then comment = comment:gsub("[\128-\255]", "?") end
  local operation = {
    tags = { TAGS[kind] },
    description = comment ~= "" and comment or nil,
    ["x-role"] = rule.role,
    ["x-callers"] = rule.callers,
    security = rule.role == "public" and { ANY, { token = {} } } or nil,
  }
  paths[path] = paths[path] or {}
  paths[path][method] = operation
  local words = kind == "route" and words_of(name) or name
  local id, identity = in_ascii(words):gsub("%W+", "_"), ("%s %q"):format(kind, name)
  table.insert(ids, { name = id, hint = kind, identity = identity, operation = operation })
  local type_name = capitalized(words .. " " .. kind):gsub("^%d", "N%0")
  return operation, { name = type_name, identity = identity }
end

-- Queries are described with POST, too: JSON keeps the types of arguments, and a URL does not.
local function add_call(kind, name, parameters)
  local declared, path = app.declare[name] or {}, ("/v1/%s/%s"):format(kind, escaped(name))
  local operation, place =
    add("post", path, kind, name, app.about[kind][name], app.access[TAGS[kind]][name])
  local result = declared.result
      and schema_of(declared.result, RESULT, place_in(place, "result"))
    or kind == "query" and app.sql and app.sql.queries[name] and ROWS
    or ANY

  local fields = declared.arguments
  local arguments = fields and { type = "record", fields = fields, patch = declared.patch }
  operation.parameters = parameters
  operation.requestBody = {
    content = json(arguments and schema_of(arguments, {}, place_in(place, "args")) or ANY),
    required = arguments and required_names(arguments) and true,
  }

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
    local schema = schema_of(declared, { is_text = true }, nil, route.query.patch)
    table.insert(parameters, parameter("query", name, nil, schema))
    parameters[#parameters].required = not (route.query.patch or may_be_omitted(declared))
      or nil
  end
  return parameters
end

local function route_body(route, place)
  local body, how =
    route.body or route.multipart, { ignores_unknown = route.unknown == "ignore" }
  if not body then return { content = ANY_CONTENT } end

  how.is_text = route.multipart or body.type == "string" or body.type == "bytes"
  how.bytes_format = "binary"
  local schema = schema_of(body, how, place_in(place, "body"))
  local media_type = route.multipart and "multipart/form-data"
    or body.type == "string" and "text/plain"
    or body.type == "bytes" and "application/octet-stream"
    or "application/json"

  -- An empty body stands for an empty record or an empty string.
  local is_needed = body.type ~= "record" and not how.is_text
    or body.fields and required_names(body)
    or body.min
  return {
    content = { [media_type] = { schema = schema } },
    required = (route.multipart or is_needed and not may_be_omitted(body)) and true or nil,
  }
end

-- A handler can return any response, so only a declared status or result has a known form.
-- Otherwise JSON is listed beside all other media types, or generated clients discard the body.
local function route_responses(route, method, place)
  local is_empty = route.status == 204 or route.status == 205 or method == "head"
  local result = not is_empty and route.result
  local content = json(result and schema_of(result, RESULT, place_in(place, "result")) or ANY)
  if not result then content["*/*"] = { schema = ANY } end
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
  local operation, place = add(method, path, "route", pattern, comment, role)
  operation.parameters = route_parameters(pattern, path, route)
  if method ~= "get" and method ~= "head" then
    table.insert(operation.parameters, key_parameter(keyed[pattern]))
  end
  operation.requestBody = has_body and route_body(route, place) or nil
  operation.responses = route_responses(route, method, place)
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

local function error_schema()
  local lines = { "A code of the app, or one of these:", "" }
  for _, row in ipairs(errors) do
    if row[2] ~= 200 then lines[#lines + 1] = ("- `%s` (%d): %s"):format(table.unpack(row)) end
  end
  local code = { type = "string", description = table.concat(lines, "\n") }
  return {
    type = "object",
    required = { "code" },
    properties = { code = code, message = STRING },
    additionalProperties = true,
  }
end

-- Returns all named schemas, and completes the references to the records. A record's name always
-- contains Command, Query or Route, so it differs from the fixed names.
local function named_schemas()
  local schemas = {
    Failure = {
      type = "object",
      required = { "error" },
      properties = { error = { ["$ref"] = SCHEMAS .. "FailureError" } },
    },
    FailureError = error_schema(),
    Bytes = {
      description = "Bytes that need not be UTF-8, in base64.",
      type = "object",
      required = { "$bytes" },
      properties = { ["$bytes"] = { type = "string", format = "byte" } },
      additionalProperties = false,
    },
  }

  make_distinct(records)
  for _, record in ipairs(records) do
    schemas[record.name], record.reference["$ref"] = record.schema, SCHEMAS .. record.name
  end
  return schemas
end

for _, name in ipairs(app.commands) do
  add_call("command", name, { key_parameter(keyed[name] or keyed[""]), shared "timeout" })
end
-- `wait` is not offered, because the response to a long poll has another form than the result.
for _, name in ipairs(app.queries) do
  add_call("query", name, { shared "consistency", shared "timeout" })
end
add_routes()
make_distinct(ids)
for _, id in ipairs(ids) do
  id.operation.operationId = id.name
end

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
    schemas = named_schemas(),
    responses = {
      Failure = {
        content = json { ["$ref"] = SCHEMAS .. "Failure" },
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
