/* The load generator: see load.h. */
#include "node/net/load.h"

#include "base/memory.h"
#include "base/random.h"
#include "node/net/net.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#define FILL_DEPTH  16 /* requests in flight on each connection while keys are written */
#define RETRY_MS    20
#define SUB_BUCKETS (1u << LOAD_BUCKET_BITS)

struct slot {
    uint64_t sent_ns;
    uint32_t key;
    enum load_operation operation;
    bool busy;
};

struct connection {
    struct load *load;
    struct net_peer *peer;     /* null: it is opened again by the retry timer */
    struct net_stream *stream; /* null: not connected */
    size_t server;             /* the one tried, or in use */
    size_t failures;
    struct mp_scan scan;
    struct slot *slots; /* a request's id is its slot's number */
    /* `first` is the oldest slot in flight, if responses come in order. The search for a free slot
     * starts at `next`. */
    size_t first, next;
    uint32_t serial; /* requests sent on this stream */
    size_t in_flight;
    size_t held; /* failed, to be sent again by the retry timer */
};

struct load {
    struct load_options options;
    struct load_state *state;
    uv_loop_t loop;
    uv_timer_t timer, retry; /* the first ends load_run, the second retries what has failed */
    struct net *net;
    enum load_phase phase;
    struct random random;
    size_t key_end[LOAD_OPERATIONS]; /* the offset after the key's digits in each request */
    struct connection *connections;
    /* The limit on requests in flight per connection: `depth` in this phase, and `slots` in any. */
    size_t depth, slots;
    size_t in_flight;
    uint64_t fill_next;   /* the next key to write in FILL */
    struct buffer refill; /* keys whose write failed: u32 each */
};

/* ---- figures ---- */

/* Each value below SUB_BUCKETS has its own bucket. Above that, each doubling has SUB_BUCKETS
 * buckets. */
static unsigned bucket_of(uint64_t ns)
{
    if (ns < SUB_BUCKETS) return (unsigned)ns;
    unsigned exponent = 63u - (unsigned)__builtin_clzll(ns) - LOAD_BUCKET_BITS;
    return (exponent << LOAD_BUCKET_BITS) + (unsigned)(ns >> exponent);
}

static uint64_t bucket_middle(unsigned bucket)
{
    if (bucket < 2 * SUB_BUCKETS) return bucket;
    unsigned exponent = (bucket >> LOAD_BUCKET_BITS) - 1;
    uint64_t min = (uint64_t)(bucket - (exponent << LOAD_BUCKET_BITS)) << exponent;
    return min + ((uint64_t)1 << exponent) / 2;
}

uint64_t load_quantile_ns(const struct load_stats *figures, double part)
{
    uint64_t wanted = (uint64_t)(part * (double)figures->sampled), seen = 0;
    for (unsigned i = 0; i < LOAD_BUCKETS; i++) {
        seen += figures->buckets[i];
        if (seen > wanted)
            return bucket_middle(i) < figures->longest_ns ? bucket_middle(i) : figures->longest_ns;
    }
    return figures->longest_ns;
}

static void count_error(struct load_state *state, const char *code)
{
    size_t i = 0;
    while (i < state->error_count && strcmp(state->errors[i].code, code) != 0)
        i++;
    if (i == LOAD_ERRORS_MAX) code = "others", i--;
    if (i == state->error_count) state->error_count++;
    snprintf(state->errors[i].code, LOAD_WHY_MAX, "%s", code);
    state->errors[i].count++;
}

/* Counts a request that has ended. `failure` is null on success. */
static void count(struct load *load, const struct slot *slot, const char *failure, uint64_t now_ns)
{
    struct load_state *state = load->state;
    struct load_stats *figures = &state->figures[slot->operation];
    if (load->phase == LOAD_FILL) {
        state->filled += failure == NULL;
        if (failure == NULL) return;
        buffer_append(&load->refill, &slot->key, sizeof slot->key);
        snprintf(state->why, sizeof state->why, "%s", failure);
    } else if (load->phase >= LOAD_MEASURE && failure != NULL) {
        figures->failed++;
        count_error(state, failure);
    } else if (load->phase >= LOAD_MEASURE) {
        uint64_t took_ns = now_ns - slot->sent_ns;
        figures->succeeded += load->phase == LOAD_MEASURE;
        figures->sampled++;
        figures->buckets[bucket_of(took_ns)]++;
        if (took_ns > figures->longest_ns) figures->longest_ns = took_ns;
    }
}

/* ---- requests ---- */

/* Chooses the next request. Returns false if there is nothing to send now. */
static bool next_request(struct load *load, enum load_operation *operation, uint32_t *key)
{
    const struct load_options *options = &load->options;
    *operation = LOAD_PUT;
    if (load->phase == LOAD_CONNECT || load->phase == LOAD_DRAIN) return false;

    if (load->phase == LOAD_FILL && load->refill.size > 0) {
        load->refill.size -= sizeof *key;
        memcpy(key, load->refill.data + load->refill.size, sizeof *key);
        return true;
    }
    if (load->phase == LOAD_FILL) {
        if (load->fill_next == options->keys) return false;
        *key = (uint32_t)load->fill_next++;
        return true;
    }

    uint64_t number = random_next(&load->random);
    *key = (uint32_t)((number >> 32) * options->keys >> 32);
    if ((number & 0xffffffff) * 100 >> 32 < options->reads) *operation = LOAD_GET;
    return true;
}

