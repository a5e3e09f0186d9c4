/*
 * A breadth-first search, so the first violation has a shortest schedule.
 *
 * The network is a set of messages, and a delivery does not remove its message. So each message
 * arrives any number of times, in any order, or never. When the set exceeds its bound, the search
 * tries every choice of the messages that stay. It never loses a message earlier than that, because
 * a larger set allows all schedules of a smaller one.
 *
 * States are compared by a hash of 64 bits. Among 10^8 states, the chance that any two collide and
 * one is skipped is about 1 in 3,700.
 */
#include "native/explore/explore.h"

#include "base/hash.h"

/* Recovery is checked for each of the first states, and for a sample of the others. */
#define RECOVERY_FIRST  1000
#define RECOVERY_STRIDE 101
#define POOL_MAX        32 /* the messages in flight and those that one move sends */

struct state {
    struct cluster cluster;
    uint32_t messages[NETWORK_MAX]; /* in descending order, and then zeros */
};

struct node {
    struct state state;
    uint32_t parent;
};

struct successor {
    struct state state;
    struct move move;
    uint64_t hash;
};

struct search {
    struct node *nodes; /* in the order of their discovery */
    size_t count, capacity;
    uint64_t *hashes; /* a hash table that is at most three quarters full */
    size_t hash_count;
    struct successor *successors; /* of the node that was expanded last */
    size_t successor_count, successor_capacity;
    struct buffer schedule; /* the moves that trace_back has found so far */
    struct search_result result;
};

/* ---- the set of known states ---- */

static uint64_t hash_of(const struct state *state)
{
    return raft_max(hash_bytes(state, sizeof *state), 1);
}

/* Returns false if the hash was known. */
static bool add_hash(struct search *search, uint64_t hash)
{
    for (size_t at = hash;; at++) {
        uint64_t *slot = &search->hashes[at & (search->hash_count - 1)];
        if (*slot == hash) return false;
        if (*slot != 0) continue;
        *slot = hash;
        return true;
    }
}

static void grow_hashes(struct search *search)
{
    uint64_t *old = search->hashes;
    const size_t old_count = search->hash_count;
    search->hash_count = old ? 2 * old_count : MEMORY_HUGE_PAGE / sizeof *old;
    search->hashes = memory_map(search->hash_count * sizeof *old, true);
    for (size_t i = 0; i < old_count; i++) {
        if (old[i] != 0) add_hash(search, old[i]);
    }
    if (old) memory_unmap(old, old_count * sizeof *old);
}

static void visit(struct search *search, const struct state *state, uint64_t hash, size_t parent)
{
    if (4 * search->count >= 3 * search->hash_count) grow_hashes(search);
    if (!add_hash(search, hash)) return;
    search->nodes =
        memory_grow(search->nodes, search->count, &search->capacity, sizeof *search->nodes);
    search->nodes[search->count++] = (struct node){*state, (uint32_t)parent};
}

/* ---- the successors of a state ---- */

/* Adds a successor for each way to fill the network, from the position `at` on, out of the pool. */
static void choose_messages(struct search *search, struct successor *next, size_t at,
                            const uint32_t *pool, size_t count)
{
    if (at < scenario.messages && count > 0) {
        next->state.messages[at] = *pool;
        choose_messages(search, next, at + 1, pool + 1, count - 1);
        if (at + count > scenario.messages) choose_messages(search, next, at, pool + 1, count - 1);
        return;
    }
    next->hash = hash_of(&next->state);
    __builtin_prefetch(&search->hashes[next->hash & (search->hash_count - 1)]);
    search->successors = memory_grow(search->successors, search->successor_count,
                                     &search->successor_capacity, sizeof *next);
    search->successors[search->successor_count++] = *next;
}

static size_t messages_in(const struct state *state)
{
    size_t count = 0;
    while (count < NETWORK_MAX && state->messages[count] != 0)
        count++;
    return count;
}

/* Inserts a message into a descending array unless it is there, and returns the new length. */
static size_t insert(uint32_t *pool, size_t count, uint32_t message)
{
    size_t at = 0;
    while (at < count && pool[at] > message)
        at++;
    if (at < count && pool[at] == message) return count;
    assert(count < POOL_MAX);
    memmove(pool + at + 1, pool + at, (count - at) * sizeof *pool);
    pool[at] = message;
    return count + 1;
}

