# Runs after the boot of the system that luarocks.sh has made. Supplies what the guide expects from the reader's
# surroundings, and runs guide.lua as that user.
set -eu
trap '[ $? = 0 ] || journalctl -n 20 -u "moonclave@*"' EXIT

for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done
echo "127.0.0.1 localhost $(hostname)" >>/etc/hosts
mkdir /mnt/archive

# This system has no network, so a folder with Debian's dkjson takes the place of the rock server.
install -d -o ann /srv/rocks
su - ann -c 'set -eu
    cd /srv/rocks
    cp /usr/share/lua/5.1/dkjson.lua .
    echo "package, version, source = [[dkjson]], [[2.0-1]], { url = [[file://dkjson.lua]] }
        build = { type = [[builtin]], modules = { dkjson = [[dkjson.lua]] } }" >dkjson-2.0-1.rockspec
    luarocks make --lua-version 5.4 --local --pack-binary-rock
    rm *.rockspec
    luarocks-admin make-manifest .
    echo "rocks_servers = { [[/srv/rocks]] }" >~/.luarocks/config-5.4.lua' >/dev/null

su - ann -c 'lua5.4 /verify/guide.lua'
touch /results/passed
