-- Lists of names, and suggestions for mistyped ones.
local collections = require "moonclave.base.collections"
local program = require "moonclave.program"

local M = {}

---The base functions of Lua that neither load code nor reach outside the Lua state.
M.LUA_FUNCTIONS = {
  "assert",
  "error",
  "getmetatable",
  "ipairs",
  "next",
  "pairs",
  "pcall",
  "rawequal",
  "rawget",
  "rawlen",
  "rawset",
  "select",
  "setmetatable",
  "tonumber",
  "tostring",
  "type",
  "xpcall",
}

---Returns the end of an error message: a suggestion (": did you mean put?"), or the list of names.
---@param wrong any
---@param names string[]
function M.hint(wrong, names)
  local best = program.nearest(tostring(wrong), names)
  if best then return ": did you mean " .. best .. "?" end
  return #names > 0 and ": there are " .. table.concat(names, ", ") or ": there are none"
end

---Returns the string keys of a table, sorted.
---@param t table
function M.of(t)
  local names = {}
  for name in pairs(t) do
    if type(name) == "string" then names[#names + 1] = name end
  end
  table.sort(names)
  return names
end

---Raises an error if `options` has a name that is not in `known`. `level` is the level that the
---caller would pass to `error`.
---@param what string  the function that takes the options
---@param options? table
---@param known string[]
---@param level integer
function M.check(what, options, known, level)
  level = level > 0 and level + 1 or 0
  if options ~= nil and type(options) ~= "table" then
    error(what .. ": options must be a table", level)
  end
  local set = collections.set(known)
  for name in pairs(options or {}) do
    if not set[name] then
      error(("%s has no option %s%s"):format(what, tostring(name), M.hint(name, known)), level)
    end
  end
end

return M
