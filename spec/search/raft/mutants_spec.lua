-- Runs the tests of the known bugs in a build in which the corresponding check is disabled. Each
-- test must fail there, or it proves nothing. Each of the 39 numbered bugs must have a mutant in
-- scripts/verify/mutants/named.lua that has its number and is killed. This needs a build with
-- MUTANTS=1, which scripts/test makes and names in MOONCLAVE_MUTANTS_BUILD.
local bugs = require "unit.raft.bugs.all"

local NUMBERS = 39
local build = os.getenv "MOONCLAVE_MUTANTS_BUILD"

-- The mutants of exactly-once execution, settings, stalled disks, the replicated time and the
-- journal. Each row has the mutant, the spec file, and a part of the title of the test that must
-- fail.
local once = {
  {
    "stalled_disk_leads",
    "node/host/core/monitor",
    "transfers leadership after an election timeout,",
  },
  {
    "stalled_disk_campaigns",
    "raft/transfer",
    "ignores that during a disk stall",
  },
  { "retry_run_again", "replicated/replica/sessions", "runs a sequence once" },
  { "floor_not_kept", "replicated/replica/sessions", "releases the replies" },
  { "renewal_forgets", "replicated/replica/sessions", "releases the replies" },
  {
    "body_not_compared",
    "replicated/replica/sessions",
    "rejects a sequence that was used for another",
  },
  { "session_outlives", "replicated/replica/sessions", "expires at the first entry" },
  {
    "keys_by_clock",
    "replicated/replica/sessions",
    "survives a jump of the clock, which counts",
  },
  {
    "rejection_for_all",
    "node/host/requests/retry",
    "has an unknown outcome if its session is",
  },
  {
    "fence_ignored",
    "node/host/requests/retry",
    "is rejected after a stale leader has appended",
  },
  { "fence_any_term", "node/host/requests/retry", "is rejected by a node that is the leader" },
  {
    "settings_not_passed_on",
    "node/host/entries/settings",
    "change at the same index on every node,",
  },
  {
    "settings_not_kept",
    "node/host/entries/settings",
    "survive a restart, both from the log and",
  },
  {
    "settings_checked_once",
    "node/host/entries/settings",
    "reject the later of two changes that conflict,",
  },
  {
    "clock_of_leader",
    "node/host/entries/clock",
    "ignores a new leader's clock if the clocks",
  },
  { "clock_stands", "node/host/entries/clock", "advances at full speed when it is years" },
  { "clock_jumps", "node/host/entries/clock", "follows a jump of the clocks only after" },
  { "stamped_unheard", "node/host/entries/clock", "proposes no command until it has learned" },
  { "store_unsealed", "node/store/journal", "is rejected, with file and offset, only" },
  { "store_vote_unproven", "node/store/journal", "does not hide the loss of a vote" },
  { "store_batch_unadopted", "node/store/journal", "syncs a batch that a killed process left" },
  {
    "store_journal_uncut",
    "node/store/journal",
    "is shortened by a truncation, unless a full",
  },
  { "store_map_kept", "node/store/journal", "is shortened by a truncation, unless a full" },
}

local function unit_spec(name) return ("spec/unit/%s_spec.lua"):format(name) end

-- Returns the numbers of passed and failed tests (nil if the process died before it could count),
-- and the output. The filter has a dot for each space, because some versions of busted split their
-- arguments at spaces. The build is passed to .busted, whose paths come first.
local function run_stories(file, title, mutant)
  local filter = title and "--filter=" .. title:gsub("%W", ".") or ""
  local counts = os.tmpname()
  os.remove(counts)
  local command = (
    "MOONCLAVE_BUILD='%s' MOONCLAVE_COUNTS='%s' MOONCLAVE_MUTANT='%s' MOONCLAVE_DEPTH=deep "
    .. "busted --lua=lua5.4 -o spec/support/runner/report.lua %s %s 2>&1"
  ):format(build, counts, mutant or "", filter, file)
  local pipe = assert(io.popen(command))
  local output = pipe:read "a"
  pipe:close()
  local written = io.open(counts)
  if not written then return nil, nil, output end
  local passed, failed = written:read("n", "n")
  written:close()
  os.remove(counts)
  return passed, failed, output
