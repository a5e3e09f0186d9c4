/* Encodes and decodes a snapshot's metadata. snapshot_meta.h describes the layout. Decoding does
 * not copy the configuration. */
#include "raft/types/snapshot_meta.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <string.h>

enum { AT_FORMAT = 0, AT_TABLES = 1, AT_FIELDS = 8, AT_CONFIGURATION_SIZE = 64, AT_CHECKSUM = 72 };

static uint64_t checksum_of(const uint8_t *header, struct slice configuration)
{
    return hash_header(header, AT_CHECKSUM, hash_bytes(configuration.data, configuration.size));
}

void raft_snapshot_meta_encode(const struct raft_snapshot_meta *meta, struct buffer *out)
{
    assert(meta->configuration.size <= UINT32_MAX);
    uint8_t header[RAFT_SNAPSHOT_META_HEADER_SIZE] = {0};
    header[AT_FORMAT] = FORMAT_VERSION;
    header[AT_TABLES] = meta->has_sql_tables;

    const uint64_t fields[] = {meta->index,
                               meta->term,
                               meta->chain,
                               meta->system_hash,
                               meta->state_hash,
                               meta->size,
                               meta->configuration_index};
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        put_u64(header + AT_FIELDS + 8 * i, fields[i]);

    put_u32(header + AT_CONFIGURATION_SIZE, (uint32_t)meta->configuration.size);
    put_u64(header + AT_CHECKSUM, checksum_of(header, meta->configuration));
    buffer_append(out, header, sizeof header);
    buffer_append_slice(out, meta->configuration);
}

enum error_code raft_snapshot_meta_decode(struct slice bytes, struct raft_snapshot_meta *meta,
                                          struct error *error)
{
    if (bytes.size == 0) return error_set(error, ERROR_CORRUPT, "snapshot meta: no bytes");
    const uint8_t *at = bytes.data;
    if (format_check(at[AT_FORMAT], "snapshot meta", error) != ERROR_OK) return ERROR_VERSION;

    if (bytes.size < RAFT_SNAPSHOT_META_HEADER_SIZE ||
        get_u32(at + AT_CONFIGURATION_SIZE) != bytes.size - RAFT_SNAPSHOT_META_HEADER_SIZE) {
        return error_set(error, ERROR_CORRUPT,
                         "snapshot meta: %zu bytes are not the length it says", bytes.size);
    }

    struct slice configuration = {at + RAFT_SNAPSHOT_META_HEADER_SIZE,
                                  bytes.size - RAFT_SNAPSHOT_META_HEADER_SIZE};
    if (get_u64(at + AT_CHECKSUM) != checksum_of(at, configuration))
        return error_set(error, ERROR_CORRUPT, "snapshot meta: its checksum does not match");

    uint64_t *const fields[] = {&meta->index,
                                &meta->term,
                                &meta->chain,
                                &meta->system_hash,
                                &meta->state_hash,
                                &meta->size,
                                &meta->configuration_index};
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        *fields[i] = get_u64(at + AT_FIELDS + 8 * i);
    meta->configuration = configuration;
    meta->has_sql_tables = at[AT_TABLES] != 0;
    return ERROR_OK;
}

bool raft_snapshot_meta_equal(const struct raft_snapshot_meta *a,
                              const struct raft_snapshot_meta *b)
{
    return a->index == b->index && a->term == b->term && a->chain == b->chain &&
           a->system_hash == b->system_hash && a->state_hash == b->state_hash &&
           a->size == b->size && a->configuration_index == b->configuration_index &&
           a->has_sql_tables == b->has_sql_tables &&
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
