/* Encodes and decodes a frame's fields as the elements of an array, by their rows. */
#include "protocol/wire/body.h"

#include "base/msgpack/mp.h"
#include "raft/snapshot_meta.h"

#include <string.h>

#define AT(member) \
    .offset = offsetof(struct wire_frame, member) - offsetof(struct wire_frame, message), \
    .size = FIELD_SIZE(struct wire_frame, member)
#define PLAIN(member) AT(member), .kind = FIELD_KIND(struct wire_frame, member)

/* New fields go to the end of an array. */
static const struct field control_fields[][18] =
    {
        [WIRE_HELLO - WIRE_HELLO] =
            {
                {.name = "id", AT(hello.identity.id), .kind = FIELD_ID},
                {.name = "incarnation", PLAIN(hello.identity.incarnation)},
                {.name = "cluster", PLAIN(hello.identity.cluster)},
                {.name = "address", PLAIN(hello.address)},
                {.name = "format_level", PLAIN(hello.format_level)},
                {.name = "lua_release", PLAIN(hello.platform.lua)},
                {.name = "peers_hash", PLAIN(hello.peers_hash)},
                {.name = "joining", PLAIN(hello.joining)},
                {.name = "member_until", PLAIN(hello.member_until)},
                {.name = "boot_id", PLAIN(hello.boot_id)},
                {.name = "memory_bytes", PLAIN(hello.memory_bytes)},
                {.name = "term", PLAIN(hello.term)},
                {.name = "committed", PLAIN(hello.committed)},
                {.name = "committed_term", PLAIN(hello.committed_term)},
                {.name = "leads_until", PLAIN(hello.leads_until)},
                {.name = "version", PLAIN(hello.platform.version)},
                {.name = "configuration", AT(hello.configuration), .kind = FIELD_REST},
            },
        [WIRE_HELLO_REFUSED - WIRE_HELLO] =
            {
                {.name = "code", PLAIN(refused.code)},
                {.name = "text", PLAIN(refused.text)},
            },
        [WIRE_FORWARD - WIRE_HELLO] =
            {
                {.name = "request_id", PLAIN(forward.request_id)},
                {.name = "kind", PLAIN(forward.request.kind), .max = REQUEST_ADMIN},
                {.name = "consistency", PLAIN(forward.request.consistency), .max = CONSISTENCY_STALE},
                {.name = "session", PLAIN(forward.request.session)},
                {.name = "sequence", PLAIN(forward.request.sequence)},
                {.name = "timeout_ms", PLAIN(forward.request.timeout_ms)},
                {.name = "owner", PLAIN(forward.request.provenance.owner)},
                {.name = "request_hash", PLAIN(forward.request.provenance.request_hash)},
                {.name = "inputs_hash", PLAIN(forward.request.provenance.inputs_hash)},
                {.name = "body", AT(forward.request.body), .kind = FIELD_REST},
            },
        [WIRE_FORWARD_REPLY - WIRE_HELLO] =
            {
                {.name = "request_id", PLAIN(forward_reply.request_id)},
                {.name = "code", PLAIN(forward_reply.reply.code)},
                {.name = "body", AT(forward_reply.reply.body), .kind = FIELD_REST},
            },
        [WIRE_SUBSCRIPTIONS - WIRE_HELLO] =
            {
                {.name = "previous", PLAIN(subscriptions.previous)},
                {.name = "sequence", PLAIN(subscriptions.sequence)},
                {.name = "changes", PLAIN(subscriptions.changes)},
            },
        [WIRE_SUBSCRIPTIONS_ACK - WIRE_HELLO] =
            {
                {.name = "sequence", PLAIN(subscriptions_ack.sequence)},
            },
        [WIRE_STATE_NOTE - WIRE_HELLO] =
            {
                {.name = "note", PLAIN(state_note.note)},
            },
        [WIRE_OVERVIEW_REQUEST - WIRE_HELLO] = {{0}},
        [WIRE_CLOCK_REQUEST - WIRE_HELLO] = {{0}},
        [WIRE_OVERVIEW_REPLY - WIRE_HELLO] =
            {
                {.name = "view", PLAIN(overview_reply.view)},
            },
};

const struct field *wire_fields(unsigned type)
{
    bool control = type >= WIRE_HELLO && type - WIRE_HELLO < sizeof control_fields / sizeof *control_fields;
    return control ? control_fields[type - WIRE_HELLO] : raft_message_fields(type);
}

/* ---- writing ---- */

/* An append's entries follow the array, which has only their count. */
static void write_part(const struct raft_message *message, struct buffer *out)
{
    if (message->type == RAFT_APPEND) {
        mp_write_u64(out, message->append.entry_count);
        return;
    }
    struct buffer meta = {0};
    raft_snapshot_meta_encode(&message->install_snapshot.meta, &meta);
    mp_write_string(out, buffer_slice(&meta));
    buffer_deinit(&meta);
}