end

-- Asserts that the test fails with the mutant, or that an assertion in C aborts it. A violation in
-- the simulator counts as a second failure if the cluster is closed in `after_each`.
local function assert_noticed(file, title, mutant)
  local passed, failed, output = run_stories(file, title, mutant)
  assert(not output:find("has no mutant", 1, true), output)
  assert(passed == nil or (passed == 0 and failed >= 1), output)
  assert(passed or output:find "Assertion", output)
end

-- Returns the set of bug numbers of each mutant, by its name. The set is empty for a mutant of an
-- unnumbered check.
local function known_mutants()
  local known = {}
  for _, mutant in ipairs(dofile "scripts/verify/mutants/named.lua") do
    local name, bug = mutant[1], mutant[2]
    known[name] = {}
    for number in (bug:match "^([%d, ]+):" or ""):gmatch "%d+" do
      known[name][math.tointeger(number)] = true
    end
  end
  return known
end

describe("a disabled check #deep #plain", function()
  if not build then
    pending "is detected by its test (no build with mutants: MOONCLAVE_MUTANTS_BUILD)"
    return
  end
  local known, killed, noticed = known_mutants(), {}, {}

  it("is the only cause of failure: all tests pass in the same build without one", function()
    local files = { ["raft/bugs"] = true }
    for _, story in ipairs(once) do
      files[story[2]] = true
    end
    for file in pairs(files) do
      local passed, failed, output = run_stories(unit_spec(file))
      assert(
        passed and passed > (file == "raft/bugs" and #bugs.stories or 5) and failed == 0,
        output
      )
    end
  end)

  for _, story in ipairs(bugs.stories) do
    for _, mutant in ipairs(story.mutants) do
      it(mutant .. " is noticed: " .. bugs.name(story), function()
        assert_noticed(unit_spec "raft/bugs", bugs.name(story), mutant)
        noticed[mutant] = true
        if known[mutant][story.number] then killed[story.number] = true end
      end)
    end
  end

  it(
    "unsynced_snapshot is noticed at every call of the store's file system",
    function()
      assert_noticed(
        unit_spec "node/store/snapshot",
        "compactions 29: survives a power cut",
        "unsynced_snapshot"
      )
    end
  )

  for _, story in ipairs(once) do
    local mutant, file, title = table.unpack(story)
    it(
      mutant .. " is noticed: " .. file .. ": " .. title,
      function() assert_noticed(unit_spec(file), title, mutant) end
    )
  end

  it("exists for each numbered bug, and that bug's test detects it", function()
    local alive, count = {}, 0
    for number = 1, NUMBERS do
      if killed[number] then
        count = count + 1
      else
        alive[#alive + 1] = number
      end
    end
    print(("    mutants: %d/%d killed"):format(count, NUMBERS))
    assert.same({}, alive)
    for mutant, numbers in pairs(known) do
      assert(
        next(numbers) == nil or noticed[mutant],
        mutant .. " names a bug, and no story of it is told"
      )
    end
  end)
end)

describe("a regression test #deep #plain", function()
  if not build then
    pending "fails with its bug put back (no build with mutants: MOONCLAVE_MUTANTS_BUILD)"
    return
  end
  local find_spec = dofile "scripts/verify/mutants/find_spec.lua"

  for _, mutant in ipairs(dofile "scripts/verify/mutants/named.lua") do
    local name, title = mutant[1], mutant.killed_by
    if title then
      it(("passes without the mutant %s, and fails with it"):format(name), function()
        local file = assert(find_spec(title))
        local passed, failed, output = run_stories(file, title)
        assert(passed == 1 and failed == 0, output)
        assert_noticed(file, title, name)
      end)
    end
  end
end)
