-- `moonclave import`: validates the whole file before it sends anything or asks for confirmation,
-- and meanwhile makes the plan of its writes (../export/plan.lua). Then sends the writes in
-- batches, one after the other. Each batch is a command with an idempotency key.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local errors = require "moonclave.cli.client.errors"
local fail = require "moonclave.cli.cluster".fail
local flags = require "moonclave.cli.shell.flags"
local parse_path = require "moonclave.cli.export.path"
local parser = require "moonclave.cli.export.parser"
local plans = require "moonclave.cli.export.plan"
local redis = require "moonclave.cli.redis.copy"
local rules = require "moonclave.cli.export.rules"
local sleep = require "moonclave.cli.cluster".sleep
local summary = require "moonclave.cli.export.summary"
local tty = require "moonclave.tty"
local process = require "moonclave.process"

local FILE_MODES = { replace = true, missing = true }

-- After these errors the batch was not applied, and a smaller batch may succeed.
local DIVISIBLE = { too_large = true, command_failed = true, state_full = true }

-- ---- checking ----

local function read_file(plan, cluster, path, name)
  local number, why = parser.read(cluster, path, plan)
  if number then
    fail("bad_request", "%s: line %d: %s. Nothing was imported", name, number, why)
  end
  if plan.is_open then
    fail(
      "bad_request",
      '%s: the export is cut short: its last line, {"end":true}, is missing. Nothing was imported',
      name
    )
  end
  plan:finish()
end

local function check_timers(plan, options, name)
  if plan.needed_timers == 0 or options.without_timers then return end
  fail(
    "bad_request",
    "%s lacks the pending timers (%d) of its state, so their commands would never run. "
      .. "That number includes failed timers. "
      .. "Restore a backup instead, or add --without-timers. Nothing was imported",
    name,
    plan.needed_timers
  )
end

-- Prints the plan, and returns its lines. Raises an error if the user must choose a mode.
local function review(plan, options, cluster)
  local notes, is_ambiguous = summary.describe(plan)
  if is_ambiguous and not options.mode then
    fail(
      "conflict",
      "nothing was imported, because the cluster has data that does not fit the file. "
        .. "--mode missing adds only the keys and rows that the cluster lacks. "
        .. "--mode replace does this:\n  %s",
      table.concat(notes, "\n  ")
    )
  end
  for _, text in ipairs(notes) do
    cluster:print(text)
  end
  return notes
end

-- ---- sending ----

-- Raises an error that says which lines were imported. `first` is the first line that is not known
-- to be imported. If `unsure` is given, the lines from `first` to `unsure` may have been imported.
local function stop(job, code, why, first, unsure)
  local done = job.sent > 0 and ("The lines before line %d are imported"):format(first)
  if unsure then
    done = ("%s %d to %d may or may not be imported, all or none. No later line is"):format(
      done and done .. ". Lines" or "Lines",
      first,
      unsure
    )
  elseif done then
    done = done .. ", and no others"
  end
  fail(
    code,
    "%s. %s",
    why,
    done and ("%s. To continue, add --from %d%s"):format(done, first, job.warning)
      or "Nothing was imported"
  )
end

local function report_wait(job, number)
  if job.waiting_line == number then return end
  job.waiting_line = number
  job.cluster:wait_text(nil)
  local text = "waiting at line %d for an index that is being built: see `moonclave health`"
  job.cluster:print(text:format(number))
end

