-- Runs api.lua, validates the table that it returns, and registers its routes with the node
-- (src/node/script/api/vm.c). The arguments of this chunk are:
--   distance(a, b)                    returns the number of characters that differ
--   typo_rank(wrong, name)            as for access.check
--   add("routes", pattern, handler)   adds a route
--   add_tasks                         from tasks.lua
--   search_app                        the package searcher for the app's modules
--   declare_secrets                   from secrets.lua
--   has_file(module)                  returns true if the module is among the app's files
local distance, typo_rank, add, add_tasks, search_app, declare_secrets, has_file = ...
local access = require "moonclave.worker.access"
local add_modules = require "moonclave.worker.modules".add
local authenticator = require "moonclave.worker.authenticate"
local cors_of = require "moonclave.worker.cors"
local declarations = require "moonclave.worker.routes.declarations"
local errors = require "moonclave.worker.routes.errors"
local globals = require "moonclave.worker.globals"
local limits_of = require "moonclave.worker.routes.limits"
local input = require "moonclave.worker.routes.input"
local middleware = require "moonclave.worker.routes.middleware"
local operations = require "moonclave.worker.routes.operations"
local retries = require "moonclave.worker.retries"
local with_checks = require "moonclave.worker.routes.checks"
local work_modules = require "moonclave.worker.external"
local SEGMENTS_MAX = 16
local TOKEN_HEADER_BYTES_MAX = 64 -- as in src/node/script/api/routes.c

local function fail(format, ...) error(format:format(...), 0) end

-- ---- fields ----

local fields = { -- name, type, how many characters may be mistyped
  { "routes", "table", 2 },
  { "route_middleware", "table", 3 },
  { "access", "table", 2 },
  { "on_event", "function", 2 },
  { "start", "function", 1 },
  { "stop", "function", 1 },
  { "globals", "table", 0 },
  { "tasks", "table", 0 },
  { "cors", "table", 0 },
  { "secrets", "table", 1 },
  { "authenticate", "function", 3 },
  { "authenticate_cache_ms", "number", 3 },
  { "format_error", "function", 3 },
  { "require_key", "table", 3 },
  { "require_key", "boolean", 3 },
  { "token_header", "string", 2 },
}

-- Rejects an unknown field, which would have no effect until a later release gave it one. Unless
-- the app's modules are known, any field that is not a misspelling may be one that they read.
local function check_field(name, value, knows_modules)
  local meant
  for _, field in pairs(fields) do
    local wrong = distance(name, field[1])
    if wrong == 0 then return end
    if wrong <= field[3] and type(value) == field[2] or name:lower() == field[1] then
      meant = field[1]
    end
  end

  if name == "arguments" then
    fail "api.lua: an api has no `arguments`: declare them in fsm.lua, with fsm.declare"
  end
  if meant then fail("api.lua: an api has no `%s`: it has `%s`", name, meant) end

  if not knows_modules then return end
  if name == "middleware" then
    fail(
      "api.lua: an api has no `middleware`: it has `route_middleware`, which does not run for "
        .. "/v1/command, /v1/query or static files. Give those an `access` in fsm.declare"
    )
  end
  if name == "actions" then
    fail "api.lua: nothing reads `actions`: use workflows, or give a queue the option `action`"
  end
  fail(
    "api.lua: nothing reads `%s`: make it a local if it is your own, or upgrade this node if "
      .. "it is from a newer release. An api has routes, tasks, start, stop, "
      .. "on_event, globals, access, authenticate, token_header, require_key, cors, "
      .. "authenticate_cache_ms, format_error, route_middleware and secrets",
    name
  )
end

-- ---- idempotency keys ----

local READING = { GET = true, HEAD = true, OPTIONS = true }

-- Returns the set of commands and routes that require an Idempotency-Key, or nil. The entry ""
-- stands for all commands. `commands` lists the app's commands, or is nil if they are not known.
local function keyed_of(api, commands)
  local listed, routes, keyed = api.require_key, api.routes or {}, {}
  if not listed then return nil end
  if listed == true then
    for pattern in pairs(routes) do
      keyed[pattern] = not READING[tostring(pattern):match "^%u+"] or nil
    end
    keyed[""] = true
    return keyed
  end

  local known = {}
  for _, name in ipairs(commands or {}) do
    known[name] = true
  end

  for position, name in pairs(type(listed) == "table" and listed or { false }) do
    if math.type(position) ~= "integer" or type(name) ~= "string" then
      fail(
        'api.require_key is true, or a list of commands and routes, as in { "pay", '
          .. '"POST /orders" }'
      )
    elseif commands and not known[name] and not routes[name] then
      fail(
        "api.lua: api.require_key names `%s`, but the app has no such command or route: "
          .. "correct or remove it",
        name
      )
    end
    keyed[name] = true
  end
  return keyed
