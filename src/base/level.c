/* The compatibility levels that this program runs. See level.h. */
#include "base/level.h"

#include <inttypes.h>
#include <stdio.h>

uint32_t level_oldest(void)
{
    return LEVEL_REPAIRS;
}

uint32_t level_newest(void)
{
    return LEVEL_EXPLICIT;
}

/* For each level that this program no longer runs, the release that can raise it. */
static const char *const upgraders[] = {[LEVEL_FIRST] = "0.4.0", [LEVEL_INDEXES] = "0.5.0"};

enum error_code level_check(uint64_t level, uint32_t min, uint32_t max, const char *what,
                            struct error *error)
{
    if (level >= min && level <= max) return ERROR_OK;
    const bool is_known = level < sizeof upgraders / sizeof *upgraders && upgraders[level] != NULL;
    char release[64];
    if (level < min && is_known)
        snprintf(release, sizeof release, "release %s, which", upgraders[level]);
    else
        snprintf(release, sizeof release, "%s release that", level > max ? "a newer" : "an older");
    return error_set(error, ERROR_VERSION,
                     "%s level %" PRIu64 ", but this program (moonclave %s) supports only %s. "
                     "The data is intact: use %s supports level %" PRIu64 "%s",
                     what, level, MOONCLAVE_VERSION, level_range(min, max).text, release, level,
                     level > max ? ""
                                 : ". To upgrade a node, start it with that release, and run "
                                   "`moonclave upgrade finalize` and then `moonclave snapshot`");
}

struct level_range level_range(uint32_t min, uint32_t max)
{
    struct level_range range;
    if (min == max)
        snprintf(range.text, sizeof range.text, "level %" PRIu32, min);
    else
        snprintf(range.text, sizeof range.text, "levels %" PRIu32 " to %" PRIu32, min, max);
    return range;
}
