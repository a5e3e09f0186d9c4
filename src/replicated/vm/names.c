/* See names.h. */
#include "replicated/vm/names.h"

#include <lua.h>
#include <stdio.h>
#include <string.h>

enum promise { PRIVATE, UNSTABLE, STABLE };
enum origin { PROGRAM, DEPLOYED };

static const struct name {
    const char *name;
    enum promise promise;
    enum origin origin;
    /* The path of the module. Null if the name is the path, or if a VM provides the module. */
    const char *stem;
} names[] = {
    /* For fsm.lua. */
    {"moonclave.fsm", STABLE, DEPLOYED, "moonclave/modules/fsm"},
    {"moonclave.leases", STABLE, DEPLOYED, "moonclave/modules/leases"},
    {"moonclave.limiter", STABLE, DEPLOYED, "moonclave/modules/limiter"},
    {"moonclave.locks", STABLE, DEPLOYED, "moonclave/modules/locks"},
    {"moonclave.queue", STABLE, DEPLOYED, "moonclave/modules/queue"},
    {"moonclave.scheduler", STABLE, DEPLOYED, "moonclave/modules/scheduler"},
    {"moonclave.workflows", STABLE, DEPLOYED, "moonclave/modules/workflows"},
    /* For fsm.lua, api.lua and tests. */
    {"moonclave.base64", STABLE, PROGRAM, NULL},
    {"moonclave.json", STABLE, PROGRAM, NULL},
    {"moonclave.sha256", STABLE, PROGRAM, NULL},
    {"moonclave.timezones", STABLE, DEPLOYED, "moonclave/modules/timezones"},
    {"moonclave.types", STABLE, DEPLOYED, "moonclave/modules/types"},
    /* For api.lua. lua/moonclave/worker/prelude.lua provides them. */
    {"moonclave.cluster", STABLE, PROGRAM, NULL},
    {"moonclave.crypto", STABLE, PROGRAM, NULL},
    {"moonclave.http", STABLE, PROGRAM, NULL},
    {"moonclave.jwt", STABLE, PROGRAM, NULL},
    /* For policy.lua. */
    {"moonclave.policy", STABLE, PROGRAM, "moonclave/node/policy"},
    {"moonclave.policy.statefulset", STABLE, PROGRAM, "moonclave/node/policy/statefulset"},
    /* For tests and other Lua programs. */
    {"moonclave.sim", STABLE, PROGRAM, NULL},
    {"moonclave", UNSTABLE, PROGRAM, NULL},
    /* For the deployed modules above. */
    {"moonclave.dates", PRIVATE, PROGRAM, NULL},
    {"moonclave.failures", PRIVATE, DEPLOYED, "moonclave/modules/failures"},
    {"moonclave.leasing", PRIVATE, DEPLOYED, "moonclave/modules/leasing"},
    {"moonclave.runner", PRIVATE, DEPLOYED, "moonclave/modules/runner"},
    {NULL, PRIVATE, PROGRAM, NULL},
};

/* Returns the row that gives the path of this name or of a name above it, or null. */
static const struct name *row_with_stem(const char *name)
{
    for (const struct name *row = names; row->name != NULL; row++) {
        const size_t size = strlen(row->name);
        if (row->stem == NULL || strncmp(name, row->name, size) != 0) continue;
        if (name[size] == '\0' || name[size] == '.') return row;
    }
    return NULL;
}

void names_locate(const char *name, char *stem, size_t capacity)
{
    const struct name *row = row_with_stem(name);
    snprintf(stem, capacity, "%s%s", row ? row->stem : "", row ? name + strlen(row->name) : name);
    for (char *dot = stem; (dot = strchr(dot, '.')) != NULL;)
        *dot = '/';
}

bool names_is_deployed(const char *name)
{
    const struct name *row = row_with_stem(name);
    return row != NULL && row->origin == DEPLOYED;
}

int names_public(lua_State *L)
{
    lua_newtable(L);
    for (const struct name *row = names; row->name != NULL; row++) {
        if (row->promise == PRIVATE) continue;
        lua_pushstring(L, row->promise == STABLE ? "stable" : "unstable");
        lua_setfield(L, -2, row->name);
    }
    return 1;
}
