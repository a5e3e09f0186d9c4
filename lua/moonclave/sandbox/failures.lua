-- Lists, retries and dismisses background work that has failed. This runs in the app's sandbox, as
-- a query or a command (src/script/fsm/features/failures.c). guide/reference/http.md describes the
-- arguments and the results.
--
-- A *kind* of work is "timer:" and the name of a command, "fill:" and TABLE.COLUMN, or the name of
-- a module. A unique index or a reference that existing rows break is the kind "index:TABLE.INDEX"
-- or "reference:TABLE.COLUMN". `modules` has the `failures` of each module by name, with the
-- module's `ctx` (../modules/fsm.lua). `builds` is from fsm_write_builds (src/script/fsm/fsm.h).
-- luacheck: read globals count moonclave range
local name, arguments, state, ctx, timers, share_of, modules, fills, builds = ...

local LIMIT_DEFAULT, LIMIT_MAX = 50, 500
local ERROR_BYTES_MAX = 2000
local PAGE_SHARE = 0.25 -- A page ends early when its items take this share of value_bytes_max.
-- Retrying may add a little to the state, and the work that is retried may be what frees space.
local EXCESS_PERCENT = 5

-- The code and the text of the failed runs that remain after a retry of a repeating timer.
local NOT_KEPT = "$not_kept"
local NOT_KEPT_TEXT = "these runs never happened, because only the latest failed run was kept and "
  .. "retried: do their work in another way, and then dismiss them"

local KNOWN = {
  ["$failures"] = "after kind limit",
  ["$failures.dismiss"] = "after all dry_run id kind limit",
  ["$failures.retry"] = "after all id kind limit",
}

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

-- ---- the kinds ----

-- Each kind has its `count`, and functions that take an id: `has`, `describe`, `retry`, `dismiss`,
-- and `next`, which takes nil for the first id. `id_of` converts an id that has arrived as text.
local function timer_kind(command, total)
  local kind = { count = total, id_of = math.tointeger }
  function kind.next(id) return timers.next(command, id or 0) end
  function kind.has(id) return id > 0 and timers.next(command, id - 1) == id end
  function kind.retry(id)
    if not timers.has_command(command) then
      reject("conflict", "the app has no command %s: deploy it again, or dismiss", command)
    end
    if select(4, timers.describe(command, id)) == NOT_KEPT then
      reject("conflict", "timer %d: %s", id, NOT_KEPT_TEXT)
    end
    timers.retry(command, id, NOT_KEPT)
  end
  function kind.dismiss(id) timers.dismiss(command, id) end
  function kind.describe(id)
    local times, failed, due, code, message, given = timers.describe(command, id)
    if code == NOT_KEPT then
      return { arguments = given, error = NOT_KEPT_TEXT, count = times }
    end
    local text = code == "command_failed" and message or ("%s: %s"):format(code, message)
    return { arguments = given, error = text, count = times, failed = failed, due = due }
  end
  return kind
end

-- A fill stops at the first row that fails, so it has at most one item, whose id is `own_id`.
local function fill_kind(column, own_id)
  local kind = { count = own_id and 1 or 0, id_of = math.tointeger }
  function kind.next(id) return own_id and own_id > (id or 0) and own_id or nil end
  function kind.has(id) return id == own_id end
  function kind.retry() fills.resume(column, false) end
  function kind.dismiss() fills.resume(column, true) end
  function kind.describe()
    local times, failed, message, key = fills.describe(column)
    return { arguments = key, error = message, count = times, failed = failed }
  end
  return kind
end

local function module_kind(module, own_state)
  local items = module.items(own_state) or {}
  local kind = { count = count(items) }
  function kind.next(id) return (range(items, { after = id })()) end
  function kind.has(id) return items[id] ~= nil end
  kind.id_of = math.type(kind.next(nil)) and math.tointeger or tostring
  for _, action in ipairs { "describe", "retry", "dismiss" } do
    kind[action] = function(id) return module[action](own_state, id, module.ctx) end
  end
  return kind
end

-- The cluster knows only the first offending rows, so a rule has one item.
local function rule_kind(cause, offenders)
  local advice = "correct or delete the rows, and the check continues by itself"
  local kind = { count = 1, id_of = math.tointeger }
  function kind.next(id) return (id or 0) < 1 and 1 or nil end
  function kind.has(id) return id == 1 end
  function kind.retry() reject("conflict", "this cannot be retried or dismissed: %s", advice) end
  kind.dismiss = kind.retry
  function kind.describe()
    return { error = ("%s: %s. They begin with %s"):format(cause, advice, offenders) }
  end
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

local function find_kind(kind_name)
  if broken_rules[kind_name] then return broken_rules[kind_name] end
  local command = kind_name:match "^timer:(.*)"
  local total = command and timers.counts()[command]
  if total or command and timers.has_command(command) then
    return timer_kind(command, total or 0)
  end
  local column = kind_name:match "^fill:(.*)"
  local row_id = column and fills.list()[column]
  if row_id ~= nil then return fill_kind(column, row_id) end
  if modules and modules[kind_name] then
    return module_kind(modules[kind_name], state[kind_name])
  end
  local advice = timers.has_command(kind_name) and "write timer:" .. kind_name
    or "`moonclave failures` lists the kinds"
  reject("not_found", "there is no kind '%s': %s", kind_name, advice)
end

-- ---- the calls ----

local function text_of(err) return tostring(type(err) == "table" and err.message or err) end

