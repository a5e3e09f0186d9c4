/*
 * Restoring a backup into a running cluster, through its log, so that all replicas switch at the
 * same index. The payload of a RESTORE entry is a canonical msgpack array:
 *
 *   ["begin", nonce, cluster, meta]   meta: of the backup (raft/snapshot_meta.h); cluster: where it
 *                                     comes from, as a signed 64-bit integer. The index of the
 *                                     entry is the id of the restore. The same nonce again
 *                                     continues the same restore. A fifth element, {name: n}, has
 *                                     the replicated settings that the commit changes. The leader
 *                                     of a cluster without an app adds a sixth: its first level
 *   ["chunk", id, offset, bytes]      the data, in order; repeated bytes are ignored
 *   ["commit", id]                    the data is complete: replace the state by it
 *   ["abort", id]                     end the restore; id 0: any
 *
 * The data is checked as it arrives and grows in separate trees next to the state (the machine has
 * one of them), so the commit is quick. Until then it is in no hash and in no snapshot. No
 * snapshots are taken meanwhile, so a node that restarts or lags finds all entries since "begin" in
 * the log. A restore without progress for RESTORE_TIMEOUT_MS of the replicated time ends on all
 * nodes.
 *
 * The commit replaces the app's state, the app with its config, and the idempotency keys with their
 * replies: a request whose key was used before the backup gets its old reply, because its effect is
 * in the state. All sessions end. Their replies would say nothing about the new state, so a command
 * sent again is rejected (session_expired) instead of being executed twice. The log with its index
 * and chain, the members and the settings that "begin" does not name stay. A cluster without an app
 * takes all settings of the backup. The replicated time becomes the later of both, unless it is
 * held (time_hold.c). Fences continue above those of both histories (offsets.h).
 *
 * The cluster keeps its compatibility level, and rejects a backup of a higher one.
 */
#include "host/entries/internal.h"

#include "replica/offsets.h"
#include "host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>

#define RESTORE_TIMEOUT_MS 120000

enum step { STEP_ABORT, STEP_BEGIN, STEP_CHUNK, STEP_COMMIT, STEPS };
static const char *const step_names[STEPS] = {"abort", "begin", "chunk", "commit"};

struct payload {
    enum step step;
    uint64_t id;                   /* BEGIN: the nonce */
    uint64_t number;               /* BEGIN: the cluster; CHUNK: the offset */
    struct slice bytes;            /* BEGIN: the meta; CHUNK */
    struct settings_change change; /* BEGIN */
    uint64_t level;                /* BEGIN; 0: not stated */
};

/* ---- the request ---- */

/* A hash is a signed 64-bit integer; clients may also send it unsigned. */
static bool read_number(struct mp_reader *reader, struct payload *payload)
{
    struct mp_item item = {.type = MP_NIL};
    mp_read(reader, &item);
    payload->number = item.unsigned_integer; /* a signed integer has the same bits */
    if (item.type == MP_UNSIGNED) return payload->step == STEP_BEGIN;
    return item.type == MP_INTEGER && (payload->step == STEP_BEGIN || item.integer >= 0);
}

static bool read_settings(struct mp_reader *reader, struct settings_change *change)
{
    struct slice map;
    return mp_skip(reader, &map) &&
           settings_payload_decode(map, change, &(struct error){0}) == ERROR_OK &&
           change->revoked.size == 0;
}

