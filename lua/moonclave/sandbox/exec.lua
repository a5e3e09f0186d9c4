-- Runs the code of a one-off transaction in the app's sandbox, and reports its effects. It must
-- change what its preview has shown, and a batch must be the next one of its run.
-- src/replicated/fsm/features/exec.c provides `host`, and guide/endpoints.md describes the
-- request and the result.
-- luacheck: read globals copy moonclave range
local request, state, ctx, host, is_dry_run, app_version, value_bytes_max = ...

local LISTED_DEPTH_MAX = 16 -- of a value in a difference, which the report nests further
-- The parts of the system root (system_root.c) that a report counts, and its names for them.
local PART_TIMERS, PART_EXPIRIES, PART_FAILURES, PART_DORMANT = 2, 3, 9, 10
local SYSTEM_PARTS = {
  [PART_TIMERS] = "timers",
  [PART_EXPIRIES] = "expiries",
  [PART_FAILURES] = "timers",
  [PART_DORMANT] = "timers",
}
-- This has no newline, so that the lines of the code keep their numbers. The to-be-closed variable
-- prevents tail calls, after which an error could not name the line.
local LOCALS = "local state, ctx, command, query, print%s = ...; local _exec <close>; "
local EACH_LOCALS = ", row, item_key, item"

local FIELDS = {
  batch = "integer",
  batch_size = "integer",
  code = "string",
  differences = "integer",
  dry_run = "boolean",
  each = "string",
  epoch = "integer",
  fingerprint = "string",
  max_keys = "integer",
  max_rows = "integer",
  reason = "string",
  replaces = "integer",
  run = "integer",
  version = "integer",
}

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

local function check_request()
  -- The server checks the role too. This also stops calls that the app makes by name.
  if ctx.caller.role ~= "admin" then
    reject("forbidden", "a transaction needs the role admin")
  end

  if type(request) ~= "table" or not request.code then
    reject("bad_request", "the argument `code` is missing")
  end
  for name, value in pairs(request) do
    local wanted = FIELDS[name]
    if not wanted then reject("bad_request", "a transaction has no argument `%s`", name) end
    if (math.type(value) or type(value)) ~= wanted then
      reject("bad_request", "the argument `%s` must have the type %s", name, wanted)
    end
  end

  if request.each or request.batch or request.batch_size or request.run then
    if not (request.each and request.batch and (request.batch_size or 0) > 0) then
      reject(
        "bad_request",
        "a batch needs the arguments `each`, `batch` and a positive `batch_size`"
      )
    end
  end
end

-- ---- the locals of the code ----

-- A command may reject by returning nil and the error.
local function result_of(body, ...)
  local result, err = body(...)
  if not result and err ~= nil then error(err, 0) end
  return result
end

-- An error may refer to values of the state, which are about to be rolled back.
local function detach(err) return type(err) == "table" and copy(err) or err end

-- As in fsm.lua, a rejection is raised, and an unknown name is a bug that moonclave.try passes on.
local function call(kind, name, arguments)
  if kind == "query" and host.is_select(name) then
    local text = "the query `%s` is a SELECT, which a transaction cannot run: "
      .. "read the rows with ctx.sql.get or ctx.sql.range"
    error(text:format(name), 2)
  end
  local body = host.find(kind == "query", name)
  if not body then error(("the app has no %s '%s' in Lua"):format(kind, name), 2) end
  local root, checked, fields = host.prepare(kind == "query", name, arguments)
  for _, field in ipairs(fields or {}) do
    if field.rule == "unknown" then error(checked, 2) end
  end
  if not root then error { code = "bad_request", message = checked, fields = fields } end
  local protect = kind == "query" and host.read_only or moonclave._savepoint
  local is_done, result = protect(result_of, detach, body, root, checked, ctx)
  if not is_done then error(result, 0) end
  return result
end

-- Returns `command` or `query`, for calls such as command.jobs.push { ... }.
local function calls_of(kind, name)
  return setmetatable({}, {
    __index = function(_, part) return calls_of(kind, name and name .. "." .. part or part) end,
    __call = function(_, ...)
      if name then return call(kind, name, ...) end
      return call(kind, ...)
    end,
  })
end

-- ---- the rows and items of a batch ----

-- The path of a row is the name of its table and the values of its key. The path of an item has
-- its keys from the root of the state. These two functions take the path at which the previous
-- batch has ended, if any. Their iterators return a path, and the values of EACH_LOCALS.

local function walk_table(name, last)
  local columns = host.key_columns(name)
  if not columns then reject("cannot_walk", "the app has no SQL table `%s`", name) end
  local after = last and {}
  for i, column in ipairs(last and columns or {}) do
    after[column] = last[1 + i]
  end
  local next_row = ctx.sql.range(name, "all", { after = after, limit = request.batch_size })
  return function()
    local row, path = next_row(), { name }
    if not row then return nil end
    for i, column in ipairs(columns) do
      path[1 + i] = row[column]
    end
    return path, row
  end
