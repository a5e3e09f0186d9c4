-- Finds example calls that an app accepts. Arguments are made from the app's declarations, and each
-- call is tried on a state machine in this process, so the cluster's state does not change.
local fsm = require "moonclave.fsmcore"
local object = require "moonclave".object
local types = require "moonclave.sandbox.types"

local CALLS_MAX = { command = 1, query = 2 }
local WORD, LENGTH_MAX = "example", 64

local function within(declared, preferred)
  return math.min(math.max(preferred, declared.min or preferred), declared.max or math.huge)
end

-- Returns a value of a declared type. A record has only its required fields.
local function value_of(declared)
  local kind = declared.type
  if declared.one_of then return declared.one_of[1] end
  if kind == "boolean" then return true end
  if kind == "integer" or kind == "number" then return within(declared, 1) end

  if kind == "list" or kind == "map" then
    local items = kind == "map" and object {} or {}
    for i = 1, math.min(within(declared, 1), LENGTH_MAX) do
      items[kind == "map" and WORD .. i or i] = value_of(declared.items)
    end
    return items
  elseif kind == "record" then
    local fields = object {}
    for name, field in pairs(declared.fields) do
      if types.is_required(declared, field) then fields[name] = value_of(field) end
    end
    return fields
  end

  return (WORD .. ("x"):rep(LENGTH_MAX)):sub(1, within(declared, #WORD))
end

-- Returns the arguments to try in turn. Undeclared arguments may be strings, numbers or optional.
local function candidates(app, kind, name)
  local record = types.arguments_of(app.declare[name])
  if record then return { value_of(record) } end
  local strings, numbers = object {}, object {}
  for _, field in ipairs(app.arguments[kind][name]) do
    strings[field], numbers[field] = WORD, 1
  end
  return { strings, numbers, object {} }
end

-- A command is an example only if it changes the state. Only nodes run SELECTs, and they reject
-- none whose arguments are declared, unless it needs a user.
local function works(machine, app, call)
  if call.kind == "command" then
    local before, entry = machine:hash(), { index = 2, term = 1, time = os.time() * 1000 }
    return machine:apply(entry, call.name, call.arguments) == "ok" and machine:hash() ~= before
  end
  local statement = app.sql and app.sql.queries[call.name]
  if not statement then return machine:query(call.name, call.arguments) == "ok" end
  return not statement:find ":user%f[^%w_]"
    and (types.arguments_of(app.declare[call.name]) or not next(call.arguments))
end

local function add_calls(calls, machine, app, kind, of_modules)
  local list, limit = kind == "command" and "commands" or "queries", #calls + CALLS_MAX[kind]
  table.sort(app[list])
  for _, name in ipairs(app[list]) do
    local is_of_module = name:find "%." ~= nil
    if #calls < limit and is_of_module == of_modules and app.access[list][name] ~= "user" then
      for _, arguments in ipairs(candidates(app, kind, name)) do
        local call = { kind = kind, name = name, arguments = arguments }
        if works(machine, app, call) then
          calls[#calls + 1] = call
          break
        end
      end
    end
  end
end

-- Returns a list of { kind, name, arguments } that succeed in this order in a new cluster. Modules
-- are called only if none of the app's own functions can be. `app` is a node's response to the
-- method `app`.
return function(app, bundle, app_config, settings)
  local calls, machine = {}, fsm.new(settings)
  if machine:load(bundle, app_config or {}, { index = 1, term = 1 }) ~= "ok" then
    return calls
  end
  for _, of_modules in ipairs { false, true } do
    add_calls(calls, machine, app, "command", of_modules)
    add_calls(calls, machine, app, "query", of_modules)
    if calls[1] then break end
  end
  return calls
end
