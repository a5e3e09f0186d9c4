-- Workflows in the simulator. The simulated clients start, signal and cancel workflows, and send
-- the requests of unreliable workers (../runner/sim).
local collections = require "moonclave.base.collections"
local crypto = require "moonclave.kit.sim.crypto"
local error_text = require "moonclave.kit.linearizable.values".error_text
local fronts = require "moonclave.kit.sim.front"
local history = require "moonclave.workflows.history"
local json = require "moonclave.json"
local names = require "moonclave.base.names"
local processes = require "moonclave.modules.runner.sim.process"
local ranges = require "moonclave.fsmcore".ranges
local sha256 = require "moonclave.sha256"
local tallies = require "moonclave.kit.sim.tally"
local values = require "moonclave.runner.values"
local workers = require "moonclave.modules.runner.sim"

---Put these settings into `sim.lua` under your name for the module, as in
---`modules = { flows = { ... } }`.
---@class workflows.sim
---@field http? function Responds to outgoing HTTP requests. If it is set, the app's real
---  `api.actions` run, and some of their requests and responses are lost.
---@field actions? table<string, fun(input: any, call: table): any> A substitute for each action
---  that is written in another language, or that needs the cluster, `luv`, JWTs or password hashes.
---@field start? table<string, fun(random: moonclave.sim.random): any> For the name of a workflow, a
---  function that returns its input.
---@field signals? table<string, fun(random: moonclave.sim.random): any> For the name of a signal, a
---  function that returns its value.
---@field ended? fun(workflow: table, state: table): boolean, string? Checks each workflow that has
---  ended, and returns true, or false and an explanation. The workflow has `id`, `name`, `status`,
---  `result` and `error`.

local SETTINGS = { "actions", "ended", "http", "signals", "start" }
-- The probability that an HTTP request is lost, and separately that its response is lost.
local HTTP_LOST = 0.05

-- ---- running api.lua, with sim.lua's `http` in place of external services ----

local function api_module(name, ...) return processes.api_chunk(name)(...) end

local function http_module(http)
  local function lossy(call)
    if math.random() < HTTP_LOST then return { error = "the request was lost" } end
    local answer = http(call)
    return answer and math.random() < HTTP_LOST and { error = "the response was lost" }
      or answer
  end
  local function body_of(response)
    local value, why = json.decode_plain(response.body)
    return value, why and { message = why }
  end
  return api_module(
    "http",
    function(options) return (fronts.fetch(lossy, options)) end,
    body_of,
    function(err) return ("%s: %s"):format(err.code, err.message) end,
    function() return "" end -- An action has no request whose trace it could continue.
  )
end

-- The random bytes are the same in each run, so that a seed can be repeated.
local function crypto_module(missing)
  local last = ""
  local function next_byte()
    last = sha256.digest(last)
    return last:sub(1, 1)
  end
  return api_module("crypto", {
    hmac = crypto.hmac,
    hex = crypto.hex,
    equal = rawequal,
    random = function(size) return (("."):rep(size):gsub(".", next_byte)) end,
    digest = function(name) missing("moonclave.crypto." .. name:lower()) end,
    client = function() end,
    scrypt = function() missing "a password function of moonclave.crypto" end,
  })
end

-- Returns api.actions. `missing(name)` is called if api.lua uses a function that needs a real node.
local function actions_of_api(http, config, missing)
  local function absent(name)
    return setmetatable({}, {
      __index = function(_, field)
        return function() missing(name .. "." .. field) end
      end,
    })
  end

  local path = package.path
  local loaded =
    { ["moonclave.http"] = http_module(http), ["moonclave.crypto"] = crypto_module(missing) }
  for _, name in ipairs { "moonclave.cluster", "moonclave.jwt", "luv" } do
    loaded[name] = absent(name)
  end
  -- api.lua may call this function while it loads, so the call must succeed.
  loaded["moonclave.jwt"].verifier = function() return absent "api".authenticate end

  local function same(value) return value or {} end
  local globals = setmetatable(
    { null = json.decode "null", sleep = same, print = same, moonclave = absent "moonclave" },
    { __index = _G }
  )
  globals.log, globals.key, globals.unkey = same, ranges.key, ranges.unkey
  globals.moonclave.secret, globals.moonclave.object, globals.moonclave.array = same, same, same

  function globals.require(name)
    local file = not loaded[name]
      and not name:find "^moonclave%f[.\0]"
      and package.searchpath(name, path)
    if file then loaded[name] = assert(loadfile(file, "t", globals))(name, file) or true end
    return loaded[name] or require(name)
  end

  local api = globals.require "api"
  if api.start then api.start(config) end
  return api.actions or {}