static void write_field(const struct field *field, const struct wire_frame *frame, struct buffer *out)
{
    const void *at = (const char *)&frame->message + field->offset;
    switch (field->kind) {
    case FIELD_NUMBER: mp_write_u64(out, field_get(field, &frame->message)); break;
    case FIELD_BOOLEAN: mp_write_boolean(out, *(const bool *)at); break;
    case FIELD_TEXT:
    case FIELD_ID: mp_write_text(out, at); break;
    case FIELD_BYTES: mp_write_string(out, *(const struct slice *)at); break;
    case FIELD_REST: buffer_append_slice(out, *(const struct slice *)at); break;
    case FIELD_PART: write_part(&frame->message, out); break;
    }
}

void body_write(const struct wire_frame *frame, struct buffer *out)
{
    const struct field *fields = wire_fields(frame->type), *field;
    uint32_t count = 0;
    for (field = fields; field->name != NULL; field++) count += field->kind != FIELD_REST;
    mp_write_array(out, count);
    for (field = fields; field->name != NULL; field++) write_field(field, frame, out);
}

/* ---- reading ---- */

static bool read_field(struct mp_reader *reader, const struct field *field, struct wire_frame *frame)
{
    void *at = (char *)&frame->message + field->offset;
    uint64_t number;
    struct slice text;
    switch (field->kind) {
    case FIELD_NUMBER:
        if (!mp_read_u64(reader, &number) || (field->max > 0 && number > field->max)) return false;
        field_set(field, &frame->message, number);
        return field_get(field, &frame->message) == number; /* otherwise it does not fit */
    case FIELD_BOOLEAN: return mp_read_boolean(reader, at);
    case FIELD_TEXT:
    case FIELD_ID:
        if (!mp_read_string(reader, &text) || text.size >= field->size) return false;
        if (text.size > 0 && memchr(text.data, 0, text.size) != NULL) return false;
        memcpy(at, text.data, text.size);
        return field->kind == FIELD_TEXT || id_valid(at);
    case FIELD_BYTES: return mp_read_string(reader, at);
    default: break;
    }
    if (frame->type == WIRE_INSTALL_SNAPSHOT)
        return mp_read_string(reader, &frame->message.install_snapshot.meta.configuration);
    if (!mp_read_u64(reader, &number) || number > UINT32_MAX) return false;
    frame->message.append.entry_count = (size_t)number;
    return true;
}

/* Other layers read these bytes without checking: they must be one value of limited depth. */
static bool is_value(struct slice bytes)
{
    struct mp_limits limits = {.depth = MP_SCAN_DEPTH_MAX, .elements = bytes.size, .bytes = bytes.size};
    return mp_check(bytes, &limits, NULL) == ERROR_OK;
}

/* An unknown error code, from a newer peer, becomes INTERNAL: outcome unknown. */
static void settle_code(enum error_code *code)
{
    if (!error_from_number((unsigned)*code, code)) *code = ERROR_INTERNAL;
}

/* Checks that involve several fields. */
static bool settle(struct wire_frame *frame)
{
    struct reply *reply = &frame->forward_reply.reply;
    switch (frame->type) {
    case WIRE_HELLO: return frame->hello.identity.incarnation != 0 && frame->hello.boot_id != 0;
    case WIRE_HELLO_REFUSED: settle_code(&frame->refused.code); return true;
    case WIRE_FORWARD: return is_value(frame->forward.request.body);
    case WIRE_FORWARD_REPLY: settle_code(&reply->code); return reply->body.size == 0 || is_value(reply->body);
    case WIRE_STATE_NOTE: return is_value(frame->state_note.note);
    case WIRE_OVERVIEW_REPLY: return is_value(frame->overview_reply.view);
    default: return true;
    }
}

bool body_read(struct slice body, struct wire_frame *frame, unsigned *element)
{
    struct mp_reader reader = mp_reader_of(body);
    const struct field *field = wire_fields(frame->type);
    uint32_t left;
    *element = 0;
    if (wire_is_message(frame->type)) frame->message.type = (enum raft_message_type)frame->type;
    if (!mp_read_array(&reader, &left)) return false;
    for (; field->name != NULL && field->kind != FIELD_REST; field++) {
        ++*element;
        if (left-- == 0 || !read_field(&reader, field, frame)) return false;
    }
    for (; left > 0; left--) { /* added by a newer program */
        if (!mp_skip(&reader, NULL)) return false;
    }
    struct slice rest = slice_of(reader.at, (size_t)(reader.end - reader.at));
    if (field->name == NULL) return rest.size == 0 && settle(frame);
    *(struct slice *)(void *)((char *)&frame->message + field->offset) = rest;
    return settle(frame);
}
