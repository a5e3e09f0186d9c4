-- Lists what clients can call in an app, with the declared arguments and results.
--
-- The types that this folder writes describe the methods of our client libraries. Generators for
-- OpenAPI make clients of their own, which do not retry or fail over, and the OpenAPI description
-- needs a running node.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local errors = require "moonclave.base.errors"
local fsm = require "moonclave.fsmcore"
local loading = require "moonclave.cli.check.bundle.loading"
local names = require "moonclave.base.names"
local rocks = require "moonclave.base.rocks"
local types = require "moonclave.sandbox.types"

local M = {}

local ANY = { type = "any", optional = true }
-- fsm.feed adds these arguments to its SELECT, and the client libraries supply them.
local CURSOR = { epoch = true, index = true, number = true, checked = true, limit = true }
-- The libraries remove these fields from a feed's rows.
local POSITION = { _epoch = true, _index = true, _number = true, _checked = true }

local function fail(message) errors.fail("script", "%s", message) end

-- Returns a record of arguments, which is optional unless one of its fields is required.
local function arguments_of(record)
  if not record then return ANY end
  local declared =
    { type = "record", fields = record.fields, patch = record.patch, optional = true }
  for _, field in pairs(record.fields) do
    if types.is_required(record, field) then declared.optional = nil end
  end
  return declared
end

-- Returns the fields of a record, except those that the set `hidden` names.
local function without(record, hidden)
  if not record.fields then return record end
  local fields = {}
  for name, field in pairs(record.fields) do
    if not hidden[name] then fields[name] = field end
  end
  return { type = "record", fields = fields }
end

-- Returns the feed that a SELECT serves, or nil if it takes no cursor.
local function feed_of(query)
  for name in pairs(CURSOR) do
    if not (query.args.fields or {})[name] then return nil end
  end
  local args = arguments_of(without(query.args, CURSOR))
  return { name = query.name, args = args, row = without(query.result.items or ANY, POSITION) }
end

-- Returns a list of { name, params, query, body, result }, with the parts that each route declares.
local function routes_of(declared, rules)
  local routes = {}
  for _, pattern in ipairs(names.of(declared)) do
    local route = collections.merge({ name = pattern }, declared[pattern])
    if rules[pattern] ~= "internal" then table.insert(routes, route) end
  end
  return routes
end

---Returns a state machine that has loaded an app, and the app's bundle. `app` is a path, or a table
---of texts by their paths. Raises { code, message } if fsm.lua does not load.
function M.load(app)
  local bundle, _, problem = fsm.bundle(app)
  if not bundle then fail(problem) end
  local machine = fsm.new()
  local code, text = machine:restore_begin(bundle) -- This loads the app without running init.
  if code ~= "ok" then fail(text) end
  return machine, bundle
end

---Loads the app at `path`, and returns { commands, queries, feeds }. Each is a list of
---{ name, args, result }, sorted by name; a feed has `row` instead of `result`. The declarations
---are in their normal form (sandbox/types.lua), and have the type "any" if the app has none.
---The result also has `routes`, as routes_of returns them.
---`config` is for api.start, and may be nil. Raises { code, message } if the app does not load.
function M.of(path, config)
  local machine, bundle = M.load(path)
  rocks.add_to_cpath(path)
  local function reject(_, why) fail(why) end
  local _, rules, api = loading.load_scripts(
    bundle,
    channel.pack(config or channel.object {}),
    machine:names(),
    {},
    reject
  )

  local declare, selects = machine:names().declare or {}, (machine:sql() or {}).queries or {}
  local routes = routes_of(api.route_types or {}, rules.routes)
  local calls = { commands = {}, queries = {}, feeds = {}, routes = routes }
  for _, kind in ipairs { "commands", "queries" } do
    for _, name in ipairs(names.of(rules[kind])) do
      if rules[kind][name] ~= "internal" then
        local args = arguments_of(types.arguments_of(declare[name]))
        local result = (declare[name] or {}).result or ANY
        table.insert(calls[kind], { name = name, args = args, result = result })
      end
    end
  end

  for _, query in ipairs(calls.queries) do
    calls.feeds[#calls.feeds + 1] = selects[query.name] and feed_of(query)
  end
  return calls
end

return M