end

-- Returns the actions, and a function that raises an error if one of them has needed a real node,
-- or if `http` has raised one. To the worker, that error is only a failed attempt.
local function actions_of(settings, config)
  local problem
  local function missing(what)
    problem = (
      "api.lua calls %s, which the simulator lacks: give sim.lua its own `actions`, "
      .. "in place of `http`"
    ):format(what)
    error(problem, 0)
  end
  local function http(call)
    local fine, answer = xpcall(settings.http, error_text, call)
    if fine then return answer end
    problem = answer
    error(problem, 0)
  end

  local actions = collections.merge(
    settings.http and actions_of_api(http, config, missing) or {},
    settings.actions
  )
  return actions, function() return problem and error(problem, 0) end
end

-- Wraps an action, so that `moonclave sim` can report it if none of its attempts succeeds.
local function tallied(tally, name, action)
  return function(...)
    local fine, result, err = pcall(action, ...)
    local problem = not fine and result or not result and err
    local text = values.has_code(problem) and values.text_of(problem) or tostring(problem)
    tallies.note(tally, "action", name, problem and { code = "command_failed", message = text })
    if not fine then error(result, 0) end
    return result, err
  end
end

-- ---- invariants ----

-- An outage or a jump of the clocks can delay the first call of a compensation for so long that its
-- workflow is suspended until a worker answers. That is a mistake only if there is no such action.
local function none_suspended(actions)
  return function(state)
    for _, id in ipairs(names.of(state.runs.suspended)) do
      local run = state.runs.suspended[id]
      local is_mistake = not run.awaits_worker
      for _, step in ipairs(history.decode(run.steps)) do
        if step.kind == "compensation" and step.calling and not actions[step.name] then
          is_mistake = true
        end
      end
      if is_mistake then
        return false,
          ("the workflow %s (%s) is suspended: %s"):format(id, run.name, run.problem)
      end
    end
    return true
  end
end

-- Each open workflow waits for something that can happen.
local function none_forgotten(state)
  local has_call = {}
  for _, call in pairs(state.calls) do
    if not call.dropped then has_call[call.id] = true end
  end

  local has_children = {}
  for _, group in pairs(state.groups) do
    local is_awaited = not group.settled or group.blocks or group.is_awaited
    if is_awaited and (group.timer or next(group.open)) then
      has_children[group.parent] = true
    end
  end

  for _, status in ipairs { "running", "compensating" } do
    for id, run in pairs(state.runs[status]) do
      local waits = run.guard or has_call[id] or has_children[id]
      for _, step in ipairs(not waits and history.decode(run.steps) or {}) do
        waits = waits or history.is_pending(step) and (step.kind == "wait" or step.timer)
      end
      if not waits then return false, ("the workflow %s waits for nothing"):format(id) end
    end
  end

  return true
end

-- The indexes of listing.lua and kept.lua agree with the workflows and their calls.
local function all_listed(state)
  local failing_calls, listed = 0, collections.merge({}, state.kept)
  for status, runs in pairs(state.runs) do
    local failing = 0
    for _, run in pairs(runs) do
      failing = failing + (run.failing_calls and 1 or 0)
      failing_calls = failing_calls + (run.failing_calls or 0)
      if status == "suspended" or run.retries_bug then listed[run.id] = true end
    end

    if #names.of(runs) ~= #names.of(state.by_age[status]) then
      return false, ("the index of the %s workflows differs from them"):format(status)
    end
    if status ~= "suspended" and failing ~= #names.of(state.failing[status] or {}) then
      return false, ("the index of the failing %s workflows differs from them"):format(status)
    end
  end

  local expected = table.concat(names.of(listed), " ")
  if state.listed and table.concat(names.of(state.listed), " ") ~= expected then
    return false, "the list of failures differs from the suspended, failing and kept workflows"
  end
  return failing_calls == #names.of(state.retrying), "the failing calls are counted wrongly"
