-- Sends the writes of a finished plan (plan.lua) in batches, one after the other. Each batch is a
-- command with an idempotency key.
--
-- So each batch is applied exactly once, also when the leader changes.
-- src/replicated/replica/import.c lists the events that end an import.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local level = require "moonclave.cli.deploy.cluster.level"
local meaning_of = require "moonclave.client.errors".meaning
local process = require "moonclave.process"
local rules = require "moonclave.cli.import.rules"
local sleep = require "moonclave.cli.cluster".sleep
local unfinished = require "moonclave.cli.import.unfinished"

-- The fields of M.new. Before M.begin, the command adds `plan`, the file's `name`, and the function
-- `progress`, which takes the number of bytes that are done.
---@alias import.Job table<string, any>

local M = {}

-- After these errors the batch was not applied, and a smaller batch may succeed.
local DIVISIBLE = { too_large = true, command_failed = true, state_full = true }

-- With the mode "missing", a row that is rejected with one of these codes is skipped.
local CONFLICTS = { duplicate = true, missing_parent = true }

-- A node collects somewhat more changes than this before it writes them
-- (src/node/tables/control/rows_file/writes.c).
local UNWRITTEN_BYTES, WRITE_WAIT_S = 3 << 19, 2
local VALIDATION_POLL_S = 0.03

-- Returns an empty batch (spool.lua) for the lines that may be skipped.
---@return table
local function new_rejected()
  return {
    numbers = {},
    ends = {},
    writes = {},
    counts = {},
    sizes = {},
    runs = {},
    errors = {},
  }
end

---@param cluster table
---@param options table
---@return import.Job
function M.new(cluster, options)
  return {
    cluster = cluster,
    timeout = options.timeout,
    sent = 0, -- the bytes of the writes that were applied
    passed = 0, -- the spool's bytes that were applied or skipped
    skipped = {},
    skipped_count = 0, -- of lines
    commands = 0,
    tag = ("import-%x-"):format(math.floor(channel.random() * 2 ^ 53)),
  }
end

-- Sends one command, whose writes are a msgpack list. Returns its reply, or nil and an error.
---@param job import.Job
---@param writes string
---@return table reply
---@return table? err
local function submit(job, writes)
  job.commands = job.commands + 1
  local reply, err = job.cluster.client:rpc(
    "state/import",
    { writes, { key = job.tag .. job.commands } },
    { again = true, timeout = job.timeout }
  )
  if err then err.message = err.message:gsub("^state/import ", "a request of the import ") end
  return reply, err
end

-- Removes records of unfinished imports, and so their locks. Returns an error if that fails.
-- With a `header` (src/replicated/request/import.h), it fails if an event has ended that import.
---@param job import.Job
---@param records table[]
---@param header table?
---@return table?
local function remove_records(job, records, header)
  local writes = { header }
  for _, record in ipairs(records) do
    table.insert(writes, { finished = record.id })
  end
  return records[1] and select(2, submit(job, channel.pack(writes)))
end

-- Ends an import that has begun but written nothing, and raises an error.
---@param job import.Job
---@param code string
---@param why string
function M.withdraw(job, code, why)
  local err = remove_records(job, { job.record })
  local advice = err and ". Run `moonclave import --abandon` to unlock its tables" or ""
  fail(code, "%s. Nothing was imported%s", why, advice)
end

-- Returns the end of the error message of an import that has stopped halfway.
---@param job import.Job
---@param is_abandoned boolean?
---@return string
local function warning_of(job, is_abandoned)
  local text, record = ". Until then, the replaced tables may be incomplete", job.record
  if not (record.keys or record.tables) then
    return (job.plan.replaced[1] or next(job.plan.emptied)) and text or ""
  end
  if is_abandoned then return text .. ", and are no longer locked" end
  return text .. ", and commands cannot use them. `moonclave import --abandon` unlocks them"
end

-- Raises an error that says which lines were imported. `first` is the first line that is not known
-- to be imported. If `unsure` is given, the lines from `first` to `unsure` may have been imported.
---@param job import.Job
---@param code string
---@param why string
---@param first integer
---@param unsure integer?
local function stop(job, code, why, first, unsure)
  local places = job.plan.steps
  first = job.undecided or first
  local done = job.sent > 0
    and ("The %ss before %s are imported"):format(places.unit, places:name(first))
  if done and job.undecided then
    done = done .. ", and perhaps some later ones"
  elseif unsure then
    done = ("%s%s may or may not be imported, all or none. No later %s is"):format(
      done and done .. ". " or "",
      places:span(first, unsure):gsub("^%l", string.upper),
      places.unit
    )
  elseif done then
    done = done .. ", and no others"
  end
  if not done then M.withdraw(job, code, why) end
  fail(
    code,
    "%s. %s. To continue, add --from %d%s",
    why,
    done,
    math.max(first, 1),
    warning_of(job)
  )
