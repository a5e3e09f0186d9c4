-- The hash functions of moonclave.crypto, which itself exists only in api.lua. A test uses them to
-- sign a webhook, for example.
local sha256 = require "moonclave.sha256"

local M = { sha256 = sha256.digest }

---Returns the HMAC-SHA256 (RFC 2104) of `text` as 32 raw bytes.
function M.hmac(key, text)
  local block = ("c64"):pack(#key > 64 and sha256.digest(key) or key)
  local function masked(mask)
    return (block:gsub(".", function(byte) return string.char(byte:byte() ~ mask) end))
  end
  return sha256.digest(masked(0x5c) .. sha256.digest(masked(0x36) .. text))
end

---Returns the bytes of a string in lowercase hexadecimal.
function M.hex(bytes)
  return (bytes:gsub(".", function(byte) return ("%02x"):format(byte:byte()) end))
end

return M
