/*
 * Output that many streams send, but that is stored only once. See net.h.
 *
 * A stream's backlog is the data that follows its output buffer: pieces of shared bytes, each with
 * the stream's own bytes that come after it. The stream copies a small part of the first piece
 * whenever it has sent everything before it, so the same code serves streams with and without TLS.
 */
#include "node/net/internal.h"

#include "base/memory.h"

#define PART_BYTES (64 * 1024)

struct net_shared {
    struct net *net;
    size_t references;
    struct buffer bytes;
};

struct net_shared *net_shared_new(struct net *net, struct buffer *bytes)
{
    struct net_shared *shared = memory_alloc(sizeof *shared);
    *shared = (struct net_shared){net, 1, *bytes};
    *bytes = (struct buffer){0};
    net->held_bytes += shared->bytes.size;
    return shared;
}

struct slice net_shared_bytes(const struct net_shared *shared)
{
    return buffer_slice(&shared->bytes);
}

void net_shared_unref(struct net_shared *shared)
{
    if (shared == NULL || --shared->references > 0) return;
    shared->net->held_bytes -= shared->bytes.size;
    buffer_deinit(&shared->bytes);
    memory_free(shared);
}

void net_stream_send_shared(struct net_stream *stream, struct net_shared *shared)
{
    if (stream->closing) return;
    const struct buffer *last = net_stream_output(stream);
    struct piece *piece = memory_zero(1, sizeof *piece);
    piece->shared = shared;
    shared->references++;
    stream->backlog_shared += shared->bytes.size;
    if (stream->last_piece != NULL) stream->backlog_own += last->size;
    *(stream->last_piece != NULL ? &stream->last_piece->next : &stream->first_piece) = piece;
    stream->last_piece = piece;
}

static void drop_first_piece(struct net_stream *stream)
{
    struct piece *piece = stream->first_piece;
    stream->first_piece = piece->next;
    if (piece->next != NULL)
        stream->backlog_own -= piece->after.size;
    else
        stream->last_piece = NULL;
    stream->backlog_shared -= piece->shared->bytes.size - piece->sent;
    net_shared_unref(piece->shared);
    buffer_deinit(&piece->after);
    memory_free(piece);
}

void shared_backlog_take(struct net_stream *stream, struct buffer *out)
{
    struct piece *piece = stream->first_piece;
    size_t left = piece->shared->bytes.size - piece->sent,
           size = left < PART_BYTES ? left : PART_BYTES;
    buffer_append(out, piece->shared->bytes.data + piece->sent, size);
    piece->sent += size;
    stream->backlog_shared -= size;
    if (size < left) return;
    buffer_append_slice(out, buffer_slice(&piece->after));
    drop_first_piece(stream);
}

void shared_backlog_clear(struct net_stream *stream)
{
    while (stream->first_piece != NULL)
        drop_first_piece(stream);
}

size_t shared_backlog_share(const struct net_stream *stream)
{
    size_t bytes = 0;
    for (const struct piece *piece = stream->first_piece; piece != NULL; piece = piece->next)
        bytes += piece->shared->bytes.size / piece->shared->references;
    return bytes;
}