end

-- Wraps a handler so that it rejects requests without an Idempotency-Key. The node makes the same
-- check for commands that a client calls by name (src/node/server/http/routes.c).
local function requiring_key(handler)
  return function(request)
    if (request.headers["idempotency-key"] or "") ~= "" then return handler(request) end
    error {
      code = "bad_request",
      message = "this route needs the header Idempotency-Key: send a new random text, "
        .. "such as a UUID, and the same one in each retry",
    }
  end
end

-- ---- routes ----

-- Returns the reason why a pattern is invalid, or nil if it is valid.
local function objection(pattern)
  local path = pattern:match "^[A-Z]+ +(.*)$"
  if not path then return 'it begins with a method in capitals and a space: "GET /path"' end
  if path:sub(1, 1) ~= "/" then return 'its path begins with "/"' end

  local count, names, rest = 0, {}, false
  for kind, text in path:gmatch "/([:*]?)([^/]*)" do
    if count == SEGMENTS_MAX then
      return ("it has more than %d segments"):format(SEGMENTS_MAX)
    end
    if rest then return 'nothing can follow "*"' end
    if kind == "" then
      if text:find "[ ?#%%\0]" then
        return 'its path holds none of "?#%" and no space; it is compared decoded'
      end
    elseif text == "" then
      return 'a parameter has a name: ":key", "*rest"'
    elseif not text:find "^[%a_][%w_]*$" then
      return 'a parameter\'s name is made of letters, digits and "_"'
    elseif names[text] then
      return "two parameters have the same name"
    else
      names[text] = true
    end
    count, rest = count + 1, kind == "*"
  end
end

