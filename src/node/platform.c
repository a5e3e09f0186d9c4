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

void platform_compare(struct node *node, struct health_report *report)
{
    const struct platform own = platform_own();
    for (size_t i = 0; i < report->server_count; i++) {
        const char *id = report->servers[i].id;
        const struct platform *other = host_platform(node->host, id);
        if (other == NULL) continue;
        if (strcmp(other->lua, own.lua) != 0)
            health_report_add(report, "lua", id, false, false,
                              "has Lua %s, %s has %s: budgets and error texts may differ; install one release",
                              other->lua, report->id, own.lua);
        if (strcmp(other->version, own.version) != 0)
            health_report_add(report, "version", id, false, true, "runs %s, %s runs %s", other->version, report->id,
                              own.version);
    }
}
