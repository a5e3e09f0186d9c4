/*
 * Turns keep strangers from delaying the event loop, whatever their requests cost. See net.h.
 *
 * While there is little work, nothing waits. In each iteration, the streams that take turns may
 * handle their input for DIRECT_US, and send their output for as long. Further work is queued by
 * the address of its stream. At the end of each iteration the queues are served for QUEUED_US, one
 * address after the other. An address therefore gains nothing by opening more connections.
 *
 * The time is checked between the steps of the work, so each step must be short. A step reads at
 * most TURN_READ_BYTES, or serves one request.
 */
#include "node/net/internal.h"

#include "base/hash.h"
#include "base/memory.h"

#include <string.h>

#define QUEUED_US 5000
#define TURN_US   500 /* for one address */

/* The work that waits for one address. It is freed when its turn leaves it empty. */
struct turn_queue {
    uint64_t address;
    struct deferred_list calls;
    LIST_ENTRY(turn_queue) in_bucket;
    TAILQ_ENTRY(turn_queue) in_order;
};

void turns_init(struct turns *turns)
{
    TAILQ_INIT(&turns->order);
    turns->seed = uv_hrtime(); /* so that nobody can choose addresses for one bucket */
}

/* One IPv6 subscriber has a whole /64. */
void turns_begin(struct net_stream *stream, const struct sockaddr_storage *address)
{
    const struct in6_addr *six = &((const struct sockaddr_in6 *)address)->sin6_addr;
    uint64_t key = 0;
    if (address->ss_family == AF_INET)
        memcpy(&key, &((const struct sockaddr_in *)address)->sin_addr, 4);
    else if (address->ss_family != AF_INET6)
        return;
    else if (IN6_IS_ADDR_V4MAPPED(six))
        memcpy(&key, six->s6_addr + 12, 4);
    else
        memcpy(&key, six->s6_addr, 8);

    stream->turn.address = hash_pair(key, stream->net->turns.seed) | 1;
    stream->turn.takes_turns = true;
}

void net_stream_take_turns(struct net_stream *stream, bool takes_turns)
{
    stream->turn.takes_turns = takes_turns && stream->turn.address != 0;
}

bool net_stream_has_time(const struct net_stream *stream)
{
    if (!stream->turn.takes_turns) return true;
    struct turns *turns = &stream->net->turns;
    const uint64_t now_us = net_now_us();
    if (turns->until_us == 0) turns->until_us = now_us + DIRECT_US;
    return now_us < turns->until_us;
}

static struct turn_queue *queue_of(struct turns *turns, uint64_t address)
{
    struct turn_bucket *bucket = &turns->buckets[(address >> 1) % TURN_BUCKETS];
    struct turn_queue *queue;
    LIST_FOREACH (queue, bucket, in_bucket) {
        if (queue->address == address) return queue;
    }

    queue = memory_zero(1, sizeof *queue);
    queue->address = address;
    TAILQ_INIT(&queue->calls);
    LIST_INSERT_HEAD(bucket, queue, in_bucket);
    TAILQ_INSERT_TAIL(&turns->order, queue, in_order);
    return queue;
}

void net_stream_defer(struct net_stream *stream, struct deferred *deferred)
{
    struct net *net = stream->net;
    if (!stream->turn.takes_turns) {
        net_defer(net, deferred);
    } else if (deferred->list == NULL) {
        deferred->list = &queue_of(&net->turns, stream->turn.address)->calls;
        deferred->iteration = net->counters.iterations;
        TAILQ_INSERT_TAIL(deferred->list, deferred, link);
    }
}

/* Returns the next call of the queue, or null. A call that was queued in this iteration waits for
 * the next one, because it may be waiting for the other work of this one. */
static struct deferred *next_call(const struct net *net, const struct turn_queue *queue)
{
    struct deferred *call = TAILQ_FIRST(&queue->calls);
    return call != NULL && call->iteration != net->counters.iterations ? call : NULL;
}

/* Runs the calls of one address until its turn is over. Returns the current time. */
static uint64_t take_turn(struct net *net, struct turn_queue *queue, uint64_t now_us)
{
    struct deferred *call;
    net->turns.until_us = now_us + TURN_US;
    while (now_us < net->turns.until_us && (call = next_call(net, queue)) != NULL) {
        net_cancel_deferred(call);
        call->run(call->context);
        now_us = net_now_us();
    }
    return now_us;
}

void turns_serve(struct net *net)
{
    struct turns *turns = &net->turns;
    if (TAILQ_EMPTY(&turns->order)) return;

    struct turn_order finished = TAILQ_HEAD_INITIALIZER(finished);
    uint64_t now_us = net_now_us();
    const uint64_t until_us = now_us + QUEUED_US;
    while (now_us < until_us && !TAILQ_EMPTY(&turns->order)) {
        struct turn_queue *queue = TAILQ_FIRST(&turns->order);
        now_us = take_turn(net, queue, now_us);

        TAILQ_REMOVE(&turns->order, queue, in_order);
        if (TAILQ_EMPTY(&queue->calls)) {
            LIST_REMOVE(queue, in_bucket);
            memory_free(queue);
        } else {
            struct turn_order *order = next_call(net, queue) != NULL ? &turns->order : &finished;
            TAILQ_INSERT_TAIL(order, queue, in_order);
        }
    }
    TAILQ_CONCAT(&turns->order, &finished, in_order);
}
