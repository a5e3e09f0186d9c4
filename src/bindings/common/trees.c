/*
 * Reads and checks the three trees of a snapshot, one after the other. See trees.h.
 */
#include "bindings/common/trees.h"

void trees_init(struct trees *trees, const struct raft_snapshot_meta *meta)
{
    *trees = (struct trees){.meta = meta, .tree = state_restore_begin(), .state = state_new()};
    system_init(&trees->system);
}

void trees_deinit(struct trees *trees)
{
    state_restore_free(trees->tree);
    state_free(trees->state);
    system_deinit(&trees->system);
}

static enum error_code fail(const struct trees *trees, const struct error *why, struct error *error)
{
    static const char *const names[] = {"the system's tree", "the sessions", "the app's state", "its end"};
    return error_set(error, why->code, "%s: %.400s", names[trees->stage], why->text);
}

/* Checks a tree that is complete, and begins the next one. */
static enum error_code finish_tree(struct trees *trees, struct error *error)
{
    struct system *system = &trees->system;
    struct settings settings;
    enum error_code code;
    settings_init(&settings);
    if (trees->stage == TREES_SYSTEM) {
        code = state_restore_finish(trees->tree, trees->meta->system_hash, system->tree, error);
        if (code == ERROR_OK) code = system_restored(system, &settings, &trees->restored, error);
    } else if (trees->stage == TREES_SESSIONS) {
        code = state_restore_finish(trees->tree, trees->restored.sessions, system->sessions.tree, error);
        if (code == ERROR_OK) code = sessions_restored(&system->sessions, error);
    } else {
        code = state_restore_finish(trees->tree, trees->meta->state_hash, trees->state, error);
    }
    if (code != ERROR_OK) return code;
    state_restore_free(trees->tree);
    trees->tree = state_restore_begin();
    trees->stage++;
    if (trees->stage == TREES_STATE && trees->restored.app_error.size > 0) trees->stage = TREES_END;
    return ERROR_OK;
}

enum error_code trees_feed(struct trees *trees, struct slice bytes, struct error *error)
{
    enum error_code code = ERROR_OK;
    struct error why;
    while (code == ERROR_OK && bytes.size > 0) {
        size_t used = 0;
        code = trees->stage == TREES_END ? error_set(&why, ERROR_CORRUPT, "there are more bytes after it")
                                         : state_restore_feed(trees->tree, bytes, &used, &why);
        if (code == ERROR_OK && state_restore_whole(trees->tree)) code = finish_tree(trees, &why);
        bytes = slice_of(bytes.data + used, bytes.size - used);
    }
    return code == ERROR_OK ? code : fail(trees, &why, error);
}

enum error_code trees_finish(const struct trees *trees, struct error *error)
{
    const struct error why = {ERROR_CORRUPT, "it ends in the middle"};
    return trees->stage == TREES_END ? ERROR_OK : fail(trees, &why, error);
}
