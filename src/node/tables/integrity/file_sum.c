/*
 * The file's checksum is the sum, modulo 2^64, of a hash of each page after the first: that page's
 * *summand*. The first page stores the checksum, in the two fields of SQLite's header that belong
 * to the application. Every write changes the page with the log position, so the checksum also
 * ties that position to the rows, and exposes a stale first page.
 *
 * A commit adds the summands of its pages, and subtracts those of the versions that they replace.
 * The checksum is never computed afresh. So if SQLite changes a stale page, the stale summand is
 * subtracted, the lost one stays in the checksum, and the file remains wrong for good.
 *
 * The summands of the pages in the WAL come from memory (frames.h). The argument above would not
 * hold for those, so checksums.c compares them whenever the writer reads such a page.
 *
 * A file that has gone back as a whole has a right checksum. While the file is open, the writer
 * notices that the checksum is not that of its last commit. After a restart, the file has an old
 * position, and gets the missing rows from the log or from another node
 * (node/tables/control/rows_file.h).
 */
#include "node/tables/integrity/file_sum.h"

#include "node/tables/internal.h"
#include "node/tables/writing/gather.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

static int read_pragma(sqlite3 *db, const char *sql, uint32_t *value)
{
    uint64_t number = 0;
    const int result = sql_read_number(db, sql, &number);
    *value = (uint32_t)number;
    return result;
}

/* Reads the version from the first page. It must be the one that the connection knows, if any. */
static int read_version(sqlite3 *db)
{
    struct sql_version *known = &sql_tracker_of(db)->version;
    uint32_t high = 0, low = 0, pages = 0;
    int result = read_pragma(db, "PRAGMA user_version", &high);
    if (result == SQLITE_OK) result = read_pragma(db, "PRAGMA application_id", &low);
    if (result == SQLITE_OK) result = read_pragma(db, "PRAGMA page_count", &pages);
    if (result != SQLITE_OK) return result;
    const uint64_t checksum = (uint64_t)high << 32 | low;
    if (known->pages == 0) *known = (struct sql_version){checksum, pages};
    return sql_expect_sum(checksum, known->checksum);
}

static int write_checksum(sqlite3 *db, uint64_t checksum)
{
    char sql[96];
    snprintf(sql, sizeof sql, "PRAGMA user_version = %" PRId32 "; PRAGMA application_id = %" PRId32,
             (int32_t)(checksum >> 32), (int32_t)checksum);
    return sql_execute(db, sql);
}

/* Gets the summand that a page had at the last commit. */
static int committed_summand(const struct sql_tracker *tracker, uint32_t page, uint64_t *summand)
{
    const struct sql_frame *frame =
        sql_frames_find(&tracker->frames, page, tracker->frames.committed);
    *summand = 0;
    if (page > tracker->version.pages) return SQLITE_OK;
    if (frame == NULL) frame = sql_frames_find(&tracker->reads, page, tracker->reads.count);
    if (frame == NULL) return sql_read_summand(tracker->file, page, summand);
    *summand = frame->summand;
    return SQLITE_OK;
}

/* ---- transactions ---- */

int sql_begin(sqlite3 *db)
{
    struct sql_tracker *tracker = sql_tracker_of(db);
    sql_frames_truncate(&tracker->frames, tracker->frames.committed);
    sql_frames_truncate(&tracker->reads, 0);
    const int result = sql_execute(db, "BEGIN IMMEDIATE");
    return result != SQLITE_OK ? result : read_version(db);
}

/* What the tracker will have if the commit succeeds. */
struct outcome {
    struct sql_version version;
    struct sql_pass scan;
};

static int replace_summand(const struct sql_tracker *tracker, uint32_t page, uint64_t summand,
                           struct outcome *outcome)
{
    uint64_t old;
    const int result = committed_summand(tracker, page, &old);
    outcome->version.checksum += summand - old;
    if (page <= outcome->scan.pages) outcome->scan.sum += summand - old;
    return result;
}

/* Accounts for the pages that the transaction has written, and for those that it has cut off. */
static int sum_changes(const struct sql_tracker *tracker, struct outcome *outcome)
{
    const struct sql_frames *frames = &tracker->frames;
    const uint32_t pages = outcome->version.pages;
    int result = SQLITE_OK;
    for (size_t at = frames->committed; result == SQLITE_OK && at < frames->count; at++) {
        const struct sql_frame *frame = &frames->items[at];
        if (frame->page > 1 && frame->page <= pages &&
            frame == sql_frames_find(frames, frame->page, frames->count))
            result = replace_summand(tracker, frame->page, frame->summand, outcome);
    }
    for (uint32_t page = tracker->version.pages; result == SQLITE_OK && page > pages; page--)
        result = replace_summand(tracker, page, 0, outcome);
    return result;
}

