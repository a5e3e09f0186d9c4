/*
 * Streams: buffered input and output on a socket, with one write call per event loop iteration.
 *
 * A stream without unconsumed input reads into the loop's scratch memory, and shows that memory to
 * its owner. Only the bytes that the owner does not consume are copied to `rest`. Idle connections
 * therefore hold no input memory, and complete messages are never copied.
 *
 * Owners append to `output`, which streams_flush writes at the end of the iteration. If the kernel
 * does not accept all of it, the buffer becomes `flight`, which libuv sends when it can. Meanwhile
 * `output` collects new data.
 */
#include "node/net/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <netinet/tcp.h>
#include <poll.h>

#define KEEP_CAPACITY_MAX (64 * 1024) /* larger buffers are freed when they are empty */
#define READ_MORE         (64 * 1024)
#define KEEPALIVE_SECONDS 60
#define LINGER_MS         2000
#define FINISH_MS_MAX     30000

/* ---- properties and closing ---- */

uint64_t net_stream_active_ms(const struct net_stream *stream)
{
    return stream->active_ms;
}

const struct credential *net_stream_credential(const struct net_stream *stream)
{
    return stream->tls != NULL ? tls_credential(stream->tls) : NULL;
}

const struct tls *net_stream_tls(const struct net_stream *stream)
{
    return stream->tls;
}

bool net_stream_tls_failed(const struct net_stream *stream)
{
    return stream->tls_failed;
}

const char *net_stream_name(const struct net_stream *stream)
{
    return stream->name;
}

int stream_descriptor(const struct net_stream *stream)
{
    uv_os_fd_t descriptor = -1;
    (void)uv_fileno((const uv_handle_t *)&stream->tcp, &descriptor);
    return descriptor;
}

bool net_stream_is_unacknowledged(const struct net_stream *stream, uint64_t ms)
{
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    (void)getsockopt(stream_descriptor(stream), IPPROTO_TCP, TCP_INFO, &info, &size);
    /* After an idle time the last acknowledgement is old, so one lost packet must not count. */
    return info.tcpi_retransmits > 1 && info.tcpi_last_ack_recv >= ms;
}

/* Makes the stream fail if its data is not acknowledged, or not read, for `ms`. */
static void set_ack_timeout(struct net_stream *stream, unsigned ms)
{
    setsockopt(stream_descriptor(stream), IPPROTO_TCP, TCP_USER_TIMEOUT, &ms, sizeof ms);
}

static void dirty_remove(struct net_stream *stream)
{
    if (stream->dirty) TAILQ_REMOVE(&stream->net->dirty, stream, in_dirty);
    stream->dirty = false;
}

/* A finishing stream stays open, and so is counted, while its output is in the kernel. The end of
 * the process does not wait for that. */
static bool is_delivered(struct net_stream *stream)
{
    return uv_is_closing((uv_handle_t *)&stream->net->prepare) || !usage_has_kernel_output(stream);
}

static void linger_ends(uv_timer_t *timer)
{
    if (is_delivered(timer->data)) net_stream_close(timer->data);
}

static void linger(uv_shutdown_t *shutdown, int status)
{
    struct net_stream *stream = shutdown->data;
    if (stream->closing) return;
    if (status != 0) {
        net_stream_close(stream);
        return;
    }
    stream->linger = memory_alloc(sizeof *stream->linger);
    uv_timer_init(stream->net->loop, stream->linger);
    stream->linger->data = stream;
    uv_timer_start(stream->linger, linger_ends, LINGER_MS, LINGER_MS);
}

static void stream_free(uv_handle_t *handle)
{
    struct net_stream *stream = handle->data;
    stream->net->counters.streams--;
    tls_free(stream->tls);
    buffer_deinit(&stream->rest);
    buffer_deinit(&stream->plain);
    buffer_deinit(&stream->output);
    buffer_deinit(&stream->flight);
    buffer_deinit(&stream->turn.unread);
    memory_free(stream);
}

