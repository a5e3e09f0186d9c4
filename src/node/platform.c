/* What this node runs on, and the differences between nodes that can make their states differ. */
#include "node/internal.h"

#include "host/requests/health_report.h"
#include "script/library.h"

#include <stdio.h>
#include <string.h>

struct platform platform_own(void)
{
    struct platform own = {.version = MOONCLAVE_VERSION};
    snprintf(own.lua, sizeof own.lua, "%s", library_lua_release());
    return own;
}

void platform_compare(struct node *node, struct verdict *verdict)
{
    const struct platform own = platform_own();
    for (size_t i = 0; i < verdict->server_count; i++) {
        const char *id = verdict->servers[i].id;
        const struct platform *other = host_platform(node->host, id);
        if (other == NULL) continue;
        if (strcmp(other->lua, own.lua) != 0)
            verdict_add_problem(verdict, "lua", id, false, false,
                                "has Lua %s, %s has %s: budgets and error texts may differ; install one release",
                                other->lua, verdict->id, own.lua);
        if (strcmp(other->version, own.version) != 0)
            verdict_add_problem(verdict, "version", id, false, true, "runs %s, %s runs %s", other->version, verdict->id,
                                own.version);
    }
}
