-- Describes how a deploy changes the indexes, references and searched columns of an SQL table, for
-- schema.lua. No such change loses data, so all of them are allowed.
local by_name = require "moonclave.sandbox.declaration".by_name
local contents_of = require "moonclave.sandbox.indexes".contents_of
local describe_search = require "moonclave.sandbox.indexes".describe_search

local M = {}

local function renamed_list(list, names)
  local renamed = {}
  for i, name in ipairs(list) do
    renamed[i] = names[name] or name
  end
  return renamed
end

local function renamed_index(index, names)
  local where = {}
  for name, values in pairs(index.where or {}) do
    where[names[name] or name] = values
  end
  return {
    name = index.name,
    columns = renamed_list(index.columns, names),
    unique = index.unique,
    was_unique = index.was_unique,
    ignore_case = index.ignore_case,
    where = index.where and where,
  }
end

-- Returns { key, indexes, named_indexes, search, tokenizer } of a table of a schema, with the
-- columns renamed as the map `names` says.
function M.with_names(old, names)
  local unnamed, named = {}, {}
  for i, index in ipairs(old.indexes) do
    unnamed[i] = renamed_list(index, names)
  end
  for i, index in ipairs(old.named_indexes or {}) do
    named[i] = renamed_index(index, names)
  end
  return {
    key = renamed_list(old.key, names),
    indexes = unnamed,
    named_indexes = named[1] and named,
    search = old.search and renamed_list(old.search, names),
    tokenizer = old.tokenizer,
  }
end

-- Returns the named index of the table `other` that has the same contents as `index`, or nil.
function M.counterpart(index, other)
  local contents = contents_of(index)
  for _, candidate in ipairs(other.named_indexes or {}) do
    if contents_of(candidate) == contents then return candidate end
  end
end

-- Calls found(columns as text) for each index of `one` that `other` lacks.
local function each_extra_index(one, other, found)
  local has = {}
  for _, index in ipairs(other.indexes) do
    has[table.concat(index, ", ")] = true
  end
  for _, index in ipairs(one.indexes) do
    local text = table.concat(index, ", ")
    if not has[text] then found(text) end
  end
end

local function compare_unnamed(name, old, new, note)
  each_extra_index(new, old, function(on) note("adds", "an index on %s (%s)", name, on) end)
  each_extra_index(
    old,
    new,
    function(on) note("changes", "drops the index on %s (%s)", name, on) end
  )
end

-- Returns true for an index that only the stored schema has (retired.lua).
local function is_retired(index) return index.name:find "^_%d" ~= nil end
M.is_retired = is_retired

local function compare_named(name, old, new, note)
  local function describe(index)
    if is_retired(index) then
      return ("the retired index on %s %s"):format(name, contents_of(index))
    end
    local kind = index.unique and "unique index" or "index"
    return ("the %s %s.%s on %s"):format(kind, name, index.name, contents_of(index))
  end

  for _, index in ipairs(new.named_indexes or {}) do
    local was = M.counterpart(index, old)
    if is_retired(index) then
      if was and not is_retired(was) then
        note("changes", "retires %s: a later deploy drops it", describe(was))
      end
      was = nil
    elseif not was or is_retired(was) then
      note("adds", "%s", describe(index))
      was = nil
    end

    if was and was.name ~= index.name then
      note("renames", "the index %s.%s to %s", name, was.name, index.name)
    end
    if was and was.unique ~= index.unique then
      local format = index.unique and "makes the index %s.%s unique"
        or "allows duplicates in the index %s.%s"
      note("changes", format, name, index.name)
    end
  end

  for _, index in ipairs(old.named_indexes or {}) do
    if not M.counterpart(index, new) then note("changes", "drops %s", describe(index)) end
  end
end

local function compare_references(name, old, new, note)
  local before = by_name(old.columns)
  for _, column in ipairs(new.columns) do
    local was, path = before[column.name] or {}, name .. "." .. column.name
    if was.references and was.references ~= column.references then
      note("changes", "drops the reference from %s to %s", path, was.references)
    end
    if column.references and was.references ~= column.references then
      local action = column.on_delete and (', with on_delete = "%s"'):format(column.on_delete)
        or ""
      note("adds", "a reference from %s to %s%s", path, column.references, action)
    elseif column.references and was.on_delete ~= column.on_delete then
      note("changes", 'sets on_delete of %s to "%s"', path, column.on_delete or "reject")
    end
  end
end

local function compare_search(name, old, new, note)
  local before, after = describe_search(old), describe_search(new)
  if before ~= after then
    if after then note("adds", "a search index on %s %s", name, after) end
    if before then note("changes", "drops the search index on %s %s", name, before) end
  elseif old.tokenizer ~= new.tokenizer then
    note("changes", "rebuilds the search index on %s, so that all emoji separate words", name)
  end
end

-- Calls note(kind, format, ...) for each difference between two versions of the table `name`, with
-- the kinds of schema.compare. `old` must already have the new names.
function M.compare(name, old, new, note)
  compare_unnamed(name, old, new, note)
  compare_named(name, old, new, note)
  compare_references(name, old, new, note)
  compare_search(name, old, new, note)
end

return M
