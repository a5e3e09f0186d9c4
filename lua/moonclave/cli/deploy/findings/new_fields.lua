-- Finds what a new version adds to `init`, and the cluster would lack, because a deploy does not
-- call `init`: fields of the state, rows and timers.
--
-- Both versions create their first state here. Only the difference between those states counts, so
-- users and commands may have deleted anything that the running version creates too. The new `init`
-- runs a second time with other ids, times and random numbers, which shows the keys that vary.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local modules = require "moonclave.cli.stored.modules"
local printer = require "moonclave.base.printer"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local rows = require "moonclave.cli.deploy.trial.rows"
local schema = require "moonclave.sandbox.schema"
local timers = require "moonclave.cli.deploy.calls.timers"
local tree = require "moonclave.kit.source.tree"

local M = {}

local FINDINGS_MAX = 5
local ROWS_MAX = 1000 -- looked up in the cluster, for each table
local ENTRY = { index = 1, term = 1, time = 1700000000000, seed = 1 }
local OTHER_ENTRY =
  { index = 1, term = 1, time = 1800000000000, seed = 2, fence_offset = 1 << 32 }
-- These modules read the data of their earlier releases.
local SHIPPED =
  collections.set { "leases", "limiter", "locks", "queue", "scheduler", "workflows" }
local TEXT =
  "%s, because a deploy does not call `init`: raise `version`, and %s in `migrate` too"
local IGNORE = ". If only new clusters need it, end its line with `-- check: ignore`"

-- Returns a machine with the first state of an app, or nil if `init` fails.
local function started(job, bundle, entry)
  local machine = fsm.new(job.about.settings, job.about.level)
  return machine:load(bundle, job.config, entry) == "ok" and machine or nil
end

-- ---- the source ----

-- Returns the node that gives a value to `name`, or spells it out, preferably in `init`.
local function position_of(files, name)
  local found
  for _, node in ipairs(programs.of(files).fsm.nodes) do
    if node.value == name or node.field == name then
      if tree.is_within(node, "%f[%w]init$") then return node.place or node end
      found = found or node.place or node
    end
  end
  return found
end

local function is_conversion(node)
  return tree.is_within(node, "migrate$")
    or tree.is_within(node, "^%d+$")
    or tree.is_within(node, "init$")
end

-- Returns true if the app's commands set a field of this name to nil.
local function is_cleared(files, key)
  local function clears(one) return one.place and one.word == "nil" and not is_conversion(one) end
  return collections.find(programs.of(files).fsm.named[key], clears)
end

-- Returns true if an expression gives the value of `side`, as far as the source shows that.
local function is_default(node, side)
  node = tree.value_of(node)
  if side.count then return node.kind == "table" or node.kind == "call" end
  return side.value == (node.type == "number" and tonumber(node.value) or node.value)
end

-- Returns true if the code treats a missing field like the value that `init` gives it: that value
-- is false, or each function that reads the field supplies it, as in `state.tags or {}`.
local function is_optional(files, key, side)
  local supplies, is_compared = {}, false
  local function is_read(node)
    return node.key == key and not (node.new_value or is_conversion(node))
  end
  for _, node in ipairs(collections.filter(programs.of(files).fsm.nodes, is_read)) do
    local parent = node.parent
    local default = parent.operator == "or" and parent.left == node and parent.right
    local is_test = parent.operator == "not" or (parent.right or {}).word == "nil"
    local first = is_test and (parent.parent.body or {})[1]
    if first and first.targets and first.targets[1].key == key then
      default = first.values[1]
    end

    local scope = node.within
    supplies[scope] = supplies[scope] or default and is_default(default, side) or false
    is_compared = is_compared or parent.operator == "==" or parent.operator == "~="
  end

  if side.value == false then return not is_compared end
  for _, does in pairs(supplies) do
    if not does then return false end
  end
  return next(supplies) ~= nil
end

local function report(job, name, what, cure)
  if #job.findings == FINDINGS_MAX then return end
  local at = position_of(job.files, name)
  job.report(at, "init", TEXT:format(what, cure) .. (at and IGNORE or ""))
end

-- ---- fields ----

-- A *side* is { machine, value, count } for one path. `count` is nil unless the value is a table.
local function root_of(machine) return { machine = machine, count = 0 } end

local function child(side, key)
  if not side.count then return {} end
  local value, count = side.machine:get(side.value, key)
  return { machine = side.machine, value = value, count = count }
end

-- Adds the keys of the running version's first state that the cluster no longer has to a set.
local function add_deleted(set, first, present)
  for key in first.machine:scan(first.value) do
    local was, is = child(first, key), child(present, key)
    if is.value == nil then set[key] = true end
    if was.count and is.count then add_deleted(set, was, is) end
  end
  return set
