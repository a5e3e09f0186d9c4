/* The checks of Moonclave itself, by the file that has them. Each reports with violate, if a client
 * or a disk could notice the failure, or otherwise with breach. */
#ifndef MOONCLAVE_NATIVE_SIM_CHECKS_CHECKS_H
#define MOONCLAVE_NATIVE_SIM_CHECKS_CHECKS_H

#include "native/sim/faults/faults.h"

/* ---- invariants.c: elections, logs and commits ---- */

/* Reports a broken rule that could lead to a violation. Does nothing with the option
 * outcome_only. */
void breach(struct sim *sim, const struct sim_node *node, const char *invariant, const char *format,
            ...) __attribute__((format(printf, 4, 5)));

void check_bootstrap(struct sim_node *node, struct slice configuration);
/* before it is queued */
void check_persist(struct sim_node *node, const struct raft_persist *persist);
void check_before_durable(struct sim_node *node, const struct raft_persist *persist);
void check_after_durable(struct sim_node *node, const struct raft_persist *persist);
void check_role(struct sim_node *node, enum raft_role role, raft_term term);
/* Called after a command is applied. `previous` is the index of the machine's command before it,
 * and `previous_ms` its time stamp. */
void check_apply(struct sim_node *node, const struct machine_entry *entry, raft_index previous,
                 uint64_t previous_ms);
void check_node(struct sim_node *node); /* after every call of its host */

/* ---- messages.c ---- */

void check_send(struct sim_node *node, const struct raft_message *message);
/* Gives the message to the node's host, and checks what the node makes of it. */
void check_delivery(struct sim_node *node, const struct identity *from,
                    const struct raft_message *message);
/* in a message or a write */
void check_entry_seen(struct sim_node *node, const struct raft_entry *entry);
/* the node answers a linearizable query sent then */
void check_read(struct sim_node *node, uint64_t asked_us);

/* ---- membership.c: leaders and configurations ---- */

void check_elected(struct sim_node *node, const struct raft *raft,
                   const struct raft_status *status);
void check_leader_is_voter(struct sim_node *node, const struct raft *raft,
                           const struct raft_status *status);
void check_transfer(struct sim_node *node, const struct raft_status *status);
void check_changes(struct sim_node *node, const struct raft_entry *entry); /* when it is written */
/* when it is sent */
void check_timeout_now(struct sim_node *node, const struct raft_message *message);
void check_removed(struct sim_node *node); /* for a node that has stopped by itself */
/* Called after a message. `before` is the node's term until then; `stranger` is what
 * check_is_stranger returned. */
void check_term_change(struct sim_node *node, const struct raft_message *message, raft_term before,
                       bool stranger);
/* before it is received */
bool check_is_stranger(const struct sim_node *node, const struct raft_message *message);
/* Is the index durable on a quorum of the configuration that committed it? */
bool check_is_durable(struct sim_node *node, const struct raft *raft,
                      const struct raft_status *status, raft_index index);
/* Is this CONFIGURATION entry durable on a quorum of its own voters? */
bool check_may_be_committed(struct sim *sim, raft_index index, raft_term term);
/* bits by node, in this node's configuration */
bool check_is_quorum(struct sim_node *node, uint32_t nodes);
bool check_stays_voter(const struct raft_configuration *configuration, const struct sim_node *node);

/* ---- snapshots.c ---- */

/* before it is queued */
void check_snapshot_job(struct sim_node *node, const struct host_snapshot_job *job);
void check_finished(struct sim_node *node, const struct raft_snapshot_meta *meta,
                    struct slice bytes);
void check_installed(struct sim_node *node, const struct raft_snapshot_meta *meta,
                     struct slice bytes);
/* as read */
void check_snapshot_bytes(struct sim_node *node, raft_index index, uint64_t offset,
                          struct slice bytes);
void check_chunk(struct sim_node *node, const struct raft_message *message);
void check_chunk_result(struct sim_node *node, const struct raft_message *message);
/* Called after a machine has restored a snapshot, with the hash of its state. */
void check_restored(struct sim_node *node, const struct machine_entry *entry, uint64_t hash);

/* ---- wall_clocks.c: the time stamps of entries ---- */

struct sim_stamps {
    uint64_t newest_ms, newest_us; /* the highest time stamp, and when it was given */
    raft_term term;                /* the term of the last entry that was stamped */
    uint64_t first_ms,
        first_us;        /* its leader's first time stamp, and its monotonic clock at that moment */
    uint64_t rewind_ms;  /* how far restores have set the replicated time behind the stamps */
    uint64_t long_jumps; /* how often the highest time stamp has risen by more than 30 days */
};

/* Called when a leader has just made the entry. */
void clocks_see_entry(struct sim_node *node, const struct raft_entry *entry);

/* ---- machine.c: the calls of the state machine ---- */

/* What the checks know of the state machine of one process, in addition to struct sim_machine. */
struct extension_machine {
    unsigned code; /* the version of the app that it runs (versions_add); 0: none */
    bool staging;  /* a backup is being received */
    struct machine_run_limits run_limits; /* as the host has set it */
    struct settings settings;             /* the last that the host gave it */
    uint64_t sum; /* the checksum of the open snapshot's contents, as the host is to see it */
    /* A divergence that divergence.c has injected. */
    uint64_t skew;      /* what the hashes that the host sees are off by */
    bool damaged;       /* the contents do not match the hash */
    uint64_t audits;    /* the host's audits before the damage */
    uint64_t unseen_us; /* since when the node could have noticed it; 0: not yet */
};

/* Replaces the functions in `table` by those that also check. */
void machine_check(const struct sim_machine *machine, struct machine *table);
/* Returns whether divergence.c has made the machine's state diverge. */
bool machine_is_wrong(const struct sim_node *node);

/* ---- members.c: what a healed cluster converges to ---- */

bool members_agree(struct sim *sim);
bool agreement_stays_leader(const struct sim_node *leader, bool for_good);
void members_check_end(struct sim *sim);

/* ---- coverage.c: counts the states that a run meets ---- */

void cover_received(struct sim_node *node, const struct raft_message *message);
void cover_node(struct sim_node *node, const struct raft_status *status);
void cover_fault(struct sim *sim, unsigned fault);
void cover_admin_request(struct sim *sim, const struct sim_admin_request *admin);
/* Writes a cell's name, such as "leader receives a vote", and whether the code can reach it.
 * Returns false after the last cell. */
bool sim_cell_name(unsigned cell, char *name, size_t size, bool *expected);

#endif
