/*
 * Large answers that go to many clients: the result of a live query, or a popular value. The last
 * few are remembered for a moment, so that each is encoded once and exists once, however many
 * clients have yet to read it.
 */
#include "replicated/codecs/json.h"
#include "node/server/connections.h"

#include <assert.h>

static void forget(struct client_memory *memory, struct shared_answer *answer)
{
    assert(memory->answer_bytes >= answer->value.size);
    memory->answer_bytes -= answer->value.size;
    net_shared_unref(answer->encoded);
    buffer_deinit(&answer->value);
    *answer = (struct shared_answer){0};
}

static bool matches(const struct shared_answer *answer, enum answer_format format,
                    struct slice value)
{
    if (answer->encoded == NULL || answer->format != format) return false;
    return slice_equal(value, format == ANSWER_JSON ? buffer_slice(&answer->value)
                                                    : net_shared_bytes(answer->encoded));
}

struct net_shared *answers_share(struct server *server, enum answer_format format,
                                 struct slice value)
{
    if (value.size < LARGE_RESULT_BYTES) return NULL;

    struct client_memory *memory = &server->client_memory;
    struct shared_answer *oldest = &memory->answers[0];
    for (struct shared_answer *at = memory->answers; at < memory->answers + SHARED_ANSWERS; at++) {
        if (matches(at, format, value)) {
            at->used_ms = net_loop_ms(server->net);
            return at->encoded;
        }
        if (at->used_ms < oldest->used_ms) oldest = at;
    }

    /* While memory is short, only the newest answer is remembered. */
    if (memory->is_near) answers_forget(server, UINT64_MAX);
    forget(memory, oldest);

    struct buffer encoded = {0};
    if (format == ANSWER_BYTES) {
        buffer_append_slice(&encoded, value);
    } else if (json_from_value(value, &encoded, NULL) == ERROR_OK) {
        buffer_append_slice(&oldest->value, value);
        memory->answer_bytes += value.size;
    } else {
        buffer_deinit(&encoded);
        return NULL;
    }

    oldest->format = format;
    oldest->used_ms = net_loop_ms(server->net);
    return oldest->encoded = net_shared_new(server->net, &encoded);
}

void answers_send(struct connection *connection, struct slice bytes)
{
    struct net_shared *shared = answers_share(connection->server, ANSWER_BYTES, bytes);
    if (shared != NULL)
        net_stream_send_shared(connection->stream, shared);
    else
        buffer_append_slice(net_stream_output(connection->stream), bytes);
}

bool answers_forget(struct server *server, uint64_t before_ms)
{
    struct client_memory *memory = &server->client_memory;
    bool remain = false;
    for (struct shared_answer *at = memory->answers; at < memory->answers + SHARED_ANSWERS; at++) {
        if (at->encoded != NULL && at->used_ms < before_ms) forget(memory, at);
        remain |= at->encoded != NULL;
    }
    return remain;
}
