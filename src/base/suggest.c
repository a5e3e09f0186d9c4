/* Edit distances, for suggesting the name that a user probably meant. See suggest.h. */
#include "base/suggest.h"

#include <ctype.h>
#include <string.h>

/* The Levenshtein distance, computed one row at a time. */
size_t suggest_distance(const char *a, const char *b)
{
    size_t row[SUGGEST_NAME_MAX + 1], size = strlen(b);
    for (size_t j = 0; j <= size; j++)
        row[j] = j;
    for (size_t i = 1; a[i - 1] != 0; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= size; j++) {
            char left = a[i - 1] == '_' ? '-' : a[i - 1], right = b[j - 1] == '_' ? '-' : b[j - 1];
            size_t change = diagonal + (left != right);
            size_t insert = row[j - 1] + 1, drop = row[j] + 1;
            diagonal = row[j];
            row[j] = insert < drop ? insert : drop;
            if (change < row[j]) row[j] = change;
        }
    }
    return row[size];
}

/* A missing, extra or swapped letter is a slip. A changed letter more often makes another word. */
enum { COST_SLIP = 2, COST_CHANGE = 3 };

static size_t least(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Copies a name in lower case and with `_` for `-`, and returns its size. */
static size_t fold(char out[static SUGGEST_NAME_MAX + 1], const char *name)
{
    size_t size = 0;
    for (; name[size] != 0; size++)
        out[size] = name[size] == '-' ? '_' : (char)tolower((unsigned char)name[size]);
    out[size] = 0;
    return size;
}

/* The optimal string alignment distance, with the costs above. */
static size_t cost_of_edits(const char *a, size_t a_size, const char *b, size_t b_size)
{
    size_t rows[3][SUGGEST_NAME_MAX + 1] = {};
    for (size_t j = 0; j <= b_size; j++)
        rows[0][j] = j * COST_SLIP;
    for (size_t i = 1; i <= a_size; i++) {
        size_t *row = rows[i % 3];
        const size_t *above = rows[(i + 2) % 3], *two_above = rows[(i + 1) % 3];
        row[0] = i * COST_SLIP;
        for (size_t j = 1; j <= b_size; j++) {
            row[j] = least(least(row[j - 1], above[j]) + COST_SLIP,
                           above[j - 1] + (a[i - 1] == b[j - 1] ? 0 : COST_CHANGE));
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
                row[j] = least(row[j], two_above[j - 2] + COST_SLIP);
        }
    }
    return rows[a_size % 3][b_size];
}

/* Returns true for "entry" or "entrys" and "entries". */
static bool is_plural(const char *wrong, const char *name)
{
    size_t stem = 0;
    while (wrong[stem] != 0 && wrong[stem] == name[stem])
        stem++;
    return stem >= 3 && strcmp(name + stem, "ies") == 0 &&
           (strcmp(wrong + stem, "y") == 0 || strcmp(wrong + stem, "ys") == 0);
}

bool suggest_is_near(const char *wrong, const char *name, size_t *distance)
{
    if (strlen(wrong) > SUGGEST_NAME_MAX || strlen(name) > SUGGEST_NAME_MAX) return false;
    char a[SUGGEST_NAME_MAX + 1], b[SUGGEST_NAME_MAX + 1];
    const size_t size = fold(a, wrong), name_size = fold(b, name);

    /* The beginning of a name is near it, and so is the singular of a plural. */
    if ((size >= 3 && size < name_size && strncmp(a, b, size) == 0) || is_plural(a, b)) {
        *distance = name_size == size + 1 ? 1 : COST_CHANGE;
        return true;
    }

    /* The first letter is seldom mistyped. */
    *distance = cost_of_edits(a, size, b, name_size) + (a[0] != b[0]);
    /* A short name is near many other words, and long names often share whole words. */
    const size_t both = size + name_size;
    const size_t max = both < 5 ? 0 : both < 8 ? 2 : both < 12 ? 3 : both < 18 ? 4 : 6;
    return size > 0 && *distance <= max;
}
