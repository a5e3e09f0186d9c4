/*
 * The leader's part in the comparison of rows (compare_rows.h). It has one open question at a time.
 *
 * A pass goes through all tables, with one range in each election timeout. While members differ,
 * every second question repeats such a range, so a repair is noticed soon. Between these questions,
 * an operator can have any range compared, with the admin action `compare_rows`.
 */
#include "node/host/sql/internal.h"

#define RESPONSE_TIMEOUTS 10 /* election timeouts for which a question waits for a slow member */
/* Rows that are inserted just ahead of the cursor could hold it in the middle of a table for ever.
 * So a pass hardly pauses once it has read this multiple of the size that the file had at first. */
#define HURRY_FACTOR   2
#define HURRY_PAUSE_US 5000
/* An import adds this many election timeouts to a pause, because each question ends its batch of
 * rows early. */
#define IMPORT_TIMEOUTS 30

static void ask(struct host *host, enum range_purpose purpose, struct slice cursor, uint64_t limit)
{
    struct buffer note = {0};
    struct mp_map map = mp_map_begin(&note);
    raft_status(host->raft, &host->status);
    mp_write_string(mp_put(&map, "cursor"), cursor);
    mp_put_boolean(&map, "in_pass", purpose == RANGE_PASS);
    mp_put_u64(&map, "index", host->status.last_index);
    mp_put_u64(&map, "limit", limit);
    mp_put_u64(&map, "round", ++host->request_id);
    mp_put_text(&map, "rows", "question");
    host->sql->passes.open = purpose;
    host->sql->passes.deadline_us = host->now_us + timeouts_us(host, RESPONSE_TIMEOUTS);
    compare_rows_broadcast(host, &note);
}

static bool awaits_response(const struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (!member->silent && compare_rows_response(host, member->id.text).size == 0)
            return host->now_us < host->sql->passes.deadline_us;
    }
    return false;
}

/* ---- passes ---- */

/* The range is repeated if this node could not read it. */
static void advance(struct host *host)
{
    struct row_passes *passes = &host->sql->passes;
    struct slice range, next;
    if (!compare_rows_range(host, host->identity.id, &range) ||
        !mp_get_string(range, "next", &next))
        return;
    buffer_clear(&passes->cursor);
    buffer_append_slice(&passes->cursor, next);
    if (passes->read_bytes == 0) passes->file_bytes = host->sql->file.bytes;
    passes->read_bytes = next.size > 0 ? passes->read_bytes + note_number(range, "bytes") : 0;
    passes->count += next.size == 0;
}

/* The choice is random, so that a difference that stays does not displace the others. */
static void pick_recheck(struct host *host)
{
    struct row_passes *passes = &host->sql->passes;
    struct slice cursor;
    for (size_t i = 0, seen = 0; i < host->member_count; i++) {
        if (!mp_get_string(compare_rows_response(host, host->members[i].id.text), "recheck",
                           &cursor) ||
            random_next(&host->random) % ++seen != 0)
            continue;
        passes->has_recheck = true;
        buffer_clear(&passes->recheck);
        buffer_append_slice(&passes->recheck, cursor);
    }
}

/* ---- an operator's requests ---- */

static void keep_reply(struct host *host)
{
    struct row_passes *passes = &host->sql->passes;
    passes->reply_nonce = passes->nonce;
    buffer_clear(&passes->reply);
    struct mp_map map = mp_map_begin(&passes->reply);
    for (size_t i = 0; i < host->member_count; i++) {
        const char *id = host->members[i].id.text;
        struct slice range;
        if (compare_rows_range(host, id, &range)) mp_write_raw(mp_put(&map, id), range);
    }
}

void passes_route(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct row_passes *passes = &host->sql->passes;
    const uint64_t nonce = note_number(arguments, "nonce"), limit = note_number(arguments, "limit");
    struct slice cursor;

    if (nonce == 0 || limit == 0 || limit > RANGE_ROWS_MAX ||
        !mp_get_string(arguments, "cursor", &cursor)) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "compare_rows takes {cursor, limit, nonce}, with a limit from 1 to 4096");
    } else if (!sql_is_used(host)) {
        answer_error(host, waiter, ERROR_NOT_FOUND, "the app has no SQL tables");
    } else if (nonce == passes->reply_nonce) {
        answer_body(host, waiter, ERROR_OK, buffer_slice(&passes->reply));
    } else {
        if (passes->open == RANGE_NONE) {
            passes->nonce = nonce;
            ask(host, RANGE_REQUEST, cursor, limit);
        }
        passes->has_waiters = true;
        answer_suspend(host, waiter, waiter->deadline_us);
    }
}

/* ---- an iteration ---- */

static void close_question(struct host *host)
{
    struct row_passes *passes = &host->sql->passes;
    if (passes->open == RANGE_PASS) {
        advance(host);
        pick_recheck(host);
    }
    const bool hurries = passes->read_bytes > HURRY_FACTOR * passes->file_bytes;
    if (passes->open == RANGE_REQUEST)
        keep_reply(host);
    else
        passes->next_us = host->now_us + (hurries ? HURRY_PAUSE_US : timeouts_us(host, 1));
    if (passes->has_waiters) resume_requests(host);
    passes->has_waiters = false;
    passes->open = RANGE_NONE;
}

void passes_poll(struct host *host)
{
    struct row_passes *passes = &host->sql->passes;
    if (host->role != RAFT_LEADER || !host_runs(host)) {
        passes->open = RANGE_NONE;
        passes->read_bytes = 0;
        return;
    }
    if (passes->open != RANGE_NONE && !awaits_response(host)) close_question(host);
    const uint64_t delay_us =
        rows_file_has_import(&host->sql->file) ? timeouts_us(host, IMPORT_TIMEOUTS) : 0;
    if (passes->open != RANGE_NONE || host->now_us < passes->next_us + delay_us ||
        !compare_rows_is_wanted(host))
        return;
    if (passes->has_recheck)
        ask(host, RANGE_RECHECK, buffer_slice(&passes->recheck), RANGE_ROWS_MAX);
    else
        ask(host, RANGE_PASS, buffer_slice(&passes->cursor), RANGE_ROWS_MAX);
    passes->has_recheck = false;
}
