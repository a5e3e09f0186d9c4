/* The work on the SQL tables in an iteration of the event loop, the reports of their jobs, and
 * their status. */
#include "node/host/sql/internal.h"

#include <inttypes.h>

/* The writer counts as stalled when one call to the disk has taken this many election timeouts. */
#define WRITER_STALLED_TIMEOUTS 4

static void watch_writer(struct host *host)
{
    if (host->ports.tables_progress == NULL) return;
    const unsigned progress = host->ports.tables_progress(host->ports.context);
    if (progress != host->sql->writer_progress) host->sql->writer_progress_us = host->now_us;
    host->sql->writer_progress = progress;
}

static bool is_writer_stalled(const struct host *host)
{
    const struct sql *sql = host->sql;
    return sql->writer_progress % 2 == 1 &&
           host->now_us >= sql->writer_progress_us + timeouts_us(host, WRITER_STALLED_TIMEOUTS);
}

static void note_lack(struct host *host)
{
    const struct rows_file *file = &host->sql->file;
    const bool is_behind = file->position.index < file->base;
    const bool lacks = is_behind || lacks_record(host) || row_reads_stalled(host);
    if (!rows_file_is_open(file) || file->restore.is_pending || lacks_rows(host) == lacks) return;

    host->sql_lack = lacks ? LACKS_FILE : LACKS_NOTHING;
    resume_requests(host);

    if (row_reads_stalled(host))
        host_log(
            host, LOG_LEVEL_WARN,
            "a read from tables.db does not return: this node declines leadership until it does");

    /* This is the normal course for a node that was down during a restore, or has joined since. */
    const bool has_missed_upload =
        file->base == file->restore.position.index && file->damage.code == ERROR_OK;
    if (is_behind && has_missed_upload)
        host_log(host, LOG_LEVEL_INFO,
                 "needs the SQL tables of the restored backup, and asks the other members for a "
                 "copy. If none arrives, see `moonclave health`");
    else if (is_behind)
        host_log(
            host, LOG_LEVEL_WARN,
            "the SQL tables have the rows up to index %" PRIu64
            ", and the state needs them up to %" PRIu64
            ": this node applies nothing until another member has sent a copy. " SQL_LOST_ADVICE,
            file->position.index, file->base);
}

bool sql_poll(struct host *host)
{
    if (host->sql->file.exists[SQL_OF_BACKUP] && !host->dead) upload_expire(host);
    if (!sql_is_used(host) || host->dead) return false;
    watch_writer(host);
    copies_poll(host);
    const bool waited = !sql_let_apply(host), rejected = !sql_let_propose(host);
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_SETTLE});
    const bool more = row_reads_poll(host);
    if (host->dead) return false;
    passes_poll(host);
    compare_rows_poll(host);
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_TICK});
    note_lack(host);
    return more || (waited && sql_let_apply(host)) || (rejected && sql_let_propose(host));
}

uint64_t sql_wakes_us(const struct host *host)
{
    if (!sql_is_used(host)) return 0;
    const uint64_t fetch_us = host->sql->fetch.again_us, read_us = host->sql->reads.retry_us;
    uint64_t at_us = rows_file_wakes_us(&host->sql->file, host->now_us);
    if (host_runs(host) && fetch_us > host->now_us) at_us = sooner(at_us, fetch_us);
    if (host->background.is_suspended && read_us > host->now_us && read_us != UINT64_MAX)
        at_us = sooner(at_us, read_us);
    return at_us;
}

void sql_reported(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    /* A write may also fail after its commit, and then its repetition finds no old values. */
    if (job->kind == SQL_WRITE && host->sql->watched != NULL)
        watch_note(host->sql->watched, job->position.index,
                   report->error.code == ERROR_OK ? buffer_slice(&report->bytes)
                                                  : (struct slice){0});
    sql_step(host, (struct rows_event){ROWS_EVENT_REPORT, .job = job, .report = report});
    if (host->dead) return;
    if (sql_changes_file(job->kind)) host->sql->reads.retry_us = 0;
    copies_reported(host, job, report);
    upload_reported(host, job, report);
    compare_rows_reported(host, job, report);
}

