/*
 * Versions of the app: the bundles, the orders that deploy them (operators.h), and which version must run at each
 * index.
 */
#ifndef MOONCLAVE_SIM_FAULTS_DEPLOYS_H
#define MOONCLAVE_SIM_FAULTS_DEPLOYS_H

#include "base/types/machine.h"
#include "raft/types.h"
#include "sim/moment.h"

/* ---- the bundles ---- */

enum sim_version_kind {
    VERSION_SOUND,
    VERSION_ONE_WAY, /* cannot follow a later version */
    VERSION_BROKEN,  /* does not load */
    VERSION_FAILS,   /* its migrate fails half-way */
    VERSION_PICKY,   /* ... if the state is that of an odd index */
    VERSION_FOREIGN, /* an app's own: its behaviour is not known */
};

struct sim_bundle {
    struct buffer bytes;
    uint64_t hash;
    int64_t number; /* the version number in the app; 0: unknown */
    enum sim_version_kind kind;
};

/* Copies the bundle; returns its place + 1. The first bundle is the one that nodes are started with. */
unsigned versions_add(struct sim *sim, struct slice bytes);
unsigned versions_find(const struct sim *sim, struct slice bytes);             /* place + 1; 0: unknown bundle */
const struct sim_bundle *versions_at(const struct sim *sim, unsigned version); /* by place + 1 */

/* ---- deploys.c ---- */

struct sim_deploy {   /* a request, or an entry */
    unsigned version; /* its place + 1 */
    bool any;         /* replaces whichever version runs */
    uint64_t replaces;
};

struct sim_deploy_seen { /* a DEPLOY entry that was seen */
    raft_index index;
    raft_term term;
    struct sim_deploy what;
};

struct sim_switch { /* the first time that a machine was given this code at this index */
    raft_index index;
    raft_term term;
    unsigned version;
    enum error_code code;
    struct machine_versions numbers;
    struct machine_entry stamps;
    uint64_t state_hash; /* after it */
    raft_index backup;   /* of a restore: the index whose version it brought; 0: of INIT and DEPLOY */
    bool told;           /* reported to the operator who asked for it */
};

struct sim_running { /* from this index to the next one, along the history of applied entries */
    raft_index index;
    unsigned version;
    struct machine_entry stamps; /* of the entry that loaded it */
};

struct sim_deploys {
    struct sim_bundle *bundles;
    size_t bundle_count;
    struct sim_deploy_seen *seen;
    size_t seen_count, seen_capacity;
    struct sim_switch *switches;
    size_t switch_count, switch_capacity;
    struct sim_running *running;
    size_t running_count, running_capacity;
    raft_index begun;       /* the newest restore that has begun and may be under way; 0: none */
    struct sim_deploy last; /* the last deploy asked for */
    bool unsure;            /* its outcome is unknown */
    bool pending, done;     /* an app's next version: is to be deployed; runs */
    struct buffer reply;    /* to the newest order of the test kit */
};

void deploys_begin(struct sim *sim);
void deploys_ask(struct sim *sim, const struct sim_deploy *what); /* through any node that is up */
void deploys_end(struct sim *sim);
bool deploys_wanting(const struct sim *sim); /* an app's next version is to be deployed, and does not run yet */

void deploys_entry_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
/* The next entry that is applied. */
void deploys_follow(struct sim_node *node, raft_index index, raft_term term, unsigned type);
/* What runs after the entry at `index`; null: nothing yet. */
const struct sim_running *deploys_behind(const struct sim *sim, raft_index index);

/* A machine has loaded INIT's bundle, or has been given another one: OK or SCRIPT. */
void check_loaded(struct sim_node *node, const struct machine_entry *entry, unsigned version, enum error_code code,
                  const struct machine_versions *numbers, uint64_t state_hash);
/* A DEPLOY has succeeded. */
void check_deployed(struct sim_node *node, const struct machine_entry *entry, uint64_t state_hash);
/* That version ran after `index`, loaded by an entry with these time stamps. */
bool check_backup(const struct sim *sim, raft_index index, unsigned version, const struct machine_entry *stamps);
struct sim_switch *deploys_switch_at(struct sim *sim, raft_index index); /* null: none was made there */
void deploys_add_switch(struct sim *sim, const struct sim_switch *made);
/* The machine begins to restore a snapshot. */
void check_snapshot_code(struct sim_node *node, const struct machine_entry *stamps, unsigned version);
void check_code(const struct sim_node *node, raft_index index);      /* of the machine, before it applies an entry */
void check_running(const struct sim_node *node, raft_index applied); /* of the host, after it has */

void deploys_write(const struct sim *sim, const struct sim_order *order, struct buffer *out); /* the arguments */
void deploys_judge(struct sim_node *node, struct sim_order *order, const struct reply *reply);
void deploys_settled(struct sim *sim, const struct sim_order *order);
void deploys_judge_end(struct sim *sim);

#endif
