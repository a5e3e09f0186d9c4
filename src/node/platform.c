/* What this node runs on, and the differences between nodes that can make their states differ. */
#include "node/internal.h"

#include "host/front/verdict.h"
#include "script/library.h"

#include <stdio.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

/* glibc chooses its mathematics by the processor's features, less those that GLIBC_TUNABLES turns off. */
#if defined(__x86_64__) && __has_include(<sys/platform/x86.h>)
#include <sys/platform/x86.h>
#define LACKS_FMA (!(CPU_FEATURE_ACTIVE(FMA) && CPU_FEATURE_ACTIVE(AVX2)))
#else
#define LACKS_FMA false
#endif

struct platform platform_own(void)
{
    struct platform own = {.version = MOONCLAVE_VERSION};
    struct utsname system = {0};
    uname(&system);
    snprintf(own.lua, sizeof own.lua, "%s", library_lua_release());
    snprintf(own.processor, sizeof own.processor, "%.16s%s", system.machine, LACKS_FMA ? " without FMA" : "");
#ifdef __GLIBC__
    confstr(_CS_GNU_LIBC_VERSION, own.libc, sizeof own.libc);
#else
    snprintf(own.libc, sizeof own.libc, "%.16s", strcmp(system.sysname, "Linux") == 0 ? "musl" : system.sysname);
#endif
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
            verdict_add_problem(verdict, "version", id, false, true, "runs %s, %s runs %s", other->version,
                                verdict->id, own.version);
    }
}