static void write_request(struct connection *connection, enum load_operation operation, uint32_t id,
                          uint32_t key)
{
    static const char digits[] = "0123456789abcdef";
    const struct load *load = connection->load;
    struct slice request = load->options.requests[operation];
    struct buffer *out = net_stream_output(connection->stream);
    buffer_append_slice(out, request);
    uint8_t *at = out->data + out->size - request.size;
    for (uint8_t *digit = at + load->key_end[operation]; key != 0; key >>= 4)
        *--digit = (uint8_t)digits[key & 15];
    if (load->options.protocol->stamp != NULL)
        load->options.protocol->stamp(at, request.size, id, connection->serial++);
}

static size_t next_slot(const struct load *load, size_t slot)
{
    return slot + 1 == load->slots ? 0 : slot + 1;
}

/* Sends requests until the pipeline is full. */
static void fill(struct connection *connection, uint64_t now_ns)
{
    struct load *load = connection->load;
    enum load_operation operation;
    uint32_t key;
    if (connection->stream == NULL) return;
    while (connection->in_flight + connection->held < load->depth &&
           next_request(load, &operation, &key)) {
        while (connection->slots[connection->next].busy)
            connection->next = next_slot(load, connection->next);
        size_t id = connection->next;
        connection->next = next_slot(load, id);
        connection->slots[id] =
            (struct slot){.sent_ns = now_ns, .key = key, .operation = operation, .busy = true};
        connection->in_flight++;
        load->in_flight++;
        write_request(connection, operation, (uint32_t)id, key);
    }
}

/* ---- connections ---- */

/* Closes the connection, and counts its requests in flight as failed with `why`. */
static void disconnect(struct connection *connection, const char *why)
{
    struct load *load = connection->load;
    if (connection->stream != NULL) load->state->connected--;
    net_stream_close(connection->stream);
    net_peer_close(connection->peer);
    connection->stream = NULL;
    connection->peer = NULL;
    connection->server = (connection->server + 1) % load->options.server_count;
    connection->scan = (struct mp_scan){0};
    for (size_t i = 0; i < load->slots; i++) {
        if (connection->slots[i].busy) count(load, &connection->slots[i], why, 0);
        connection->slots[i].busy = false;
    }
    load->in_flight -= connection->in_flight;
    connection->first = connection->next = connection->in_flight = connection->held = 0;
}

/* Handles a response. Returns false if it matches no request. */
static bool take_response(struct connection *connection, struct load_response *response,
                          uint64_t now_ns)
{
    struct load *load = connection->load;
    size_t id = response->id;
    if (!load->options.protocol->has_ids) {
        id = connection->first;
        connection->first = next_slot(load, id);
    }
    if (id >= load->slots || !connection->slots[id].busy) return false;
    struct slot *slot = &connection->slots[id];
    bool missing = response->empty && slot->operation == LOAD_GET;
    bool failed = response->failed || missing;
    slot->busy = false;
    connection->in_flight--;
    load->in_flight--;
    connection->held += failed;
    count(load, slot, !failed ? NULL : missing ? "not_found" : response->code, now_ns);
    return true;
}

static void received(void *context)
{
    struct connection *connection = context;
    struct load *load = connection->load;
    struct slice bytes = net_stream_input(connection->stream);
    uint64_t now_ns = uv_hrtime();
    size_t taken = 0;
    ptrdiff_t size;

    do {
        struct load_response response;
        struct slice rest = slice_from(bytes, taken);
        size = load->options.protocol->scan(&connection->scan, rest, &response);
        if (size < 0 || (size > 0 && !take_response(connection, &response, now_ns))) {
            load->state->wrong_protocol = true;
            load->state->server = connection->server;
            disconnect(connection, "connection_lost");
            return;
        }
        taken += (size_t)size;
    } while (size > 0 && taken < bytes.size);

    net_stream_consume(connection->stream, taken);
    fill(connection, now_ns);
}

static void lost(void *context, const char *why)
{
    (void)why;
    disconnect(context, "connection_lost");
}

static void connected(void *context, struct net_stream *stream)
{
    static const struct net_stream_events events = {.received = received, .closed = lost};
    struct connection *connection = context;
    net_peer_confirm(connection->peer);
    net_stream_bind(stream, &events, connection);
    net_stream_keep_buffers(stream);
    const struct credential *credential = connection->load->options.credential;
    if (credential != NULL)
        net_stream_secure(stream, tls_connect(credential));
    else if (connection->load->options.unverified_tls)
        net_stream_secure(stream, tls_connect_unverified());
    struct slice greeting = connection->load->options.protocol->greeting;
    if (greeting.size > 0) buffer_append_slice(net_stream_output(stream), greeting);
    connection->stream = stream;
    connection->serial = 0;
    connection->load->state->connected++;
    fill(connection, uv_hrtime());
}

