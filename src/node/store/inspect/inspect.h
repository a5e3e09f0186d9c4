/*
 * Inspects the folder of a stopped node, for tools: what it holds, and all damage in it.
 *
 * store_open stops at the first error. An inspection continues, and reports each error with its
 * file, entry and offset. It runs the store's own code on an overlay (vfs_overlay.h), so SQLite may
 * recover a WAL and the store may create a watermark, but no byte of the folder changes. If the WAL
 * is damaged, the inspection shows the state before the damage if that fits the database file, and
 * otherwise the state of the last checkpoint.
 *
 * The inspection holds the folder's lock, so the folder of a running node is rejected, and no node
 * can start on it meanwhile. A process can have one inspection at a time.
 */
#ifndef MOONCLAVE_NODE_STORE_INSPECT_INSPECT_H
#define MOONCLAVE_NODE_STORE_INSPECT_INSPECT_H

#include "base/error.h"
#include "node/store/meta.h"
#include "raft/types/types.h"

struct store_inspection;

/* The parts of a folder that may be damaged, each with a name and a text. Findings in WATERMARK and
 * DROPPED do not keep a node from starting. */
#define STORE_PART_TABLE(X) \
    X(DATABASE, "database") \
    X(WAL, "wal") \
    X(WATERMARK, "watermark") \
    X(IDENTITY, "identity") \
    X(HARD_STATE, "hard_state") \
    X(SNAPSHOT_META, "snapshot_meta") \
    X(BASE, "base") \
    X(FIRST, "first_configuration") \
    X(LOG, "log") \
    X(SNAPSHOT, "snapshot") \
    X(STRAY_WAL, "stray_wal") \
    X(DROPPED, "dropped")

enum store_part {
#define X(name, text) STORE_PART_##name,
    STORE_PART_TABLE(X)
#undef X
};
const char *store_part_name(enum store_part part);

/* One error. `index` and `offset` are 0 where they do not apply. */
struct store_finding {
    enum store_part part;
    /* CORRUPT for damage, VERSION for a format that a newer release may be able to read, or IO for
     * a failed read. */
    enum error_code code;
    const char *file; /* its path; borrowed from the inspection */
    raft_index index;
    uint64_t offset;
    char text[ERROR_TEXT_MAX]; /* the error, without file and position */
};

/* The folder's content, as far as it is undamaged. */
struct store_overview {
    const char *folder;                 /* as resolved */
    bool has[STORE_META_ROWS];          /* the row with this key is undamaged */
    struct store_meta meta;             /* its configurations belong to the inspection */
    raft_index first_index, last_index; /* rows of the log; 0: there are none */
    raft_term last_term;                /* of the last one that can be read, or of the snapshot */
    raft_index committed; /* the log up to here was known to be committed: a lower bound */
    uint64_t bytes;       /* of database, WAL, journal and the snapshot */
};

/* Opens a folder, and returns OK even if everything in it is damaged. Returns UNAVAILABLE if a
 * process uses the folder, NOT_FOUND if it holds no node's data, VERSION if it has the format of an
 * earlier release, and IO if it cannot be read. */
enum error_code store_inspect_open(const char *folder, struct store_inspection **inspection,
                                   struct error *error);
void store_inspect_close(struct store_inspection *inspection); /* null is allowed */

/* Returns the overview, which is valid after opening, and complete after store_inspect_check. */
const struct store_overview *store_inspect_overview(const struct store_inspection *inspection);

/* Receives findings and progress. Each function may be null. */
struct store_inspector {
    void *context;
    void (*found)(void *context, const struct store_finding *finding);
    void (*progress)(void *context, uint64_t done, uint64_t total); /* bytes, about */
};

/* Checks the whole folder. Of similar findings, such as damaged entries or blocks of a snapshot,
 * only the first STORE_FINDINGS_ALIKE are reported, followed by one finding that gives the number
 * of the others. */
#define STORE_FINDINGS_ALIKE 8
void store_inspect_check(struct store_inspection *inspection,
                         const struct store_inspector *inspector);

/* Reads the log's rows from `first` to `last`, ascending or descending, until `row` returns false.
 * For a damaged row `entry` is null, and `damage` says what is wrong; otherwise its payload is
 * borrowed for the call. Only the rows are checked here, not the chain between them. An error: no
 * (more) rows can be read. */
typedef bool store_inspect_row(void *context, raft_index index, const struct raft_entry *entry,
                               const struct error *damage);
enum error_code store_inspect_rows(struct store_inspection *inspection, raft_index first,
                                   raft_index last, bool descending, store_inspect_row *row,
                                   void *context, struct error *error);

/* Returns the oldest snapshot that the log continues. It is borrowed from the inspection. */
const struct raft_snapshot_meta *store_inspect_oldest(struct store_inspection *inspection);
/* Reads the oldest or the current snapshot in verified pieces, until `take` returns false.
 * NOT_FOUND, CORRUPT. */
enum error_code store_inspect_snapshot(struct store_inspection *inspection, bool oldest,
                                       bool (*take)(void *context, struct slice bytes),
                                       void *context, struct error *error);

#endif
