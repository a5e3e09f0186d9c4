/*
 * Links: one table under several keys of the state, while a command runs.
 *
 * The state is a tree, so a table has one parent. When a script assigns a table of the state to
 * another key, that key gets a link: a placeholder table that scripts never see, because reading it
 * gives the target. So a write is visible under all keys, as in Lua, and a swap copies nothing.
 *
 * When the command has succeeded, each link that is still in the tree is resolved. If the target
 * has been taken out of the tree, it replaces the link. Otherwise a copy replaces the link.
 */
#include "replicated/fsm/handles/expiry.h"

#include "replicated/fsm/core/locks.h"
#include "replicated/fsm/handles/internal.h"
#include "replicated/vm/sandbox/warnings.h"
#include "replicated/vm/values.h"

/* The tables whose links are being resolved, from the innermost outwards. */
struct resolving {
    const struct resolving *up;
    const struct state_table *table;
    unsigned count;
};

static bool resolve_within(lua_State *L, struct fsm_handle *handle, const struct resolving *outer);

void fsm_add_link(struct fsm *fsm, struct state_table *placeholder, struct state_table *target)
{
    struct fsm_handles *handles = fsm->handles;
    struct state_key key;
    if (warnings_are_wanted()) fsm_locate_link(fsm);
    fsm_keep_handle(fsm, target);
    fsm_keep_handle(fsm, placeholder)->target = target;
    uint32_t number = state_table_tag(placeholder);
    *(handles->last_link > 0 ? &handles->all[handles->last_link - 1].next : &handles->first_link) =
        number;
    handles->last_link = number;
    for (const struct state_table *table = placeholder; (table = state_parent(table, &key));)
        fsm_keep_handle(fsm, (struct state_table *)table)->has_links = true;
}

/* The copy is charged as a write afterwards. This smaller charge comes first, so that a copy which
 * is far too large is never made. */
static struct state_table *copy_within_limits(lua_State *L, const struct state_table *table)
{
    if (fsm_of(L)->obeys_locks) locks_check_whole(L, table, NULL);
    budget_charge(L, state_size_deep(table) / MEMORY_PER_STEP);
    return state_copy(table);
}

/* Replaces a link by its target or a copy. Returns false if the tables would be nested too deep, as
 * in every cycle. */
static bool resolve(lua_State *L, const struct fsm_handle *link, const struct resolving *outer)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *table = link->target;
    fsm_expect_table(L, table);
    if (!resolve_within(L, fsm_handle_of(fsm, table), outer)) return false;
    struct state_key key;
    struct state_table *parent = fsm_handle_of(fsm, state_parent(link->table, &key))->table;
    if (state_depth(parent) + state_height(table) > fsm_depth_max(L)) return false;
    uint64_t before = state_written(fsm->state);
    expiry_copy_from(fsm, table);
    if (!state_table_alive(parent) || !state_table_may_return(table))
        table = copy_within_limits(L, table);
    state_put(fsm->state, parent, key, state_of_table(table));
    fsm_charge_written(L, before);
    expiry_copy_to(L, table);
    return true;
}

/* A cycle is followed no further than at level 5, because each round is charged. */
static bool is_too_deep(lua_State *L, const struct resolving *inner)
{
    if (inner->count <= VALUE_DEPTH_1_0) return false;
    const struct resolving *outer = inner->up;
    while (outer && outer->table != inner->table)
        outer = outer->up;
    return outer != NULL || inner->count > fsm_depth_max(L);
}

/* Resolves the links at any depth within a table, so that it can be copied or moved. */
static bool resolve_within(lua_State *L, struct fsm_handle *handle, const struct resolving *outer)
{
    if (!handle->has_links) return true;
    const struct resolving this = {outer, handle->table, outer ? outer->count + 1 : 1};
    if (is_too_deep(L, &this)) return false;
    budget_charge(L, state_count(handle->table));
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    for (state_scan(&cursor, handle->table, NULL); state_scan_next(&cursor, &key, &value);) {
        struct fsm_handle *inner =
            value.type == STATE_TABLE ? fsm_handle_of(fsm_of(L), value.table) : NULL;
        if (!inner) continue;
        if (!(inner->target ? resolve(L, inner, &this) : resolve_within(L, inner, &this)))
            return false;
    }
    handle->has_links = false;
    return true;
}

/* Pushes the path of a table in the tree, such as "state.lists[3]". A long path is cut. */
static void push_path(lua_State *L, const struct state_table *table)
{
    struct state_key key;
    const struct state_table *parent = state_parent(table, &key);
    if (!parent) {
        lua_pushliteral(L, "state");
        return;
    }
    push_path(L, parent);
    if (state_depth(parent) <= VALUE_DEPTH_1_0)
        value_push_step(L, key);
    else
        lua_pushlstring(L, "...", state_depth(parent) == VALUE_DEPTH_1_0 + 1 ? 3 : 0);
    lua_concat(L, 2);
}

void fsm_resolve_links(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct fsm_handles *handles = fsm->handles;
    if (handles->first_link == 0) return;
    if (warnings_are_wanted()) fsm_warn_of_sharing(fsm);
    for (uint32_t number = handles->first_link; number > 0;
         number = handles->all[number - 1].next) {
        const struct fsm_handle *link = &handles->all[number - 1];
        if (!state_table_alive(link->table) || resolve(L, link, NULL)) continue;
        push_path(L, link->table);
        luaL_error(L, "%s: the assigned table is nested too deep, or within itself",
                   lua_tostring(L, -1));
    }
    for (uint32_t i = 0; i < handles->count; i++) {
        if (handles->all[i].has_links && state_table_alive(handles->all[i].table))
            handles->all[i].has_links = false;
    }
}

void fsm_replace_root(lua_State *L, int at)
{
    struct fsm *fsm = fsm_of(L);
    struct state_table *source = sandbox_is_handle(L, at) ? fsm_check_handle(L, at)->table : NULL;
    if (source == state_root(fsm->state)) return;
    if (source && !resolve_within(L, fsm_handle_of(fsm, source), NULL))
        luaL_error(L, "the new state is nested too deep, or within itself");

    uint64_t before = state_written(fsm->state);
    struct state_table *root = source ? copy_within_limits(L, source) : fsm_build(L, at, 1);
    expiry_detach_root(fsm);
    state_put_root(fsm->state, root);
    fsm_check_growth(L, state_size_deep(root));
    fsm_charge_written(L, before);

    if (source) {
        expiry_copy_from(fsm, source);
        expiry_copy_to(L, root);
    } else {
        fsm_adopt(L, at, root);
    }
}
