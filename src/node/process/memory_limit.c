/*
 * Finds the machine's memory, or the lowest limit of the process's control group and all groups
 * above it. /proc/self/cgroup names the group, in one line per hierarchy: "0::/path" is version 2,
 * with the limit in memory.max; "4:memory:/path" is version 1, with the limit in
 * memory.limit_in_bytes. In a container the path may be the host's, which does not exist there:
 * then the root of the mount is the container's own group. A limit that cannot be read is ignored.
 */
#include "node/process/memory_limit.h"

#include "base/buffer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define GROUP_PATH_MAX 1024

/* "max", and a number larger than any machine's memory, are not a limit. */
static uint64_t read_limit(const char *path)
{
    char text[32] = "";
    FILE *file = fopen(path, "r");
    if (file == NULL) return UINT64_MAX;
    if (fgets(text, sizeof text, file) == NULL) text[0] = 0;
    fclose(file);
    return text[0] >= '1' && text[0] <= '9' ? strtoull(text, NULL, 10) : UINT64_MAX;
}

/* Returns the lowest limit of the group and all groups above it. Modifies `group`. */
static uint64_t lowest_limit(const char *mount, char *group, const char *file)
{
    char path[3 * GROUP_PATH_MAX];
    uint64_t lowest = UINT64_MAX;
    for (char *end = group + strlen(group); end != NULL; end = strrchr(group, '/')) {
        *end = 0;
        snprintf(path, sizeof path, "%s%s/%s", mount, group, file);
        uint64_t allowed = read_limit(path);
        if (allowed < lowest) lowest = allowed;
    }
    return lowest;
}

uint64_t memory_limit_bytes(const char *root)
{
    char path[GROUP_PATH_MAX], line[GROUP_PATH_MAX];
    long pages = sysconf(_SC_PHYS_PAGES), page_size = sysconf(_SC_PAGESIZE);
    uint64_t lowest =
        pages > 0 && page_size > 0 ? (uint64_t)pages * (uint64_t)page_size : UINT64_MAX;

    snprintf(path, sizeof path, "%s/proc/self/cgroup", root);
    FILE *groups = fopen(path, "r");
    while (groups != NULL && fgets(line, sizeof line, groups) != NULL) {
        line[strcspn(line, "\n")] = 0;
        char *controllers = strchr(line, ':');
        char *group = controllers != NULL ? strchr(controllers + 1, ':') : NULL;
        if (group == NULL) continue;
        *group++ = 0;

        bool version_2 = controllers[1] == 0;
        struct slice names = slice_text(controllers + 1); /* such as "cpu,memory" */
        bool has_memory = version_2;
        while (names.size > 0)
            has_memory |= slice_is(slice_split(&names, ','), "memory");
        if (!has_memory) continue;

        snprintf(path, sizeof path, "%s/sys/fs/cgroup%s", root, version_2 ? "" : "/memory");
        uint64_t allowed =
            lowest_limit(path, group, version_2 ? "memory.max" : "memory.limit_in_bytes");
        if (allowed < lowest) lowest = allowed;
    }
    if (groups != NULL) fclose(groups);

    return lowest != UINT64_MAX ? lowest : 0;
}
