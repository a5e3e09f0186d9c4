-- The requests that finish the open work in the kept backup of release 0.6.0. They continue the
-- scenario that is kept with that backup. ../kept/scenario/steps.lua describes a step.
local function finished(name, result)
  return { query = "finished", arguments = { name = name }, gives = result or true }
end

-- Waits for one failure of this kind, and retries or dismisses it.
local function resolve(action, kind)
  local gives = { count = 1, rejected = {} }
  return { "$failures." .. action, { kind = kind, all = true }, gives = gives, repeats = true }
end

return {
  -- The time is still held at that of the backup. An import is unfinished at first.
  { "finish_if_stocked", { name = "Locked" }, rejects = "importing" },
  { "imported", rejects = "importing" },
  { run = { "import", "--abandon", "--yes" } },
  { "imported", gives = 3 },
  { indexes = "failed", gives = 1 },

  { "add", { amount = 100 }, gives = 101 },
  { "$failures.retry", { kind = "timer:finish_if_large", all = true } },
  { query = "texts", gives = { { text = "first" }, { text = "second" } } },
  -- A deploy restarts the fill, which takes a moment to fail again.
  { "$failures.dismiss", { kind = "fill:notes.size", id = 2 }, repeats = true },
  {
    query = "sizes",
    gives = { { id = 1, size = 5 }, { id = 3, size = 4 }, { id = 10, size = 6 } },
  },
  { "rows", { id = 30, text = "fourth" } },
  { "tag", { id = 4, note = 30, name = "ärger" }, rejects = "duplicate" },
  { query = "found", gives = { { id = 10 } } },
  { "locks.acquire", { name = "Lock", owner = "Bob" }, rejects = "held" },
  { "quota.take", { name = "Ann" }, rejects = "exhausted" },
  { "tag", { id = 5, note = 10, name = "Reported" }, gives = 10 },
  { "flows.signal", { id = "Report", name = "Go" } },
  finished("Report", "1 2"),
  { "put_code", { id = 0, code = "c3", n = 0 }, rejects = "duplicate" },
  { "put_code", { id = 0, code = "c0", n = 0 } },
  { "revoke", { name = "Agent" } },
  { "answer", { result = 8 } },
  { "flows.signal", { id = "Signalled", name = "Go", value = 21 } },
  { "flows.cancel", { id = "Cancelled" } },
  { "$exec", { code = "return 1", run = 1, batch = 2 } },
  { "$failures.dismiss", { kind = "flows", id = "Outage" } },
  { "$failures.retry", { kind = "flows", all = true } },
  { "answer", { result = 9 }, repeats = true },
  finished("Faulty", 9),
  finished("Orphan", 30),
  { query = "outdated", gives = {} },
  finished("Agent", "revoked"),
  finished("Waiting", 8),
  finished("Signalled", 42),
  finished "Cancelled compensated",

  -- The time moves forward by years.
  { run = { "repair", "time", "--forward", "--yes" } },
  finished "Retried timer",
  finished "Late timer",
  finished "Repeated",
  finished "Late mail",
  finished "Scheduled",
  finished("Parent", "2 4 6"),
  { query = "visits", gives = {} },
  { "quota.take", { name = "Ann" } },
  finished("Fragile", "expired"),
  finished "Refused timer",
  finished "Refused compensation",
  finished "Unlocked timer",
  finished "Unlocked step",
  { "answer", { result = 5 }, repeats = true },
  { "answer", { result = 5 }, repeats = true },
  finished("Retrying", 5),
  finished("Postponed", 5),
  { indexes = "failed", gives = 0 },
  { variant = "wider.lua" },
  { query = "widened", gives = { "Own", "C2", "Kept", 1 } },
  resolve("retry", "timer:wake"),
  finished "Stranded timer",
}
