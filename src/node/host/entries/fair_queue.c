/*
 * Chooses the commands for the next proposal while backpressure (backlog.c) holds others back.
 *
 * Each kind of client has a lane: the app itself, tokens, users, and anonymous addresses. The lane
 * whose commands have lately taken the least time goes first. Cheap commands, such as the renewals
 * of leases, therefore overtake a flood in another lane, however many clients take part in it. No
 * lane can abuse this, because it loses its place by using it. Within a lane, clients take turns,
 * and the commands of one client keep their order.
 *
 * A command cannot overtake entries that are already in the log, and the apply windows do not keep
 * those few: cheap commands widen the windows, and expensive ones could then fill them. So users
 * and addresses, whom the operator does not control, also have a window and a burst limit for each
 * of their two lanes, which depend only on the commands of that lane.
 */
#include "node/host/entries/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* The pause after sorting, for each command in the queue. Sorting takes about a tenth of that. */
#define SORT_PAUSE_US 4
/* The commands of unknown cost that a public lane may have in the backlog. */
#define LANE_BURST_MIN 4

static enum lane_id lane_of(uint64_t client)
{
    if (client & CLIENT_TOKEN) return LANE_TOKENS;
    if (client & CLIENT_USER) return LANE_USERS;
    return client & CLIENT_ADDRESS ? LANE_ADDRESSES : LANE_APP;
}

/* ---- what each lane has used ---- */

/* Halves the figures of the lanes for each election timeout that has passed. */
static void decay(struct host *host)
{
    struct fair_queue *queue = &host->batch->queue;
    const uint64_t period = host->now_us / timeouts_us(host, 1);
    if (period == queue->period) return;
    const uint64_t halvings = period - queue->period < 63 ? period - queue->period : 63;
    queue->period = period;
    for (struct lane *lane = queue->lanes; lane < queue->lanes + LANES; lane++) {
        lane->recent.us >>= halvings;
        lane->recent.entries >>= halvings;
        lane->burst_extra >>= halvings;
    }
}

/* The entries of an earlier term may have been replaced. */
static void forget_old_term(struct host *host)
{
    struct fair_queue *queue = &host->batch->queue;
    if (queue->term == host->term) return;
    queue->term = host->term;
    queue->first = queue->end = 0;
    for (struct lane *lane = queue->lanes; lane < queue->lanes + LANES; lane++)
        lane->backlog = 0;
}

/* The lane is recorded apart from the waiter, which a client can end before its entry is run. */
void fair_queue_on_proposed(struct host *host, const struct waiter *waiter, raft_index index)
{
    struct fair_queue *queue = &host->batch->queue;
    if (queue->first > queue->end / 2) {
        queue->end -= queue->first;
        memmove(queue->proposed, queue->proposed + queue->first,
                queue->end * sizeof *queue->proposed);
        queue->first = 0;
    }
    queue->proposed =
        memory_grow(queue->proposed, queue->end, &queue->capacity, sizeof *queue->proposed);
    queue->proposed[queue->end++] = (struct lane_entry){index, lane_of(waiter->client)};
    queue->lanes[lane_of(waiter->client)].backlog++;
}

void fair_queue_on_applied(struct host *host, uint64_t took_us)
{
    struct fair_queue *queue = &host->batch->queue;
    for (; queue->first < queue->end; queue->first++) {
        const struct lane_entry *entry = &queue->proposed[queue->first];
        if (entry->index > host->replica.applied) return;
        struct lane *lane = &queue->lanes[entry->lane];
        assert(lane->backlog > 0);
        lane->recent.us += took_us > 0 ? took_us : 1;
        lane->recent.entries++;
        lane->backlog--;
        lane->burst_extra += lane->is_limited;
        queue->is_blocked = false;
    }
}

/* ---- how many commands each lane gets ---- */

/* Returns how many of its `waiting` commands a lane may add to the backlog. */
static size_t lane_allows(struct host *host, enum lane_id id, size_t waiting)
{
    struct lane *lane = &host->batch->queue.lanes[id];
    if (id == LANE_APP || id == LANE_TOKENS || waiting == 0) return waiting;
    const uint64_t window = backlog_window(host, &lane->recent),
                   burst = LANE_BURST_MIN + lane->burst_extra, wanted = lane->backlog + waiting;
    if (wanted > window && lane->backlog >= window) host->batch->throttled_us = host->now_us;
    lane->is_limited = wanted > burst && burst < window;
    const uint64_t limit = lane->is_limited && backlog_limits_bursts(host) ? burst : window;
    if (wanted <= limit) return waiting;
    return limit > lane->backlog ? (size_t)(limit - lane->backlog) : 0;
}

