#!/bin/sh
# SQLite 3.40.1 (Debian 12): (a, b) > (1, 1) visits every row that equals the bound, although the key begins with a, b.
#
# Row values are the documented way to read in pages, and the plan says SEARCH. But a strict comparison of row values
# seeks to the first equal row, and filters from there. A comparison of one column seeks past the equal rows, and so does
# a row value that is extended to the whole key. The results are right; only the work differs.
#
# Seen, with 10,000 equal rows:
#     (a, b) > (1, 1): b = 2 after 90020 steps
#     a = 1 AND b > 1: b = 2 after 12 steps
#     (a, b, c) > (1, 1, x''): b = 2 after 22 steps
#
# Needs Debian's mirrors and gcc. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download libsqlite3-dev=3.40.1-2+deb12u2
dpkg-deb -x libsqlite3-dev_*.deb .
cat >seek.c <<'C'
#include <sqlite3.h>
#include <stdio.h>

static int steps(sqlite3 *db, const char *condition)
{
    char sql[128];
    sqlite3_stmt *row;
    snprintf(sql, sizeof sql, "SELECT b FROM t WHERE %s ORDER BY a, b, c LIMIT 1", condition);
    sqlite3_prepare_v2(db, sql, -1, &row, NULL);
    sqlite3_step(row);
    int count = sqlite3_stmt_status(row, SQLITE_STMTSTATUS_VM_STEP, 0);
    printf("%s: b = %d after %d steps\n", condition, sqlite3_column_int(row, 0), count);
    sqlite3_finalize(row);
    return count;
}

int main(void)
{
    sqlite3 *db;
    printf("SQLite %s\n", sqlite3_libversion());
    sqlite3_open(":memory:", &db);
    sqlite3_exec(db,
                 "CREATE TABLE t (a INTEGER, b INTEGER, c INTEGER, PRIMARY KEY (a, b, c)) WITHOUT ROWID;"
                 "WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)"
                 "INSERT INTO t SELECT 1, 1 + i / 10000, i FROM n",
                 NULL, NULL, NULL);
    return !(steps(db, "(a, b) > (1, 1)") > 10000 && steps(db, "a = 1 AND b > 1") < 100 &&
             steps(db, "(a, b, c) > (1, 1, x'')") < 100);
}
C
gcc -Iusr/include -o seek seek.c usr/lib/*/libsqlite3.a -lm
./seek