end

-- Returns the reason why a group of children (children.lua) does not fit the workflows, or nil.
local function group_objection(runs, group)
  local function find_open(id)
    return runs.running[id] or runs.compensating[id] or runs.suspended[id]
  end

  local parent, open = find_open(group.parent), 0
  for _, id in pairs(group.open) do
    local child = find_open(id)
    open = open + 1
    if open > group.concurrency then return "more children than its concurrency" end
    if not child then return "a child that has ended without a report" end
    if not (parent and not group.settled or group.timer or child.cancel or child.error) then
      return "a child that nobody waits for, and that was not cancelled"
    end
  end

  for _, id in pairs(group.held) do
    if not (runs.done[id] or {}).held then return "a child that has lost its compensations" end
  end

  if not (parent or (runs.done[group.parent] or {}).held or group.for_held) then
    return "children that it has neither compensated nor released"
  end
end

local function children_supervised(state)
  for _, group in pairs(state.groups) do
    local why = group_objection(state.runs, group)
    if why then
      return false, ("step %s of %s has %s"):format(group.place, group.parent, why)
    end
  end
  return true
end

-- A failed or cancelled workflow has run or skipped the compensation of each step that has
-- succeeded, or whose outcome is unknown.
local function all_compensated(state)
  for _, status in ipairs { "failed", "cancelled" } do
    for id, run in pairs(state.runs[status]) do
      local owed = {}
      for _, step in ipairs(history.decode(run.steps)) do
        if step.kind == "compensation" then
          owed[step.place] = not step.done and not step.dropped or nil
        elseif step.compensation and (step.kind == "call" or step.kind == "command") then
          local err = values.decode(step.error)
          local may_count = not err or step.kind == "call" and err.outcome_unknown
          owed["+" .. step.place] = step.stopping or step.done and may_count or nil
        end
      end

      local place = names.of(owed)[1]
      if place then
        return false, ("%s is %s without the compensation %s"):format(id, status, place)
      end
    end
  end

  return true
end

-- The note that a deleted workflow has left (runs.lua) has no outcome to check.
local function is_anything() return true end

local function ended_well(invariant)
  return invariant
    and function(state, whole)
      for _, status in ipairs { "done", "failed", "cancelled" } do
        for _, id in ipairs(names.of(state.runs[status])) do
          local run = state.runs[status][id]
          local fine, why = (run.is_note and is_anything or invariant)({
            id = id,
            name = run.name,
            status = status,
            result = values.decode(run.result),
            error = values.decode(run.error),
          }, whole)
          if not fine then
            return false, ("%s is %s: %s"):format(id, status, why or "that is wrong")
          end
        end
      end

      return true
    end
end

-- ---- clients ----

return function(name, options, settings, files, config, tally)
  settings = settings or {}
  names.check(("modules.%s of sim.lua"):format(name), settings, SETTINGS, 0)

  local actions, raise_missing = actions_of(settings, config)
  for action, run in pairs(actions) do
    actions[action] = tallied(tally, name .. "." .. action, run)
  end

  local open, after = {}, nil -- the last page of running workflows that a client has seen
  local function some_id(random) return open[1] and random:choice(open).id or "none" end
  local function sender(makers, field, id_of)
    return next(makers or {})
      and function(random)
        local one = random:choice(names.of(makers))
        return { id = id_of(random), name = one, [field] = makers[one](random) }
      end
  end

  local part = {
    commands = {
      start = sender(settings.start, "input", function(random) return random:unique() end),
      signal = sender(settings.signals, "value", some_id),
      cancel = function(random) return { id = some_id(random) } end,
    },
    queries = { list = function() return { status = "running", after = after, limit = 5 } end },
    weights = { cancel = 0.3 },
    answered = function(operation)
      raise_missing()
      if operation.name == "list" and operation.result then
        open, after = operation.result.workflows, operation.result.after
      end
    end,
    invariants = {
      none_suspended = none_suspended(actions),
      none_forgotten = none_forgotten,
      all_compensated = all_compensated,
      all_listed = all_listed,
      children_supervised = children_supervised,
      ended = ended_well(settings.ended),
    },
  }

  return workers.add(part, name, actions, files, options.selects)
end
