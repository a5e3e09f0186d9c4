/* The handles of the running call, which only the files of this folder see. */
#ifndef MOONCLAVE_REPLICATED_FSM_HANDLES_INTERNAL_H
#define MOONCLAVE_REPLICATED_FSM_HANDLES_INTERNAL_H

#include "replicated/fsm/handles/handles.h"

/* What the running command knows about a table of the state. It holds a reference to the table. A
 * pointer to this struct is valid until the next handle is made. The handle may end when no Lua
 * value refers to it (handles.c). */
struct fsm_handle {
    struct state_table *table; /* null: the number is free */
    /* If not null, `table` is the placeholder of a link to this table. */
    struct state_table *target;
    bool has_links;    /* The table may have links in it, at any depth. */
    bool is_adopted;   /* the handle is a Lua table, not a userdata */
    bool was_measured; /* The script has asked for its length while it was undecided. */
    bool is_kept;      /* The handle lasts until the command ends. */
    uint32_t next;     /* The number of the next link, or of the next free handle; 0: none. */
};

struct fsm_handles {
    struct fsm_handle *all; /* by their numbers, less one */
    uint32_t count;
    size_t capacity;
    uint32_t first_free, first_link, last_link; /* The numbers of handles; 0: none. */
    /* From this count on, unused handles are ended before a new number is taken. The anchors have
     * this many slots, so it lasts as long as they do. */
    uint32_t sweep_at;
    /* If warnings are wanted: where each link was made, as texts that end with a zero byte. */
    struct buffer link_positions;
    int anchors, metatable; /* references in the registry */
};

/* Returns value_depth_max, but faster. */
static inline unsigned fsm_depth_max(lua_State *L)
{
    return value_depth_at(budget_of(L)->level);
}

/* Raises if the value is not a handle. */
static inline struct fsm_handle *fsm_check_handle(lua_State *L, int at)
{
    const struct fsm *fsm = fsm_of(L);
    uint32_t number = sandbox_handle_number(L, at);
    if (number == 0) luaL_typeerror(L, at, "a table of the state");
    if (number > fsm->handles->count)
        sandbox_raise(L, "a table of the state was kept after its command had ended");
    return &fsm->handles->all[number - 1];
}

/* ---- handles.c ---- */
/* Returns null if the table has no handle in this command. */
struct fsm_handle *fsm_handle_of(const struct fsm *fsm, const struct state_table *table);
/* Returns the target if the table is the placeholder of a link, and otherwise the table itself. */
struct state_table *fsm_follow_link(const struct fsm *fsm, struct state_table *table);
/* Returns the table's handle, which is made if necessary, and keeps it until the command ends. */
struct fsm_handle *fsm_keep_handle(struct fsm *fsm, struct state_table *table);
/* Makes the Lua table at `at`, and every table within it, the handle of its copy. `copy` is what
 * fsm_build has made of it, after it was put into the state. Where a table is a handle already, its
 * copy becomes a link. */
void fsm_adopt(lua_State *L, int at, struct state_table *copy);

/* ---- links.c ---- */
/* Makes a table that was just put into the state, and has no handle, a link to a table that has
 * one. */
void fsm_add_link(struct fsm *fsm, struct state_table *placeholder, struct state_table *target);

/* ---- sharing.c: only if warnings_are_wanted ---- */
/* Records the running line. Call it before each link is added. */
void fsm_locate_link(struct fsm *fsm);
/* Warns about each link that gives a table a second place. Call it before they are resolved. */
void fsm_warn_of_sharing(const struct fsm *fsm);

/* ---- state.c ---- */
bool fsm_encode_handle(lua_State *L, int at, struct buffer *out, int depth); /* a value_foreign */
int fsm_handle_index(lua_State *L);    /* handle, key -> value */
int fsm_handle_newindex(lua_State *L); /* handle, key, value */
int fsm_handle_length(lua_State *L);   /* handle -> the n of 1..n */

/* ---- assign.c ---- */
void fsm_delete(lua_State *L, struct state_table *table, struct state_key key);

/* ---- extent.c ---- */
/* Charges for a copy of the value at `at`. Also raises if the value is nested too deep. */
void fsm_charge_copy(lua_State *L, int at);
/* Returns the steps for reading a table's class, which value_is_plain and value_is_storable do; 0:
 * it has none. */
uint64_t fsm_class_steps(lua_State *L, int at);
/* Returns true if the key and the value on top are the field `class` of the object at `at`, and
 * refer to the object's own class. A copy omits that field, as it omits the metatable. */
bool fsm_is_class_field(lua_State *L, int at);
/* Charges for the walks over a value that is rejected; `at` is an absolute index. If too few steps
 * are left, the caller can still raise its own error, but a script that catches the error ends at
 * its next instruction. */
void fsm_charge_rejected(lua_State *L, int at);

#endif
