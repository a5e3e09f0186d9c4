-- Runs the code of a one-off transaction in the app's sandbox, and reports its effects. It must
-- change what its preview has shown, and a batch must be the next one of its run.
-- src/script/fsm/features/exec.c provides `host`, and guide/reference/http.md describes the request
-- and the result.
-- luacheck: read globals copy moonclave null range
local request, state, ctx, host, is_dry_run, app_version = ...

local SHOWN_MAX = 10 -- differences in the state, and in each SQL table
local SHOWN_BYTES_MAX, SHOWN_KEYS_MAX = 200, 20 -- of one value in a difference
local SAME_BYTES_MAX, CONTEXT_BYTES = 60, 20 -- before the first difference between two strings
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
local LOCALS = "local state, ctx, command, query, cursor, print%s = ...; local _exec <close>; "
local BATCH_LOCALS = ", range, pairs, next"

local FIELDS = {
  batch = "integer",
  code = "string",
  cursor = "any",
  dry_run = "boolean",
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
    if wanted ~= "any" and (math.type(value) or type(value)) ~= wanted then
      reject("bad_request", "the argument `%s` must have the type %s", name, wanted)
    end
  end
  if (request.run or request.replaces) and not request.batch then
    reject("bad_request", "the arguments `run` and `replaces` need `batch`")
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

-- For each table that a batch has iterated over, a list of the loops that have returned a key. Each
-- is a copy of its options, with that `first` key.
local loops = {}

-- `sources` maps each key that range, pairs or next has returned to its table. If several tables
-- have the key, the one that was iterated first counts, so an outer loop wins over an inner one.
local sources, ranks, ranked = {}, {}, 0

local function note_key(values, key, ...)
  if key == nil then return nil end
  if not ranks[values] then
    ranked = ranked + 1
    ranks[values] = ranked
  end
  if not sources[key] or ranks[values] < ranks[sources[key]] then sources[key] = values end
  return key, ...
end

-- A batch has its own range, pairs and next, because its loops may have a cursor, unlike the loops
-- of the app's commands.
local function noting_range(values, options)
  local is_valid, step = pcall(range, values, options)
  if not is_valid then error(step, 2) end
  local loop = copy(options or {})
  local function note(first, ...)
    if first ~= nil and loop.first == nil then
      loop.first, loops[values] = first, loops[values] or {}
      table.insert(loops[values], loop)
    end
    return note_key(values, first, ...)
  end
  return function() return note(step()) end
end

-- Raises an error at the line of the code. Under pcall, a function does not know its own name.
local function raise_from(name, err)
  error(type(err) == "string" and err:gsub("to '%?'", "to '" .. name .. "'", 1) or err, 3)
end

local function noting_pairs(values)
  local is_valid, step, subject, start = pcall(pairs, values)
  if not is_valid then raise_from("pairs", step) end
  return function(...) return note_key(values, step(...)) end, subject, start
end

local function noting_next(values, last)
  local is_valid, key, value = pcall(next, values, last)
  if not is_valid then raise_from("next", key) end
  return note_key(values, key, value)
end

-- ---- differences ----

-- Reduces the size of a proper prefix so that it does not end within a UTF-8 character.
local function whole_characters(text, bytes)
  for size = bytes, bytes - 3, -1 do
    if text:byte(size + 1) & 0xc0 ~= 0x80 then return size end
  end
  return bytes
end

local function cut(text, bytes_max)
  if #text <= bytes_max then return text end
  return text:sub(1, whole_characters(text, bytes_max)) .. " ..."
end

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

-- Returns a value of bounded size, or nil for a table that is too deep for that.
local function shorten(value, depth)
  if type(value) == "string" then return cut(value, SHOWN_BYTES_MAX) end
  if type(value) ~= "table" then return value end
  if depth == 0 then return nil end
  local short = {}
  for key, inner in pairs(value) do
    key, inner = shorten(key), shorten(inner, depth - 1)
    if inner == nil then return nil end
    short[key] = inner
  end
  return short
end

local function show_value(difference, side, value)
  local values = count_values(value)
  if values <= SHOWN_KEYS_MAX then difference[side] = shorten(value, 3) end
  if value ~= nil and difference[side] == nil then difference[side .. "_keys"] = values end
end

-- Leaves out a long common prefix of two strings, which would look equal once they are cut.
local function from_first_difference(old, new)
  local same, limit = 0, math.min(#old, #new)
  while same < limit do
    local middle = (same + limit + 1) // 2
    if old:sub(same + 1, middle) == new:sub(same + 1, middle) then
      same = middle
    else
      limit = middle - 1
    end
  end
  if same <= SAME_BYTES_MAX then return old, new end
  local first = whole_characters(old, same - CONTEXT_BYTES) + 1
  return "... " .. old:sub(first), "... " .. new:sub(first)
end

-- Only a dry run has a list of differences. The reply of a real run is kept for retries, and must
-- not preserve the values that the transaction has erased.
local function show(effects, change, path, old, new, becomes)
  if not effects.first then return end
  effects.more = #effects.first == SHOWN_MAX
  if effects.more then return end
  local difference = { change = change, path = shorten(path, 1), becomes = becomes }
  if type(old) == "string" and type(new) == "string" then
    old, new = from_first_difference(old, new)
  end
  show_value(difference, "before", old)
  show_value(difference, "after", new)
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

local AHEAD = "the batch iterates over %s and inserts a %s ahead of its loop, where a later batch "
  .. "would meet it: nothing was changed. Iterate in the other direction, with the option "
  .. "`reverse` of a range, or insert into another table"

local function precedes(a, b)
  if type(a) ~= type(b) then return type(b) == "string" end
  return a < b
end

-- Returns true if a loop would reach the key if it had no end. Its `to` and `from` do not count,
-- because a later batch may move them.
local function is_ahead(loop, key)
  if key == loop.first or precedes(key, loop.first) == not loop.reverse then return false end
  return not loop.prefix or type(key) == "string" and key:sub(1, #loop.prefix) == loop.prefix
end

-- Most loops with pairs or next only read a record or a list, which may then get any key. So such a
-- loop counts only if the next cursor is one of its keys, or contains one. This maps its table to
-- the highest of those keys.
local positions = {}

local function note_positions(cursor)
  if type(cursor) == "table" then
    for _, inner in pairs(cursor) do
      note_positions(inner)
    end
  elseif sources[cursor] and not loops[sources[cursor]] and type(cursor) ~= "boolean" then
    local values = sources[cursor]
    if precedes(positions[values] or -math.huge, cursor) then positions[values] = cursor end
  end
end

local AHEAD_OF_PAIRS = "the batch reads %s with pairs or next, returns one of its keys and inserts "
  .. "a higher key, which a later batch could meet: nothing was changed. Use a range with the "
  .. "option `reverse`. If the cursor does not come from this table, loop over copy(%s)"

local function check_new_key(path)
  local parent = state
  for i = 1, #path - 1 do
    parent = parent[path[i]]
  end
  local key = path[#path]
  local is_met = positions[parent] and not precedes(key, positions[parent])
  for _, loop in ipairs(loops[parent] or {}) do
    is_met = is_met or is_ahead(loop, key)
  end
  if is_met then
    local name = table.concat({ "state", table.unpack(path, 1, #path - 1) }, ".")
    if positions[parent] then reject("index_changed", AHEAD_OF_PAIRS, name, name) end
    reject("index_changed", AHEAD, name, "key")
  end
end

-- Adds `keys`, `timers` and `expiries` to the report, and returns their sum.
local function add_keys(report, has_next_batch)
  report.keys, report.timers, report.expiries = new_effects(), new_effects(), new_effects()
  report.keys.first = is_dry_run and moonclave.array {} or nil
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
      if change == "added" and write.is_in_app and has_next_batch then
        check_new_key(write.path)
      end
      effects[change] = effects[change] + math.max(count_values(old), count_values(new))
      show(effects, change, write.path, old, new, becomes)
    end)
  end
  return total_of(report.keys) + total_of(report.timers) + total_of(report.expiries)
end

-- A later batch could meet a row again at its new place (the Halloween problem). Only the code
-- knows where that batch will continue, so a move in any direction is rejected, unless the row
-- leaves the prefix of the loop. A delete and an insert in one table count as a move.
local REINSERTED = "the batch iterates over %s, deletes rows from it and inserts others, so a "
  .. "later batch could change the new rows again: nothing was changed. Insert the rows in one run "
  .. "whose loop moves away from the new keys, and delete the old rows in another"
local MOVED = "the batch iterates over the index %s.%s and changes a row's values in it, so a "
  .. "later batch could change that row again: nothing was changed. Iterate over the primary key "
  .. 'instead, with ctx.sql.range("%s", "all", { after = cursor, limit = 1000 })'

-- Adds `rows` to the report, and returns their number. A row that gets the same values again counts
-- as changed, because feeds and keep_ms see that write.
local function add_rows(report, has_next_batch)
  local total, has_inserted_in_scan = 0, {}
  report.rows = moonclave.object {}
  host.each_written_row(function(path, old, new, arrives_in, is_inserted_ahead)
    if not old and not new then return end
    if is_inserted_ahead and has_next_batch then
      reject("index_changed", AHEAD, path[1], "row")
    end
    if arrives_in and has_next_batch then
      if old then reject("index_changed", MOVED, path[1], arrives_in, path[1]) end
      has_inserted_in_scan[path[1]] = true
    end
    if needs_fingerprint() then fingerprint_row(path, old, new) end
    local effects, change = report.rows[path[1]], change_of(old, new)
    if not effects then
      effects = new_effects()
      report.rows[path[1]], effects.first = effects, is_dry_run and moonclave.array {} or nil
    end
    effects[change], total = effects[change] + 1, total + 1
    if effects.removed > 0 and has_inserted_in_scan[path[1]] then
      reject("index_changed", REINSERTED, path[1])
    end
    if effects.first and not effects.more then
      each_difference(path, old, new, function(...) show(effects, change, path, ...) end)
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

-- host.runs() returns a list of { id, batches, cursor, code_hash, epoch, version, time_ms }. A run
-- without a cursor has finished. health.c reads this list too. Only one run can be unfinished, so
-- the list has only the latest run. A backup of 1.0.0-rc1 may have several, which lack `version`.

-- Returns the unfinished run, or else the latest one, or nil.
local function current_run(runs)
  for i = #runs, 1, -1 do
    if runs[i].cursor then return runs[i] end
  end
  return runs[#runs]
end

-- Corrected code cannot be told from unrelated code, so an unfinished run stops any new one.
local function check_batch(id, current)
  local run = current and current.id == id and current
  local applied = run and run.batches or 0
  if request.batch ~= applied + 1 or run and not run.cursor then
    local text =
      "batch %d is not the next of its run, which has applied %d: nothing was changed"
    reject("wrong_batch", text, request.batch, applied)
  end
  if not run and current and current.cursor and current.id ~= request.replaces then
    reject("unfinished_run", "another run of batches is unfinished: nothing was changed")
  end
end

-- Returns the hash of the cursor that a batch gets, if it gets one. The stored cursor is preferred,
-- because JSON may have changed the keys of the one in the request.
local function hash_of_cursor(current)
  if not request.batch or request.cursor == nil then return nil end
  return host.hash(request.batch > 1 and current.cursor or request.cursor)
end

local OWN_CURSOR = "batch %d has returned its own cursor, so it would repeat for ever: nothing was "
  .. "changed. Begin the loop after `cursor`, and return the last key, or nil at the end"

local function keep_batch(id, runs, cursor)
  local kept = {}
  for _, run in ipairs(runs) do
    if run.cursor and run.id ~= id and run.id ~= request.replaces then kept[#kept + 1] = run end
  end
  kept[#kept + 1] = {
    id = id,
    batches = request.batch,
    cursor = cursor,
    code_hash = host.hash(request.code),
    epoch = ctx.epoch,
    version = app_version,
    time_ms = ctx.time,
  }
  host.keep_runs(kept)
end

local function progress_of(run)
  return {
    run = run.id,
    batches = run.batches,
    cursor = run.cursor,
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
local runs = (request.batch or is_dry_run) and host.runs() or {}
local current = current_run(runs)
if request.batch then check_batch(run_id, current) end
local modules, cursor_hash = outline_of_modules(), hash_of_cursor(current)
local locals = LOCALS:format(request.batch and BATCH_LOCALS or "")
local code, problem = load(locals .. request.code, "@exec")
if not code then reject("bad_request", "%s", problem) end
host.begin_code()
local result = result_of(
  code,
  state,
  ctx,
  calls_of "command",
  calls_of "query",
  request.cursor,
  host.print,
  noting_range,
  noting_pairs,
  noting_next
)
local report = { applied = not is_dry_run, run = run_id }
report.result, report.output = host.begin_report(result)
report.index, report.epoch = ctx.index - ctx.epoch, ctx.epoch
if outline_of_modules() ~= modules then
  reject(
    "bad_request",
    "a transaction cannot remove a module or change its version: use a deploy"
  )
end
local next_cursor = request.batch and report.result ~= null and report.result or nil
if cursor_hash and next_cursor and host.hash(next_cursor) == cursor_hash then
  reject("bad_request", OWN_CURSOR, request.batch)
end
note_positions(next_cursor)
report.total_rows = add_rows(report, next_cursor ~= nil)
report.total_keys = add_keys(report, next_cursor ~= nil)
check_total("rows", report.total_rows, request.max_rows)
check_total("keys", report.total_keys, request.max_keys)
local fingerprint = ("%016x"):format(sum)
if request.fingerprint and request.fingerprint ~= fingerprint then
  reject("data_changed", "the data has changed since the preview: nothing was changed")
end
if is_dry_run then
  report.fingerprint, report.version = fingerprint, app_version
  report.progress = current and progress_of(current)
elseif request.batch then
  keep_batch(run_id, runs, next_cursor)
end
return report
