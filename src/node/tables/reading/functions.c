/*
 * The functions that a SELECT may call. Distributions build SQLite with different extensions, and
 * nobody has checked that those obey the limits of a SELECT. So the list has only the documented
 * functions of SQLite 3.54 that its `configure` enables by default, and those for text search.
 *
 * Before you add a function, check that one call cannot run for long, because SQLite does not
 * interrupt it. The list is not part of the replicated behaviour.
 *
 * The guide's rules for portable SELECTs come from these differences between 3.40.1 and 3.54.1:
 * - `doc ->> 'a.b'` reads `b` inside `a` in 3.40, but the key "a.b" from 3.45 on.
 * - 3.40 nests a json_group_array subquery in json_object, and 3.54 quotes it as a string.
 * - 3.40 rejects ORDER BY inside group_concat, and returns NULL for %F, %G and %V in strftime.
 * - 3.54 writes the stored float 0.0009971 in JSON as 0.0009970999999999999, and
 *   printf('%.1f', 35 / 100.0) is 0.3 there, but 0.4 in 3.40.
 */
#include "node/tables/internal.h"
#include "node/tables/reading/reader.h"

#include <ctype.h>

static const char allowed[] =
    /* operators, which SQLite treats as functions */
    "->, ->>, glob, like, match, "
    /* scalar functions */
    "abs, changes, char, coalesce, concat, concat_ws, format, hex, if, ifnull, iif, instr, "
    "last_insert_rowid, length, likelihood, likely, lower, ltrim, max, min, nullif, octet_length, "
    "printf, quote, random, randomblob, replace, round, rtrim, sign, sqlite_compileoption_get, "
    "sqlite_compileoption_used, sqlite_source_id, sqlite_version, substr, substring, "
    "total_changes, trim, typeof, unhex, unicode, unistr, unistr_quote, unlikely, upper, zeroblob, "
    /* aggregate functions */
    "avg, count, group_concat, median, percentile, percentile_cont, percentile_disc, string_agg, "
    "sum, total, "
    /* window functions */
    "cume_dist, dense_rank, first_value, lag, last_value, lead, nth_value, ntile, percent_rank, "
    "rank, row_number, "
    /* dates and times */
    "current_date, current_time, current_timestamp, date, datetime, julianday, strftime, time, "
    "timediff, unixepoch, "
    /* mathematics */
    "acos, acosh, asin, asinh, atan, atan2, atanh, ceil, ceiling, cos, cosh, degrees, exp, floor, "
    "ln, log, log10, log2, mod, pi, pow, power, radians, sin, sinh, sqrt, tan, tanh, trunc, "
    /* JSON */
    "json, json_array, json_array_insert, json_array_length, json_error_position, json_extract, "
    "json_group_array, json_group_object, json_insert, json_object, json_pretty, json_quote, "
    "json_remove, json_replace, json_set, json_type, json_valid, jsonb, jsonb_array, "
    "jsonb_array_insert, jsonb_extract, jsonb_group_array, jsonb_group_object, jsonb_insert, "
    "jsonb_object, jsonb_remove, jsonb_replace, jsonb_set, "
    /* text search (words.h), feeds (expired.h), and amendments (faults/faults.h) */
    "bm25, prefixes, words, _cursor_expired, _cursor_invalid, _epoch, _json_key";

/* The rejected functions for which there is better advice than the general one. */
static const struct {
    const char *names;
    const char *text;
} rejections[] = {
    {"highlight, snippet", SQL_NO_EXCERPTS},
    {"json_patch, jsonb_patch",
     "json_patch could run for hours without a way to end it: use json_set and json_remove"},
    {"regexp", "REGEXP is not allowed, because only some builds of SQLite have it: use LIKE, GLOB "
               "or a text search"},
};

enum error_code sql_check_function(const char *name, struct error *error)
{
    char lowered[ROWS_NAME_MAX];
    size_t size = 0;
    for (; size < sizeof lowered && name[size] != 0; size++)
        lowered[size] = (char)tolower((unsigned char)name[size]);
    const struct slice function = slice_of(lowered, size);
    if (slice_is_listed(function, allowed)) return ERROR_OK;
    for (size_t i = 0; i < sizeof rejections / sizeof *rejections; i++) {
        if (slice_is_listed(function, rejections[i].names))
            return error_set(error, ERROR_FORBIDDEN, "%s", rejections[i].text);
    }
    const struct slice shown = utf8_for_message(slice_text(name), ROWS_NAME_MAX);
    return error_set(error, ERROR_FORBIDDEN,
                     "the function %.*s is unknown or not allowed: use the standard functions of "
                     "SQLite up to 3.54, as `moonclave help guide/sql` describes",
                     SLICE_PRINTF(shown));
}

bool sql_has_icu(void)
{
    return sqlite3_compileoption_used("ENABLE_ICU");
}

/* ICU's LIKE ignores the limit on the length of a pattern, and the pragma puts SQLite's own LIKE
 * back. SQLite's own upper and lower cannot be restored, but ICU's forms with a locale can be
 * deleted. */
int sql_restrict_icu(sqlite3 *db)
{
    static const char *const names[] = {"lower", "upper"};
    if (!sql_has_icu()) return SQLITE_OK;
    int result = sql_execute(db, "PRAGMA case_sensitive_like = OFF");
    for (size_t i = 0; result == SQLITE_OK && i < sizeof names / sizeof *names; i++)
        result = sqlite3_create_function(db, names[i], 2, SQLITE_ANY, NULL, NULL, NULL, NULL);
    return result;
}
