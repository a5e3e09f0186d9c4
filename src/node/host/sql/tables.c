/*
 * Connects the state machine of the SQL file (node/tables/control/rows_file.h) to the host:
 * describes the node to it, turns calls into its events, and gives its jobs to ports.tables.
 *
 * A node whose file lacks rows applies nothing, forwards queries and gives up leadership, but still
 * stores entries and votes.
 */
#include "node/host/sql/internal.h"

#include "node/host/core/consistency.h"
#include "node/host/core/log_usage.h"
#include "replicated/request/import.h"

#include <assert.h>

/* A leader proposes nothing while this many bytes of changes are unwritten. */
#define BEHIND_BYTES (4u << 20)
#define BEHIND_SHARE 16 /* that limit is at most uncommitted_bytes_max divided by this */

static struct rows_owner owner_of(const struct host *host)
{
    const uint64_t share_bytes = host->settings.uncommitted_bytes_max / BEHIND_SHARE;
    return (struct rows_owner){
        .now_us = host->now_us,
        .timeout_us = timeouts_us(host, 1),
        .retry_us = host->settings.disk_retry_ms * 1000,
        .behind_bytes = share_bytes < BEHIND_BYTES ? (size_t)share_bytes : BEHIND_BYTES,
        .applied = host->replica.applied,
        .saving = host->saving_index,
        .purging = host->purging,
        .unneeded = host->sql->reads.unneeded,
        .has_tables = host->replica.has_sql,
        .is_loading = host->replica.is_loading,
        .is_trusted = state_trusted(host),
        /* A suspended entry may be waiting for the writer. */
        .is_unchecked = replay_is_unchecked(host) && !host->background.is_suspended,
        .is_fetching = host->sql->fetch.stage != FETCH_NONE,
    };
}

struct sql_position sql_verified_position(const struct host *host)
{
    const struct rows_file *file = &host->sql->file;
    return file->state == ROWS_FILE_VERIFIED ? file->position
                                             : (struct sql_position){.index = UINT64_MAX};
}

/* Returns whether the file is as the previous process left it. If its hash differs, the replay is
 * then at fault. A write may have been in progress when that process ended. */
static bool is_as_left(const struct host *host, struct sql_position position)
{
    const struct host_last_hash *last = &host->recorded->last;
    if (!replay_is_unchecked(host)) return false;
    return position.index == last->rows.index ? position.hash == last->rows.hash
                                              : position.index > last->rows.index;
}

/* A diverged state proves nothing against the file. */
static void compare_with_state(struct host *host)
{
    const struct sql_position position = host->sql->file.position;
    uint64_t hash;
    if (is_as_left(host, position)) host->hooks.check_hash(host, position.index, position.hash);
    if (host->dead) return;
    const bool is_same = hash_at(host, position.index, &hash) && hash == position.hash;
    sql_step(host,
             (struct rows_event){ROWS_EVENT_COMPARED, .matches = is_same || state_diverged(host)});
}

void sql_step(struct host *host, struct rows_event event)
{
    struct rows_file *file = &host->sql->file;
    const struct rows_owner owner = owner_of(host);
    struct rows_effects effects;
    event.state_hash = host->replica.is_loading ? 0 : applied_hash(host);
    rows_file_step(file, &owner, &event, &effects);

    /* Lookups come from another thread, and must stop before a job closes the file. */
    atomic_store(&host->sql->reads.allowed, rows_file_is_usable(file, host->replica.applied));
    for (size_t i = 0; i < effects.job_count; i++) {
        if (host->sql->watched != NULL) effects.jobs[i].watched = watch_columns(host->sql->watched);
        host->ports.tables(host->ports.context, &effects.jobs[i]);
    }

    /* Read records count as bytes of the log, because they are kept as long as their entries. So
     * snapshot_log_bytes and trailing_bytes limit them, however small the entries are. */
    log_usage_add(host, effects.record_bytes);

    if (effects.found_damage)
        host_log(host, LOG_LEVEL_ERROR,
                 "the file of the SQL tables is set aside as tables.damaged: %s",
                 file->damage.text);
    if (effects.met_obstacle)
        host_log(host, LOG_LEVEL_WARN, "the SQL tables cannot be written, retrying: %s",
                 event.report->error.text);

    if (effects.is_fatal) host_fatal(host, &event.report->error);
    if (effects.must_compare) compare_with_state(host);
}