end

-- Raises the error of an import that another operation has ended (src/replicated/replica/import.c).
-- `progress` says which lines were sent.
---@param job import.Job
---@param err table
---@param progress string
local function fail_ended(job, err, progress)
  local text = "%s. %s may have been changed or discarded since. "
    .. "Check the data, and import the whole file again%s"
  fail("conflict", text, err.message, progress, warning_of(job, err.reason == "abandoned"))
end

---@param job import.Job
---@param number integer
local function report_wait(job, number)
  if job.waiting_line == number then return end
  job.waiting_line = number
  job.cluster:wait_text(nil)
  local text = "waiting at %s for an index that is being built: see `moonclave health`"
  job.cluster:print(text:format(job.plan.order:name(number)))
end

-- A key whose value has further lines cannot be skipped: they would mix with the client's value.
---@param plan table
---@param number integer
---@param err table
---@return boolean?
local function may_skip(plan, number, err)
  if plan.mode ~= "missing" then return err.reason == "key_written" end
  return CONFLICTS[err.code] or err.reason == "key_written" and not plan.opening_lines[number]
end

-- Lists the line or group at a position of the batch as skipped.
---@param job import.Job
---@param batch table
---@param position integer
---@param err table
local function skip(job, batch, position, err)
  local line, last, is_row = batch.numbers[position], batch.ends[position], CONFLICTS[err.code]
  local code, order = is_row and err.code or "conflict", job.plan.order
  table.insert(job.skipped, {
    line = order:line_of(line),
    last_line = order:line_of(last),
    code = code,
    message = err.message,
  })
  local count = (is_row or not job.plan.mode) and batch.counts[position]
    or 1 + #(job.plan.attached[line] or {})
  job.skipped_count = job.skipped_count + count
  local where = last > line and job.plan.steps:span(line, last) or order:name(line)
  job.cluster:wait_text(nil)
  job.cluster:print(("skipped %s: %s"):format(where, err.message))
end

-- Adds a line to job.rejected. Until those are listed, the import continues from job.undecided.
---@param job import.Job
---@param batch table
---@param position integer
---@param err table
local function set_aside(job, batch, position, err)
  local rejected = job.rejected
  local i = job.is_backwards and 1 or #rejected.numbers + 1
  for _, field in ipairs { "numbers", "ends", "writes", "counts" } do
    table.insert(rejected[field], i, batch[field][position])
  end
  table.insert(rejected.sizes, 0)
  table.insert(rejected.errors, i, err)
  rejected.has_orphans = rejected.has_orphans or err.code == "missing_parent"
  job.undecided = job.undecided or batch.numbers[position]
end

-- Sends the lines from `first` to `last` of a batch. If they are rejected, sends each half
-- recursively, to find the line at fault. That can separate a row from its later parent, so `cause`
-- keeps the error that has led to the division, as { err, where }.
---@param job import.Job
---@param batch table
---@param first integer
---@param last integer
---@param cause table?
---@return nil
local function send(job, batch, first, last, cause)
  if process.take_signal() then
    stop(job, "unavailable", "interrupted", batch.numbers[first])
  end

  local count, passed = 0, job.passed
  for i = first, last do
    count, passed = count + batch.counts[i], passed + batch.sizes[i]
  end
  local writes = table.concat(batch.writes, "", first, last)
  local header = { since = job.since }
  if passed < job.plan.spool.bytes then -- --from must leave something to import
    header.line = job.undecided or math.min(batch.ends[last] + 1, job.plan.number)
  end

  local _, err =
    submit(job, string.pack(">BI4", 0xdd, 1 + count) .. channel.pack(header) .. writes)
  if not err then
    job.sent, job.passed = job.sent + #writes, passed
    job.rejected.may_have_parents = job.rejected.has_orphans
    return job.progress(passed)
  end

  local number, places = batch.numbers[first], job.plan.steps
  if err.code == "index_not_ready" then -- A delete needs the index of a new reference.
    report_wait(job, number)
    sleep(err.retry_after_ms / 1000)
    return send(job, batch, first, last, cause)
  end

  local is_written = err.reason == "key_written"
  if err.code == "conflict" and not is_written and job.sent > 0 then
    fail_ended(
      job,
      err,
      ("It has stopped before %s, and the earlier %ss"):format(places:name(number), places.unit)
    )
  end

  -- A purge erases the stored reply, so that a retry cannot learn the outcome.
  if meaning_of(err) == "unknown" or err.code == "sequence_too_old" then
    stop(job, err.code, err.message, number, batch.ends[last])
  end

  -- Similar lines are checked and sent as one run, which hides the line that is at fault.
  if next(batch.runs) then -- The batch is still whole.
    batch = job.plan.spool:split_runs(batch)
    last = #batch.numbers
  end

  -- A batch that breaks a rule is divided too.
  if not (DIVISIBLE[err.code] or rules.ADVICE[err.code] or is_written) then
    stop(job, err.code, err.message, number)
  end
  local is_separated = err.code == "missing_parent" or err.code == "has_children"
  if not cause or not is_separated or err.message == cause.err.message then
    local where = first == last and job.plan.order:name(number)
      or places:span(number, batch.ends[last])
    cause = { err = err, where = where }
  end
  if first == last and may_skip(job.plan, number, err) then
    job.passed = passed
    return set_aside(job, batch, first, err)
  elseif first == last then
    local code, message = cause.err.code, cause.err.message
    local why = ("%s: %s: %s%s"):format(
      job.name,
      cause.where,
      message,
      rules.ADVICE[code] or ""
    )
    stop(job, code, why, number)
  end

  local middle = (first + last) // 2
  if job.is_backwards then send(job, batch, middle + 1, last, cause) end
  send(job, batch, first, middle, cause)
  if not job.is_backwards then send(job, batch, middle + 1, last, cause) end
