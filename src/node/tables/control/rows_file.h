/*
 * The life of a node's SQL file, as a state machine without I/O: rows_file_step takes an event, and
 * returns jobs (jobs.h). Its owner gives those jobs to the store, and their reports back to the
 * state machine. README.md describes the states.
 *
 * The owner may read all fields of struct rows_file, and changes them only through these functions.
 * "The state" is the app's replicated state, an index is an index of the log, and a time is in
 * microseconds on a monotonic clock.
 */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_ROWS_FILE_H
#define MOONCLAVE_NODE_TABLES_CONTROL_ROWS_FILE_H

#include "replicated/rows/jobs.h"

enum rows_state {
    ROWS_FILE_UNUSED,     /* the node needs no file */
    ROWS_FILE_CLOSED,     /* it is being opened or replaced, or waits for that */
    ROWS_FILE_BEHIND,     /* it lacks rows that only a copy can bring */
    ROWS_FILE_UNVERIFIED, /* it lacks no rows, but may belong to another history */
    ROWS_FILE_VERIFIED,   /* the state has passed its position, with the same hash */
    ROWS_FILE_SUPERSEDED, /* a restore has replaced the state, and the backup's file must follow */
    ROWS_FILE_WRONG,      /* it must be set aside, but is still open */
    ROWS_FILE_DISCARDING, /* it must be set aside, and is closed */
    ROWS_FILE_STATES,
};

/* The unwritten changes are, oldest first, in `batch`, in the queue on the disk, and in `pending`.
 */
struct rows_writes {
    struct buffer batch; /* changes that are being written, or must be written again */
    struct sql_position batch_position;
    struct buffer queue;  /* an array of the WRITE jobs whose changes are in the queue file */
    uint64_t queue_end;   /* the size of the queue file */
    bool queuing;         /* a job is appending to that file */
    size_t queuing_bytes; /* the first bytes of `pending` that this job has; 0: they were dropped */
    struct buffer pending;
    /* The next batch ends at this position, with the first cut_bytes of `pending`; index 0: none */
    struct sql_position cut;
    size_t cut_bytes;
    /* the last two indexes at which a batch has ended, the newest first */
    uint64_t batch_ends[2];
    uint64_t first;   /* no earlier entry has unwritten changes; 0: no entry has any */
    uint64_t counted; /* unwritten bytes before `pending` that count towards delaying commands */
    uint64_t wanted, to_sync;   /* the indexes that a reader and a snapshot are waiting for */
    uint64_t next_us;           /* writes that can wait do not begin before this time */
    uint64_t begun_us;          /* when the last write began */
    uint64_t long_us;           /* when the pending write counts as long; 0: there is none */
    unsigned long_count;        /* long writes since the writer last kept up */
    uint64_t stretch;           /* batches are this many times their usual length; 0 counts as 1 */
    uint64_t stretch_us;        /* they are not stretched before this time, because of readers */
    uint64_t import_stretch_us; /* the same while they have rows of an import */
    uint64_t imported;          /* the index of the last entry with such rows */
    uint64_t reader;            /* the index that the last reader has waited for */
    uint64_t reader_us;         /* when that reader is forgotten */
    uint64_t recorded;          /* the last entry with a read record */
    uint64_t expired; /* the read records up to this index are deleted by a write that has begun */
};

/* The copy that this node serves to other nodes and to backups. */
struct rows_frozen {
    uint64_t copy; /* its number; 0: none */
    uint64_t index;
    uint64_t size;     /* 0: the file is being frozen */
    uint64_t asked_us; /* when another node last asked for it */
    uint64_t until_us;
    unsigned backups; /* the number of backups that are reading it */
    uint64_t backup_until_us;
};

struct rows_file {
    enum rows_state state;
    bool busy; /* a job that changes the file is pending. There is at most one */
    struct sql_position position;
    uint64_t base;   /* the file must have the entries up to here; `writes` has the later ones */
    uint64_t synced; /* the file durably has the entries up to here */
    uint64_t generation; /* counts how often a file was opened */
    /* where the file was verified when it was closed; index 0: it was not */
    struct sql_position verified;
    struct rows_writes writes;
    struct rows_frozen frozen;
    bool freeze_failed; /* the last attempt to freeze the file was blocked, usually by a reader */