void net_stream_close(struct net_stream *stream)
{
    if (stream == NULL || stream->closing) return;
    stream->closing = true;
    dirty_remove(stream);
    net_cancel_deferred(&stream->turn.input);
    net_cancel_deferred(&stream->turn.output);
    shared_backlog_clear(stream);
    usage_count(stream);
    if (stream->net->appending == stream) stream->net->appending = NULL;
    if (stream->finishing) TAILQ_REMOVE(&stream->net->finishing, stream, in_finishing);
    if (stream->linger != NULL) {
        stream->linger->data = stream->linger;
        uv_close((uv_handle_t *)stream->linger, net_free_data);
    }
    uv_close((uv_handle_t *)&stream->tcp, stream_free);
}

void net_shed(struct net *net)
{
    net_stream_discard(TAILQ_FIRST(&net->finishing));
    net_stream_close(TAILQ_FIRST(&net->finishing));
}

/* A finishing stream has no owner, so it drops its input. */
static void ignore_received(void *context)
{
    struct net_stream *stream = context;
    net_stream_consume(stream, net_stream_input(stream).size);
}
/* The other side may still be reading. If output remains, all_sent closes the stream later. */
static void close_if_sent(void *context)
{
    struct net_stream *stream = context;
    if (stream->lingering && is_delivered(stream)) net_stream_close(stream);
}

static void ignore_closed(void *context, const char *why)
{
    (void)context, (void)why;
}
static const struct net_stream_events finishing_events = {
    .received = ignore_received,
    .ended = close_if_sent,
    .closed = ignore_closed,
};

void net_stream_finish(struct net_stream *stream)
{
    if (stream->closing || stream->finishing) return;
    stream->finishing = true;
    TAILQ_INSERT_TAIL(&stream->net->finishing, stream, in_finishing);
    net_stream_bind(stream, &finishing_events, stream);
    net_stream_consume(stream, net_stream_input(stream).size);
    stream->usage.charged = 0;
    stream->usage.awaits_input = false;
    set_ack_timeout(stream, FINISH_MS_MAX);
    net_stream_resume(stream);
    net_stream_output(stream);
}

/*
 * Closing a socket with unread input makes the system send a reset, which can overtake the last
 * response: a client that is still sending a request that is too large would never read why it was
 * rejected. So the stream shuts down its sending side, and keeps reading for a moment.
 */
static void all_sent(struct net_stream *stream)
{
    if ((stream->ended || stream->lingering) && is_delivered(stream)) {
        net_stream_close(stream);
        return;
    }
    if (stream->lingering) return;
    stream->lingering = true;
    if (uv_shutdown(&stream->shutdown, (uv_stream_t *)&stream->tcp, linger) != 0)
        net_stream_close(stream);
}

void stream_fail(struct net_stream *stream, const char *why)
{
    assert(!stream->closing);
    const struct net_stream_events *events = stream->events;
    net_stream_discard(stream);
    net_stream_close(stream);
    events->closed(stream->context, why);
}

static void trim(const struct net_stream *stream, struct buffer *buffer)
{
    if (buffer->capacity > KEEP_CAPACITY_MAX && !stream->keeps_buffers)
        buffer_deinit(buffer);
    else
        buffer_clear(buffer);
}

/* ---- input ---- */

struct slice net_stream_input(const struct net_stream *stream)
{
    if (stream->fresh.data != NULL || stream->rest.size == 0) return stream->fresh;
    return buffer_from(&stream->rest, stream->rest_start);
}

/* A client must not keep the memory of a large request by sending the first byte of another. */
static void shrink_rest(struct net_stream *stream)
{
    struct slice left = net_stream_input(stream);
    if (stream->rest.capacity <= NET_SCRATCH_SIZE || left.size > stream->rest.capacity / 8) return;
    struct buffer smaller = {0};
    buffer_append_slice(&smaller, left);
    buffer_deinit(&stream->rest);
    stream->rest = smaller;
    stream->rest_start = 0;
    usage_count(stream);
}

