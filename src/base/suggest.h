/* How similar a mistyped name is to a known one, for "did you mean ...?". */
#ifndef MOONCLAVE_BASE_SUGGEST_H
#define MOONCLAVE_BASE_SUGGEST_H

#include <stdbool.h>
#include <stddef.h>

#define SUGGEST_NAME_MAX 64 /* longer names are not compared */

/* Returns the edit distance of two names of at most SUGGEST_NAME_MAX bytes. `-` and `_` count as
 * equal. */
size_t suggest_distance(const char *a, const char *b);
/* Is `wrong` so similar to `name` that this may be meant? *distance is for comparing several
 * names. */
bool suggest_is_near(const char *wrong, const char *name, size_t *distance);

#endif
