/* Measures how similar a mistyped name is to a known name, for "did you mean ...?". */
#ifndef MOONCLAVE_BASE_SUGGEST_H
#define MOONCLAVE_BASE_SUGGEST_H

#include <stddef.h>

#define SUGGEST_NAME_MAX 64 /* longer names are not compared */

/* Returns the edit distance of two names of at most SUGGEST_NAME_MAX bytes. `-` and `_` count as
 * equal. It decides whether an app loads, so its results are frozen. */
size_t suggest_distance(const char *a, const char *b);
/* Returns true if `wrong` is probably a mistyped `name`. *distance then ranks several candidates:
 * lower is closer. */
bool suggest_is_near(const char *wrong, const char *name, size_t *distance);

#endif
