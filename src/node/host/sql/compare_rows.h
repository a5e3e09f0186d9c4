/*
 * Members compare their rows, one range (node/tables/control/range.h) at a time. The leader chooses
 * the ranges (passes.c). Every member hashes them, and remembers who differs from it
 * (compare_rows.c).
 *
 * The leader's question names the last index of its log, which no member has applied past. Each
 * member hashes the range when its file has the rows of exactly that index. So different hashes
 * mean different rows, however often the range is written, and however far a member lags.
 *
 * A difference is reported, but not repaired: after a salvage, the minority may have the better
 * rows.
 *
 * The notes are:
 *   {cursor, in_pass, index, limit, round, rows: "question"}, from the leader
 *   {range?, recheck?, round, rows: "answer", state}, from each member to all others
 *     range    the result of SQL_HASH_RANGE. Missing: the member could not read it at that index
 *     recheck  the cursor of a range in which the member has differed from another one
 *     state    the hash of its state at that index
 */
#ifndef MOONCLAVE_NODE_HOST_SQL_COMPARE_ROWS_H
#define MOONCLAVE_NODE_HOST_SQL_COMPARE_ROWS_H

#include "node/host/core/peers.h"
#include "node/tables/control/range.h"
#include "replicated/rows/jobs.h"

/* What this node knows about the rows of a member, which may be itself. */
struct row_witness {
    struct raft_id id;
    struct buffer response;    /* its last one */
    char table[ROWS_NAME_MAX]; /* in which its rows differ from this node's; "": none is known */
    struct buffer cursor;      /* of the range that differs */
};

struct row_comparison {
    /* The newest question. It waits for the state, then for the file, and then for its job. */
    enum { RANGE_ANSWERED, RANGE_APPLYING, RANGE_WRITING, RANGE_HASHING } stage;
    uint64_t round, limit;
    struct sql_position position;
    struct buffer cursor;
    bool has_job; /* it may belong to an earlier question */

    struct row_witness *witnesses;
    size_t witness_count, witness_capacity;
    /* when rows were last compared with another member's, or there was nothing to compare */
    uint64_t compared_us;
    uint64_t compared_round, compared_rows;
};

/* Only a leader uses these, except that followers keep `cursor`, to continue the pass as leader. */
struct row_passes {
    enum range_purpose { RANGE_NONE, RANGE_PASS, RANGE_RECHECK, RANGE_REQUEST } open;
    uint64_t deadline_us; /* of the open question */
    uint64_t next_us;     /* when the next question of the pass, or a recheck, is due */
    struct buffer cursor, recheck;
    bool has_recheck;
    uint64_t count;                  /* of the passes that this node has completed */
    uint64_t file_bytes, read_bytes; /* the file when this pass began, and the rows read since */
    uint64_t nonce, reply_nonce;     /* of the operator's open request, and of `reply` */
    struct buffer reply;
    bool has_waiters;
};

/* ---- compare_rows.c ---- */
/* Takes a question or a response from a member, or from this node itself. */
void compare_rows_on_note(struct host *host, const struct raft_id *from, struct slice note);
/* Sends a note to all members, including this node, and frees it. */
void compare_rows_broadcast(struct host *host, struct buffer *note);
/* Returns the member's response to the newest question, or no bytes. Valid until the next note. */
struct slice compare_rows_response(const struct host *host, const char *id);
/* Gets the range in that response. Returns false if there is none, or if the member's state differs
 * from this node's, which snapshot/compare_states.c deals with. */
bool compare_rows_range(const struct host *host, const char *id, struct slice *range);
void compare_rows_applied(struct host *host); /* Call it after the file has taken an entry. */
void compare_rows_poll(struct host *host);    /* Call it before the next write can start. */
void compare_rows_reported(struct host *host, const struct sql_job *job,
                           const struct sql_report *report);
/* Returns whether rows should be compared in the background. */
bool compare_rows_is_wanted(const struct host *host);
void compare_rows_write_status(const struct host *host, struct mp_map map);
void compare_rows_deinit(struct host *host);

/* ---- passes.c ---- */
/* Closes the open question, and asks the next one when it is due. */
void passes_poll(struct host *host);

#endif
