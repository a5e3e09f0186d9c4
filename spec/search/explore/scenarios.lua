-- The scenarios of the exhaustive search. A bound that is left out is 0.
--
--   members         a letter for each server: V is a voter, L a learner, - not a member, and M a
--                   voter at a new address
--   start           the story that leads to the first state of the search. Its messages in flight
--                   are lost
--   configurations  the members that a leader may change to
--   batches         an append may have several entries; otherwise each has one
--   leases          leaders answer reads by a lease, and all clocks run at the same rate
--   pauses          an election timeout may also pass while a write is outstanding, and before
--                   the timer of a leader or candidate has run
--   rollbacks       a server may lose any entries, and with them its later terms and votes. No
--                   election is safe after that, so all servers must be passive, and recovery is
--                   not checked
--   long            the fields that `make explore` replaces
--
-- Bounds on a state:
--
--   terms     the highest term
--   messages  the messages in flight
--   writes    the outstanding writes of each server; with 0, a write completes at once
--   rounds    each server's heartbeat rounds, and its requests for a read index
--   offers    each server's attempts to send a snapshot
--   passive   so many servers, counted from the last, vote but never campaign
--
-- All other fields are budgets: how often an input may occur in the whole cluster, up to 3 times.
-- spec/support/native/explore/explore.h lists them.
local merged = require "support.merged"

-- Returns a story in which the servers learn all that the leader n1 knows.
local function settle(servers)
  return ("%s exchange all messages\nn1 runs its timer\n%s exchange all messages\n"):format(
    servers,
    servers
  )
end

local LED = "n1 times out\n" .. settle "n1 n2 n3"
local LED_4 = "n1 times out\n" .. settle "n1 n2 n3 n4"
local PAUSE = "every server lets an election timeout pass\n"
local LEASED = PAUSE .. "n1 runs its timer\n" .. settle "n1 n2 n3"
-- The lease rests on n3 alone, because n2 has not heard its leader for an election timeout.
local RENEWED = PAUSE
  .. "n1 runs its timer\nn1 n2 n3 exchange all messages\nn1 proposes a command\n"
  .. "n2 receives append from n1: term=1 prev_index=1 prev_term=1 commit=1 entries=1\n"
  .. PAUSE
  .. settle "n1 n3"
local LAGGING = LED .. "n1 proposes a command\n" .. settle "n1 n2" .. "n1 takes a snapshot\n"
local N2_ELECTED = [[
n3 lets an election timeout pass
n2 times out
n3 receives request_vote from n2: term=2 pre last_index=1 last_term=1
n2 receives vote from n3: term=2 pre granted
n3 receives request_vote from n2: term=2 last_index=1 last_term=1
n2 receives vote from n3: term=2 granted]]
-- n1 still leads in term 1, but n2 has committed an entry of term 2 with n3. Then n3 loses all but
-- its first entry, and is in term 1 again.
local ROLLED_BACK = LED
  .. "n1 proposes a command\n"
  .. settle "n1 n2 n3"
  .. N2_ELECTED:gsub("last_index=1", "last_index=2")
  .. "\nn2 n3 exchange all messages\n"
  .. "n3 restarts without noticing that its log now ends at 1"

