/*
 * Work on the file of the app's SQL tables: what the host asks for, and what the store reports.
 * Jobs are done one at a time, in the order given, except that those on SQL_QUEUE have an order
 * of their own and wait for no others. host/sql/tables.c has the rules, and store/sql/ the
 * files.
 */
#ifndef MOONCLAVE_HOST_SQL_JOBS_H
#define MOONCLAVE_HOST_SQL_JOBS_H

#include "base/error.h"
#include "base/hash.h"
#include "raft/identity.h"

/* The file has the rows of all entries up to `index`. `hash` is the state's after that entry. Index
 * 0: no rows. */
struct sql_position {
    uint64_t index, hash;
};

enum sql_file {
    SQL_OWN,
    SQL_ASIDE,     /* the node's last file, which was damaged or wrong */
    SQL_INCOMING,  /* another node's copy */
    SQL_OF_BACKUP, /* the file of a backup, before its restore */
    SQL_QUEUE,     /* changes that wait for a long write to end */
    SQL_FILES,
};

enum sql_kind {
    /* These change the node's file, and report its position. Except after WRITE, that position is
     * durable. */
    SQL_OPEN, /* opens the file, or creates an empty one */
    /* makes the changes in `bytes` (host/sql/rows.h) and sets `position`, in one transaction */
    SQL_WRITE,
    SQL_DISCARD, /* sets the file aside, and creates an empty one */
    SQL_ADOPT,   /* replaces the file by the received copy */
    /* replaces it by the backup's file at `from`, or by a new one with `bytes`; sets `position` */
    SQL_RESTORE,

    /* These give out the file as it was frozen by a WRITE. Later writes go on meanwhile. */
    SQL_READ, /* reads `size` bytes at `offset`, or fewer at the end */
    SQL_THAW,

    /* These work on `file`. */
    SQL_RECEIVE, /* writes `bytes` at `offset`. Offset 0 begins a new file */
    SQL_CHECK,   /* syncs and checks the file, and reports its position */
    SQL_DELETE,
};

struct sql_job {
    enum sql_kind kind;
    struct sql_position position, from;
    struct slice bytes;
    /* WRITE: with a size, the changes are there in the queue, with this hash */
    uint64_t offset, size, checksum;
    bool sync; /* WRITE: make the file durable */
    /* WRITE: sync, and freeze the file under this number; 0: do not. READ: that number */
    uint64_t copy;
    enum sql_file file;
    uint64_t token, end;   /* for the caller */
    char peer[ID_MAX + 1]; /* for the caller */
};

/* DISK_FULL and UNAVAILABLE mean that the job was not done, and may be repeated. After that, only a
 * WRITE leaves the file open. CORRUPT: the job's file is damaged or missing. Any other error ends
 * the node. */
struct sql_report {
    struct error error;
    struct sql_position position;
    /* WRITE: bytes of the frozen file; 0: it was not frozen, because a reader was in the way */
    uint64_t size;
    bool thawed; /* WRITE: the frozen file was given up, for lack of disk space */
    /* with the node's position: the pages of its file that deleted rows have left */
    uint64_t unused_bytes;
    struct buffer bytes; /* READ */
};

/* Sets of tables are 64 bits. Tables may share a bit. */
static inline uint64_t sql_bit(struct slice name)
{
    return UINT64_C(1) << hash_bytes(name.data, name.size) % 64;
}

#endif
