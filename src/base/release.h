/*
 * The releases beside which this program runs. Levels (level.h) cannot tell that alone, because a
 * level may still change while only prereleases have it.
 */
#ifndef MOONCLAVE_BASE_RELEASE_H
#define MOONCLAVE_BASE_RELEASE_H

/* The oldest release whose nodes may share a cluster with this program. */
#define RELEASE_OLDEST "1.1.0"

/* Returns true if `version`, which is X.Y.Z or a prerelease X.Y.Z-NAME, precedes RELEASE_OLDEST.
 * Returns false for any other text, such as the empty version of a node that is not known yet. */
bool release_is_too_old(const char *version);

#endif
