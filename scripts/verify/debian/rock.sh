# Installs the binary rock as a user without root, and tests a new app with it.
set -eu
/source/scripts/deps
apt-get install -y --no-install-recommends luarocks >/dev/null
useradd --create-home ann
exec su - ann -c 'set -eu
    luarocks install --lua-version 5.4 --local /packages/moonclave-*.rock
    eval "$(~/.luarocks/bin/moonclave env)"
    echo "$(id -un) runs $(moonclave version)"
    moonclave new shop >/dev/null
    cd shop
    busted
    moonclave sim . --seeds 3'
