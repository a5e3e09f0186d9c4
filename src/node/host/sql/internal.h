/*
 * The state of sql/, and the functions that only its own files and the top of the host call.
 */
#ifndef MOONCLAVE_NODE_HOST_SQL_INTERNAL_H
#define MOONCLAVE_NODE_HOST_SQL_INTERNAL_H

#include "node/host/sql/compare_rows.h"
#include "node/host/sql/sql.h"
#include "node/tables/control/rows_file.h"
#include "node/tables/control/unwritten.h"
#include "node/tables/control/watch.h"

struct row_reads {
    atomic_bool allowed; /* rows_file_is_usable, for the thread of a lookup */
    /* The machine's call writes these two: where its last lookup has found the file, or 0; and a
     * failure of the disk. */
    raft_index found_index;
    struct error error;
    uint64_t retry_us;    /* a suspended entry is not repeated before this time */
    raft_index forgotten; /* the machine has forgotten unwritten changes up to this index */
    raft_index snapshot, previous; /* the two newest snapshots that `unneeded` takes into account */
    raft_index unneeded;           /* the read records up to this index may be deleted */
    /* Counts the beginnings and ends of lookups, so it is odd during one. The event loop has seen
     * the value `seen` since seen_us. */
    atomic_uint progress;
    unsigned seen;
    uint64_t seen_us;
};

struct sql {
    struct rows_file file;
    uint64_t changed; /* for sql_take_changed */
    struct rows_unwritten unwritten;
    struct watch_history *watched; /* borrowed from the live queries; may be null */
    struct row_reads reads;
    struct row_comparison comparison;
    struct row_passes passes;

    /* The last result of ports.tables_progress, and since when it has been the same. */
    unsigned writer_progress;
    uint64_t writer_progress_us;

    /* The copy that this node serves. */
    raft_index to_freeze; /* a copy that includes this index was asked for; 0: none */

    /* The copy that this node fetches. */
    struct fetch {
        enum { FETCH_NONE, FETCH_RECEIVING, FETCH_CHECKING, FETCH_CHECKED } stage;
        uint64_t round, attempts;
        struct raft_id source;
        uint64_t copy, size, offset; /* copy 0: the source has not answered yet */
        uint64_t end; /* of the current window; UINT64_MAX: the source has not begun to send it */
        raft_index index;
        unsigned writing; /* pending jobs */
        uint64_t again_us, moved_us;
        raft_index offered; /* the snapshot that the leader last offered, at offered_us */
        uint64_t offered_us;
        /* The last copy did not fit, and needs this much free space; 0: it did fit. */
        uint64_t needed_bytes, shortage_until_us;
        struct raft_id witness; /* the member that offered it; none: a second one has done so too */
    } fetch;

    /* The leader's last offer of a snapshot, which waits for that copy. */
    struct deferred_offer {
        uint64_t until_us; /* when it is too old to be answered; 0: there is none */
        struct identity from;
        struct raft_message message;
        struct buffer configuration; /* The message points to it. */
    } deferred;

    /* The file of a backup that an operator sends before a restore. */
    struct upload {
        uint64_t id, size;
        uint64_t active_us; /* the last request; 0: none since the start */
        bool busy;
        struct sql_position checked; /* index 0: the file has not been checked yet */
        struct error error;
    } upload;
};

static inline bool sql_is_used(const struct host *host)
{
    return host->sql->file.state != ROWS_FILE_UNUSED;
}

/* ---- copies.c ---- */
/* Returns false if the message must wait, because it offers a snapshot and the SQL rows must be
 * fetched first. */
bool copies_admit(struct host *host, const struct identity *from,
                  const struct raft_message *message);
/* Returns such an offer once, when the rows have arrived, and otherwise null. It is borrowed. */
const struct deferred_offer *copies_release_offer(struct host *host);
/* Called while a slow link is delivering data from that node. */
void copies_arriving(struct host *host, const char *from);
void copies_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);
void copies_poll(struct host *host);

/* ---- reads.c ---- */
/* Handles the failures of lookups, and resumes a suspended call. Returns true if there is more
 * work. */
bool row_reads_poll(struct host *host);
/* Returns true if a read has waited for the disk so long that other nodes should serve instead. */
bool row_reads_stalled(const struct host *host);

/* ---- poll.c ---- */
bool sql_poll(struct host *host); /* Starts the copies and writes that are due. */
uint64_t sql_wakes_us(const struct host *host);
void sql_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);

/* ---- tables.c ---- */
/* Gives an event to the file's state machine, and carries out its effects. */
void sql_step(struct host *host, struct rows_event event);
/* Starts a job that does not change the node's file. */
void sql_submit(struct host *host, const struct sql_job *job);
raft_index sql_offer(const struct host *host); /* See rows_file_offer. */

/* ---- upload.c ---- */
void upload_reported(struct host *host, const struct sql_job *job, const struct sql_report *report);
void upload_expire(struct host *host);

#endif
