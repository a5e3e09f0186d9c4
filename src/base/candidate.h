/*
 * The candidates for release 1.0.0. Level 5 (level.h) may change until that release, so the level
 * does not tell whether a candidate behaves like another program. A candidate therefore shares a
 * cluster only with itself.
 */
#ifndef MOONCLAVE_BASE_CANDIDATE_H
#define MOONCLAVE_BASE_CANDIDATE_H

#include <stdbool.h>

/* Returns true if `version` is that of a candidate, and is not this program's version. */
bool candidate_is_other(const char *version);

#endif
