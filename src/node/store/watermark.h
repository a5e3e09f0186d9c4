/*
 * The watermark is the small file FOLDER/acknowledged. It records how much of the WAL and of the
 * journal has been acknowledged, and what the database contained at that moment.
 *
 * After a crash, a torn last write looks the same as a damaged last write, and only the watermark
 * tells them apart. For a transaction, and for the first batch of a segment, it is synced before
 * the write is reported. For other batches of the journal it is synced twice a second
 * (store_sync_watermark), so that a batch costs only one sync. After a power loss the watermark may
 * therefore be older than the journal, but it is never newer.
 *
 * The format is little-endian:
 *
 *    0  u32  "mcA1"                 24  u64  committed index
 *    4  u32  the WAL's sequence     32  u64  the log's last index
 *    8  u32  the WAL's salt 1       40  u64  store_fingerprint; 0: not known
 *   12  u32  the WAL's salt 2       48  u64  term of the last dropped entry
 *   16  u32  frames                 56  u64  index of the last dropped entry
 *   20  u32  1: stopped             64  u64  XXH3(bytes 0..63)
 *
 * The journal's seal may follow at offset 72 (journal/format.c).
 *
 * A node that stops copies the WAL into the database file, syncs a watermark with `stopped` set,
 * and then empties the WAL, which is not needed from then on.
 *
 * The watermark is created before the database. If it is missing or damaged later, nothing confirms
 * where the log ends. The store still opens, and reports that it may have dropped an unknown number
 * of entries (raft_durable.dropped).
 */
#ifndef MOONCLAVE_NODE_STORE_WATERMARK_H
#define MOONCLAVE_NODE_STORE_WATERMARK_H

#include "node/store/file.h"
#include "raft/types/types.h"

#define STORE_WATERMARK_SEAL_AT 72

/* One generation of the WAL: it is filled, checkpointed, and then filled again from its start. */
struct store_wal_generation {
    uint32_t sequence; /* increases by one each time */
    uint32_t salt[2];
};

struct store_watermark {
    struct store_wal_generation generation;
    uint32_t frames; /* acknowledged; 0: none, or unknown */
    bool stopped; /* after a clean stop: the database file is complete, and the WAL was emptied */
    uint64_t committed; /* the log up to here is known to be committed: a lower bound */
    uint64_t last;
    uint64_t fingerprint;
    struct raft_position dropped; /* see raft_durable */
    bool lost; /* not stored: the file was missing or damaged, and all other fields are 0 */
};

bool store_generation_equal(const struct store_wal_generation *a,
                            const struct store_wal_generation *b);

/* Opens the file, creates it if it is missing, and reads it. Writes nothing. */
enum error_code store_watermark_open(struct store_file *file, sqlite3_vfs *vfs, const char *name,
                                     struct store_watermark *watermark, struct error *error);
enum error_code store_watermark_write(struct store_file *file,
                                      const struct store_watermark *watermark, struct error *error);
/* Writes and syncs. */
enum error_code store_watermark_save(struct store_file *file,
                                     const struct store_watermark *watermark, struct error *error);

#endif
