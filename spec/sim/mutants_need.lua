-- What the seeds of some mutants need to have, as options of sim.run: for mutants_spec.lua and scripts/mutants/run.lua.
local TIMED = { app = "spec/sim/timed" }

return {
  timer_early = TIMED,
  timer_overtaken = TIMED,
  timer_not_cancelled = TIMED,
  timers_not_restored = TIMED,
  timers_half_seen = TIMED,
  every_storms = TIMED,
  expiry_outlives = TIMED,
  expired_read = TIMED,
  old_time_read = TIMED,
  follower_time_trusted = TIMED,
  committed_cut = { copies = true },
  drift_unseen = { drift = true },
  drift_by_one = { drift = true },
  drift_old_answer = { drift = true },
  drift_served = { drift = true },
  drift_replied = { drift = true },
  drift_forgotten = { drift = true },
  damage_unseen = { drift = true },
  damage_saved = { drift = true },
  old_vote_counted = { late = true },
  rejoined_trusted = { nodes = 5 },
  deploy_over_restore = { restores = true },
  deploy_not_skipped = { poison = true },
  migrate_half_kept = { machine = "lua", app = "spec/sim/app" },
}
