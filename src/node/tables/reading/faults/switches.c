/*
 * The optimizations of SQLite that give wrong results. See faults.h.
 *
 * SQLite calls sqlite3_test_control an interface for tests, but has no other way to switch an
 * optimization off. The bits are those of its sqliteInt.h, and are the same from 3.40 to 3.55.
 * Later releases have none of these faults, so no bit is set that might mean something else there.
 */
#include "node/tables/reading/faults/faults.h"

enum : uint32_t {
    FLATTENING = 1u << 0,
    SLIDING_WINDOW = 1u << 1,
    DISTINCT_BY_INDEX = 1u << 4,
    TRANSITIVE_CONSTRAINTS = 1u << 7,
    OMITTED_JOIN = 1u << 8,
    PUSH_DOWN = 1u << 12,
    SIMPLIFIED_JOIN = 1u << 13,
    MIN_MAX = 1u << 16,
    SEEK_SCAN = 1u << 17,
    BLOOM_FILTER = 1u << 19,
    BALANCED_MERGE = 1u << 21,
    UNION_FLATTENING = 1u << 23,
    ORDER_OF_SUBQUERY = 1u << 28,
    EXISTS_TO_JOIN = 1u << 30,
    UNION_LIMIT = 1u << 31,
};

/* A statement is affected if it has both forms (tokens.h). */
static const struct fault {
    int fixed_in;
    uint32_t optimizations;
    const char *form, *other_form;
} faults[] = {
    /* `a = ? AND b IN (...)` loses or adds rows (e1afa2bd24, 0ccc01d3d9, f60106aeb0). */
    {3'056'000, SEEK_SCAN, "", ""},
    /* A join that is never used reverses the order of a later table (934e796e43). */
    {3'047'000, OMITTED_JOIN, "", ""},
    /* These two are new in 3.51 and 3.53, and have had many fixes (1d2b2b4e1d, b3b913b8db). */
    {3'055'000, EXISTS_TO_JOIN | UNION_LIMIT, "", ""},

    /* The scan skips rows that it takes for duplicates (0afe1dadf8, aba9f8ef69, 46686ac681). */
    {3'056'000, DISTINCT_BY_INDEX, "distinct", "filter ("},
    {3'054'000, DISTINCT_BY_INDEX, "distinct", "nulls|left|right|full"},

    /* A scalar subquery in a subquery stays NULL after a row without a match (3f23ce664e). */
    {3'042'000, FLATTENING, "left", "( select|with ... (select) ... from"},
    /* Conditions move to the wrong side of the join (bfb858c596, 86d9c2d9f3, 207269389f). */
    {3'055'000, FLATTENING | PUSH_DOWN | SIMPLIFIED_JOIN | TRANSITIVE_CONSTRAINTS, SQL_RIGHT_JOIN,
     ""},
    /* A join of VALUES and a UNION ALL loses rows (935f63ebc7). */
    {3'055'000, UNION_FLATTENING, "values", "union all"},

    /* FILTER is ignored if the start of the frame moves (c87d7bede0). */
    {3'048'000, SLIDING_WINDOW, "min|max () filter () over",
     "rows|range|groups between? !unbounded"},

    /* The filter takes texts of different lengths for unequal, whatever their collation. */
    {3'042'000, BLOOM_FILTER, "collate", ""},
    /* One collation is used in place of another (6ddf633f30, bd27afc005, a3afdc588d). */
    {3'055'000, TRANSITIVE_CONSTRAINTS | BALANCED_MERGE | ORDER_OF_SUBQUERY, "collate", ""},
    /* The texts of an IN are taken for one value, although their case differs (b1b913a4ec). */
    {3'056'000, MIN_MAX, "collate _ in", ""},
};

uint32_t sql_faulty_optimizations(const struct sql_tokens *tokens)
{
    uint32_t set = 0;
    for (const struct fault *one = faults; one < faults + sizeof faults / sizeof *faults; one++) {
        if (sqlite3_libversion_number() < one->fixed_in && sql_token_find(tokens->all, one->form) &&
            sql_token_find(tokens->all, one->other_form))
            set |= one->optimizations;
    }
    return set;
}

void sql_switch_off(sqlite3 *db, uint32_t optimizations)
{
    if (sqlite3_libversion_number() < 3'055'000)
        sqlite3_test_control(SQLITE_TESTCTRL_OPTIMIZATIONS, db, optimizations);
    else
        sqlite3_test_control(SQLITE_TESTCTRL_OPTIMIZATIONS, db, (sqlite3_uint64)optimizations);
}
