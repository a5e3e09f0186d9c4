/*
 * Splits the input of a stream into frames.
 *
 * Most frames are decoded in place. An APPEND is copied into a blob, because its entries stay in
 * the log's cache after the stream has reused its buffer. A frame that arrives in pieces is also
 * collected in a blob, so that the stream's buffer does not have to grow.
 */
#include "node/process/peer/peers.h"

#include <string.h>

#define AT_TYPE        4    /* the offset of the type in a frame's header */
#define REPLY_OVERHEAD 4096 /* more than the bytes that a frame adds to a reply */
/* for replies that value_bytes_max does not limit, such as the overview */
#define REPORT_BYTES 1048576

/* Returns the size limit for the frame at the start of `input`. A reply may exceed frame_bytes_max,
 * because the app decides its size. A node that rejected the reply would ask again, and break the
 * connection each time. */
static size_t frame_bytes_max(const struct node *node, struct slice input)
{
    const struct settings *settings = &node->options->settings;
    size_t reply = settings->value_bytes_max + REPORT_BYTES + REPLY_OVERHEAD;
    unsigned type = input.size > AT_TYPE ? input.data[AT_TYPE] : 0;
    if (type == WIRE_REPORT_REPLY) return WIRE_REPORT_MAX + REPLY_OVERHEAD;
    bool replies = type == WIRE_FORWARD_REPLY || type == WIRE_OVERVIEW_REPLY;
    return replies && reply > settings->frame_bytes_max ? reply : settings->frame_bytes_max;
}

/* Moves the stream's input into the partial frame. Returns the frame's blob once it is complete, or
 * else null. */
static struct blob *gather(struct net_stream *stream, struct frames *frames)
{
    struct blob *blob = frames->partial;
    struct slice input = net_stream_input(stream);
    size_t missing = blob->size - frames->arrived,
           size = input.size < missing ? input.size : missing;
    if (size > 0) memcpy(blob->data + frames->arrived, input.data, size);
    net_stream_consume(stream, size);
    frames->arrived += size;
    if (size < missing) return NULL;
    frames->partial = NULL;
    frames->arrived = 0;
    return blob;
}

/* Finds the next frame. *bytes is empty if more input is needed. The bytes are in *blob, which the
 * caller owns, or if that is null they are the beginning of the stream's input. */
static enum error_code next_frame(struct node *node, struct net_stream *stream,
                                  struct frames *frames, struct slice *bytes, struct blob **blob,
                                  struct error *error)
{
    struct slice input = net_stream_input(stream);
    *bytes = slice_of(NULL, 0);
    *blob = NULL;

    if (!frames->magic_seen) {
        if (input.size < WIRE_MAGIC_SIZE) return ERROR_OK;
        if (memcmp(input.data, WIRE_MAGIC, WIRE_MAGIC_SIZE) != 0)
            return error_set(error, ERROR_VERSION, "it does not speak the protocol between nodes");
        net_stream_consume(stream, WIRE_MAGIC_SIZE);
        frames->magic_seen = true;
        input = net_stream_input(stream);
    }

    if (frames->partial == NULL) {
        size_t whole;
        enum error_code code = wire_frame_size(input, frame_bytes_max(node, input), &whole, error);
        if (code != ERROR_OK || whole == 0) return code;
        if (input.size >= whole && input.data[AT_TYPE] != RAFT_APPEND) {
            *bytes = slice_of(input.data, whole);
            return ERROR_OK;
        }
        frames->partial = blob_new_empty(whole);
    }

    *blob = gather(stream, frames);
    if (*blob != NULL) *bytes = slice_of((*blob)->data, (*blob)->size);
    return ERROR_OK;
}

bool frames_read(struct node *node, struct net_stream **stream, struct frames *frames,
                 frames_take *take, void *context, struct error *error)
{
    for (;;) {
        struct wire_frame frame;
        struct slice bytes;
        struct blob *blob;
        if (next_frame(node, *stream, frames, &bytes, &blob, error) != ERROR_OK) return false;
        if (bytes.size == 0) return true;
        enum error_code code = wire_decode(blob, bytes, &node->peers->entries, &frame, error);
        bool unknown = code == ERROR_NOT_FOUND; /* a type that a newer program has added */
        bool ok = unknown || (code == ERROR_OK && take(context, &frame, error));
        if (ok && *stream != NULL && blob == NULL) net_stream_consume(*stream, bytes.size);
        blob_unref(blob);
        if (!ok || *stream == NULL) return ok;
    }
}

void frames_reset(struct frames *frames)
{
    blob_unref(frames->partial);
    *frames = (struct frames){0};
}
