#!/bin/sh
# Consul 1.7.3 (conda-forge): a plain write sets a key's LockIndex back to 0, even while the lock is held.
#
# LockIndex counts acquisitions, which makes it look like a fencing token. However, if a holder updates the value without
# `acquire`, the next holder gets a number that was already used.
#
# Seen:
#     first holder 1, after a write 0, second holder 1
#
# Needs micromamba and curl, and the ports 18300 to 18302 of 127.0.0.1. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
micromamba create -qy -p "$folder/env" -c conda-forge consul=1.7.3 >/dev/null
"$folder/env/bin/consul" agent -dev -hcl "disable_update_check = true" -server-port 18300 -serf-lan-port 18301 \
    -http-port 18302 -serf-wan-port -1 -dns-port -1 -grpc-port -1 >"$folder/log" 2>&1 &
server=$!
trap 'kill "$server"; wait; rm -rf "$folder"' EXIT
url=http://127.0.0.1:18302/v1
send() { curl -sf -o /dev/null -X "$1" "$url/$2"; }
until send PUT session/create; do
    kill -0 "$server"
    sleep 0.1
done

session() { curl -sf -X PUT "$url/session/create" | sed -n 's/.*"ID": *"\(.*\)".*/\1/p'; }
lock_index() { curl -sf "$url/kv/lock" | sed -n 's/.*"LockIndex": *\([0-9]*\).*/\1/p'; }
holder=$(session)
send PUT "kv/lock?acquire=$holder"
first=$(lock_index)
send PUT kv/lock
written=$(lock_index)
send PUT "kv/lock?release=$holder"
send PUT "kv/lock?acquire=$(session)"
second=$(lock_index)
echo "first holder $first, after a write $written, second holder $second"
[ "$first $written $second" = "1 0 1" ]
