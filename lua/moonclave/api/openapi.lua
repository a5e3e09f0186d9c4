-- Makes the OpenAPI 3.0 description of an app, which a node serves at /v1/openapi.json. None of the app's code is run.
--   about: the chunk of about.lua; app: its result for fsm.lua; files: the app's source, by path
--   api: what api/load.lua reports, or nil; errors: { { code, status, help } ... }
--   dispatches: the set of the names that run other commands, and so need the highest role in api.access
local object, about, hash, app, files, api, errors, dispatches = ...
api = api or { commands = {}, routes = {} }

local RANKS = { read = 1, write = 2, operate = 3, admin = 4 }
-- The methods that OpenAPI knows, and whether a request may have a body.
local METHODS = { get = false, head = false, options = false, trace = false, delete = false, patch = true, post = true,
  put = true }
local ANY, STRING = object(), { type = "string" }
local SCHEMAS = { any = ANY, string = STRING, boolean = { type = "boolean" }, number = { type = "number" },
  integer = { type = "integer", format = "int64" },
  table = { oneOf = { { type = "object", additionalProperties = true }, { type = "array", items = ANY } } } }

local function parameter(location, name, description, schema)
  return { ["in"] = location, name = name, description = description, schema = schema or STRING,
    required = location == "path" or nil }
end

local PARAMETERS = {
  key = parameter("header", "Idempotency-Key", "Repeats with this key are done once, and get the first reply."),
  timeout = parameter("query", "timeout", "Seconds to wait for the outcome.", SCHEMAS.number),
  consistency = parameter("query", "consistency", "With stale, the node answers alone and may be out of date.",
    { type = "string", enum = { "linearizable", "lease", "stale" } }),
  wait = parameter("query", "wait", "Wait this long for a change, as in 30s. The answer is then "
    .. "{changed, index, tag}, with result or error if changed is true."),
  after = parameter("query", "after", "With wait: the tag of the last answer."),
}

local function shared(name) return { ["$ref"] = "#/components/parameters/" .. name } end
local function json(schema) return { ["application/json"] = { schema = schema } } end
local function escaped(text) return (text:gsub("[^%w._~-]", function(c) return ("%%%02X"):format(c:byte()) end)) end

local paths, taken = object(), {}

-- Generators turn an id into a function name, so ids must differ in more than case and punctuation.
local function unique_id(name)
  local id, plain = name:gsub("%W+", "_"), name:lower():gsub("%W", "")
  local number = 1
  while taken[number == 1 and plain or plain .. number] do number = number + 1 end
  taken[number == 1 and plain or plain .. number] = true
  return number == 1 and id or id .. "_" .. number
end

-- Adds an operation, and returns it. Without a role, it is public.
local function add(method, path, tag, name, comment, role, result)
  if not utf8.len(comment) then comment = comment:gsub("[\128-\255]", "?") end
  paths[path] = paths[path] or {}
  paths[path][method] = {
    operationId = unique_id(name), tags = { tag }, description = comment ~= "" and comment or nil, ["x-role"] = role,
    security = not role and { ANY, { token = {} } } or nil,
    responses = {
      ["200"] = { description = "The result.", content = result },
      default = { ["$ref"] = "#/components/responses/Failure" },
    },
  }
  return paths[path][method]
end

-- Queries are described with POST, too: JSON keeps the types of arguments, and a URL does not.
local function add_call(kind, tag, name, role, parameters)
  local declared, properties = app.types[name], object()
  for _, field in ipairs(app.arguments[kind][name]) do
    properties[field] = SCHEMAS[declared and declared[field] or "any"]
  end
  for _, raised in pairs(dispatches[name] and api.commands or { api.commands[name], api.commands[""] }) do
    if RANKS[raised] > RANKS[role] then role = raised end
  end
  local path = ("/v1/%s/%s"):format(kind, escaped(name))
  local operation = add("post", path, tag, name, app.about[kind][name], role, json(ANY))
  local schema = { type = "object", properties = properties, additionalProperties = not declared }
  operation.parameters = parameters
  operation.requestBody = { content = json((declared or next(properties)) and schema or ANY) }
