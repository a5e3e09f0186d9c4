-- Finds the lines of an import that break a unique index or a reference, before anything is sent.
--
-- Like the state machine, it checks unique indexes at each row, and references at the end of each
-- batch. The index keys come from the machine's own encoder. A temporary database maps primary keys
-- and unique values to the last line that had them, and lists the lines that later ones replace.
-- A table whose rows replace none needs less: its unique values go to a key set, which is searched
-- at the end, and its primary keys matter only if it is a parent.
-- Parents are also looked up in the cluster, but its rows are not searched for duplicates or
-- children. Filled and computed columns get their values from the app's own functions first.
local archive = require "moonclave.archive"
local fail = require "moonclave.base.errors".fail
local formats = require "moonclave.rows"
local line_formats = require "moonclave.lines"
local printer = require "moonclave.base.printer"

local LOOKUP_ROWS = 400 -- one SELECT looks up this many parents
local NOTED_MAX = 200000 -- a reference remembers this many parents
local WITHOUT_RULE = ". To import the rows as they are, deploy the app without this rule"
local PARENTS_FIRST = ". If that row comes much later, sort the file so that parents come first, "
  .. "or deploy the app without the reference, import, and add the reference again"

local M = {}
M.__index = M

-- By error code: the advice for a line that breaks a rule.
M.ADVICE = {
  duplicate = ". Change or remove one of the two rows" .. WITHOUT_RULE,
  missing_parent = ". Import its parent first, or remove the line" .. WITHOUT_RULE,
  has_children = ". Replacing a table deletes all its rows first, and an import does not "
    .. "cascade or set NULL: import both tables together, or "
    .. "change or delete the referring rows first. If the file has the row that they refer to, "
    .. "the table is too large to replace while others refer to it: use --mode update",
}

