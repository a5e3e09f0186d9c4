/* Reads and verifies the three trees of a snapshot in sequence, and converts its cluster
 * configuration for Lua. See trees.h. */
#include "tools/bindings/common/trees.h"

#include "raft/types/configuration.h"

void trees_init(struct trees *trees, const struct raft_snapshot_meta *meta)
{
    *trees = (struct trees){
        .meta = meta, .tree = state_restore_begin(VALUE_DEPTH_MAX), .state = state_new()};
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
    static const char *const names[] = {"the system's tree", "the sessions", "the app's state",
                                        "its end"};
    /* The bytes have passed their checksums, so a different hash does not indicate damage. */
    enum error_code code = why->code == ERROR_CONFLICT ? ERROR_VERSION : why->code;
    return error_set(error, code, "%s: %.400s", names[trees->stage], why->text);
}

/* Checks a tree that is complete, and begins the next one. */
static enum error_code finish_tree(struct trees *trees, struct error *error)
{
    struct system *system = &trees->system;
    enum error_code code;
    if (trees->stage == TREES_SYSTEM) {
        code = state_restore_finish(trees->tree, trees->meta->system_hash, system->tree, error);
        if (code == ERROR_OK)
            code = system_restored(system, true, level_newest(), &trees->restored, error);
    } else if (trees->stage == TREES_SESSIONS) {
        code = state_restore_finish(trees->tree, trees->restored.sessions, system->sessions.tree,
                                    error);
        if (code == ERROR_OK) code = sessions_restored(&system->sessions, error);
    } else {
        code = state_restore_finish(trees->tree, trees->meta->state_hash, trees->state, error);
    }
    if (code != ERROR_OK) return code;

    state_restore_free(trees->tree);
    trees->tree = state_restore_begin(VALUE_DEPTH_MAX);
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
        code = trees->stage == TREES_END
                   ? error_set(&why, ERROR_CORRUPT, "there are more bytes after it")
                   : state_restore_feed(trees->tree, bytes, &used, &why);
        if (code == ERROR_OK && state_restore_whole(trees->tree)) code = finish_tree(trees, &why);
        bytes = slice_from(bytes, used);
    }
    return code == ERROR_OK ? code : fail(trees, &why, error);
}

enum error_code trees_finish(const struct trees *trees, struct error *error)
{
    const struct error why = {ERROR_CORRUPT, "it ends in the middle"};
    return trees->stage == TREES_END ? ERROR_OK : fail(trees, &why, error);
}

static void push_server(lua_State *L, const struct raft_server *server)
{
    static const char *const roles[] = {"voter", "learner", "leaving"};
    char address[ADDRESS_MAX + 1];
    lua_createtable(L, 0, 6);
    set_text(L, "id", server->id.text);
    set_u64(L, "incarnation", server->incarnation);
    set_text(L, "role", roles[server->role]);
    if (raft_server_address(server, "node", address)) set_text(L, "address", address);
    lua_createtable(L, (int)server->label_count, 0);
    for (size_t i = 0; i < server->label_count; i++) {
        lua_pushfstring(L, "%s=%s", server->labels[i].name, server->labels[i].value);
        append_item(L);
    }
    lua_setfield(L, -2, "labels");
}

void set_configuration(lua_State *L, const struct raft_configuration *configuration)
{
    lua_createtable(L, (int)configuration->server_count, 0);
    for (size_t i = 0; i < configuration->server_count; i++) {
        push_server(L, &configuration->servers[i]);
        append_item(L);
    }
    lua_setfield(L, -2, "servers");
    lua_createtable(L, (int)configuration->outgoing_count, 0);
    for (size_t i = 0; i < configuration->outgoing_count; i++) {
        lua_pushstring(L, configuration->outgoing[i].text);
        append_item(L);
    }
    lua_setfield(L, -2, "outgoing");
}
