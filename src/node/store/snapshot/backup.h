/*
 * A backup's bytes: a snapshot as a separate file, for operators. The same bytes on every node.
 * Little-endian:
 *
 *    0  u32  "mcB1"
 *    4  u8   format version
 *    5  u24  0
 *    8  u32  block size: data bytes in a block (65536)
 *   12  u32  meta size
 *   16  u64  the cluster's id
 *   24  u64  time_ms: the replicated clock at its index
 *   32  u64  the hash of the app's bundle
 *   40  u64  checksum = XXH3(meta, seed XXH3(bytes 0..39))
 *   48  meta: raft/types/snapshot_meta.h: index, term, members, the hashes of both trees, how much
 *       data there is
 *       blocks, each: u64 checksum (raft_chunk_checksum of its offset in the data), data; the last
 *       one is as long as the size leaves it. The data is a snapshot's:
 *       node/host/snapshot/restore.c
 *       trailer: u32 "mcBE", u32 0, u64 checksum: the head's, then hash_pair(so far, the block's)
 *       for each block
 *
 * So every byte is covered, damage is located, and a truncated file is recognised.
 *
 * If the meta says has_sql_tables, the packed file of the SQL tables (node/tables/writing/packed.h)
 * follows in the same form, with its own size in the meta.
 *
 * `moonclave backup --history` appends "mcH1", u64 XXH3 of the rest, and a history
 * (lua/moonclave/cli/history.lua).
 *
 * The snapshots of an archive have this format too. lua/moonclave/cli/backups/reader.lua reads it,
 * and writer.lua in that folder writes the backups of replayed states.
 */
#ifndef MOONCLAVE_NODE_STORE_SNAPSHOT_BACKUP_H
#define MOONCLAVE_NODE_STORE_SNAPSHOT_BACKUP_H

#include "base/buffer.h"
#include "raft/types/types.h"

#define BACKUP_BLOCK 65536

struct backup_head {
    uint64_t cluster;
    uint64_t time_ms;
    uint64_t app_hash;
    uint64_t checksum;              /* of the head; set by backup_write_begin */
    struct raft_snapshot_meta meta; /* its configuration is borrowed */
};

/* ---- writing, piece by piece ---- */
struct backup_writer {
    uint64_t size;   /* of the data */
    uint64_t offset; /* given so far */
    uint64_t sum;
};

uint64_t backup_file_size(const struct backup_head *head);
/* Appends the head, and sets its checksum. Without data the trailer follows at once. */
void backup_write_begin(struct backup_writer *writer, struct backup_head *head, struct buffer *out);
/* Appends the next bytes of the data, as blocks. Give whole blocks, except at the end, where the
 * trailer follows. */
void backup_write(struct backup_writer *writer, struct slice data, struct buffer *out);

#endif