end

-- OpenAPI forbids two paths that differ only in the names of their parameters: the first names are used for both.
local templates = {}
local function template_of(path)
  local template = path:gsub("[^/]+", function(part)
    return part:find "^[:*]" and "{" .. part:sub(2) .. "}" or escaped(part)
  end)
  local shape = template:gsub("%b{}", "{}")
  templates[shape] = templates[shape] or template
  return templates[shape]
end

-- `query` and `request` are the fields that the handler reads of request.query, and of request.
local function add_route(pattern, comment, query, request)
  local method, path = pattern:match "^(%u+) +(.*)$"
  method, path = method:lower(), template_of(path)
  if METHODS[method] == nil then return end
  local reads, parameters = method == "get" or method == "head", {}
  local name = method .. (path == "/" and "/root" or path:gsub("{(.-)}", "by_%1"))
  local role = not api.public and (reads and "read" or "write") or nil
  local operation = add(method, path, "routes", name, comment, role, { ["*/*"] = { schema = ANY } })
  for field in path:gmatch "{(.-)}" do parameters[#parameters + 1] = parameter("path", field) end
  for _, field in ipairs(query) do parameters[#parameters + 1] = parameter("query", field) end
  if not reads then parameters[#parameters + 1] = shared "key" end
  operation.parameters = parameters
  if not METHODS[method] then return end
  operation.requestBody = { content = json(ANY) }
  for _, field in ipairs(request) do
    if field == "body" then operation.requestBody.content = { ["text/plain"] = { schema = STRING } } end
  end
end

local function add_routes()
  local patterns = {}
  for pattern in pairs(api.routes) do patterns[#patterns + 1] = pattern end
  table.sort(patterns)
  -- about.lua reads each handler twice: as a command for `request.NAME`, as a query for `request.query.NAME`.
  local function find(list, pattern)
    local file, first, last, name = table.unpack(api.routes[pattern])
    return files[file], first, last, name and name:match "^[%w_]+" .. (list == "queries" and "%.query" or "")
  end
  local found = about(find, object)({ commands = patterns, queries = patterns }, {})
  for _, pattern in ipairs(patterns) do
    add_route(pattern, found.about.query[pattern], found.arguments.query[pattern], found.arguments.command[pattern])
  end
end

local function failure_schema()
  local lines = { "A code of the app, or one of these:", "" }
  for _, row in ipairs(errors) do
    if row[2] ~= 200 then lines[#lines + 1] = ("- `%s` (%d): %s"):format(table.unpack(row)) end
  end
  local code = { type = "string", description = table.concat(lines, "\n") }
  return { type = "object", required = { "error" }, properties = { error = {
    type = "object", required = { "code" }, properties = { code = code, message = STRING }, additionalProperties = true,
  } } }
end

for _, name in ipairs(app.commands) do
  add_call("command", "commands", name, "write", { shared "key", shared "timeout" })
end
for _, name in ipairs(app.queries) do
  add_call("query", "queries", name, "read", { shared "consistency", shared "timeout", shared "wait", shared "after" })
end
add_routes()

return {
  openapi = "3.0.3",
  info = { title = "Moonclave app", version = hash, description = "Every node of the cluster takes every request." },
  paths = paths,
  security = { { token = {} }, ANY },
  components = {
    parameters = PARAMETERS,
    schemas = { Failure = failure_schema() },
    responses = { Failure = { content = json { ["$ref"] = "#/components/schemas/Failure" },
      description = "429, 503: not done; try again. 504: perhaps done; try again with the same Idempotency-Key." } },
    securitySchemes = { token = { type = "http", scheme = "bearer",
      description = "From `moonclave token`, if the cluster has a secret. An operation needs its x-role or above." } },
  },
}