static bool read_payload(struct slice bytes, struct payload *payload)
{
    static const uint32_t counts[STEPS] = {2, 4, 4, 2};
    struct mp_reader reader = mp_reader_of(bytes);
    struct slice name = {0};
    uint32_t count = 0;
    *payload = (struct payload){.step = STEPS};
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &name)) return false;
    for (unsigned i = 0; i < STEPS; i++) {
        if (slice_is(name, step_names[i])) payload->step = (enum step)i;
    }
    bool has_settings = payload->step == STEP_BEGIN && count > counts[STEP_BEGIN];
    bool has_level = has_settings && count > counts[STEP_BEGIN] + 1;
    if (payload->step == STEPS || count != counts[payload->step] + has_settings + has_level ||
        !mp_read_u64(&reader, &payload->id))
        return false;
    if (count >= 4 && (!read_number(&reader, payload) || !mp_read_string(&reader, &payload->bytes)))
        return false;
    if (has_settings && !read_settings(&reader, &payload->change)) return false;
    if (has_level && !mp_read_u64(&reader, &payload->level)) return false;
    return mp_at_end(&reader);
}

static void write_payload(const struct payload *payload, struct buffer *out)
{
    bool more = payload->step == STEP_BEGIN || payload->step == STEP_CHUNK;
    bool has_level = payload->level != 0, has_settings = has_level || payload->change.count > 0;
    mp_write_array(out, (more ? 4u : 2u) + has_settings + has_level);
    mp_write_text(out, step_names[payload->step]);
    mp_write_u64(out, payload->id);
    if (!more) return;
    mp_write_integer(out, (int64_t)payload->number);
    mp_write_string(out, payload->bytes);
    if (has_settings) settings_payload_encode(&payload->change, out);
    if (has_level) mp_write_u64(out, payload->level);
}

/* Checks the arguments of the action, and proposes them as the payload. */
void restore_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct payload payload;
    struct raft_snapshot_meta meta;
    struct error error;
    enum error_code code = ERROR_OK;
    if (!read_payload(arguments, &payload)) {
        code = error_set(&error, ERROR_BAD_REQUEST,
                         "a restore is asked for as [\"begin\", nonce, cluster, meta, replicated "
                         "settings or nothing], "
                         "[\"chunk\", id, offset, bytes], [\"commit\", id] or [\"abort\", id]");
    } else if (payload.step == STEP_BEGIN) {
        payload.level = host->system->initialised ? 0 : level_initial(host);
        /* An entry that nodes cannot apply must not enter the log. */
        code = raft_snapshot_meta_decode(payload.bytes, &meta, &error);
        if (code == ERROR_CORRUPT) error.code = code = ERROR_BAD_REQUEST;
        if (code == ERROR_OK) code = level_check_settings(host, &payload.change, &error);
        if (code == ERROR_OK && host->staged->nonce != payload.id)
            code = upload_check(host, &meta, &error);
    }
    if (code == ERROR_OK) {
        write_payload(&payload, scratch_clear(host));
        propose_for(host, waiter, RAFT_RESTORE, buffer_slice(&host->scratch));
    } else {
        answer_error(host, waiter, code, error.text);
    }
}

/* ---- ending a restore ---- */

/* Frees replaced state in slices, because freeing millions of items takes longer than a leader may
 * be silent. */
bool restore_sweep(struct host *host)
{
    if (machine_busy(host)) return false;
    if (host->staged->sweeps)
        host->staged->sweeps = host->machine.stage_sweep(host->machine.context);
    return host->staged->sweeps;
}

void restore_drop(struct host *host)
{
    struct staged *staged = host->staged;
    if (host->staged_id == 0) return;
    host->machine.stage_end(host->machine.context);
    state_restore_free(staged->intake.tree);
    system_deinit(&staged->system);
    host->staged_id = 0;
    *staged = (struct staged){.sweeps = staged->sweeps};
}

/* Abandons the restore and deletes its data, because the data is damaged or does not fit. */
static enum error_code give_up(struct host *host, const struct error *why)
{
    /* Any other error means that the backup is damaged, or has a different hash. */
    bool ours = why->code == ERROR_SCRIPT || why->code == ERROR_STATE_FULL;
    enum error_code code = ours ? why->code : ERROR_BAD_REQUEST;
    host_log(host, LOG_LEVEL_WARN, "the restore that began at index %" PRIu64 " is given up: %s",
             host->staged_id, why->text);
    restore_drop(host);
    return apply_reject(host, code, "the backup cannot be restored, nothing has changed: %.400s",
                        why->text);
}

