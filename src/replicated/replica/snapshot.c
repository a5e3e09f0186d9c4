/*
 * Writes and loads snapshots. Their bytes are three canonical trees in a row, each as state_encode
 * writes it:
 *
 *   the system tree   system.h, completed by system_seal; the meta has its hash
 *   the sessions      sessions/saved.c; the system tree has their hash
 *   the app's state   the meta has its hash (state_hash); missing if the app did not load
 */
#include "replicated/replica/internal.h"

/* ---- writing ---- */

/* The system tree is small, so it is encoded at once. It contains the hash of the sessions. */
void replica_snapshot_begin(struct replica *replica, struct replica_snapshot *snapshot,
                            struct raft_snapshot_meta *meta, struct buffer *out)
{
    assert(!replica->timers_firing); /* A snapshot contains only whole entries. */
    assert(replica->call.kind == REPLICA_CALL_NONE);
    assert(!replica->is_loading);
    snapshot->sessions = sessions_snapshot(&replica->system.sessions);
    meta->system_hash = system_seal(&replica->system, state_snapshot_hash(snapshot->sessions));
    state_encode(state_root(replica->system.tree), out);
    snapshot->has_state = replica->app_loaded;
    meta->state_hash =
        replica->app_loaded ? replica->machine.snapshot_begin(replica->machine.context) : 0;
}

bool replica_snapshot_step(struct replica *replica, struct replica_snapshot *snapshot,
                           size_t work_max, struct buffer *out)
{
    if (snapshot->sessions == NULL) {
        assert(snapshot->has_state);
        return replica->machine.snapshot_step(replica->machine.context, work_max, out);
    }
    if (state_snapshot_step(snapshot->sessions, work_max, out)) return true;
    state_snapshot_end(snapshot->sessions);
    snapshot->sessions = NULL;
    return snapshot->has_state;
}

bool replica_snapshot_end(struct replica_snapshot *snapshot)
{
    const bool has_state = snapshot->has_state;
    if (snapshot->sessions != NULL) state_snapshot_end(snapshot->sessions);
    *snapshot = (struct replica_snapshot){0};
    return has_state;
}

/* ---- loading ---- */

void replica_load_begin(struct replica *replica, const struct raft_snapshot_meta *meta,
                        uint32_t level_min)
{
    assert(replica->call.kind == REPLICA_CALL_NONE);
    effects_clear(replica);
    if (replica->timers_firing) effect_add(replica, REPLICA_EFFECT_TIMERS_ENDED);
    replica->timers_firing = false;
    replica->timers_due_ms = MACHINE_NEVER;
    restore_drop(replica); /* A staged restore lies entirely in the log after the snapshot. */

    replica->is_loading = true;
    replica->hashes.first = meta->index;
    hashes_add(&replica->hashes, meta->index, meta->state_hash);
    replica->has_sql = meta->has_sql_tables;
    replica->app_loaded = false;
    replica->app_error.code = ERROR_OK;
    replica->applied_term = 0;

    system_deinit(&replica->system);
    system_init(&replica->system);
    state_restore_free(replica->load.intake.tree);
    replica->load = (struct snapshot_load){
        .meta = *meta,
        .level_min = level_min,
        .intake = {.hash = meta->system_hash,
                   .level_max = replica->level_max,
                   .reads_settings = true,
                   .tree = state_restore_begin(SYSTEM_DEPTH_MAX)},
    };
}

void replica_load_substitute(struct replica *replica, struct slice bundle, uint32_t level)
{
    assert(replica->is_loading && replica->load.offset == 0);
    replica->load.bundle = bundle;
    replica->load.level = level;
}

static void substitute_app(struct replica *replica)
{
    struct snapshot_load *load = &replica->load;
    system_substitute_app(&replica->system, load->bundle);
    if (load->level > replica->system.level) system_set_level(&replica->system, load->level, 0);
    load->intake.restored.settings.level = replica->system.level;
}

