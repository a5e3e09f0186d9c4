-- TLS hellos with a chosen size and chosen names of keys. They prove no key.
local M = {}

local function extension(type, body) return string.pack(">I2s2", type, body) end

-- Returns the records of a TLS 1.3 hello for X25519. It offers `names` keys that nobody has, and is
-- padded so that its message has `size` bytes, if that is given.
function M.make(names, size)
  local identities = string.pack(">s2I4", "node/0000000000000000", 0):rep(names)
  local binders = string.pack("s1", ("b"):rep(32)):rep(names)
  local function message(padding)
    local extensions = extension(43, "\2\3\4")
      .. extension(10, "\0\2\0\29")
      .. extension(13, "\0\2\4\3")
      .. extension(45, "\1\1")
      .. extension(51, string.pack(">s2", extension(29, "\9" .. ("\0"):rep(31))))
      .. extension(21, ("\0"):rep(padding))
      .. extension(41, string.pack(">s2s2", identities, binders))
    local body = "\3\3" .. ("r"):rep(32) .. "\0\0\2\x13\1\1\0" .. string.pack(">s2", extensions)
    return string.pack(">Bs3", 1, body)
  end

  local whole, records = message(size and size - #message(0) or 0), {}
  for at = 1, #whole, 16384 do
    records[#records + 1] = string.pack(">c3s2", "\x16\3\1", whole:sub(at, at + 16383))
  end
  return table.concat(records)
end

return M
