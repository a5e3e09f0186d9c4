-- Loads an app for the simulator: its bundle, the names of its commands and queries, and its
-- sim.lua. sim.lua defines the clients' requests, a model that checks the responses, and invariants
-- of the state.
--
-- sim.lua is loaded again for each run, so that its variables start fresh. It is ordinary Lua with
-- all libraries, and `require` finds files in its folder, and the rocks in lua_modules.
local collections = require "moonclave.base.collections"
local fields = require "moonclave.kit.sim.fields"
local fsm = require "moonclave.fsmcore"
local invariants = require "moonclave.node.invariants"
local model_checker = require "moonclave.kit.linearizable.model"
local modules = require "moonclave.kit.sim.modules"
local names = require "moonclave.base.names"
local policies = require "moonclave.kit.sim.policy"

local M = {}

M.NOTHING_TO_CALL = "the app has no commands and no queries to call"

-- sim.lua can also use the globals range, count, at, rank, key and unkey, as fsm.lua can.
local GLOBALS = setmetatable({}, {
  __newindex = _G,
  __index = function(_, name)
    if _G[name] == nil then return fsm.ranges[name] end
    return _G[name]
  end,
})

---The table that `sim.lua` returns, which describes how to test an app. All fields are optional.
---@class moonclave.sim.scenario
---@field commands? table<string, fun(random: moonclave.sim.random): any> The commands that
---  simulated clients send, each with a function that generates its arguments.
---@field queries? table<string, fun(random: moonclave.sim.random): any> The queries that simulated
---  clients send, each with a function that generates its arguments.
---@field user? fun(random: moonclave.sim.random, request: table): table? Returns the `ctx.user`
---  for a request, or nil for no user. It runs after `caller`, whose result is `request.caller`. By
---  default, the simulator generates users for the requests that have no caller.
---@field caller? fun(random: moonclave.sim.random, request: table): moonclave.caller? Returns the
---  `ctx.caller` for a request, to simulate several services. With nil, the request comes from its
---  user, or else from `{ role = "write", name = "test" }`. The request has the fields `kind`,
---  `name`, `arguments` and `client`, which is the number of the simulated client, from 1. Requests
---  are not checked against the access rules, so choose only callers that your rules allow.
---@field weights? table<string, number> The relative frequency of each command and query, by name.
---  The default is 1.
---@field answered? fun(operation: moonclave.model.operation) Receives each completed request, so
---  that later requests can use values from its result.
---@field model? moonclave.model The model against which the results of all requests are checked.
---@field invariants? table<string, fun(state: table, problems: table[]): boolean, string?>
---  Conditions that the state must satisfy on every node, by name. Each function returns true, or
---  false and a reason. `problems` is the list that the app's health functions report for the
---  state.
---@field modules? table<string, true|table> The modules whose own test requests the clients also
---  send. Each value is true or a table of settings for the module.
---@field settings? moonclave.sim.scenario_settings The size and duration of the simulation.
---@field membership? moonclave.sim.scenario_membership How to test the membership policy.

