-- Validates api.cors, and converts it for the node (src/node/server/http/cors.c). The result has
-- the fields `origins` (a set), `credentials`, `headers` and `expose`. The last two are header
-- values.
local function fail(format, ...) error("api.lua: api.cors" .. format:format(...), 0) end

local FIELDS =
  { origins = "table", credentials = "boolean", headers = "table", expose = "table" }

local function list_of(cors, field)
  local list = {}
  for i, text in pairs(cors[field] or {}) do
    if type(i) ~= "number" or type(text) ~= "string" then
      fail(".%s must be a list of strings", field)
    end
    list[#list + 1] = text
  end
  return list
end

local function header_names(cors, field)
  local list = list_of(cors, field)
  for _, name in ipairs(list) do
    if not name:find "^[%w_.-]+$" then
      fail('.%s: "%s" is not the name of a header', field, name)
    end
  end
  return list[1] and table.concat(list, ", ")
end

-- The node compares bytes, so an origin must be written as browsers send it.
local function is_origin(text)
  return text:find "^%l[%l%d+.-]*://[][%l%d_.:-]+$"
    and not text:find "^http:.*:80$"
    and not text:find "^https:.*:443$"
end

return function(cors)
  if cors == nil then return nil end
  if type(cors) ~= "table" or cors.origins == nil then
    fail ' must list origins: { origins = { "https://shop.example" } }'
  end
  for name, value in pairs(cors) do
    if not FIELDS[name] then
      fail(" has no `%s`: it has origins, credentials, headers and expose", name)
    end
    if type(value) ~= FIELDS[name] then
      fail(".%s must be a %s, not a %s", name, FIELDS[name], type(value))
    end
  end

  local origins = {}
  for _, origin in ipairs(list_of(cors, "origins")) do
    if origin == "*" and cors.credentials then
      fail ': "*" with credentials would let every site act as your users'
    end
    if origin ~= "*" and not is_origin(origin) then
      fail(
        '.origins: "%s" is not an origin: write "https://shop.example", in lower case, '
          .. "without a path or the "
          .. "usual port",
        origin
      )
    end
    origins[origin] = true
  end

  local exposed = header_names(cors, "expose")
  return {
    origins = origins,
    credentials = cors.credentials,
    headers = header_names(cors, "headers"),
    expose = exposed and exposed .. ", retry-after, x-request-id, moonclave-warning",
  }
end