-- Returns an error as a short text in valid UTF-8, so that it is a string in JSON too.
local function readable(err)
  local text = text_of(err)
  if #text > ERROR_BYTES_MAX then
    text = text:sub(1, ERROR_BYTES_MAX + 1):gsub("[^\x80-\xBF][\x80-\xBF]*$", "") .. "..."
  end
  if utf8.len(text) then return text end
  return (text:gsub("[\x80-\xFF]", function(byte) return ("\\x%02x"):format(byte:byte()) end))
end

-- A module's mistake with one item must not hide the other items and kinds.
local function describe(kind, id)
  local is_described, item = pcall(function()
    local given = kind.describe(id)
    return {
      id = id,
      arguments = given.arguments,
      error = readable(given.error or "unknown"),
      count = given.count or 1,
      failed = given.failed,
      due = given.due,
    }
  end)
  if is_described then return item end
  return { id = id, error = "cannot be described: " .. readable(item), count = 1 }
end

local function list_kinds()
  local kinds = moonclave.array {}
  local function add(kind_name, kind)
    if kind.count == 0 then return end
    local first = describe(kind, kind.next(nil))
    kinds[#kinds + 1] = { kind = kind_name, count = kind.count, error = first.error }
  end
  for module_name in pairs(modules or {}) do
    local is_found, kind = pcall(find_kind, module_name)
    if is_found then
      add(module_name, kind)
    else
      local text = "the module cannot list its failed work: " .. readable(kind)
      kinds[#kinds + 1] = { kind = module_name, count = 0, error = text }
    end
  end
  for kind_name, kind in pairs(broken_rules) do
    add(kind_name, kind)
  end
  for command, total in pairs(timers.counts()) do
    add("timer:" .. command, timer_kind(command, total))
  end
  for column, row_id in pairs(fills.list()) do
    add("fill:" .. column, fill_kind(column, row_id))
  end
  return { kinds = kinds }
end

local function check_id(kind, field)
  local id = arguments[field]
  if id == nil then return nil end
  return (type(id) == "string" or math.type(id) == "integer") and kind.id_of(id)
    or reject("bad_request", "`%s` must be the id of an item of this kind", field)
end

-- Returns the ids of one page, and the `after` of the next page if there is one.
local function page_of(kind)
  local limit, ids = math.tointeger(arguments.limit or LIMIT_DEFAULT), {}
  if not limit or limit < 1 or limit > LIMIT_MAX then
    reject("bad_request", "`limit` must be an integer from 1 to %d", LIMIT_MAX)
  end
  local id = kind.count > 0 and kind.next(check_id(kind, "after"))
  while id and #ids < limit do
    ids[#ids + 1], id = id, kind.next(id)
  end
  return ids, id and ids[#ids] or nil
end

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
  local items, ids, after = moonclave.array {}, page_of(kind)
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

-- The workflows that this call's dismissals may compensate, and the set of their ids.
local compensates, is_named = {}, {}

local function change_one(kind, action, id)
  local effects = kind[action](id)
  for _, workflow in ipairs(type(effects) == "table" and effects.compensates or {}) do
    if not is_named[workflow.id] then table.insert(compensates, workflow) end
    is_named[workflow.id] = true
  end
end

-- An item that a module rejects must not hold up the others, so it is only reported. The size of a
-- page must not depend on the steps that it takes, which releases of Lua may count differently.
local function change_all(kind, action)
  local rejected, ids, after = moonclave.array {}, page_of(kind)
  for _, id in ipairs(ids) do
    local is_done, why = true, nil
    if kind.has(id) then
      is_done, why = moonclave._savepoint(change_one, readable, kind, action, id)
    end
    if not is_done then rejected[#rejected + 1] = { id = id, message = why } end
  end
  return { count = #ids - #rejected, rejected = rejected, after = after }
end

local function change(kind, action)
  if (arguments.all == true) == (arguments.id ~= nil) then
    reject("bad_request", "give either the `id` of an item, or `all` as true")
  end
  ctx.exceed_limit(EXCESS_PERCENT)
  if arguments.all == true then return change_all(kind, action) end
  local id = check_id(kind, "id")
  if not kind.has(id) then
    reject("not_found", "the kind %s has no failed item %s", arguments.kind, id)
  end
  change_one(kind, action, id)
  return { count = 1, rejected = moonclave.array {} }
end

-- Makes the change, and rolls it back. Its reply and its errors are thus those of the real call.
local function dry_run(kind, action)
  local reply
  local _, err = moonclave._savepoint(function()
    reply = change(kind, action)
    error { code = "dry_run" }
  end, function(raised) return raised end)
  return reply or error(err, 0)
end

if type(arguments) ~= "table" then reject("bad_request", "the arguments must be a map") end
for field in pairs(arguments) do
  if not (" %s "):format(KNOWN[name]):find((" %s "):format(field), 1, true) then
    reject("bad_request", "there is no argument `%s`: there are %s", field, KNOWN[name])
  end
end
local action = name:match "%.(.*)"
if not action and next(arguments) == nil then return list_kinds() end
if type(arguments.kind) ~= "string" then
  reject("bad_request", "`kind` must be a kind that `moonclave failures` lists")
end
local kind = find_kind(arguments.kind)
if not action then return list_items(kind) end
local reply = (arguments.dry_run and dry_run or change)(kind, action)
reply.compensates = compensates[1] and compensates
return reply
