---@meta moonclave.crypto
-- luacheck: ignore 212 241
--[[
## Cryptography, in api.lua

`local crypto = require "moonclave.crypto"` uses OpenSSL. Strings may hold any bytes.
]]
local crypto = {}

---Returns bytes that nobody can guess. In the test kit they follow from the seed.
---@param size integer  at most 65536
---@return string
function crypto.random(size) end

---Returns 32 random bytes as text that fits into a URL or a cookie: for a session, or a link that
---resets a password.
---@return string
function crypto.token() end

---Returns the SHA-256 of the text, as 32 bytes. It is too fast for passwords: use
---crypto.hash_password for those.
---@param text string
---@return string
function crypto.sha256(text) end

---Returns the HMAC of the text with SHA-256, as 32 bytes.
---@param key string
---@param text string
---@return string
function crypto.hmac(key, text) end

---Returns two lowercase hexadecimal digits for each byte.
---@param bytes string
---@return string
function crypto.hex(bytes) end

---Compares in a time that depends only on the sizes. Use it for signatures and tokens, in place of
---==.
---@param a string
---@param b string
---@return boolean
function crypto.equal(a, b) end

---Returns a salted hash to store in place of the password: "$scrypt$ln=14,r=8,p=5$...". It takes
---about a quarter of a second and 16 MiB, on another thread, so other handlers run meanwhile. Users
---and anonymous addresses take turns. If 64 hashes wait in the worker, the one whose turn is last
---raises an error that the client gets as 503. A password of more than 4096 bytes gets 400.
---@param password string
---@return string
function crypto.hash_password(password) end

---Is this the password of a hash from crypto.hash_password? It waits like that function. For a user
---who does not exist, pass nil: the answer is false and takes as long, so its time does not tell
---who has an account.
---@param password string
---@param hash string?
---@return boolean
function crypto.verify_password(password, hash) end

return crypto
