/*
 * The situations that the extension counts, in addition to SIM_COVERAGE_TABLE. The specs require
 * that the seeds meet each of them.
 */
#ifndef MOONCLAVE_NATIVE_SIM_COUNTS_H
#define MOONCLAVE_NATIVE_SIM_COUNTS_H

#include <stdint.h>

/* clang-format off */
#define EXTENSION_COUNT_TABLE(X) \
    X(with_long_calls) X(with_slow_nodes) X(with_small_disks) /* 1 if the run's plan has them */ \
    /* Raft */ \
    X(elections) X(commits) X(request_votes) X(pre_votes) X(votes_granted) X(votes_rejected) \
    X(appends) X(heartbeats) X(append_ok) X(append_conflicts) X(signs_of_life) \
    X(snapshot_offers) X(chunks) X(starts_restored) /* from a snapshot of the node's own disk */ \
    /* membership */ \
    X(joins) X(rejoins) X(retirements) X(moves) X(moves_all) /* to other addresses */ \
    X(policy_asked) X(policy_done) X(policy_failed) X(policy_transfers) \
    X(policy_promotions) X(policy_demotions) X(policy_removals) \
    /* disks */ \
    X(wipes) X(lost_tails) X(rots) X(rots_read) /* noticed by a running node */ \
    X(disks_abandoned) /* nodes that stay down because of damage */ \
    X(small_disk_trims) X(small_disk_evictions) X(small_disk_rejections) \
    /* the real store */ \
    X(store_crashes)      /* during a write or a checkpoint */ \
    X(store_failed_opens) /* because of a crash or an I/O error */ \
    X(store_kept_doubts)  /* durable, though never reported */ \
    X(store_checkpoints) X(store_power_cuts) \
    X(store_rots_rejected) X(store_rots_harmless) X(store_rots_undetectable) \
    X(store_rots_dropped) X(store_tears_dropped) /* a node goes on without its last batch */ \
    X(store_runs_blocked) /* by a dropped batch, while a voter is lost for good */ \
    /* the files of SQL tables */ \
    X(sql_checked) X(sql_ahead) X(sql_damaged) X(sql_copied) X(sql_restored) \
    X(sql_flipped) X(sql_flips_found) X(sql_copies_flipped) \
    X(sql_writes_lost) X(sql_writes_misplaced) X(sql_lost_writes_found) \
    X(sql_backups) X(sql_backups_rejected) \
    X(sql_queued) /* more rows than would hold up commands */ \
    X(sql_lost)   /* on all members */ \
    X(sql_lookups) X(sql_lookups_delayed) X(sql_lookups_damaged) \
    X(sql_lookups_overtaken) /* by a write that was not reported yet */ \
    X(sql_replayed)          /* a lookup has returned a read record */ \
    X(sql_record_lacking)    /* steps of a node that waits for a snapshot instead */ \
    /* divergence.c, crash_loop.c and copies.c */ \
    X(divergences) X(divergences_found) X(divergences_repaired) X(divergences_disputed) \
    X(divergences_chosen) \
    X(crash_loop_strikes) X(crash_loop_crashes) X(crash_loop_skips) X(crash_loop_deploys) \
    X(copies_back) X(copies_leaderless) \
    X(copies_lost) /* the leader lacked committed entries that another node held */ \
    /* clients that retry */ \
    X(retries) X(retries_answered) X(retries_past_leader) /* after the first leader has died */ \
    X(kept_replies)        /* answered without being applied again */ \
    X(kept_replies_salted) /* although the command's bytes differ */ \
    X(replies_lost) X(rejected_expired) X(rejected_too_old) X(rejected_conflict) \
    X(rejected_busy) /* by the machine */ \
    /* what becomes of a command in a session or under a key */ \
    X(in_session_run) X(in_session_again) X(in_session_expired) X(in_session_too_old) \
    X(in_session_conflict) X(in_session_full) \
    X(keyed_run) X(keyed_again) X(keyed_conflict) X(keyed_full) \
    X(purge_entries) X(purge_keyed_retries) \
    /* sessions and keys */ \
    X(sessions_opened) X(sessions_expired) X(sessions_closed) X(sessions_evicted) \
    X(sessions_foreign) /* named by another owner */ \
    X(keys) X(keys_forgotten) X(keys_evicted) X(keys_alike) /* of different owners */ \
    /* settings */ \
    X(settings_changed) X(settings_of_nodes) X(settings_rejected) /* by the entry itself */ \
    /* deploys */ \
    X(deploys_done) X(deploys_again) /* a repeated request */ \
    X(deploys_same)        /* that version already runs */ \
    X(deploys_stale)       /* another version was to be replaced */ \
    X(deploys_failed)      /* by the app's code */ \
    X(deploys_restored)    /* with a snapshot */ \
    X(deploys_in_snapshot) /* while one is taken */ \
    /* calls in the background */ \
    X(long_commands) X(long_queries) X(long_deploys) \
    X(long_interrupted) /* not wanted any more */ \
    X(long_abandoned)   /* for a stop, a crash or a snapshot */ \
    /* faults/handoffs.c */ \
    X(handed) X(handed_to_replicas) X(handed_among_five) X(handed_answered) X(handed_refused) \
    X(handed_again)          /* the leader has repeated its request */ \
    X(handed_answered_again) /* because a reply was lost or late, or a request was duplicated */ \
    X(handed_member_lost) X(handed_leader_lost) /* while the query was in the background */ \
    /* faults/levels.c */ \
    X(levels_raised) X(levels_raised_in_faults) X(levels_rejected) X(levels_downgrades) \
    X(levels_began_new)   /* the cluster began at the higher level */ \
    X(levels_new_outcomes) /* a node has run a command as only the higher level does */ \
    X(levels_old_stopped) /* a release that cannot run the cluster's level */ \
    /* restores.c */ \
    X(restores_begun) X(restores_done) X(restores_aborted) X(restores_left) \
    X(restores_rejected)  /* damaged backups */ \
    X(restores_retried)  /* a repeated step */ \
    X(restores_lost)     /* abandoned, or another operator's */ \
    X(restores_held)     /* so old that they begin a hold of the time */ \
    X(restores_versions) /* they bring another version of the app */
/* clang-format on */

#define SIM_CELLS 340 /* the states that checks/coverage.c tells apart, at most */

struct extension_counts {
#define X(name) uint64_t name;
    EXTENSION_COUNT_TABLE(X)
#undef X
    uint64_t cells[SIM_CELLS];
};

/* Counts a situation of EXTENSION_COUNT_TABLE. */
#define COUNT(sim, what) ((sim)->extra->counts.what++)

#endif
