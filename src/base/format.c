/* Rejects data of another format version. See format.h. */
#include "base/format.h"

#include <inttypes.h>

/* Most readers check the version before the checksum, whose offset depends on the version. So the
 * cause may be damage. */
enum error_code format_check(uint64_t found, const char *what, struct error *error)
{
    return format_check_version(found, FORMAT_VERSION, what, error);
}

enum error_code format_check_version(uint64_t found, uint8_t expected, const char *what,
                                     struct error *error)
{
    if (found == expected) return ERROR_OK;
    return error_set(error, ERROR_VERSION,
                     "%s: format version %" PRIu64
                     ", but this program (moonclave %s) reads only version %d: use the "
                     "release that wrote it; if that is this release, the data is damaged",
                     what, found, MOONCLAVE_VERSION, expected);
}
