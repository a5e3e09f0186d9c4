-- Makes and compares the records that a cluster keeps of its unfinished imports.
-- src/replicated/fsm/features/unfinished.c describes their fields, and enforces their locks.
local collections = require "moonclave.base.collections"
local printer = require "moonclave.base.printer"

local PATHS_MAX = 1000 -- an import that replaces more tables of the state locks the whole state
local DEPTH_MAX = 8 -- a deeper table is locked together with its neighbours

local M = {}

-- Returns the tree `locks` with a path added, from its key at `depth` on.
local function with_path(locks, path, depth)
  if locks == true or depth > math.min(#path, DEPTH_MAX) then return true end
  locks = locks or {}
  locks[path[depth]] = with_path(locks[path[depth]], path, depth + 1)
  return locks
end

-- Returns the record for a finished plan (plan.lua) of the file `file_name`. `only` is the value of
-- --table, or nil.
function M.record(plan, file_name, only)
  local name = file_name:match "[^/]*$" .. (only and " --table " .. only or "")
  local record = { name = name, line = plan.from, keys = #plan.refilled > PATHS_MAX or nil }
  local unit = plan.steps.is_sorted and "position" or plan.steps.unit
  record.unit, record.fingerprint = unit ~= "line" and unit or nil, plan.steps.fingerprint
  for _, path in ipairs(plan.refilled) do
    record.keys = with_path(record.keys, path, 1)
  end
  -- The summary does not warn of overwriting keys of an empty table, so no client may add any.
  for _, path in ipairs(not plan.mode and plan.existing.empty_paths or {}) do
    record.keys = with_path(record.keys, path, 1)
  end
  for table_name, is_emptied in pairs(plan.emptied) do
    if is_emptied then record.tables = with_path(record.tables, { table_name }, 1) end
  end
  for table_name in pairs(plan.status.level >= 8 and plan.rows or {}) do
    local path = { table_name }
    if plan:has_found_empty(table_name) then record.empty = with_path(record.empty, path, 1) end
    if plan.checked[table_name] then
      record.tables = with_path(record.tables, path, 1)
      record.checked = with_path(record.checked, path, 1)
    end
  end
  return record
end

local function covers(locks, others)
  if locks == true or not others then return true end
  if not locks or others == true then return false end
  for key, inner in pairs(others) do
    if not covers(locks[key], inner) then return false end
  end
  return true
end

-- Returns true if nothing remains to be done for the record `old` after the import with the record
-- `new` has ended: that import has resumed it, repeated it, or replaced all its tables again.
function M.completes(new, old)
  if new.line > 1 and new.name == old.name then return true end
  local has_replaced = old.keys or not covers(old.empty, old.tables)
  if not has_replaced and new.name == old.name then return true end
  if not (old.keys or old.tables) then return false end
  return covers(new.keys, old.keys) and covers(new.tables, old.tables)
end

-- Returns the line at which the import `name` has last stopped, or nil, whether it has locks, and
-- the fingerprint of its file (places.lua). `records` are oldest first.
function M.stopped_at(records, name)
  local line, has_locks, fingerprint
  for _, record in ipairs(records) do
    if record.name == name then
      line, has_locks = record.line, has_locks or (record.keys or record.tables) ~= nil
      fingerprint = record.fingerprint
    end
  end
  return line, has_locks, fingerprint
end

-- Describes a record in one line. `locks` has the `tables` and `keys` that are incomplete.
local function describe(record, locks)
  local text = ("the import of %s, before %s %d"):format(
    printer.line(record.name),
    record.unit or "line",
    record.line
  )
  local parts = printer.sorted_keys(locks.tables)
  if locks.keys then table.insert(parts, "the state") end
  return parts[1] and ("%s (incomplete: %s)"):format(text, table.concat(parts, ", ")) or text
end

-- Returns a line for each file of the records, which are oldest first. The newest record of a file
-- says how far its import has come, but only the first one may have the locks.
function M.describe(records)
  local newest, locks, lines = {}, {}, {}
  for _, record in ipairs(records) do
    local all = locks[record.name] or { tables = {} }
    all.keys = all.keys or record.keys
    collections.merge(all.tables, record.tables or {})
    newest[record.name], locks[record.name] = record, all
  end
  for i, name in ipairs(printer.sorted_keys(newest)) do
    lines[i] = describe(newest[name], locks[name])
  end
  return lines
end

return M
