-- Lists background work that has failed. This is the query $failures, which runs in the app's
-- sandbox (src/replicated/fsm/features/failures.c). guide/endpoints.md describes its arguments
-- and its results. No log entry runs this file, so any release may change it.
--
-- `work` is the table of ../sandbox/failures.lua, which finds the kinds of work and their ids. That
-- file describes the next five arguments, but here `timers` and `fills` can only read. `share_of`
-- returns the size of a value as a share of value_bytes_max. `builds` is from fsm_write_builds
-- (src/replicated/fsm/fsm.h).
-- luacheck: read globals moonclave
local work, arguments, state, timers, modules, fills, share_of, builds = ...

local PAGE_SHARE = 0.25 -- A page ends early when its items take this share of value_bytes_max.

-- ---- the items ----

local function describe_timer(command, id)
  local times, failed, due, code, message, given = timers.describe(command, id)
  if code == work.NOT_KEPT then
    return { arguments = given, error = work.NOT_KEPT_TEXT, count = times }
  end
  local text = code == "command_failed" and message or ("%s: %s"):format(code, message)
  return { arguments = given, error = text, count = times, failed = failed, due = due }
end

local function describe_fill(column)
  local times, failed, message, key = fills.describe(column)
  return { arguments = key, error = message, count = times, failed = failed }
end

local function describe_work(kind, id)
  if kind.broken_rule then return { error = kind.broken_rule } end
  if kind.command then return describe_timer(kind.command, id) end
  if kind.column then return describe_fill(kind.column) end
  local module = modules[kind.module]
  return module.describe(state[kind.module], id, module.ctx)
end

-- A module's mistake with one item must not hide the other items and kinds.
local function describe(kind, id)
  local is_described, item = pcall(function()
    local given = describe_work(kind, id)
    return {
      id = id,
      arguments = given.arguments,
      error = work.readable(given.error or "unknown"),
      count = given.count or 1,
      failed = given.failed,
      due = given.due,
      warning = given.warning and work.readable(given.warning) or nil,
    }
  end)
  if is_described then return item end
  return { id = id, error = "cannot be described: " .. work.readable(item), count = 1 }
end

-- ---- the kinds ----

-- The cluster knows only the first rows that break a unique index or a reference, so such a rule
-- has one item.
local function rule_kind(cause, offenders)
  local text = "%s: correct or delete the rows, and the check continues by itself. "
    .. "They begin with %s"
  local kind =
    { count = 1, id_of = math.tointeger, broken_rule = text:format(cause, offenders) }
  function kind.next(id) return (id or 0) < 1 and 1 or nil end
  return kind
end

local broken_rules = {} -- their kinds by name
for rule, build in pairs(builds) do
  if build.stage == "failed" then
    local child, column = rule:match "^(.*)%((.*)%)$"
    local kind_name = child and ("reference:%s.%s"):format(child, column) or "index:" .. rule
    local cause = child and "rows have no parent" or "rows are duplicates"
    broken_rules[kind_name] = rule_kind(cause, build.offenders)
  end
end

local function list_kinds()
  local kinds = moonclave.array {}
  local function add(kind_name, kind)
    if kind.count == 0 then return end
    local first = describe(kind, kind.next(nil))
    kinds[#kinds + 1] = { kind = kind_name, count = kind.count, error = first.error }
  end

  for module_name in pairs(modules or {}) do
    local is_found, kind = pcall(work.find_kind, module_name)
    if is_found then
      add(module_name, kind)
    else
      local text = "the module cannot list its failed work: " .. work.readable(kind)
      kinds[#kinds + 1] = { kind = module_name, count = 0, error = text }
    end
  end

  for kind_name, kind in pairs(broken_rules) do
    add(kind_name, kind)
  end
  for command, total in pairs(timers.counts()) do
    add("timer:" .. command, work.timer_kind(command, total))
  end
  for column, row_id in pairs(fills.list()) do
    add("fill:" .. column, work.fill_kind(column, row_id))
  end

  return { kinds = kinds }
end

-- ---- a page of items ----

-- Returns the share of a reply that an item takes. Leaves out arguments that are too large for a
-- reply, or nested too deep within it.
local function fit(item, total)
  local page = { items = { item }, after = item.id, count = total }
  local fits, share = pcall(share_of, page)
  if fits then return share end
  item.arguments, item.arguments_omitted = nil, true
  return share_of(page)
end

local function list_items(kind)
  local items, ids, after = moonclave.array {}, work.page_of(kind)
  local share = 0
  for i, id in ipairs(ids) do
    local item = describe(kind, id)
    share = share + fit(item, kind.count)
    if i > 1 and share > PAGE_SHARE then
      return { items = items, after = ids[i - 1], count = kind.count }
    end
    items[i] = item
  end
  return { items = items, after = after, count = kind.count }
end

work.check_arguments "after kind limit"
if next(arguments) == nil then return list_kinds() end
local kind_name = work.chosen_kind()
return list_items(broken_rules[kind_name] or work.find_kind(kind_name))
