#!/bin/sh
# SQLite 3.40.1 (Debian 12): with secure_delete = ON, some deleted rows stay in the database file.
#
# One would guess that the pragma leaves no trace of a deleted row. It zeroes the row's cell, but not the copies of that
# cell which balancing the b-tree has left earlier in the unallocated middle of other pages. VACUUM removes them.
#
# Seen:
#     secure_delete 1: 5 of 1500 deleted rows are still in the file
#     after VACUUM: 0 of 1500 deleted rows are still in the file
#
# Needs Debian's mirrors. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download sqlite3=3.40.1-2+deb12u2 libsqlite3-0=3.40.1-2+deb12u2
for package in *.deb; do dpkg-deb -x "$package" .; done
LD_LIBRARY_PATH=$(echo "$PWD"/usr/lib/*-linux-*)
export LD_LIBRARY_PATH
report() {
    echo "$1: $(grep -aoE 'gone[0-9]{4}' rows.db | sort -u | wc -l) of 1500 deleted rows are still in the file"
}

usr/bin/sqlite3 --version
setting=$(usr/bin/sqlite3 rows.db <<'SQL'
PRAGMA secure_delete = ON;
CREATE TABLE t (k INTEGER PRIMARY KEY, v TEXT) WITHOUT ROWID;
CREATE INDEX by_v ON t (v);
INSERT INTO t SELECT value * 7919 % 3001,
    printf('%s%04d%.*c', iif(value % 2, 'kept', 'gone'), value * 997 % 3001, value % 200, 'y')
    FROM generate_series(1, 3000);
DELETE FROM t WHERE v LIKE 'gone%';
SQL
)
report "secure_delete $setting" | tee output
usr/bin/sqlite3 rows.db VACUUM
report "after VACUUM" | tee -a output
grep -q '^secure_delete 1: [1-9]' output && grep -q '^after VACUUM: 0 ' output
