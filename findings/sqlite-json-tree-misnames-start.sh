#!/bin/sh
# SQLite 3.54.1 (conda-forge): if json_tree starts at an element of an array, its first row has the wrong key and path.
#
# The key of an array's element is documented to be its index, and the path to be that of the array. Both are so without a
# start path. With one, the array's name moves from the path into the key. 3.40.1 is wrong in another way: it gives the
# element the fullkey $.a[0], and no key.
#
# Seen, as fullkey, path and key of the same element of {"a":[[1],[2]]}:
#     from $: $.a[1] $.a 1
#     from $.a[1]: $.a[1] $ a[1]
#
# Needs micromamba and a C compiler. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

micromamba create -qy -p "$folder/env" -c conda-forge libsqlite=3.54.1 >/dev/null
cat >tree.c <<'END'
#include <sqlite3.h>
#include <stdio.h>

int main(int count, char **arguments)
{
    const char *sql = "SELECT fullkey || ' ' || path || ' ' || key"
                      " FROM json_tree('{\"a\":[[1],[2]]}', ?) WHERE value = '[2]'";
    sqlite3 *db;
    sqlite3_stmt *row;
    if (count != 2 || sqlite3_open(":memory:", &db) || sqlite3_prepare_v2(db, sql, -1, &row, NULL) ||
        sqlite3_bind_text(row, 1, arguments[1], -1, SQLITE_STATIC) || sqlite3_step(row) != SQLITE_ROW)
        return 1;
    printf("%s\n", sqlite3_column_text(row, 0));
    return 0;
}
END
cc -Ienv/include -o tree tree.c -Lenv/lib -Wl,-rpath,"$folder/env/lib" -lsqlite3
expect() {
    result=$(./tree "$1")
    echo "from $1: $result"
    [ "$result" = "$2" ]
}

expect '$' '$.a[1] $.a 1'
expect '$.a[1]' '$.a[1] $ a[1]'
