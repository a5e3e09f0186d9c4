-- Tracks which paths of the state will be tables while an import runs, so that its plan can reject
-- a line whose table does not exist.
--
-- The shape of a value is false if it is not a table, and true if it is a table without nested
-- tables. Otherwise it is a map from keys to shapes. The shapes of the cluster's own tables are
-- filled on demand.
local printer = require "moonclave.base.printer"

local M = {}
M.__index = M

-- Only the shape of a table of the cluster has this key. Its value is false if the table is empty.
local HAS_KEYS = {}

-- `existing` comes from existing.lua.
function M.new(existing)
  return setmetatable({ existing = existing, root = { [HAS_KEYS] = true } }, M)
end

local function shape_of(value)
  if type(value) ~= "table" then return false end
  local shape
  for key, inner in pairs(value) do
    if type(inner) == "table" then
      shape = shape or {}
      shape[key] = shape_of(inner)
    end
  end
  return shape or true
end

-- Returns the shape of the table that holds the key at `path`.
local function find_parent(self, path)
  local shape = self.root
  for depth = 1, #path - 1 do
    local key = path[depth]
    if shape[key] == true then
      shape[key] = {}
    elseif shape[key] == nil and shape[HAS_KEYS] then
      local has_keys = self.existing:has_keys { table.unpack(path, 1, depth) }
      shape[key] = has_keys ~= nil and { [HAS_KEYS] = has_keys }
    end
    shape = shape[key]
    if not shape then
      local name = printer.path { "state", table.unpack(path, 1, depth) }
      error(
        name .. " is not a table: correct the path, or assign {} to it in an earlier line",
        0
      )
    end
  end
  return shape
end

-- Notes that a line assigns a value. Returns true if the key is in a table of the cluster that is
-- not empty. Raises an error message if the key's table will not exist.
function M:assign(path, value)
  local shape = find_parent(self, path)
  shape[path[#path]] = shape_of(value)
  return shape[HAS_KEYS]
end

-- Like `assign`, for the lists `keys` and `shapes` of a run beside the key at `path`.
function M:assign_run(path, keys, shapes)
  local shape = find_parent(self, path)
  for i = 1, #keys do
    shape[keys[i]] = shapes[i]
  end
  return shape[HAS_KEYS]
end

return M
