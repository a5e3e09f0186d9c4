/* The compatibility levels that this program runs. See level.h. */
#include "base/level.h"

#include <inttypes.h>
#include <stdio.h>

uint32_t level_oldest(void)
{
    return LEVEL_INDEXES;
}

uint32_t level_newest(void)
{
    return LEVEL_REPAIRS;
}

enum error_code level_check(uint64_t level, uint32_t min, uint32_t max, const char *what,
                            struct error *error)
{
    if (level >= min && level <= max) return ERROR_OK;
    return error_set(error, ERROR_VERSION,
                     "%s level %" PRIu64 ", but this program (moonclave %s) supports only %s. "
                     "The data is intact: use %s release that supports level %" PRIu64 "%s",
                     what, level, MOONCLAVE_VERSION, level_range(min, max).text,
                     level > max ? "a newer" : "an older", level,
                     level > max ? "" : ", and finalize each upgrade before the next one");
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