    /* The last restore of a backup. It stays pending while the file is closed or set aside. */
    struct rows_restore {
        bool is_pending;
        struct sql_position backup, position; /* of the file before and after the restore */
        struct buffer changes; /* these create the app's tables, in case the backup has no file */
    } restore;
    struct sql_position upload; /* of SQL_OF_BACKUP; index 0: it is not known to be complete */

    /* why the last job must be repeated: DISK_FULL, or UNAVAILABLE for a lock; otherwise OK */
    enum error_code obstacle;
    uint64_t again_us;   /* the file is not changed before this time */
    struct error damage; /* why a file was last set aside; code OK: none was */
    uint64_t rejected;   /* the index of the last file that had the wrong hash */

    uint64_t bytes, unused_bytes; /* all pages of the file, and its free pages */
    struct sql_wal wal;
    uint64_t truncate_us; /* a long WAL is not truncated before this time */
    uint64_t scan_us;     /* when the next SQL_SCAN is due; UINT64_MAX: one is pending */
    bool is_purging;      /* a SQL_PURGE is pending */
    uint64_t purged; /* the value of rows_owner.purging for which SQL_PURGE has last succeeded */
    /* for each of the other files: it may exist, and must be deleted when it is no longer used */
    bool exists[SQL_FILES];
};

/* The owner's settings and situation at the time of a call. */
struct rows_owner {
    uint64_t now_us;
    uint64_t timeout_us; /* the election timeout */
    uint64_t retry_us;   /* the pause after a job has met a full disk or a lock */
    size_t behind_bytes; /* a leader proposes nothing while this many bytes are unwritten */
    uint64_t applied;    /* the index of the state */
    uint64_t saving;     /* the index of the snapshot that is being taken; 0: none */
    uint64_t purging;    /* the index of the purge that is not complete; 0: none */
    uint64_t unneeded;   /* the read records up to this index may be deleted */
    bool has_tables;     /* the app has or has had SQL tables */
    bool is_loading;     /* the state is being loaded from a snapshot */
    bool is_trusted;     /* the state is neither disputed nor known to be wrong */
    bool is_unchecked;   /* the state is being replayed towards a recorded hash */
    bool is_fetching;    /* a copy is being received into SQL_INCOMING */
};

enum rows_event_type {
    ROWS_EVENT_NEEDED,  /* the node needs a file from now on */
    ROWS_EVENT_APPLIED, /* the entry owner.applied has made `changes`, and has this read `record` */
    /* the state is replaced by a snapshot, which needs the rows up to position.index; 0: none */
    ROWS_EVENT_SNAPSHOT,
    /* the next APPLIED restores a backup, whose file is at `position`; index 0: it has no file */
    ROWS_EVENT_RESTORE,
    ROWS_EVENT_COMPARED, /* `matches` answers effects.must_compare */
    ROWS_EVENT_DAMAGED,  /* the file is damaged or wrong, for this `reason` */
    ROWS_EVENT_REPORT,   /* a `job` has ended with this `report`; also one of the owner's own */

    /* The owner sends these two in each iteration of its event loop. */
    ROWS_EVENT_SETTLE, /* notices that a restore is complete, or that a snapshot is loaded */
    ROWS_EVENT_TICK,   /* starts the jobs that are due */

    /* replaces the file by SQL_INCOMING. It must be open, and not busy, wrong or superseded */
    ROWS_EVENT_ADOPT,
    ROWS_EVENT_EVICT,  /* sets the file aside to make space for a copy. It must not be busy */
    ROWS_EVENT_FREEZE, /* freezes the file as `copy`. Requires rows_file_may_freeze */
    ROWS_EVENT_PURGE,  /* starts the work for owner.purging, if nothing prevents it now */
    /* says whether SQL_OF_BACKUP `is_used`, and at which `position` a check has found it complete;
     * index 0: none has. It is deleted once it is not used */
    ROWS_EVENT_UPLOAD,
    /* ends a batch at owner.applied, so that the file has exactly those rows for a moment. A copy
     * or a long write may prevent that */
    ROWS_EVENT_CUT,
    ROWS_EVENT_TYPES,
};

