/*
 * The memory that streams hold, and the closing of those that hold much and make no progress. See
 * net.h.
 *
 * A stream is counted again whenever its buffers change. Owners append to the output without a
 * call, so the stream that was last asked for its output is counted when the next one is asked, or
 * when the total is read.
 *
 * A stall is measured on a clock that leaves out most of a long turn, because no client can make
 * progress while the loop does not serve it.
 */
#include "net/internal.h"

#include "base/memory.h"

#include <netinet/tcp.h>
#include <stdlib.h>

#define HOLDER_BYTES 4096         /* a stream that holds less is never closed for its memory */
#define LITTLE_BYTES (256 * 1024) /* see net_reclaim.spared_bytes */
/* a stream makes progress when it has moved its bytes divided by this */
#define PROGRESS_SHARE 32
/* of unsent output in the system, which also counts as a container's memory */
#define SYSTEM_BYTES_MAX (256 * 1024)

/* ---- counting ---- */

static uint64_t stall_clock_ms(const struct net *net)
{
    return (uv_metrics_idle_time(net->loop) / 1000 + net->turn_times.served_us) / 1000;
}

static void restart_stall(struct net_stream *stream)
{
    stream->usage.progress_ms = stall_clock_ms(stream->net);
    stream->usage.moved = 0;
}

static size_t unused_bytes(const struct buffer *buffer)
{
    return buffer->size == 0 ? buffer->capacity : 0;
}

/* Returns the bytes that the stream needs for itself, without those that it shares. */
static size_t own_bytes(const struct net_stream *stream)
{
    size_t input =
        stream->rest.size > stream->usage.charged ? stream->rest.size : stream->usage.charged;
    return input + net_stream_queued(stream) - stream->backlog_shared;
}

void usage_count(struct net_stream *stream)
{
    struct stream_usage *usage = &stream->usage;
    struct net *net = stream->net;
    if (usage->tracking == NET_UNTRACKED) return;
    size_t own = stream->closing ? 0 : own_bytes(stream), counted = own;
    if (!stream->closing)
        counted += unused_bytes(&stream->rest) + unused_bytes(&stream->plain) +
                   unused_bytes(&stream->output) + unused_bytes(&stream->flight);
    net->usage.held += counted - usage->counted;
    usage->counted = counted;
    bool holds = usage->tracking == NET_CLIENT && !stream->closing &&
                 own + stream->backlog_shared >= HOLDER_BYTES;
    if (holds == usage->holds) return;
    usage->holds = holds;
    if (holds) {
        restart_stall(stream);
        LIST_INSERT_HEAD(&net->holders, stream, usage.link);
    } else {
        LIST_REMOVE(stream, usage.link);
    }
}

void usage_moved(struct net_stream *stream, size_t bytes)
{
    if (!stream->usage.holds) return;
    stream->usage.moved += bytes;
    if (stream->usage.moved >= (own_bytes(stream) + stream->backlog_shared) / PROGRESS_SHARE)
        restart_stall(stream);
}

void usage_note_flight(struct net_stream *stream)
{
    size_t left =
        stream->writing ? uv_stream_get_write_queue_size((const uv_stream_t *)&stream->tcp) : 0;
    if (left < stream->usage.flight_left) usage_moved(stream, stream->usage.flight_left - left);
    stream->usage.flight_left = left;
}

void net_stream_track(struct net_stream *stream, enum net_tracking tracking)
{
    stream->usage.tracking = tracking;
    usage_count(stream);
#ifdef TCP_NOTSENT_LOWAT
    if (tracking == NET_CLIENT)
        setsockopt(stream_descriptor(stream), IPPROTO_TCP, TCP_NOTSENT_LOWAT,
                   &(int){SYSTEM_BYTES_MAX}, sizeof(int));
#endif
}

void net_stream_charge(struct net_stream *stream, size_t bytes, bool excused)
{
    struct stream_usage *usage = &stream->usage;
    if (stream->closing) bytes = 0;
    if (usage->excused && !excused && usage->holds && net_stream_queued(stream) == 0)
        restart_stall(stream);
    usage->excused = excused;
    if (bytes == usage->charged) return;
    stream->net->usage.charged += bytes - usage->charged;
    usage->charged = bytes;
    usage_count(stream);
}

struct net_usage net_usage(struct net *net)
{
    if (net->appending != NULL) usage_count(net->appending);
    return net->usage;
}

void net_set_frugal(struct net *net, bool frugal)
{
    net->frugal = frugal;
}

void net_stream_keep_buffers(struct net_stream *stream)
{
    stream->keeps_buffers = true;
}

void net_stream_trim(struct net_stream *stream)
{
    struct buffer *buffers[] = {&stream->rest, &stream->plain, &stream->output, &stream->flight};
    for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++) {
        if (buffers[i]->size == 0) buffer_deinit(buffers[i]);
    }
    usage_count(stream);
}

/* ---- closing stalled streams ---- */

struct candidate {
    struct net_stream *stream;
    size_t bytes;
    uint64_t harm; /* its bytes, times the milliseconds for which it has stalled */
};

static int most_harmful_first(const void *a, const void *b)
{
    uint64_t first = ((const struct candidate *)a)->harm,
             second = ((const struct candidate *)b)->harm;
    return (first < second) - (first > second);
}

/* The result has no harm if the rule spares the stream. */
static struct candidate assess(struct net_stream *stream, const struct net_reclaim *rule,
                               uint64_t now_ms)
{
    usage_note_flight(stream);
    size_t bytes =
        rule->only_charged ? stream->usage.charged : own_bytes(stream) + backlog_share(stream);
    uint64_t stalled_ms = now_ms - stream->usage.progress_ms;
    if (stream->usage.excused && net_stream_queued(stream) == 0) stalled_ms = 0;
    if (stalled_ms < rule->stalled_ms || (rule->only_charged && bytes < HOLDER_BYTES)) bytes = 0;
    return (struct candidate){stream, bytes, bytes * (stalled_ms + 1)};
}

size_t net_reclaim(struct net *net, const struct net_reclaim *rule)
{
    struct candidate *candidates = NULL;
    size_t count = 0, capacity = 0, closed = 0, little_bytes = 0;
    const struct net_usage before = net_usage(net);
    uint64_t now_ms = stall_clock_ms(net);
    struct net_stream *stream;
    LIST_FOREACH (stream, &net->holders, usage.link) {
        candidates = memory_grow(candidates, count, &capacity, sizeof *candidates);
        candidates[count] = assess(stream, rule, now_ms);
        if (candidates[count].bytes <= LITTLE_BYTES) little_bytes += candidates[count].bytes;
        count += candidates[count].harm > 0;
    }
    if (count > 0) qsort(candidates, count, sizeof *candidates, most_harmful_first);
    for (size_t i = 0; i < count; i++) {
        const struct net_usage now = net_usage(net);
        if (rule->only_charged ? now.charged + rule->bytes <= before.charged
                               : now.held + rule->bytes <= before.held)
            break;
        if (candidates[i].bytes <= LITTLE_BYTES && little_bytes <= rule->spared_bytes) continue;
        if (candidates[i].stream->closing) continue; /* its memory lasts until the loop goes on */
        stream_fail(candidates[i].stream, "it held memory and made no progress");
        closed++;
    }
    memory_free(candidates);
    return closed;
}
