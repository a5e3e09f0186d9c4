-- Retries and dismisses background work that has failed. This runs in the app's sandbox, as a
-- command (src/replicated/fsm/features/failures.c). guide/endpoints.md describes the arguments
-- and the results. ../node/failures.lua lists the work, and uses this file to find it.
--
-- A *kind* of work is "timer:" and the name of a command, "fill:" and TABLE.COLUMN, or the name of
-- a module. `arguments` are those of the call. `timers` and `fills` have functions in C. `modules`
-- has the `failures` of each module by name, with the module's `ctx` (../modules/fsm.lua).
-- luacheck: read globals count moonclave range
local arguments, state, timers, modules, fills = ...

local M = {}

local LIMIT_DEFAULT, LIMIT_MAX = 50, 500
local ERROR_BYTES_MAX = 2000
-- Retrying may add a little to the state, and the work that is retried may be what frees space.
local EXCESS_PERCENT = 5

-- The code and the text of the failed runs that remain after a retry of a repeating timer.
M.NOT_KEPT = "$not_kept"
M.NOT_KEPT_TEXT = "these runs never happened, because only the latest failed run was kept and "
  .. "retried: do their work in another way, and then dismiss them"

local KNOWN = { dismiss = "after all dry_run id kind limit", retry = "after all id kind limit" }

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

-- ---- the kinds ----

-- Each kind has its `count`, and functions that take an id: `has`, `retry`, `dismiss`, and `next`,
-- which takes nil for the first id. `id_of` converts an id that has arrived as text. One of the
-- fields `command`, `column` and `module` says whose work it is.
function M.timer_kind(command, total)
  local kind = { command = command, count = total, id_of = math.tointeger }
  function kind.next(id) return timers.next(command, id or 0) end
  function kind.has(id) return id > 0 and timers.next(command, id - 1) == id end
  function kind.retry(id)
    if not timers.has_command(command) then
      reject("conflict", "the app has no command %s: deploy it again, or dismiss", command)
    end
    if timers.code(command, id) == M.NOT_KEPT then
      reject("conflict", "timer %d: %s", id, M.NOT_KEPT_TEXT)
    end
    timers.retry(command, id, M.NOT_KEPT)
  end
  function kind.dismiss(id) timers.dismiss(command, id) end
  return kind
end

-- A fill stops at the first row that fails, so it has at most one item, whose id is `own_id`.
function M.fill_kind(column, own_id)
  local kind = { column = column, count = own_id and 1 or 0, id_of = math.tointeger }
  function kind.next(id) return own_id and own_id > (id or 0) and own_id or nil end
  function kind.has(id) return id == own_id end
  function kind.retry() fills.resume(column, false) end
  function kind.dismiss() fills.resume(column, true) end
  return kind
end

local function module_kind(name)
  local module, own_state = modules[name], state[name]
  local items = module.items(own_state) or {}
  local kind = { module = name, count = count(items) }
  function kind.next(id) return (range(items, { after = id })()) end
  function kind.has(id) return items[id] ~= nil end
  kind.id_of = math.type(kind.next(nil)) and math.tointeger or tostring
  for _, action in ipairs { "retry", "dismiss" } do
    kind[action] = function(id) return module[action](own_state, id, module.ctx) end
  end
  return kind
end

function M.find_kind(kind_name)
  local command = kind_name:match "^timer:(.*)"
  local total = command and timers.counts()[command]
  if total or command and timers.has_command(command) then
    return M.timer_kind(command, total or 0)
  end
  local column = kind_name:match "^fill:(.*)"
  local row_id = column and fills.list()[column]
  if row_id ~= nil then return M.fill_kind(column, row_id) end
  if modules and modules[kind_name] then return module_kind(kind_name) end
  local advice = timers.has_command(kind_name) and "write timer:" .. kind_name
    or "`moonclave failures` lists the kinds"
  reject("not_found", "there is no kind '%s': %s", kind_name, advice)
end

-- ---- the arguments and the texts of a call ----

local function text_of(err) return tostring(type(err) == "table" and err.message or err) end

-- Returns an error as a short text in valid UTF-8, so that it is a string in JSON too.
function M.readable(err)
  local text = text_of(err)
  if #text > ERROR_BYTES_MAX then
    text = text:sub(1, ERROR_BYTES_MAX + 1):gsub("[^\x80-\xBF][\x80-\xBF]*$", "") .. "..."
  end
  if utf8.len(text) then return text end
  return (text:gsub("[\x80-\xFF]", function(byte) return ("\\x%02x"):format(byte:byte()) end))
end

-- Rejects the call if it has an argument that is not among the words of `known`.
function M.check_arguments(known)
  if type(arguments) ~= "table" then reject("bad_request", "the arguments must be a map") end
  for field in pairs(arguments) do
    if not (" %s "):format(known):find((" %s "):format(field), 1, true) then
      reject("bad_request", "there is no argument `%s`: there are %s", field, known)
    end
  end
end

-- Returns the name of the kind that the call asks for.
function M.chosen_kind()
  if type(arguments.kind) == "string" then return arguments.kind end
  reject("bad_request", "`kind` must be a kind that `moonclave failures` lists")
end

local function check_id(kind, field)
  local id = arguments[field]
  if id == nil then return nil end
  return (type(id) == "string" or math.type(id) == "integer") and kind.id_of(id)
    or reject("bad_request", "`%s` must be the id of an item of this kind", field)
end

-- Returns the ids of one page, and the `after` of the next page if there is one.
function M.page_of(kind)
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

-- ---- the commands ----

-- The distinct warnings that a module has returned during this call, as a list and as a set.
local warnings, has_warned = {}, {}

local function change_one(kind, action, id)
  local effects = kind[action](id)
  local warning = type(effects) == "table" and effects.warning and M.readable(effects.warning)
  if not warning or has_warned[warning] then return end
  warnings[#warnings + 1], has_warned[warning] = warning, true
end

-- An item that a module rejects must not hold up the others, so it is only reported. The size of a
-- page must not depend on the steps that it takes, which releases of Lua may count differently.
local function change_all(kind, action)
  local rejected, ids, after = moonclave.array {}, M.page_of(kind)
  for _, id in ipairs(ids) do
    local is_done, why = true, nil
    if kind.has(id) then
      is_done, why = moonclave._savepoint(change_one, M.readable, kind, action, id)
    end
    if not is_done then rejected[#rejected + 1] = { id = id, message = why } end
  end
  return { count = #ids - #rejected, rejected = rejected, after = after }
end

local function change(kind, action)
  if (arguments.all == true) == (arguments.id ~= nil) then
    reject("bad_request", "give either the `id` of an item, or `all` as true")
  end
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

-- Runs the command of this name, and returns its reply.
function M.run(name, ctx)
  local action = name:match "%.(.*)"
  M.check_arguments(KNOWN[action])
  local kind_name = M.chosen_kind()
  -- The list also has the unique indexes and the references that existing rows break.
  if kind_name:find "^index:" or kind_name:find "^reference:" then
    local advice = "correct or delete the rows, and the check continues by itself"
    reject("conflict", "this cannot be retried or dismissed: %s", advice)
  end
  local kind = M.find_kind(kind_name)
  ctx.exceed_limit(EXCESS_PERCENT)
  local reply = (arguments.dry_run and dry_run or change)(kind, action)
  reply.warnings = warnings[1] and warnings
  return reply
end

return M
