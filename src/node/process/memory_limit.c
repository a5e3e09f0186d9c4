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
#define NO_LIMIT       (UINT64_C(1) << 62) /* Version 1 shows a number above this for no limit. */

/* "max", and a number larger than any machine's memory, are not a limit. */
static uint64_t read_limit(const char *path)
{
    char text[32] = "";
    FILE *file = fopen(path, "re");
    if (file == NULL) return UINT64_MAX;
    if (fgets(text, sizeof text, file) == NULL) text[0] = 0;
    fclose(file);
    return text[0] >= '1' && text[0] <= '9' ? strtoull(text, NULL, 10) : UINT64_MAX;
}

/* Adds the numbers of the lines that begin with these names. Returns false if it finds none. */
static bool add_fields(const char *path, const char *names, uint64_t *sum)
{
    char line[128];
    bool is_found = false;
    FILE *file = fopen(path, "re");
    if (file == NULL) return false;
    while (fgets(line, sizeof line, file) != NULL) {
        const size_t size = strcspn(line, ": ");
        if (!slice_is_listed(slice_of(line, size), names)) continue;
        *sum += strtoull(line + size + strspn(line + size, ":"), NULL, 10);
        is_found = true;
    }
    fclose(file);
    return is_found;
}

/* Returns the lowest limit of the group and all groups above it. If `used` is not null, each limit
 * is reduced by these fields of the group's memory.stat. Modifies `group`. */
static uint64_t lowest_limit(const char *mount, char *group, const char *file, const char *used)
{
    char path[3 * GROUP_PATH_MAX];
    uint64_t lowest = UINT64_MAX;
    for (char *end = group + strlen(group); end != NULL; end = strrchr(group, '/')) {
        *end = 0;
        snprintf(path, sizeof path, "%s%s/%s", mount, group, file);
        uint64_t allowed = read_limit(path), used_bytes = 0;
        snprintf(path, sizeof path, "%s%s/memory.stat", mount, group);
        if (used != NULL && allowed < NO_LIMIT && add_fields(path, used, &used_bytes))
            allowed = allowed > used_bytes ? allowed - used_bytes : 0;
        if (allowed < lowest) lowest = allowed;
    }
    return lowest;
}

/* Returns the lowest of `lowest` and the limits of all groups, or of what is free of them. */
static uint64_t limit_by_groups(const char *root, uint64_t lowest, bool only_free)
{
    char path[GROUP_PATH_MAX], line[GROUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/proc/self/cgroup", root);
    FILE *groups = fopen(path, "re");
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
        const char *used = version_2 ? "anon, shmem" : "total_rss, total_shmem";
        uint64_t allowed =
            lowest_limit(path, group, version_2 ? "memory.max" : "memory.limit_in_bytes",
                         only_free ? used : NULL);
        if (allowed < lowest) lowest = allowed;
    }
    if (groups != NULL) fclose(groups);
    return lowest;
}

uint64_t memory_limit_bytes(const char *root)
{
    long pages = sysconf(_SC_PHYS_PAGES), page_size = sysconf(_SC_PAGESIZE);
    const uint64_t machine =
        pages > 0 && page_size > 0 ? (uint64_t)pages * (uint64_t)page_size : UINT64_MAX;
    const uint64_t lowest = limit_by_groups(root, machine, false);
    return lowest != UINT64_MAX ? lowest : 0;
}

uint64_t memory_free_bytes(const char *root)
{
    char path[GROUP_PATH_MAX];
    uint64_t kib = 0;
    snprintf(path, sizeof path, "%s/proc/meminfo", root);
    const bool is_known = add_fields(path, "MemAvailable, SwapFree", &kib);
    return limit_by_groups(root, is_known ? kib * 1024 : UINT64_MAX, true);
}