-- `options` has name (of the file), places, schema, existing (existing.lua), batch_lines (the
-- most), load_app (which returns a machine with the cluster's app), and keeps_first if a row never
-- replaces another. has_distinct_keys(name) returns true if no key of that table occurs twice, and
-- no line empties it after a row. The result has `unchecked`, the set of the tables whose rows in
-- the cluster could conflict with the file. With the option skips_orphans, a missing parent is no
-- error, and the result has the number of one such child as `orphan_line`.
function M.new(options)
  local self = setmetatable({
    options = options,
    seen = archive.seen_keys(),
    unique_values = line_formats.key_set(),
    tables = {},
    references = {},
    lines = {}, -- those that wait for apply_lines, as { target, number, keys of several rows }
    unchecked = {},
  }, M)

  for name, declared in pairs(options.schema) do
    -- `emptied` is the last line that has emptied the table.
    local target =
      { name = name, declared = declared, unique = {}, references = {}, emptied = 0 }
    target.checker = line_formats.checker { [name] = declared }
    for _, index in ipairs(declared.named_indexes or {}) do
      if index.unique then table.insert(target.unique, index) end
    end
    self.tables[name], target.has_rules = target, target.unique[1] ~= nil
  end

  for _, name in ipairs(printer.sorted_keys(options.schema)) do
    local position = 2 + #self.tables[name].unique
    for _, column in ipairs(options.schema[name].columns) do
      local child, parent = self.tables[name], self.tables[column.references]
      if column.fill or column.computed then
        -- If the function of a required column fails, the import stops.
        child.has_fills, child.has_rules = true, child.has_rules or not column.optional
      end
      if column.references then position = position + 1 end
      if parent then
        child.has_rules, parent.has_rules, parent.is_parent = true, true, true
        table.insert(self.references, {
          child = child,
          parent = parent,
          column = column.name,
          position = position, -- of its value in the keys of a row
          waiting = {}, -- the children whose parents have not been found, as { number, value }
          sample = {}, -- the first children with different parents, in the same form
          sampled = {}, -- their values, as a set
          noted = {}, -- some of the values that are waiting or were found, as a set
          noted_count = 0,
        })
        table.insert(child.references, self.references[#self.references])
      end
    end
    self.tables[name].width = position -- the number of keys of a row
  end
  return self
end

local function place(self, number) return self.options.places:name(number) end

local function reject(self, code, advice, number, text, ...)
  local why = ("%s (%s)%s"):format(text:format(...), code, advice)
  fail(code, "%s: %s: %s. Nothing was imported", self.options.name, place(self, number), why)
end

local function stored(number, _, why)
  return number or fail("io_error", "%s. Nothing was imported", why)
end

-- Returns true if the row of this line is still in its table. The line 0 has no row.
local function is_present(self, target, number)
  return number > target.emptied and stored(self.seen:find("replaced " .. number)) == 0
end

local function reject_duplicate(self, name, index, number, earlier)
  local text = "the row is a duplicate of %s in the unique index %s.%s"
  local advice, where = M.ADVICE.duplicate, place(self, earlier)
  reject(self, "duplicate", advice, number, text, where, name, index)
end

-- Raises the error for the first duplicate in a table with distinct keys. Call it after the last
-- batch.
function M:check_duplicates()
  local number, earlier, key = self.unique_values:find_duplicate()
  if not number and not earlier then return end
  stored(number, nil, "a temporary file cannot be written: " .. earlier)
  local name, index = key:match "^(.-)%.(.-)\0"
  reject_duplicate(self, name, index, number, earlier)
end

-- ---- references ----

local function file_has_parent(self, parent, value)
  return stored(self.seen:find(formats.key(parent.name, { value }))) > parent.emptied
end

-- If a later line empties the parents' table, its batch must bring back the parents of all
-- children. To see that it does not, one more parent than fits into a batch is enough.
local function add_child(self, reference, child)
  if reference.noted_count == NOTED_MAX then
    reference.noted, reference.noted_count = {}, 0
  end
  reference.noted[child.value], reference.noted_count = true, reference.noted_count + 1
  table.insert(reference.waiting, child)
  if #reference.sample > self.options.batch_lines or reference.sampled[child.value] then
    return
  end
  table.insert(reference.sample, child)
  reference.sampled[child.value] = true
end

-- Removes the waiting children whose parents exist now.
local function find_parents(self, reference)
  local parent, missing = reference.parent, {}
  for _, child in ipairs(reference.waiting) do
    if not file_has_parent(self, parent, child.value) then table.insert(missing, child) end
  end
  reference.waiting = missing
  if parent.emptied > 0 then return end
  reference.waiting = {}
  for before = 0, #missing - 1, LOOKUP_ROWS do
    local key, rows = parent.declared.key, {}
    for i = 1, math.min(LOOKUP_ROWS, #missing - before) do
      rows[i] = { [key[1]] = missing[before + i].value }
    end
    local found = self.options.existing:find_rows(parent.name, key, rows)
    for i = 1, #rows do
      if not found[i] then table.insert(reference.waiting, missing[before + i]) end
    end
  end
end

local function describe_child(reference, child)
  return ("%s.%s = %s"):format(
    reference.child.name,
    reference.column,
    printer.line(child.value)
  )
end

local function check_reference(self, reference)
  find_parents(self, reference)
  local parent, orphan = reference.parent, reference.waiting[1]
  if orphan and self.options.skips_orphans then
    self.orphan_line, reference.waiting = self.orphan_line or orphan.number, {}
  elseif orphan then
    self:check_duplicates()
    local text, what = "%s refers to a missing row of %s", describe_child(reference, orphan)
    local advice = reference.child == parent and PARENTS_FIRST or M.ADVICE.missing_parent
    reject(self, "missing_parent", advice, orphan.number, text, what, parent.name)
  end

  if parent.emptied < self.batch_first then return end
  if reference.child.emptied == 0 then self.unchecked[reference.child.name] = true end
  for _, child in ipairs(reference.sample) do
    if
      is_present(self, reference.child, child.number)
      and not file_has_parent(self, parent, child.value)
    then
      local text, what = "it empties %s, but %s has %s", describe_child(reference, child)
      local advice, where = M.ADVICE.has_children, place(self, child.number)
      reject(self, "has_children", advice, parent.emptied, text, parent.name, where, what)
    end
  end
end

-- ---- lines ----

local function empty_table(self, line)
  for _, reference in ipairs(self.references) do
    reference.noted, reference.noted_count = {}, 0
    if reference.parent == line.target then find_parents(self, reference) end
    if reference.child == line.target then
      reference.sample, reference.sampled = {}, {}
    end
  end
  line.target.emptied = line.number
end

-- In these three functions, the keys of a row (checker.h) follow the position `at` of `keys`.
local function check_unique(self, target, keys, at, is_distinct)
  local number = keys[at + 1]
  for i = 1, #target.unique do
    local key = keys[at + 2 + i]
    if key and is_distinct then
      self.unique_values:add(key, number)
    elseif key then
      local earlier = stored(self.seen:add(key, number))
      if is_present(self, target, earlier) then
        reject_duplicate(self, target.name, target.unique[i].name, number, earlier)
      end
    end
    if key and target.emptied == 0 then self.unchecked[target.name] = true end
  end
end

local function add_children(self, target, keys, at)
  for i = 1, #target.references do
    local reference = target.references[i]
    local value = keys[at + reference.position]
    if value and not reference.noted[value] then
      add_child(self, reference, { number = keys[at + 1], value = value })
    end
  end
end

-- Returns false if the row is not written, because an earlier one has its key.
local function add_primary_key(self, target, keys, at)
  local replaced = stored(self.seen:add(keys[at + 2], keys[at + 1]))
  if replaced <= target.emptied then return true end
  if self.options.keeps_first then return false end
  stored(self.seen:add("replaced " .. replaced, keys[at + 1]))
  return true
end

local function put_rows(self, line)
  local target, keys = line.target, line.keys
  local is_distinct = self.options.has_distinct_keys(target.name)
  for at = 0, #keys - 1, target.width do
    if is_distinct and not target.is_parent or add_primary_key(self, target, keys, at) then
      check_unique(self, target, keys, at, is_distinct)
      add_children(self, target, keys, at)
    end
  end
end

-- Returns a row with the values of its filled and computed columns.
local function completed(self, target, row)
  local name, bytes, number = target.name, target.checker:line(row, 1)
  self.machine = self.machine or self.options.load_app()
  local code, err, line = self.machine:complete_line({ seed = number }, name, bytes)
  if code == "ok" then return assert(target.checker:check(line, number)) end
  local text =
    "%s: %s: a filled or computed column of %s gets no value: %s. Nothing was imported"
  fail("bad_request", text, self.options.name, place(self, number), name, err.message)
end

-- Returns true if a node may read the table for its rules. `is_checked` means that it does not look
-- for duplicates there.
function M:make_node_read(name, is_checked)
  return self.tables[name].is_parent or self.tables[name].has_rules and not is_checked
end

-- Returns true if the table has a unique index, but a node needs no index for the rows of the file:
-- it stores the very values that are checked here, and deletes no parent after the first row.
function M:may_suspend_indexes(name)
  local target = self.tables[name]
  if not target.unique[1] or target.has_fills then return false end
  for _, reference in ipairs(target.references) do
    if reference.parent.emptied > target.first then return false end
  end
  return true
end

-- Adds a line that empties a table to the batch.
function M:add_emptying(number, name)
  local target = self.tables[name]
  if target.has_rules then table.insert(self.lines, { target = target, number = number }) end
end

-- Adds valid rows (moonclave.lines) to the batch.
function M:add_rows(name, rows)
  local target = self.tables[name]
  if not target.has_rules then return end
  if target.has_fills then
    local list = target.checker:split(rows)
    for i, row in ipairs(list) do
      list[i] = completed(self, target, row)
    end
    rows = table.concat(list)
  end
  local keys = target.checker:rule_keys(rows)
  target.first = target.first or keys[1]
  table.insert(self.lines, { target = target, number = keys[1], keys = keys })
end

local function apply_lines(self)
  for _, line in ipairs(self.lines) do
    local apply = line.keys and put_rows or empty_table
    self.batch_first = self.batch_first or line.number
    apply(self, line)
  end
  self.lines = {}
end

-- Returns true if the batch would be rejected unless further lines bring the parents of its rows.
-- Raises errors like end_batch.
function M:awaits_parents()
  apply_lines(self)
  for _, reference in ipairs(self.references) do
    find_parents(self, reference)
    if reference.waiting[1] then return true end
    local is_refilled = reference.parent.emptied >= (self.batch_first or math.huge)
    if is_refilled and reference.child.emptied == 0 then return true end -- for the cluster's rows
  end
  return false
end

-- Checks the lines of the batch. Raises an error with a code of ADVICE if one breaks a rule.
function M:end_batch()
  apply_lines(self)
  if not self.batch_first then return end
  for _, reference in ipairs(self.references) do
    check_reference(self, reference)
  end
  self.batch_first = nil
end

return M
