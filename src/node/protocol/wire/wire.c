/* Frames: the header, the fields of the body, and the entries of an APPEND. wire.h has the
 * format. */
#include "node/protocol/wire/wire.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "raft/types/entry.h"
#include "raft/types/snapshot_meta.h"

#include <assert.h>

enum { AT_SIZE = 0, AT_TYPE = 4, AT_ZERO = 5, AT_COVERED = 6, AT_CHECKSUM = 8 };

enum wire_protocol wire_protocol_of(uint8_t first)
{
    if (first == (uint8_t)WIRE_MAGIC[0]) return WIRE_PROTOCOL_NODE;
    if (first == 0x93 || first == 0x94) return WIRE_PROTOCOL_RPC;
    return first == 0x16 ? WIRE_PROTOCOL_TLS : WIRE_PROTOCOL_UNKNOWN;
}

const char *wire_type_name(unsigned type)
{
    switch (type) {
#define X(name, number, text) \
    case number: return text;
        RAFT_MESSAGE_TABLE(X)
        WIRE_TABLE(X)
#undef X
    default: return "?";
    }
}

bool wire_is_message(unsigned type)
{
    return raft_message_fields(type) != NULL;
}

static uint64_t checksum_of(const uint8_t *header, size_t covered)
{
    return hash_header(header, AT_CHECKSUM, hash_bytes(header + WIRE_HEADER_SIZE, covered));
}

/* ---- fields ---- */

#define AT(member) \
    .offset = offsetof(struct wire_frame, member) - offsetof(struct wire_frame, message), \
    .size = FIELD_SIZE(struct wire_frame, member)
#define PLAIN(member) AT(member), .kind = FIELD_KIND(struct wire_frame, member)

/* The fields of the frames that are not Raft's messages. New fields go to the end of an array. */
/* clang-format off */
static const struct field own_fields[][21] = {
    [WIRE_HELLO - WIRE_HELLO] = {
        {.name = "id", AT(hello.identity.id), .kind = FIELD_ID},
        {.name = "incarnation", PLAIN(hello.identity.incarnation)},
        {.name = "cluster", PLAIN(hello.identity.cluster)},
        {.name = "address", PLAIN(hello.address)},
        {.name = "level_min", PLAIN(hello.platform.level_min)},
        {.name = "level_max", PLAIN(hello.platform.level_max)},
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
        {.name = "sqlite_release", PLAIN(hello.platform.sqlite)},
        {.name = "lacks_app", PLAIN(hello.lacks_app)},
        {.name = "configuration", AT(hello.configuration), .kind = FIELD_REST},
    },
    [WIRE_HELLO_REJECTED - WIRE_HELLO] = {
        {.name = "code", PLAIN(rejected.code)},
        {.name = "text", PLAIN(rejected.text)},
    },
    [WIRE_FORWARD - WIRE_HELLO] = {
        {.name = "request_id", PLAIN(forward.request_id)},
        {.name = "kind", PLAIN(forward.request.kind), .max = REQUEST_ADMIN},
        {.name = "consistency", PLAIN(forward.request.consistency), .max = CONSISTENCY_STALE},
        {.name = "session", PLAIN(forward.request.session)},
        {.name = "sequence", PLAIN(forward.request.sequence)},
        {.name = "timeout_ms", PLAIN(forward.request.timeout_ms)},
        {.name = "owner", PLAIN(forward.request.provenance.owner)},
        {.name = "request_hash", PLAIN(forward.request.provenance.request_hash)},
        {.name = "call_hash", PLAIN(forward.request.provenance.call_hash)},
        {.name = "client", PLAIN(forward.request.client)},
        {.name = "term", PLAIN(forward.request.term)},
        {.name = "epoch_index", PLAIN(forward.request.epoch_index)},
        {.name = "app_index", PLAIN(forward.request.app_index)},
        {.name = "api_age_ms", PLAIN(forward.request.api_age_ms)},
        {.name = "body", AT(forward.request.body), .kind = FIELD_REST},
    },
    [WIRE_FORWARD_REPLY - WIRE_HELLO] = {
        {.name = "request_id", PLAIN(forward_reply.request_id)},
        {.name = "code", PLAIN(forward_reply.reply.code)},
        {.name = "index", PLAIN(forward_reply.reply.index)},
        {.name = "body", AT(forward_reply.reply.body), .kind = FIELD_REST},
    },
    [WIRE_STATE_NOTE - WIRE_HELLO] = {
        {.name = "note", PLAIN(state_note.note)},
    },
    [WIRE_OVERVIEW_REQUEST - WIRE_HELLO] = {{0}},
    [WIRE_CLOCK_REQUEST - WIRE_HELLO] = {{0}},
    [WIRE_ALIVE - WIRE_HELLO] = {{0}},
    [WIRE_OVERVIEW_REPLY - WIRE_HELLO] = {
        {.name = "overview", PLAIN(overview_reply.overview)},
    },
    [WIRE_SEEN - WIRE_HELLO] = {
        {.name = "address", PLAIN(seen.address)},
        {.name = "ip", PLAIN(seen.ip)},
    },
    [WIRE_REPORT_REQUEST - WIRE_HELLO] = {
        {.name = "method", PLAIN(report.method)},
        {.name = "round", PLAIN(report.round)},
    },
    [WIRE_REPORT_REPLY - WIRE_HELLO] = {
        {.name = "method", PLAIN(report.method)},
        {.name = "round", PLAIN(report.round)},
        {.name = "part", PLAIN(report.part)},
    },
};
/* clang-format on */