end

local function walk_map(place, last)
  local names, map = {}, state
  for name in place:gmatch "%.([^.]*)" do
    names[#names + 1], map = name, type(map) == "table" and map[name]
  end
  if type(map) ~= "table" then reject("cannot_walk", "there is no map at %s", place) end

  -- A map with integer keys may come to look like a list during the run.
  if not last and host.is_list(table.unpack(names)) then
    reject(
      "cannot_walk",
      "%s is a list, whose items move when others are added or removed",
      place
    )
  end

  local next_item = range(map, { after = last and last[#last], limit = request.batch_size })
  return function()
    local item_key, item = next_item()
    if item_key == nil then return nil end
    local path = copy(names)
    path[#path + 1] = item_key
    return path, nil, item_key, item
  end
end

local STRAY_WRITE = "the code has written to %s outside the %s that it was given: this batch has "
  .. "changed nothing"

-- Calls run_code for each row or item of the batch. Returns the path of the last one, or nil if the
-- table has ended.
local function run_batch(run_code, last)
  local is_map = request.each:find "^state%." ~= nil
  local given = 0
  for path, row, item_key, item in (is_map and walk_map or walk_table)(request.each, last) do
    host.begin_item(path, is_map)
    run_code(row, item_key, item)
    if host.end_item() then
      reject("stray_write", STRAY_WRITE, request.each, is_map and "item" or "row")
    end
    given, last = given + 1, path
  end
  return given == request.batch_size and last or nil
end

-- ---- differences ----

local function new_effects() return { added = 0, removed = 0, changed = 0 } end

local function total_of(effects) return effects.added + effects.removed + effects.changed end

local function change_of(old, new)
  return old == nil and "added" or new == nil and "removed" or "changed"
end

-- Counts the values in a table at any depth. An empty table counts as one.
local function count_values(value)
  if type(value) ~= "table" then return 1 end
  local total = 0
  for _, inner in pairs(value) do
    total = total + count_values(inner)
  end
  return math.max(total, 1)
end

-- Returns an upper bound of a value's size as msgpack, or infinity if it is nested too deep.
local function size_of(value, depth)
  if type(value) == "string" then return 5 + #value end
  if type(value) ~= "table" then return 9 end
  if depth == 0 then return math.huge end
  local bytes = 5
  for key, inner in pairs(value) do
    bytes = bytes + size_of(key) + size_of(inner, depth - 1)
  end
  return bytes
end

-- The paths and values of all differences share this space, so that the report fits into a reply.
local free_bytes = value_bytes_max // 4

local function reserve_space(value)
  local bytes = size_of(value, LISTED_DEPTH_MAX)
  if bytes > free_bytes then return false end
  free_bytes = free_bytes - bytes
  return true
end

local function list_value(difference, side, value)
  if type(value) == "table" and not reserve_space(value) then
    difference[side .. "_keys"] = count_values(value)
  elseif type(value) == "string" and not reserve_space(value) then
    difference[side .. "_bytes"] = #value
  else
    difference[side] = value
  end
end

-- Only a dry run has a list of differences. The reply of a real run is kept for retries, and must
-- not preserve the values that the transaction has erased.
local function new_list()
  return is_dry_run and request.differences and moonclave.array {} or nil
end

local function list_difference(effects, change, path, old, new, becomes)
  if not effects.first or effects.more then return end
  effects.more = #effects.first >= request.differences or not reserve_space(path)
  if effects.more then return end
  local difference = { change = change, path = copy(path), becomes = becomes }
  list_value(difference, "before", old)
  list_value(difference, "after", new)
  table.insert(effects.first, difference)
end

-- A decoded table has a tag unless its keys reveal its type.
local function json_type(value)
  local tag = host.tag_of(value)
  if tag then return tag end
  if value[1] == nil then return "object" end
  for key in pairs(value) do
    if type(key) == "string" then return "object" end
  end
  return "array"
end

local function is_same(old, new)
  if old ~= new then return old ~= old and new ~= new end
  return math.type(old) == math.type(new) and (old ~= 0 or 1 / old == 1 / new)
end

-- Calls visit(old, new) for each difference between two values, while `path` has its keys. For a
-- table that changes its JSON type, it also calls visit(nil, nil, the new type).
local function each_difference(path, old, new, visit)
  if type(old) ~= "table" or type(new) ~= "table" then
    if not is_same(old, new) then visit(old, new) end
    return
  end
  local was, becomes = json_type(old), json_type(new)
  if was ~= becomes then visit(nil, nil, becomes) end
  local depth = #path + 1
  for key, value in pairs(old) do
    path[depth] = key
    each_difference(path, value, new[key], visit)
  end
  for key, value in pairs(new) do
    path[depth] = key
    if old[key] == nil then visit(nil, value) end
  end
  path[depth] = nil
end

-- ---- the fingerprint ----

-- The fingerprint is a sum of hashes, because the order of the changes may depend on new ids. Only
-- a preview and the transaction that follows it need one.
local sum = 0
local function add(...) sum = sum + host.hash(...) end

-- Adds each difference between two values. If the code has used the time, a new id or a random
-- number, then any new value or new key may contain it, so those are left out.
local function add_differences(path, old, new)
  if type(old) == "table" and type(new) == "table" then
    local depth = #path + 1
    for key, value in pairs(old) do
      path[depth] = key
      add_differences(path, value, new[key])
    end
    for key, value in pairs(new) do
      path[depth] = key
      if old[key] == nil then add_differences(path, nil, value) end
    end
    path[depth] = nil
  elseif old == new then
    return
  elseif host.is_repeatable() then
    add(path, old, new)
  elseif old == nil then
    add(table.unpack(path, 1, #path - 1))
  else
    add(path, old, new == nil)
  end
end

local function needs_fingerprint() return is_dry_run or request.fingerprint end

local function fingerprint_key(write)
  local part = not write.is_in_app and write.path[1]
  if part == PART_DORMANT then return end
  -- A timer's value is its next time, which changes whenever it repeats.
  local old = write.old and part == PART_TIMERS or write.old
  add_differences({ write.is_in_app, table.unpack(write.path) }, old, write.new)
end

-- All columns of an old row count, because another row may have taken its key.
local function fingerprint_row(path, old, new)
  if old then
    add(path, old)
    add_differences(path, old, new)
  else
    -- Any column of the key may have a new id.
    add(path[1], host.is_repeatable() and new)
  end
end

-- ---- the report ----

-- The last key of a path whose value says whether the table before it is an array.
local ARRAY_MARK = true
local TAGS = { array = { __jsontype = "array" }, object = { __jsontype = "object" } }

-- If `path` extends that of `outer`, gives outer.old the earlier value `old`, and returns true.
local function restore_within(outer, path, old)
  for i, key in ipairs(outer.path) do
    if path[i] ~= key then return false end
  end
  local parent = outer.old
  for i = #outer.path + 1, #path - 1 do
    parent = parent[path[i]]
  end
  local key = path[#path]
  setmetatable(parent, TAGS[key == ARRAY_MARK and "array" or json_type(parent)])
  if key ~= ARRAY_MARK then parent[key] = old end
  return true
end

-- Adds `keys`, `timers` and `expiries` to the report, and returns their sum.
local function add_keys(report)
  report.keys, report.timers, report.expiries = new_effects(), new_effects(), new_effects()
  report.keys.first = new_list()

  local writes = {}
  host.each_written_key(function(is_in_app, path, old, new)
    local name, last =
      is_in_app and "keys" or path[2] and SYSTEM_PARTS[path[1]], writes[#writes]
    if not name or last and last.name == name and restore_within(last, path, old) then
      return
    end
    writes[#writes + 1] =
      { name = name, is_in_app = is_in_app, path = path, old = old, new = new }
  end)

  for _, write in ipairs(writes) do
    local effects = report[write.name]
    if write.path[#write.path] == ARRAY_MARK then -- Two empty tables differ only in their type.
      table.remove(write.path)
      write.old, write.new = moonclave.array {}, write.new and moonclave.array {} or {}
    elseif needs_fingerprint() then
      fingerprint_key(write)
    end

    each_difference(write.path, write.old, write.new, function(old, new, becomes)
      local change = becomes and "changed" or change_of(old, new)
      effects[change] = effects[change] + math.max(count_values(old), count_values(new))
      list_difference(effects, change, write.path, old, new, becomes)
    end)
  end

  return total_of(report.keys) + total_of(report.timers) + total_of(report.expiries)
end

-- Adds `rows` to the report, and returns their number. A row that gets the same values again counts
-- as changed, because feeds and keep_ms see that write.
local function add_rows(report)
  local total = 0
  report.rows = moonclave.object {}
  host.each_written_row(function(path, old, new)
    if not old and not new then return end
    if needs_fingerprint() then fingerprint_row(path, old, new) end

    local effects, change = report.rows[path[1]], change_of(old, new)
    if not effects then
      effects = new_effects()
      report.rows[path[1]], effects.first = effects, new_list()
    end
    effects[change], total = effects[change] + 1, total + 1

    if effects.first and not effects.more then
      each_difference(
        path,
        old,
        new,
        function(...) list_difference(effects, change, path, ...) end
      )
    end
  end)

  return total
end

local function check_total(what, total, max)
  if not max or total <= max then return end
  local text =
    "the number of changed %s would be %d, but at most %d may change: nothing was changed"
  reject("too_many_changes", text, what, total, max)
end

-- Returns a text that changes if a module loses its table or its version (../modules/fsm.lua).
local function outline_of_modules()
  local parts = {}
  for name, version in pairs(type(state._modules) == "table" and state._modules or {}) do
    parts[#parts + 1] = ("%q %s %s"):format(name, tostring(version), type(state[name]))
  end
  return table.concat(parts)
end

-- ---- runs of batches ----

-- host.runs() returns a list of { id, each, batches, cursor, code_hash, epoch, version, time_ms }.
-- `cursor` is the path at which the last batch has ended, and a run without one is over. health.c
-- reads this list too. Only the latest run is stored. A backup of 1.0.0-rc1 may have several runs,
-- which lack `each`, so that no batch can continue them.

-- Returns the unfinished run, or else the latest one, or nil.
local function current_run(runs)
  for i = #runs, 1, -1 do
    if runs[i].cursor then return runs[i] end
  end
  return runs[#runs]
end

-- Checks that the request is the next batch of the run `id`. Returns that run's cursor, if any.
local function check_batch(id, current)
  local run = current and current.id == id and current
  local applied = run and run.batches or 0
  if request.batch ~= applied + 1 or run and not run.cursor then
    local text =
      "batch %d is not the next of its run, which has applied %d: nothing was changed"
    reject("wrong_batch", text, request.batch, applied)
  end
  if run and run.each ~= request.each then
    reject("bad_request", "the run does not walk %s: nothing was changed", request.each)
  end
  return run and run.cursor or nil
end

-- Corrected code cannot be told from unrelated code, so an unfinished run stops any new one. So
-- does a finished run that the new one's preview has not seen, because it may have done the work.
local function check_no_other_run(id, current)
  if not current or current.id == id or current.id == request.replaces then return end
  if current.cursor then
    reject("unfinished_run", "another run of batches is unfinished: nothing was changed")
  elseif request.run then
    reject("wrong_batch", "another run has come after the preview: nothing was changed")
  end
end

local function record_of_run(id, cursor)
  return {
    id = id,
    each = request.each,
    batches = request.batch,
    cursor = cursor,
    code_hash = host.hash(request.code),
    epoch = ctx.epoch,
    version = app_version,
    time_ms = ctx.time,
  }
end

local function progress_of(run)
  return {
    run = run.id,
    each = run.each,
    batches = run.batches,
    finished = not run.cursor,
    position = run.each and run.cursor,
    epoch = run.epoch,
    version = run.version,
    time = run.time_ms,
    same_code = run.code_hash == host.hash(request.code),
  }
end

-- ---- the transaction ----

check_request()
if request.epoch and request.epoch ~= ctx.epoch then
  reject(
    "data_replaced",
    "a restore or an import has come after the preview: nothing was changed"
  )
end
if request.version and request.version ~= app_version then
  local text = "the app's version has gone from %d to %d since the preview: nothing was changed. "
    .. "Check that the code suits the migrated data"
  reject("version_changed", text, request.version, app_version)
end
local run_id = request.run or request.batch and ctx.index
local changes_run = request.each or request.replaces
local current = current_run((changes_run or is_dry_run) and host.runs() or {})
local cursor = request.each and check_batch(run_id, current)
if changes_run then check_no_other_run(run_id, current) end
local modules = outline_of_modules()
local locals = LOCALS:format(request.each and EACH_LOCALS or "")
local code, problem = load(locals .. request.code, "@exec")
if not code then reject("bad_request", "%s", problem) end
local command, query = calls_of "command", calls_of "query"
local function run_code(...) return result_of(code, state, ctx, command, query, host.print, ...) end
host.begin_code()
local report, result = { applied = not is_dry_run, run = run_id }, nil
if request.each then
  report.position = run_batch(run_code, cursor)
else
  result = run_code()
end
report.result, report.output = host.begin_report(result)
report.index, report.epoch = ctx.index - ctx.epoch, ctx.epoch
if outline_of_modules() ~= modules then
  reject(
    "bad_request",
    "a transaction cannot remove a module or change its version: use a deploy"
  )
end
report.total_rows = add_rows(report)
report.total_keys = add_keys(report)
check_total("rows", report.total_rows, request.max_rows)
check_total("keys", report.total_keys, request.max_keys)
local fingerprint = ("%016x"):format(sum)
if request.fingerprint and request.fingerprint ~= fingerprint then
  reject("data_changed", "the data has changed since the preview: nothing was changed")
end
if is_dry_run then
  report.fingerprint, report.version = fingerprint, app_version
  report.progress = current and progress_of(current)
elseif request.each then
  host.keep_runs { record_of_run(run_id, report.position) }
elseif request.replaces and current then
  current.cursor = nil
  host.keep_runs { current }
end
return report
