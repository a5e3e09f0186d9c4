/*
 * The release candidate 1.0.0-rc1 reports level 5 (level.h), but runs an earlier form of it. Only
 * its version shows that it cannot share a cluster with this program.
 */
#ifndef MOONCLAVE_BASE_CANDIDATE_H
#define MOONCLAVE_BASE_CANDIDATE_H

/* Returns true if `version` is 1.0.0-rc1, whose level 5 differs from this program's. */
bool candidate_is_other(const char *version);

#endif
