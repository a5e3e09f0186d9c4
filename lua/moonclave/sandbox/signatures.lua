-- Checks fsm.declare, and turns it into the rules that src/replicated/fsm/calls/arguments.c applies
-- to each call. It runs in a Lua state of its own while an app loads, on every node, so nothing
-- here may depend on the order of a table. A function in the declarations arrives as null.
local access = require "moonclave.sandbox.access"
local declaration = require "moonclave.sandbox.declaration"
local types = require "moonclave.sandbox.types"

local fail, names_of = declaration.fail, declaration.names_of

-- Returns an entry in the form of GET /v1/app, and appends the roots of its rules.
local function entry_of(name, declared, roots, level)
  local place, entry = "declare." .. name, setmetatable({}, { __jsontype = "object" })
  declaration.check_options(place, declared, "access, arguments and result")
  local objection = declared.access ~= nil and access.objection(declared.access)
  if objection then fail(place, ".access %s", objection) end
  entry.access = declared.access
  if declared.arguments ~= nil then
    local at = ("fsm.lua: %s.arguments"):format(place)
    local form = types.read_record(at, declared.arguments, level)
    entry.arguments, entry.patch = form.fields, form.patch
    roots[#roots + 1] = { name = name, place = at, form = form }
  end
  if declared.result ~= nil then
    local at = ("fsm.lua: %s.result"):format(place)
    entry.result = types.read(at, declared.result, level)
    roots[#roots + 1] = { name = name, place = at, form = entry.result, is_result = true }
  end
  return entry
end

-- `app` has the `declare` of fsm.lua. Raises an error that names the location of a mistake, or
-- returns a table with these fields:
--   declare  { NAME = { access, arguments = { FIELD = normal form }, result = normal form } }. An
--            entry has `patch = true` if its arguments are a patch.
--   access   { NAME = rule } for the entries that have one, or nil if none has
--   rules    as types.rules returns them. The first `roots` of them have the name of a command or
--            query, and `is_result` unless they are for its arguments.
return function(app, level)
  local declared, entries, roots = app.declare == nil and {} or app.declare, {}, {}
  local names = names_of(declared)
    or fail("`declare`", ' is a table of tables: { NAME = { arguments = { id = "integer" } } }')
  local rules_of_access = {}
  for _, name in ipairs(names) do
    entries[name] = entry_of(name, declared[name], roots, level)
    rules_of_access[name] = entries[name].access
  end
  return {
    access = next(rules_of_access) and rules_of_access,
    declare = names[1] and entries,
    roots = #roots,
    rules = types.rules(roots),
  }
end
