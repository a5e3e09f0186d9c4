#!/bin/sh
# Consul 1.7.3 (conda-forge): deleting a tree can lower the index of a prefix inside it, so that a blocking query on that
# prefix does not notice the deletion before its wait is over.
#
# It takes an earlier deletion of a single key under the prefix. The index returns to that of the earlier deletion.
#
# Seen:
#     the index of app/config/ changed by -1
#     a blocking query from before the deletion answered after 2 of 2 s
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

index() { curl -si "$url/kv/app/config/?recurse" | tr -d '\r' | sed -n 's/^X-Consul-Index: //p'; }
send PUT kv/app/config/old
send DELETE kv/app/config/old
send PUT kv/app/config/new
before=$(index)
send DELETE 'kv/app/?recurse'
after=$(index)
seconds=$(curl -s -o /dev/null -w '%{time_total}' "$url/kv/app/config/?recurse&index=$before&wait=2s")
echo "the index of app/config/ changed by $((after - before))"
echo "a blocking query from before the deletion answered after ${seconds%.*} of 2 s"
[ "$after" -lt "$before" ]
[ "${seconds%.*}" -ge 2 ]
