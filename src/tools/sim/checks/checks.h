/* The checks of an app's behaviour, by the file that has them. */
#ifndef MOONCLAVE_TOOLS_SIM_CHECKS_CHECKS_H
#define MOONCLAVE_TOOLS_SIM_CHECKS_CHECKS_H

#include "tools/sim/world/clients.h"

#include <stdarg.h>

/* ---- violations.c ---- */

/* Reports a violated invariant, which ends the run. `node` may be null. */
void violation_report(struct sim *sim, const struct sim_node *node, const char *invariant,
                      const char *format, ...) __attribute__((format(printf, 4, 5)));
void violate_with(struct sim *sim, const struct sim_node *node, const char *invariant,
                  const char *format, va_list arguments) __attribute__((format(printf, 4, 0)));

/* ---- history.c: all nodes must compute the same ---- */

/* What the first node to reach a log index has computed there. */
struct sim_record {
    raft_term term;  /* of the command or the successful deploy; 0: none was applied here */
    uint64_t number; /* of the command's operation; 0: none */
    uint64_t state_hash, reply_hash, time_ms;
    uint64_t load_hash;              /* of the result of loading an app here; 0: not seen */
    uint64_t host_chain, host_state; /* what host_applied has reported; 0: not seen */
};

struct sim_history {
    struct sim_record *records; /* by index */
    size_t count, capacity;
    raft_index applied; /* the highest index whose record has a term */
    raft_index changed; /* the highest index that the observer `changed` has seen */
};

/* Returns the record of an index, which is empty at first. It is valid until the next call. */
struct sim_record *history_at(struct sim *sim, raft_index index);
/* Fills in the record of an entry that has changed the state. Returns false, and changes nothing,
 * if another node has applied the entry before. */
bool history_add(struct sim *sim, const struct machine_entry *entry, uint64_t state_hash);
/* Called for every command that a machine has applied, before the host sees the reply. */
void history_check_command(struct sim_node *node, const struct machine_entry *entry,
                           uint64_t number, struct slice body, uint64_t reply_hash,
                           uint64_t state_hash);
/* Called when a machine has loaded an app or failed to, for an INIT or a DEPLOY entry. */
void history_check_load(struct sim_node *node, raft_index index, enum error_code code,
                        uint64_t state_hash);
void history_check_host(struct sim_node *node); /* called after every call of the node's host */

/* ---- replies.c: what clients are told ---- */

/* Returns whether the error depends on the moment or the node, rather than on the request. */
bool judge_is_passing(enum error_code code);
/* Returns whether the machine has rejected a command for the moment, so that it was not applied and
 * may be sent again. */
bool judge_is_busy(const struct sim *sim, const struct reply *reply);
/* Checks that an error which promises "not applied" is true. Returns the outcome that it reports.
 */
enum sim_outcome judge_failure(struct sim_node *node, const struct sim_op *op,
                               const struct reply *reply);
/* Returns whether the reply comes from the state machine: a result, or the app's own error. */
bool judge_is_from_machine(const struct sim *sim, const struct sim_op *op,
                           const struct reply *reply);
/* Checks a reply. Returns the outcome that it reports, and sets *shown to the index that it shows.
 */
enum sim_outcome judge_reply(struct sim_node *node, struct sim_op *op, uint64_t number,
                             const struct reply *reply, raft_index *shown);

/* ---- agreement.c: what a healed cluster converges to ----
 *
 * With `at_end` these ask whether a run may end. Without it they ask whether the test kit's cluster
 * has settled, for which nodes may be down and rows unwritten. */

bool agreement_reached(struct sim *sim, bool at_end);
/* Returns the leader if it has all entries and no request is pending; otherwise null. */
const struct sim_node *agreement_leader(struct sim *sim, bool at_end);
/* Returns whether the node has applied the leader's log. */
bool agreement_caught_up(const struct sim_node *node, const struct sim_node *leader, bool at_end);
/* Returns whether the app's timers keep appending entries, so that the cluster never becomes quiet.
 */
bool agreement_ticks(const struct sim_node *leader);
/* Notes why the nodes do not agree yet, and returns false. `node` may be null. */
bool agreement_missing(struct sim *sim, const struct sim_node *node, const char *what);
/* Checks the final states of the nodes in `members`, which has a bit for each node. */
void agreement_check_end(struct sim *sim, uint32_t members);
/* Checks that the named indexes in a node's file agree with their tables. */
void agreement_check_indexes(struct sim_node *node);

#endif
