/* Writes a backup's bytes. backup.h describes the format. */
#include "node/store/snapshot/backup.h"

#include "base/hash.h"
#include "raft/types/snapshot_meta.h"

#include <assert.h>

#define MAGIC         0x3142636d /* "mcB1" */
#define TRAILER_MAGIC 0x4542636d /* "mcBE" */
#define FIXED_SIZE    48
#define TRAILER_SIZE  16

enum {
    AT_MAGIC = 0,
    AT_FORMAT = 4,
    AT_BLOCK = 8,
    AT_META_SIZE = 12,
    AT_CLUSTER = 16,
    AT_TIME = 24,
    AT_APP = 32,
    AT_CHECKSUM = 40,
};

uint64_t backup_file_size(const struct backup_head *head)
{
    uint64_t size = head->meta.size, blocks = size / BACKUP_BLOCK + (size % BACKUP_BLOCK > 0);
    uint64_t meta = RAFT_SNAPSHOT_META_HEADER_SIZE + head->meta.configuration.size;
    return FIXED_SIZE + meta + size + 8 * blocks + TRAILER_SIZE;
}

static uint64_t head_checksum(const uint8_t *fixed, struct slice meta)
{
    return hash_seeded(meta.data, meta.size, hash_bytes(fixed, AT_CHECKSUM));
}

static void write_trailer(const struct backup_writer *writer, struct buffer *out)
{
    uint8_t trailer[TRAILER_SIZE] = {0};
    put_u32(trailer, TRAILER_MAGIC);
    put_u64(trailer + 8, writer->sum);
    buffer_append(out, trailer, sizeof trailer);
}

void backup_write_begin(struct backup_writer *writer, struct backup_head *head, struct buffer *out)
{
    uint8_t fixed[FIXED_SIZE] = {0};
    struct buffer meta = {0};
    raft_snapshot_meta_encode(&head->meta, &meta);

    put_u32(fixed + AT_MAGIC, MAGIC);
    fixed[AT_FORMAT] = FORMAT_VERSION;
    put_u32(fixed + AT_BLOCK, BACKUP_BLOCK);
    put_u32(fixed + AT_META_SIZE, (uint32_t)meta.size);
    put_u64(fixed + AT_CLUSTER, head->cluster);
    put_u64(fixed + AT_TIME, head->time_ms);
    put_u64(fixed + AT_APP, head->app_hash);
    head->checksum = head_checksum(fixed, buffer_slice(&meta));
    put_u64(fixed + AT_CHECKSUM, head->checksum);

    buffer_append(out, fixed, sizeof fixed);
    buffer_append_slice(out, buffer_slice(&meta));
    buffer_deinit(&meta);
    *writer = (struct backup_writer){.size = head->meta.size, .sum = head->checksum};
    if (writer->size == 0) write_trailer(writer, out);
}

void backup_write(struct backup_writer *writer, struct slice data, struct buffer *out)
{
    assert(data.size <= writer->size - writer->offset);
    assert(data.size % BACKUP_BLOCK == 0 || writer->offset + data.size == writer->size);
    while (data.size > 0) {
        size_t size = data.size < BACKUP_BLOCK ? data.size : BACKUP_BLOCK;
        uint8_t checksum[8];
        put_u64(checksum, raft_chunk_checksum(writer->offset, slice_of(data.data, size)));
        buffer_append(out, checksum, sizeof checksum);
        buffer_append(out, data.data, size);
        writer->sum = hash_pair(writer->sum, get_u64(checksum));
        writer->offset += size;
        data = slice_from(data, size);
        if (writer->offset == writer->size) write_trailer(writer, out);
    }
}
