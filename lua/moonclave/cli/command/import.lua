-- `moonclave import`: validates the whole file before it sends anything or asks for confirmation,
-- and meanwhile spools the writes to a temporary file. Then sends the writes in batches, one after
-- the other. Each batch is a command with an idempotency key.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local errors = require "moonclave.client.errors"
local fail = require "moonclave.cli.cluster".fail
local flags = require "moonclave.cli.shell.flags"
local parse_path = require "moonclave.cli.export.path"
local printer = require "moonclave.cli.printer"
local reader = require "moonclave.cli.export.reader"
local redis = require "moonclave.cli.redis.copy"
local tty = require "moonclave.tty"
local process = require "moonclave.process"

local BATCH_BYTES = 65536 -- a batch takes some milliseconds to apply
local LINE_BYTES_MAX = 1 << 27 -- a longer line cannot fit into a command
local COMMAND_BYTES = 32 -- the overhead of a command, in addition to its writes
local TABLES_SHOWN = 10
-- The format of a line in the temporary file: its number, its count of writes, and their bytes.
local RECORD = "<jI4s4"

-- After these errors the batch was not applied, and a smaller batch may succeed.
local DIVISIBLE = { too_large = true, command_failed = true, state_full = true }

local function spooled(done, why)
  return done
    or fail("io_error", "a temporary file cannot be written, and nothing was imported: %s", why)
end

-- ---- checking ----

local function is_within(path, keys)
  for i = 1, #keys do
    if path[i] ~= keys[i] then return false end
  end
  return true
end

-- Returns the number of timers that an export omits, according to its last line. With `top`, counts
-- only the timers of the module that owns that table.
local function lost_timers(ending, top)
  if type(ending) ~= "table" then return nil end
  if not top then return ending.timers end
  return type(ending.modules) == "table" and ending.modules[top]
end

local function end_batch(plan)
  if plan.batch[1] then
    spooled(plan.spool:write(string.pack("<s4", table.concat(plan.batch))))
  end
  plan.batch, plan.batch_bytes = {}, 0
end

