# With the argument `install`, installs the .deb, and a unit that runs this script again after the boot.
# That second run starts three nodes with a secret and HTTPS, as the guide's "Run a production cluster" does.
set -eu

if [ "${1-}" = install ]; then
    apt-get update >/dev/null
    apt-get install -y --no-install-recommends systemd systemd-sysv dbus curl openssl /packages/*.deb >/dev/null
    cat >/etc/systemd/system/verify.service <<UNIT
[Unit]
Wants=dbus.socket
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=oneshot
TimeoutStartSec=600
ExecStart=/bin/sh /verify/deb.sh
StandardOutput=truncate:/results/deb.log
UNIT
    exit
fi

trap '[ $? = 0 ] || journalctl -n 40 -u "moonclave@*"' EXIT
echo "$(systemctl --version | head -n 1), moonclave $(dpkg-query -Wf '${Version}' moonclave)"
cd "$(mktemp -d)"
install -d -m 700 /etc/moonclave/secrets
moonclave secret >cluster.secret
install -m 600 cluster.secret /etc/moonclave/secrets
openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=shop.example.com -keyout tls.key -out tls.crt 2>/dev/null
groupadd --system moonclave-tls
install -D -m 640 -g moonclave-tls -t /etc/moonclave/tls tls.crt tls.key
mkdir /etc/systemd/system/moonclave@.service.d
cat >/etc/systemd/system/moonclave@.service.d/override.conf <<UNIT
[Service]
LoadCredential=cluster.secret:/etc/moonclave/secrets/cluster.secret
SupplementaryGroups=moonclave-tls
UNIT
for n in 1 2 3; do
    cat >/etc/moonclave/n$n.lua <<LUA
local secrets = os.getenv "CREDENTIALS_DIRECTORY" or "/etc/moonclave/secrets"
return {
  id = "n$n",
  addr = "127.0.0.$n:5001",
  http_port = 9091,
  peers = { "n1=127.0.0.1:5001", "n2=127.0.0.2:5001", "n3=127.0.0.3:5001" },
  secret_file = secrets .. "/cluster.secret",
  tls_cert = "/etc/moonclave/tls/tls.crt",
  tls_key = "/etc/moonclave/tls/tls.key",
}
LUA
done
systemctl daemon-reload
systemctl enable --quiet --now moonclave@n1 moonclave@n2 moonclave@n3

# eventually COMMAND...: repeats a command until it succeeds. The unit's timeout ends a wait that is too long.
eventually() {
    until "$@" >output 2>&1; do sleep 1; done
    cat output
}
healthy() { moonclave health --config /etc/moonclave/n1.lua; }
restarted() { [ "$(systemctl show -P NRestarts moonclave@n2)" = 1 ]; }

# request N PATH ARGUMENT...: sends a request over HTTPS to that node.
request() {
    node=127.0.0.$1 path=$2 && shift 2
    curl -fsS --cacert tls.crt --resolve "shop.example.com:9091:$node" -H "Authorization: Bearer $token" "$@" \
        "https://shop.example.com:9091$path"
}

eventually moonclave deploy /usr/share/moonclave/examples/kv --first --yes --config /etc/moonclave/n1.lua
eventually healthy
token=$(moonclave token --name check --role write --config /etc/moonclave/n1.lua)
request 1 /v1/command/put -d '{"key":"a","value":"kept"}' >/dev/null

echo "n1 must be able to read vm.overcommit_memory"
nsenter --target "$(systemctl show -P MainPID moonclave@n1)" --mount cat /proc/sys/vm/overcommit_memory

moonclave upgrade check --config /etc/moonclave/n1.lua

echo "killing n2, which systemd must start again"
systemctl kill --signal=KILL moonclave@n2
eventually restarted
eventually healthy

echo "restarting each node"
for n in 1 2 3; do
    systemctl restart moonclave@n$n
    eventually healthy
done
for n in 1 2 3; do eventually request $n '/v1/query/get?key=a' | grep kept; done
touch /results/passed
