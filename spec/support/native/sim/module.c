/*
 * Connects the extension to the Lua module moonclave.simcore. This file is linked in front of the
 * simulator's archive, and so replaces src/tools/bindings/sim/extension.c.
 *
 * A result gets the extension's counters in `coverage`, how often each cell of checks/coverage.c
 * was met in `states`, and whether the code can reach each cell in `reachable`.
 */
#include "native/sim/extension.h"

#include "tools/bindings/sim/simulation.h"

const struct sim_extension *const simulation_extension = &extension_steps;

static int read_choice(lua_State *L, const char *name, const char *const *choices)
{
    lua_getfield(L, 2, name);
    return luaL_checkoption(L, -1, choices[0], choices);
}

void simulation_read_extra(lua_State *L, struct sim_options *options)
{
#define ROW(member) FIELD_ROW(struct extension_options, member)
    static const struct field fields[] = {
        ROW(small_disks), ROW(long_calls),  ROW(outcome_only),  ROW(restores),
        ROW(lost_writes), ROW(purges),      ROW(copies),        ROW(divergence),
        ROW(crash_loop),  ROW(slow_nodes),  ROW(slow_apply_us), ROW(uneven_steps),
        ROW(levels),      ROW(clock_jumps), ROW(long_queries),  {0},
    };
#undef ROW
    static const char *const disks[] = {"model", "sqlite", NULL};
    static const char *const policies[] = {"drawn", "none", "script", "random", NULL};
    options->extra = lua_newuserdatauv(L, sizeof *options->extra, 0);
    lua_setiuservalue(L, 1, USER_EXTRA);
    memset(options->extra, 0, sizeof *options->extra);
    struct extension_options *own = &options->extra->options;
    check_fields(L, 2, fields, own);
    own->disk = (enum sim_disk_kind)read_choice(L, "disk", disks);
    own->policy = (enum sim_policy)read_choice(L, "policy", policies);
    if (lua_getfield(L, 2, "deploys") != LUA_TNIL)
        own->deploys = lua_toboolean(L, -1) ? SIM_DEPLOYS_ALWAYS : SIM_DEPLOYS_NONE;
}

void simulation_push_extra(lua_State *L, const struct sim_options *options)
{
#define X(name) {#name, FIELD_PLAIN(struct extension_counts, name)},
    static const struct field fields[] = {EXTENSION_COUNT_TABLE(X){0}};
#undef X
    const struct extension_counts *counts = &options->extra->counts;
    char name[96];
    bool reachable;
    lua_getfield(L, -1, "coverage");
    push_fields(L, fields, counts);
    lua_pop(L, 1);
    lua_newtable(L);
    for (unsigned cell = 0; sim_cell_name(cell, name, sizeof name, &reachable); cell++)
        set_u64(L, name, counts->cells[cell]);
    lua_setfield(L, -2, "states");
    lua_newtable(L);
    for (unsigned cell = 0; sim_cell_name(cell, name, sizeof name, &reachable); cell++)
        set_boolean(L, name, reachable);
    lua_setfield(L, -2, "reachable");
}
