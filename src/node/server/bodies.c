/*
 * Large bodies that go to many clients: the result of a live query, or a popular value. The last
 * few are remembered for a moment, so that each is encoded once and exists once, however many
 * clients have yet to read it.
 */
#include "replicated/codecs/json.h"
#include "node/server/connections.h"

#include <assert.h>

static void forget(struct client_memory *memory, struct shared_body *body)
{
    assert(memory->body_bytes >= body->value.size);
    memory->body_bytes -= body->value.size;
    net_shared_unref(body->encoded);
    buffer_deinit(&body->value);
    *body = (struct shared_body){0};
}

static bool matches(const struct shared_body *body, enum body_format format, struct slice value)
{
    if (body->encoded == NULL || body->format != format) return false;
    return slice_equal(value, format == SHARED_AS_JSON ? buffer_slice(&body->value)
                                                       : net_shared_bytes(body->encoded));
}

struct net_shared *bodies_share(struct server *server, enum body_format format, struct slice value)
{
    if (value.size < LARGE_RESULT_BYTES) return NULL;

    struct client_memory *memory = &server->client_memory;
    struct shared_body *oldest = &memory->bodies[0];
    for (struct shared_body *at = memory->bodies; at < memory->bodies + SHARED_BODIES; at++) {
        if (matches(at, format, value)) {
            at->used_ms = net_loop_ms(server->net);
            return at->encoded;
        }
        if (at->used_ms < oldest->used_ms) oldest = at;
    }

    /* While memory is short, only the newest body is remembered. */
    if (memory->is_near) bodies_forget(server, UINT64_MAX);
    forget(memory, oldest);

    struct buffer encoded = {0};
    if (format == SHARED_AS_BYTES) {
        buffer_append_slice(&encoded, value);
    } else if (json_from_value(value, &encoded, NULL) == ERROR_OK) {
        buffer_append_slice(&oldest->value, value);
        memory->body_bytes += value.size;
    } else {
        buffer_deinit(&encoded);
        return NULL;
    }

    oldest->format = format;
    oldest->used_ms = net_loop_ms(server->net);
    return oldest->encoded = net_shared_new(server->net, &encoded);
}

void bodies_send(struct connection *connection, struct slice bytes)
{
    struct net_shared *shared = bodies_share(connection->server, SHARED_AS_BYTES, bytes);
    if (shared != NULL)
        net_stream_send_shared(connection->stream, shared);
    else
        buffer_append_slice(net_stream_output(connection->stream), bytes);
}

bool bodies_forget(struct server *server, uint64_t before_ms)
{
    struct client_memory *memory = &server->client_memory;
    bool remain = false;
    for (struct shared_body *at = memory->bodies; at < memory->bodies + SHARED_BODIES; at++) {
        if (at->encoded != NULL && at->used_ms < before_ms) forget(memory, at);
        remain |= at->encoded != NULL;
    }
    return remain;
}
