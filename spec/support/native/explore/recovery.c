/* Runs a cluster without faults: every write completes, and every message arrives once and in
 * order. This sets up scenarios, and checks that a cluster recovers from a state of the search. */
#include "native/explore/explore.h"

#define PAUSES_MAX   8    /* election timeouts within which the cluster must recover */
#define TICKS        4    /* heartbeats between two of those timeouts */
#define MESSAGES_MAX 5000 /* that may follow each other without a timer */

struct run {
    struct cluster *cluster;
    struct server *live;
    uint32_t connected;
    struct buffer network; /* ids */
    uint32_t problem;
};

static void play(struct run *run, unsigned server, enum input_kind kind, uint32_t argument)
{
    if (run->problem != 0 || !(run->connected >> server & 1)) return;
    const struct outcome outcome = cluster_step(
        run->cluster, run->live, (struct move){(uint16_t)server, (uint16_t)kind, argument});
    run->problem = outcome.problem;
    buffer_append_slice(&run->network, values[outcome.sent]);
}

static void complete_writes(struct run *run, unsigned server)
{
    while (run->problem == 0 && run->connected >> server & 1) {
        const uint32_t inputs =
            summary_of(run->cluster, server)->inputs & (1u << INPUT_WRITE | 1u << INPUT_FILE_JOB);
        if (inputs == 0) return;
        play(run, server, (enum input_kind)__builtin_ctz(inputs), 0);
    }
}

static void exchange(struct run *run)
{
    for (unsigned n = 0; n < scenario.server_count; n++)
        complete_writes(run, n);
    for (size_t i = 0; run->problem == 0 && i < run->network.size / sizeof(uint32_t); i++) {
        const struct move move = cluster_delivery(((const uint32_t *)run->network.data)[i]);
        play(run, move.server, INPUT_RECEIVE, move.argument);
        complete_writes(run, move.server);
        if (i == MESSAGES_MAX) run->problem = problem_of("Recovery: the messages never end");
    }
    buffer_clear(&run->network);
}

uint32_t recovery_exchange(struct cluster *cluster, struct server *live, struct slice messages,
                           uint32_t connected)
{
    struct run run = {cluster, live, .connected = connected};
    buffer_append_slice(&run.network, messages);
    exchange(&run);
    buffer_deinit(&run.network);
    return run.problem;
}

static void play_on_leaders(struct run *run, enum input_kind kind)
{
    for (unsigned n = 0; n < scenario.server_count; n++) {
        if (summary_of(run->cluster, n)->role == RAFT_LEADER) play(run, n, kind, 0);
    }
}

/* Returns true if a leader's log ends with a command that no server had `before`, and that all its
 * members have applied. */
static bool has_recovered(const struct cluster *cluster, const struct cluster *before)
{
    for (unsigned n = 0; n < scenario.server_count; n++) {
        const struct summary *leader = summary_of(cluster, n);
        const struct raft_entry *last = log_last(leader->log);
        bool recovered = leader->role == RAFT_LEADER && last->type == RAFT_COMMAND;
        for (unsigned m = 0; m < scenario.server_count; m++) {
            if (log_begins_with(summary_of(before, m)->log, leader->log)) recovered = false;
            if (leader->members >> m & 1 && summary_of(cluster, m)->applied != leader->log)
                recovered = false;
        }
        if (recovered) return true;
    }
    return false;
}

/* Heartbeats are in flight during each pause, so a leader that has a quorum keeps leading. A
 * needless election could otherwise hide that a follower is stuck. */
uint32_t recovery_check(struct cluster *cluster, struct server *live)
{
    struct run run = {cluster, live, .connected = UINT32_MAX};
    for (unsigned pauses = 0; run.problem == 0; pauses++) {
        exchange(&run);
        const struct cluster before = *cluster;
        play_on_leaders(&run, INPUT_PROPOSE);
        for (unsigned i = 0; i < TICKS * scenario.server_count; i++) {
            play(&run, (pauses + i) % scenario.server_count, INPUT_TICK, 0);
            exchange(&run);
        }
        if (run.problem != 0 || has_recovered(cluster, &before)) break;
        if (pauses == PAUSES_MAX)
            run.problem = problem_of("Recovery: after %d election timeouts without faults, not all "
                                     "members have applied a new command",
                                     PAUSES_MAX);
        play_on_leaders(&run, INPUT_TICK);
        for (unsigned n = 0; n < (scenario.leases ? 1 : scenario.server_count); n++)
            play(&run, n, INPUT_PAUSE, 0);
    }
    buffer_deinit(&run.network);
    return run.problem;
}
