-- request.cookies and moonclave.cookie (RFC 6265). lua/moonclave/kit/meta/api.lua documents them.
-- luacheck: read globals moonclave
local surplus = require "moonclave.worker.surplus"

local M = {}

local BYTES_MAX = 4096 -- of the name and the value: browsers drop a larger cookie
local OPTIONS = {
  max_age_s = "number",
  path = "string",
  domain = "string",
  same_site = "string",
  secure = "boolean",
  http_only = "boolean",
}
local SAME_SITE = { Strict = true, Lax = true, None = true }

local function byte_of(hex) return string.char(tonumber(hex, 16)) end
local function trim_end(text) return text:match "^.*%S" or "" end

---Returns the cookies of a Cookie header, which may be nil. If a name is repeated, the first cookie
---is used, because it has the longest path.
function M.parse(header)
  local cookies = moonclave.object()
  -- This pattern matches everywhere, so it never backtracks.
  for name, equals, value in (header or ""):gmatch "%s*([^;=]*)(=?)%s*([^;]*);?" do
    name = equals == "=" and trim_end(name)
    if name and not cookies[name] then
      value = trim_end(value)
      cookies[name] = (value:match '^"(.*)"$' or value):gsub("%%(%x%x)", byte_of)
    end
  end
  return cookies
end

-- Returns the reason why a browser would ignore or misread the cookie, or nil if it is valid.
local function objection(name, value, options)
  if type(name) ~= "string" or not name:find "^[%w!#$%%&'*+.^_`|~-]+$" then
    return "a name is made of letters, digits, - _ and ."
  end
  if value ~= nil and type(value) ~= "string" then
    return "the value is a string, or nil to remove the cookie"
  end

  if type(options) ~= "table" then return "the options are a table" end
  for option, given in pairs(options) do
    if not OPTIONS[option] then
      return (
        "there is no option %s, only max_age_s, path, domain, same_site, "
        .. "secure and http_only"
      ):format(option)
    end
    if type(given) ~= OPTIONS[option] then
      return ("%s must be a %s"):format(option, OPTIONS[option])
    end
    if type(given) == "string" and not given:find "^[!-:<-~]+$" then
      return option .. " must be printable ASCII without a space or a semicolon"
    end
  end

  if not math.tointeger(options.max_age_s or 0) then
    return "max_age_s must be a whole number"
  end
  if not (options.path or "/"):find "^/" then return 'path must begin with "/"' end
  if not SAME_SITE[options.same_site or "Lax"] then
    return 'same_site is "Strict", "Lax" or "None"'
  end

  local for_host = name:lower():find "^__host%-"
  if
    options.secure == false
    and (options.same_site == "None" or for_host or name:lower():find "^__secure%-")
  then
    return "browsers accept this cookie only if it is secure"
  end
  if for_host and (options.domain or (options.path or "/") ~= "/") then
    return 'a name that begins with "__Host-" allows no domain and no path'
  end
end

---Implements moonclave.cookie.
function M.format(name, value, options, extra)
  surplus.check("moonclave.cookie", extra)
  options = options or {}
  local wrong = objection(name, value, options)
  if wrong then error("moonclave.cookie: " .. wrong, 2) end

  local text = (value or ""):gsub(
    '[\0- "%%,;\\\127-\255]',
    function(byte) return ("%%%02X"):format(byte:byte()) end
  )
  if #name + #text > BYTES_MAX then
    error(("moonclave.cookie: %s has more than %d bytes"):format(name, BYTES_MAX), 2)
  end

  local max_age_s = value == nil and 0 or options.max_age_s
  local parts = {
    name .. "=" .. text,
    "Path=" .. (options.path or "/"),
    "SameSite=" .. (options.same_site or "Lax"),
  }
  parts[#parts + 1] = options.domain and "Domain=" .. options.domain
  parts[#parts + 1] = max_age_s and ("Max-Age=%d"):format(max_age_s)
  parts[#parts + 1] = options.secure ~= false and "Secure" or nil
  parts[#parts + 1] = options.http_only ~= false and "HttpOnly" or nil
  return table.concat(parts, "; ")
end

return M
