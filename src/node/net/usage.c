/*
 * Counts the memory that streams hold, and closes the streams of clients that hold too much of it.
 * See net.h.
 *
 * A stream is counted again whenever its buffers change. Owners append to the output without a
 * call, so the stream that was last asked for its output is counted when the next one is asked, or
 * when the total is read.
 *
 * The memory of a socket in the kernel is measured after every NET_HOLDER_BYTES of output, and then
 * periodically until it is free. A small socket buffer would bound it too, but would also bound the
 * throughput of a link with latency.
 *
 * A stream has stalled if it waits for the other side to read or to send, and has not moved a
 * PROGRESS_SHARE-th of its bytes for some time. So a client cannot keep a large buffer alive by
 * sending a byte now and then.
 */
#include "node/net/internal.h"

#include <linux/sock_diag.h>
#include <netinet/tcp.h>

#define PROGRESS_SHARE   32
#define UNUSED_BYTES_MAX (64 * 1024)
/* Limits the unsent output in the kernel, which also counts as the memory of a container. */
#define SYSTEM_BYTES_MAX (256 * 1024)

/* ---- counting ---- */

void usage_restart_stall(struct net_stream *stream)
{
    stream->usage.progress_ms = net_loop_ms(stream->net);
    stream->usage.moved = 0;
}

/* The end of a large buffer takes no memory until it is written for the first time. */
static size_t unused_bytes(const struct buffer *buffer)
{
    const size_t unused = buffer->capacity - buffer->size;
    return buffer->size == 0 || unused < UNUSED_BYTES_MAX ? unused : UNUSED_BYTES_MAX;
}

/* Returns the bytes that the stream needs, including the whole of its shared output. */
static size_t needed_bytes(const struct net_stream *stream)
{
    return stream->rest.size + stream->turn.unread.size + stream->usage.charged +
           net_stream_queued(stream) + stream->usage.kernel_output + stream->usage.kernel_input +
           (stream->tls != NULL ? tls_held_bytes(stream->tls) : 0);
}

void usage_count(struct net_stream *stream)
{
    struct stream_usage *usage = &stream->usage;
    struct net *net = stream->net;
    if (usage->tracking == NET_UNTRACKED && usage->counted == 0) return;

    size_t needed = needed_bytes(stream);
    size_t counted = needed - stream->backlog_shared + unused_bytes(&stream->rest) +
                     unused_bytes(&stream->plain) + unused_bytes(&stream->output) +
                     unused_bytes(&stream->flight) + stream->flight_start;
    if (stream->closing || usage->tracking == NET_UNTRACKED) needed = counted = 0;
    net->held_bytes += counted - usage->counted;
    usage->counted = counted;

    /* Strangers must not be able to have the handshakes of nodes and tools closed. */
    bool is_holder = usage->tracking == NET_CLIENT && needed >= NET_HOLDER_BYTES &&
                     (stream->tls == NULL || !tls_is_proving_key(stream->tls));
    if (is_holder == usage->is_holder) return;
    usage->is_holder = is_holder;
    if (is_holder) {
        usage_restart_stall(stream);
        LIST_INSERT_HEAD(&net->holders, stream, usage.link);
    } else {
        LIST_REMOVE(stream, usage.link);
    }
}

void usage_moved(struct net_stream *stream, size_t bytes)
{
    if (!stream->usage.is_holder) return;
    stream->usage.moved += bytes;
    if (stream->usage.moved >= needed_bytes(stream) / PROGRESS_SHARE) usage_restart_stall(stream);
}

void net_stream_track(struct net_stream *stream, enum net_tracking tracking)
{
    stream->usage.tracking = tracking;
    usage_count(stream);
}

void net_stream_limit_unsent(struct net_stream *stream)
{
    setsockopt(stream_descriptor(stream), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){SYSTEM_BYTES_MAX},
               sizeof(int));
}

void net_stream_charge(struct net_stream *stream, int64_t bytes)
{
    if (stream == NULL || bytes == 0) return;
    stream->usage.charged += (size_t)bytes;
    usage_count(stream);
}

void net_stream_await_input(struct net_stream *stream, bool awaits)
{
    if (awaits && !stream->usage.awaits_input && stream->usage.is_holder)
        usage_restart_stall(stream);
    stream->usage.awaits_input = awaits;
}

void net_stream_set_account(struct net_stream *stream, uint64_t account)
{
    stream->usage.account = account;
}

size_t net_held_bytes(struct net *net)
{
    if (net->appending != NULL) usage_count(net->appending);
    return net->held_bytes;
}

size_t net_account_bytes(const struct net *net, uint64_t account)
{
    size_t bytes = 0;
    const struct net_stream *stream;
    LIST_FOREACH (stream, &net->holders, usage.link) {
        if (stream->usage.account == account) bytes += needed_bytes(stream);
    }
    return bytes;
}

/* ---- memory in the kernel ---- */

