/* The checks, by the file that has them. Each is called where the thing happens, and reports by
 * violate or breach. */
#ifndef MOONCLAVE_SIM_CHECKS_CHECKS_H
#define MOONCLAVE_SIM_CHECKS_CHECKS_H

#include "sim/world/clients.h"

/* ---- invariants.c: elections, logs and commits ---- */

/* Reports something that a client or a disk could notice. The first violation ends the run. `node`
 * may be null. */
void violate(struct sim *sim, const struct sim_node *node, const char *invariant,
             const char *format, ...) __attribute__((format(printf, 4, 5)));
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
void check_node(struct sim_node *node); /* after every call of its host */
/* Called for every command that a machine has applied, before the host sees the reply. */
void check_apply(struct sim_node *node, const struct machine_entry *entry, uint64_t number,
                 struct slice body, uint64_t reply_hash, uint64_t state_hash);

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
/* Returns the index of the last command in the restored state; 0: none. */
raft_index check_restored(struct sim_node *node, const struct machine_entry *entry, uint64_t hash);
/* Is this the hash of a snapshot that the extension made diverge? The ledger does not keep
 * those. */
bool snapshot_is_diverged(const struct sim *sim, uint64_t state_hash);

/* ---- replies.c: what clients are told ---- */

/* Does the code depend on the moment or the node, not the request? */
bool judge_is_passing(enum error_code code);
/* Has the machine refused a command for the moment, so that it was not done and may be sent
 * again? */
bool judge_is_busy(const struct sim *sim, const struct reply *reply);
/* Checks a reply. Returns the outcome that it reports, and sets *shown to the index that it
 * shows. */
enum sim_outcome judge_reply(struct sim_node *node, struct sim_op *op, uint64_t number,
                             const struct reply *reply, raft_index *shown);

/* ---- agreement.c: what a healed cluster converges to ---- */

bool sim_agrees(struct sim *sim, bool all);
bool agreement_preferred(struct sim *sim, const struct sim_node *leader, bool for_good);
void agreement_check_end(struct sim *sim);

/* ---- coverage.c: counts the states that a run meets ---- */

void cover_received(struct sim_node *node, const struct raft_message *message);
void cover_node(struct sim_node *node, const struct raft_status *status);
void cover_fault(struct sim *sim, unsigned fault);
void cover_admin_request(struct sim *sim, const struct sim_admin_request *admin);

#endif
