/*
 * Restoring a backup into a running cluster, through its log, so that all replicas switch at the
 * same index. The payload of a RESTORE entry is a canonical msgpack array:
 *
 *   ["begin", nonce, cluster, meta]   meta: of the backup (raft/types/snapshot_meta.h); cluster:
 *                                     where it comes from, as a signed 64-bit integer. The index of
 *                                     the entry is the id of the restore. The same nonce again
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
 * takes all settings of the backup, except that those of the membership policy have their defaults
 * unless "begin" names them. The replicated time becomes the later of both, unless it is
 * held (clock.c). Fences continue above those of both histories (offsets.h).
 *
 * The cluster keeps its compatibility level, and rejects a backup of a higher one.
 */
#include "replicated/replica/internal.h"

#include "replicated/replica/offsets.h"

#define RESTORE_TIMEOUT_MS 120000

static const char *const step_names[RESTORE_STEPS] = {"abort", "begin", "chunk", "commit"};

/* ---- the payload ---- */

/* A hash is a signed 64-bit integer; clients may also send it unsigned. */
static bool read_number(struct mp_reader *reader, struct restore_payload *payload)
{
    struct mp_item item = {.type = MP_NIL};
    mp_read(reader, &item);
    payload->number = item.unsigned_integer; /* a signed integer has the same bits */
    if (item.type == MP_UNSIGNED) return payload->step == RESTORE_BEGIN;
    return item.type == MP_INTEGER && (payload->step == RESTORE_BEGIN || item.integer >= 0);
}

static bool read_settings(struct mp_reader *reader, struct settings_change *change)
{
    struct slice map;
    return mp_skip(reader, &map) &&
           settings_payload_decode(map, change, &(struct error){0}) == ERROR_OK &&
           change->revoked.size == 0;
}

bool restore_payload_decode(struct slice bytes, struct restore_payload *payload)
{
    static const uint32_t counts[RESTORE_STEPS] = {2, 4, 4, 2};
    struct mp_reader reader = mp_reader_of(bytes);
    struct slice name = {0};
    uint32_t count = 0;

    *payload = (struct restore_payload){.step = RESTORE_STEPS};
    if (!mp_read_array(&reader, &count) || !mp_read_string(&reader, &name)) return false;
    for (unsigned i = 0; i < RESTORE_STEPS; i++) {
        if (slice_is(name, step_names[i])) payload->step = (enum restore_step)i;
    }

    bool has_settings = payload->step == RESTORE_BEGIN && count > counts[RESTORE_BEGIN];
    bool has_level = has_settings && count > counts[RESTORE_BEGIN] + 1;
    if (payload->step == RESTORE_STEPS ||
        count != counts[payload->step] + has_settings + has_level ||
        !mp_read_u64(&reader, &payload->id))
        return false;

    if (count >= 4 && (!read_number(&reader, payload) || !mp_read_string(&reader, &payload->bytes)))
        return false;
    if (has_settings && !read_settings(&reader, &payload->change)) return false;
    if (has_level && !mp_read_u64(&reader, &payload->level)) return false;
    return mp_at_end(&reader);
}

