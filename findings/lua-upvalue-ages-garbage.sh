#!/bin/sh
# Lua 5.4.4 (Debian 12), generational mode: every value that passes through an upvalue of an old closure becomes old.
#
# One would guess that an upvalue and a field of a table hold a value alike: once it is overwritten, the next minor
# collection frees it. That is so for the field. But a value that was stored in the upvalue, however briefly, stays
# until a major collection. So an iterator that remembers its last key in an upvalue turns each key into old garbage.
#
# Seen, for 1,000 tables that were stored one after the other, and five minor collections later:
#     in a field: 0 are left
#     in an upvalue: 1000 are left, and 0 after a major collection
#
# Needs Debian's mirrors. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download lua5.4=5.4.4-3+deb12u1
dpkg-deb -x lua5.4_*.deb .
cat >ages.lua <<'LUA'
local seen = setmetatable({}, { __mode = "k" })
local function left()
  local count = 0
  for _ in pairs(seen) do count = count + 1 end
  return count
end

local function pass_through(store)
  collectgarbage() -- makes `store` and its upvalues old
  for _ = 1, 1000 do
    local value = {}
    seen[value] = true
    store(value)
  end
  store(nil)
end

local function left_after_minor(store)
  pass_through(store)
  for _ = 1, 5 do collectgarbage("step", 0) end
  return left()
end

local function in_field() local box = {} return function(value) box.last = value end end
local function in_upvalue() local last return function(value) last = value end end

collectgarbage "generational"
collectgarbage "stop"
print(("in a field: %d are left"):format(left_after_minor(in_field())))
local count = left_after_minor(in_upvalue())
collectgarbage()
print(("in an upvalue: %d are left, and %d after a major collection"):format(count, left()))
LUA

usr/bin/lua5.4 -v
usr/bin/lua5.4 ages.lua | tee output
grep -q 'field: 0 are' output && grep -q 'upvalue: 1000 are left, and 0 after' output
