-- Finds results whose JSON type depends on the data. In Lua an empty list and an empty map look the
-- same, and a map with integer keys may happen to have the keys 1..n. Also finds objects that
-- always have those keys, and were therefore probably meant as lists.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"

local M = {}

-- A table with more string keys is a map of data, and all its values share one path.
local FIELDS_MAX = 16
local UNSTABLE = "%s is a JSON array in one call and an object in another: make it with "
  .. "moonclave.object {} or moonclave.array {}"
local NUMBERED = '%s reaches clients as a JSON object with the keys "1", "2" and so on. If it is a '
  .. "list, create it with moonclave.array {} instead of {}. If it is a map, declare the result "
  .. "with types.map"

---Creates a record of the results that commands and queries have given.
---@param declare? table  the app's declarations, from machine:names()
---@return moonclave.cli.check.json_types
function M.new(declare)
  ---@class moonclave.cli.check.json_types
  ---@field unstable table<string, string> for each command or query, the first path whose type has
  ---  changed
  return setmetatable({ declare = declare or {}, seen = {}, unstable = {} }, { __index = M })
end

-- Returns "array" or "object", and whether the table is empty or a map of numbers, which Lua cannot
-- tell from a list.
local function type_of(t, count)
  local meta = getmetatable(t)
  local has_name = names.of(t)[1] ~= nil
  local is_object = has_name or meta and meta.__jsontype == "object"
  return is_object and "object" or "array", count == 0 or is_object and not has_name
end

local function is_numbered(t, count)
  for i = 1, count do
    if t[i] == nil then return false end
  end
  return true
end

-- `form` is the declared type of `t`, or nil.
local function visit(self, name, path, t, form)
  local keys = collections.keys(t, function(a, b) return tostring(a) < tostring(b) end)
  local seen = self.seen[name .. " " .. path] or {}
  self.seen[name .. " " .. path] = seen

  local json_type, ambiguous = type_of(t, #keys)
  seen[json_type], seen.ambiguous = true, seen.ambiguous or ambiguous
  if seen.array and seen.object and seen.ambiguous then
    self.unstable[name] = self.unstable[name] or path
  end

  form = form or { type = "any" }
  if keys[1] and seen.numbered ~= false then
    seen.numbered = json_type == "object" and form.type == "any" and is_numbered(t, #keys)
  end

  for _, key in ipairs(keys) do
    local is_field = type(key) == "string" and #keys <= FIELDS_MAX
    if type(t[key]) == "table" then
      local inner = form.items or form.fields and form.fields[key]
      visit(self, name, path .. (is_field and "." .. key or "[]"), t[key], inner)
    end
  end
end

---Notes one result of a command or query.
---@param name string
---@param result any  as the state machine has returned it
function M:note(name, result)
  local form = (self.declare[name] or {}).result
  if type(result) == "table" then visit(self, name, "result", result, form) end
end

---Returns the findings, which are only notes, because an app may return whatever its clients have
---stored. For each command or query, they name the first path whose type has changed, and the first
---undeclared one that was an object with the keys 1..n whenever it was not empty.
---@return moonclave.cli.check.finding[]
function M:notes()
  local numbered, notes = {}, {}
  for _, place in ipairs(collections.keys(self.seen)) do
    local name, path = place:match "^(.-) (result.*)$"
    if self.seen[place].numbered then numbered[name] = numbered[name] or path end
  end

  for i, paths in ipairs { self.unstable, numbered } do
    for _, name in ipairs(collections.keys(paths)) do
      local note = { file = "fsm.lua", line = 0, rule = "json type", note = true }
      note.subject, note.cause = name .. ": " .. paths[name], i == 1 and UNSTABLE or NUMBERED
      note.text = note.cause:format(note.subject)
      table.insert(notes, note)
    end
  end
  return notes
end

return M
