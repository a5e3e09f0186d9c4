#!/bin/sh
# Installs the .deb, the source rock, and the release's rockspec with the URL of a local git repository.
# Then removes the clone, so that no installation can depend on it.
set -eu
cd /source
scripts/deps
apt-get install -y --no-install-recommends luarocks zip curl /packages/*.deb >/dev/null
version=$(sed -n 's/^VERSION *?= *//p' Makefile)
mkdir /release
scripts/package/source /release "$version"
git tag -f "v$version"
cp README.md /release

cd /release
rm ./*.tar.gz
luarocks install --lua-version 5.4 --tree /opt/rock ./*.src.rock >/dev/null
rm ./*.src.rock moonclave-client-*
sed -i 's|^  url = .*|  url = "git+file:///source",|' ./*.rockspec
luarocks install --lua-version 5.4 --tree /opt/git ./*.rockspec >/dev/null
rm -r /source
