-- The keys and algorithms of JSON Web Signatures (RFC 7515, 7517, 7518, 8037). OpenSSL makes and
-- checks the signatures. This file only converts between their formats and the DER that OpenSSL
-- reads and writes.
--
-- A key is { kind, handle, id, algorithm }. `id` and `algorithm` are nil unless its key set names
-- them.
local native = ...
local base64 = require "moonclave.base64"
local M = {}

local RSA_BITS_MIN = 2048 -- RFC 7518, section 3.3
M.KINDS = "RSA with 2048 bits or more and an odd exponent from 3, P-256, P-384 or Ed25519"

-- Each kind of key has its own algorithms, so no token can have a public key used as a secret.
-- `half` is the size of each of the two numbers in a signature of ECDSA.
local ED25519 = { kind = "ED25519" }
M.ALGORITHMS = {
  HS256 = { kind = "secret" },
  RS256 = { kind = "RSA", digest = "SHA256" },
  RS384 = { kind = "RSA", digest = "SHA384" },
  RS512 = { kind = "RSA", digest = "SHA512" },
  PS256 = { kind = "RSA", digest = "SHA256", pss = true },
  ES256 = { kind = "prime256v1", digest = "SHA256", half = 32 },
  ES384 = { kind = "secp384r1", digest = "SHA384", half = 48 },
  EdDSA = ED25519,
  Ed25519 = ED25519, -- RFC 9864 has added the second name
}
M.USUAL = {
  secret = "HS256",
  RSA = "RS256",
  prime256v1 = "ES256",
  secp384r1 = "ES384",
  ED25519 = "EdDSA",
}

-- ---- DER ----

local function der(tag, ...)
  local body = table.concat { ... }
  local size = (">I4"):pack(#body):match "^\0*(.+)$"
  return string.char(tag) .. (#body < 128 and "" or string.char(128 + #size)) .. size .. body
end

local function sequence(...) return der(0x30, ...) end
local function oid(bytes) return der(6, bytes) end

local function unsigned(bytes)
  bytes = bytes:match "^\0*(.+)$"
  return der(2, bytes:byte() > 127 and "\0" or "", bytes)
end

-- A SubjectPublicKeyInfo (RFC 5280, section 4.1).
local function public_key(algorithm, ...) return sequence(algorithm, der(3, "\0", ...)) end

local RSA = sequence(oid "\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01", der(5))
local EC = oid "\x2a\x86\x48\xce\x3d\x02\x01"
local CURVES = {
  ["P-256"] = { size = 32, algorithm = sequence(EC, oid "\x2a\x86\x48\xce\x3d\x03\x01\x07") },
  ["P-384"] = { size = 48, algorithm = sequence(EC, oid "\x2b\x81\x04\x00\x22") },
}

local function der_of(jwk)
  local function field(name)
    -- Some providers write ordinary base64.
    local text = type(jwk[name]) == "string" and jwk[name]:gsub("%+", "-"):gsub("/", "_")
    local bytes = text and base64.decode_url(text)
    return bytes ~= "" and bytes
  end
  local n, e, x, y, curve = field "n", field "e", field "x", field "y", CURVES[jwk.crv]
  if jwk.kty == "RSA" and n and e then
    return public_key(RSA, sequence(unsigned(n), unsigned(e)))
  end
  if jwk.kty == "OKP" and jwk.crv == "Ed25519" and x then
    return public_key(sequence(oid "\x2b\x65\x70"), x)
  end
  if jwk.kty == "EC" and curve and x and y and #x == curve.size and #y == curve.size then
    return public_key(curve.algorithm, "\4", x, y)
  end
end

-- ---- keys ----

function M.from_secret(secret) return { kind = "secret", handle = secret } end

---Reads PEM or DER. Returns nil unless it is a key for one of the algorithms.
function M.read(bytes)
  local handle, kind, bits = native.read_key(bytes)
  if M.USUAL[kind] and (kind ~= "RSA" or bits >= RSA_BITS_MIN) then
    return { kind = kind, handle = handle }
  end
end

-- Some providers write the fields that they do not use as null, or as an empty list.
local function optional(value)
  if value ~= native.null and (type(value) ~= "table" or next(value)) then return value end
end

local function verifies(jwk)
  local operations = optional(jwk.key_ops)
  if type(operations) ~= "table" then return (optional(jwk.use) or "sig") == "sig" end
  for _, operation in ipairs(operations) do
    if operation == "verify" then return true end
  end
end

-- Returns the key, or nil and the reason why it is unusable.
local function from_jwk(jwk)
  local bytes = der_of(jwk)
  local key = bytes and M.read(bytes)
  if not key then return nil, "is not a valid key of " .. M.KINDS end

  key.id, key.algorithm = optional(jwk.kid), optional(jwk.alg)
  if M.fits(key, M.ALGORITHMS[key.algorithm or M.USUAL[key.kind]] or {}) then return key end
  return nil, ("has the algorithm %s, which is not supported for it"):format(key.algorithm)
end

---Returns the keys of a key set's list that can check signatures, and skips the others (RFC 7517,
---section 5). Also returns a text for each skipped key that is not meant for another purpose.
function M.from_set(list)
  local keys, problems = {}, {}
  for position, jwk in ipairs(list) do
    if type(jwk) == "table" and verifies(jwk) then
      local key, problem = from_jwk(jwk)
      local name = type(jwk.kid) == "string" and ("%q"):format(jwk.kid) or position
      table.insert(key and keys or problems, key or ("the key %s %s"):format(name, problem))
    end
  end
  return keys, problems
end

-- ---- signatures: `algorithm` is a row of ALGORITHMS ----

function M.fits(key, algorithm)
  return key.kind == algorithm.kind
    and (key.algorithm == nil or M.ALGORITHMS[key.algorithm] == algorithm)
end

---Returns nil if the key is not private.
function M.sign(key, algorithm, text)
  if key.kind == "secret" then return native.hmac(key.handle, text) end
  local signature, half =
    native.sign(key.handle, algorithm.digest, algorithm.pss, text), algorithm.half
  if not (signature and half) then return signature end
  local r, s = ("xx xs1 xs1"):unpack(signature)
  return (("\0"):rep(half) .. r):sub(-half) .. (("\0"):rep(half) .. s):sub(-half)
end

function M.verify(key, algorithm, text, signature)
  if key.kind == "secret" then
    return native.equal(assert(native.hmac(key.handle, text)), signature)
  end
  local half = algorithm.half
  if half then
    if #signature ~= 2 * half then return false end
    signature = sequence(unsigned(signature:sub(1, half)), unsigned(signature:sub(half + 1)))
  end
  return native.verify(key.handle, algorithm.digest, algorithm.pss, text, signature)
end

return M
