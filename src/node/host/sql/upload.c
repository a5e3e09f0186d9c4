/*
 * The rows of a backup do not go through the log. Before a restore begins, the operator sends their
 * file to each node with the admin action `tables`: {bytes, id, offset}, in order. A new id begins
 * a new file, and a piece without bytes ends it. The commit of the restore makes that file the
 * node's. A node that lacks it fetches a copy from the others.
 *
 * A request is suspended while its piece is written, and is then routed again. A repeated piece is
 * harmless.
 */
#include "node/host/sql/internal.h"

/* An unused upload is kept this long, because an operator's command waits as long for the other
 * nodes' checks. */
#define KEPT_US UINT64_C(3600000000)

/* The uploaded file is deleted when it is no longer used. */
static void set_used(struct host *host, bool is_used)
{
    sql_step(host, (struct rows_event){ROWS_EVENT_UPLOAD, .is_used = is_used});
}

void upload_route(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct upload *upload = &host->sql->upload;
    struct sql_job job = {.kind = SQL_RECEIVE, .file = SQL_OF_BACKUP};
    uint64_t id = 0;
    bool valid = mp_get_u64(arguments, "id", &id) && mp_get_u64(arguments, "offset", &job.offset) &&
                 mp_get_string(arguments, "bytes", &job.bytes) && id != 0 &&
                 host->ports.tables != NULL;

    bool in_use = restore_is_staged(host) || host->sql->file.restore.is_pending;
    if (valid && id != upload->id && job.offset == 0 && !upload->busy && !in_use)
        *upload = (struct upload){.id = id};

    if (!valid) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "the tables of a backup are sent as {bytes, id, offset}");
    } else if (upload->busy) {
        answer_suspend(host, waiter, waiter->deadline_us);
    } else if (restore_is_staged(host)) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "another restore is under way, and may still be running: wait for it. If its "
                     "command has been killed, cancel it with `moonclave restore --abort`");
    } else if (in_use || id != upload->id || job.offset > upload->size) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "another restore is under way, or this node has restarted: try again");
    } else if (upload->error.code != ERROR_OK) {
        answer_error(host, waiter, upload->error.code, upload->error.text);
    } else if (job.bytes.size > 0 ? job.offset + job.bytes.size <= upload->size
                                  : upload->checked.index != 0) {
        answer_number(host, waiter, "bytes", upload->size);
    } else if (host->space.below) {
        set_used(host, false);
        error_set(&upload->error, ERROR_DISK_FULL,
                  "this node's disk has no space for the SQL tables of the backup");
        answer_error(host, waiter, upload->error.code, upload->error.text);
    } else {
        if (job.bytes.size == 0) job.kind = SQL_CHECK;
        set_used(host, true);
        upload->busy = true;
        upload->checked.index = 0;
        sql_submit(host, &job);
        answer_suspend(host, waiter, waiter->deadline_us);
    }
}

void upload_reported(struct host *host, const struct sql_job *job, const struct sql_report *report)
{
    struct upload *upload = &host->sql->upload;
    if (sql_takes_upload(job) && report->error.code == ERROR_OK) *upload = (struct upload){0};
    if (job->file != SQL_OF_BACKUP || job->kind == SQL_DELETE) return;
    upload->busy = false;
    upload->active_us = host->now_us;
    upload->size = job->offset + job->bytes.size;
    upload->checked = report->position;
    resume_requests(host);
    if (report->error.code != ERROR_OK) upload->error = report->error;
    if (report->error.code == ERROR_CORRUPT ||
        (job->kind == SQL_CHECK && report->error.code == ERROR_OK && report->position.index == 0))
        error_set(&upload->error, ERROR_BAD_REQUEST,
                  "the SQL tables of the backup are damaged: %.400s", report->error.text);
    if (upload->error.code != ERROR_OK)
        set_used(host, false);
    else if (job->kind == SQL_CHECK)
        sql_step(host, (struct rows_event){ROWS_EVENT_UPLOAD, .is_used = true,
                                           .position = upload->checked});
}

/* A node that is behind keeps the file, because its log may still hold the restore that needs
 * it. */
void upload_expire(struct host *host)
{
    struct upload *upload = &host->sql->upload;
    if (upload->active_us == 0) upload->active_us = host->now_us;
    if (host->now_us - upload->active_us < KEPT_US || upload->busy || restore_is_staged(host) ||
        host->sql->file.restore.is_pending || !host->ready ||
        host->replica.applied < host->committed)
        return;
    host_log(host, LOG_LEVEL_INFO,
             "deletes tables.restore, because no restore has used it for an hour");
    *upload = (struct upload){0};
    set_used(host, false);
}

enum error_code upload_check(const struct host *host, const struct raft_snapshot_meta *meta,
                             struct error *error)
{
    const struct sql_position *checked = &host->sql->upload.checked;
    if (!meta->has_sql_tables ||
        (checked->index == meta->index && checked->hash == meta->state_hash))
        return ERROR_OK;
    return error_set(
        error, ERROR_CONFLICT,
        "the leader was not sent the SQL tables of this backup. Nothing was changed: try again");
}
