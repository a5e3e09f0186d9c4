/*
 * Backups for clients. The host takes a snapshot; its file is pinned, and the snapshot thread reads
 * it piece by piece, whenever the client asks for the next piece. The client receives the bytes in
 * the format of a backup (node/store/snapshot/backup.h). Commands and later snapshots do not wait
 * for a backup. If the app has SQL tables, the host has frozen their file at the same index, and
 * its packed form (node/tables/writing/packed.h) follows.
 *
 * The history (history.h) is read in the same way: the base's bytes, then the encoded entries up
 * to the last one applied. It takes no snapshot and pins nothing, so a slow client cannot make the
 * log grow.
 *
 * An archiver (`moonclave backup --follow`) reads committed entries, one piece for each request,
 * and tells all nodes how far it has archived. They keep the entries that it still needs, until
 * a day after its last progress, if their disks have the space (snapshot_thread_hold). The marker
 * file ARCHIVER_MARKER tells a restarted node that there is an archiver. That node does not know
 * how far the archive has come, so it keeps its whole log until the next report.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/store/snapshot/backup.h"
#include "raft/types/snapshot_meta.h"

#include <assert.h>
#include <string.h>

#define BACKUPS_MAX 2          /* the most backups that are open at once; each pins a snapshot */
#define LOG_BYTES   (1u << 20) /* of one read for an archive */
#define HOLD_MS     86400000   /* how long entries are kept for a stopped archiver */
#define IDLE_MS     60000 /* a backup that is not read for this long may be closed for another */
/* This bit marks the tokens of reads for backups. The host uses bit 63, and the core uses
 * neither. */
#define OWN_TOKEN (UINT64_C(1) << 62)

/* The limits for the size of one read. The event loop checksums and copies it in one go. */
#define PIECE_BYTES_MIN (4 * BACKUP_BLOCK)
#define PIECE_BYTES_MAX (32 * BACKUP_BLOCK)

#define ARCHIVER_MARKER "archiver"

enum stage { WAITING, READY, READING, DONE, FAILED };

struct backup {
    struct node *node;
    LIST_ENTRY(backup) link;
    backup_callback *on_reply;
    void *context;
    struct pending_list pending;
    enum stage stage;
    bool pinned, history, log;
    raft_index index;
    /* for a history: the range of entries still to be read; entry 0: the base is not known yet */
    raft_index entry, last;
    uint64_t token; /* of the pending read */
    uint64_t idle_since_ms;
    struct backup_writer writer;
    /* the frozen copy of the SQL tables that the host keeps for this backup; 0: none */
    uint64_t copy;
    struct backup_writer tables;
    uint64_t tables_checksum; /* of the pages that have been read */
    struct buffer sql_head;
    struct buffer description; /* the host's reply, from which the heads are made */
    struct buffer bytes;       /* not yet sent to the client; begins with the head */
};

static void set_stage(struct backup *backup, enum stage stage)
{
    backup->stage = stage;
    backup->idle_since_ms = net_loop_ms(backup->node->net);
    if (backup->copy != 0) host_sql_hold(backup->node->host, backup->copy, stage < DONE ? 0 : -1);
    if (stage >= DONE) backup->copy = 0;
    if (stage < DONE || !backup->pinned) return;
    snapshot_thread_unpin(backup->node->snapshot_thread, backup->index);
    backup->pinned = false;
}

static bool can_open_another(struct node *node)
{
    uint64_t now_ms = net_loop_ms(node->net);
    size_t count = 0;
    for (struct backup *at = LIST_FIRST(&node->backups); at != NULL; at = LIST_NEXT(at, link)) {
        if (at->stage == READY && now_ms - at->idle_since_ms > IDLE_MS) set_stage(at, FAILED);
        count += at->stage < DONE && !at->log;
    }
    return count < BACKUPS_MAX;
}

static uint64_t begin_read(struct backup *backup)
{
    backup->stage = READING;
    return backup->token = OWN_TOKEN | ++backup->node->backup_token;
}

static void snapshot_taken(const struct pending *pending, const struct reply *reply);