end

-- Sends a batch, and lists the lines that are skipped. Those are first sent again if another line
-- may have brought the parent of one. The direction alternates, so that a long chain of rows needs
-- few rounds.
---@param job import.Job
---@param batch table
---@param is_backwards boolean?
---@return nil
local function send_batch(job, batch, is_backwards)
  local rejected = new_rejected()
  job.rejected, job.is_backwards = rejected, is_backwards
  send(job, batch, 1, #batch.numbers)
  if rejected.may_have_parents then return send_batch(job, rejected, not is_backwards) end

  job.undecided = nil
  for position, err in ipairs(rejected.errors) do
    skip(job, rejected, position, err)
  end
end

-- Lets the node write the rows of tables with rules, which a SELECT of them waits for. After each
-- write, a node must index the rows that have arrived meanwhile again, and all commands would wait
-- for that. This only paces the import, so errors do not matter.
---@param cluster table
---@param plan table
local function await_written(cluster, plan)
  for name in pairs(plan.rows) do
    if plan.rules:make_node_read(name, plan.checked[name]) then
      local sql = ('SELECT 1 FROM "%s" LIMIT 0'):format(name)
      local _, err = cluster.client:query("$sql", { sql = sql }, { timeout = WRITE_WAIT_S })
      if err then return end
    end
  end
end

---@param job import.Job
---@param plan table
local function send_all(job, plan)
  local written = 0
  for batch in plan:batches() do
    if job.sent - written >= UNWRITTEN_BYTES then
      await_written(job.cluster, plan)
      written = job.sent
    end
    send_batch(job, batch)
  end
end

-- Even if --from leaves out only the header of a file, the plan omits the checks of its mode.
---@param plan table
---@return boolean
local function is_continued(plan)
  return plan.last_passed > 0 or plan.from > 1 and next(plan.absent) ~= nil
end

-- Checks that --from continues an unfinished import. It may skip one rejected line on purpose. The
-- mode "missing" sends only some of the lines, so a gap means nothing there.
---@param plan table
---@param name string that of the import's record
---@param records table[] of the cluster's unfinished imports
---@return string? objection
---@return string? warning
local function check_gap(plan, name, records)
  if not is_continued(plan) then return nil end
  local line, has_locks, fingerprint = unfinished.stopped_at(records, name)
  if not line then
    local why = "no import of this file is unfinished under this name, so the cluster may lack the "
      .. "%ss before %d: import the whole file. --mode missing adds only what the cluster lacks"
    return why:format(plan.steps.unit, plan.from)
  end
  if fingerprint ~= plan.steps.fingerprint then
    return "the file has changed since its import stopped, or is read with other flags or by "
      .. "another release, so --from might leave out the wrong rows: import the whole file again. "
      .. "--mode missing adds only what the cluster lacks"
  end
  if line > plan.last_passed or plan.mode == "missing" and not has_locks then return nil end

  local text = "--from leaves out %s, which the earlier import had not reached"
  text = text:format(plan.steps:span(line, plan.last_passed))
  if line <= plan.previous_passed then return ("%s: use --from %d"):format(text, line) end
  return nil, ("warning: %s. To add them, import the file with --mode missing"):format(text)
end

-- Raises an error if --from would leave out data, before anything changes.
---@param job import.Job
---@param plan table
---@param record table from unfinished.lua
function M.check_from(job, plan, record)
  if not is_continued(plan) then return end
  -- Without `since`, this begins no import, and only lists the records.
  local reply, err = submit(job, channel.pack { { fence = 0, last_id = 0 } })
  if err then fail(err.code, "%s. Nothing was imported", err.message) end
  local objection, warning = check_gap(plan, record.name, reply.unfinished or {})
  if objection then fail("conflict", "%s. Nothing was imported", objection) end
  if warning then job.cluster:print(warning) end
end

-- Begins the import (src/replicated/request/import.h), and returns the number above which ids
-- continue. The ids move before any line is written, so no command gets an id that a later line
-- overwrites. `record` is from unfinished.lua.
---@param job import.Job
---@param plan table
---@param record table
---@return integer
function M.begin(job, plan, record)
  local header = {
    fence = plan.fence,
    last_id = plan.key_check.largest,
    since = plan.status.applied_index,
  }
  local reply, err = submit(job, channel.pack { header, { unfinished = record } })
  if err and meaning_of(err) == "unknown" then
    local text = "%s. Nothing was imported, but the import may have begun and locked its tables: "
      .. "repeat the command, or run `moonclave import --abandon`"
    fail(err.code, text, err.message)
  end
  if err then fail(err.code, "%s. Nothing was imported", err.message) end

  job.since, job.earlier = reply.index, reply.unfinished or {}
  job.record = table.remove(job.earlier)

  local filled = not plan.mode and plan.existing:find_filled()
  if filled then
    local why = "a client has written to %s, which was empty when the file was checked"
    M.withdraw(job, "conflict", why:format(filled) .. ": repeat the command")
  end
  return reply.last_id
end

-- If one of these imports may have suspended indexes, waits until the leader has built and
-- validated them. A command that needed one earlier would delay all others. An error ends the wait,
-- and the next request reports it.
---@param job import.Job
---@param records table[]
local function await_indexes(job, records)
  local is_waiting = collections.filter(records, function(record) return record.checked end)[1]
  while is_waiting do
    if process.take_signal() then
      fail("unavailable", "interrupted while the indexes are built: see `moonclave health`")
    end
    sleep(VALIDATION_POLL_S)
    local fine, status = pcall(job.cluster.current_status, job.cluster)
    is_waiting = fine and status.tables_indexes and status.tables_indexes.validating > 0
    job.cluster:wait_text(is_waiting and "building the indexes" or nil)
  end
end

-- Ends the import, and the earlier ones that it has completed.
---@param job import.Job
local function finish(job)
  local records, others = { job.record }, {}
  for _, old in ipairs(job.earlier) do
    table.insert(unfinished.completes(job.record, old) and records or others, old)
  end
  for _, text in ipairs(unfinished.describe(others)) do
    job.cluster:print(("unfinished: %s. See `moonclave health`"):format(text))
  end
  if job.record.checked then -- Removing the record does this too, so an error can wait.
    submit(job, channel.pack { { since = job.since, validates = true } })
    await_indexes(job, { job.record })
  end
  local err = remove_records(job, records, { since = job.since })
  if not err then return end
  local sent = ("All %ss were sent"):format(job.plan.steps.unit)
  if err.code == "conflict" then fail_ended(job, err, sent .. ", but") end
  fail(
    err.code,
    "%s. %s: run `moonclave import --abandon` to end the import",
    err.message,
    sent
  )
end

-- Sends the lines of an import that has begun, and ends it. Raises an error that says how to
-- continue if it stops earlier.
---@param job import.Job
function M.complete(job)
  local objection = check_gap(job.plan, job.record.name, job.earlier) -- They may have changed.
  if objection then M.withdraw(job, "conflict", objection) end
  await_indexes(job, job.earlier)
  send_all(job, job.plan)
  finish(job)
end

-- An empty import ends any that still runs, and lists the records.
---@param options table
---@param cluster table
---@return table result
---@return string text
function M.abandon(options, cluster)
  if not options.yes then
    cluster:confirm "this ends all unfinished imports, and lets commands use their partial data"
  end
  local job, status = M.new(cluster, options), cluster:current_status()
  cluster.require_app(status)
  level.check_supported(status)
  local header = { fence = 0, since = status.applied_index, abandons = true }
  local reply, err = submit(job, channel.pack { header })
  local records, lines = reply and reply.unfinished or {}, {}
  await_indexes(job, records)
  err = err or remove_records(job, records)
  if err then fail(err.code, "%s. Repeat the command", err.message) end
  for i, text in ipairs(unfinished.describe(records)) do
    lines[i] = "abandoned " .. text
  end
  return { abandoned = #records },
    lines[1] and table.concat(lines, "\n") or "no import is unfinished"
end

return M
