-- What is known at one point of a command: which conditions hold, and what its variables contain.
-- A path is copied where the code branches, and two paths are joined where the branches meet.
local collections = require "moonclave.base.collections"
local maps = require "moonclave.cli.check.rules.paths.maps"
local values = require "moonclave.cli.check.rules.paths.values"

local M = {}

local CONVERSIONS = collections.set { "math.tointeger", "math.type", "tonumber" }

---The first three fields are those of maps.lua.
---@class moonclave.cli.check.path
---@field facts table  whether a value counts as true
---@field variables table  the values of the locals that are assigned again
---@field marks table  a set for the rules; a join keeps the marks of both paths
---@field tested? table  the last `if` that the path depends on, as { condition, earlier, depth }
---@field declared? table  the declared arguments of the running command or query

---@param path moonclave.cli.check.path
---@return moonclave.cli.check.path
function M.copy(path) return collections.merge({}, path) end

---Changes one key in one of the path's maps.
---@param path moonclave.cli.check.path
---@param field "facts"|"variables"|"marks"
---@param key table
---@param value any
function M.set(path, field, key, value) path[field] = maps.with(path[field], key, value) end

local function shared_test(a, b)
  if a == b or not (a and b) then return b and a end
  if a.depth > b.depth then return shared_test(a.earlier, b) end
  return shared_test(a, b.earlier)
end

local function first(value) return value end

---Returns what is known where two paths meet. A nil path is one that never gets there.
---@param a moonclave.cli.check.path?
---@param b moonclave.cli.check.path?
---@return moonclave.cli.check.path?
function M.join(a, b)
  if not (a and b) then return a or b end
  return {
    facts = maps.join(a.facts, b.facts),
    variables = maps.join(a.variables, b.variables, values.choice),
    marks = maps.join(a.marks, b.marks, first),
    tested = shared_test(a.tested, b.tested),
    declared = a.declared or b.declared,
  }
end

---Joins a list of paths, and `last`. It begins at the end, because each path has usually branched
---off shortly before the next one, and a join of similar paths is cheap.
---@param list moonclave.cli.check.path[]
---@param last moonclave.cli.check.path?
---@return moonclave.cli.check.path?
function M.join_all(list, last)
  for i = #list, 1, -1 do
    last = M.join(list[i], last)
  end
  return last
end

---Returns whether a value counts as true, or nil if that is not known.
---@param path moonclave.cli.check.path
---@param value moonclave.cli.check.value
---@return boolean?
function M.truth(path, value)
  if value.kind == "constant" then return not not value.constant end
  return value.kind == "table" or value.kind == "function" or maps.get(path.facts, value)
end

local function assume_equality(path, a, b, are_equal)
  if b == values.NIL then return M.assume(path, a, not are_equal) end
  if not are_equal then return end
  if a.kind == "call" and tostring(values.name_of(a[1])):find "type$" and a[2] then
    M.assume(path, a[2], b.constant ~= "nil")
  elseif a.kind ~= "constant" and b.constant ~= false and not M.may_be_nil(path, b) then
    M.assume(path, a, true)
  end
end

-- Notes the facts on which all those `return`s agree that can have given a result this outcome.
local function assume_cases(path, cases, is_true)
  local possible = {}
  for _, case in ipairs(cases) do
    if M.truth(case.path, case.value) ~= not is_true then
      table.insert(possible, M.copy(case.path))
      M.assume(possible[#possible], case.value, is_true)
    end
  end
  path.facts = maps.join(path.facts, (M.join_all(possible) or path).facts, first)
end

---Notes that a value counts as true or as false, and what follows from that.
---@param path moonclave.cli.check.path
---@param value moonclave.cli.check.value
---@param is_true boolean
function M.assume(path, value, is_true)
  if maps.get(path.facts, value) == is_true then return end
  M.set(path, "facts", value, is_true)
  local kind, a, b = value.kind, value[1], value[2]
  if value.cases then
    local cases = value.cases
    value.cases = nil -- A function may return the result of its earlier call.
    assume_cases(path, cases, is_true)
    value.cases = cases
  elseif kind == "call" and is_true and b and CONVERSIONS[values.name_of(a)] then
    M.assume(path, b, true)
  elseif kind == "not" then
    M.assume(path, a, not is_true)
  elseif kind == (is_true and "and" or "or") or kind == "index" and is_true then
    M.assume(path, a, is_true)
    M.assume(path, b, is_true)
  elseif kind == "==" or kind == "~=" then
    assume_equality(path, a, b, is_true == (kind == "=="))
    assume_equality(path, b, a, is_true == (kind == "=="))
  end
end

---Returns the results of a call. Each remembers its `return`s, so that a test of one result, as in
---`if err then`, tells about the other results and about the arguments.
---@param returns { values: table, path: moonclave.cli.check.path }[]
---@return table  a list of values
function M.results_of(returns)
  if not returns[2] then return returns[1] and returns[1].values or {} end
  local results, count = { is_open = returns[#returns].values.is_open }, 0
  for _, one in ipairs(returns) do
    count = math.max(count, #one.values)
  end

  for i = 1, count do
    local cases, result = {}, nil
    for at, one in ipairs(returns) do
      cases[at] = { value = values.nth(one.values, i), path = one.path }
      result = values.choice(result, cases[at].value)
    end
    results[i] = result
    if result ~= cases[1].value and result ~= cases[#cases].value then
      result.cases = cases
      for _, case in ipairs(cases) do
        M.set(case.path, "facts", result, M.truth(case.path, case.value))
      end
    end
  end
  return results
end

-- Returns the declared type of an argument or of its field, or false if it has none. Returns nil
-- for any other value.
local function type_of(path, value)
  if value == values.ARGUMENTS then return { fields = path.declared } end
  local record = value.kind == "index" and type_of(path, value[1])
  if record == nil or value.kind ~= "index" then return nil end
  return record and record.fields and record.fields[value[2].constant] or false
end

---Returns true if the code or the declarations show that a value can be nil here.
---@param path moonclave.cli.check.path
---@param value moonclave.cli.check.value
---@param seen? table
---@return boolean
function M.may_be_nil(path, value, seen)
  seen = seen or {}
  if maps.get(path.facts, value) or seen[value] then return false end
  seen[value] = true
  local kind, a, b = value.kind, value[1], value[2]
  if kind == "or" then return M.may_be_nil(path, b, seen) end
  if kind == "choice" or kind == "and" then
    return M.may_be_nil(path, a, seen) or M.may_be_nil(path, b, seen)
  end
  if kind ~= "index" or b.is_position then return value == values.NIL end

  local declared = type_of(path, value)
  if declared then return declared.optional == true and declared.default == nil end
  if declared == false then return not path.declared end
  return value == values.USER_ID[1] or b.kind ~= "constant" and values.place_of(a) ~= nil
end

return M
