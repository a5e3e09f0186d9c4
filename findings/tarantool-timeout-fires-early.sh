#!/bin/sh
# Tarantool 2.6.0 (Debian 12): an HTTP request times out at once if the fiber has computed for a while before it.
#
# The timeout of http.client counts from the time that the event loop has cached, not from the call. So the time since
# the fiber last yielded is taken off the timeout. Here the server answers after 0.2 seconds, and the timeout is 2 seconds.
# Tarantool's tracker has this as https://github.com/tarantool/tarantool/issues/9261.
#
# Seen:
#     without a computation         200
#     after computing for 2.1 s     408 in less than a second
#     after computing and sleeping  200
#
# Needs apt. All is in a temporary folder, with a free port on 127.0.0.1. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
missing=$(apt-get install --simulate --no-install-recommends tarantool | awk '$1 == "Inst" && $2 ~ /^lib/ { print $2 }')
apt-get -qq -o APT::Sandbox::User=root download 'tarantool=2.6.0-*' $missing
for package in *.deb; do dpkg-deb -x "$package" .; done
export LD_LIBRARY_PATH="$(echo "$folder"/usr/lib/*-linux-gnu):$(echo "$folder"/lib/*-linux-gnu)"
usr/bin/tarantool --version | grep '^Tarantool 2\.6\.0'

cat >early.lua <<'LUA'
local clock, fiber, http, socket = require "clock", require "fiber", require "http.client", require "socket"
local server = socket.tcp_server("127.0.0.1", 0, function(peer)
  peer:read "\r\n\r\n"
  fiber.sleep(0.2)
  peer:write "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
end)

local function compute()
  local deadline = clock.monotonic() + 2.1
  repeat until clock.monotonic() > deadline
end

local function get(title)
  local began = clock.monotonic()
  local status = http.get("http://127.0.0.1:" .. server:name().port, { timeout = 2, proxy = "" }).status
  local seconds = clock.monotonic() - began
  print(("%s: %d in %.3f s"):format(title, status, seconds))
  return status, seconds
end

assert(get "without a computation" == 200)
compute()
local status, seconds = get "after computing"
assert(status == 408 and seconds < 1)
compute()
fiber.sleep(0.001)
assert(get "after computing and sleeping" == 200)
os.exit(0)
LUA
usr/bin/tarantool early.lua