const struct field *wire_fields(unsigned type)
{
    switch (type) {
#define X(name, number, text) case number:
        WIRE_TABLE(X) return own_fields[type - WIRE_HELLO];
#undef X
    default: return raft_message_fields(type);
    }
}

/* ---- encoding a body ---- */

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

static void write_field(const struct field *field, const struct wire_frame *frame,
                        struct buffer *out)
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

/* For an APPEND, writes only the array, without the entries. */
static void body_write(const struct wire_frame *frame, struct buffer *out)
{
    const struct field *fields = wire_fields(frame->type), *field;
    uint32_t count = 0;
    for (field = fields; field->name != NULL; field++)
        count += field->kind != FIELD_REST;
    mp_write_array(out, count);
    for (field = fields; field->name != NULL; field++)
        write_field(field, frame, out);
}

/* ---- decoding a body ---- */

static bool read_field(struct mp_reader *reader, const struct field *field,
                       struct wire_frame *frame)
{
    void *at = (char *)&frame->message + field->offset;
    uint64_t number;
    struct slice text;
    switch (field->kind) {
    case FIELD_NUMBER:
        if (!mp_read_u64(reader, &number) || (field->max > 0 && number > field->max)) return false;
        field_set(field, &frame->message, number);
        return field_get(field, &frame->message) == number; /* false: the field is too narrow */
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

/* Leaves a field that an older program did not send at 0, false or empty. Returns false if the
 * field has no such value. */
static bool default_field(const struct field *field, struct wire_frame *frame)
{
    void *at = (char *)&frame->message + field->offset;
    if (field->kind == FIELD_BYTES) *(struct slice *)at = slice_text("");
    return field->kind != FIELD_ID && field->kind != FIELD_PART;
}

/* Other layers read these bytes without checking: they must be one value of limited depth. */
static bool is_value(struct slice bytes)
{
    struct mp_limits limits = {
        .depth = MP_SCAN_DEPTH_MAX, .elements = bytes.size, .bytes = bytes.size};
    return mp_check(bytes, &limits, NULL) == ERROR_OK;
}

/* An unknown error code, from a newer peer, becomes INTERNAL: outcome unknown. */
static void normalize_code(enum error_code *code)
{
    if (!error_from_number((unsigned)*code, code)) *code = ERROR_INTERNAL;
}

/* Checks the conditions that the table of fields cannot express. */
static bool check_fields(struct wire_frame *frame)
{
    struct reply *reply = &frame->forward_reply.reply;
    switch (frame->type) {
    case WIRE_HELLO: return frame->hello.identity.incarnation != 0 && frame->hello.boot_id != 0;
    case WIRE_HELLO_REJECTED: normalize_code(&frame->rejected.code); return true;
    case WIRE_FORWARD: return is_value(frame->forward.request.body);
    case WIRE_FORWARD_REPLY:
        normalize_code(&reply->code);
        return reply->body.size == 0 || is_value(reply->body);
    case WIRE_REPORT_REPLY: return is_value(frame->report.part);
    case WIRE_STATE_NOTE: return is_value(frame->state_note.note);
    case WIRE_OVERVIEW_REPLY: return is_value(frame->overview_reply.overview);
    default: return true;
    }
}

/* `frame` is zero except for its type. Returns false if element `*element`, counted from 1, is
 * invalid, or is missing and has no default. The caller reads an APPEND's entries, and a snapshot's
 * meta, whose bytes are in meta.configuration. */
static bool body_read(struct slice body, struct wire_frame *frame, unsigned *element)
{
    struct mp_reader reader = mp_reader_of(body);
    const struct field *field = wire_fields(frame->type);
    uint32_t count;
    *element = 0;
    if (wire_is_message(frame->type)) frame->message.type = (enum raft_message_type)frame->type;
    if (!mp_read_array(&reader, &count)) return false;

    for (; field->name != NULL && field->kind != FIELD_REST; field++) {
        ++*element;
        bool sent = *element <= count;
        if (!(sent ? read_field(&reader, field, frame) : default_field(field, frame))) return false;
    }

    for (uint32_t i = *element; i < count; i++) { /* added by a newer program */
        if (!mp_skip(&reader, NULL)) return false;
    }

    struct slice rest = mp_rest(&reader);
    if (field->name == NULL) return rest.size == 0 && check_fields(frame);
    *(struct slice *)(void *)((char *)&frame->message + field->offset) = rest;
    return check_fields(frame);
}

/* ---- encoding a frame ---- */

/* Appends the entries, and returns the size of the array before them. The space is reserved at
 * once, so that a large append is not moved in memory. */
static size_t write_entries(const struct raft_append *append, size_t start, struct buffer *out)
{
    size_t covered = out->size - start - WIRE_HEADER_SIZE;
    size_t size = 0;
    for (size_t i = 0; i < append->entry_count; i++)
        size += raft_entry_size(&append->entries[i]);
    buffer_reserve(out, size);
    for (size_t i = 0; i < append->entry_count; i++)
        raft_entry_encode(&append->entries[i], out);
    return covered;
}

void wire_encode(const struct wire_frame *frame, struct buffer *out)
{
    assert(!wire_is_message(frame->type) || (unsigned)frame->message.type == (unsigned)frame->type);
    size_t start = out->size;
    buffer_reserve(out, WIRE_HEADER_SIZE);
    out->size += WIRE_HEADER_SIZE;
    body_write(frame, out);
    size_t covered = 0;
    if (frame->type == WIRE_APPEND) covered = write_entries(&frame->message.append, start, out);
    size_t size = out->size - start - WIRE_HEADER_SIZE;
    assert(size <= UINT32_MAX && covered <= UINT16_MAX);
    uint8_t *header = out->data + start;
    put_u32(header + AT_SIZE, (uint32_t)size);
    header[AT_TYPE] = (uint8_t)frame->type;
    header[AT_ZERO] = 0;
    put_u16(header + AT_COVERED, (uint16_t)covered);
    put_u64(header + AT_CHECKSUM, checksum_of(header, covered ? covered : size));
}

/* ---- decoding a frame ---- */

enum error_code wire_frame_size(struct slice bytes, size_t frame_bytes_max, size_t *size,
                                struct error *error)
{
    *size = 0;
    if (bytes.size < WIRE_HEADER_SIZE) return ERROR_OK;
    unsigned type = bytes.data[AT_TYPE];
    size_t whole = WIRE_HEADER_SIZE + (size_t)get_u32(bytes.data + AT_SIZE);
    if (whole > frame_bytes_max) {
        return error_set(error, ERROR_TOO_LARGE,
                         "%s frame: %zu bytes; the limit (frame_bytes_max) is %zu",
                         wire_type_name(type), whole, frame_bytes_max);
    }
    *size = whole;
    return ERROR_OK;
}

/* Only an APPEND may leave a part of its body to other checksums, and must say where that part
 * begins. */
static enum error_code check_header(struct slice bytes, size_t *covered, struct error *error)
{
    size_t size;
    enum error_code code = wire_frame_size(bytes, SIZE_MAX, &size, error);
    if (code) return code;
    const char *name = size ? wire_type_name(bytes.data[AT_TYPE]) : "?";
    if (size == 0 || size != bytes.size)
        return error_set(error, ERROR_BAD_REQUEST, "%s frame: %zu bytes is not its declared size",
                         name, bytes.size);
    *covered = get_u16(bytes.data + AT_COVERED);
    bool append = bytes.data[AT_TYPE] == WIRE_APPEND;
    if (bytes.data[AT_ZERO] != 0 || append != (*covered != 0) || *covered > size - WIRE_HEADER_SIZE)
        return error_set(error, ERROR_BAD_REQUEST, "%s frame: malformed header", name);
    if (!append) *covered = size - WIRE_HEADER_SIZE;
    if (get_u64(bytes.data + AT_CHECKSUM) != checksum_of(bytes.data, *covered))
        return error_set(error, ERROR_CORRUPT, "%s frame: its checksum does not match", name);
    return ERROR_OK;
}

/* The count is checked against the number of entries that the bytes could hold. */
static enum error_code read_entries(struct blob *blob, struct slice bytes,
                                    struct wire_entries *entries, struct raft_append *append,
                                    struct error *error)
{
    size_t count = append->entry_count;
    if (count > bytes.size / RAFT_ENTRY_HEADER_SIZE) {
        return error_set(error, ERROR_BAD_REQUEST,
                         "append frame: %zu bytes cannot hold %zu entries", bytes.size, count);
    }

    if (count > entries->capacity) {
        entries->entries = memory_resize(entries->entries, count, sizeof *entries->entries);
        entries->capacity = count;
    }

    for (size_t i = 0; i < count; i++) {
        struct raft_entry *entry = &entries->entries[i];
        size_t size;
        enum error_code code = raft_entry_decode(bytes, entry, &size, error);
        if (code) return code;
        if (entry->index != append->prev_index + 1 + i) {
            return error_set(
                error, ERROR_BAD_REQUEST, "append frame: entry %llu is where %llu was expected",
                (unsigned long long)entry->index, (unsigned long long)(append->prev_index + 1 + i));
        }

        if (entry->payload.bytes.size) entry->payload.blob = blob;
        bytes = slice_from(bytes, size);
    }

    if (bytes.size)
        return error_set(error, ERROR_BAD_REQUEST, "append frame: %zu bytes after its entries",
                         bytes.size);
    append->entries = entries->entries;
    return ERROR_OK;
}

/* The meta has its own version and checksum; the chunk must be within its size. */
static enum error_code read_snapshot(struct blob *blob, struct raft_install_snapshot *install,
                                     struct error *error)
{
    struct slice chunk = install->chunk.bytes;
    enum error_code code =
        raft_snapshot_meta_decode(install->meta.configuration, &install->meta, error);
    if (code) return code;
    uint64_t size = install->meta.size;
    if (install->offset > size || chunk.size > size - install->offset ||
        install->last != (install->offset + chunk.size == size)) {
        return error_set(error, ERROR_BAD_REQUEST,
                         "install_snapshot frame: %zu bytes at %llu are not a chunk of %llu",
                         chunk.size, (unsigned long long)install->offset, (unsigned long long)size);
    }
    if (raft_chunk_checksum(install->offset, chunk) != install->checksum)
        return error_set(error, ERROR_CORRUPT,
                         "install_snapshot frame: the chunk's checksum does not match");
    if (chunk.size) install->chunk.blob = blob;
    return ERROR_OK;
}

enum error_code wire_decode(struct blob *blob, struct slice bytes, struct wire_entries *entries,
                            struct wire_frame *frame, struct error *error)
{
    size_t covered = 0;
    enum error_code code = check_header(bytes, &covered, error);
    if (code) return code;
    unsigned type = bytes.data[AT_TYPE];
    if (wire_fields(type) == NULL)
        return error_set(error, ERROR_NOT_FOUND, "frame: type %u is not known", type);

    memset(frame, 0, sizeof *frame); /* An initializer would clear only one member of the union. */
    frame->type = (enum wire_type)type;
    struct slice body = slice_from(bytes, WIRE_HEADER_SIZE);
    unsigned element;
    if (!body_read(slice_of(body.data, covered), frame, &element)) {
        return error_set(error, ERROR_BAD_REQUEST, "%s frame: malformed (element %u)",
                         wire_type_name(frame->type), element);
    }

    if (frame->type == WIRE_INSTALL_SNAPSHOT)
        return read_snapshot(blob, &frame->message.install_snapshot, error);
    if (frame->type != WIRE_APPEND) return ERROR_OK;
    struct slice rest = slice_from(body, covered);
    return read_entries(blob, rest, entries, &frame->message.append, error);
}

void wire_entries_deinit(struct wire_entries *entries)
{
    memory_free(entries->entries);
    *entries = (struct wire_entries){0};
}