void sql_submit(struct host *host, const struct sql_job *job)
{
    assert(!sql_changes_file(job->kind));
    host->ports.tables(host->ports.context, job);
}

/* ---- following the state ---- */

static void note_changed_tables(struct host *host, struct slice changes)
{
    const struct machine *machine = &host->machine;
    struct slice replaced = {0};
    if (machine->replaced_schema != NULL) replaced = machine->replaced_schema(machine->context);
    unwritten_forget(&host->sql->unwritten, host->sql->file.base);
    const uint64_t changed =
        unwritten_add(&host->sql->unwritten, host->replica.applied, changes, replaced);
    host->sql_changed |= changed;
    host->sql_unchecked |= changed;
    host->sql->changed |= changed;
}

uint64_t sql_take_changed(struct host *host)
{
    const uint64_t changed = host->sql->changed;
    host->sql->changed = 0;
    return changed;
}

void sql_applied(struct host *host, const struct raft_entry *entry)
{
    const struct machine *machine = &host->machine;
    if (!host->replica.has_sql || host->ports.tables == NULL) return;
    struct rows_event event = {.type = ROWS_EVENT_APPLIED, .changes = host->replica.changes};
    event.is_import = event.changes.size > 0 && import_is(entry->payload.bytes);
    if (machine->reads != NULL && host->replica.app_loaded)
        event.record = machine->reads(machine->context, host->replica.applied);
    if (event.changes.size > 0) note_changed_tables(host, event.changes);
    sql_step(host, event);
    compare_rows_applied(host);
    sql_follow(host);
}

/* Returns the position of the file that goes with a snapshot. */
static struct sql_position position_of(const struct raft_snapshot_meta *meta)
{
    if (!meta->has_sql_tables) return (struct sql_position){0};
    return (struct sql_position){meta->index, meta->state_hash};
}

void sql_start_from(struct host *host, const struct raft_snapshot_meta *meta)
{
    unwritten_deinit(&host->sql->unwritten);
    if (lacks_record(host)) host->sql_lack = LACKS_FILE; /* until sql_poll has checked the file */
    if (host->ports.tables != NULL)
        sql_step(host, (struct rows_event){ROWS_EVENT_SNAPSHOT, .position = position_of(meta)});
}

void sql_take_backup(struct host *host, struct sql_position position)
{
    if (host->replica.has_sql && host->ports.tables != NULL)
        sql_step(host, (struct rows_event){ROWS_EVENT_RESTORE, .position = position});
}

void sql_discard(struct host *host, const char *why)
{
    sql_step(host, (struct rows_event){ROWS_EVENT_DAMAGED, .reason = why});
}

bool sql_let_apply(const struct host *host)
{
    if (!sql_is_used(host)) return true;
    const struct rows_owner owner = owner_of(host);
    return rows_file_lets_apply(&host->sql->file, &owner);
}

bool sql_let_propose(const struct host *host)
{
    if (!sql_is_used(host)) return true;
    const struct rows_owner owner = owner_of(host);
    return !lacks_rows(host) && rows_file_lets_propose(&host->sql->file, &owner);
}

bool sql_let_import(const struct host *host, size_t bytes)
{
    const struct rows_owner owner = owner_of(host);
    return rows_file_lets_import(&host->sql->file, &owner, bytes);
}

bool sql_sync(struct host *host, raft_index index)
{
    return !host->replica.has_sql || !sql_is_used(host) || rows_file_sync(&host->sql->file, index);
}

bool sql_is_purged(const struct host *host, raft_index index)
{
    return host->sql->fetch.stage == FETCH_NONE && rows_file_is_purged(&host->sql->file, index);
}

bool sql_purge(struct host *host)
{
    if (sql_is_purged(host, host->purging)) return true;
    sql_step(host, (struct rows_event){.type = ROWS_EVENT_PURGE});
    return false;
}

/* ---- frozen copies ---- */

raft_index sql_offer(const struct host *host)
{
    const struct rows_owner owner = owner_of(host);
    return rows_file_offer(&host->sql->file, &owner);
}