void restore_payload_encode(const struct restore_payload *payload, struct buffer *out)
{
    bool more = payload->step == RESTORE_BEGIN || payload->step == RESTORE_CHUNK;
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

/* ---- ending a restore ---- */

/* Frees replaced state in slices, because freeing millions of items takes longer than a leader may
 * be silent. */
bool replica_sweep(struct replica *replica)
{
    if (replica->has_garbage)
        replica->has_garbage = replica->machine.stage_sweep(replica->machine.context);
    return replica->has_garbage;
}

void restore_drop(struct replica *replica)
{
    struct staged_restore *staged = &replica->staged;
    if (replica->staged.id == 0) return;
    replica->machine.stage_end(replica->machine.context);
    state_restore_free(staged->intake.tree);
    system_deinit(&staged->system);
    *staged = (struct staged_restore){0};
}

/* Abandons the restore and deletes its data, because the data is damaged or does not fit. */
static enum error_code give_up(struct replica *replica, const struct error *why)
{
    /* Any other error means that the backup is damaged, or has a different hash. */
    bool ours = why->code == ERROR_SCRIPT || why->code == ERROR_STATE_FULL;
    enum error_code code = ours ? why->code : ERROR_BAD_REQUEST;
    replica_log(replica, LOG_LEVEL_WARN,
                "the restore that began at index %" PRIu64 " is given up: %s", replica->staged.id,
                why->text);
    restore_drop(replica);
    return outcome_reject(replica, code,
                          "the backup cannot be restored, nothing has changed: %.400s", why->text);
}

static enum error_code unknown_restore(struct replica *replica)
{
    return outcome_reject(
        replica, ERROR_NOT_FOUND,
        "no such restore is under way: it was given up, or no data has arrived for too "
        "long. Nothing has changed: begin again");
}

/* ---- receiving data ---- */

/* Returns the settings under which the restored app will run. */
static struct settings coming_settings(const struct replica *replica)
{
    const bool has_app = replica->system.initialised;
    struct settings settings =
        has_app ? replica->settings : replica->staged.intake.restored.settings;
    const struct settings_change *change = &replica->staged.change;
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    if (has_app) settings_change_apply(change, &settings);
    for (unsigned i = 0; i < count && !has_app; i++) {
        if (!settings_is_of_policy(&rows[i])) continue;
        settings_set(&settings, rows[i].name,
                     change->named[i] ? settings_get(&change->values, &rows[i]) : rows[i].initial,
                     NULL);
    }
    settings.level = replica->staged.level;
    return settings;
}

/* A cluster with an app ignores the settings of the backup, so they may be unknown here. */
static enum error_code feed_system(struct replica *replica, struct slice bytes, size_t *used,
                                   struct error *error)
{
    struct staged_restore *staged = &replica->staged;
    const struct system_restored *restored = &staged->intake.restored;
    staged->intake.reads_settings = !replica->system.initialised;
    enum error_code code = system_feed(&staged->system, &staged->intake, bytes, used, error);

    /* No node runs these levels, so all of them reject the chunk instead of halting. */
    if (staged->system.level != 0 && staged->system.level < LEVEL_1_0)
        return error_set(error, ERROR_BAD_REQUEST, "it has level %" PRIu64 ", which is too old: %s",
                         staged->system.level, level_upgrade_steps(staged->system.level));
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
    const struct settings settings = coming_settings(replica);
    return replica->machine.stage_begin(replica->machine.context, &settings, &restored->init,
                                        system_bundle(&staged->system), error);
}

static enum error_code feed(struct replica *replica, struct slice bytes, struct error *error)
{
    struct staged_restore *staged = &replica->staged;
    enum error_code code = ERROR_OK;
    while (code == ERROR_OK && bytes.size > 0) {
        size_t used = 0;
        if (staged->intake.tree == NULL) {
            code = replica->machine.stage_feed(replica->machine.context, bytes, &used, error);
            if (code == ERROR_OK && used == 0)
                code = error_set(error, ERROR_CORRUPT, "there are bytes after its last tree");
        } else {
            code = feed_system(replica, bytes, &used, error);
        }
        bytes = slice_from(bytes, used);
    }
    return code;
}

/* ---- commit ---- */

/* Returns the stamps of the commit, with the time and the fence offset that apply from there on. */
static struct machine_entry commit_stamps(const struct replica *replica)
{
    const struct staged_restore *staged = &replica->staged;
    const struct machine *machine = &replica->machine;
    const struct history_end end = {staged->system.fence_offset, staged->meta.index,
                                    staged->meta.term, system_now_ms(&staged->system)};
    struct machine_entry stamps = entry_stamps(replica);
    if (end.time_ms > stamps.time_ms) stamps.time_ms = end.time_ms;
    struct history_end own = {stamps.fence_offset, stamps.index, stamps.term, stamps.time_ms};
    /* An entry may take many ids, so the ids can be ahead of ctx.index. */
    const uint64_t last_id = replica->app_loaded && machine->pending != NULL
                                 ? machine->pending(machine->context).last_id
                                 : 0;
    if (last_id > own.fence_offset + own.index) own.fence_offset = last_id;
    stamps.fence_offset = fence_offset_after(&end, stamps.time_ms);
    bool cluster_is_ahead = own.fence_offset + own.index >= stamps.fence_offset;
    if (cluster_is_ahead) stamps.fence_offset = fence_offset_after(&own, stamps.time_ms);
    return stamps;
}

static enum error_code apply_commit(struct replica *replica, const struct restore_payload *payload)
{
    struct staged_restore *staged = &replica->staged;
    struct system *system = &replica->system;
    struct error error = {0};
    if (payload->id != 0 && payload->id == system->restored_id) /* a repeated commit */
        return reply_number(replica, "index", system->restored_index);
    if (staged->id == 0 || staged->id != payload->id) return unknown_restore(replica);

    if (staged->offset != staged->meta.size)
        return outcome_reject(replica, ERROR_CONFLICT,
                              "only %" PRIu64 " of its %" PRIu64 " bytes are there", staged->offset,
                              staged->meta.size);
    if (staged->intake.tree != NULL) {
        error_set(&error, ERROR_CORRUPT, "it ends in the middle");
        return give_up(replica, &error);
    }

    if (system->initialised && system->level != staged->level) {
        error_set(&error, ERROR_CONFLICT, "the cluster's level was set meanwhile: begin again");
        return give_up(replica, &error);
    }
    const struct settings settings = coming_settings(replica);
    if (system->initialised &&
        settings_check_change(&replica->settings, &settings, true, &error) != ERROR_OK)
        return give_up(replica, &error);

    call_machine(replica, REPLICA_CALL_RESTORE);
    replica->call.stamps = commit_stamps(replica);
    return ERROR_OK;
}

enum error_code call_restore(struct replica *replica)
{
    const struct staged_restore *staged = &replica->staged;
    const struct settings settings = coming_settings(replica);
    return replica->machine.stage_take(replica->machine.context, &settings,
                                       &staged->intake.restored.init,
                                       system_bundle(&staged->system), &replica->call.stamps,
                                       staged->meta.state_hash, &replica->call.error);
}

static void take_over(struct replica *replica)
{
    struct staged_restore *staged = &replica->staged;
    const struct machine_entry *stamps = &replica->call.stamps;
    if (!replica->system.initialised) {
        const struct settings settings = coming_settings(replica);
        system_set_level(&replica->system, settings.level, 0);
        system_set_settings(&replica->system, &settings);
        adopt_settings(replica, &settings);
    } else if (staged->change.count > 0) {
        change_settings(replica, &staged->change);
    }

    replica->system.clock_ms = stamps->time_ms + replica->system.rewind_ms;
    system_replace(&replica->system, &staged->system, stamps, staged->id);
    replica_log(replica, LOG_LEVEL_WARN,
                "the state of index %" PRIu64 " of cluster %016" PRIx64
                " is restored at index %" PRIu64,
                staged->meta.index, staged->cluster, stamps->index);

    replica->has_sql |= staged->meta.has_sql_tables;
    struct replica_effect *effect = effect_add(replica, REPLICA_EFFECT_BACKUP_RESTORED);
    effect->rows = staged->meta.has_sql_tables
                       ? (struct sql_position){staged->meta.index, staged->meta.state_hash}
                       : (struct sql_position){0};

    restore_drop(replica);
    replica->has_garbage = replica->machine.stage_sweep != NULL;
    app_runs(replica);
}

enum error_code restore_returned(struct replica *replica, enum error_code code)
{
    if (code != ERROR_OK) return give_up(replica, &replica->call.error);
    const uint64_t backup_ms = system_now_ms(&replica->staged.system);
    take_over(replica);
    hold_time_of(replica, backup_ms);
    return reply_number(replica, "index", replica->entry.index);
}

/* ---- applying ---- */

static enum error_code apply_begin(struct replica *replica, const struct restore_payload *payload)
{
    struct staged_restore *staged = &replica->staged;
    struct raft_snapshot_meta meta;
    struct error error;

    if (replica->staged.id != 0 && staged->nonce == payload->id)
        return reply_number(replica, "id", replica->staged.id);
    if (replica->staged.id != 0)
        return outcome_reject(
            replica, ERROR_CONFLICT,
            "another restore is under way, begun at index %" PRIu64 ", with %" PRIu64 " of %" PRIu64
            " bytes, and may still be running: wait for it. If its command has been killed, "
            "cancel it with `moonclave restore --abort`",
            replica->staged.id, staged->offset, staged->meta.size);

    enum error_code code = raft_snapshot_meta_decode(payload->bytes, &meta, &error);
    const uint64_t level = replica->system.initialised ? replica->system.level : payload->level;
    if (code == ERROR_OK) code = replica_check_level(replica, level, "the log begins at", &error);
    /* The leader that proposed the entry knew this format, so this node must not reject it. */
    if (code == ERROR_VERSION) return replica_fail(replica, code, "%s", error.text);
    if (code != ERROR_OK)
        return outcome_reject(replica, ERROR_BAD_REQUEST, "the backup's head is damaged: %s",
                              error.text);

    *staged = (struct staged_restore){
        .id = replica->entry.index,
        .nonce = payload->id,
        .level = level,
        .active_ms = replica->system.clock_ms,
        .cluster = payload->number,
        .meta = meta,
        .change = payload->change,
        .intake = {.hash = meta.system_hash,
                   .level_max = (uint32_t)level,
                   .tree = state_restore_begin(SYSTEM_DEPTH_MAX)},
    };
    system_init(&staged->system);

    replica_log(replica, LOG_LEVEL_INFO,
                "a backup of %" PRIu64 " bytes, of index %" PRIu64
                ", is being restored: no snapshots until that is done",
                meta.size, meta.index);
    return reply_number(replica, "id", replica->staged.id);
}

/* If a chunk is repeated or overlaps the previous one, only its new bytes are used. */
static enum error_code apply_chunk(struct replica *replica, const struct restore_payload *payload)
{
    struct staged_restore *staged = &replica->staged;
    struct error error = {0};
    struct slice bytes = payload->bytes;
    if (replica->staged.id == 0 || replica->staged.id != payload->id)
        return unknown_restore(replica);

    staged->active_ms = replica->system.clock_ms;
    if (payload->number > staged->offset)
        return outcome_reject(replica, ERROR_CONFLICT,
                              "bytes from %" PRIu64 " on are next, not those from %" PRIu64,
                              staged->offset, payload->number);
    uint64_t had = staged->offset - payload->number;
    bytes =
        had < bytes.size ? slice_of(bytes.data + had, bytes.size - (size_t)had) : slice_of(NULL, 0);

    enum error_code code = ERROR_OK;
    if (bytes.size > staged->meta.size - staged->offset)
        code = error_set(&error, ERROR_CORRUPT, "there are bytes after its end");
    if (code == ERROR_OK) code = feed(replica, bytes, &error);
    if (code == ERROR_INTERNAL)
        return replica_out_of_memory(replica->entry.index, &replica->failure);
    /* Other nodes may know the format, so this node must not reject the chunk. */
    if (code == ERROR_VERSION) return replica_fail(replica, code, "%s", error.text);
    if (code != ERROR_OK) return give_up(replica, &error);

    staged->offset += bytes.size;
    assert(staged->offset <= staged->meta.size);
    return reply_number(replica, "bytes", staged->offset);
}

static enum error_code apply_abort(struct replica *replica, const struct restore_payload *payload)
{
    uint64_t id = replica->staged.id;
    if (id == 0 || (payload->id != 0 && payload->id != id)) return unknown_restore(replica);
    replica_log(replica, LOG_LEVEL_INFO, "the restore that began at index %" PRIu64 " is given up",
                id);
    restore_drop(replica);
    return reply_number(replica, "id", id);
}

enum error_code apply_restore(struct replica *replica)
{
    struct restore_payload payload;
    if (!restore_payload_decode(replica->entry.payload.bytes, &payload))
        return outcome_fail_unknown(replica);
    switch (payload.step) {
    case RESTORE_BEGIN: return apply_begin(replica, &payload);
    case RESTORE_CHUNK: return apply_chunk(replica, &payload);
    case RESTORE_COMMIT: return apply_commit(replica, &payload);
    case RESTORE_ABORT: return apply_abort(replica, &payload);
    case RESTORE_STEPS: break;
    }
    return ERROR_INTERNAL;
}

uint64_t replica_restore_expires_ms(const struct replica *replica)
{
    return replica->staged.id != 0 ? replica->staged.active_ms + RESTORE_TIMEOUT_MS : MACHINE_NEVER;
}

void restore_expire(struct replica *replica)
{
    if (replica->system.clock_ms < replica_restore_expires_ms(replica)) return;
    replica_log(replica, LOG_LEVEL_WARN,
                "ends the restore that began at index %" PRIu64 ": no data has arrived for %d s",
                replica->staged.id, RESTORE_TIMEOUT_MS / 1000);
    restore_drop(replica);
}