-- Adds the next line to the plan. Raises an error message if the line is invalid.
local function add_line(plan, text)
  if not text:find "%S" then return end
  local line, writes, count = reader.read(text, plan.keys)
  if not writes then
    if line.export and plan.is_open then
      error("an export begins before the previous one has ended", 0)
    end
    plan.is_open = line.export ~= nil
    local fence = reader.fence(line.export)
    if fence then plan.fence = math.max(fence, plan.fence or 0) end
    plan.timers = lost_timers(line["end"], plan.keys[1]) or plan.timers
    return
  end
  local path, expires = line.path or { line.table }, line.expires
  if plan.number < plan.from or not is_within(path, plan.keys) then return end
  if line.row then reader.check_columns(line, plan.sql_tables) end
  if #writes + COMMAND_BYTES > plan.bytes_max then
    error(
      (
        "it takes %d bytes, which is more than a command may have: "
        .. "raise entry_bytes_max (%d) on all nodes"
      ):format(#writes + COMMAND_BYTES, plan.bytes_max),
      0
    )
  end
  local begins_table = plan.lines == 0
    and type(line.value) == "table"
    and next(line.value) == nil
  if begins_table or (#path == 1 or #path == #plan.keys) and line.value ~= nil then
    if #plan.tables < TABLES_SHOWN then
      table.insert(plan.tables, path)
    else
      plan.not_shown = plan.not_shown + 1
    end
  end
  if expires and expires <= plan.now_ms then
    plan.expired, plan.first_expired = plan.expired + 1, plan.first_expired or plan.number
  end
  plan.lines, plan.bytes, plan.batch_bytes =
    plan.lines + 1, plan.bytes + #writes, plan.batch_bytes + #writes
  plan.batch[#plan.batch + 1] = RECORD:pack(plan.number, count, writes)
  if plan.batch_bytes >= BATCH_BYTES then end_batch(plan) end
end

local function read_file(plan, cluster, path)
  local begun, begun_bytes = {}, 0 -- the pieces of a line whose end has not been read
  local function add_lines(bytes)
    local at, last = 1, bytes:find("\n", 1, true)
    while last do
      local text = bytes:sub(at, last - 1)
      if begun[1] then
        text, begun, begun_bytes = table.concat(begun) .. text, {}, 0
      end
      add_line(plan, text)
      at, last, plan.number = last + 1, bytes:find("\n", last + 1, true), plan.number + 1
    end
    begun[#begun + 1], begun_bytes = bytes:sub(at), begun_bytes + #bytes - at + 1
    if begun_bytes > LINE_BYTES_MAX then
      error("it is too long: write each record on a line of its own", 0)
    end
  end
  backups.each_piece(cluster, "checking", path, function(bytes)
    local fine, why = pcall(add_lines, bytes or "\n")
    if type(why) == "table" then error(why, 0) end
    if not fine then
      return nil, "bad_request", ("line %d: %s. Nothing was imported"):format(plan.number, why)
    end
    if bytes or not plan.is_open then return true end
    return nil,
      "bad_request",
      'the export is cut short: its last line, {"end":true}, is missing. Nothing was imported'
  end)
  end_batch(plan)
  spooled(plan.spool:flush())
end

local function print_what_is_replaced(plan, cluster)
  for _, path in ipairs(plan.tables) do
    local page = cluster.client:call("state/page", { path = path, limit = 1 })
    if page and page.count > 0 then
      cluster:print(
        ("replaces: %s, which has %d key%s"):format(
          printer.path { "state", table.unpack(path) },
          page.count,
          page.count == 1 and "" or "s"
        )
      )
    end
  end
  if plan.not_shown > 0 then
    cluster:print(("may replace: %d more at the top of the state"):format(plan.not_shown))
  end
  if plan.expired == 0 then return end
  cluster:print(
    (
      "deletes: %d key%s whose expiry has passed, first in line %d. "
      .. "Expiries are in milliseconds since 1970"
    ):format(plan.expired, plan.expired == 1 and "" or "s", plan.first_expired)
  )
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
    done and ("%s. To go on, add --from %d"):format(done, first) or "Nothing was imported"
  )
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
  local _, err = job.client:call(
    "state/import",
    { string.pack(">BI4", 0xdd, count) .. writes, { key = job.tag .. job.commands } },
    { again = true, timeout = job.timeout }
  )
  if not err then
    job.sent = job.sent + #writes
    return job.progress(job.sent)
  end
  local number = batch.numbers[first]
  if errors.meaning(err) == "unknown" then
    stop(job, err.code, err.message, number, batch.numbers[last])
  end
  if not DIVISIBLE[err.code] then stop(job, err.code, err.message, number) end
  if first == last then
    stop(job, err.code, ("%s: line %d: %s"):format(job.name, number, err.message), number)
  end
  send(job, batch, first, (first + last) // 2)
  send(job, batch, (first + last) // 2 + 1, last)
end

-- The lines of an export may contain ids and revisions of another cluster. This makes the cluster
-- continue above those (src/protocol/import.h). Repeating the request does no harm.
local function send_fence(client, fence, timeout)
  local _, err = client:call("state/import", { fence }, { again = true, timeout = timeout })
  if err then fail(err.code, "%s. Nothing was imported", err.message) end
end

local function send_all(job, spool)
  spool:seek "set"
  for size in spool:lines(4) do
    local bytes, at = spool:read((string.unpack("<I4", size))), 1
    local numbers, counts, writes = {}, {}, {}
    while at <= #bytes do
      local i = #numbers + 1
      numbers[i], counts[i], writes[i], at = RECORD:unpack(bytes, at)
    end
    send(job, { numbers = numbers, counts = counts, writes = writes }, 1, #numbers)
  end
end

return {
  summary = "write JSON lines, or the keys of a Redis, into the state",
  usage = "FILE|redis://HOST:PORT [--table PATH] [--addr HOST:PORT] [--yes] [flags]",
  help = [[
Reads what `moonclave export` writes, or lines of your own; `-` is stdin. Each line assigns a value to a key of the
state, as in {"path": ["items", "a"], "value": {"n": 1}}. An export replaces the tables that it has, and leaves the
others as they are. Rows are added to their SQL tables, or replace those with the same key. No code of the app runs.
`moonclave help backup/export-and-import` describes the lines.

FILE is checked first: a bad line is named, and nothing changes. Then this prints what will be replaced, and asks. The
lines are applied in order, many in each command, while the cluster keeps serving. So clients see a table fill up. If
the import stops, it says which lines are imported, and how to go on.

  moonclave import state.jsonl
  moonclave export --table items | moonclave import - --addr other:5001 --yes

With a redis:// URL, this copies a running Redis into a cluster that runs examples/redis, and then compares the two. It
names each key that was not copied or differs, and then exits with 1. REDISCLI_AUTH has the password of that Redis.
`moonclave help migrating` describes the move.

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
      "begin at this line, to go on with an import that has stopped",
      value = "LINE",
      min = 1,
      max = math.maxinteger,
      default = 1,
    },
    {
      "without-timers",
      "import a state or a module's table although its pending timers are lost",
    },
    redis.MODE,
    redis.DB,
    { "json", "print the answer as JSON; needs --yes" },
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
    if redis.check(options) then return end
    options.keys = parse_path(options.table)
    if not options.yes and (options.json or options[1] == "-" or not tty.isatty(0)) then
      flags.usage "not done: an import replaces data, and cannot ask here; add --yes to confirm"
    end
  end,
  run = function(options, cluster)
    if options.redis then return redis.run(options, cluster, true) end
    local spool <close> = spooled(io.tmpfile())
    local name = options[1] == "-" and "stdin" or options[1]
    local plan = {
      spool = spool,
      keys = options.keys,
      from = options.from,
      number = 1,
      lines = 0,
      bytes = 0,
      batch = {},
      batch_bytes = 0,
      tables = {},
      not_shown = 0,
      expired = 0,
      now_ms = os.time() * 1000,
      sql_tables = (cluster:call "app".sql or {}).tables or {},
      bytes_max = cluster:call "config".settings.entry_bytes_max.value,
    }
    read_file(plan, cluster, options[1])
    if plan.lines == 0 then
      fail(
        "not_found",
        "%s has no lines to import%s",
        name,
        options.table and " into " .. options.table or ""
      )
    end
    if plan.timers and not options.without_timers then
      fail(
        "bad_request",
        "%s lacks the pending timers (%s) of its state, so workflows, jobs and schedules would "
          .. "wait for ever. Restore a backup instead, or add --without-timers. "
          .. "Nothing was imported",
        name,
        plan.timers
      )
    end
    local lines = ("%d line%s"):format(plan.lines, plan.lines == 1 and "" or "s")
    print_what_is_replaced(plan, cluster)
    if not options.yes then cluster:confirm(("this writes %s into the state"):format(lines)) end
    if plan.fence then send_fence(cluster.client, plan.fence, options.timeout) end
    local progress <close> = backups.progress(cluster, "import", plan.bytes)
    send_all({
      client = cluster.client,
      name = name,
      timeout = options.timeout,
      progress = progress,
      sent = 0,
      commands = 0,
      tag = ("import-%x-"):format(math.floor(channel.random() * 2 ^ 53)),
    }, spool)
    return { lines = plan.lines }, ("imported %s from %s"):format(lines, name)
  end,
}
