/*
 * Warns about a table that a command leaves under several keys of the state, where it becomes
 * independent copies (sandbox/warnings.h).
 *
 * A link alone does not show that, and neither does a copy in links.c: both also occur when a
 * script moves a table, or removes its parent. So this file finds the places that can still be
 * reached from the root, before the links are resolved.
 */
#include "replicated/fsm/handles/internal.h"

#include "base/memory.h"
#include "replicated/vm/sandbox/warnings.h"

#include <stdlib.h>

/* A result is stored after its function has returned, so it has no line. */
#define IN_RESULT "fsm.lua:0: in the result of init or migrate"
#define SHARED \
    "a table is stored in a second place in the state, so later commands see two independent " \
    "copies: store its key instead, or copy(t) if you want a copy [shared]"

void fsm_locate_link(struct fsm *fsm)
{
    struct buffer *positions = &fsm->handles->link_positions;
    if (fsm->handles->first_link == 0) buffer_clear(positions);
    if (!warnings_locate(fsm->L, positions) && (!fsm->loaded || fsm->purpose == FSM_MIGRATION))
        buffer_append_text(positions, IN_RESULT);
    buffer_append_byte(positions, 0);
}

/* Returns true if the table's own place is in the tree, or within the target of a reachable
 * link. */
static bool is_reachable(const struct fsm *fsm, const uint32_t *linked_by,
                         const struct state_table *table)
{
    if (state_table_alive(table)) return true;
    for (struct state_key key; (table = state_parent(table, &key));) {
        if (fsm_handle_of(fsm, table) && linked_by[state_table_tag(table)] > 0) return true;
    }
    return false;
}

/* Notes a reachable link for each target that has none yet. Returns false if it has found none. */
static bool follow_links(const struct fsm *fsm, uint32_t *linked_by)
{
    bool has_found = false;
    const struct fsm_handle *link;
    for (uint32_t number = fsm->handles->first_link; number > 0; number = link->next) {
        link = &fsm->handles->all[number - 1];
        uint32_t *first = &linked_by[state_table_tag(link->target)];
        if (*first > 0 || !is_reachable(fsm, linked_by, link->table)) continue;
        *first = number;
        has_found = true;
    }
    return has_found;
}

void fsm_warn_of_sharing(const struct fsm *fsm)
{
    /* Maps the number of a handle to the number of a reachable link to its table, or to 0. */
    uint32_t *linked_by = memory_zero(fsm->handles->count + 1, sizeof *linked_by);
    for (int depth = 0; depth < VALUE_DEPTH_MAX; depth++) {
        if (!follow_links(fsm, linked_by)) break;
    }
    const char *position = (const char *)fsm->handles->link_positions.data;
    const struct fsm_handle *link;
    for (uint32_t number = fsm->handles->first_link; number > 0; number = link->next) {
        link = &fsm->handles->all[number - 1];
        const bool has_other_place = linked_by[state_table_tag(link->target)] != number ||
                                     is_reachable(fsm, linked_by, link->target);
        if (*position && has_other_place && is_reachable(fsm, linked_by, link->table))
            warnings_report(fsm->L, slice_text(position), SHARED);
        position += strlen(position) + 1;
    }
    memory_free(linked_by);
}

/* ---- the first state, which is built without links ---- */

/* Appends the addresses of the Lua table on top, and of all tables in it, except frozen ones. */
static void list_tables(lua_State *L, struct buffer *addresses)
{
    const void *address = lua_topointer(L, -1);
    if (!lua_istable(L, -1) || frozen_has(L, address) || !lua_checkstack(L, 2)) return;
    buffer_append(addresses, &address, sizeof address);
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1))
        list_tables(L, addresses);
}

static int compare_addresses(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(void *));
}

void fsm_warn_of_repeated_tables(lua_State *L)
{
    if (!warnings_are_wanted()) return;
    const size_t size = sizeof(void *);
    struct buffer addresses = {0};
    list_tables(L, &addresses);
    if (addresses.size > 0) qsort(addresses.data, addresses.size / size, size, compare_addresses);
    for (size_t at = size; at < addresses.size; at += size) {
        if (compare_addresses(addresses.data + at - size, addresses.data + at) == 0)
            warnings_report(L, slice_text(IN_RESULT), SHARED);
    }
    buffer_deinit(&addresses);
}