/* Writes all changed pages to the WAL, except for the first. No other connection reads these frames
 * before the commit, so their writes can be delayed until the end of this call. */
static int write_pages(sqlite3 *db)
{
    struct sql_tracker *tracker = sql_tracker_of(db);
    struct sql_gather gather = {0};
    tracker->gather = &gather;
    int result = sqlite3_db_cacheflush(db);
    tracker->gather = NULL;
    if (result == SQLITE_OK) result = sql_gather_flush(&gather);
    buffer_deinit(&gather.bytes);
    return result;
}

int sql_commit(sqlite3 *db)
{
    struct sql_tracker *tracker = sql_tracker_of(db);
    struct sql_frames *frames = &tracker->frames;
    struct outcome outcome = {tracker->version, tracker->scan};

    int result = read_pragma(db, "PRAGMA page_count", &outcome.version.pages);
    if (result == SQLITE_OK) result = write_pages(db);
    if (result == SQLITE_OK) result = sum_changes(tracker, &outcome);

    /* The checksum is stored in the first page, which is not part of the sum. */
    const size_t summed = frames->count;
    if (result == SQLITE_OK && summed > frames->committed)
        result = write_checksum(db, outcome.version.checksum);
    if (result == SQLITE_OK) result = sql_execute(db, "COMMIT");
    if (result != SQLITE_OK) return result;

    for (size_t at = summed; at < frames->count; at++)
        assert(frames->items[at].page == 1);
    frames->committed = frames->count;
    tracker->version = outcome.version;
    tracker->scan = outcome.scan;
    return SQLITE_OK;
}

/* ---- verifying ---- */

static int add_page(struct sql_pass *pass, uint64_t summand, uint64_t checksum)
{
    if (pass->pages == 0 && sql_expect_sum(-summand, checksum) != SQLITE_OK) return SQLITE_CORRUPT;
    if (pass->pages++ > 0) pass->sum += summand;
    return SQLITE_OK;
}

/* Verifies the next page wherever SQLite would read it. */
static int verify_next(sqlite3 *db, struct sql_pass *pass)
{
    const struct sql_tracker *tracker = sql_tracker_of(db);
    const struct sql_frames *frames = &tracker->frames;
    const struct sql_frame *frame = sql_frames_find(frames, pass->pages + 1, frames->committed);
    uint64_t summand = frame != NULL ? frame->summand : 0;
    int result = frame != NULL && frame >= frames->items + frames->copied
                     ? sql_verify_frame(db, (size_t)(frame - frames->items))
                     : sql_read_summand(tracker->file, pass->pages + 1, &summand);
    if (result == SQLITE_OK && frame != NULL) result = sql_expect_sum(summand, frame->summand);
    return result != SQLITE_OK ? result : add_page(pass, summand, tracker->version.checksum);
}

int sql_scan_pages(sqlite3 *db, uint32_t count)
{
    struct sql_tracker *tracker = sql_tracker_of(db);
    int result = SQLITE_OK;
    while (result == SQLITE_OK && tracker->scan.pages < tracker->version.pages && count-- > 0)
        result = verify_next(db, &tracker->scan);
    return result;
}

int sql_conclude_scan(sqlite3 *db)
{
    struct sql_tracker *tracker = sql_tracker_of(db);
    const struct sql_pass scan = tracker->scan;
    if (scan.pages < tracker->version.pages) return SQLITE_OK;
    tracker->scan = (struct sql_pass){0};
    return sql_expect_sum(scan.sum, tracker->version.checksum);
}

/* The VFS learns where the committed part of the WAL ends when SQLite appends a frame. */
static int find_frames(sqlite3 *db)
{
    int result = sql_execute(db, "BEGIN; UPDATE _moonclave SET commits = commits + 1");
    if (result == SQLITE_OK) result = sqlite3_db_cacheflush(db);
    return result != SQLITE_OK ? result : sql_execute(db, "ROLLBACK");
}

int sql_verify_file(sqlite3 *db, bool has_wal)
{
    int result = read_version(db);
    if (result == SQLITE_OK && has_wal) result = find_frames(db);
    sql_tracker_of(db)->scan = (struct sql_pass){0};
    if (result == SQLITE_OK) result = sql_scan_pages(db, UINT32_MAX);
    return result != SQLITE_OK ? result : sql_conclude_scan(db);
}

int sql_verify_frozen(sqlite3 *db, struct sql_pass *pass, uint32_t last, struct sql_version frozen)
{
    while (pass->pages < last && pass->pages < frozen.pages) {
        uint64_t summand;
        int result = sql_read_summand(sql_tracker_of(db)->file, pass->pages + 1, &summand);
        if (result == SQLITE_OK) result = add_page(pass, summand, frozen.checksum);
        if (result != SQLITE_OK) return result;
    }
    return pass->pages < frozen.pages ? SQLITE_OK : sql_expect_sum(pass->sum, frozen.checksum);
}
