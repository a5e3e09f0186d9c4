-- The values with which runner.lua computes. Most are formulas, such as "the field `id` of the
-- arguments". Equal formulas are the same Lua table, so they can be compared and used as keys.
local M = {}

---A formula has its operands as its list part.
---@class moonclave.cli.check.value
---@field kind string  "constant", "table", "function", "unknown", or the operator of a formula: one
---  of Lua's, or "index", "call", "choice" (any of the operands) or "global"
---@field constant? any
---@field depth? integer  of a formula: how deeply its operands are nested
---@field fields? table<moonclave.cli.check.value, moonclave.cli.check.value>  of a table
---@field keys? moonclave.cli.check.value[]  of a table, in the order of their first assignment
---@field home? moonclave.cli.check.value  where a table is stored
---@field class? moonclave.cli.check.value  of a table: the `__index` of its metatable
---@field cases? table[]  of a function's result: { value, path } for each `return`
---@field [any] any

local DEPTH_MAX = 12

local known = setmetatable({}, { __mode = "v" })

---@param value any
---@return moonclave.cli.check.value
function M.constant(value)
  local text = ("%q"):format(value)
  local found = known[text] or { kind = "constant", constant = value }
  known[text] = found
  return found
end

---@param kind string
---@param ... moonclave.cli.check.value
---@return moonclave.cli.check.value
function M.formula(kind, ...)
  local text = kind .. (" %p"):rep(select("#", ...)):format(...)
  local found, depth = known[text] or { kind = kind, ... }, 0
  for _, operand in ipairs { ... } do
    depth = math.max(depth, operand.depth or 0)
  end
  found.depth = depth + 1
  known[text] = found
  return found
end

---@return moonclave.cli.check.value
function M.unknown() return { kind = "unknown" } end

---@return moonclave.cli.check.value
function M.table() return { kind = "table", fields = {}, keys = {}, may_lack = {} } end

M.NIL, M.STATE, M.ARGUMENTS, M.CONTEXT = M.constant(nil), M.unknown(), M.unknown(), M.unknown()

---Returns `base[key]`. The key may also be given as a string or an integer.
---@param base moonclave.cli.check.value
---@param key moonclave.cli.check.value|string|integer
---@return moonclave.cli.check.value
function M.index(base, key)
  if type(key) ~= "table" then key = M.constant(key) end
  local inherited = base.class and base.class.fields[key]
  return base.fields and base.fields[key] or inherited or M.formula("index", base, key)
end

M.USER_ID = M.index(M.index(M.CONTEXT, "user"), "id")

---Returns the field of a table that the code has built, or nil if none is known.
---@param base moonclave.cli.check.value?
---@param name string
---@return moonclave.cli.check.value?
function M.field(base, name) return base and base.fields and base.fields[M.constant(name)] end

---@param a moonclave.cli.check.value?
---@param b moonclave.cli.check.value
---@return moonclave.cli.check.value
function M.choice(a, b) return (a == b or not a) and b or M.formula("choice", a, b) end

---Returns an element of a list of values. With `is_open`, the list may have further values.
---@param list table
---@param i integer
---@return moonclave.cli.check.value
function M.nth(list, i) return list[i] or list.is_open and M.unknown() or M.NIL end

---Returns the values that a value may be, for example both of `a or b`.
---@param value moonclave.cli.check.value
---@return moonclave.cli.check.value[]
function M.alternatives(value)
  local list, seen = {}, {}
  local function add(one)
    if seen[one] then return end
    seen[one] = true
    if one.kind == "choice" or one.kind == "or" then add(one[1]) end
    if one.kind == "choice" or one.kind == "or" or one.kind == "and" then return add(one[2]) end
    list[#list + 1] = one
  end
  add(value)
  return list
end

---Returns true if `test` accepts the value, or any value from which it is computed.
---@param value moonclave.cli.check.value
---@param test fun(part: moonclave.cli.check.value): any
---@param seen? table
---@return boolean
function M.has(value, test, seen)
  seen = seen or {}
  if seen[value] then return false end
  seen[value] = true
  if test(value) then return true end
  for _, part in pairs(value.fields or { table.unpack(value) }) do
    if M.has(part, test, seen) then return true end
  end
  return false
end

---Returns a name such as "table.insert" or "ctx.sql.range", or nil for a value that has none.
---@param value moonclave.cli.check.value
---@return string?
function M.name_of(value)
  if value == M.CONTEXT then return "ctx" end
  if value.kind == "global" then return value[1].constant end
  local base = value.kind == "index" and value[2].constant and M.name_of(value[1])
  return base and ("%s.%s"):format(base, value[2].constant) or nil
end

-- Returns the constant parts of a key, with * for each other part.
local function pattern_of(key, depth)
  if key.kind == "constant" then return tostring(key.constant) end
  if depth > DEPTH_MAX or key.kind ~= ".." and key.kind ~= "key" then return "*" end
  local text = ""
  for _, part in ipairs(key) do
    text = text .. pattern_of(part, depth + 1)
  end
  return (text:gsub("%*+", "*"))
end

---Returns a text such as "state.users[*].sessions" that is the same for all values that are stored
---in the same kind of place. Returns nil for a value that is not part of the state.
---@param value moonclave.cli.check.value
---@param seen? table
---@return string?
function M.place_of(value, seen)
  seen = seen or {}
  if seen[value] then return nil end
  seen[value] = true
  for _, one in ipairs(M.alternatives(value)) do
    if one == M.STATE then return "state" end
    local place = one.home and M.place_of(one.home, seen)
    if place then return place end
    place = one.kind == "index" and M.place_of(one[1], seen) or nil
    if place then
      local pattern = pattern_of(one[2], 0)
      return (pattern:find "^[%a_][%w_]*$" and "%s.%s" or "%s[%s]"):format(place, pattern)
    end
  end
  return nil
end

return M
