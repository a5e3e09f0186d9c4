/*
 * The program's simulator has no extension (tools/sim/extension.h). The specs link their own
 * version of this file in front of the archive, so that this one is not used.
 */
#include "tools/bindings/sim/simulation.h"
#include "tools/sim/extension.h"

const struct sim_extension *const simulation_extension = &sim_defaults;

void simulation_read_extra(lua_State *L, struct sim_options *options)
{
    if (!options->workload) luaL_error(L, "an app is missing: app = \"examples/kv\"");
    if (lua_getfield(L, 2, "disk") != LUA_TNIL || lua_getfield(L, 2, "divergence") != LUA_TNIL)
        luaL_error(L, "the options disk and divergence are only for Moonclave's own specs");
}

void simulation_push_extra(lua_State *L, const struct sim_options *options)
{
    (void)L;
    (void)options;
}