/* Lists the lanes by the time that they have lately used, the least first. */
static void rank_lanes(const struct lane *lanes, enum lane_id order[LANES])
{
    for (enum lane_id id = 0; id < LANES; id++) {
        size_t at = id;
        for (; at > 0 && lanes[order[at - 1]].recent.us > lanes[id].recent.us; at--)
            order[at] = order[at - 1];
        order[at] = id;
    }
}

/* ---- which commands of a lane go first ---- */

struct place {
    uint64_t major, minor; /* the keys to sort by */
    struct waiter *waiter;
};

static int compare_places(const void *one, const void *other)
{
    const struct place *a = one, *b = other;
    if (a->major != b->major) return a->major < b->major ? -1 : 1;
    return (a->minor > b->minor) - (a->minor < b->minor);
}

/* Returns a number that is unique to the client. It is lowest in its lane for the client after the
 * one that was served last. */
static uint64_t turn_of(const struct fair_queue *queue, uint64_t client)
{
    const enum lane_id id = lane_of(client);
    return (client - queue->lanes[id].last_client - 1) << 2 | id;
}

/* Sorts the queue into rounds with one command of each client. */
static void sort_into_rounds(struct host *host)
{
    const struct waiter_list *commands = &host->waiters.lists[WAITER_COMMAND];
    struct place *places = memory_alloc(commands->count * sizeof *places);
    size_t count = 0;
    for (struct waiter *waiter = commands->first; waiter != NULL; waiter = waiter->next, count++)
        places[count] = (struct place){turn_of(&host->batch->queue, waiter->client), count, waiter};
    qsort(places, count, sizeof *places, compare_places);
    for (size_t i = 0; i < count; i++) {
        const uint64_t client = places[i].major;
        places[i].major = i > 0 && places[i - 1].minor == client ? places[i - 1].major + 1 : 0;
        places[i].minor = client;
    }
    qsort(places, count, sizeof *places, compare_places);
    for (size_t i = 0; i < count; i++)
        waiter_move(&host->waiters, places[i].waiter, WAITER_COMMAND);
    memory_free(places);
    host->batch->queue.sort_us = host->now_us + count * SORT_PAUSE_US;
}

/* A command that has waited for three quarters of its timeout is rejected. Otherwise a long queue
 * would release only commands that are about to time out with an unknown outcome. */
static bool is_late(const struct host *host, const struct waiter *waiter)
{
    return host->now_us + (waiter->deadline_us - waiter->arrived_us) / 4 > waiter->deadline_us;
}

/* Moves `count` of a lane's `waiting` commands behind the command `last`, or to the front if that
 * is null. Returns the last command that it has moved. */
static struct waiter *take(struct host *host, enum lane_id id, size_t count, size_t waiting,
                           struct waiter *last)
{
    struct waiter *next = last != NULL ? last->next : host->waiters.lists[WAITER_COMMAND].first;
    while (count > 0) {
        struct waiter *waiter = next;
        next = waiter->next;
        if (lane_of(waiter->client) != id) continue;
        if (waiting-- > count && is_late(host, waiter) && !waiter->uncertain) {
            answer_later(host, waiter, ERROR_OVERLOADED, THROTTLED_TOO_LONG);
        } else {
            host->batch->queue.lanes[id].last_client = waiter->client;
            waiter_place_after(waiter, last);
            last = waiter;
            count--;
        }
    }
    return last;
}

size_t fair_queue_choose(struct host *host, size_t count_max)
{
    struct fair_queue *queue = &host->batch->queue;
    const struct waiter_list *commands = &host->waiters.lists[WAITER_COMMAND];
    size_t waiting[LANES] = {0}, counts[LANES], count = 0;
    enum lane_id order[LANES] = {0};

    forget_old_term(host);
    decay(host);
    for (const struct waiter *waiter = commands->first; waiter != NULL; waiter = waiter->next)
        waiting[lane_of(waiter->client)]++;

    rank_lanes(queue->lanes, order);
    for (size_t i = 0; i < LANES; i++) {
        const size_t allowed = lane_allows(host, order[i], waiting[order[i]]);
        counts[i] = allowed < count_max - count ? allowed : count_max - count;
        count += counts[i];
    }
    queue->is_blocked = count == 0;
    if (count == 0 || count == commands->count) return count;

    if (host->now_us >= queue->sort_us) sort_into_rounds(host);
    struct waiter *last = NULL;
    for (size_t i = 0; i < LANES; i++)
        last = take(host, order[i], counts[i], waiting[order[i]], last);
    return count;
}
