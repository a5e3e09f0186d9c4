/* See ranking.h. */
#include "node/server/ranking.h"

#include "base/memory.h"
#include "node/server/connections.h"

#include <assert.h>

/* ---- the heap of one rank ---- */

static bool is_before(const struct connection *a, const struct connection *b)
{
    if (a->ranked.active_ms != b->ranked.active_ms)
        return a->ranked.active_ms < b->ranked.active_ms;
    return a->ranked.arrival < b->ranked.arrival;
}

static void put(struct rank *rank, size_t index, struct connection *connection)
{
    rank->heap[index] = connection;
    connection->ranked.index = index;
}

/* Fills the gap at `index` with the connection, and restores the order of the heap. */
static void settle(struct rank *rank, size_t index, struct connection *connection)
{
    for (; index > 0 && is_before(connection, rank->heap[(index - 1) / 2]); index = (index - 1) / 2)
        put(rank, index, rank->heap[(index - 1) / 2]);

    for (size_t child; (child = 2 * index + 1) < rank->count; index = child) {
        if (child + 1 < rank->count && is_before(rank->heap[child + 1], rank->heap[child])) child++;
        if (!is_before(rank->heap[child], connection)) break;
        put(rank, index, rank->heap[child]);
    }
    put(rank, index, connection);
}

static void move(struct connection *connection, struct rank *to)
{
    struct rank *from = connection->ranked.rank;
    if (from != NULL) {
        assert(from->heap[connection->ranked.index] == connection);
        struct connection *last = from->heap[--from->count];
        if (last != connection) settle(from, connection->ranked.index, last);
    }

    connection->ranked.rank = to;
    if (to == NULL) return;
    connection->ranked.role = connection->principal.access.role;
    connection->ranked.active_ms = net_stream_active_ms(connection->stream);
    to->heap = memory_grow(to->heap, to->count, &to->capacity, sizeof(struct connection *));
    settle(to, to->count++, connection);
}

/* ---- all ranks ---- */

static struct rank *rank_of(const struct connection *connection)
{
    const struct principal *principal = &connection->principal;
    if (connection->stream == NULL || connection->reserved || principal->local) return NULL;
    const enum activity activity = connection->type->is_busy(connection) ? ACTIVITY_BUSY
                                   : connection->client != 0             ? ACTIVITY_IDLE_COUNTED
                                                                         : ACTIVITY_IDLE;
    assert(principal->access.role < ROLE_INTERNAL);
    return &connection->server->connections.ranking
                .ranks[principal->is_public][principal->access.role][activity];
}

void ranking_update(struct connection *connection)
{
    struct rank *rank = rank_of(connection);
    if (rank != connection->ranked.rank) move(connection, rank);
}

/* Moves connections until the root of the rank is up to date. Returns true if one of them has
 * changed its rank. */
static bool correct_root(struct rank *rank)
{
    bool changed = false;
    while (rank->count > 0) {
        struct connection *root = rank->heap[0];
        struct rank *actual = rank_of(root);
        if (actual == rank && root->ranked.active_ms == net_stream_active_ms(root->stream)) break;
        changed |= actual != rank;
        move(root, actual);
    }
    return changed;
}

struct connection *ranking_first(struct ranking *ranking, struct rank_range range)
{
    struct connection *first = NULL;
    bool changed = false;
    for (int is_public = !range.other_ports; is_public <= range.public_port; is_public++) {
        for (enum role role = range.role_min; role <= range.role_max; role++) {
            for (enum activity at = range.activity_min; at <= range.activity_max; at++) {
                struct rank *rank = &ranking->ranks[is_public][role][at];
                changed |= correct_root(rank);
                if (rank->count > 0 && (first == NULL || is_before(rank->heap[0], first)))
                    first = rank->heap[0];
            }
        }
    }
    /* A connection may have moved to a rank that was already examined. */
    return changed ? ranking_first(ranking, range) : first;
}

void ranking_deinit(struct ranking *ranking)
{
    for (int is_public = 0; is_public < 2; is_public++) {
        for (enum role role = ROLE_UNSET; role < ROLE_INTERNAL; role++) {
            for (enum activity at = ACTIVITY_IDLE_COUNTED; at < ACTIVITIES; at++) {
                assert(ranking->ranks[is_public][role][at].count == 0);
                memory_free(ranking->ranks[is_public][role][at].heap);
            }
        }
    }
}
