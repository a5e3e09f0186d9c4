---@meta moonclave.crypto
-- luacheck: ignore 212 241
--[[
## Cryptography, in api.lua

The module `moonclave.crypto` provides secure random values, hashes and password hashing, based on
OpenSSL. All of its functions accept binary strings.

    local crypto = require "moonclave.crypto"
]]
local crypto = {}

---Returns cryptographically secure random bytes. In a simulated cluster, the bytes are derived from
---the test's random seed instead, so that tests are repeatable.
---@param size integer The number of bytes, at most 65,536.
---@return string
function crypto.random(size) end

---Returns an unguessable token, for example for a session or a password reset link. It consists of
---32 random bytes, encoded as text that is safe in URLs and cookies.
---@return string
function crypto.token() end

---Returns the SHA-256 hash of a string as 32 raw bytes. SHA-256 is too fast to protect passwords,
---so use `crypto.hash_password` for those.
---@param text string The data to hash.
---@return string
function crypto.sha256(text) end

---Unstable. Returns the SHA-1 hash of a string as 20 raw bytes. SHA-1 is not secure, so use it only
---where a protocol requires it.
---@param text string The data to hash.
---@return string
function crypto.sha1(text) end

---Unstable. Returns the MD5 hash of a string as 16 raw bytes. MD5 is not secure, so use it only
---where a protocol requires it.
---@param text string The data to hash.
---@return string
function crypto.md5(text) end

---Returns the HMAC-SHA256 of a message as 32 raw bytes, for example to verify the signature of a
---webhook.
---@param key string The secret key.
---@param text string The message to authenticate.
---@return string
function crypto.hmac(key, text) end

---Encodes a string in hexadecimal, with two lowercase digits for each byte.
---@param bytes string The data to encode.
---@return string
function crypto.hex(bytes) end

---Returns true if two strings are equal. Use it instead of `==` for signatures and tokens: its
---running time depends only on the lengths, so it reveals nothing about the contents.
---@param a string The first string to compare.
---@param b string The second string to compare.
---@return boolean
function crypto.equal(a, b) end

---Computes a salted scrypt hash that you can store instead of a password. This takes about a
---quarter of a second and 16 MiB of memory. It runs on another thread, so other handlers are not
---delayed.
---
---Because password hashing is slow, concurrent calls of `crypto.hash_password` wait in a queue,
---which serves clients in rotation so that one client cannot hold up the others. Each process that
---runs `api.lua` queues up to 64 calls. When the queue is full, the call that would be served last
---raises an error, and its client receives status 503.
---@param password string The password to hash. More than 4,096 bytes raise an error with status
---  400.
---@return string hash The hash with its salt and parameters, in the form
---  "$scrypt$ln=14,r=8,p=5$...".
function crypto.hash_password(password) end

---Returns true if a password matches a hash from `crypto.hash_password`. It takes as long as
---hashing, and has the same limits. If a protocol sends credentials with every request, as HTTP
---Basic does, give its clients [random keys](users.md#issue-api-keys) instead of passwords.
---@param password string The password that the user has entered.
---@param hash string? The stored hash, or nil if the user does not exist. With nil, the function
---  takes just as long to return false, so the response time does not reveal who has an account.
---@return boolean
function crypto.verify_password(password, hash) end

return crypto