static void try_move(struct search *search, const struct state *state, struct move move)
{
    struct search_result *result = &search->result;
    struct successor next = {*state, move, 0};
    struct cluster *cluster = &next.state.cluster;
    const struct outcome outcome = cluster_step(cluster, NULL, move);
    if (outcome.problem != 0 && result->problem == 0) {
        result->problem = outcome.problem;
        buffer_append(&search->schedule, &move, sizeof move);
    }
    if (outcome.server == 0 || !summary_of(cluster, move.server)->is_within_bounds) return;
    uint32_t pool[POOL_MAX];
    const uint32_t *sent = value_of(outcome.sent);
    const size_t before = messages_in(state);
    size_t count = before;
    memcpy(pool, state->messages, sizeof state->messages);
    for (size_t i = 0; i < values[outcome.sent].size / sizeof *sent; i++)
        count = insert(pool, count, sent[i]);
    if (count == before && memcmp(cluster, &state->cluster, sizeof *cluster) == 0) return;
    if (move.kind < INPUT_BUDGETS) cluster->spent += 1u << 2 * move.kind;
    result->kinds |= 1u << move.kind;
    choose_messages(search, &next, 0, pool, count);
}

static void expand(struct search *search, const struct state *state)
{
    struct move moves[MOVES_MAX];
    uint32_t kinds = UINT32_MAX;
    for (unsigned kind = 0; kind < INPUT_BUDGETS; kind++) {
        if (cluster_spent(&state->cluster, kind) == scenario.budgets[kind]) kinds &= ~(1u << kind);
    }
    search->successor_count = 0;
    for (size_t i = 0, count = messages_in(state); i < count; i++)
        try_move(search, state, cluster_delivery(state->messages[i]));
    for (size_t i = 0, count = cluster_moves(&state->cluster, kinds, moves); i < count; i++)
        try_move(search, state, moves[i]);
}

/* ---- the search ---- */

/* Returns the schedule that leads to a node. Nodes do not keep their moves, so this finds them
 * again. */
static uint32_t trace_back(struct search *search, size_t at)
{
    for (; at > 0; at = search->nodes[at].parent) {
        expand(search, &search->nodes[search->nodes[at].parent].state);
        const struct successor *next = search->successors;
        while (next->hash != hash_of(&search->nodes[at].state))
            next++;
        buffer_append(&search->schedule, &next->move, sizeof next->move);
    }
    const uint32_t schedule = intern(search->schedule.data, search->schedule.size);
    buffer_deinit(&search->schedule);
    return schedule;
}

struct search_result search(const struct cluster *start, uint64_t states_max)
{
    struct search search = {0};
    struct search_result *result = &search.result;
    const struct state first = {.cluster = *start};
    /* A failed recovery does not end the search, which may still find a violation whose story has
     * every move. */
    uint32_t unrecovered = 0;
    size_t at = 0, unrecovered_at = 0;
    visit(&search, &first, hash_of(&first), 0);
    for (size_t level_end = 1;
         at < search.count && search.count < states_max && result->problem == 0; at++) {
        if (at == level_end) {
            result->depth++;
            level_end = search.count;
        }
        struct state state = search.nodes[at].state;
        expand(&search, &state);
        for (size_t i = 0; i < search.successor_count; i++)
            visit(&search, &search.successors[i].state, search.successors[i].hash, at);
        if (scenario.rollbacks) continue; /* A recovery may lose committed entries then. */
        if (unrecovered != 0 || (at >= RECOVERY_FIRST && at % RECOVERY_STRIDE != 0)) continue;
        result->recoveries++;
        unrecovered = recovery_check(&state.cluster, NULL);
        unrecovered_at = at;
    }
    result->states = search.count;
    result->is_complete = at == search.count && result->problem == 0;
    const size_t last = result->problem == 0 && unrecovered != 0 ? unrecovered_at : at - 1;
    if (result->problem == 0) result->problem = unrecovered;
    for (size_t i = 0; i < SCHEDULES; i++)
        result->schedules[i] = trace_back(&search, last * (SCHEDULES - i) / SCHEDULES);
    memory_unmap(search.hashes, search.hash_count * sizeof *search.hashes);
    memory_free(search.nodes);
    memory_free(search.successors);
    return *result;
}
