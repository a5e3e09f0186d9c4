-- Keeps the indexes that a deploy would drop while their replacements are not ready, for the stored
-- schema of dormant.lua. Such a *retired* index stays until a later deploy no longer needs it.
--
-- A retired index is never unique, so it rejects no write by itself. If it was unique, it has
-- `was_unique`, and src/replicated/fsm/sql/rules.c finds duplicates of the new rule through it.
local declaration = require "moonclave.sandbox.declaration"
local index_changes = require "moonclave.sandbox.index_changes"
local indexes = require "moonclave.sandbox.indexes"

local by_name, names_of = declaration.by_name, declaration.names_of
local counterpart = index_changes.counterpart

local M = {}

local function has_all(columns, names)
  for _, name in ipairs(names) do
    if not columns[name] then return false end
  end
  return true
end

local function share_column(a, b)
  for _, name in ipairs(a.columns) do
    for _, other in ipairs(b.columns) do
      if name == other then return true end
    end
  end
  return false
end

local function finds_children(index, name)
  return index.columns[1] == name and not index.where and not index.ignore_case
end

M.has_all, M.finds_children = has_all, finds_children

-- Returns true if a unique index of `new` that shares a column with `index` is not ready.
local function precedes_rule(index, old, new, stage_of)
  if not index.unique and not index.was_unique then return false end
  for _, rule in ipairs(new.named_indexes or {}) do
    if rule.unique and share_column(index, rule) then
      local was = counterpart(rule, old)
      if not was or not was.unique or stage_of(was) then return true end
    end
  end
  return false
end

-- Returns true if deleting a parent would have to wait for a new index without this one.
local function serves_reference(index, old, new, stage_of)
  local name = index.columns[1]
  local is_needed = by_name(new.columns)[name].references and new.key[1] ~= name
  if not is_needed or not finds_children(index, name) then return false end
  for _, other in ipairs(new.named_indexes) do
    local was = finds_children(other, name) and counterpart(other, old)
    if was and stage_of(was) ~= "building" then return false end
  end
  return true
end

-- Adds the retired indexes to `new`, a table that the new version declares. `old` is that table in
-- the stored schema, with the new names. `builds` has the stages of the indexes that are not ready,
-- as from fsm_write_builds.
function M.add(old, new, builds)
  local function stage_of(index) return (builds[old.old_name .. "." .. index.name] or {}).stage end

  local columns, retired = by_name(new.columns), {}
  for _, index in ipairs(old.named_indexes or {}) do
    local is_usable = stage_of(index) ~= "building"
      and has_all(columns, index.columns)
      and has_all(columns, names_of(index.where) or {})
    local was_unique = is_usable and precedes_rule(index, old, new, stage_of) or nil

    local kept = counterpart(index, new)
    if kept then
      kept.was_unique = not kept.unique and was_unique or nil
    elseif was_unique or is_usable and serves_reference(index, old, new, stage_of) then
      retired[#retired + 1] = {
        name = "_" .. #retired + 1, -- No column begins with a digit, so no `_COLUMN` does.
        columns = index.columns,
        ignore_case = index.ignore_case,
        where = index.where,
        was_unique = was_unique,
      }
    end
  end

  if not retired[1] then return end
  local named = new.named_indexes
  table.move(retired, 1, math.min(#retired, indexes.INDEXES_MAX - #named), #named + 1, named)
  table.sort(named, function(a, b) return a.name < b.name end)
end

return M