-- Sends the lines from `first` to `last` of a batch. If they are rejected, sends each half
-- recursively, to find the line at fault.
local function send(job, batch, first, last)
  if process.take_signal() then
    stop(job, "unavailable", "interrupted", batch.numbers[first])
  end
  local count = 0
  for i = first, last do
    count = count + batch.counts[i]
  end
  local writes = table.concat(batch.writes, "", first, last)
  job.commands = job.commands + 1
  local _, err = job.cluster.client:rpc("state/import", {
    string.pack(">BI4", 0xdd, 1 + count) .. job.header .. writes,
    { key = job.tag .. job.commands },
  }, { again = true, timeout = job.timeout })
  if not err then
    job.sent = job.sent + #writes
    return job.progress(job.sent)
  end
  local number = batch.numbers[first]
  if err.code == "index_not_ready" then -- A delete needs the index of a new reference.
    report_wait(job, number)
    sleep(err.retry_after_ms / 1000)
    return send(job, batch, first, last)
  end
  if err.code == "conflict" and job.sent > 0 then
    fail(
      "conflict",
      "%s. It has stopped before line %d, and the earlier lines may have been changed or "
        .. "discarded since. Check the data, and import the whole file again",
      err.message,
      number
    )
  end
  -- A purge erases the stored reply, so that a retry cannot learn the outcome.
  if errors.meaning(err) == "unknown" or err.code == "sequence_too_old" then
    stop(job, err.code, err.message, number, batch.ends[last])
  end
  local advice = rules.ADVICE[err.code] -- A batch that breaks a rule is divided too.
  if not (DIVISIBLE[err.code] or advice) then stop(job, err.code, err.message, number) end
  if first == last then
    local why = ("%s: line %d: %s%s"):format(job.name, number, err.message, advice or "")
    stop(job, err.code, why, number)
  end
  send(job, batch, first, (first + last) // 2)
  send(job, batch, (first + last) // 2 + 1, last)
end

-- Begins the import (src/protocol/import.h), and returns the number above which ids continue. The
-- ids move before any line is written, so no command gets an id that a later line overwrites.
local function begin(job, plan)
  local header = {
    fence = plan.fence,
    last_id = plan.key_check.largest,
    since = plan.status.applied_index,
  }
  local reply, err = job.cluster.client:rpc(
    "state/import",
    { channel.pack { header }, { key = job.tag } },
    { again = true, timeout = job.timeout }
  )
  if err then fail(err.code, "%s. Nothing was imported", err.message) end
  local filled = not plan.mode and plan.existing:find_filled()
  if filled then
    fail(
      "conflict",
      "a client has written to %s, which was empty when the file was checked: repeat the command. "
        .. "Nothing was imported",
      filled
    )
  end
  job.header = channel.pack { since = reply.index } -- the first write of each command
  return reply.last_id
end

return {
  summary = "write JSON lines, or the keys of a Redis, into the state",
  usage = "FILE|redis://HOST:PORT [--table PATH] [--addr HOST:PORT] [--yes] [flags]",
  help = [[
Reads what `moonclave export` writes, or lines of your own; `-` is stdin. Each line assigns a value
to a key of the state, as in {"path": ["items", "a"], "value": {"n": 1}}, or puts a row into an SQL
table. No command of the app runs. `moonclave help backup/export-and-import` describes the lines.
Afterwards, ctx.new_id() continues above the integers in the imported keys.
`moonclave help import-a-database` shows how to move data in from SQLite or Postgres.

Importing an export replaces the tables that the file contains. If an import would delete or
overwrite rows, repeat a module's work, or mix the imported state with newer data or timers, you
must choose a mode. `--mode replace` resets the state and the SQL tables to the export.
`--mode missing` adds only the keys and rows that the cluster lacks.

The whole file is checked first, and nothing changes if a line is invalid, duplicates another in a
unique index, or refers to a missing row. The command then prints what it will do, and asks for
confirmation. The lines are applied in batches while the cluster keeps serving, so clients can see a
partly imported table. If the import is interrupted, or a line conflicts with a row that stays in
the cluster, it reports which lines were imported and how to continue.

  moonclave import state.jsonl
  moonclave import lost.jsonl --mode missing --without-expiries
  moonclave export --table items | moonclave import - --addr other:5001 --yes

With a redis:// URL, the command copies a running Redis into a cluster that runs examples/redis, and
then compares the two. If any keys were not copied or differ, it lists them and exits with 1. Put
the password of the Redis into REDISCLI_AUTH. `moonclave help migrating` describes the whole
procedure.

  moonclave import redis://10.0.0.7:6379

This needs the role `admin`.
]],
  connects = true,
  arguments = { "FILE" },
  needs = 1,
  flags = {
    { "table", "only the lines of this table: items, or dbs[1].keys", value = "PATH" },
    {
      "from",
      "begin at this line, to continue with an import that has stopped",
      value = "LINE",
      min = 1,
      max = math.maxinteger,
      default = 1,
    },
    {
      "without-timers",
      "import a state although the pending timers of the app's own code are lost",
    },
    { "without-modules", "skip the data of modules, such as workflows and queues" },
    { "without-expiries", "import no expiries, so that keys whose time has passed are kept" },
    {
      "mode",
      "for a file: `replace` or `missing`, as described above. For a Redis whose keys the cluster "
        .. "has: `merge` overwrites them, `replace` also deletes the others; "
        .. "`compare` writes nothing",
      value = "WORD",
      one_of = { "replace", "missing", "merge", "compare" },
    },
    { "dry-run", "only check FILE, and print what the import would do" },
    redis.DB,
    { "json", "print the result as JSON; needs --yes" },
    {
      "timeout",
      "give up after this long without an answer (60)",
      value = "SECONDS",
      min = 1,
      max = 150,
      default = 60,
    },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    if redis.check(options, FILE_MODES) then return end
    options.keys = parse_path(options.table)
    if options.dry_run then return end
    if not options.yes and (options.json or options[1] == "-" or not tty.isatty(0)) then
      flags.usage "not done: an import replaces data, and cannot ask here; add --yes to confirm"
    end
  end,
  run = function(options, cluster)
    if options.redis then return redis.run(options, cluster, true) end
    local name = options[1] == "-" and "stdin" or options[1]
    local plan <close> = plans.new(cluster, options, name)
    read_file(plan, cluster, options[1], name)
    if plan.matched == 0 then
      fail(
        "not_found",
        "%s has no lines to import%s",
        name,
        options.table and " into " .. options.table or ""
      )
    end
    check_timers(plan, options, name)
    local lines = ("%d line%s"):format(plan.lines, plan.lines == 1 and "" or "s")
    local response =
      { lines = plan.lines, plan = channel.array(review(plan, options, cluster)) }
    if options.dry_run then
      return response, ("dry run: nothing has changed; the import would write %s"):format(lines)
    end
    if not options.yes then cluster:confirm(("this writes %s into the state"):format(lines)) end
    local progress <close> = backups.progress(cluster, "import", plan.bytes)
    local job = {
      cluster = cluster,
      name = name,
      timeout = options.timeout,
      progress = progress,
      sent = 0,
      commands = 0,
      tag = ("import-%x-"):format(math.floor(channel.random() * 2 ^ 53)),
      warning = plan:replaces() and ". Until then, the replaced tables may be incomplete" or "",
    }
    response.last_id = begin(job, plan)
    for batch in plan:batches() do
      send(job, batch, 1, #batch.numbers)
    end
    local text = ("imported %s from %s"):format(lines, name)
    if plan.key_check.largest == 0 and plan.fence == 0 then return response, text end
    return response, ("%s\nctx.new_id() continues above %d"):format(text, response.last_id)
  end,
}
