/* The servers together: which moves are possible, the cache of their outcomes, and the five safety
 * properties in Figure 3 of the Raft paper. server.c checks read indexes. */
#include "native/explore/explore.h"

#include "base/hash.h"

#include <inttypes.h>

struct scenario scenario;

/* What the properties need to know about the past. */
struct history {
    uint32_t committed;            /* the longest log that any server has committed */
    uint8_t commit_terms[LOG_MAX]; /* by index: the term in which the entry was first committed */
    uint8_t leaders[LOG_MAX];      /* by term: the leader's number plus 1, or 0 */
};

void cluster_init(struct cluster *cluster, struct server *live)
{
    *cluster = (struct cluster){.history = intern(&(struct history){0}, sizeof(struct history))};
    for (unsigned n = 0; n < scenario.server_count; n++)
        cluster->servers[n] = server_init(&live[n], n);
}

static raft_index commit_index(const struct cluster *cluster)
{
    return log_last(((const struct history *)value_of(cluster->history))->committed)->index;
}

/* ---- moves ---- */

/* Raft cannot survive the unnoticed loss of entries that a majority depends on. So a disk loses
 * only entries that all other disks have. */
static bool may_lose_log(const struct cluster *cluster, unsigned server)
{
    for (unsigned n = 0; n < scenario.server_count; n++) {
        if (!log_begins_with(summary_of(cluster, n)->durable, summary_of(cluster, server)->durable))
            return false;
    }
    return true;
}

/* Returns a bit for each argument that an input can have. */
static uint32_t arguments_of(const struct cluster *cluster, unsigned server, unsigned kind)
{
    const uint32_t others = ((1u << scenario.server_count) - 1) & ~(1u << server);
    switch (kind) {
    case INPUT_READ: return 1u << commit_index(cluster);
    case INPUT_CHANGE: return (1u << scenario.change_count) - 1;
    case INPUT_TRANSFER: return others | 1u << SERVERS_MAX;
    case INPUT_DAMAGE: return 3;
    case INPUT_LOSE:
        return scenario.rollbacks || may_lose_log(cluster, server)
                   ? (1u << log_last(summary_of(cluster, server)->durable)->index) - 1
                   : 0;
    case INPUT_REACHED:
    case INPUT_UNREACHABLE:
    case INPUT_ARRIVING: return others;
    default: return 1;
    }
}

size_t cluster_moves(const struct cluster *cluster, uint32_t kinds, struct move moves[MOVES_MAX])
{
    size_t count = 0;
    for (uint16_t n = 0; n < scenario.server_count; n++) {
        for (uint32_t left = summary_of(cluster, n)->inputs & kinds; left != 0; left &= left - 1) {
            const uint16_t kind = (uint16_t)__builtin_ctz(left);
            for (uint32_t bits = arguments_of(cluster, n, kind); bits != 0; bits &= bits - 1) {
                assert(count < MOVES_MAX);
                moves[count++] = (struct move){n, kind, (uint32_t)__builtin_ctz(bits)};
            }
        }
    }
    return count;
}

struct move cluster_delivery(uint32_t message)
{
    const struct raft_id *to = &((const struct raft_message *)value_of(message))->to;
    return (struct move){(uint16_t)server_of_id(to), INPUT_RECEIVE, message};
}

/* ---- the cache of outcomes: a hash table that is at most half full ---- */

static struct cached {
    uint32_t server, kind, argument;
    struct outcome outcome;
} * cache;
static size_t cache_size, cache_count;

static struct cached *cache_slot(uint32_t server, uint32_t kind, uint32_t argument)
{
    for (size_t at = hash_pair((uint64_t)server << 32 | kind, argument);; at++) {
        struct cached *slot = &cache[at & (cache_size - 1)];
        if (slot->server == 0 ||
            (slot->server == server && slot->kind == kind && slot->argument == argument))
            return slot;
    }
}

static void cache_grow(void)
{
    struct cached *old = cache;
    const size_t old_size = cache_size;
    cache_size = old_size > 0 ? 2 * old_size : 1024;
    cache = memory_zero(cache_size, sizeof *cache);
    for (size_t i = 0; i < old_size; i++) {
        if (old[i].server != 0) *cache_slot(old[i].server, old[i].kind, old[i].argument) = old[i];
    }
    memory_free(old);
}

void cluster_cache_free(void)
{
    memory_free(cache);
    cache = NULL;
    cache_size = cache_count = 0;
}

static struct outcome cached_step(uint32_t id, struct move move)
{
    if (2 * cache_count >= cache_size) cache_grow();
    struct cached *slot = cache_slot(id, move.kind, move.argument);
    if (slot->server != 0) return slot->outcome;
    struct server server;
    server_load(&server, id);
    *slot = (struct cached){id, move.kind, move.argument, server_step(&server, move)};
    cache_count++;
    raft_free(server.core);
    return slot->outcome;
}

/* ---- the properties: each function returns the text of a violation, or 0 ---- */

