#!/bin/sh
# SQLite 3.40.1 (Debian 12): after a TRUNCATE checkpoint, the VFS says that the open WAL does not exist.
#
# One would guess that xAccess with SQLITE_ACCESS_EXISTS agrees with access(2). But the VFS for Unix counts an empty file
# as missing, although it calls the same file writable. A program that asks the VFS whether its WAL was deleted gets a
# false alarm between such a checkpoint and the next commit.
#
# Seen:
#     after a commit: on disk 1, exists 1, writable 1
#     after the checkpoint: on disk 1, exists 0, writable 1
#
# Needs Debian's mirrors and gcc. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download libsqlite3-dev=3.40.1-2+deb12u2
dpkg-deb -x libsqlite3-dev_*.deb .
cat >wal.c <<'C'
#include <sqlite3.h>
#include <stdio.h>
#include <unistd.h>

static void show(sqlite3 *db, const char *when)
{
    sqlite3_vfs *vfs = sqlite3_vfs_find(NULL);
    const char *wal = sqlite3_filename_wal(sqlite3_db_filename(db, "main"));
    int exists, writable;
    vfs->xAccess(vfs, wal, SQLITE_ACCESS_EXISTS, &exists);
    vfs->xAccess(vfs, wal, SQLITE_ACCESS_READWRITE, &writable);
    printf("%s: on disk %d, exists %d, writable %d\n", when, access(wal, F_OK) == 0, exists, writable);
}

int main(void)
{
    sqlite3 *db;
    printf("SQLite %s\n", sqlite3_libversion());
    sqlite3_open("rows.db", &db);
    sqlite3_exec(db, "PRAGMA journal_mode = WAL; CREATE TABLE t (n)", NULL, NULL, NULL);
    show(db, "after a commit");
    sqlite3_wal_checkpoint_v2(db, NULL, SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL);
    show(db, "after the checkpoint");
    return sqlite3_close(db);
}
C
gcc -Iusr/include -o wal wal.c usr/lib/*/libsqlite3.a -lm
./wal | tee output
grep -q 'commit: on disk 1, exists 1' output && grep -q 'checkpoint: on disk 1, exists 0, writable 1' output
