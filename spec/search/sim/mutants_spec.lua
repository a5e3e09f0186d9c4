-- The simulator must find known bugs. Each named mutant is Moonclave with one check switched off,
-- and must be killed within a budget of seeds: once by any rule, and once by harm that a client or
-- a disk could notice, unless RULE_ONLY lists it. This needs a build with MUTANTS=1. scripts/test
-- makes one and names it in MOONCLAVE_MUTANTS_BUILD; MOONCLAVE_MUTANTS_CPATH may give its cpath
-- instead. `make mutants` runs the generated mutants.
local merged = require "support.merged"
local need = require "search.sim.mutants_need"
local search = require "search.sim.search"

local BUDGET = 800
-- For the mutants that take many seeds to kill: the seed that this spec last printed. It is tried
-- first, which saves minutes.
local LIKELY = {
  ack_not_durable = 27,
  body_not_compared = 3,
  clock_of_leader = 54,
  commit_past_append = 20,
  committed_cut = 12,
  configuration_kept = 9,
  counted_prior_term = 120,
  damage_saved = 6,
  damage_unseen = 12,
  deploy_bundle_kept = 9,
  deploy_not_skipped = 37,
  deploy_over_restore = 48,
  deploy_stamps_kept = 9,
  deploy_twice = 9,
  deploy_uncompared = 9,
  divergence_forgotten = 4,
  divergence_unseen = 1,
  early_election_breaks_lease = 11,
  expiry_outlives = 9,
  failed_write_ignored = 15,
  finalize_with_silent = 25,
  full_disk_campaigns = 4,
  full_disk_leads = 12,
  handed_read_stale = 2,
  handed_time_old = 3,
  higher_term_ignored = 3,
  inherited_ignored = 9,
  install_overtakes = 98,
  keys_by_clock = 138,
  keys_shared = 63,
  learner_rejects = 12,
  lease_after_transfer = 342,
  lease_in_transfer = 352,
  migrate_half_kept = 9,
  no_check_quorum = 261,
  no_pre_vote = 28,
  non_voters_counted = 5,
  old_read_index = 2,
  old_round_echoed = 21,
  old_term_result = 34,
  old_timeout_now = 11,
  old_vote_counted = 19,
  old_write_vouches = 16,
  own_promise_counted = 33,
  page_unverified = 41,
  policy_believed = 8,
  pre_vote_restarts = 5,
  progress_kept = 681,
  rejoined_trusted = 148,
  removed_leads_on = 9,
  salt_compared = 51,
  session_outlives = 88,
  sessions_shared = 4,
  settings_checked_once = 115,
  stale_read = 21,
  stranger_heeded = 160,
  timers_half_seen = 117,
  tracked_past_snapshot = 191,
  transfer_outlives_term = 4,
  truncate_without_conflict = 78,
  two_changes = 48,
  unapplied_ignored = 12,
  ungated_vote = 1,
  ungated_vote_request = 19,
  unsure_candidate_counted = 73,
  unsure_vote_counted = 75,
  unwritten_counted = 63,
  vote_to_spare = 9,
  word_forgotten = 42,
}

-- Those that only break a rule in so many seeds, and why: another check backs them up, or they cost
-- time.
local RULE_ONLY = {
  transfer_outlives = "the transfer ends at its deadline: a moment without proposals "
    .. "in a later term",
  transfer_under_load = "the transfer fails, and the leader leads on",
  old_timeout_now = "an election more",
  rejoined_trusted = "its answers show that it has not what it is trusted with: "
    .. "it is found to have forgotten that",
  old_round_echoed = "a read must be asked in just that round, by a leader that is deposed and "
    .. "does not know it",
  stranger_heeded = "an election more",
  word_forgotten = "a lease has to be read in just the moment in which a voter restarts "
    .. "and elects another",
  early_election_breaks_lease = "the other voters keep their promises, unless they have not heard "
    .. "the leader for long",
  gone_ends_promise = "a lease has to be read in what is left of it after an election "
    .. "and a newer write",
  own_promise_counted = "a lease has to be read between the voters' time and the leader's, "
    .. "after a newer write",
  changed_too_early = "Ongaro's figure of 2015 has to happen to the letter",
  read_joins_round = "it takes a deposed leader that does not know it and late echoes of "
    .. "just that round",
  silent_rejection = "someone else mostly can win, or the silent one's timer runs out "
    .. "with a better log",
  own_leader_rejected = "the follower's own timer ends it",
  no_stickiness = "pre-vote and the leader's next word stand behind it",
  vote_to_spare = "the term's leader has the votes of a majority: one more elects nobody",
  old_term_result = "acknowledged entries are mostly still there, "
    .. "and a new term begins with a probe",
  stray_rejection = "a probe more, and what was sent is sent again",
  sent_snapshot_forgotten = "the transfer begins anew, with a newer one",
  full_disk_campaigns = "its vote requests wait for the disk",
  removed_leads_on = "it counts the others only, and those let it",
  policy_believed = "what nobody can commit is undone by the next leader, "
    .. "or those who were not heard come back",
  policy_removes_living = "it is a learner, and joins again",
  full_disk_leads = "it can acknowledge nothing of its own",
  deploy_over_restore = "the backup replaces it all the same, whole",
  settings_not_passed_on = "the simulator's own machine has no budget to exceed",
}