static enum error_code unknown_restore(struct host *host)
{
    return apply_reject(
        host, ERROR_NOT_FOUND,
        "no such restore is under way: it was given up, or no data has arrived for too "
        "long. Nothing has changed: begin again");
}

/* ---- receiving data ---- */

/* Returns the settings under which the restored app will run. */
static struct settings coming_settings(const struct host *host)
{
    const bool has_app = host->system->initialised;
    struct settings settings = has_app ? host->settings : host->staged->intake.restored.settings;
    if (has_app) settings_change_apply(&host->staged->change, &settings);
    settings.level = host->staged->level;
    return settings;
}

/* A cluster with an app ignores the settings of the backup, so they may be unknown here. */
static enum error_code feed_system(struct host *host, struct slice bytes, size_t *used,
                                   struct error *error)
{
    struct staged *staged = host->staged;
    const struct system_restored *restored = &staged->intake.restored;
    const struct settings *own = host->system->initialised ? NULL : &host->settings;
    enum error_code code = system_feed(&staged->system, &staged->intake, own, bytes, used, error);
    if (staged->system.level > staged->level)
        return error_set(error, ERROR_BAD_REQUEST,
                         "it needs level %" PRIu64 ", the cluster runs level %" PRIu64
                         ": upgrade all nodes, and run `moonclave upgrade finalize`",
                         staged->system.level, staged->level);
    if (code != ERROR_OK) return code;
    if (restored->app_error.size > 0)
        return error_set(error, ERROR_SCRIPT, "its app did not load there either: %.*s",
                         SLICE_PRINTF(restored->app_error));
    if (staged->intake.tree != NULL) return ERROR_OK;
    const struct settings settings = coming_settings(host);
    return host->machine.stage_begin(host->machine.context, &settings, &restored->init,
                                     system_bundle(&staged->system), error);
}

static enum error_code feed(struct host *host, struct slice bytes, struct error *error)
{
    struct staged *staged = host->staged;
    enum error_code code = ERROR_OK;
    while (code == ERROR_OK && bytes.size > 0) {
        size_t used = 0;
        if (staged->intake.tree == NULL) {
            code = host->machine.stage_feed(host->machine.context, bytes, &used, error);
            if (code == ERROR_OK && used == 0)
                code = error_set(error, ERROR_CORRUPT, "there are bytes after its last tree");
        } else {
            code = feed_system(host, bytes, &used, error);
        }
        bytes = slice_from(bytes, used);
    }
    return code;
}

/* ---- commit ---- */

/* Returns the stamps of the commit, with the time and the fence offset that apply from there on. */
static struct machine_entry commit_stamps(const struct host *host, const struct raft_entry *entry)
{
    const struct staged *staged = host->staged;
    const struct history_end end = {staged->system.fence_offset, staged->meta.index,
                                    staged->meta.term, system_now_ms(&staged->system)};
    struct machine_entry stamps = stamps_of(host, entry);
    if (end.time_ms > stamps.time_ms) stamps.time_ms = end.time_ms;
    struct history_end own = {stamps.fence_offset, entry->index, entry->term, stamps.time_ms};
    /* An entry may take many ids, so the ids can be ahead of ctx.index. */
    const uint64_t last_id = machine_figures(host).pending.last_id;
    if (last_id > own.fence_offset + own.index) own.fence_offset = last_id;
    stamps.fence_offset = fence_offset_after(&end, stamps.time_ms);
    bool cluster_is_ahead = own.fence_offset + own.index >= stamps.fence_offset;
    if (cluster_is_ahead) stamps.fence_offset = fence_offset_after(&own, stamps.time_ms);
    return stamps;
}