void net_stream_consume(struct net_stream *stream, size_t size)
{
    assert(size <= net_stream_input(stream).size);
    if (stream->fresh.data != NULL) {
        stream->fresh.data += size;
        stream->fresh.size -= size;
    } else if ((stream->rest_start += size) == stream->rest.size) {
        stream->rest_start = 0;
        trim(stream, &stream->rest);
        usage_count(stream);
    } else if (size > 0 && stream->usage.tracking == NET_CLIENT) {
        shrink_rest(stream);
    }
}

void net_stream_pause(struct net_stream *stream)
{
    if (!stream->reading || stream->closing) return;
    stream->reading = false;
    uv_read_stop((uv_stream_t *)&stream->tcp);
}

static void compact_rest(struct net_stream *stream)
{
    if (stream->rest_start == 0) return;
    buffer_consume(&stream->rest, stream->rest_start);
    stream->rest_start = 0;
}

static bool input_waits(const struct net_stream *stream)
{
    return stream->turn.input.list != NULL;
}

/* Returns true if input is read directly behind the unconsumed input, which saves a copy. */
static bool reads_into_rest(const struct net_stream *stream)
{
    return stream->rest.size > 0 && stream->tls == NULL && !stream->turn.takes_turns &&
           !input_waits(stream);
}

static void alloc_input(uv_handle_t *handle, size_t suggested, uv_buf_t *memory)
{
    (void)suggested;
    struct net_stream *stream = handle->data;
    if (reads_into_rest(stream)) {
        compact_rest(stream);
        buffer_reserve(&stream->rest, READ_MORE);
        memory->base = (char *)stream->rest.data + stream->rest.size;
        memory->len = stream->rest.capacity - stream->rest.size;
    } else {
        const bool is_limited = stream->turn.takes_turns || input_waits(stream);
        memory->base = (char *)stream->net->scratch;
        memory->len = is_limited ? TURN_READ_BYTES - stream->turn.unread.size : NET_SCRATCH_SIZE;
    }
}

/* Copies the input that the owner left in the scratch memory. */
static void keep_rest(struct net_stream *stream)
{
    struct slice left = stream->fresh;
    stream->fresh = slice_of(NULL, 0);
    if (left.size > 0 && !stream->closing) buffer_append_slice(&stream->rest, left);
    usage_count(stream);
}

/* Ends a stream whose TLS has failed. The owner is notified at once; the other side gets the alert
 * in the output. */
static void fail_tls(struct net_stream *stream, const char *why)
{
    const struct net_stream_events *events = stream->events;
    void *context = stream->context;
    stream->tls_failed = true;
    buffer_clear(&stream->plain);
    net_stream_finish(stream);
    events->closed(context, why);
}

/* Decrypts into the loop's buffer, or appends to the stream's unconsumed input. Returns true if
 * there is new input. */
static bool decrypt(struct net_stream *stream, struct slice received)
{
    struct net *net = stream->net;
    struct error error;
    bool first = stream->rest.size == 0;
    struct buffer *plain = first ? &net->plain : &stream->rest;
    compact_rest(stream);
    buffer_clear(&net->plain);
    size_t before = plain->size;
    bool opened = tls_decrypt(stream->tls, received, plain, &error) == ERROR_OK;
    usage_count(stream);
    if (tls_has_output(stream->tls) || stream->plain.size > 0) net_stream_output(stream);
    if (!opened) {
        fail_tls(stream, error.text);
        return false;
    }
    if (first && plain->size > 0) stream->fresh = buffer_slice(plain);
    return plain->size > before;
}

