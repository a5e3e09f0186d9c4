-- Looks up paths in a stored tree without decoding it. `parent` is a pointer to a table, as from
-- machine:scan (src/tools/bindings/fsmcore.c) or a backup's reader:roots(). A `parent` of nil is
-- the root of the machine's state, and false is a table that does not exist.
local M = {}

-- Returns the value at a path of keys below `parent`, or nil. For a table, returns a pointer and
-- its number of keys.
function M.get(machine, parent, key, ...)
  if parent == false then return nil, nil end
  local value, count = machine:get(parent, key)
  if not ... then return value, count end
  return M.get(machine, count ~= nil and value, ...)
end

-- Returns the number of keys of the table at a path, or 0 if there is no such table.
function M.count(...) return select(2, M.get(...)) or 0 end

-- Returns an iterator over the sorted keys and the values of the table at a path. The iterator
-- yields nothing if there is no such table.
function M.entries(machine, ...)
  local found, count = M.get(machine, ...)
  return count and machine:scan(found) or function() end
end

return M