struct backup *backup_begin(void *owner, const struct request *options, backup_callback *on_reply,
                            void *context, struct error *error)
{
    struct node *node = owner;
    if (!can_open_another(node)) {
        error_set(error, ERROR_OVERLOADED,
                  "two backups of this node are being made already: try again later");
        return NULL;
    }

    struct backup *backup = memory_zero(1, sizeof *backup);
    *backup = (struct backup){
        .node = node, .on_reply = on_reply, .context = context, .history = options == NULL};
    LIST_INSERT_HEAD(&node->backups, backup, link);

    if (backup->history) {
        snapshot_thread_read_base(node->snapshot_thread, begin_read(backup));
        return backup;
    }

    struct buffer body = {0};
    mp_write_array(&body, 2);
    mp_write_text(&body, "backup");
    mp_write_raw(&body, options->body.size > 0 ? options->body : slice_text("\x80"));
    struct request request = {.kind = REQUEST_ADMIN,
                              .consistency = options->consistency,
                              .timeout_ms = options->timeout_ms,
                              .body = buffer_slice(&body)};
    pending_submit(node->server, &backup->pending,
                   (struct pending){snapshot_taken, .owner = backup}, &request);
    buffer_deinit(&body);
    return backup;
}

void backup_end(struct backup *backup)
{
    if (backup == NULL) return;
    pending_cancel_all(backup->node->server, &backup->pending);
    LIST_REMOVE(backup, link);
    set_stage(backup, DONE);
    buffer_deinit(&backup->bytes);
    buffer_deinit(&backup->sql_head);
    buffer_deinit(&backup->description);
    memory_free(backup);
}

bool backup_is_busy(const struct backup *backup)
{
    return backup != NULL && (backup->stage == WAITING || backup->stage == READING);
}

/* ---- the head ---- */

static bool read_number(struct slice body, const char *key, uint64_t *number)
{
    struct slice value;
    if (!mp_map_get(body, key, &value)) return false;
    struct mp_reader reader = mp_reader_of(value);
    return mp_read_integer(&reader, (int64_t *)number);
}

static bool read_head(struct slice body, struct backup_head *head)
{
    struct slice meta;
    return mp_get_string(body, "meta", &meta) &&
           raft_snapshot_meta_decode(meta, &head->meta, NULL) == ERROR_OK &&
           read_number(body, "app", &head->app_hash) &&
           read_number(body, "cluster", &head->cluster) &&
           read_number(body, "time_ms", &head->time_ms);
}