bool sql_is_locked(const struct host *host)
{
    return host->sql->file.obstacle == ERROR_UNAVAILABLE;
}

/* Writes the list of the tables whose new schema the file does not have yet, or, without `altered`,
 * of those for which SELECTs wait. */
static void write_unwritten(const struct sql *sql, bool altered, struct buffer *out)
{
    struct buffer names = {0};
    uint32_t count = 0;
    for (size_t i = 0; i < sql->unwritten.count; i++) {
        const struct unwritten_table *table = &sql->unwritten.tables[i];
        if ((altered ? table->altered : table->changed) <= sql->file.base) continue;
        mp_write_string(&names, slice_text(table->name));
        count++;
    }
    mp_write_array(out, count);
    buffer_append_slice(out, buffer_slice(&names));
    buffer_deinit(&names);
}

static void write_builds(const struct host *host, struct mp_map *status)
{
    const struct machine_builds builds = machine_figures(host).pending.builds;
    if (builds.building + builds.validating + builds.failed == 0) return;
    struct mp_map map = mp_put_map(status, "tables_indexes");
    mp_put_u64(&map, "building", builds.building);
    if (host->validation_error.code != ERROR_OK)
        mp_put_text(&map, "error", host->validation_error.text);
    mp_put_u64(&map, "failed", builds.failed);
    mp_put_u64(&map, "validating", builds.validating);
}

static void write_fills(const struct host *host, struct mp_map *status)
{
    const struct machine_fills fills = machine_figures(host).pending.fills;
    if (fills.running + fills.failed == 0) return;
    struct mp_map map = mp_put_map(status, "tables_fills");
    mp_put_u64(&map, "checked_rows", fills.checked_rows);
    mp_put_u64(&map, "failed", fills.failed);
    mp_put_u64(&map, "running", fills.running);
}

/* `wal_reader` says what would keep a long WAL from being emptied. */
void sql_write_status(const struct host *host, struct mp_map *status)
{
    const struct rows_file *file = &host->sql->file;
    const struct fetch *fetch = &host->sql->fetch;
    mp_put_text(status, "tables",
                lacks_rows(host)                           ? "lacking"
                : sql_is_full(host)                        ? "full"
                : sql_is_locked(host)                      ? "locked"
                : rows_file_is_delayed(file, host->now_us) ? "delayed"
                : host->replica.has_sql                    ? "ok"
                                                           : "none");
    compare_rows_write_status(host, mp_put_map(status, "tables_comparison"));

    if (fetch->stage != FETCH_NONE && fetch->size > 0) {
        struct mp_map copy = mp_put_map(status, "tables_copy");
        mp_put_u64(&copy, "bytes", fetch->size);
        mp_put_u64(&copy, "received_bytes", fetch->offset);
    }

    if (file->damage.code != ERROR_OK) mp_put_text(status, "tables_damage", file->damage.text);
    if (rows_file_is_delayed(file, host->now_us)) {
        struct mp_map delay = mp_put_map(status, "tables_delay");
        write_unwritten(host->sql, true, mp_put(&delay, "altering"));
        write_unwritten(host->sql, false, mp_put(&delay, "waiting"));
    }

    struct mp_map map = mp_put_map(status, "tables_file");
    mp_put_u64(&map, "bytes", file->bytes);
    mp_put_u64(&map, "needed_bytes", fetch->needed_bytes);
    mp_put_boolean(&map, "stalled", is_writer_stalled(host));
    mp_put_u64(&map, "wal_bytes", file->wal.bytes);
    mp_put_text(&map, "wal_reader",
                file->frozen.size > 0 ? "copy"
                : file->wal.is_held   ? "program"
                                      : "select");

    write_fills(host, status);
    write_builds(host, status);
    const char *wait = row_reads_wait(host);
    if (wait != NULL) mp_put_text(status, "tables_wait", wait);
}
