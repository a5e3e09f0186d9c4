#!/bin/sh
# LuaRocks 3.8.0 (Debian 12), and also 3.11.1: for a rockspec of the build type "make",
# `luarocks make --pack-binary-rock` reports success, and packs a rock without the module. $(LUADIR)
# points into the user's own tree, so the file is left there, although the option should install
# nothing. `luarocks make` followed by `luarocks pack` gives a complete rock.
#
#   with the option: 0 in the rock, 1 in the tree; in two steps: 1 in the rock
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq luarocks=3.8.0+dfsg1-1
dpkg-deb -x luarocks*.deb package
rocks() {
    LUA_PATH="$folder/package/usr/share/lua/5.3/?.lua;;" LUAROCKS_SYSCONFDIR="$folder/package/etc/luarocks" \
        lua5.4 package/usr/bin/luarocks --lua-version 5.4 "$@" >log 2>&1 || { cat log && exit 1; }
}
cat >hello-1.0-1.rockspec <<'END'
package = "hello"
version = "1.0-1"
source = { url = "file://hello" }
build = { type = "make", build_pass = false, install_variables = { LUADIR = "$(LUADIR)" } }
END
echo 'return "hello"' >hello.lua
printf 'install:\n\tinstall -D -t $(LUADIR) hello.lua\n' >Makefile
in_rock() { unzip -l hello-1.0-1.all.rock | grep -c 'hello\.lua' || :; }

rocks --tree "$folder/one" make --pack-binary-rock
seen="with the option: $(in_rock) in the rock, $(find one -name hello.lua | wc -l) in the tree"
rm hello-1.0-1.all.rock
rocks --tree "$folder/two" make
rocks --tree "$folder/two" pack hello
seen="$seen; in two steps: $(in_rock) in the rock"
echo "$seen"
[ "$seen" = "with the option: 0 in the rock, 1 in the tree; in two steps: 1 in the rock" ]
