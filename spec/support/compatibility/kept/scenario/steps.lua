-- The scenario's requests. A step is { COMMAND, ARGUMENTS } with the options of the RPC client,
-- or names a `query`. `gives` is the result, or the `field` of the result, that the step must
-- have, and `rejects` its error code. A query, or a step with `repeats`, is repeated until it gives
-- its result. When the scenario runs without a node, `takes_ms` passes before the step instead.
--
-- An operator's step has one of these fields instead:
--
--   run      the words of a command of the program
--   join     the name of a further node, which is started
--   deploy   the flags with which the folder `app` is deployed again
--   variant  a file that extends the app, and is deployed
--   import   the record of an import that stops after its `writes`
--   indexes  a stage. The step waits until it `gives` the number of rules in that stage
--
-- Names that become keys of the state begin with a capital, which tells them from field names.
local DAY_MS = 86400000
local ONE_RESOLVED = { count = 1, rejected = {} }

local function finished(name, result)
  return { query = "finished", arguments = { name = name }, gives = result or true }
end

local function start(id, name, input)
  return { "flows.start", { id = id, name = name, input = input } }
end

local function schedule(name, command, arguments)
  local set = { name = name, cron = "30 2 * * *", timezone = "Kept/Zone", command = command }
  set.arguments = arguments
  return { "cron.set", set }
end

local function each_second(name, command, arguments)
  local set = { name = name, cron = "* * * * * *", command = command, arguments = arguments }
  return { "cron.set", set }
end

local function signal(id, name, value)
  return { "flows.signal", { id = id, name = name, value = value } }
end

local function dismiss_workflow(id)
  return { "$failures.dismiss", { kind = "flows", id = id }, gives = ONE_RESOLVED }
end

-- Waits for one failure of this kind, and retries or dismisses it.
local function resolve(action, kind)
  return {
    "$failures." .. action,
    { kind = kind, all = true },
    gives = ONE_RESOLVED,
    repeats = true,
  }
end

-- A batch of a run of `moonclave exec --each` that never finishes.
local function batch(number, rejects)
  local request =
    { code = "print(row.id)", each = "codes", batch_size = 1, run = 1, batch = number }
  return { "$exec", request, rejects = rejects }
end

local REPAIR = [[
print(command.add { amount = 0 })
state.counter = state.counter + 5
ctx.sql.update("tags", { id = 2 }, { name = "Repaired" })]]

local IMPORT = {
  import = {
    name = "stock.jsonl",
    line = 1,
    tables = { stock = true },
    keys = { imported = true },
  },
  writes = {
    { table = "stock", row = { item = "Bolt" } },
    { path = { "imported" }, value = { Bolt = 3 } },
    { table = "stock", columns = { "item" }, rows = { { "Nut" }, { "Screw" } } },
  },
}
local ABANDON = { run = { "import", "--abandon", "--yes" } }
local function member(...) return { run = { "member", ... } } end
local WIDER = { variant = "wider.lua" }

-- Waits for the failed run of the schedule Deleted, whose workflow has deleted that schedule.
local DELETED_HAS_FAILED = {
  query = "$failures",
  arguments = { kind = "cron" },
  field = "count",
  gives = 1,
  takes_ms = 1000,
}

local PADDING = ("large "):rep(50) -- A queue notes the size of such a body.
local ONCE = { "add", { amount = 1 }, key = "Once", gives = 1 }