-- Table iteration order is undefined, so the patterns are sorted. If there are several errors, the
-- first in alphabetical order is reported. Returns the types that the routes declare, by pattern.
local function add_routes(routes, keyed, around)
  local patterns, mistakes, same = {}, {}, {}
  local function report(format, ...) mistakes[#mistakes + 1] = format:format(...) end
  for pattern in pairs(routes) do
    patterns[#patterns + 1] = pattern
  end
  table.sort(patterns)

  for _, pattern in ipairs(patterns) do
    local wrong = objection(pattern)
    local shape = pattern:gsub(" +", " "):gsub("/([:*])[^/]*", "/%1")
    if wrong then report('the route "%s" is malformed: %s', pattern, wrong) end
    if same[shape] then
      report('the routes "%s" and "%s" match the same requests', same[shape], pattern)
    end
    same[shape] = pattern
  end
  table.sort(mistakes)
  if mistakes[1] then fail("api.lua: %s", mistakes[1]) end

  local types = {}
  for _, pattern in ipairs(patterns) do
    local handler, declared = with_checks(pattern, routes[pattern])
    types[pattern] = declared
    handler = middleware.wrap(around, pattern, input.wrap(declared, handler))
    if keyed[pattern] then handler = requiring_key(handler) end
    add("routes", pattern, handler)
  end
  return types
end

-- Returns where each handler is defined, for openapi.lua: the file, and the first and last line.
local function definitions_of(routes)
  local definitions = {}
  for pattern, route in pairs(routes) do
    local at = debug.getinfo(route.handler, "S")
    definitions[pattern] =
      { at.source:match "^@(.*)" or "", at.linedefined, at.lastlinedefined }
  end
  return definitions
end

-- ---- access control ----

-- Returns the access control part of the report for the node (src/node/script/api/routes.c).
local function access_report(app, routes, names, owners)
  local api = {
    access = declarations.access(app.access or {}, routes, owners),
    authenticate = app.authenticate,
    routes = routes,
  }
  access.check(api, names, typo_rank)
  local report = { authenticates = api.authenticate ~= nil, public = false }
  report.rules, report.declared, report.by_default = access.resolve(api, names or {}, owners)
  for _, rules in ipairs { api.access, names and names.access } do
    for _, rule in pairs(rules) do
      report.public = report.public or rule == "public"
    end
  end
  return report
end

-- Patterns for the headers that mean something else to HTTP, to proxies or to the node.
local RESERVED_HEADERS = [[
  accept.* authorization connection content%-.* cookie expect forwarded host idempotency%-key
  last%-event%-id moonclave%-.* origin referer sec%-.* transfer%-encoding user%-agent
  x%-forwarded%-.*]]

-- Validates api.token_header, and returns it in lower case.
local function token_header_of(name)
  if name == nil then return nil end
  if type(name) ~= "string" or not name:find "^[%w_-]+$" or #name > TOKEN_HEADER_BYTES_MAX then
    fail(
      'api.lua: api.token_header must be a header name of at most %d bytes, like "x-token"',
      TOKEN_HEADER_BYTES_MAX
    )
  end
  for pattern in RESERVED_HEADERS:gmatch "%S+" do
    if name:lower():find("^" .. pattern .. "$") then
      fail(
        'api.lua: api.token_header: "%s" has another purpose: use a name like "x-token"',
        name
      )
    end
  end
  return name:lower()
end

-- Returns api.access or the routes, or a part of them, as text, in order to detect a change.
local function access_text(part)
  if type(part) ~= "table" then return tostring(part) end
  local lines = {}
  for key, value in pairs(part) do
    lines[#lines + 1] = ("%s = (%s)"):format(key, access_text(value))
  end
  table.sort(lines)
  return table.concat(lines, "\n")
end

-- Returns the string keys of a table in sorted order, or an empty list for any other value.
local function names_of(map)
  local names = {}
  for name in pairs(type(map) == "table" and map or {}) do
    names[#names + 1] = type(name) == "string" and name or nil
  end
  table.sort(names)
  return names
end

-- Runs api.lua and its start(config). `names` has the app's commands, queries and modules, or is
-- nil if they are not known. Returns the report for the node, and the API's functions `stop` and
-- `on_event`.
return function(config, names)
  table.insert(package.searchers, 2, function(name) return globals.watch(search_app(name)) end)
  retries.set_declarations(names and names.declare)

  local api = {}
  if has_file "api" then api = globals.watch(search_app "api")("api", "api.lua") end
  if type(api) ~= "table" then fail("api.lua must return a table, not a %s", type(api)) end
  for _, name in pairs { "routes", "tasks", "access", "globals", "secrets" } do
    local kind = type(api[name])
    if kind ~= "nil" and kind ~= "table" then
      fail("api.%s must be a table, not a %s", name, kind)
    end
  end

  local modules = names and names.modules and names.modules.list or {}
  local read, owners = add_modules(api, modules, has_file)
  for name, value in pairs(api) do
    if type(name) == "string" and not read[name] then check_field(name, value, names ~= nil) end
  end

  local require_key, keyed = api.require_key, keyed_of(api, names and names.commands)
  local routes = declarations.read(api.routes or {})
  local around = middleware.read(api.route_middleware)
  local route_types = add_routes(routes, keyed or {}, around)
  add_tasks(api.tasks or {})

  for _, name in pairs { "stop", "on_event", "start", "authenticate", "format_error" } do
    if api[name] ~= nil and type(api[name]) ~= "function" then
      fail("api.%s is not a function", name)
    end
  end

  local report = access_report(api, routes, names, owners)
  local rules, declared = access_text(api.access or {}), access_text(routes)
  report.routes = definitions_of(routes)
  report.route_types = next(route_types) and route_types
  report.cors = cors_of(api.cors)
  report.keyed = keyed
  report.limits = limits_of(routes)
  report.operations = operations.read(routes)
  report.actions = read.actions and names_of(api.actions) or nil
  -- A restore holds the work of external workers like that of tasks.
  report.has_tasks = next(api.tasks or {}) ~= nil or work_modules(names)[1] ~= nil
  -- If one of the app's modules reads this field, the field belongs to that module.
  if not read.token_header then report.token_header = token_header_of(api.token_header) end

  declare_secrets(api.secrets or {})
  local stop, on_event = api.stop, api.on_event
  local authenticate, cache_ms = api.authenticate, api.authenticate_cache_ms
  if authenticate then
    add("authenticate", "function api.authenticate", authenticator(authenticate, cache_ms))
  end

  local format_error = api.format_error
  if api.start then api.start(config) end
  if api.format_error ~= format_error then
    fail "api.lua: start() changes api.format_error: set it outside start()"
  end
  report.errors, report.formats_errors = errors.report(format_error), format_error ~= nil
  add("format_error", "function api.format_error", errors.handler(format_error))

  if api.authenticate ~= authenticate then
    fail "api.lua: start() changes api.authenticate: set it outside start()"
  end
  if not read.token_header and token_header_of(api.token_header) ~= report.token_header then
    fail "api.lua: start() changes api.token_header: set it outside start()"
  end
  if api.authenticate_cache_ms ~= cache_ms then
    fail "api.lua: start() changes api.authenticate_cache_ms: set it outside start()"
  end
  if api.require_key ~= require_key then
    fail "api.lua: start() changes api.require_key: set it outside start()"
  end
  if access_text(api.access or {}) ~= rules then
    fail "api.lua: start() changes api.access: set it outside start()"
  end
  if access_text(routes) ~= declared then
    fail "api.lua: start() changes the table of a route: set its fields outside start()"
  end
  if access_text(api.route_middleware or {}) ~= access_text(around) then
    fail "api.lua: start() changes api.route_middleware: set it outside start()"
  end

  globals.restrict(api.globals or {})
  return report, stop, on_event
end
