/* Compares the versions of releases. See release.h. */
#include "base/release.h"

#include <stddef.h>
#include <stdlib.h>

enum { NUMBER_COUNT = 3 };

/* Reads the X.Y.Z with which `text` begins. Returns the rest of the text, or null. */
static const char *read_numbers(const char *text, unsigned long numbers[static NUMBER_COUNT])
{
    for (size_t i = 0; i < NUMBER_COUNT; i++) {
        if (i > 0 && *text++ != '.') return NULL;
        if (*text < '0' || *text > '9') return NULL;
        char *end;
        numbers[i] = strtoul(text, &end, 10);
        text = end;
    }
    return text;
}

bool release_is_too_old(const char *version)
{
    unsigned long its[NUMBER_COUNT], oldest[NUMBER_COUNT];
    const char *rest = read_numbers(version, its);
    if (rest == NULL || read_numbers(RELEASE_OLDEST, oldest) == NULL) return false;

    for (size_t i = 0; i < NUMBER_COUNT; i++)
        if (its[i] != oldest[i]) return its[i] < oldest[i];
    return *rest == '-';
}
