#!/bin/sh
# SQLite 3.40.1 (Debian 12): after ANALYZE, a join on an index with COLLATE RTRIM loses rows, even without automatic indexes.
#
# With statistics, SQLite puts a Bloom filter in front of a declared index. The filter rejects a text whose length no
# indexed text has, although the collation finds the two equal. Automatic indexes have the same filter, so
# `PRAGMA automatic_index = OFF` seems to be a cure until the database is analyzed. 3.42.0 returns all rows.
#
# Seen:
#     before ANALYZE: 100
#     after ANALYZE: 0
#
# Needs Debian's mirrors. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download sqlite3=3.40.1-2+deb12u2 libsqlite3-0=3.40.1-2+deb12u2
for package in *.deb; do dpkg-deb -x "$package" .; done
pairs='count(*) FROM orders CROSS JOIN parts ON orders.name = parts.name COLLATE RTRIM AND in_stock'
LD_LIBRARY_PATH=$(echo usr/lib/*) usr/bin/sqlite3 <<SQL | tee seen
PRAGMA automatic_index = OFF;
CREATE TABLE orders AS SELECT 'part' || value AS name FROM generate_series(1, 1000);
CREATE TABLE parts AS SELECT name || '     ' AS name, 1 AS in_stock FROM orders LIMIT 100;
CREATE INDEX by_name ON parts (name COLLATE RTRIM);
SELECT 'before ANALYZE: ' || $pairs;
ANALYZE;
SELECT 'after ANALYZE: ' || $pairs;
SQL
printf 'before ANALYZE: 100\nafter ANALYZE: 0\n' | cmp - seen