/* Gives bytes to the owner, behind its unconsumed input. They are borrowed for the call. */
static void deliver(struct net_stream *stream, struct slice bytes)
{
    if (stream->tls != NULL) {
        if (!decrypt(stream, bytes)) return;
    } else if (stream->rest.size == 0) {
        stream->fresh = bytes;
    } else {
        compact_rest(stream);
        buffer_append_slice(&stream->rest, bytes);
    }

    stream->events->received(stream->context);
    keep_rest(stream);
}

/* Tells the owner that the input has ended with UV_EOF or an error. */
static void deliver_end(struct net_stream *stream, int end)
{
    if (end != UV_EOF || stream->events->ended == NULL) {
        stream_fail(stream, end == UV_EOF ? "closed by the other side" : uv_strerror(end));
        return;
    }
    net_stream_pause(stream);
    stream->ended = true;
    stream->events->ended(stream->context);
}

/* Keeps the result of a read until the stream's turn. Stopping and resuming a stream costs system
 * calls, so a stream is held only if it sends more than one small request meanwhile. */
static void keep_for_turn(struct net_stream *stream, ssize_t count, const uv_buf_t *memory)
{
    struct stream_turn *turn = &stream->turn;
    if (count > 0)
        buffer_append(&turn->unread, memory->base, (size_t)count);
    else
        turn->end = (int)count;

    turn->is_held = input_waits(stream) || count < 0 || turn->unread.size == TURN_READ_BYTES;
    if (turn->is_held) uv_read_stop((uv_stream_t *)&stream->tcp);
    net_stream_defer(stream, &turn->input);
    if (turn->unread.size == TURN_READ_BYTES)
        usage_measure_kernel(stream); /* the rest of its input waits there */
    else
        usage_count(stream);
}

static void stream_received(uv_stream_t *tcp, ssize_t count, const uv_buf_t *memory)
{
    struct net_stream *stream = tcp->data;
    struct net *net = stream->net;
    if (count == 0 || stream->closing) return;

    if (count > 0) {
        net->counters.reads++;
        net->counters.read_bytes += (uint64_t)count;
        stream->active_ms = net_loop_ms(net);
        usage_moved(stream, (size_t)count);
    }

    if (input_waits(stream) || !net_stream_has_time(stream)) {
        keep_for_turn(stream, count, memory);
    } else if (count < 0) {
        deliver_end(stream, (int)count);
    } else if (reads_into_rest(stream)) {
        stream->rest.size += (size_t)count;
        stream->events->received(stream->context);
        keep_rest(stream);
    } else {
        deliver(stream, slice_of(memory->base, (size_t)count));
    }
}

static void start_reading(struct net_stream *stream)
{
    if (stream->reading && !stream->turn.is_held && !stream->closing)
        uv_read_start((uv_stream_t *)&stream->tcp, alloc_input, stream_received);
}

static void deliver_in_turn(void *context)
{
    struct net_stream *stream = context;
    struct stream_turn *turn = &stream->turn;
    struct buffer unread = turn->unread;
    turn->unread = (struct buffer){0};
    if (unread.size > 0) deliver(stream, buffer_slice(&unread));
    buffer_deinit(&unread);
    usage_count(stream);

    if (turn->end != 0 && !stream->closing) {
        deliver_end(stream, turn->end);
    } else if (turn->is_held) {
        turn->is_held = false;
        start_reading(stream);
    }
}

void net_stream_secure(struct net_stream *stream, struct tls *tls)
{
    struct buffer received = {0};
    struct slice input = net_stream_input(stream);
    buffer_append_slice(&received, input);
    net_stream_consume(stream, input.size);
    stream->fresh = slice_of(NULL, 0);
    stream->tls = tls;
    if (received.size > 0 && decrypt(stream, buffer_slice(&received)))
        stream->events->received(stream->context);
    keep_rest(stream);
    buffer_deinit(&received);
}

void net_stream_resume(struct net_stream *stream)
{
    if (stream->reading || stream->ended || stream->closing) return;
    stream->reading = true;
    start_reading(stream);
}