/* If two logs have an entry of the same index and term, they are equal up to that entry. */
static uint32_t check_log_matching(const struct cluster *cluster, unsigned server)
{
    for (unsigned n = 0; n < scenario.server_count; n++) {
        uint32_t a = summary_of(cluster, server)->log, b = summary_of(cluster, n)->log;
        for (raft_index index = raft_min(log_last(a)->index, log_last(b)->index);
             (a = log_prefix(a, index)) != (b = log_prefix(b, index)); index--) {
            if (log_last(a)->term != log_last(b)->term) continue;
            return problem_of("Log Matching: n%u and n%u have the same term at index %" PRIu64
                              ", but different entries up to there",
                              server + 1, n + 1, index);
        }
    }
    return 0;
}

/* A leader has all entries that were committed in earlier terms. */
static uint32_t check_leader_completeness(const struct cluster *cluster,
                                          const struct history *history)
{
    for (unsigned n = 0; n < scenario.server_count; n++) {
        const struct summary *leader = summary_of(cluster, n);
        if (leader->role != RAFT_LEADER) continue;
        raft_index index = log_last(history->committed)->index;
        while (history->commit_terms[index] > leader->term)
            index--;
        if (log_begins_with(leader->log, log_prefix(history->committed, index))) continue;
        return problem_of("Leader Completeness: n%u leads in term %u without entry %" PRIu64
                          ", which was committed in term %u",
                          n + 1, leader->term, index, history->commit_terms[index]);
    }
    return 0;
}

static bool is_majority(uint32_t servers, uint32_t voters)
{
    return voters == 0 || 2 * __builtin_popcount(servers & voters) > __builtin_popcount(voters);
}

/* Returns true if a log is on the disks of a quorum of the leader's configuration, or if disks may
 * have lost it since they acknowledged it. */
static bool is_durable(const struct cluster *cluster, const struct summary *leader, uint32_t log)
{
    uint32_t holders = 0;
    if (scenario.budgets[INPUT_DAMAGE] + scenario.budgets[INPUT_LOSE] > 0) return true;
    for (unsigned n = 0; n < scenario.server_count; n++)
        holders |= (uint32_t)log_begins_with(summary_of(cluster, n)->durable, log) << n;
    return is_majority(holders, leader->voters) && is_majority(holders, leader->outgoing);
}

/* Checks the cluster after one server has changed, and updates the history. */
static uint32_t check(struct cluster *cluster, unsigned server, const struct summary *before)
{
    const struct summary *now = summary_of(cluster, server);
    if (memcmp(now, before, offsetof(struct summary, members)) == 0) return 0;
    struct history history = *(const struct history *)value_of(cluster->history);
    if (now->role == RAFT_LEADER) {
        uint8_t *leader = &history.leaders[now->term];
        const bool led = before->role == RAFT_LEADER && before->term == now->term;
        if (*leader != 0 && !led)
            return problem_of("Election Safety: n%u and n%u were both elected in term %u", *leader,
                              server + 1, now->term);
        *leader = (uint8_t)(server + 1);
        if (led && !log_begins_with(now->log, before->log))
            return problem_of("Leader Append-Only: n%u has removed entries while it leads",
                              server + 1);
    }
    if (now->committed != history.committed && log_begins_with(now->committed, history.committed)) {
        /* One move can change the configuration before or after it commits. */
        if (!is_durable(cluster, before, now->committed) &&
            !is_durable(cluster, now, now->committed))
            return problem_of(
                "Durability: n%u commits an entry that is not on the disks of a quorum",
                server + 1);
        for (raft_index index = log_last(history.committed)->index;
             index < log_last(now->committed)->index;)
            history.commit_terms[++index] = (uint8_t)now->term;
        history.committed = now->committed;
    }
    if (!log_begins_with(history.committed, now->committed) ||
        !log_begins_with(history.committed, now->applied))
        return problem_of(
            "State Machine Safety: n%u commits or applies an entry where another one was committed",
            server + 1);
    if (memcmp(&history, value_of(cluster->history), sizeof history) != 0)
        cluster->history = intern(&history, sizeof history);
    const uint32_t problem = now->log != before->log ? check_log_matching(cluster, server) : 0;
    return problem != 0 ? problem : check_leader_completeness(cluster, &history);
}

/* ---- making a move ---- */

static struct outcome step_one(struct cluster *cluster, struct server *live, struct move move)
{
    const struct summary *before = summary_of(cluster, move.server);
    struct outcome outcome = cached_step(cluster->servers[move.server], move);
    if (live && (outcome.server != 0 || outcome.problem != 0)) {
        const struct outcome real = server_step(&live[move.server], move);
        if (real.problem != 0) return real;
        if (memcmp(&real, &outcome, sizeof real) != 0)
            return (struct outcome){
                .problem =
                    problem_of("Unsaved Field: n%u behaves differently after it was saved and "
                               "loaded, so the core reads a field that codec.c does not save",
                               move.server + 1)};
    }
    if (outcome.server == 0) return outcome;
    cluster->servers[move.server] = outcome.server;
    outcome.problem = check(cluster, move.server, before);
    return outcome;
}

struct outcome cluster_step(struct cluster *cluster, struct server *live, struct move move)
{
    struct outcome outcome = step_one(cluster, live, move);
    const bool all_pause = scenario.leases && move.kind == INPUT_PAUSE;
    while (all_pause && outcome.problem == 0 && ++move.server < scenario.server_count)
        outcome = step_one(cluster, live, move);
    return outcome;
}