static void cannot_connect(void *context, const char *why)
{
    struct connection *connection = context;
    struct load *load = connection->load;
    if (load->phase == LOAD_CONNECT && load->state->connected == 0 &&
        ++connection->failures >= load->options.server_count) {
        load->state->rejected = true;
        load->state->server = connection->server;
        snprintf(load->state->why, LOAD_WHY_MAX, "%s", why);
    }
    disconnect(connection, "unreachable");
}

static void open_connection(struct connection *connection)
{
    static const struct net_peer_events events = {.connected = connected, .failed = cannot_connect};
    struct load *load = connection->load;
    const struct load_server *server = &load->options.servers[connection->server];
    connection->peer = net_peer_new(load->net, server->host, server->port, 0, &events, connection);
}

/* ---- phases ---- */

static bool is_over(const struct load *load)
{
    const struct load_state *state = load->state;
    return state->rejected || state->wrong_protocol ||
           (load->phase == LOAD_CONNECT && state->connected == load->options.clients) ||
           (load->phase == LOAD_FILL && state->filled == load->options.keys) ||
           (load->phase == LOAD_DRAIN && load->in_flight == 0);
}

static void time_is_up(uv_timer_t *timer)
{
    uv_stop(timer->loop);
}

bool load_run(struct load *load, enum load_phase phase, uint64_t ms)
{
    load->phase = phase;
    if (phase == LOAD_WARMUP) memset(load->state->figures, 0, sizeof load->state->figures);
    load->depth = phase == LOAD_FILL ? load->slots : load->options.pipeline;
    uv_update_time(&load->loop);
    uv_timer_start(&load->timer, time_is_up, ms, 0);
    for (size_t i = 0; i < load->options.clients; i++)
        fill(&load->connections[i], uv_hrtime());
    uv_run(&load->loop, UV_RUN_DEFAULT);
    return is_over(load);
}

static bool iteration_ends(void *context)
{
    struct load *load = context;
    if (is_over(load)) uv_stop(&load->loop);
    return false;
}

static void retry(uv_timer_t *timer)
{
    struct load *load = timer->data;
    uint64_t now_ns = uv_hrtime();
    for (size_t i = 0; i < load->options.clients && load->phase != LOAD_DRAIN; i++) {
        struct connection *connection = &load->connections[i];
        connection->held = 0;
        if (connection->peer == NULL) open_connection(connection);
        fill(connection, now_ns);
    }
}

/* ---- the whole load ---- */

struct load *load_new(const struct load_options *options, struct load_state *state)
{
    struct load *load = memory_zero(1, sizeof *load);
    load->options = *options;
    load->state = state;
    load->slots =
        options->reads > 0 && options->pipeline < FILL_DEPTH ? FILL_DEPTH : options->pipeline;

    for (int i = 0; i < LOAD_OPERATIONS; i++) {
        struct slice request = options->requests[i];
        const uint8_t *key = memmem(request.data, request.size, LOAD_KEY, sizeof LOAD_KEY - 1);
        assert(key != NULL || options->keys == 1);
        if (key != NULL) load->key_end[i] = (size_t)(key - request.data) + sizeof LOAD_KEY - 1;
    }

    (void)net_descriptors(); /* raises the limit; if it stays too low, connecting fails */
    signal(SIGPIPE, SIG_IGN);
    random_init(&load->random, uv_hrtime());

    int status = uv_loop_init(&load->loop);
    assert(status == 0);
    load->net = net_new(
        &load->loop,
        &(struct net_hooks){.context = load, .iteration_end = iteration_ends, .lean = true});

    uv_timer_init(&load->loop, &load->timer);
    uv_timer_init(&load->loop, &load->retry);
    load->timer.data = load->retry.data = load;
    uv_timer_start(&load->retry, retry, RETRY_MS, RETRY_MS);

    load->connections = memory_zero(options->clients, sizeof *load->connections);
    for (size_t i = 0; i < options->clients; i++) {
        struct connection *connection = &load->connections[i];
        connection->load = load;
        connection->server = i % options->server_count;
        connection->slots = memory_zero(load->slots, sizeof *connection->slots);
        open_connection(connection);
    }
    return load;
}

void load_close(struct load *load)
{
    for (size_t i = 0; i < load->options.clients; i++)
        disconnect(&load->connections[i], "no_answer");
    uv_close((uv_handle_t *)&load->timer, NULL);
    uv_close((uv_handle_t *)&load->retry, NULL);
    net_close(load->net);
    net_drain(load->net);
    net_free(load->net);
    int status = uv_loop_close(&load->loop);
    assert(status == 0);
    for (size_t i = 0; i < load->options.clients; i++)
        memory_free(load->connections[i].slots);
    memory_free(load->connections);
    buffer_deinit(&load->refill);
    memory_free(load);
}
