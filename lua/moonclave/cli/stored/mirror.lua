-- A copy of a replica's state (moonclave.replica), from which `inspect replay` learns the values
-- that an entry has replaced. An update reads only the keys that were written. A change is { keys,
-- before, after }, where nil means no value.
local between_values = require "moonclave.cli.stored.changes".between_values
local null = require "moonclave.channel".null
local path_hash = require "moonclave.replica".path_hash

local M = {}
M.__index = M

local function is_table(value) return type(value) == "table" and value ~= null end

local function below(keys, key)
  local longer = { table.unpack(keys) }
  longer[#longer + 1] = key
  return longer
end

local function child(value, key)
  if is_table(value) then return value[key] end
end

-- Returns the part of a change that is at or below the path `wanted`, or nil. `wanted` is a list of
-- texts, in which "7" also means the integer 7.
function M.within(change, wanted)
  local keys, before, after = change.keys, change.before, change.after
  for i, key in ipairs(wanted) do
    if keys[i] == nil then
      if child(before, key) == nil and child(after, key) == nil then
        key = tonumber(key) or key
      end
      keys, before, after = below(keys, key), child(before, key), child(after, key)
    end
    if tostring(keys[i]) ~= wanted[i] then return nil end
  end
  if before ~= nil or after ~= nil then
    return { keys = keys, before = before, after = after }
  end
end

-- Records the keys that lead to each table in a value, by the hash of the table's path. Without
-- `keys` it forgets them.
local function record_paths(paths, at, value, keys)
  if not is_table(value) then return end
  paths[at] = keys
  for key, inner in pairs(value) do
    if is_table(inner) then
      record_paths(paths, path_hash(at, key), inner, keys and below(keys, key))
    end
  end
end

function M.new(replica)
  local self = setmetatable({ replica = replica, root = replica:get {}, paths = {} }, M)
  record_paths(self.paths, path_hash(), self.root, {})
  return self
end

function M:get(keys, count)
  local value = self.root
  for i = 1, count or #keys do
    value = child(value, keys[i])
  end
  return value
end

-- Updates the copy, and returns the changes. `written` is from replica:apply; if it is nil,
-- anything may have changed.
function M:update(written)
  local writes, changes = {}, {}
  for i, write in ipairs(written or { { path_hash() } }) do
    local at, key = write[1], write[2]
    if self.paths[at] then -- otherwise the table is new, and the write of a parent has copied it
      writes[#writes + 1] =
        { order = i, at = key and path_hash(at, key) or at, keys = below(self.paths[at], key) }
    end
  end
  table.sort(
    writes,
    function(a, b) return #a.keys < #b.keys or #a.keys == #b.keys and a.order < b.order end
  )

  for _, write in ipairs(writes) do
    local keys, count = write.keys, #changes
    local before, after = self:get(keys), self.replica:get(keys)
    if #between_values(keys, before, after, changes) > count then
      record_paths(self.paths, write.at, before)
      record_paths(self.paths, write.at, after, keys)
      if keys[1] then
        self:get(keys, #keys - 1)[keys[#keys]] = after
      else
        self.root = after
      end
    end
  end
  return changes
end

return M
