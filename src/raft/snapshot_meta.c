/* A snapshot meta's bytes: snapshot_meta.h has the layout. Decoding borrows, as for entries. */
#include "raft/snapshot_meta.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <string.h>

enum { AT_FORMAT = 0, AT_FIELDS = 8, AT_CONFIGURATION_SIZE = 64, AT_CHECKSUM = 72 };

/* In the order of the bytes, from AT_FIELDS on. */
#define META_FIELD(member) \
    { \
        .name = #member, FIELD_PLAIN(struct raft_snapshot_meta, member) \
    }
static const struct field fields[] = {
    META_FIELD(index),
    META_FIELD(term),
    META_FIELD(chain),
    META_FIELD(system_hash),
    META_FIELD(state_hash),
    META_FIELD(size),
    META_FIELD(configuration_index),
    {.name = NULL},
};

static uint64_t checksum_of(const uint8_t *header, struct slice configuration)
{
    return hash_header(header, AT_CHECKSUM, hash_bytes(configuration.data, configuration.size));
}

void raft_snapshot_meta_encode(const struct raft_snapshot_meta *meta, struct buffer *out)
{
    assert(meta->configuration.size <= UINT32_MAX);
    uint8_t header[RAFT_SNAPSHOT_META_HEADER_SIZE] = {0};
    header[AT_FORMAT] = FORMAT_LEVEL;
    uint8_t *at = header + AT_FIELDS;
    for (const struct field *field = fields; field->name; field++) {
        uint64_t value = field_get(field, meta);
        for (size_t i = 0; i < field->size; i++) at[i] = (uint8_t)(value >> 8 * i);
        at += field->size;
    }
    put_u32(header + AT_CONFIGURATION_SIZE, (uint32_t)meta->configuration.size);
    put_u64(header + AT_CHECKSUM, checksum_of(header, meta->configuration));
    buffer_append(out, header, sizeof header);
    buffer_append_slice(out, meta->configuration);
}

enum error_code raft_snapshot_meta_decode(struct slice bytes, struct raft_snapshot_meta *meta, struct error *error)
{
    if (bytes.size == 0) return error_set(error, ERROR_CORRUPT, "snapshot meta: no bytes");
    const uint8_t *at = bytes.data;
    if (format_check(at[AT_FORMAT], "snapshot meta", error) != ERROR_OK) return ERROR_VERSION;
    if (bytes.size < RAFT_SNAPSHOT_META_HEADER_SIZE ||
        get_u32(at + AT_CONFIGURATION_SIZE) != bytes.size - RAFT_SNAPSHOT_META_HEADER_SIZE) {
        return error_set(error, ERROR_CORRUPT, "snapshot meta: %zu bytes are not the length it says", bytes.size);
    }
    struct slice configuration = {at + RAFT_SNAPSHOT_META_HEADER_SIZE, bytes.size - RAFT_SNAPSHOT_META_HEADER_SIZE};
    if (get_u64(at + AT_CHECKSUM) != checksum_of(at, configuration))
        return error_set(error, ERROR_CORRUPT, "snapshot meta: its checksum does not match");
    at += AT_FIELDS;
    for (const struct field *field = fields; field->name; field++) {
        uint64_t value = 0;
        for (size_t i = field->size; i > 0; i--) value = value << 8 | at[i - 1];
        field_set(field, meta, value);
        at += field->size;
    }
    meta->configuration = configuration;
    return ERROR_OK;
}

bool raft_snapshot_meta_equal(const struct raft_snapshot_meta *a, const struct raft_snapshot_meta *b)
{
    return a->index == b->index && a->term == b->term && a->chain == b->chain && a->system_hash == b->system_hash &&
           a->state_hash == b->state_hash && a->size == b->size && a->configuration_index == b->configuration_index &&
           slice_equal(a->configuration, b->configuration);
}

uint64_t raft_chunk_checksum(uint64_t offset, struct slice bytes)
{
    return hash_seeded(bytes.data, bytes.size, offset);
}

struct raft_snapshot_meta raft_snapshot_meta_copy(const struct raft_snapshot_meta *meta)
{
    struct raft_snapshot_meta copy = *meta;
    uint8_t *bytes = memory_alloc(meta->configuration.size);
    if (meta->configuration.size) memcpy(bytes, meta->configuration.data, meta->configuration.size);
    copy.configuration.data = bytes;
    return copy;
}