/* Returns false if the snapshot says that the app did not load. It then has no state. */
static bool has_app(const struct snapshot_load *load)
{
    return load->intake.restored.app_error.size == 0;
}

/* The cluster's settings are in effect from here on. An app that did not load is not tried again,
 * because it fails on every node. */
static enum error_code begin_state(struct replica *replica, struct error *error)
{
    const struct system_restored *restored = &replica->load.intake.restored;
    if (replica->load.bundle.size > 0) substitute_app(replica);
    if (level_check(replica->system.level, replica->load.level_min, replica->level_max, "it has",
                    error) != ERROR_OK)
        return error->code;
    adopt_settings(replica, &restored->settings);
    if (!has_app(&replica->load)) {
        error_set(&replica->app_error, ERROR_SCRIPT, "%.*s", SLICE_PRINTF(restored->app_error));
        return ERROR_OK;
    }
    return replica->machine.restore_begin(replica->machine.context, &restored->init,
                                          system_bundle(&replica->system), error);
}

/* Takes bytes up to the end of the current tree. */
static enum error_code feed_tree(struct replica *replica, struct slice bytes, size_t *used,
                                 struct error *error)
{
    struct snapshot_load *load = &replica->load;
    if (load->intake.tree == NULL) {
        if (!has_app(load)) return ERROR_OK;
        return replica->machine.restore_feed(replica->machine.context, bytes, used, error);
    }
    enum error_code code = system_feed(&replica->system, &load->intake, bytes, used, error);
    if (code != ERROR_OK || load->intake.tree != NULL) return code;
    return begin_state(replica, error);
}

/* Chooses the code of a failure. The app in a snapshot has loaded before, so if it does not load
 * now, the snapshot is damaged. A different hash (CONFLICT) points to another program instead,
 * because the bytes have passed their checksums. Other errors, such as running out of memory, keep
 * their code. */
static enum error_code fail_load(const struct replica *replica, const struct error *why,
                                 struct error *error)
{
    enum error_code code = why->code == ERROR_SCRIPT ? ERROR_CORRUPT : why->code;
    if (code == ERROR_CONFLICT) code = ERROR_VERSION;
    return error_set(error, code, "the snapshot at index %" PRIu64 " cannot be restored: %s",
                     replica->load.meta.index, why->text);
}

enum error_code replica_load_feed(struct replica *replica, struct slice bytes, struct error *error)
{
    struct error why = {0};
    enum error_code code = ERROR_OK;
    assert(replica->is_loading);
    effects_clear(replica);
    if (bytes.size == 0 || bytes.size > replica->load.meta.size - replica->load.offset)
        code = error_set(&why, ERROR_CORRUPT, "its file is incomplete");
    replica->load.offset += bytes.size;
    while (code == ERROR_OK && bytes.size > 0) {
        size_t used = 0;
        code = feed_tree(replica, bytes, &used, &why);
        if (code == ERROR_OK && used == 0) /* the last tree is complete */
            code = error_set(&why, ERROR_CORRUPT, "there are bytes after it");
        bytes = slice_from(bytes, used);
    }
    return code == ERROR_OK ? code : fail_load(replica, &why, error);
}

enum error_code replica_load_finish(struct replica *replica, struct error *error)
{
    const struct snapshot_load *load = &replica->load;
    struct error why = {0};
    enum error_code code = ERROR_OK;
    assert(replica->is_loading);
    assert(load->offset == load->meta.size);
    effects_clear(replica);

    if (load->intake.tree != NULL)
        code = error_set(&why, ERROR_CORRUPT, "it ends in the middle");
    else if (has_app(load))
        code = replica->machine.restore_finish(replica->machine.context, &replica->system.entry,
                                               load->meta.state_hash, &why);
    if (code != ERROR_OK) return fail_load(replica, &why, error);

    replica->is_loading = false;
    replica->applied = load->meta.index;
    replica->applied_term = load->meta.term;
    replica->log_chain = load->meta.chain;

    if (has_app(load)) app_runs(replica);
    timers_update(replica);
    return ERROR_OK;
}
