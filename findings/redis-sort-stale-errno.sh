#!/bin/sh
# Redis 7.0.15 (Debian 12): SORT refuses a list of plain numbers after an unrelated command has read a very large one.
#
# ZCOUNT takes 1e400 as a bound, which is as good as +inf, and answers without an error. A SORT that follows in the same
# pipeline or transaction then fails, on another key. Sent alone, the same SORT works. It behaves as if
# the ERANGE from the first command were still in errno.
#
# Seen:
#     SORT numbers                        1.5 2.5
#     ZCOUNT other 0 1e400, SORT numbers  0, ERR One or more scores can't be converted into double
#
# Needs apt. All is in a temporary folder, without a port. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
cd "$folder"
apt-get -qq -o APT::Sandbox::User=root download 'redis-tools=5:7.0.15-*' libjemalloc2 liblzf1 libatomic1
for package in *.deb; do dpkg-deb -x "$package" .; done
ln -s redis-check-rdb usr/bin/redis-server # one program, which goes by its name
export PATH="$folder/usr/bin:$PATH" LD_LIBRARY_PATH="$(echo "$folder"/usr/lib/*-linux-gnu)"
redis-server --version | grep 'v=7\.0\.15 '
redis-server --port 0 --unixsocket "$folder/socket" --dir "$folder" --save '' >"$folder/log" &
server=$!
trap 'kill "$server"; wait; rm -rf "$folder"' EXIT
ask() { redis-cli -s "$folder/socket" "$@"; }
until ask ping >/dev/null 2>&1; do
    kill -0 "$server"
    sleep 0.1
done

ask rpush numbers 2.5 1.5 >/dev/null
alone=$(ask sort numbers | tr '\n' ' ')
after=$(printf 'multi\nzcount other 0 1e400\nsort numbers\nexec\n' | ask | tail -n +4 | tr '\n' ' ')
echo "alone: $alone"
echo "after ZCOUNT: $after"
[ "$alone" = "1.5 2.5 " ]
case $after in "0 ERR One or more scores"*) ;; *) exit 1 ;; esac