---The `membership` table of `sim.lua`, which describes how to
---[test the membership policy](testing.md#test-a-membership-policy). All fields are optional.
---
---In each of up to ten random events, a node joins, dies, stops, is cut off, loses its data or
---returns, a zone fails, or an operator pins, drains, releases or removes members. No event takes
---away the majority. With `--deploy NEXT`, the next version's policy takes over at some point.
---After some events, and at the end, the invariants are checked after a quiet minute, and again
---when `policy_dead_ms`, `policy_stable_ms` and one more day have passed.
---
---The run that tests the policy has no clients, so members hardly ever lag and their `load` is 0.
---No operator changes labels. Use the [test kit](test-kit.md#members) for those cases.
---@class moonclave.sim.scenario_membership
---@field labels? table<string, string>[] The labels of the first nodes, one table for each node. By
---  default, the nodes are in the zones `a`, `b` and `c` in turn.
---@field join? fun(random: moonclave.sim.random): table<string, string> Returns the labels of a new
---  node. By default, a new node gets the labels of one of the first nodes.
---@field invariants? table<string, fun(view: moonclave.policy.view): boolean, string?> Conditions
---  that the members must satisfy a minute after an event, and days later, by name. Each function
---  returns true, or false and a reason. Some nodes may be down, pinned or drained then, so ask
---  only for what the members allow.
---@field policy? "default"|"statefulset" The value of the nodes' flag `--policy`.
---@field settings? table<string, integer> Values for the policy's settings, as in the
---  [options of `sim.cluster`](test-kit.md#moonclavesimcluster_options).

---The `settings` table of `sim.lua`.
---@class moonclave.sim.scenario_settings
---@field nodes? integer The number of nodes. By default, each run chooses 3 or 5 at random.
---@field clients? integer The number of clients, from 1 to 28, each of which sends one request at a
---  time. By default, each run chooses between 1 and 20.
---@field duration? number How long faults are injected, in virtual seconds. By default, each run
---  chooses at random.
---@field state_every? integer The number of commands between two checks of the invariants, and at
---  most between those of `fsm.invariants`. The default is 20.
---@field stale? number The fraction of queries that are sent with stale consistency. The default is
---  0.05.
---@field model_steps? integer The maximum number of model steps in the search for a valid order of
---  requests. The default is 200,000.
---@field state_bytes_max? integer The size limit of the simulated cluster's state, in bytes. By
---  default, there is no limit.

---@class moonclave.sim.app
---@field path string
---@field bundle string
---@field config? table  for fsm.init and api.start
---@field names { commands: string[], queries: string[], types: table<string, table<string, string>> }
---@field users? fun(random: moonclave.sim.random): table generates users; nil if the app does not
---  read ctx.user
---@field scenario_path? string  the path of sim.lua; nil: there is none
---@field next_path? string     the path of the next version, to deploy during the run
---@field next_bundle? string
---@field has_policy boolean  whether seeds test the membership policy
local app = {}
app.__index = app

local APP_PATH =
  "@/?.lua;@/?/init.lua;@/lua_modules/share/lua/5.4/?.lua;@/lua_modules/share/lua/5.4/?/init.lua;"
local SETTINGS = {
  nodes = "integer",
  clients = "integer",
  duration = "number",
  state_every = "integer",
  stale = "number",
  model_steps = "integer",
  state_bytes_max = "integer",
}
local FIELDS = {
  commands = "table",
  queries = "table",
  weights = "table",
  model = "table",
  invariants = "table",
  settings = "table",
  answered = "function",
  user = "function",
  caller = "function",
  modules = "table",
  membership = "table",
}
local MEMBERSHIP = {
  labels = "table",
  join = "function",
  invariants = "table",
  policy = "string",
  settings = "table",
}

local function exists(path)
  local file = io.open(path, "rb")
  if not file then return false end
  local readable = file:read(0) ~= nil or file:seek "end" == 0
  file:close()
  return readable
end

-- Returns the path of the app's scenario (APP/sim.lua for a folder, x.sim.lua for the file x.lua),
-- or nil if there is none.
local function scenario_path(path)
  path = path:gsub("/+$", "")
  local inside = path .. "/sim.lua"
  if exists(inside) then return inside end
  local beside = path:gsub("%.lua$", "") .. ".sim.lua"
  return exists(beside) and beside or nil
end
M.scenario_path = scenario_path

---Returns the text to append to the error of an app that did not load with `config`. It is empty
---unless `config` is nil and the error came from creating the first state.
---@param bundle string
---@param config? table
---@return string
function M.config_advice(bundle, config)
  if config or fsm.new():restore_begin(bundle) ~= "ok" then return "" end
  return ". If fsm.init needs an app_config, add --config FILE, or the option `config` in a test"
end

-- Loads the app as a node does. Returns its bundle and the names that it serves, or nil and an
-- error message.
local function read(path, config)
  local bundle, _, problem = fsm.bundle(path)
  if not bundle then return nil, problem end
  local machine = fsm.new()
  local code, why = machine:load(bundle, config or fsm.object {}, { index = 1, term = 1 })
  if code ~= "ok" then return nil, path .. ": " .. why .. M.config_advice(bundle, config) end
  local mistake = invariants.mistakes(machine)[1]
  if mistake then return nil, path .. ": " .. mistake.text end
  return bundle, machine:names()
end

---Loads an app from a folder or file. Returns nil and an error message if the app is invalid.
---@param path string
---@param config? table  for fsm.init; default: an empty one
---@param next_path? string  see `followed_by`
---@return moonclave.sim.app? app
---@return string? problem
function M.load(path, config, next_path)
  local bundle, served = read(path, config)
  if not bundle then return nil, served end

  local self = setmetatable({
    path = path,
    bundle = bundle,
    config = config,
    names = served,
    users = fields.users(fsm.files(bundle), served),
  }, app)

  self.scenario_path = scenario_path(path)
  if self.scenario_path then
    local chunk, bad = loadfile(self.scenario_path, "t", GLOBALS)
    if not chunk then return nil, bad end
    self.chunk = chunk
  end

  local fine, scenario = pcall(self.scenario, self)
  if not fine then return nil, scenario end
  if #scenario.list == 0 then return nil, path .. ": " .. M.NOTHING_TO_CALL end

  self.has_policy = scenario.membership ~= nil or policies.is_in(bundle)
  if next_path then return self:followed_by(next_path) end
  return self
end

local function check_known(where, t, known)
  for name in pairs(t) do
    if not known[name] then
      error(
        ("%s has no field %s%s"):format(
          where,
          tostring(name),
          names.hint(name, names.of(known))
        ),
        0
      )
    end
  end
end

local function check_type(where, value, wanted)
  local fits = wanted == "integer" and math.type(value) == "integer" or type(value) == wanted
  if not fits then error(("%s: must be a %s, not %s"):format(where, wanted, type(value)), 0) end
end

local function check_functions(where, t)
  for name, value in pairs(t) do
    if type(name) ~= "string" then
      error(("%s: names must be strings, not %s"):format(where, tostring(name)), 0)
    end
    check_type(("%s.%s"):format(where, name), value, "function")
  end
end

-- Checks a table whose keys must name requests that the app serves.
local function check_served(where, t, served, wanted)
  for name, value in pairs(t or {}) do
    local field = ("%s.%s"):format(where, name)
    if not collections.contains(served, name) then
      error(field .. ": the app has none of that name" .. names.hint(name, served), 0)
    end
    check_type(field, value, wanted)
    if wanted == "number" and value < 0 then error(field .. ": must not be negative", 0) end
  end
end

local function check_settings(where, settings)
  check_known(where .. ": settings", settings, SETTINGS)
  for name, value in pairs(settings) do
    check_type(("%s: settings.%s"):format(where, name), value, SETTINGS[name])
  end
  local nodes, stale = settings.nodes or 3, settings.stale or 0
  if nodes < 1 or nodes > 7 then error(where .. ": settings.nodes: 1 to 7", 0) end
  local clients = settings.clients or 1
  if clients < 1 or clients > 28 then error(where .. ": settings.clients: 1 to 28", 0) end
  if stale < 0 or stale > 1 then error(where .. ": settings.stale: a share, 0 to 1", 0) end
  if (settings.duration or 1) <= 0 then
    error(where .. ": settings.duration: seconds, more than 0", 0)
  end
  if (settings.state_every or 1) < 1 then
    error(where .. ": settings.state_every: at least 1", 0)
  end
end

local function check_membership(where, membership)
  check_known(where, membership, MEMBERSHIP)
  for name, value in pairs(membership) do
    check_type(where .. "." .. name, value, MEMBERSHIP[name])
  end
  check_functions(where .. ".invariants", membership.invariants or {})
  policies.check_options(where, membership)
end

local function check(where, scenario, served)
  if type(scenario) ~= "table" then
    error(("%s: it must return a table, it returned %s"):format(where, type(scenario)), 0)
  end
  check_known(where, scenario, FIELDS)
  for name, value in pairs(scenario) do
    check_type(where .. ": " .. name, value, FIELDS[name])
  end
  check_served(where .. ": commands", scenario.commands, served.commands, "function")
  check_served(where .. ": queries", scenario.queries, served.queries, "function")
  local all = collections.append({ table.unpack(served.commands) }, served.queries)
  check_served(where .. ".weights", scenario.weights, all, "number")
  check_functions(where .. ": invariants", scenario.invariants or {})
  check_settings(where, scenario.settings or {})
  check_membership(where .. ": membership", scenario.membership or {})
  local objection = scenario.model and model_checker.objection(scenario.model)
  if objection then error(where .. ": " .. objection, 0) end
end

-- Calls `body`, a function from the file `where`. During the call, `require` searches the app's
-- folder first.
local function run_beside(self, where, body, ...)
  local folder = (self.scenario_path or self.path .. "/"):match "^(.*)/[^/]*$" or "."
  local path = package.path
  package.path = APP_PATH:gsub("@", { ["@"] = folder }) .. path
  local fine, result = xpcall(
    body,
    function(why)
      return type(why) == "string" and why or where .. ": it raised " .. tostring(why)
    end,
    ...
  )
  package.path = path
  if not fine then error(result, 0) end
  return result
end

local function run_chunk(self)
  local scenario = run_beside(self, self.scenario_path, self.chunk)
  check(self.scenario_path, scenario, self.names)
  return scenario
end

-- Returns true if guessed arguments may be ones that the function need not handle: it has some, and
-- does not declare them, or it is internal and may trust its callers.
local function is_wild(self, kind, name)
  local declared = (self.names.declare or {})[name] or {}
  self.takes_none = self.takes_none or fields.without_arguments(fsm.files(self.bundle))
  return declared.access == "internal"
    or not declared.arguments and not self.takes_none[kind .. " " .. name]
end

-- Returns the requests that clients can send, in a fixed order: { kind, name, draw, weight,
-- is_guessed, is_wild }. If a name has no generator and `guesses(name)` returns true, its arguments
-- are guessed (fields.lua).
local function list_of(self, scenario, guesses)
  local list, guessed = {}, nil
  for kind, key in pairs { command = "commands", query = "queries" } do
    for _, name in ipairs(self.names[key]) do
      local draw = (scenario[key] or {})[name]
      local is_guessed = not draw and guesses and guesses(name) or nil
      if is_guessed then
        guessed = guessed or fields.of(fsm.files(self.bundle))
        draw = fields.generator(guessed[key][name], (self.names.declare or {})[name])
      end
      local weight = (scenario.weights or {})[name] or 1
      if draw and weight > 0 then
        list[#list + 1] = {
          kind = kind,
          name = name,
          draw = draw,
          weight = weight,
          is_guessed = is_guessed,
          is_wild = is_guessed and is_wild(self, kind, name),
        }
      end
    end
  end

  table.sort(list, function(a, b)
    if a.kind ~= b.kind then return a.kind < b.kind end
    return a.name < b.name
  end)
  return list
end

---Sets the app's next version, which each run deploys at some moment. That version must serve the
---same requests. Returns nil and an error message if it is invalid. Its `migrate` is not called
---here, so only the runs test it.
---@param path string
---@return moonclave.sim.app? self
---@return string? problem
function app:followed_by(path)
  local bundle, problem = read(path, self.config)
  if not bundle then return nil, problem end
  if bundle == self.bundle then
    return nil, path .. ": this is the same app: there is nothing to deploy"
  end
  self.next_path, self.next_bundle = path, bundle
  self.has_policy = self.has_policy or policies.is_in(bundle)
  return self
end

---Loads sim.lua. Errors name the file and the line.
---@return moonclave.sim.scenario
function app:scenario()
  local scenario = self.chunk and run_chunk(self) or {}
  scenario.settings = scenario.settings or {}
  scenario.tally = {} -- the outcomes of the run's requests and actions (tally.lua)
  if self.users and not scenario.user then
    function scenario.user(random, request)
      return not request.caller and self.users(random) or nil
    end
  end

  local given, used =
    scenario.commands or scenario.queries, self.names.modules and self.names.modules.list or {}
  run_beside(
    self,
    self.path,
    modules.add,
    scenario,
    used,
    not given,
    used[1] and fsm.files(self.bundle),
    self.config or {}
  )

  check(self.scenario_path or self.path, {
    commands = scenario.commands,
    queries = scenario.queries,
    weights = scenario.weights,
    invariants = scenario.invariants,
  }, self.names)

  scenario.list = list_of(
    self,
    scenario,
    not given and function(name) return not modules.hides(used, name) end
  )
  return scenario
end

return M
