/*
 * With the option `lost_writes`, the disks of a minority of the voters lose whole pages that are
 * written to the SQL file or its WAL, or put them in the place of other pages.
 *
 * Such a node may have wrong rows until it notices, but they must not spread: every copy that
 * passes its receiver's check, and every complete backup, must have the rows of the model (rows.c).
 * A backup is made whenever a file is frozen, which the option also causes at random.
 */
#include "native/sim/extension.h"

#include "node/host/sql/internal.h"
#include "node/tables/integrity/checksums.h"
#include "node/tables/tables.h"
#include "tools/sim/disk/vfs_lossy.h"

#include <inttypes.h>

#define PAGE_BYTES  512
#define FRAME_BYTES (24 + PAGE_BYTES)
#define OWN_FILE    SIM_SQL_FOLDER "/" SQL_FILE

static bool replaces_file(const struct sql_job *job)
{
    return job->kind == SQL_DISCARD || job->kind == SQL_ADOPT || job->kind == SQL_RESTORE;
}

/* ---- the faults ---- */

static bool stays_sound(void *context, const struct raft_id *id)
{
    const struct sim_node *victim = context, *node = node_find(victim->sim, id);
    return node != victim && !node->wiped && !node->idle && !node->disk.extra->sql_harmed;
}

static bool is_in_minority(struct sim_node *node)
{
    const struct sim_configuration *newest = rows_newest_configuration(node->sim);
    return newest != NULL && raft_quorum_has(&newest->parsed, stays_sound, node);
}

static uint64_t divert(void *context, const char *name, uint64_t at, size_t size)
{
    struct sim_node *node = context;
    struct sim *sim = node->sim;
    const bool is_wal = strcmp(name, OWN_FILE "-wal") == 0;
    if (size != PAGE_BYTES || (!is_wal && strcmp(name, OWN_FILE) != 0) ||
        !world_chance(sim, STREAM_SQL, is_wal ? 2 : 20) || !is_in_minority(node))
        return at;
    node->disk.extra->sql_harmed = node->disk.extra->sql_stale = true;
    const uint64_t stride = is_wal ? FRAME_BYTES : PAGE_BYTES;
    if (at < stride || world_chance(sim, STREAM_SQL, 700)) {
        TRACE(sim, node, "the write at byte %" PRIu64 " of %s is lost", at, name);
        COUNT(sim, sql_writes_lost);
        return VFS_LOSSY_NOWHERE;
    }
    const uint64_t place = at % stride + stride * world_draw(sim, STREAM_SQL, at / stride);
    TRACE(sim, node, "the write at byte %" PRIu64 " of %s lands at %" PRIu64, at, name, place);
    COUNT(sim, sql_writes_misplaced);
    return place;
}

/* The writer's cache is sometimes emptied, so that it reads stale pages and changes them. */
void lost_writes_before_job(struct sim_node *node, const struct sql_job *job)
{
    struct sim *sim = node->sim;
    if (!sim->extra->options.lost_writes) return;
    sqlite3 *db = tables_writer_connection(node->disk.tables.store);
    const bool is_faulty = sim->phase == PHASE_SAFETY && !replaces_file(job);
    vfs_lossy_divert(node->disk.tables.vfs, is_faulty ? divert : NULL, node);
    if (db != NULL && node->disk.extra->sql_stale && world_chance(sim, STREAM_SQL, 300))
        sqlite3_db_release_memory(db);
}

/* ---- the checks ---- */

static int is_not_ok(void *context, int count, char **values, char **names)
{
    (void)context, (void)count, (void)names;
    return strcmp(values[0], "ok") != 0;
}

/* Reads the file with SQLite alone, so that no checksum is involved. */
static void check_rows(struct sim_node *node, const char *what, struct slice file, raft_index index)
{
    struct vfs_lossy *vfs = vfs_lossy_new("spread", 1);
    struct sql_digest digest = {0};
    sqlite3 *db = NULL;
    vfs_lossy_file_write(vfs, OWN_FILE, file);
    sql_open_database(OWN_FILE, &db, SQLITE_OPEN_READWRITE, "spread");
    sqlite3_exec(db, "PRAGMA locking_mode = EXCLUSIVE", NULL, NULL, NULL);
    if (sqlite3_exec(db, "PRAGMA integrity_check(1)", is_not_ok, NULL, NULL) != SQLITE_OK ||
        tables_writer_digest(db, &digest) != SQLITE_OK || digest.position.index != index ||
        digest.hash != rows_hash_after(node->sim, index))
        violation_report(node->sim, node, "rows_spread", "%s at index %" PRIu64 " has a stale page",
                         what, index);
    sqlite3_close(db);
    vfs_lossy_free(vfs);
}

/* node/tables/writing/packed.h has the format. */
static void unpack(const uint8_t *packed, struct buffer *file)
{
    static const uint8_t empty[PAGE_BYTES];
    const uint8_t *end = packed + 4 + 8 * (size_t)get_u32(packed), *pages = end;
    for (const uint8_t *run = packed + 4; run < end; run += 8) {
        const size_t size = (size_t)get_u32(run) * PAGE_BYTES;
        buffer_append(file, pages, size);
        pages += size;
        for (uint32_t omitted = get_u32(run + 4); omitted > 0; omitted--)
            buffer_append(file, empty, sizeof empty);
    }
}

/* The host is not told of a failure, so it may go on to offer the file to another node. */
static void back_up(struct sim_node *node, const struct sql_job *freeze)
{
    const struct sql_job job = {.kind = SQL_READ_PACKED, .copy = freeze->copy, .size = UINT32_MAX};
    struct sql_report report;
    struct buffer file = {0};
    tables_writer_run(node->disk.tables.store, &job, &report);
    if (report.error.code == ERROR_OK) {
        COUNT(node->sim, sql_backups);
        unpack(report.bytes.data, &file);
        check_rows(node, "its backup", buffer_slice(&file), freeze->position.index);
    } else if (node->disk.extra->sql_stale) {
        COUNT(node->sim, sql_backups_rejected);
    } else {
        violation_report(node->sim, node, "rows_sound", "a backup fails without a cause: %s",
                         report.error.text);
    }
    buffer_deinit(&file);
    buffer_deinit(&report.bytes);
}

void lost_writes_after_job(struct sim_node *node, const struct sql_job *job,
                           const struct sql_report *report)
{
    struct sim *sim = node->sim;
    struct slice copy;
    if (!sim->extra->options.lost_writes) return;
    vfs_lossy_divert(node->disk.tables.vfs, NULL, NULL);
    if (report->error.code != ERROR_OK) {
        if (strstr(report->error.text, "has lost a write")) COUNT(sim, sql_lost_writes_found);
        return;
    }
    if (replaces_file(job)) node->disk.extra->sql_stale = false;
    if (job->kind == SQL_CHECK && job->file == SQL_INCOMING &&
        vfs_lossy_file_read(node->disk.tables.vfs, SIM_SQL_FOLDER "/tables.incoming", &copy))
        check_rows(node, "the copy that it has accepted", copy, report->position.index);
    if (job->kind != SQL_WRITE) return;
    if (job->copy != 0 && report->size > 0) back_up(node, job);
    if (sim->phase == PHASE_SAFETY &&
        world_chance(sim, STREAM_SQL, node->disk.extra->sql_stale ? 300 : 10))
        node->host->sql->to_freeze = job->position.index;
}