local scenarios = {
  {
    name = "elections",
    start = "",
    terms = 1,
    writes = 2,
    crashes = 1,
    long = { terms = 2, writes = 1 },
  },
  { name = "reordering", terms = 2, messages = 2, long = { messages = 3 } },
  {
    name = "replication",
    terms = 2,
    proposals = 1,
    crashes = 1,
    batches = true,
    long = { writes = 1 },
  },
  {
    name = "late-appends",
    terms = 2,
    passive = 1,
    start = LED .. "n1 proposes a command\nn1 proposes a command",
    long = { messages = 2 },
  },
  { name = "slow-disks", terms = 2, proposals = 1, writes = 2, long = { proposals = 2 } },
  { name = "leader-changes", terms = 3, long = { proposals = 1 } },
  {
    name = "old-messages",
    start = "",
    terms = 2,
    messages = 2,
    passive = 2,
    long = { crashes = 1 },
  },
  {
    name = "diverged-logs",
    terms = 4,
    start = LED .. "n1 proposes a command\n" .. N2_ELECTED,
  },
  { name = "reads", terms = 2, proposals = 1, reads = 1, rounds = 1, long = { reads = 2 } },
  {
    name = "follower-reads",
    terms = 1,
    proposals = 1,
    reads = 2,
    rounds = 2,
    writes = 1, -- The leader's own write can commit an entry while a response is in flight.
    long = { reads = 3, rounds = 3 },
  },
  {
    name = "learner-reads",
    members = "VVVL",
    start = LED_4 .. N2_ELECTED,
    terms = 2,
    passive = 4,
    reads = 1,
    rounds = 1,
    long = { start = LED_4, passive = 2 },
  },
  {
    name = "joint-reads",
    members = "VVVL",
    start = LED_4 .. "n1 changes the members to VV-V\n" .. N2_ELECTED,
    configurations = { "VV-V" },
    terms = 2,
    passive = 4,
    reads = 1,
    rounds = 1,
    long = { reads = 2 },
  },
  {
    name = "reads-after-loss",
    start = ROLLED_BACK,
    rollbacks = true,
    terms = 2,
    passive = 3,
    reads = 1,
    rounds = 1,
    long = { reads = 2, rounds = 2 },
  },
  {
    name = "leases",
    start = RENEWED,
    terms = 2,
    leases = true,
    reads = 1,
    rounds = 1,
    crashes = 1,
    long = { gone_reports = 1 },
  },
  {
    name = "lease-handover",
    start = LEASED,
    terms = 2,
    leases = true,
    reads = 1,
    rounds = 1,
    transfers = 1,
    gone_reports = 2,
    passive = 1,
    long = { passive = 0 },
  },
  {
    name = "single-changes",
    members = "VVVV",
    start = LED_4,
    passive = 2,
    terms = 2,
    changes = 2,
    configurations = { "VVV-", "-VVV" },
    long = { terms = 3 },
  },
  {
    name = "joint-consensus",
    members = "VVL",
    terms = 2,
    changes = 1,
    crashes = 1,
    configurations = { "-VV", "V-V" },
    long = {
      members = "VVVL",
      start = LED_4,
      passive = 2,
      crashes = 0,
      configurations = { "-VVV", "VV-V" },
    },
  },
  {
    name = "learners",
    members = "VV-",
    terms = 2,
    changes = 3,
    configurations = { "VVL", "VVV", "VV-" },
  },
  { name = "removed-leader", terms = 2, changes = 2, configurations = { "-VV", "LVV", "--V" } },
  {
    name = "addresses",
    terms = 2,
    changes = 1,
    configurations = { "MVV", "VMV" },
    long = { crashes = 1, disconnects = 1 },
  },
  { name = "transfer", terms = 2, transfers = 1, pauses = true, long = { proposals = 1 } },
  {
    name = "snapshots",
    start = LAGGING,
    terms = 2,
    offers = 1,
    snapshots = 1,
    writes = 1,
    long = { crashes = 1 },
  },
  {
    name = "compaction",
    members = "VVL",
    terms = 1,
    messages = 2,
    changes = 1,
    configurations = { "VVV" },
    snapshots = 2,
    offers = 1,
    writes = 1,
    disconnects = 1,
    long = { offers = 2 },
  },
  { name = "full-disks", terms = 2, writes = 1, full_disks = 1, long = { proposals = 1 } },
  { name = "unsure-votes", terms = 2, proposals = 1, damaged_writes = 1, rounds = 1 },
  {
    name = "torn-writes",
    start = LED .. "n1 proposes a command",
    terms = 2,
    writes = 1,
    torn_writes = 1,
    long = { torn_writes = 3 },
  },
  { name = "early-elections", terms = 2, gone_reports = 2, crashes = 1, connects = 1 },
  { name = "lost-logs", terms = 2, lost_logs = 1, rounds = 1, long = { proposals = 1 } },
  {
    name = "slow-links",
    terms = 1,
    messages = 2,
    proposals = 1,
    slow_links = 1,
    long = { reads = 1, rounds = 1 },
  },
  { name = "signs-of-life", terms = 2, passive = 1, slow_links = 1, pauses = true },
  {
    name = "stalled-disks",
    terms = 2,
    passive = 1,
    writes = 1,
    pauses = true,
    long = { transfers = 1 },
  },
  {
    name = "failed-installs",
    start = LAGGING,
    terms = 1,
    writes = 1,
    offers = 2,
    full_disks = 1,
    pauses = true,
  },
  {
    name = "departed-members",
    terms = 1,
    changes = 2,
    configurations = { "VV-", "VVL" },
    pauses = true,
  },
  {
    name = "lease-renewal",
    start = LEASED,
    terms = 2,
    passive = 1,
    leases = true,
    reads = 1,
    rounds = 2,
  },
  {
    name = "reads-during-changes",
    terms = 2,
    passive = 1,
    reads = 1,
    rounds = 1,
    changes = 1,
    configurations = { "-VV", "VV-" },
    long = { leases = true, start = RENEWED },
  },
  {
    name = "unsure-removal",
    start = LED .. "n1 changes the members to VV-",
    configurations = { "VV-" },
    terms = 3,
    damaged_writes = 1,
    rounds = 1,
  },
  {
    name = "unsure-promotion",
    members = "VVVL",
    start = LED_4 .. "n1 changes the members to VVVV\n" .. N2_ELECTED,
    configurations = { "VVVV" },
    terms = 2,
    passive = 2,
    damaged_writes = 1,
    rounds = 1,
    long = { terms = 3 },
  },
}

-- The list also has each scenario under its name.
for i, scenario in ipairs(scenarios) do
  scenarios[i] = merged({ members = "VVV", start = LED, messages = 1 }, scenario)
  scenarios[scenario.name] = scenarios[i]
end
return scenarios