return {
  before_deploy = {
    { "note", { id = 1, body = "first" } },
    { "note", { id = 2, body = "odd" } },
    { "note", { id = 3, body = "late" } },
  },

  before_backup = {
    WIDER,
    { "widen", { codes = 2 } },
    { run = { "rollback", "--yes" } },
    { run = { "dormant", "--drop", "codes.upper", "--yes" } },
    { run = { "dormant", "--drop", "--yes" } },
    -- These steps leave dormant data of each kind, a previous app and a retired index. The table is
    -- so large that the leader gives verdicts: by_code fails, and by_n becomes ready.
    WIDER,
    { "widen", { codes = 1002, wakes = true } },
    { "put_code", { id = 0, code = "C1", n = 0 } },
    { deploy = { "--keep-data", "--yes" } },
    { indexes = "failed", gives = 1 },
    { indexes = "building", gives = 0 },
    { indexes = "validating", gives = 0 },
    { query = "outdated", gives = {} },
    { "delete_code", { id = 1002 } },
    batch(1),

    { run = { "config", "set", "policy_stable_ms=20000" } },
    member "pause",
    { join = "n2" },
    member("label", "n2", "zone=b"),
    member("promote", "n1"),
    member("demote", "n2", "--yes"),
    member("drain", "n2"),
    member("drain", "--zone=b"),

    ONCE,
    { "rows", { id = 10, text = "second" } },
    { query = "sizes", gives = { { id = 1, size = 5 }, { id = 10, size = 6 } } },
    { "tag", { id = 1, note = 10, name = "Ärger" }, gives = 10 },
    { "compute", { text = "The moon is kept", ms = DAY_MS }, user = { id = "Ann" } },
    { "timers", { name = "Late timer", ms = DAY_MS } },
    { "nest", { wide = 40 } },
    { "deepen", gives = 1 },
    { "revise", { title = "Old" }, gives = "Old" },
    { "first_note", { to = 1 }, field = "is_rejected", gives = true },
    { "first_note", { from = 0, to = 1 }, field = "is_rejected", gives = false },
    { "fail_later" },
    { "locks.acquire", { name = "Lock", owner = "Ann", ttl_ms = DAY_MS } },
    { "leases.grant", { ttl_ms = DAY_MS, values = { Agent = "here" } } },
    { "quota.take", { name = "Ann" } },
    { "mails.push", { body = { name = "Late mail", text = PADDING }, delay_ms = DAY_MS } },
    { "work", { report = "ack" } },
    { "work", { report = "fail", attempts = 1, body = { PADDING } } },
    schedule("Nightly", "finish", { name = "Scheduled" }),
    schedule("Failing", "reject"),
    schedule("Flow", "flows.start", { name = "parent" }),
    start("Signalled", "order"),
    start("Parent", "parent"),
    start("Answered", "manual"),
    { "answer", { result = 7 } },
    start("Retrying", "manual"),
    { "answer", { failure = "down" } },
    start("Postponed", "manual"),
    { "answer", { failure = "busy", waits = true, retry_after_ms = DAY_MS } },
    start("Outage", "once"),
    { "answer", { failure = "down" } },
    start("Faulty", "once"),
    { "answer", { failure = "a bug", status = 500 } },
    start("Unreversed", "catch"),
    { "answer", { failure = "down" } },
    { "answer", { error = { code = "declined", message = "no funds" } }, repeats = true },
    finished("Unreversed", "declined"),
    { "flows.delete", { id = "Unreversed" }, gives = false },
    start("Charged", "charge", 1),
    { "answer", { result = 1 } },
    { "answer", { result = 2 }, repeats = true },
    start("Erased", "decline"),
    { "answer", { result = 1 } },
    finished("Erased", "failed"),
    { "flows.delete", { id = "Erased" }, gives = true },
    start("Guardian", "guardian"),
    { "answer", { result = 1 }, repeats = true },
    start("Impatient", "impatient", 1),
    finished "Timed out",
    signal("Impatient", "Paid"),
    start("Resumed", "read_later"),
    signal("Resumed", "Unread", 5),
    { "flows.cancel", { id = "Resumed" } },
    start("Orphan", "tag", { id = 6, note = 30, name = "Too early" }),
    start("Waiting", "manual"),
    start("Cancelled", "order"),
    signal("Cancelled", "Unread", 1),
    start("Report", "report", { note = 10 }),
    finished "Selected",

    -- This work fails or waits until a later program continues.
    { "leases.grant", { ttl_ms = 1, values = { Fragile = "here" } } },
    { "schedule", { command = "finish_or_refuse", name = "Refused timer" } },
    start("Refused", "refused"),
    each_second("Deleted", "flows.start", { name = "unschedule" }),
    each_second("Changed", "finish_or_refuse", { name = "Saved run" }),
    { query = "has_begun", arguments = { name = "Changed" }, gives = true, takes_ms = 1000 },
    each_second("Changed", "finish", { name = "Later run" }),
    DELETED_HAS_FAILED,
    { "schedule_daily", { name = "Missed" } },
    { query = "has_begun", arguments = { name = "Missed" }, gives = true, takes_ms = 1000 },
    schedule("Missed", "finish", { name = "Next run" }),
    IMPORT,
    ABANDON,
    IMPORT,
    { "schedule", { command = "finish_if_stocked", name = "Unlocked timer" } },
    start("Stocked", "stocked"),
  },

  -- Only the data folder and the archive have these steps, so later steps must not depend on them.
  after_backup = {
    member("remove", "n2", "--yes"),
    member "resume",
    { "count", { by = 10 }, gives = 10 },
    { "rows", { id = 20, text = "third" } },
    { "rows", { id = 20, text = "twice" }, rejects = "duplicate" },
    { "tag", { id = 2, note = 20, name = "Later" }, gives = 20 },
    { "tag", { id = 3, note = 99, name = "Orphan" }, rejects = "missing_parent" },
    { "$exec", { code = REPAIR, dry_run = true, differences = 10 } },
    { "$exec", { code = REPAIR, max_rows = 0 }, rejects = "too_many_changes" },
    { "$exec", { code = REPAIR, max_rows = 1, max_keys = 1, reason = "kept" } },
    { "$exec", { code = REPAIR, fingerprint = "other" }, rejects = "data_changed" },
    batch(1, "wrong_batch"),
    { "count", { by = 1 }, gives = 16 },
    { "compute", { text = "Soon gone", ms = 1 } },
    { "timers", { name = "Early timer", ms = 1 } },
    { "leases.grant", { ttl_ms = 1, values = { Brief = "here" } } },
    { "mails.push", { body = { name = "Early mail" } } },
    { "work", { report = "fail" } },
    { "work", { report = "renew" } },
    { "renew", { name = "Agent" } },
    { "imported", rejects = "importing" },
    { "put_code", { id = 2, code = "changed", n = 2 } },
    { "put_note", { id = 3, text = "later", multiple = 7 }, rejects = "command_failed" },
    { "put_note", { id = 3, text = "later" } }, -- Its size is still that of its first text.
    { "delete_code", { id = 1001 } },
    { "schedule", { command = "decline" } },
    { "schedule", { command = "reject" } },
    resolve("dismiss", "timer:reject"),
    { "schedule", { command = "fail" } },
    resolve("retry", "timer:fail"),
    resolve("dismiss", "timer:fail"),
    start("Failed", "rounds", 1),
    start("Done", "double", 2),
    finished "Early timer",
    finished "Early mail",
    finished("Brief", "expired"),
    finished("Answered", 7),
    finished("Failed", "failed"),
    finished("Done", 4),
  },

  -- A later program continues here, with its clock still at the time of the data. The import
  -- must end first, because its locks forbid a deploy that changes the version of a module.
  before_upgrade = {
    { "finish_if_stocked", { name = "Locked" }, rejects = "importing" },
    { "imported", rejects = "importing" },
    ABANDON,
    { "imported", gives = 3 },
    { query = "stock", gives = { { item = "Bolt" }, { item = "Nut" }, { item = "Screw" } } },
    { indexes = "failed", gives = 1 },
  },

  -- That program may now have raised the level, and deployed its own modules.
  after_upgrade = {
    { "add", { amount = 100 }, gives = 101 },
    -- This cursor is older than the deploy that has added the feed.
    {
      query = "tag_changes",
      arguments = { index = 1, epoch = -1 },
      rejects = "cursor_expired",
    },
    { "$failures.retry", { kind = "timer:finish_if_large", all = true } },
    { query = "texts", gives = { { text = "first" }, { text = "second" } } },
    -- A deploy restarts the fill, which takes a moment to fail again.
    { "$failures.dismiss", { kind = "fill:notes.size", id = 2 }, repeats = true },
    {
      query = "sizes",
      gives = { { id = 1, size = 5 }, { id = 3, size = 4 }, { id = 10, size = 6 } },
    },
    { "nest", { wide = 41 }, gives = { 2, 40 } },
    { "deepen", gives = 2 },
    { "revise", { title = "New" }, gives = "New" },
    {
      query = "pages",
      gives = {
        { body = { n = { 0.5, 0.5 }, title = "New" }, title = "New", n = { 0.5, 0.5 } },
      },
    },
    { "nest", { wide = "many" }, rejects = "bad_request" },
    { "rows", { id = 30, text = "fourth" } },
    { "tag", { id = 4, note = 30, name = "ärger" }, rejects = "duplicate" },
    { query = "found", gives = { { id = 10 } } },
    { "locks.acquire", { name = "Lock", owner = "Bob" }, rejects = "held" },
    { "quota.take", { name = "Ann" }, rejects = "exhausted" },
    { "tag", { id = 5, note = 10, name = "Reported" }, gives = 10 },
    signal("Report", "Go"),
    finished("Report", "1 2"),
    { "put_code", { id = 0, code = "c3", n = 0 }, rejects = "duplicate" },
    { "put_code", { id = 0, code = "c0", n = 0 } },
    { "revoke", { name = "Agent" } },
    { "answer", { result = 8 } },
    signal("Signalled", "Go", 21),
    { "flows.cancel", { id = "Cancelled" } },
    ONCE,
    batch(2),
    { "$failures.dismiss", { kind = "flows", id = "Outage" } },
    dismiss_workflow "Unreversed",
    signal("Charged", "Go"),
    finished("Charged", "failed"),
    { "flows.rerun", { id = "Charged" }, rejects = "conflict" },
    dismiss_workflow "Charged",
    signal("Impatient", "Go"),
    finished("Impatient", "done"),
    dismiss_workflow "Impatient",
    signal("Guardian", "Go"),
    finished("Guardian", "done"),
    { "flows.rerun", { id = "Resumed" } },
    signal("Resumed", "Go"),
    finished("Resumed", 5),
    { "$failures.retry", { kind = "cron", id = "Missed" }, gives = ONE_RESOLVED },
    finished "Missed",
    { "$failures.retry", { kind = "cron", id = "Deleted" }, gives = ONE_RESOLVED },
    { "$failures.retry", { kind = "flows", all = true } },
    { "answer", { result = 9 }, repeats = true },
    finished("Faulty", 9),
    finished("Orphan", 30),
    { query = "outdated", gives = {} },
    finished("Agent", "revoked"),
    finished("Waiting", 8),
    finished("Signalled", 42),
    finished "Cancelled compensated",
  },

  -- The time has moved forward by years.
  after_jump = {
    finished "Retried timer",
    finished "Late timer",
    finished "Repeated",
    finished "Late mail",
    finished "Scheduled",
    finished "Deployed run",
    finished "Saved run",
    finished "Later run",
    finished("Parent", "2 4 6"),
    { query = "visits", gives = {} },
    { "quota.take", { name = "Ann" } },
    finished("Fragile", "expired"),
    finished "Refused timer",
    finished "Refused compensation",
    finished "Unlocked timer",
    finished "Unlocked step",
    { indexes = "failed", gives = 0 },
    WIDER,
    { query = "widened", gives = { "Own", "C2", "Kept", 1, { { A = 2 } } } },
    resolve("retry", "timer:wake"),
    finished "Stranded timer",
  },
}
