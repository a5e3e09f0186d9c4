#!/bin/sh
# Consul 1.7.3 (conda-forge): if a transaction sets a key to the value that it already has, the result has a new ModifyIndex,
# but the key keeps its old one. A check-and-set with the reported index then fails, although nobody else has written.
#
# Seen:
#     cas with the second transaction's index: false, with the first one's: true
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

write() {
    curl -sf -X PUT -d '[{"KV":{"Verb":"set","Key":"a","Value":"MQ=="}}]' "$url/txn" |
        sed -n 's/.*"ModifyIndex": *\([0-9]*\).*/\1/p'
}
first=$(write)
second=$(write)
with_second=$(curl -sf -X PUT -d 2 "$url/kv/a?cas=$second")
with_first=$(curl -sf -X PUT -d 2 "$url/kv/a?cas=$first")
echo "cas with the second transaction's index: $with_second, with the first one's: $with_first"
[ "$with_second $with_first" = "false true" ]
