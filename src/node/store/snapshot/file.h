/*
 * The format of a snapshot's file, for snapshot.c and inspect/ only. FOLDER/snapshot-N,
 * little-endian:
 *
 *    0  u32  "mcS1"
 *    4  u8   format version
 *    5  u8   kind: 0 taken here, 1 received
 *    6  u16  0
 *    8  u32  block size: data bytes in a block
 *   12  u32  meta size
 *   16  u64  checksum = XXH3(meta, seed XXH3(bytes 0..15))
 *   24  meta: raft/types/snapshot_meta.h
 *       blocks, each: u64 checksum (raft_chunk_checksum of its offset in the data), data.
 *       The last block may be shorter, as the size in the meta says
 *
 * A snapshot taken here gets its header last, when its size is known: without a valid header the
 * file is an orphan. A received snapshot has its header first, and is valid up to its last valid
 * block. The meta in the log's database decides which file the node starts from.
 */
#ifndef MOONCLAVE_NODE_STORE_SNAPSHOT_FILE_H
#define MOONCLAVE_NODE_STORE_SNAPSHOT_FILE_H

#include "node/store/file.h"
#include "node/store/snapshot/snapshot.h"

#define STORE_SNAPSHOT_MAGIC       0x3153636d /* "mcS1" */
#define STORE_SNAPSHOT_HEADER_SIZE 24
#define STORE_SNAPSHOT_BLOCK       65536
/* Sync after this many bytes, so that the log's next sync does not wait for them. */
#define STORE_SNAPSHOT_SYNC_BYTES (512u << 10)

enum snapshot_kind { SNAPSHOT_TAKEN = 0, SNAPSHOT_RECEIVED = 1 };

enum snapshot_use { SLOT_FREE, SLOT_TAKING, SLOT_INCOMING, SLOT_COMPLETE };

struct snapshot_slot {
    const char *name;
    enum snapshot_use use;
    struct store_file file;         /* open, unless the slot is free */
    struct buffer header;           /* with the meta's bytes */
    struct raft_snapshot_meta meta; /* its configuration is within header */
    uint32_t block;
    bool verified;      /* incoming: what an earlier process left has been verified */
    uint64_t size;      /* data bytes taken so far */
    struct buffer rest; /* the last bytes, which do not fill a block yet */
    uint64_t unsynced;
};

/* Returns the slot of the oldest complete snapshot with at least this index, or null. */
struct snapshot_slot *snapshots_from(struct store_snapshots *snapshots, raft_index index);
/* Returns the offset of a block in the file. */
uint64_t snapshot_block_at(const struct snapshot_slot *slot, uint64_t number);
/* Replaces the content of `out` by one verified block. The caller may continue after CORRUPT
 * only. */
enum error_code snapshot_read_block(struct snapshot_slot *slot, uint64_t number, struct buffer *out,
                                    struct error *error);

#endif
