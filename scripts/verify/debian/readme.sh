# Runs the README's two commands in a fresh clone. Then packs that build as a .deb and as a binary rock,
# unless /packages already has them.
set -eu
TIMEFORMAT='%0R s elapsed, %0U s user, %0S s system'
echo "Debian $(cat /etc/debian_version), commit $(git rev-parse --short HEAD)"
time ./scripts/demo --check
time ./scripts/test

! ls /packages/*.deb >/dev/null 2>&1 || exit 0
apt-get install -y --no-install-recommends dpkg-dev luarocks >/dev/null
scripts/package/deb /packages
luarocks make --lua-version 5.4 >/dev/null
cd /packages
luarocks pack --lua-version 5.4 moonclave
