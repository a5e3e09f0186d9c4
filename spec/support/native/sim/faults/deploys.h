/* Versions of the app: the bundles, the requests that deploy them, and which version must run at
 * each index. */
#ifndef MOONCLAVE_NATIVE_SIM_FAULTS_DEPLOYS_H
#define MOONCLAVE_NATIVE_SIM_FAULTS_DEPLOYS_H

#include "raft/types/types.h"
#include "replicated/replica/machine.h"
#include "tools/sim/moment.h"

struct sim_admin_request;

struct sim_bundle {
    struct buffer bytes;
    uint64_t hash;
    bool always_loads; /* no deploy of it may fail by its code; false if that is not known */
};

/* What a request or an entry deploys. */
struct sim_deploy {
    unsigned version;
    bool any;          /* it replaces whichever version runs */
    uint64_t replaces; /* otherwise only the version with this hash */
};

struct sim_deploy_seen {
    raft_index index;
    raft_term term;
    struct sim_deploy what;
    bool no_growth; /* the leader has marked it, because a disk is too small for a larger state */
};

/* The first time that any machine was given code at this index, by INIT, DEPLOY or a restore. */
struct sim_switch {
    raft_index index;
    raft_term term;
    unsigned version;
    enum error_code code;
    struct machine_versions numbers;
    struct machine_entry stamps; /* of the entry that loaded the code */
    uint64_t state_hash;         /* after the switch */
    raft_index backup; /* for a restore: the index whose version it brought; otherwise 0 */
    bool runs;         /* it has succeeded, and ledger_follow has passed it */
    bool reported;     /* the operator who asked for it was told of it */
};

struct sim_deploys {
    struct sim_bundle *bundles;
    size_t bundle_count;
    struct sim_deploy_seen *seen; /* all DEPLOY entries */
    size_t seen_count, seen_capacity;
    struct sim_switch *switches; /* by ascending index */
    size_t switch_count, switch_capacity;
    raft_index begun; /* the newest restore that has begun and may be under way; 0: none */
    bool unsure;      /* the outcome of a deploy is unknown */
};

/* Copies the bundle unless it is known, and returns its version. Nodes are started with version
 * 1. */
unsigned versions_add(struct sim *sim, struct slice bytes);
unsigned versions_find(const struct sim *sim, struct slice bytes); /* 0: the bundle is unknown */
const struct sim_bundle *versions_at(const struct sim *sim, unsigned version);

void deploys_end(struct sim *sim);
void deploys_entry_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
/* it is applied next */
void deploys_follow(struct sim_node *node, raft_index index, raft_term term, unsigned type);
/* Returns the switch whose version runs after the entry at `index`, or null before INIT. */
const struct sim_switch *deploys_after(const struct sim *sim, raft_index index);
/* null: none was made there */
struct sim_switch *deploys_switch_at(struct sim *sim, raft_index index);
void deploys_add_switch(struct sim *sim, const struct sim_switch *made);

/* A machine has been given a bundle by INIT or DEPLOY, with the result OK or SCRIPT. */
void check_loaded(struct sim_node *node, const struct machine_entry *entry, unsigned version,
                  enum error_code code, const struct machine_versions *numbers,
                  uint64_t state_hash);
/* Did that version run after `index`, loaded by an entry with these stamps? */
bool check_backup(const struct sim *sim, raft_index index, unsigned version,
                  const struct machine_entry *stamps);
void check_snapshot_code(struct sim_node *node, const struct machine_entry *stamps,
                         unsigned version); /* at a restore */
/* checks the machine, before it applies */
void check_code(const struct sim_node *node, raft_index index);
/* checks the host, after it has applied */
void check_running(const struct sim_node *node, raft_index applied);

/* The parts of admin_requests.c for ACTION_DEPLOY. */
void deploys_write(const struct sim *sim, const struct sim_admin_request *admin,
                   struct buffer *out);
void deploys_judge(struct sim_node *node, struct sim_admin_request *admin,
                   const struct reply *reply);
void deploys_judge_end(struct sim *sim);

#endif