static void take_over(struct host *host, const struct raft_entry *entry,
                      const struct machine_entry *stamps)
{
    struct staged *staged = host->staged;
    if (!host->system->initialised) {
        const struct settings settings = coming_settings(host);
        system_set_level(host->system, settings.level, 0);
        settings_adopt(host, &settings);
    } else if (staged->change.count > 0) {
        settings_change_replicated(host, &staged->change, entry->index);
    }
    host->system->clock_ms = stamps->time_ms + host->system->rewind_ms;
    system_replace(host->system, &staged->system, stamps, host->staged_id);
    host_log(host, LOG_LEVEL_WARN,
             "the state of index %" PRIu64 " of cluster %016" PRIx64
             " is restored at index %" PRIu64,
             staged->meta.index, staged->cluster, entry->index);
    sql_take_backup(host, &staged->meta);
    restore_drop(host);
    host->staged->sweeps = host->machine.stage_sweep != NULL;
    app_runs(host);
}

static enum error_code apply_commit(struct host *host, const struct raft_entry *entry,
                                    const struct payload *payload)
{
    struct staged *staged = host->staged;
    struct system *system = host->system;
    struct error error = {0};
    if (payload->id != 0 && payload->id == system->restored_id) { /* a repeated commit */
        return apply_done(host, "index", system->restored_index);
    }
    if (host->staged_id == 0 || host->staged_id != payload->id) return unknown_restore(host);
    if (staged->offset != staged->meta.size)
        return apply_reject(host, ERROR_CONFLICT,
                            "only %" PRIu64 " of its %" PRIu64 " bytes are there", staged->offset,
                            staged->meta.size);
    if (staged->intake.tree != NULL) {
        error_set(&error, ERROR_CORRUPT, "it ends in the middle");
        return give_up(host, &error);
    }
    if (system->initialised && system->level != staged->level) {
        error_set(&error, ERROR_CONFLICT, "the cluster's level was set meanwhile: begin again");
        return give_up(host, &error);
    }
    const struct settings settings = coming_settings(host);
    if (system->initialised &&
        settings_check_change(&host->settings, &settings, true, &error) != ERROR_OK)
        return give_up(host, &error);
    host->hooks.abandon_snapshot(host);
    const struct machine_entry stamps = commit_stamps(host, entry);
    enum error_code code = host->machine.stage_take(
        host->machine.context, &settings, &staged->intake.restored.init,
        system_bundle(&staged->system), &stamps, staged->meta.state_hash, &error);
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    if (code != ERROR_OK) return give_up(host, &error);
    const uint64_t backup_ms = system_now_ms(&staged->system);
    take_over(host, entry, &stamps);
    time_hold_begin(host, backup_ms);
    return apply_done(host, "index", entry->index);
}

/* ---- applying ---- */

static enum error_code apply_begin(struct host *host, const struct raft_entry *entry,
                                   const struct payload *payload)
{
    struct staged *staged = host->staged;
    struct raft_snapshot_meta meta;
    struct error error;
    if (host->staged_id != 0 && staged->nonce == payload->id) {
        return apply_done(host, "id", host->staged_id);
    }
    if (host->staged_id != 0)
        return apply_reject(
            host, ERROR_CONFLICT,
            "another restore is under way, begun at index %" PRIu64 ", with %" PRIu64 " of %" PRIu64
            " bytes: wait until it is done, or give it up with `moonclave restore --abort`",
            host->staged_id, staged->offset, staged->meta.size);
    enum error_code code = raft_snapshot_meta_decode(payload->bytes, &meta, &error);
    const uint64_t level = host->system->initialised ? host->system->level : payload->level;
    if (code == ERROR_OK) code = level_check_own(host, level, "the log begins at", &error);
    if (code == ERROR_VERSION) {
        /* The leader that proposed the entry knew this format, so this node must not reject it. */
        host_fatal(host, &error);
        return code;
    }
    if (code != ERROR_OK)
        return apply_reject(host, ERROR_BAD_REQUEST, "the backup's head is damaged: %s",
                            error.text);
    *staged = (struct staged){
        .sweeps = staged->sweeps,
        .nonce = payload->id,
        .level = level,
        .active_ms = host->system->clock_ms,
        .cluster = payload->number,
        .meta = meta,
        .change = payload->change,

        .intake = {.hash = meta.system_hash,
                   .level_max = (uint32_t)level,
                   .tree = state_restore_begin()},
    };
    host->staged_id = entry->index;
    system_init(&staged->system);
    host_log(host, LOG_LEVEL_INFO,
             "a backup of %" PRIu64 " bytes, of index %" PRIu64
             ", is being restored: no snapshots until that is done",
             meta.size, meta.index);
    return apply_done(host, "id", host->staged_id);
}

