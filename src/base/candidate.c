/* Recognizes the candidates for release 1.0.0. See candidate.h. */
#include "base/candidate.h"

#include <string.h>

bool candidate_is_other(const char *version)
{
    static const char prefix[] = "1.0.0-rc";
    return strncmp(version, prefix, strlen(prefix)) == 0 && strcmp(version, MOONCLAVE_VERSION) != 0;
}