static bool may_freeze(const struct host *host)
{
    const struct rows_owner owner = owner_of(host);
    return rows_file_may_freeze(&host->sql->file, &owner);
}

void sql_freeze(struct host *host)
{
    if (!may_freeze(host) || rows_file_copy_at(&host->sql->file, sql_offer(host)) != 0) return;
    const uint64_t copy = random_next(&host->random) >> 1 | 1;
    sql_step(host, (struct rows_event){ROWS_EVENT_FREEZE, .copy = copy});
}

bool sql_may_back_up(const struct host *host)
{
    return may_freeze(host) && host->sql->file.state == ROWS_FILE_VERIFIED;
}

bool sql_is_copy_in_use(const struct host *host)
{
    return host->sql->file.frozen.copy != 0 && !may_freeze(host);
}

bool sql_retry_freeze(struct host *host)
{
    if (!host->sql->file.freeze_failed) return false;
    host->sql->to_freeze = sql_offer(host);
    return host->sql->to_freeze != 0;
}

uint64_t sql_copy_at(const struct host *host, raft_index index)
{
    return rows_file_copy_at(&host->sql->file, index);
}

void host_sql_hold(struct host *host, uint64_t copy, int change)
{
    rows_file_keep_for_backup(&host->sql->file, host->now_us, copy, change);
}

/* ---- readers ---- */

raft_index sql_needed_index(const struct host *host, struct slice sql)
{
    if (host->sql->file.writes.first == 0)
        return host->replica.applied; /* No SELECT has to wait. */
    return unwritten_needed(&host->sql->unwritten, sql, host->replica.applied);
}

const char *sql_why_behind(const struct host *host)
{
    const struct sql *sql = host->sql;
    if (sql_is_full(host)) return "this node's disk is full: free some space, or ask another node";
    if (sql->file.obstacle == ERROR_UNAVAILABLE)
        return "another program has locked this node's tables.db: end its transaction";
    if (!rows_file_is_delayed(&sql->file, host->now_us)) return NULL;
    for (size_t i = 0; i < sql->unwritten.count; i++) {
        if (sql->unwritten.tables[i].altered > sql->file.base)
            return "this node is building an index or changing a table after a deploy: try again "
                   "when `moonclave health` no longer reports that";
    }
    return "this node is writing or deleting many rows, or has a slow disk: try again later";
}

enum sql_versions sql_versions_after(const struct host *host, struct slice sql, raft_index index)
{
    const struct rows_file *file = &host->sql->file;
    const uint64_t *ends = file->writes.batch_ends;
    if (file->position.index > index) return SQL_VERSIONS_UNKNOWN;
    if (ends[0] <= index) return SQL_VERSIONS_NONE;
    if (file->base <= index && sql_needed_index(host, sql) <= index) return SQL_VERSIONS_SAME;
    return ends[0] == host->replica.applied && ends[1] <= index ? SQL_VERSIONS_APPLIED
                                                                : SQL_VERSIONS_UNKNOWN;
}

void sql_want(struct host *host, raft_index index)
{
    rows_file_want(&host->sql->file, index);
}

void sql_report_to(struct host *host, struct watch_history *history)
{
    host->sql->watched = history;
}

bool sql_is_open(const struct host *host, uint64_t generation)
{
    return rows_file_is_open(&host->sql->file) && host->sql->file.generation == generation;
}

bool sql_is_full(const struct host *host)
{
    return host->sql->file.obstacle == ERROR_DISK_FULL;
}

raft_index sql_restored_index(const struct host *host)
{
    return host->sql->file.restore.position.index;
}

uint64_t sql_unused_bytes(const struct host *host)
{
    return host->sql->file.unused_bytes;
}

struct host_sql host_sql(const struct host *host)
{
    const struct rows_file *file = &host->sql->file;
    const struct rows_owner owner = owner_of(host);
    return (struct host_sql){
        .declared = host->replica.has_sql,
        .readable = rows_file_is_readable(file, &owner),
        .lacking = lacks_rows(host),
        .needed_bytes = host->sql->fetch.needed_bytes,
        .reached = rows_file_reached(file, &owner),
        .generation = file->generation,
    };
}
