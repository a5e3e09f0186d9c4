-- Runs exec.lua from level 4 on, and adds the checks that relate a transaction to earlier entries:
-- it must change what its preview has shown, and a batch must be the next one of its run.
-- exec.lua serves level 3 too, where even a comparison of the level would cost steps. So this file
-- sees the changes by wrapping the functions of `host`.
-- luacheck: read globals null
local transact, request, state, ctx, host, is_dry_run = ...

local RUNS_MAX = 32
local PART_TIMERS, PART_EXPIRIES, PART_FAILURES = 2, 3, 9 -- of the system root (system_root.c)
local COMPARED_PARTS = { [PART_TIMERS] = true, [PART_EXPIRIES] = true, [PART_FAILURES] = true }
local ARRAY_MARK = true -- as in exec.lua

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

-- Removes an argument that exec.lua does not know from the request, and returns it.
local function take(name, wanted)
  local value = request[name]
  if value ~= nil and (math.type(value) or type(value)) ~= wanted then
    reject("bad_request", "the argument `%s` must have the type %s", name, wanted)
  end
  request[name] = nil
  return value
end

local find = host.find
function host.find(is_query, name)
  if is_query and host.is_select(name) then
    local text = "the query `%s` is a SELECT, which a transaction cannot run: "
      .. "read the rows with ctx.sql.get or ctx.sql.range"
    reject("no_such_command", text, name)
  end
  return find(is_query, name)
end

-- ---- the fingerprint ----

-- The fingerprint is a sum of hashes, because the order of the changes may depend on new ids.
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

local function extends(path, outer)
  for i, key in ipairs(outer) do
    if path[i] ~= key then return false end
  end
  return true
end

local each_written_key, each_written_row = host.each_written_key, host.each_written_row

-- `visit` puts the old value of an inner path back into the old value of the outer one. So only
-- the outer paths are compared, after all have been visited.
local function add_written_keys(visit)
  local writes = {}
  each_written_key(function(is_in_app, keys, old, new)
    local path, last = { is_in_app, table.unpack(keys) }, writes[#writes]
    local is_compared = is_in_app or keys[2] and COMPARED_PARTS[keys[1]]
    if
      is_compared
      and keys[#keys] ~= ARRAY_MARK
      and not (last and extends(path, last.path))
    then
      -- A timer's value is its next time, which changes whenever it repeats.
      local is_timer = not is_in_app and keys[1] == PART_TIMERS
      writes[#writes + 1] = { path = path, old = old and is_timer or old, new = new }
    end
    visit(is_in_app, keys, old, new)
  end)
  for _, write in ipairs(writes) do
    add_differences(write.path, write.old, write.new)
  end
end

-- All columns of an old row count, because another row may have taken its key.
local function add_written_rows(visit)
  each_written_row(function(path, old, new)
    visit(path, old, new)
    if old then
      add(path, old)
      add_differences(path, old, new)
    elseif new then
      -- Any column of the key may have a new id.
      add(path[1], host.is_repeatable() and new)
    end
  end)
end

-- ---- runs of batches ----

-- host.runs() returns a list of { id, batches, cursor, code_hash, epoch, time_ms }, in the order of
-- their last batches. A run without a cursor has finished. health.c reads this list too.

-- Removes a run from the list and returns it, if it is there.
local function take_run(runs, id)
  for i, run in ipairs(runs) do
    if run.id == id then return table.remove(runs, i) end
  end
end

-- `run` is nil if none of its batches has been applied.
local function check_batch(batch, run, others)
  local applied = run and run.batches or 0
  if batch ~= applied + 1 or run and not run.cursor then
    local text =
      "batch %d is not the next of its run, which has applied %d: nothing was changed"
    reject("wrong_batch", text, batch, applied)
  end
  if run then return end
  local code_hash = host.hash(request.code)
  for _, other in ipairs(others) do
    if other.cursor and other.code_hash == code_hash then
      local message = ("run %d of this code is unfinished: nothing was changed"):format(
        other.id
      )
      error { code = "unfinished_run", message = message, run = other.id, cursor = other.cursor }
    end
  end
end

-- Forgets the oldest finished run, or else the oldest.
local function forget_one(runs)
  for i, run in ipairs(runs) do
    if not run.cursor then return table.remove(runs, i) end
  end
  table.remove(runs, 1)
end

-- ---- the transaction ----

-- exec.lua rejects these requests.
if ctx.caller.role ~= "admin" or type(request) ~= "table" then
  return transact(request, state, ctx, host, is_dry_run)
end
local expected, batch = take("fingerprint", "string"), take("batch", "integer")
local id = take("run", "integer") or batch and ctx.index
if id and not batch and not is_dry_run then
  reject("bad_request", "the argument `run` needs `batch` or `dry_run`")
end
local runs = id and host.runs() or {}
local run = take_run(runs, id)
-- After a restore, exec.lua has the better explanation.
if batch and (request.epoch or ctx.epoch) == ctx.epoch then check_batch(batch, run, runs) end
if expected or is_dry_run then
  host.each_written_key, host.each_written_row = add_written_keys, add_written_rows
end

host.begin_code()
local report = transact(request, state, ctx, host, is_dry_run)
local fingerprint = ("%016x"):format(sum)
if expected and expected ~= fingerprint then
  reject("data_changed", "the data has changed since the preview: nothing was changed")
end
report.run = id
if is_dry_run then
  report.fingerprint = fingerprint
  report.progress = run and { batches = run.batches, cursor = run.cursor, epoch = run.epoch }
elseif batch then
  if #runs == RUNS_MAX then forget_one(runs) end
  runs[#runs + 1] = {
    id = id,
    batches = batch,
    cursor = report.result ~= null and report.result or nil,
    code_hash = host.hash(request.code),
    epoch = ctx.epoch,
    time_ms = ctx.time,
  }
  host.keep_runs(runs)
end
return report