bool net_stream_hung_up(const struct net_stream *stream)
{
    struct pollfd check = {.fd = stream_descriptor(stream)};
    if (check.fd < 0) return true;
    return poll(&check, 1, 0) == 1 && (check.revents & (POLLHUP | POLLERR | POLLNVAL)) != 0;
}

/* ---- opening a stream ---- */

static void flush(void *stream);

struct net_stream *stream_new(struct net *net)
{
    struct net_stream *stream = memory_zero(1, sizeof *stream);
    stream->net = net;
    stream->active_ms = net_loop_ms(net);
    int status = uv_tcp_init(net->loop, &stream->tcp);
    assert(status == 0);
    stream->tcp.data = stream->write.data = stream->connect.data = stream->shutdown.data = stream;
    stream->turn.input = (struct deferred){.run = deliver_in_turn, .context = stream};
    stream->turn.output = (struct deferred){.run = flush, .context = stream};
    net->counters.streams++;
    return stream;
}

int stream_begin(struct net_stream *stream, bool is_accepted)
{
    struct sockaddr_storage address;
    int size = sizeof address;
    int status = uv_tcp_getpeername(&stream->tcp, (struct sockaddr *)&address, &size);
    if (status != 0) return status;
    net_address_name((struct sockaddr *)&address, stream->name, sizeof stream->name);
    if (is_accepted) turns_begin(stream, &address);
    uv_tcp_nodelay(&stream->tcp, 1); /* output is collected here: Nagle would only delay it */
    uv_tcp_keepalive(&stream->tcp, 1, KEEPALIVE_SECONDS);
    stream->reading = true;
    return uv_read_start((uv_stream_t *)&stream->tcp, alloc_input, stream_received);
}

struct net_stream *net_stream_open(struct net *net, int socket)
{
    struct net_stream *stream = stream_new(net);
    int status = uv_tcp_open(&stream->tcp, socket);
    assert(status == 0);
    net_stream_resume(stream);
    return stream;
}

void net_stream_bind(struct net_stream *stream, const struct net_stream_events *events,
                     void *context)
{
    assert(events->received != NULL && events->closed != NULL);
    stream->events = events;
    stream->context = context;
}

/* ---- output ---- */

struct buffer *net_stream_output(struct net_stream *stream)
{
    if (!stream->dirty && !stream->closing) {
        stream->dirty = true;
        TAILQ_INSERT_TAIL(&stream->net->dirty, stream, in_dirty);
    }
    if (stream->net->appending != stream && !stream->closing) {
        if (stream->net->appending != NULL) usage_count(stream->net->appending);
        stream->net->appending = stream;
    }
    if (stream->last_piece != NULL) return &stream->last_piece->after;
    return stream->tls != NULL ? &stream->plain : &stream->output;
}

void net_stream_want_drained(struct net_stream *stream)
{
    stream->want_drained = true;
}

size_t net_stream_queued(const struct net_stream *stream)
{
    size_t queued =
        stream->plain.size + stream->output.size + stream->flight.size - stream->flight_start;
    if (stream->last_piece == NULL) return queued;
    return queued + stream->backlog_shared + stream->backlog_own + stream->last_piece->after.size;
}

static void count_write(struct net_stream *stream, size_t size)
{
    struct net_counters *counters = &stream->net->counters;
    counters->writes++;
    counters->write_bytes += size;
    if (size > 0) stream->active_ms = net_loop_ms(stream->net);
    usage_moved(stream, size);
    usage_wrote(stream, size);
    if (stream->written_iteration != counters->iterations) stream->writes_in_iteration = 0;
    stream->written_iteration = counters->iterations;
    if (++stream->writes_in_iteration > counters->writes_per_iteration_max)
        counters->writes_per_iteration_max = stream->writes_in_iteration;
}

static void notify_drained(struct net_stream *stream)
{
    if (!stream->want_drained) return;
    stream->want_drained = false;
    if (stream->events->drained != NULL) stream->events->drained(stream->context);
}

