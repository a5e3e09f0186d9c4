/*
 * The mark: a small file that says up to where the WAL has been acknowledged, and what the database then holds.
 *
 * A torn last transaction and a damaged last transaction look the same in a WAL. The mark tells them apart: it is
 * written after a commit is synced and before it is reported. The mark is not always synced. So it is exact after a
 * clean stop or a killed process, and after a power loss it may be older than the WAL, but never newer. This folder's
 * README lists what is not detected then.
 *
 * Bytes, little-endian:
 *
 *    0  u32  "mcA1"        16  u32  frames
 *    4  u32  sequence      20  u32  0
 *    8  u32  salt 1        24  u64  XXH3(bytes 0..23)
 *   12  u32  salt 2
 *
 * An older release writes only these. The rest is then ignored:
 *
 *   32  u32  frames           48  u64  the log's last index
 *   36  u32  1: stopped       56  u64  print of what the database holds (store_print); 0: not known
 *   40  u64  committed index  64  u64  XXH3(bytes 0..63)
 *
 * The journal's seal may follow at 72 (journal_format.c).
 *
 * A node that stops copies the WAL into the database file, records that here (stopped; synced), and then empties the
 * WAL. From then on the first `frames` is 0: the WAL is not needed.
 *
 * A missing or damaged mark is not an error: it only confirms what the database holds.
 */
#ifndef MOONCLAVE_STORE_MARK_H
#define MOONCLAVE_STORE_MARK_H

#include "store/file.h"

#define STORE_MARK_SEAL_AT 72

/* One generation of the WAL: it is filled, checkpointed, and then filled again from its start. */
struct store_wal_generation {
    uint32_t sequence; /* increases by one each time */
    uint32_t salt[2];
};

struct store_mark {
    struct store_wal_generation generation;
    uint32_t frames; /* acknowledged; 0: none, or unknown */
    bool stopped;    /* after a clean stop: the database file is complete, and the WAL was emptied */
    uint64_t committed; /* the log up to here is known to be committed: a lower bound */
    uint64_t last;
    uint64_t print;
};

bool store_generation_equal(const struct store_wal_generation *a, const struct store_wal_generation *b);

/* Opens the file, creates it durably if missing, and reads it. */
enum error_code store_mark_open(struct store_file *file, sqlite3_vfs *vfs, const char *name,
                                struct store_mark *mark, struct error *error);
/* Does the file hold a valid mark? For inspections; store_mark_open ignores an invalid one. */
enum error_code store_mark_check(struct store_file *file, bool *sound, struct error *error);
enum error_code store_mark_write(struct store_file *file, const struct store_mark *mark, struct error *error);

#endif
