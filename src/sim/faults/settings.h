/*
 * Settings that change: the orders that change them (operators.h), and the settings that must be in force at each
 * index.
 */
#ifndef MOONCLAVE_SIM_FAULTS_SETTINGS_H
#define MOONCLAVE_SIM_FAULTS_SETTINGS_H

#include "base/types/settings.h"
#include "raft/types.h"
#include "sim/moment.h"

#define SIM_CHANGES 2 /* settings that one order changes at most */

struct sim_wish { /* of an order: settings and their new values */
    const struct setting_row *rows[SIM_CHANGES];
    uint64_t values[SIM_CHANGES];
    unsigned count;
};

struct sim_change { /* a SETTINGS entry */
    raft_index index;
    raft_term term;
    struct settings_change change;
};

struct sim_in_force { /* the cluster's settings after the entry at `index`, until the next one */
    raft_index index;
    struct settings settings;
};

struct sim_settings {
    struct sim_change *seen;
    size_t seen_count, seen_capacity;
    struct sim_in_force *moments; /* along the history of applied entries; none: the plan's settings */
    size_t moment_count, moment_capacity;
};

struct settings settings_of_life(struct sim *sim); /* what a node is started with */
void settings_begin_orders(struct sim *sim);
void settings_deinit(struct sim *sim);

void settings_entry_seen(struct sim *sim, const struct raft_entry *entry); /* for the first time */
void settings_follow(struct sim *sim, raft_index index, raft_term term);   /* the next entry that is applied */
/* The cluster's settings after the entry at `index`; the others are the plan's. */
const struct settings *settings_behind(const struct sim *sim, raft_index index);

void check_settings(const struct sim_node *node, raft_index applied); /* of a host that has applied `applied` */
/* Of a node's machine, before it applies `index`. */
void check_budget(const struct sim_node *node, raft_index index);

void settings_write_wish(const struct sim_wish *wish, struct buffer *out); /* the arguments of an order */
void settings_judge(struct sim_node *node, struct sim_order *order, const struct reply *reply); /* answered OK */
void settings_judge_end(struct sim *sim, const struct sim_order *order);

#endif
