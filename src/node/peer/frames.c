/*
 * Frames out of a stream. Only an APPEND with entries is copied: they stay in the tail of the log after the
 * memory of the stream is reused, and share one blob. All other frames are read in place.
 */
#include "node/peer/peers.h"

#include "base/types/batch.h"

#include <string.h>

#define AT_TYPE        4    /* in a frame's header */
#define REPLY_OVERHEAD 4096 /* for what a frame and a batch add to a reply */

/* The app decides how large a reply is. A node that refused one would ask again, and break the connection again. */
static size_t frame_bytes_max(const struct node *node, struct slice input)
{
    const struct settings *settings = &node->options->settings;
    size_t reply = settings->block_bytes_max + BATCH_REPLY_BYTES + REPLY_OVERHEAD;
    unsigned type = input.size > AT_TYPE ? input.data[AT_TYPE] : 0;
    bool replies = type == WIRE_FORWARD_REPLY || type == WIRE_OVERVIEW_REPLY;
    return replies && reply > settings->frame_bytes_max ? reply : settings->frame_bytes_max;
}

/* OK with *size: a frame; `blob`, if not null, holds its bytes. OK with *size 0: more bytes are needed. */
static enum error_code next_frame(struct node *node, struct net_stream *stream, bool *magic_seen,
                                  struct wire_frame *frame, size_t *size, struct blob **blob, struct error *error)
{
    struct slice input = net_stream_input(stream);
    *size = 0;
    *blob = NULL;
    if (!*magic_seen) {
        if (input.size < WIRE_MAGIC_SIZE) return ERROR_OK;
        if (memcmp(input.data, WIRE_MAGIC, WIRE_MAGIC_SIZE) != 0)
            return error_set(error, ERROR_VERSION, "it does not speak the protocol between nodes");
        net_stream_consume(stream, WIRE_MAGIC_SIZE);
        *magic_seen = true;
        input = net_stream_input(stream);
    }
    size_t whole;
    enum error_code code = wire_frame_size(input, frame_bytes_max(node, input), &whole, error);
    if (code != ERROR_OK || whole == 0 || input.size < whole) return code;
    struct slice bytes = slice_of(input.data, whole);
    if (bytes.data[AT_TYPE] == RAFT_APPEND) {
        *blob = blob_new(bytes.data, bytes.size);
        bytes.data = (*blob)->data;
    }
    *size = whole;
    return wire_decode(*blob, bytes, &node->peers->entries, frame, error);
}

bool frames_read(struct node *node, struct net_stream **stream, bool *magic_seen, frames_take *take, void *context,
                 struct error *error)
{
    for (;;) {
        struct wire_frame frame;
        struct blob *blob;
        size_t size;
        bool ok = next_frame(node, *stream, magic_seen, &frame, &size, &blob, error) == ERROR_OK;
        if (ok && size == 0) return true;
        ok = ok && take(context, &frame, error);
        if (ok && *stream != NULL) net_stream_consume(*stream, size);
        blob_unref(blob);
        if (!ok || *stream == NULL) return ok;
    }
}
