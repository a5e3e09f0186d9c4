/*
 * The WAL, read before SQLite reads it.
 *
 * SQLite stops at the first frame with a wrong checksum, and silently drops every later commit. For
 * a torn last transaction that is right: it was never acknowledged. For damage it loses votes and
 * acknowledged entries. The scan distinguishes the two, and rejects damage.
 *
 * The file (as SQLite documents it; header fields are big-endian):
 *
 *   header, 32 bytes           frame, 24 bytes and a page
 *    0  u32  magic              0  u32  page number
 *    4  u32  version            4  u32  pages of the database after this commit; 0: no commit
 *    8  u32  page size          8  u32  salt 1
 *   12  u32  sequence          12  u32  salt 2
 *   16  u32  salt 1            16  u32  checksum, 2 words
 *   20  u32  salt 2            24  page
 *   24  u32  checksum, 2 words
 *
 * The header's checksum covers the 24 bytes before it. A frame's continues the stored checksum of
 * the frame before (at first: the header's) over its own first 8 bytes and its page. Frames with
 * other salts are older: ignored.
 *
 * A valid WAL has the committed frames, and after them anything that was not acknowledged: a torn
 * transaction (any of its sectors may be missing, its commit frame may be there without the
 * others), or the remains of transactions rejected by a full disk. SQLite starts writing a
 * transaction only after the previous one is synced, so:
 *
 *   a frame that continues a commit frame which is not among the committed ones
 *   proves that an acknowledged commit is damaged,
 *
 * and a torn or rejected write cannot look like that. "Continues" means: its own checksum agrees
 * with that frame's stored checksum, or with the checksum that frame should have had (SQLite's sum
 * can be run backwards). The last transaction has no successor; the watermark covers it
 * (watermark.h). If the watermark is lost, a transaction that is not whole is rejected, because it
 * may hold a vote.
 */
#ifndef MOONCLAVE_NODE_STORE_WALSCAN_H
#define MOONCLAVE_NODE_STORE_WALSCAN_H

#include "node/store/watermark.h"

struct store_walscan {
    bool valid; /* the WAL has a valid header */
    struct store_wal_generation generation;
    uint32_t page_size;
    uint32_t frames;     /* committed: what SQLite will recover */
    uint64_t damaged_at; /* after CORRUPT: the offset */
    bool stray; /* after CORRUPT: the file appeared after the node had stopped, and is not needed */
};

/* Reads the whole WAL and describes it in *scan. Returns CORRUPT with the file and the offset if an
 * acknowledged commit is damaged, or the error of a failed read. */
enum error_code store_walscan(struct store_file *wal, const struct store_watermark *watermark,
                              struct store_walscan *scan, struct error *error);

/* Rewrites the committed frames that the watermark does not cover, unchanged, and syncs. They may
 * be only in the page cache: the process that wrote them was killed before its sync, or its sync
 * failed, after which the cache considers them clean. From now on they are reported as durable, so
 * they must be. */
enum error_code store_wal_adopt(struct store_file *wal, const struct store_walscan *scan,
                                const struct store_watermark *watermark, struct error *error);

/* Returns true if the WAL holds exactly the frames that the watermark covers, in which case the
 * database must match the fingerprint in the watermark. A WAL without committed frames does not
 * count, because it may have been restarted after a checkpoint that the watermark does not
 * record. */
bool store_wal_matches_watermark(const struct store_walscan *scan,
                                 const struct store_watermark *watermark);

/* Reads the generation from a WAL's header; false: the header is not valid. */
bool store_wal_header(const uint8_t *header, struct store_wal_generation *generation,
                      uint32_t *page_size);

#define STORE_WAL_HEADER_SIZE 32
#define STORE_STRAY_WAL \
    "the file was not here when the node stopped, and the database is complete without it"

/* The two words of SQLite's checksum of a WAL. */
struct wal_sum {
    uint32_t a, b;
};

/* Continues a checksum over these bytes, whose size is a multiple of 8. */
struct wal_sum wal_sum_forward(bool big_endian, struct wal_sum sum, const uint8_t *bytes,
                               size_t size);

#endif
