-- Finds the declarations that a deploy narrows: input that the running app accepts and the new one
-- rejects, and results that promise less. Old clients and open workflows still rely on them.
-- Types are in the normal form of ../../../sandbox/types.lua.
local collections = require "moonclave.base.collections"
local types = require "moonclave.sandbox.types"

local M = {}

local ANY = { type = "any", optional = true }
local TEXT = { type = "string", optional = true }
local WIDER = { integer = "number", string = "bytes", record = "map" }
local CHARACTER_BYTES_MAX = 4
-- The parts of a request. All values in a part with `is_text` arrive as strings.
local PARTS = {
  { name = "params", is_text = true },
  { name = "query", is_text = true },
  { name = "body" },
  { name = "multipart", is_text = true },
}

local function note(job, path, text, ...)
  table.insert(job.changes, path .. " " .. text:format(...))
end

local function has_type_of(old, new) return new.type == old.type or new.type == WIDER[old.type] end

-- ---- input ----

local function is_within(new, low, high)
  return low >= (new.min or low) and high <= (new.max or high)
end

local function accepts(new, value)
  if new.one_of then return collections.contains(new.one_of, value) end
  local size = new.type == "string" and utf8.len(value)
    or new.type == "bytes" and #value
    or value
  return is_within(new, size, size)
end

-- Compares only the type and its options, and not the types of fields and items.
local function accepts_all(job, old, new)
  local is_free = not (new.min or new.max or new.one_of)
  local is_string = new.type == "string" or new.type == "bytes"
  if job.is_text and is_free and is_string and old.type ~= "bytes" then return not old.items end
  if not has_type_of(old, new) then return false end
  for _, value in ipairs(old.one_of or {}) do
    if not accepts(new, value) then return false end
  end
  if old.one_of or new.one_of then return old.one_of ~= nil end
  local is_number = old.type == "integer" or old.type == "number"
  local factor = old.type == "string" and new.type == "bytes" and CHARACTER_BYTES_MAX or 1
  local low = old.min or is_number and -math.huge or 0
  return is_within(new, low, (old.max or math.huge) * factor)
end

local compare_input

local function compare_field(job, path, old_record, old, new_record, new)
  local was_required = old and types.is_required(old_record, old)
  local was_nullable = old and not job.is_text and types.accepts_null(old)
  if types.is_required(new_record, new) and not was_required then
    note(job, path, "is now required")
  elseif was_nullable and not types.accepts_null(new) then
    note(job, path, "can no longer be null")
  end
  if old then compare_input(job, path, old, new) end
end

function compare_input(job, path, old, new)
  if new.type == "any" then return end

  -- A name that a query string or a form gives once is also a list of one item.
  if job.is_text and new.items and not old.items then
    return compare_input(job, path, old, new.items)
  end
  if not accepts_all(job, old, new) then return note(job, path, "must now be %s", new.text) end
  if old.items then return compare_input(job, path .. "[]", old.items, new.items) end

  for _, name in ipairs(collections.keys(old.fields or {})) do
    local inner = path .. "." .. name
    if new.items then
      compare_input(job, inner, old.fields[name], new.items)
    elseif not new.fields[name] then
      note(job, inner, job.ignores_unknown and "is now ignored" or "is now rejected")
    end
  end

  for _, name in ipairs(collections.keys(new.fields or {})) do
    compare_field(job, path .. "." .. name, old, old.fields[name], new, new.fields[name])
  end
end

-- Compares the arguments, or one part of a request. `old` is nil if it was not declared.
local function compare_part(job, path, old, new)
  if not new then return end
  if new.fields and not job.ignores_unknown and (not old or job.ignored_unknown) then
    note(job, path, "can no longer have undeclared names")
  end
  if not old and new.fields then
    old = { type = "record", fields = {}, optional = true }
    for name in pairs(new.fields) do
      old.fields[name] = job.is_text and TEXT or ANY
    end
  elseif not old and new.type == "bytes" then
    old = { type = "bytes", optional = true }
  end
  -- A missing body counts as an empty record.
  if new.fields then return compare_input(job, path, old, new) end
  compare_field(job, path, ANY, old or ANY, ANY, new)
end

-- ---- results ----

-- A result without a declaration may have had any field, so a first declaration can hide some.
local function compare_result(job, path, old, new)
  if not new or new.type == "any" then return end
  if not old or old.type == "any" then
    if new.fields then return note(job, path, "now has only its declared fields") end
    return new.items and compare_result(job, path .. "[]", nil, new.items)
  end

  if not has_type_of(new, old) and not has_type_of(old, new) then
    return note(job, path, "is now %s", new.text)
  end
  if new.items and old.items then
    return compare_result(job, path .. "[]", old.items, new.items)
  end
  if new.fields and not old.fields then return compare_result(job, path, nil, new) end

  for _, name in ipairs(collections.keys(new.fields and old.fields or {})) do
    local was, field, inner = old.fields[name], new.fields[name], path .. "." .. name
    if not field then
      note(job, inner, "is no longer returned")
    elseif types.is_present(old, was) and not types.is_present(new, field) then
      note(job, inner, "may now be missing")
    end
    compare_result(job, inner, was, field)
  end
end

-- ---- commands, queries and routes ----

local function changes_of_function(old, new)
  local job = { changes = {} }
  compare_part(job, "arguments", types.arguments_of(old), types.arguments_of(new))
  compare_result(job, "result", old.result, new.result)
  return job.changes
end

local function changes_of_route(pattern, old, new)
  local default = (pattern:find "^GET " or pattern:find "^HEAD ") and "ignore"
  local changes = {}
  for _, part in ipairs(PARTS) do
    local is_path = part.name == "params" -- It always has exactly the names of the pattern.
    local job = {
      changes = changes,
      is_text = part.is_text,
      ignored_unknown = (old.unknown or default) == "ignore",
      ignores_unknown = is_path or (new.unknown or default) == "ignore",
    }

    local was = old[part.name]
    if is_path and new.params and not was then
      was = { type = "record", fields = {} }
      for name in pairs(new.params.fields) do
        was.fields[name] = { type = "string" }
      end
    end
    compare_part(job, part.name, was, new[part.name])
  end

  compare_result({ changes = changes }, "result", old.result, new.result)
  return changes
end

---Returns a list of { name, changes }, where `changes` is a list of texts. `before` is the result
---of scripts.running_declarations, and `after` has the new app's `declare` and `route_types`, which
---may be nil. Names that only one version has are left out.
function M.list(before, after)
  local list = {}
  local function add(name, changes)
    if changes[1] then table.insert(list, { name = name, changes = changes }) end
  end
  local existed =
    collections.merge(collections.set(before.commands), collections.set(before.queries))
  for _, name in ipairs(collections.keys(after.declare or {})) do
    local old = (before.declare or {})[name] or {}
    if existed[name] then add(name, changes_of_function(old, after.declare[name])) end
  end
  for _, pattern in ipairs(collections.keys(after.route_types or {})) do
    local old = (before.route_types or {})[pattern] or {}
    if before.routes[pattern] then
      add(pattern, changes_of_route(pattern, old, after.route_types[pattern]))
    end
  end
  return list
end

---Returns a line of text for each change in the result of M.list.
function M.texts(list)
  local texts = {}
  for _, one in ipairs(list) do
    for _, change in ipairs(one.changes) do
      texts[#texts + 1] = one.name .. ": " .. change
    end
  end
  return texts
end

return M