/* If a chunk is repeated or overlaps the previous one, only its new bytes are used. */
static enum error_code apply_chunk(struct host *host, const struct payload *payload)
{
    struct staged *staged = host->staged;
    struct error error = {0};
    struct slice bytes = payload->bytes;
    if (host->staged_id == 0 || host->staged_id != payload->id) return unknown_restore(host);
    staged->active_ms = host->system->clock_ms;
    if (payload->number > staged->offset)
        return apply_reject(host, ERROR_CONFLICT,
                            "bytes from %" PRIu64 " on are next, not those from %" PRIu64,
                            staged->offset, payload->number);
    uint64_t had = staged->offset - payload->number;
    bytes =
        had < bytes.size ? slice_of(bytes.data + had, bytes.size - (size_t)had) : slice_of(NULL, 0);
    enum error_code code = ERROR_OK;
    if (bytes.size > staged->meta.size - staged->offset)
        code = error_set(&error, ERROR_CORRUPT, "there are bytes after its end");
    if (code == ERROR_OK) code = feed(host, bytes, &error);
    if (code == ERROR_INTERNAL) machine_failed(host, host->applied + 1);
    /* Other nodes may know the format, so this node must not reject the chunk. */
    if (code == ERROR_VERSION) host_fatal(host, &error);
    if (host->dead) return code;
    if (code != ERROR_OK) return give_up(host, &error);
    staged->offset += bytes.size;
    assert(staged->offset <= staged->meta.size);
    return apply_done(host, "bytes", staged->offset);
}

static enum error_code apply_abort(struct host *host, const struct payload *payload)
{
    uint64_t id = host->staged_id;
    if (id == 0 || (payload->id != 0 && payload->id != id)) return unknown_restore(host);
    host_log(host, LOG_LEVEL_INFO, "the restore that began at index %" PRIu64 " is given up", id);
    restore_drop(host);
    return apply_done(host, "id", id);
}

enum error_code apply_restore(struct host *host, const struct raft_entry *entry)
{
    struct payload payload;
    if (!read_payload(entry->payload.bytes, &payload)) return apply_unknown(host, entry);
    switch (payload.step) {
    case STEP_BEGIN: return apply_begin(host, entry, &payload);
    case STEP_CHUNK: return apply_chunk(host, &payload);
    case STEP_COMMIT: return apply_commit(host, entry, &payload);
    case STEP_ABORT: return apply_abort(host, &payload);
    case STEPS: break;
    }
    return ERROR_INTERNAL;
}

uint64_t restore_expires_ms(const struct host *host)
{
    return restore_is_staged(host) ? host->staged->active_ms + RESTORE_TIMEOUT_MS : MACHINE_NEVER;
}

void restore_expire(struct host *host)
{
    if (host->system->clock_ms < restore_expires_ms(host)) return;
    host_log(host, LOG_LEVEL_WARN,
             "ends the restore that began at index %" PRIu64 ": no data has arrived for %d s",
             host->staged_id, RESTORE_TIMEOUT_MS / 1000);
    restore_drop(host);
}
