#!/bin/sh
# SQLite 3.40.1 (Debian 12): with the checksum VFS of its own source tree, commits in the WAL do not survive a killed process.
#
# One would guess that ext/misc/cksumvfs.c only adds page checksums. But it puts them into a page while the page is written
# to the WAL, after SQLite has computed the checksum of that frame. Recovery finds the frame invalid, and silently drops it
# and all later commits, although they were synced. A program that adds page checksums must keep the frames valid.
#
# Seen, after three committed inserts with synchronous = FULL and an exit without closing the database:
#     without checksums: 3 rows
#     with checksums: 0 rows
#
# Needs Debian's mirrors and gcc. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

version=3.40.1-2+deb12u2
mkdir -p lists/partial
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Release: bookworm' | head -n 1)
echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm main" >sources.list
from_source() {
    apt-get -qq -o APT::Sandbox::User=root -o Dir::Etc::SourceList="$folder/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$folder/lists" -o Dir::Cache="$folder" "$@"
}
from_source update
from_source source --download-only sqlite3=$version >/dev/null
tar -xf sqlite3_3.40.1.orig.tar.xz --wildcards --strip-components=3 '*/ext/misc/cksumvfs.c'
apt-get -qq -o APT::Sandbox::User=root download libsqlite3-dev=$version
dpkg-deb -x libsqlite3-dev_*.deb .
cat >wal.c <<'C'
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int sqlite3_register_cksumvfs(const char *);

static int print(void *context, int count, char **values, char **names)
{
    return printf("%s rows\n", values[0]) < 0;
}

/* The arguments are a file, and the reserved bytes of its pages. The first run writes, and the second counts. */
int main(int count, char **arguments)
{
    sqlite3 *db;
    int reserved = atoi(arguments[2]), exists = access(arguments[1], F_OK) == 0;
    sqlite3_register_cksumvfs(NULL);
    sqlite3_open(arguments[1], &db);
    if (exists) return sqlite3_exec(db, "SELECT count(*) FROM t", print, NULL, NULL);
    sqlite3_file_control(db, NULL, SQLITE_FCNTL_RESERVE_BYTES, &reserved);
    _exit(sqlite3_exec(db,
                       "CREATE TABLE t (n); PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
                       "INSERT INTO t VALUES (1); INSERT INTO t VALUES (2); INSERT INTO t VALUES (3)",
                       NULL, NULL, NULL));
}
C
gcc -Iusr/include -DSQLITE_CKSUMVFS_STATIC -o wal wal.c cksumvfs.c usr/lib/*/libsqlite3.a -lm
./wal plain.db 0
./wal checked.db 8
echo "without checksums: $(./wal plain.db 0)" | tee output
echo "with checksums: $(./wal checked.db 8)" | tee -a output
grep -q 'without checksums: 3 rows' output && grep -q '^with checksums: 0 rows' output