static size_t unless_small(size_t bytes)
{
    return bytes < NET_HOLDER_BYTES ? 0 : bytes;
}

static bool is_reading(const struct net_stream *stream)
{
    return stream->reading && !stream->turn.is_held;
}

void usage_measure_kernel(struct net_stream *stream)
{
    struct stream_usage *usage = &stream->usage;
    uint32_t memory[SK_MEMINFO_VARS] = {0};
    if (usage->counts_kernel)
        (void)getsockopt(stream_descriptor(stream), SOL_SOCKET, SO_MEMINFO, memory,
                         &(socklen_t){sizeof memory});

    const size_t output = unless_small(memory[SK_MEMINFO_WMEM_QUEUED]);
    if (output < usage->kernel_output) usage_moved(stream, usage->kernel_output - output);
    if (output > 0 && usage->kernel_output == 0) usage_restart_stall(stream);
    usage->kernel_output = output;
    usage->kernel_input = is_reading(stream) ? 0 : unless_small(memory[SK_MEMINFO_RMEM_ALLOC]);
    usage->unmeasured = 0;
    usage_count(stream);
}

void usage_wrote(struct net_stream *stream, size_t bytes)
{
    struct stream_usage *usage = &stream->usage;
    if (usage->counts_kernel && (usage->unmeasured += bytes) >= NET_HOLDER_BYTES)
        usage_measure_kernel(stream);
}

bool usage_has_kernel_output(struct net_stream *stream)
{
    if (stream->usage.kernel_output > 0) usage_measure_kernel(stream);
    return stream->usage.kernel_output > 0;
}

void net_stream_count_kernel(struct net_stream *stream, bool counts)
{
    stream->usage.counts_kernel = counts;
}

bool net_measure_kernel(struct net *net)
{
    bool any = false;
    for (struct net_stream *stream = LIST_FIRST(&net->holders), *next; stream != NULL;
         stream = next) {
        const struct stream_usage *usage = &stream->usage;
        next = LIST_NEXT(stream, usage.link);
        if (usage->kernel_output + usage->kernel_input == 0 &&
            (is_reading(stream) || !usage->counts_kernel))
            continue;
        usage_measure_kernel(stream);
        any = true;
    }
    return any;
}

void net_stream_discard(struct net_stream *stream)
{
    if (stream == NULL || stream->closing || !usage_has_kernel_output(stream)) return;
    setsockopt(stream_descriptor(stream), SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1},
               sizeof(struct linger));
}

/* ---- freeing memory ---- */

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

/* libuv reports only the end of a write, so the progress of a long one is looked up here. */
static bool has_stalled(struct net_stream *stream, uint64_t stalled_ms)
{
    struct stream_usage *usage = &stream->usage;
    size_t left = uv_stream_get_write_queue_size((const uv_stream_t *)&stream->tcp);
    if (left < usage->flight_left) usage_moved(stream, usage->flight_left - left);
    usage->flight_left = left;
    const bool awaits_input = usage->awaits_input && stream->turn.unread.size == 0;
    return (stream->writing || usage->kernel_output > 0 || awaits_input) &&
           net_loop_ms(stream->net) - usage->progress_ms >= stalled_ms;
}

/* Streams are collected before they are closed, because a `closed` event may change the list of
 * holders. */
LIST_HEAD(chosen, net_stream);

static void choose(struct chosen *chosen, struct net_stream *stream)
{
    LIST_REMOVE(stream, usage.link);
    LIST_INSERT_HEAD(chosen, stream, usage.link);
}

static size_t close_chosen(struct chosen *chosen)
{
    size_t closed = 0;
    for (; !LIST_EMPTY(chosen); closed++)
        stream_fail(LIST_FIRST(chosen), "it held memory that other clients need");
    return closed;
}

size_t net_reclaim(struct net *net, uint64_t stalled_ms, size_t bytes_max)
{
    struct chosen chosen = {NULL};
    for (struct net_stream *stream = LIST_FIRST(&net->holders), *next; stream != NULL;
         stream = next) {
        next = LIST_NEXT(stream, usage.link);
        size_t bytes = needed_bytes(stream) - stream->backlog_shared + shared_backlog_share(stream);
        if (bytes > bytes_max || has_stalled(stream, stalled_ms)) choose(&chosen, stream);
    }
    return close_chosen(&chosen);
}

/* The list of holders begins with the newest one. */
size_t net_reclaim_handshakes(struct net *net, size_t bytes_max)
{
    struct chosen chosen = {NULL};
    size_t bytes = 0;
    for (struct net_stream *stream = LIST_FIRST(&net->holders), *next; stream != NULL;
         stream = next) {
        next = LIST_NEXT(stream, usage.link);
        if (stream->tls == NULL || !tls_awaits_handshake(stream->tls)) continue;
        if (bytes > bytes_max) choose(&chosen, stream);
        bytes += needed_bytes(stream);
    }
    return close_chosen(&chosen);
}
