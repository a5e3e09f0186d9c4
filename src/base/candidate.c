/* Recognizes the release candidate 1.0.0-rc1. See candidate.h. */
#include "base/candidate.h"

#include <string.h>

bool candidate_is_other(const char *version)
{
    return strcmp(version, "1.0.0-rc1") == 0;
}