-- Those that the simulated hosts cannot show, and why. Each has its story in spec/unit/raft or
-- spec/unit/node/host, and raft/mutants_spec.lua has it fail.
local unreached = {
  fence_ignored = "only tasks send a term, and the simulator does not run api.lua",
  fence_any_term = "the same",
  proposed_too_late = "a host looks at its role in the very turn in which it proposes",
  transfer_to_learner = "the transfer is given up in the same step: only the rejection differs",
  forgetting_believed = "a node whose disk has lost its end, and cannot tell, "
    .. "stays down (spec/support/native/sim/disk/rot.c)",
  older_snapshot_installed = "a leader whose snapshot is older does not send it: "
    .. "all of it would have to be late",
  stalled_disk_leads = "no rule says who leads; and a simulated disk seldom stands for so long",
  stalled_disk_campaigns = "it takes a transfer to one whose disk stands: an election more",
  clock_jumps = "when clocks are all wrong, and for how long, only the host knows",
  stamped_unheard = "no cluster is down for long enough to notice that its first entries are late",
  demotion_sent_early = "the majority that is healed in the end can elect by every configuration "
    .. "that may be in a log",
  new_voter_missed = "an election more, and those are for operators to bear",
  word_dies_with_term = "a late answer has to tell a voter of a higher term that its leader "
    .. "does not hear of",
}
local OF_THE_STORE = { unsynced_snapshot = true } -- as those called store_...: disk_spec.lua

-- Returns the violation of a seed that kills the mutant: by any rule, or (outcome_only) by harm.
-- The seed `likely` is optional, and is tried first.
local function kill(cpath, mutant, outcome_only, likely)
  local options = merged({
    first = 1,
    last = BUDGET,
    cpath = cpath,
    mutant = mutant,
    stop = true,
    outcome_only = outcome_only,
  }, need[mutant])
  local first = likely
      and search.seeds(merged(options, { first = likely, last = likely })).violations[1]
    or search.seeds(options).violations[1]
  if first and options.frequent then -- No other spec runs the product with these faults.
    local alone = merged(options, { first = first.seed, last = first.seed })
    alone.mutant = nil
    assert.same({}, search.seeds(alone).violations)
  end
  return first
end

describe("mutants #deep #plain", function()
  local cpath = search.mutants_cpath()
  if not cpath then
    pending "die within their seeds (no build with mutants: MOONCLAVE_MUTANTS_BUILD)"
    return
  end
  local names = {}
  for _, mutant in ipairs(dofile "scripts/verify/mutants/named.lua") do
    -- A mutant that has its own regression test is run by raft/mutants_spec.lua.
    if not mutant.killed_by then names[#names + 1] = mutant[1] end
  end

  it(
    "in the lists of this spec, and those of the well-known Raft bugs, all exist in named.lua",
    function()
      local known = {}
      for _, name in ipairs(names) do
        known[name] = true
      end
      for name in pairs(RULE_ONLY) do
        assert.is_true(known[name], name)
      end
      for name in pairs(unreached) do
        assert.is_true(known[name], name)
      end
      for _, name in ipairs {
        "ungated_vote",
        "ungated_vote_request",
        "counted_prior_term",
        "double_vote",
        "stale_read",
        "truncate_without_conflict",
        "wiped_believed",
        "ack_not_durable",
        "heartbeat_at_match",
        "vote_forgotten",
      } do
        assert.is_true(known[name], name)
      end
    end
  )

  for _, mutant in ipairs(names) do
    local spec = unreached[mutant] and pending or it
    -- those of the store: disk_spec.lua
    if mutant:find "^store_" or OF_THE_STORE[mutant] then spec = function() end end
    spec(("%s dies within %d seeds"):format(mutant, BUDGET), function()
      -- A seed that does harm also fails with all rules, so one search is enough.
      local harm = not RULE_ONLY[mutant] and kill(cpath, mutant, true, LIKELY[mutant])
      local rule = kill(cpath, mutant, false, harm and harm.seed or LIKELY[mutant])
      assert.is_truthy(rule, mutant .. " survives")
      local effect = harm and harm.invariant or "by rule only"
      print(("    %-32s seed %3d  %-26s %s"):format(mutant, rule.seed, rule.invariant, effect))
      assert.is_truthy(harm or RULE_ONLY[mutant], mutant .. " breaks a rule, but does no harm")
    end)
  end
end)