/* Makes the heads, and tells the client that the backup is open. */
static void open_backup(struct backup *backup, uint64_t tables_bytes)
{
    struct backup_head head = {0};
    struct buffer body = {0};
    bool valid = read_head(buffer_slice(&backup->description), &head);
    assert(valid);
    backup_write_begin(&backup->writer, &head, &backup->bytes);
    struct backup_head tables = head;
    tables.meta.size = tables_bytes;
    if (backup->copy != 0) backup_write_begin(&backup->tables, &tables, &backup->sql_head);
    struct mp_map map = mp_map_begin(&body);
    mp_put_u64(&map, "bytes",
               backup_file_size(&head) + (backup->copy != 0 ? backup_file_size(&tables) : 0));
    mp_put_hex(&map, "checksum", head.checksum);
    mp_put_u64(&map, "index", backup->index);
    set_stage(backup, READY);
    backup->on_reply(backup->context, &(struct reply){ERROR_OK, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

static void read_tables(struct backup *backup, uint64_t size)
{
    sql_thread_submit(backup->node, &(struct sql_job){.kind = SQL_READ_PACKED,
                                                      .token = begin_read(backup),
                                                      .copy = backup->copy,
                                                      .offset = backup->tables.offset,
                                                      .checksum = backup->tables_checksum,
                                                      .size = size});
}

/* Called from within the host. The snapshot is the newest: only jobs submitted from now on can
 * delete it. */
static void snapshot_taken(const struct pending *pending, const struct reply *reply)
{
    struct backup *backup = pending->owner;
    if (reply->code != ERROR_OK) {
        set_stage(backup, FAILED);
        backup->on_reply(backup->context, reply);
        return;
    }

    buffer_append_slice(&backup->description, reply->body);
    bool valid = read_number(reply->body, "index", &backup->index);
    assert(valid);
    backup->pinned = true;
    snapshot_thread_pin(backup->node->snapshot_thread, backup->index);

    if (read_number(reply->body, "tables_copy", &backup->copy)) {
        host_sql_hold(backup->node->host, backup->copy, +1);
        read_tables(backup, 0); /* This reports their size. */
    } else {
        open_backup(backup, 0);
    }
}

/* ---- the pieces after the head ---- */

/* Answers with the bytes that have been collected so far, or with the error `failure` unless `code`
 * is OK. */
static void answer_bytes(struct backup *backup, enum stage next, enum error_code code,
                         const char *failure)
{
    struct buffer body = {0};
    if (code == ERROR_OK)
        mp_write_string(&body, buffer_slice(&backup->bytes));
    else
        reply_write_error(&body, code, failure);
    buffer_deinit(&backup->bytes);
    set_stage(backup, next);
    backup->on_reply(backup->context, &(struct reply){code, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

/* A snapshot always has bytes: the system tree is never empty. */
void backup_next(struct backup *backup, uint64_t wanted_bytes)
{
    struct node *node = backup->node;
    assert(!backup_is_busy(backup));
    size_t size = wanted_bytes < PIECE_BYTES_MAX ? (size_t)wanted_bytes : PIECE_BYTES_MAX;
    size = size > PIECE_BYTES_MIN ? size - size % BACKUP_BLOCK : PIECE_BYTES_MIN;

    if (backup->stage == DONE)
        answer_bytes(backup, DONE, ERROR_OK, NULL);
    else if (backup->stage == FAILED)
        answer_bytes(backup, FAILED, ERROR_UNAVAILABLE, "this backup has failed: open another one");
    else if (backup->history && backup->writer.offset == backup->writer.size)
        snapshot_thread_read_log(node->snapshot_thread, begin_read(backup), backup->entry,
                                 backup->last, size);
    else if (backup->writer.offset == backup->writer.size)
        read_tables(backup, size);
    else
        snapshot_thread_submit(node->snapshot_thread,
                               &(struct host_snapshot_job){.kind = HOST_SNAPSHOT_READ,
                                                           .token = begin_read(backup),
                                                           .meta = {.index = backup->index},
                                                           .offset = backup->writer.offset,
                                                           .max_bytes = size});
}

static void open_history(struct backup *backup, struct slice meta)
{
    struct raft_snapshot_meta base = {0};
    struct host_applied applied = host_applied(backup->node->host);
    struct buffer body = {0};
    if (meta.size > 0) raft_snapshot_meta_decode(meta, &base, NULL);
    if (applied.index == 0 || applied.index < base.index) {
        answer_bytes(backup, FAILED, ERROR_UNAVAILABLE,
                     "this node has not loaded its state yet: try again later");
        return;
    }

    backup->index = base.index;
    backup->writer.size = base.size;
    backup->entry = base.index + 1;
    backup->last = applied.index;

    struct mp_map map = mp_map_begin(&body);
    mp_put_hex(&map, "chain", applied.chain);
    mp_put_u64(&map, "index", base.index);
    mp_put_u64(&map, "last", applied.index);
    mp_write_string(mp_put(&map, "meta"), meta);
    mp_put_u64(&map, "size", base.size);
    mp_put_hex(&map, "state_hash", applied.state_hash);

    set_stage(backup, READY);
    backup->on_reply(backup->context, &(struct reply){ERROR_OK, .body = buffer_slice(&body)});
    buffer_deinit(&body);
}

struct backup *backup_log(void *owner, raft_index first, backup_callback *on_reply, void *context)
{
    struct node *node = owner;
    struct backup *backup = memory_zero(1, sizeof *backup);
    raft_index last = host_committed(node->host);
    *backup = (struct backup){.node = node, .on_reply = on_reply, .context = context, .log = true};
    LIST_INSERT_HEAD(&node->backups, backup, link);
    if (first > last)
        answer_bytes(backup, DONE, ERROR_OK, NULL);
    else
        snapshot_thread_read_log(node->snapshot_thread, begin_read(backup), first, last, LOG_BYTES);
    return backup;
}

void backups_await_archiver(struct node *node)
{
    node->archive.expected = divergence_marker_exists(node, ARCHIVER_MARKER);
    if (node->archive.expected) snapshot_thread_hold(node->snapshot_thread, 0, HOLD_MS);
}

/* If the marker cannot be created, the next report tries again. */
void backup_archived(void *owner, struct slice report)
{
    struct node *node = owner;
    uint64_t index;
    if (mp_is_true(report, "unfollow")) {
        divergence_marker_delete(node, ARCHIVER_MARKER);
        snapshot_thread_hold(node->snapshot_thread, 0, 0);
        memset(&node->archive, 0, sizeof node->archive);
    } else if (mp_get_u64(report, "index", &index)) {
        if (!node->archive.expected)
            node->archive.expected = divergence_marker_create(node, ARCHIVER_MARKER);

        /* An archiver that is behind renews the hold only by making progress. */
        uint64_t keep_after = index;
        mp_get_u64(report, "keep_after", &keep_after);
        if (index != node->archive.index || index >= host_committed(node->host))
            snapshot_thread_hold(node->snapshot_thread, keep_after, HOLD_MS);

        node->archive.index = index;
        mp_get_u64(report, "gap", &node->archive.gap);
        if (mp_get_u64(report, "age_ms", &node->archive.age_ms))
            node->archive.noted_ms = uv_now(&node->loop) - node->started_ms;
    }
}

static void history_read(struct backup *backup, const struct host_snapshot_report *report)
{
    struct backup_writer *base = &backup->writer;
    if (report->code != ERROR_OK) {
        answer_bytes(backup, FAILED, ERROR_NOT_FOUND,
                     "the node has dropped this history while it was read: try again");
    } else if (backup->entry == 0) {
        open_history(backup, report->bytes.bytes);
    } else {
        buffer_append_slice(&backup->bytes, report->bytes.bytes);
        if (base->offset < base->size)
            base->offset += backup->bytes.size;
        else
            backup->entry = report->offset;
        answer_bytes(backup,
                     base->offset == base->size && backup->entry > backup->last ? DONE : READY,
                     ERROR_OK, NULL);
    }
}

void backups_unpin(struct node *node, raft_index before)
{
    for (struct backup *backup = LIST_FIRST(&node->backups); backup != NULL;
         backup = LIST_NEXT(backup, link)) {
        if (!backup->pinned || backup->index >= before) continue;
        snapshot_thread_unpin(node->snapshot_thread, backup->index);
        backup->pinned = false;
    }
}

bool backups_own(uint64_t token)
{
    return token >> 62 == 1;
}

/* Returns null for a read of a backup that was ended meanwhile. */
static struct backup *reader_of(struct node *node, uint64_t token)
{
    struct backup *backup = LIST_FIRST(&node->backups);
    while (backup != NULL && (backup->stage != READING || backup->token != token))
        backup = LIST_NEXT(backup, link);
    return backup;
}

void backups_read_tables(struct node *node, uint64_t token, const struct sql_report *report)
{
    struct backup *backup = reader_of(node, token);
    if (backup == NULL) return;
    if (report->error.code != ERROR_OK) {
        answer_bytes(backup, FAILED, report->error.code, report->error.text);
        return;
    }
    if (backup->sql_head.size == 0) {
        open_backup(backup, report->size);
        return;
    }
    if (backup->tables.offset == 0)
        buffer_append_slice(&backup->bytes, buffer_slice(&backup->sql_head));
    backup->tables_checksum = report->checksum;
    backup_write(&backup->tables, buffer_slice(&report->bytes), &backup->bytes);
    answer_bytes(backup, backup->tables.offset == backup->tables.size ? DONE : READY, ERROR_OK,
                 NULL);
}

void backups_read(struct node *node, const struct host_snapshot_report *report)
{
    struct backup *backup = reader_of(node, report->token);
    if (backup == NULL) return;

    if (backup->log) {
        buffer_append_slice(&backup->bytes, report->bytes.bytes);
        answer_bytes(backup, DONE, report->code == ERROR_OK ? ERROR_OK : ERROR_NOT_FOUND,
                     "this node's log no longer has that entry");
        return;
    }
    if (backup->history) {
        history_read(backup, report);
        return;
    }

    if (report->code != ERROR_OK) {
        answer_bytes(
            backup, FAILED, report->code,
            backup->pinned
                ? report->error->text
                : "the node needed the disk space of this backup's snapshot for new writes: read "
                  "the backup faster or while less is written, or give the node a larger disk");
        return;
    }

    backup_write(&backup->writer, report->bytes.bytes, &backup->bytes);
    bool complete = backup->writer.offset == backup->writer.size && backup->copy == 0;
    answer_bytes(backup, complete ? DONE : READY, ERROR_OK, NULL);
}
