/*
 * Jobs on the file of the app's SQL tables: the host's requests and the store's reports. Jobs run
 * one at a time, in the order given, except that those on SQL_QUEUE have an order of their own and
 * wait for no others. file.h has the rules, and node/tables/ the files.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_JOBS_H
#define MOONCLAVE_REPLICATED_ROWS_JOBS_H

#include "base/error.h"
#include "raft/types/identity.h"
#include "replicated/rows/changes.h"

/* The file has the rows of all entries up to `index`, and `hash` is the state's hash after that
 * entry. Index 0 means no rows. */
struct sql_position {
    uint64_t index, hash;
};

enum sql_file {
    SQL_OWN,
    SQL_ASIDE,     /* the node's previous file, which was damaged or wrong */
    SQL_INCOMING,  /* another node's copy */
    SQL_OF_BACKUP, /* the file of a backup, before its restore */
    SQL_QUEUE,     /* changes that wait for a long write to end */
    SQL_FILES,
};

enum sql_kind {
    /* These change the node's file, and report its position. Except after WRITE, that position is
     * durable. */
    SQL_OPEN, /* opens the file, or creates an empty one */
    /* makes the changes in `bytes` (replicated/rows/changes.h) and sets `position`, in one
       transaction */
    SQL_WRITE,
    SQL_DISCARD, /* sets the file aside, and creates an empty one */
    SQL_ADOPT,   /* replaces the file by the received copy */
    /* replaces it by the backup's file at `from`, or by a new one; makes the changes in `bytes`,
       and sets `position` */
    SQL_RESTORE,

    /* These serve the file as it was frozen by a WRITE. Later writes continue meanwhile. */
    SQL_READ, /* reads and verifies `size` bytes at `offset`, or fewer at the end */
    /* Like READ, for the form that a backup contains (node/tables/writing/packed.h). Reports the
     * `size` of that form. A backup reads it in order, and passes the `checksum` of each report to
     * its next job. For both kinds, the last read fails if the file's checksum is wrong. */
    SQL_READ_PACKED,
    SQL_THAW, /* ends the copy, if there is one, and tries to truncate a long WAL */

    /* Verifies the next megabyte of the node's file, and begins again at its end. Also shrinks a
       file that has many free pages, and refreshes the statistics for the query planner. */
    SQL_SCAN,
    /* Empties the WAL, which has old versions of rows, and deletes SQL_ASIDE. The file must be open
     * and not frozen. UNAVAILABLE means that a reader has prevented this. The first job with each
     * `token`, which is not 0, also rebuilds the search indexes. Erasing deleted integer keys may
     * take several jobs with the same token. */
    SQL_PURGE,
    /* Hashes up to `size` rows from the cursor in `bytes`, and reports `bytes`
       (node/tables/control/range.h). */
    SQL_HASH_RANGE,

    /* These work on `file`. */
    SQL_RECEIVE, /* writes `bytes` at `offset`. Offset 0 begins a new file */
    SQL_CHECK,   /* syncs the file, verifies all its checksums, and reports its position */
    SQL_DELETE,
};

struct sql_job {
    enum sql_kind kind;
    struct sql_position position, from;
    struct slice bytes;
    /* WRITE: if `size` is not 0, the changes are at `offset` in the queue, and have this
     * checksum */
    uint64_t offset, size, checksum;
    bool sync;              /* WRITE: make the file durable */
    bool undoes_purge;      /* RECEIVE: the owner must first forget, durably, that it has purged */
    uint32_t release_pages; /* WRITE: also remove so many free pages from the file */
    /* WRITE: sync, and freeze the file under this number; 0: do not. READ: that number */
    uint64_t copy;
    uint64_t watched; /* WRITE: the set of the columns to report on (watch.h); 0: no report */
    enum sql_file file;
    uint64_t token, end;   /* for the caller */
    char peer[ID_MAX + 1]; /* for the caller */
};

/* Returns true for the jobs that change the node's file. */
static inline bool sql_changes_file(enum sql_kind kind)
{
    return kind == SQL_OPEN || kind == SQL_WRITE || kind == SQL_DISCARD || kind == SQL_ADOPT ||
           kind == SQL_RESTORE;
}

/* Returns true if SQL_OF_BACKUP is gone once this job has succeeded. */
static inline bool sql_takes_upload(const struct sql_job *job)
{
    return job->kind == SQL_RESTORE && job->from.index != 0;
}

/* The WAL of the node's file. */
struct sql_wal {
    uint64_t bytes; /* that are in use */
    bool is_held;   /* a transaction of another program keeps it from being emptied */
};

/* DISK_FULL and UNAVAILABLE mean that the job had no effect, and may be repeated. The cause of
 * UNAVAILABLE is another program's lock. After those errors, only a WRITE leaves the file open.
 * CORRUPT means that the job's file is damaged or missing. Any other error stops the node. */
struct sql_report {
    struct error error;
    struct sql_position position;
    /* WRITE: the size of the frozen file; 0: it was not frozen, because a reader blocked that */
    uint64_t size;
    bool thawed;        /* WRITE: the frozen copy was abandoned for lack of disk space */
    bool was_scattered; /* WRITE: it has rewritten many pages, as rows with random keys do */
    bool has_more;      /* PURGE: it has done a part of its work, and can continue at once */
    /* reported with the node's position, and by SCAN: the size of all pages, and of the free pages
     * that deleted rows have left */
    uint64_t file_bytes, unused_bytes;
    /* reported by THAW, by SCAN and by the jobs that change the file, also if they fail */
    struct sql_wal wal;
    struct buffer bytes; /* READ. WRITE: the changed slots, as watch_note takes them */
    uint64_t checksum;   /* READ_PACKED: of the pages up to the end of `bytes` */
};

#endif
