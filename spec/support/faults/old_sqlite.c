/*
 * Preloaded into a node, this makes its SQLite look like an older release: it has another number,
 * lacks FTS5, claims to have ICU, and cannot prepare a compound SELECT of more than five terms.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sqlite3.h>
#include <string.h>

const char *sqlite3_libversion(void)
{
    return "3.0.0";
}

int sqlite3_compileoption_used(const char *option)
{
    return strcmp(option, "ENABLE_ICU") == 0;
}

int sqlite3_prepare_v2(sqlite3 *db, const char *sql, int size, sqlite3_stmt **statement,
                       const char **rest)
{
    int (*prepare)(sqlite3 *, const char *, int, sqlite3_stmt **, const char **);
    *(void **)&prepare = dlsym(RTLD_NEXT, "sqlite3_prepare_v2");
    sqlite3_limit(db, SQLITE_LIMIT_COMPOUND_SELECT, 5);
    return prepare(db, sql, size, statement, rest);
}
