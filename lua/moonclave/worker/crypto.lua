-- moonclave.crypto: lua/moonclave/kit/meta/crypto.lua documents it. `native` has the functions of
-- src/node/script/api/crypto.c.
local native = ...
local base64 = require "moonclave.base64"
local fair_queue = require "moonclave.worker.fair_queue"
local sha256 = require "moonclave.sha256"
local M = {}

local RANDOM_BYTES_MAX, SALT_BYTES = 65536, 16
-- One of OWASP's equally strong choices for scrypt. It needs 16 MiB, so that several hashes fit
-- into a small worker.
local LOG_N, R, P = 14, 8, 5
-- the limit on N * r * p of a stored hash, about 25 times that of a new hash
local WORK_MAX = 1 << 24
-- hash computations in one worker: those on the threads of libuv, and all that are pending
local RUNNING_MAX, PENDING_MAX = 4, 64
local PASSWORD_BYTES_MAX = 4096 -- so that the waiting hashes cannot fill the worker's memory

local function check_strings(name, ...)
  for i = 1, select("#", ...) do
    local kind = type((select(i, ...)))
    if kind ~= "string" then
      error(("crypto.%s: argument %d must be a string, not %s"):format(name, i, kind), 3)
    end
  end
end

-- Other libraries take an algorithm first, or several pieces of text. Such a call would return a
-- hash that does not depend on the message.
local function check_no_more_text(signature, surplus)
  if type(surplus) == "string" then
    error(("crypto.%s has no further argument: join pieces with `..`"):format(signature), 3)
  end
end

function M.random(size)
  if math.type(size) ~= "integer" or size < 0 or size > RANDOM_BYTES_MAX then
    error(("crypto.random: give a number of bytes from 0 to %d"):format(RANDOM_BYTES_MAX), 2)
  end
  return native.random(size)
end

function M.token() return base64.encode_url(M.random(32)) end

function M.sha256(text, surplus)
  check_strings("sha256", text)
  check_no_more_text("sha256(text)", surplus)
  return sha256.digest(text)
end

for _, name in ipairs { "md5", "sha1" } do
  M[name] = function(text, surplus)
    check_strings(name, text)
    check_no_more_text(name .. "(text)", surplus)
    return native.digest(name:upper(), text)
      or error(("crypto.%s: OpenSSL lacks this hash: check its providers"):format(name), 2)
  end
end

function M.hmac(key, text, surplus)
  check_strings("hmac", key, text)
  check_no_more_text("hmac(key, text), which always uses SHA-256,", surplus)
  return native.hmac(key, text) or error("crypto.hmac: OpenSSL has failed", 2)
end

function M.hex(bytes)
  check_strings("hex", bytes)
  return native.hex(bytes)
end

function M.equal(a, b)
  check_strings("equal", a, b)
  return native.equal(a, b)
end

-- ---- passwords: a hash is a string in the PHC format, which has base64 without padding ----

local enter = fair_queue(native, RUNNING_MAX, PENDING_MAX)

-- Errors are raised, so that a caller cannot mistake them for a wrong password.
local function scrypt(password, salt, log_n, r, p)
  if #password > PASSWORD_BYTES_MAX then
    error {
      code = "bad_request",
      message = ("a password may have at most %d bytes"):format(PASSWORD_BYTES_MAX),
    }
  end

  local client = native.client()
  local place <close> = client and enter(client)
  if place and not place:wait() then
    error {
      code = "overloaded",
      status = 503,
      message = "too many passwords wait to be checked: try again",
    }
  end

  local hash = native.scrypt { password = password, salt = salt, n = 1 << log_n, r = r, p = p }
  if hash == "" then
    error("scrypt has failed: its parameters are not valid, or api_memory_max is too low", 3)
  end
  return hash
end

local function encode(bytes) return (base64.encode(bytes):gsub("=", "")) end
local function decode(text) return base64.decode(text .. ("="):rep(-#text % 4)) end

function M.hash_password(password)
  check_strings("hash_password", password)
  local salt = M.random(SALT_BYTES)
  local hash = scrypt(password, salt, LOG_N, R, P)
  return ("$scrypt$ln=%d,r=%d,p=%d$%s$%s"):format(LOG_N, R, P, encode(salt), encode(hash))
end

function M.verify_password(password, stored)
  check_strings("verify_password", password, stored == nil and "" or stored)
  if stored == nil then
    scrypt(password, "", LOG_N, R, P)
    return false
  end
  local log_n, r, p, salt, hash =
    stored:match "^%$scrypt%$ln=(%d%d?),r=(%d%d?),p=(%d%d?)%$([%w+/]*)%$([%w+/]+)$"
  salt, hash = salt and decode(salt), hash and decode(hash)
  if not (salt and hash and #hash == 32 and 2.0 ^ log_n * r * p <= WORK_MAX) then
    error("crypto.verify_password: argument 2 is not a hash from crypto.hash_password", 2)
  end
  return native.equal(scrypt(password, salt, tonumber(log_n), tonumber(r), tonumber(p)), hash)
end

return M