/* An event has the fields that its type names. They are borrowed for the step. */
struct rows_event {
    enum rows_event_type type;
    uint64_t state_hash; /* in all events: the hash of the state at owner.applied */
    struct slice changes, record;
    bool is_import; /* The changes are those of an import. */
    struct sql_position position;
    bool matches, is_used;
    const char *reason;
    const struct sql_job *job;
    const struct sql_report *report;
    uint64_t copy;
};

#define ROWS_JOBS_MAX 6

struct rows_effects {
    struct sql_job jobs[ROWS_JOBS_MAX]; /* in order. Their bytes are valid until the next step */
    size_t job_count;
    /* The state has reached file.position. The next event must say whether it had that hash. */
    bool must_compare;
    bool found_damage;   /* the file will be set aside, and file.damage says why */
    bool met_obstacle;   /* the reported job will be repeated, and is the first to fail so */
    bool is_fatal;       /* the reported error must stop the node */
    size_t record_bytes; /* the size of the read record that APPLIED has kept for writing */
};

/* `has_upload` says whether an earlier process has left SQL_OF_BACKUP. */
void rows_file_init(struct rows_file *file, bool has_upload);
void rows_file_deinit(struct rows_file *file);
/* Handles one event, and fills in the effects. */
void rows_file_step(struct rows_file *file, const struct rows_owner *owner,
                    const struct rows_event *event, struct rows_effects *effects);

/* ---- requests, which take effect in later ticks ---- */

/* Has the rows up to `index` written without delay, because a reader waits for them. */
void rows_file_want(struct rows_file *file, uint64_t index);
/* Returns true if the file durably has the entries up to `index`. Otherwise it schedules a sync. */
bool rows_file_sync(struct rows_file *file, uint64_t index);
/* Keeps the frozen copy until this time, because another node has asked for it. */
void rows_file_keep_for_node(struct rows_file *file, uint64_t now_us, uint64_t until_us);
/* A backup begins (`change` is +1), continues (0) or finishes (-1) reading this copy. */
void rows_file_keep_for_backup(struct rows_file *file, uint64_t now_us, uint64_t copy, int change);

/* ---- questions ---- */

const char *rows_state_name(enum rows_state state);
bool rows_file_is_open(const struct rows_file *file);
bool rows_file_is_wrong(const struct rows_file *file); /* It must be set aside. */
/* Returns true if commands may read the file, because it is verified or ahead of this index. */
bool rows_file_is_usable(const struct rows_file *file, uint64_t applied);
/* Returns true if SELECTs may read the file. */
bool rows_file_is_readable(const struct rows_file *file, const struct rows_owner *owner);
/* Returns the index up to which a SELECT would now see all rows, or 0 if it may not read. */
uint64_t rows_file_reached(const struct rows_file *file, const struct rows_owner *owner);
/* These two return false while too many changes are unwritten. The first also does while the node
 * needs a file that is not usable. */
bool rows_file_lets_apply(const struct rows_file *file, const struct rows_owner *owner);
bool rows_file_lets_propose(const struct rows_file *file, const struct rows_owner *owner);
/* Returns true if some of the unwritten changes are those of an import. */
bool rows_file_has_import(const struct rows_file *file);
/* Returns false if an import of this many bytes should wait for the end of the running write. */
bool rows_file_lets_import(const struct rows_file *file, const struct rows_owner *owner,
                           size_t bytes);
/* Returns true while a long write, such as building an index, keeps the file behind the state. */
bool rows_file_is_delayed(const struct rows_file *file, uint64_t now_us);
/* Returns the index of the copy that this node could serve now, or 0. It may be ahead of the state,
 * because a leader that has restarted may be unable to commit anything until a follower has that
 * copy. */
uint64_t rows_file_offer(const struct rows_file *file, const struct rows_owner *owner);
/* Returns true if the file can be frozen at that index now. */
bool rows_file_may_freeze(const struct rows_file *file, const struct rows_owner *owner);
/* Returns the number of the copy that is frozen at exactly this index, or 0. */
uint64_t rows_file_copy_at(const struct rows_file *file, uint64_t index);
/* Returns true if no file has a row that was deleted before the purge at this index. */
bool rows_file_is_purged(const struct rows_file *file, uint64_t index);
/* Returns when a tick is needed at the latest, or 0 if no work is waiting for a time. */
uint64_t rows_file_wakes_us(const struct rows_file *file, uint64_t now_us);

#endif