end

-- An element of a list may have moved to another position.
local function has_element(list, element)
  for _, value, count in list.machine:scan(list.value) do
    if count and element.count then
      if list.machine:table_hash(value) == element.machine:table_hash(element.value) then
        return true
      end
    elseif value == element.value then
      return true
    end
  end
  return false
end

local function is_excused(job, key, new, result)
  if math.type(key) then return has_element(result, new) end
  return is_cleared(job.running_files, key) or is_optional(job.files, key, new)
end

-- Compares the tables at a path: in the first state of the running version, in the two first states
-- of the new version, and in the cluster after the deploy.
local function compare_fields(job, path, old, new, other, result)
  for key in new.machine:scan(new.value) do
    if #job.findings == FINDINGS_MAX then return end
    local was, is, again, has =
      child(old, key), child(new, key), child(other, key), child(result, key)
    local keys = collections.append({ table.unpack(path) }, { key })
    -- A migration may have moved a table whose seed data users had deleted.
    local is_new = was.value == nil and (old.count or not job.deleted[key])

    if again.value == nil or not path[1] and job.skipped[key] then goto continue end
    if is.count and has.count then
      compare_fields(job, keys, was, is, again, has)
    elseif is_new and has.value == nil and not is_excused(job, key, is, result) then
      local name = math.type(key) and (is.count and path[#path] or is.value) or key
      report(job, tostring(name), printer.state_path(keys) .. " would stay nil", "set it")
    end
    ::continue::
  end
end

-- ---- rows and timers ----

-- Returns the ranges of keys that `init` has written, as in rows.lua.
local function seeded_by(machine)
  local written = {}
  rows.note_writes(written, machine, ENTRY.index, {})
  return written
end

local function key_of(declared, row)
  local values, key = {}, {}
  for position, column in ipairs(declared.columns) do
    values[column.name] = row[position]
  end
  for i, name in ipairs(declared.key) do
    key[i] = values[name]
  end
  return key
end

local function compare_rows(job, old, new, other)
  local tables = rows.schema(new)
  local renamed = schema.with_names_of(rows.schema(old), tables)
  local function row_of(machine, name, low, high)
    return name and select(2, machine:first_row(name .. low, name .. high))
  end

  local seeded = seeded_by(new)
  for _, name in ipairs(collections.keys(seeded)) do
    local old_name, lookups = (renamed[name] or {}).old_name, 0
    for _, low in ipairs(collections.keys(seeded[name])) do
      local high = seeded[name][low]
      local row = not row_of(old, old_name, low, high) and row_of(other, name, low, high)
      lookups = lookups + (row and 1 or 0)
      if lookups > ROWS_MAX then break end
      local key = row and key_of(tables[name], row)
      local was_deleted = key and not old_name and job.deleted[key[1]]
      if key and not was_deleted and not row_of(job.new, name, low, high) then
        local what = ("the table %s would lack the row %s"):format(name, printer.line(key))
        report(job, type(key[1]) == "string" and key[1] or name, what, "insert it")
        break
      end
    end
  end
end

local function compare_timers(job, old, new)
  local before, after, pending = timers.pending(old), timers.pending(new), nil
  for command in pairs(before) do
    if not after[command] then return end -- The new timer may be this one under another name.
  end
  for _, command in ipairs(collections.keys(after)) do
    if not before[command] and not job.skipped[command:match "^(.-)%."] then
      pending = pending or timers.pending(job.new)
      if not pending[command] then
        report(job, command, ("no timer would run `%s`"):format(command), "set the timer")
      end
    end
  end
end

---Returns the findings, or none if an `init` fails with the cluster's config.
---@param deploy moonclave.cli.deploy.change
---@return table[]
function M.find(deploy)
  local old, new = started(deploy, deploy.running, ENTRY), started(deploy, deploy.bundle, ENTRY)
  if not (old and new) or old:hash() == new:hash() then return {} end
  local other = started(deploy, deploy.bundle, OTHER_ENTRY)
  if not other then return {} end

  local job = { new = deploy.new, running_files = (fsm.files(deploy.running)) }
  job.files = fsm.files(deploy.bundle)
  job.report, job.findings = reporter.new(job.files)
  job.deleted, job.skipped = add_deleted({}, root_of(old), root_of(deploy.old)), {}
  for name, kind in pairs(modules.kinds(new)) do
    job.skipped[name] = SHIPPED[kind]
  end

  compare_fields(job, {}, root_of(old), root_of(new), root_of(other), root_of(deploy.new))
  compare_rows(job, old, new, other)
  compare_timers(job, old, new)
  return job.findings
end

return M
