-- The exhaustive search with its quick bounds, and the bugs that it must be able to find.
local explorer = require "search.explore.explorer"
local merged = require "support.merged"
local scenarios = require "search.explore.scenarios"
local shell = require "support.shell"

-- CI searches one scenario for each part of the protocol, and the deep run searches all.
local IN_CI = require "moonclave.base.collections".set {
  "elections",
  "replication",
  "diverged-logs",
  "reads",
  "leases",
  "joint-consensus",
  "transfer",
  "snapshots",
  "torn-writes",
}

local function search(scenario, states_max)
  local result = explorer.search(scenario, states_max)
  assert(not result.problem, ("%s\n%s"):format(result.story, result.problem))
  return result
end

describe("the exhaustive search", function()
  for _, scenario in ipairs(scenarios) do
    local tag = IN_CI[scenario.name] and "#extra" or "#deep"
    it(("finds no violation in any state of %s %s"):format(scenario.name, tag), function()
      local result = search(scenario, 10000000)
      assert.is_true(result.is_complete)
      assert.is_nil(result.unused)
    end)
  end

  it("visits the same states each time, and says when it has stopped early", function()
    local scenario = { members = "VVV", terms = 1, messages = 1 }
    local whole = search(scenario, 1000000)
    assert.is_true(whole.is_complete)
    assert.equal(whole.states, search(scenario, 1000000).states)
    assert.is_false(search(scenario, whole.states // 2).is_complete)
  end)

  it(
    "reports a shortest story when the disk of the only voter drops a committed entry",
    function()
      local scenario = { members = "VL", terms = 2, messages = 1, damaged_writes = 1 }
      local result = explorer.search(scenario, 1000000)
      assert.matches("^State Machine Safety: n1 ", result.problem)
      assert.same({
        "n1 times out",
        "    -- n1: leader in term 1, log [1], commit 1",
        "n1 restarts and drops its last completed write",
        "    -- n1: follower in term 1, log [], commit 0",
        "n1 times out",
        "    -- n1: leader in term 2, log [2], commit 1",
      }, shell.lines(result.story))
      assert.equal(result.problem, explorer.play(scenario, result.story).problem)
    end
  )

  it(
    "reports a cluster that cannot elect a leader",
    function() assert.matches("^Recovery: ", explorer.search({ members = "LL" }, 1000).problem) end
  )

  it("rejects a bound that does not exist or is too large", function()
    assert.error_matches(
      function() search({ members = "V", crashs = 1 }, 9) end,
      "no field crashs"
    )
    assert.error_matches(
      function() search({ members = "V", crashes = 4 }, 9) end,
      "from 0 to 3"
    )
  end)
end)

describe("a story", function()
  -- The search printed this story for the mutant ungated_vote.
  it("that needs a vote before the voter's write has completed is not possible", function()
    local result = explorer.play(
      scenarios.elections,
      [[
      n1 times out
      n3 receives request_vote from n1: term=1 pre
      n1 receives vote from n3: term=1 pre granted
      n1 completes a write to its log
      n3 receives request_vote from n1: term=1
      n1 receives vote from n3: term=1 granted]]
    )
    assert.matches("n1 receives vote from n3: term=1 granted$", result.impossible)
  end)
end)

describe("an election with an unsure vote", function()
  local scenario = scenarios["unsure-removal"]
  local DROP = " restarts and drops its last completed write\n"

  -- n1 has begun to remove n3. After the story it campaigns, and only n2 hears it.
  local function campaign(story)
    local attempt = "n1 times out\nn1 n2 exchange all messages\n"
    local result = explorer.play(
      scenario,
      scenario.start .. "\n" .. story .. attempt:rep(3) .. "the faults stop"
    )
    assert.same({}, { result.problem, result.impossible })
    return result.story:match "^(.*)the faults stop(.*)"
  end

  it("keeps an entry whose only copy is on a voter that is being removed", function()
    local before, after = campaign([[
      n1 exchanges all messages
      n2 lets an election timeout pass
      n3 times out
      n2 n3 exchange all messages
      n2]] .. DROP)
    assert.not_matches("n1: leader in term 3", before)
    assert.matches("n1: %l+ in term %d, log %[1 2 ", after)
  end)

  it("succeeds with the vote of the removed voter if no copy of the entry is left", function()
    local result = explorer.play(merged(scenario, { writes = 1 }), scenario.start .. [[

      n1 exchanges all messages
      n2 lets an election timeout pass
      n3 times out
      n2 receives request_vote from n3: term=2 pre last_index=1 last_term=1
      n3 receives vote from n2: term=2 pre granted
      n3 completes a write to its log
      n2 receives request_vote from n3: term=2 last_index=1 last_term=1
      n2 completes a write to its log
      n3 receives vote from n2: term=2 granted
      n2 receives append from n3: term=2 prev_index=1 prev_term=1 commit=1 entries=1
      n2 restarts and drops a torn write
      n3 restarts and drops a torn write
      the faults stop]])
    assert.same({}, { result.problem, result.impossible })
    assert.matches("n1: leader in term 3", result.story)
  end)

  it(
    "is not blocked by a learner with a better log whose promotion is not committed",
    function()
      local promotion = scenarios["unsure-promotion"]
      local result = explorer.play(promotion, promotion.start .. [[

      n4 receives append from n2: term=2 prev_index=1 prev_term=1 commit=1 entries=1
      n2 restarts and drops its last completed write
      the faults stop]])
      assert.same({}, { result.problem, result.impossible })
    end
  )

  it("does not wait for the removed voter if the unsure voter has the removal", function()
    local before = campaign([[
      n1 proposes a command
      n2 receives append from n1: term=1 prev_index=1 prev_term=1 commit=1 entries=1
      n2 receives append from n1: term=1 prev_index=2 prev_term=1 commit=1 entries=1
      n3 exchanges all messages
      n1]] .. DROP .. "n2" .. DROP)
    assert.matches("n1: leader in term 2", before)
  end)
end)

describe("the exhaustive search of a core with a known bug #deep #plain", function()
  local build = os.getenv "MOONCLAVE_MUTANTS_BUILD"
  if not build then
    return pending "finds that bug (no build with mutants: MOONCLAVE_MUTANTS_BUILD)"
  end

  -- Each row has a mutant, the arguments of the search, and the property that is violated.
  for _, row in ipairs {
    { "counted_prior_term", "diverged-logs", "Leader Completeness" },
    { "changed_too_early", "single-changes terms=3", "Leader Completeness" },
    { "ungated_vote", "elections", "Election Safety" },
    { "read_before_commit", "reads", "Stale Read" },
    { "request_before_commit", "reads", "Stale Read" },
    { "read_joins_request", "follower-reads", "Stale Read" },
    { "learner_confirms_read", "learner-reads", "Stale Read" },
    { "new_voters_confirm_read", "joint-reads", "Stale Read" },
    { "short_log_confirms_read", "reads-after-loss", "Stale Read" },
    { "known_loss_confirms_read", "reads-after-loss", "Stale Read" },
    { "unsure_vote_counted", "unsure-votes", "Leader Completeness" },
    { "word_forgotten", "leases", "Stale Read" },
    { "ack_not_durable", "slow-disks", "Durability" },
    { "removed_voter_unasked", "unsure-removal", "Leader Completeness" },
    { "removed_voter_unasked", "unsure-promotion --states=3e5", "Recovery" },
    { "configuration_kept", "addresses", "Configuration" },
    { "forgetting_believed", "lost-logs", "Recovery" },
    { "log_moves", "compaction", "Assertion" },
    { "progress_kept", "elections", "Unsaved Field" },
  } do
    local mutant, arguments, property = table.unpack(row)
    it(("reports %s for the mutant %s"):format(property, mutant), function()
      local code, text = shell.run(
        "MOONCLAVE_MUTANT=%s LUA_PATH='spec/?.lua' LUA_CPATH='%s/spec/?.so' "
          .. "lua5.4 spec/search/explore/run.lua --quick %s",
        mutant,
        build,
        arguments
      )
      assert.matches("\nVIOLATION in %S+: " .. property .. ": ", text)
      assert.equal(1, code)
    end)
  end
end)