static void written(uv_write_t *write, int status)
{
    struct net_stream *stream = write->data;
    stream->writing = false;
    if (stream->closing) return;
    if (status != 0) {
        stream_fail(stream, uv_strerror(status));
        return;
    }
    stream->net->counters.write_bytes += stream->flight.size - stream->flight_start;
    usage_wrote(stream, stream->flight.size - stream->flight_start);
    stream->flight_start = 0;
    stream->active_ms = net_loop_ms(stream->net);
    trim(stream, &stream->flight);
    usage_count(stream);
    if (net_stream_queued(stream) > 0 || stream->finishing)
        net_stream_output(stream); /* sends the rest at the end of this iteration */
    else
        notify_drained(stream);
}

static void write_later(struct net_stream *stream, size_t done)
{
    assert(!stream->writing && stream->flight.size == 0);
    struct buffer empty = stream->flight;
    stream->flight = stream->output;
    stream->output = empty;
    stream->writing = true;
    stream->flight_start = done;
    uv_buf_t bytes = {.base = (char *)stream->flight.data + done,
                      .len = stream->flight.size - done};
    int status = uv_write(&stream->write, (uv_stream_t *)&stream->tcp, &bytes, 1, written);
    count_write(stream, 0);
    stream->usage.flight_left = bytes.len;
    usage_restart_stall(stream);
    if (status != 0) stream_fail(stream, uv_strerror(status));
}

/* Sends the gathered output, with the next part of the backlog. Returns false unless the system has
 * taken all of it. */
static bool send_output(struct net_stream *stream)
{
    if (stream->first_piece != NULL)
        shared_backlog_take(stream, stream->tls != NULL ? &stream->plain : &stream->output);
    if (stream->tls != NULL) {
        tls_encrypt(stream->tls, &stream->plain, &stream->output);
        if (stream->plain.size == 0 && stream->usage.tracking != NET_UNTRACKED)
            trim(stream, &stream->plain);
        if (stream->finishing && stream->plain.size == 0 && stream->first_piece == NULL)
            tls_end(stream->tls, &stream->output);
    }
    if (stream->output.size == 0) return true;

    uv_buf_t bytes = {.base = (char *)stream->output.data, .len = stream->output.size};
    int result = uv_try_write((uv_stream_t *)&stream->tcp, &bytes, 1);
    if (result < 0 && result != UV_EAGAIN) {
        stream_fail(stream, uv_strerror(result));
        return false;
    }

    size_t done = result < 0 ? 0 : (size_t)result;
    count_write(stream, done);
    if (done < stream->output.size) {
        write_later(stream, done);
        return false;
    }

    trim(stream, &stream->output);
    return true;
}

static void send_all(struct net_stream *stream)
{
    if (stream->writing) return; /* `written` flushes again */
    if (!send_output(stream)) return;
    while (stream->first_piece != NULL && stream->plain.size == 0) {
        if (!net_stream_has_time(stream)) {
            net_stream_defer(stream, &stream->turn.output);
            return;
        }
        if (!send_output(stream)) return;
    }

    if (stream->finishing)
        all_sent(stream);
    else if (stream->plain.size == 0) /* otherwise the other side has yet to authenticate */
        notify_drained(stream);
}

static void flush(void *context)
{
    struct net_stream *stream = context;
    dirty_remove(stream);
    net_cancel_deferred(&stream->turn.output);
    send_all(stream);
    usage_count(stream);
}

void streams_flush(struct net *net)
{
    net->turns.until_us = 0;
    for (struct net_stream *stream; (stream = TAILQ_FIRST(&net->dirty)) != NULL;) {
        if (net_stream_has_time(stream)) {
            flush(stream);
        } else {
            dirty_remove(stream);
            net_stream_defer(stream, &stream->turn.output);
            usage_count(stream);
        }
    }
    net->turns.until_us = 0;
}
