# Runs after the boot of the system that luarocks.sh has made. Supplies what the guide expects from the reader's
# surroundings, and runs guide.lua as that user.
set -eu
trap '[ $? = 0 ] || journalctl -n 20 -u "moonclave@*"' EXIT

for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done
echo "127.0.0.1 localhost $(hostname)" >>/etc/hosts
mkdir /mnt/archive

su - ann -c 'lua5.4 /verify/guide.lua'
touch /results/passed
