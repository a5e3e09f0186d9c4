#!/bin/sh
# busted 2.1.1 (Debian 12): with --lua, an argument that contains a blank becomes two arguments.
#
# --lua only names the interpreter, so one would guess that all other flags mean the same with it and without it. But
# --filter='adds two' then filters by "adds", and takes "two" for a folder of specs. A dot for the blank avoids this.
#
# Seen, for the tests "adds two" and "adds three":
#     without --lua: 1 success / 0 failures / 0 errors
#     with --lua:    2 successes / 0 failures / 1 error      Cannot find file or directory: two
#
# Needs Debian's mirrors and lua5.4. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download lua-busted=2.1.1-1 lua-cliargs lua-dkjson lua-filesystem lua-luassert \
    lua-mediator lua-penlight lua-say lua-system lua-term
for package in *.deb; do dpkg-deb -x "$package" .; done
export LUA_PATH='usr/share/lua/5.4/?.lua;usr/share/lua/5.4/?/init.lua' LUA_CPATH="$(echo usr/lib/*/lua/5.4)/?.so"
echo 'it("adds two", function() end) it("adds three", function() end)' >sum_spec.lua

lua5.4 usr/bin/busted --version
lua5.4 usr/bin/busted -o plainTerminal --filter='adds two' sum_spec.lua | tee without
lua5.4 usr/bin/busted -o plainTerminal --lua=lua5.4 --filter='adds two' sum_spec.lua | tee with
grep -q '^1 success / 0 failures / 0 errors' without && grep -q '^2 successes' with && grep -q 'directory: two' with
