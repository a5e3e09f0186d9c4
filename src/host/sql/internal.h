/*
 * The state of sql/, and the functions that only its own files and the top of the host call.
 */
#ifndef MOONCLAVE_HOST_SQL_INTERNAL_H
#define MOONCLAVE_HOST_SQL_INTERNAL_H

#include "host/sql/sql.h"

struct row_reads {
    atomic_bool allowed; /* the file is open, and is either verified or ahead of the state */
    /* The machine's call writes these two: where its last lookup has found the file, or 0; and a
     * failure of the disk. */
    raft_index found_index;
    struct error error;
    uint64_t retry_us;             /* a suspended entry is not repeated before this time */
    raft_index recorded;           /* the last entry with a read record */
    raft_index snapshot, previous; /* the two newest snapshots that `unneeded` takes into account */
    /* The records up to these indexes may be deleted, and are deleted by a write that has begun. */
    raft_index unneeded, expired;
    /* Counts the beginnings and ends of lookups, so it is odd during one. The event loop has seen
     * the value `seen` since seen_us. */
    atomic_uint progress;
    unsigned seen;
    uint64_t seen_us;
};

struct sql {
    struct row_reads reads;
    bool active; /* this node needs the file */

    /* The file. At most one job that changes it is pending. */
    bool open, busy;
    bool verified; /* the state has passed the file's position, with the same hash */
    bool discards; /* the file is wrong, and the next job sets it aside */
    struct sql_position file;
    raft_index synced;
    raft_index purged; /* the value of host->purging for which SQL_PURGE has last succeeded */
    uint64_t file_bytes, unused_bytes; /* all pages of the file, and its free pages */
    struct sql_wal wal;
    uint64_t truncate_us; /* a long WAL is not truncated before this time */
    bool locked;          /* the last job has found the file locked by another program */
    /* writes that can wait do not begin before next_write_us, and no job begins before again_us */
    uint64_t next_write_us, again_us;
    uint64_t generation;
    uint64_t scan_us;    /* when the next SCAN job is due; UINT64_MAX: one is pending */
    struct error damage; /* why a file was last set aside since the start; code OK: none was */
    /* for each of the other files: it may exist, and must be deleted when it is no longer used */
    bool exists[SQL_FILES];

    /* The file must have the entries up to `base`. The changes of those applied since are, oldest
     * first, in `batch`, in the queue on the disk, and in `pending`. */
    raft_index base;
    struct buffer batch; /* changes that are being written, or must be written again */
    struct sql_position batch_position;
    struct buffer queue; /* an array of the WRITE jobs whose changes are in the queue file */
    uint64_t queue_end;  /* the size of the queue file */
    bool queuing;        /* a job is appending the first bytes of `pending` to that file */
    bool queue_is_stale; /* those bytes were dropped meanwhile */
    struct buffer pending;
    uint64_t counted; /* unwritten bytes before `pending` that count towards delaying commands */
    uint64_t long_us; /* when the pending write counts as long; 0: there is none */
    unsigned long_writes;       /* long writes since the writer last kept up */
    raft_index first;           /* no earlier entry has unwritten changes; 0: no entry has any */
    raft_index wanted, to_sync; /* the indexes that a reader and a snapshot are waiting for */
    raft_index to_freeze;       /* a copy that includes this index was asked for; 0: none */
    bool freeze_failed; /* the last attempt to freeze the file was blocked, usually by a reader */

    uint64_t hold_until_us; /* a follower has asked this node to keep offering the same snapshot */

    /* A restore has replaced the state at `restored`, so the file must be replaced by the
     * backup's. */
    bool restores;
    struct sql_position restored, backup;
    /* the change that creates the app's tables, in case the backup has no file */
    struct buffer schema;

    /* The copy that this node serves to other nodes and to backups. */
    struct frozen {
        uint64_t copy; /* its number; 0: none */
        raft_index index;
        uint64_t size;     /* 0: the file is being frozen */
        uint64_t asked_us; /* when another node last asked for it */
        uint64_t until_us;
        uint64_t reading; /* the round whose pieces are being read; 0: none */
        unsigned backups; /* the number of backups that are reading it */
        uint64_t backup_until_us;
    } frozen;

    /* The copy that this node fetches. */
    struct fetch {
        enum { FETCH_NONE, FETCH_RECEIVING, FETCH_CHECKING, FETCH_CHECKED } stage;
        uint64_t round, attempts;
        struct raft_id source;
        uint64_t copy, size, offset; /* copy 0: the source has not answered yet */
        uint64_t end; /* of the current window; UINT64_MAX: the source has not begun to send it */
        raft_index index;
        raft_index rejected; /* the index of the last file that had the wrong hash */
        unsigned writing;    /* pending jobs */
        uint64_t again_us, moved_us;
        raft_index offered; /* the snapshot that the leader last offered, at offered_us */
        uint64_t offered_us;
        /* The last copy did not fit, and needs this much free space; 0: it did fit. */
        uint64_t needed_bytes, shortage_until_us;
        struct raft_id witness; /* the member that offered it; none: a second one has done so too */
    } fetch;

    /* The file of a backup that an operator sends before a restore. */
    struct upload {
        uint64_t id, size;
        uint64_t active_us; /* the last request; 0: none since the start */
        bool busy;
        struct sql_position checked; /* index 0: the file has not been checked yet */
        struct error error;
    } upload;
};

/* ---- copies.c ---- */
/* Returns false if the message must be dropped, because it offers a snapshot and the SQL rows must
 * be fetched first. */
bool copies_admit(struct host *host, const struct raft_message *message);
/* Called while a slow link is delivering data from that node. */
void copies_arriving(struct host *host, const char *from);
void copies_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);
void copies_poll(struct host *host);

/* ---- reads.c ---- */
/* Appends the change that stores the applied entry's read record, if it has one. */
void records_append(struct host *host, struct buffer *changes);
/* Appends the change that deletes old read records, if any are due. */
void records_expire(struct row_reads *reads, struct buffer *changes);
/* Handles the failures of lookups, and resumes a suspended call. Returns true if there is more
 * work. */
bool row_reads_poll(struct host *host);
/* Returns true if a read has waited for the disk so long that other nodes should serve instead. */
bool row_reads_stalled(const struct host *host);
/* Returns what a read is waiting for: "snapshot", "disk", "copy" or "writer"; or null. */
const char *row_reads_wait(const struct host *host);

/* ---- tables.c ---- */
bool sql_poll(struct host *host); /* Starts the copies and writes that are due. */
uint64_t sql_wakes_us(const struct host *host);
void sql_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);
void sql_queued(struct host *host, const struct sql_job *job, const struct sql_report *report);
void sql_free_changes(struct sql *tables);
/* Records whether a file is in use, and deletes it once it no longer is. */
void sql_tidy(struct host *host, enum sql_file file, bool is_used);
void sql_submit(struct host *host, const struct sql_job *job);
/* Returns the index of the copy that this node could serve now, or 0. It may be ahead of the state,
 * because a leader that has restarted may be unable to commit anything until a follower has that
 * copy. */
raft_index sql_offer(const struct host *host);

/* ---- upload.c ---- */
void upload_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);
void upload_expire(struct host *host);

#endif
