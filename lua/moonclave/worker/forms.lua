-- http.parse_query and http.parse_multipart. lua/moonclave/kit/meta/http.lua documents them.
--
-- Strangers choose the input, so the time must stay linear in its size: a pattern that can fail
-- after a long match is anchored. The limits bound the memory, since a table is much larger than
-- the few bytes that ask for it.
local M = {}

local FIELDS_MAX = 1000
local HEAD_BYTES_MAX, HEADERS_MAX = 4096, 16 -- for each part
local PARAMETERS_MAX = 8 -- for each header
-- A byte of a header costs far more time than a byte of content.
local ALL_HEADS_BYTES_MAX = 256 * 1024
local BOUNDARY_BYTES_MAX = 70 -- RFC 2046, section 5.1.1
local TOKEN = "[%w!#$%%&'*+.^_`|~-]+"

local function reject(format, ...) error { code = "bad_request", message = format:format(...) } end

-- Converts the results of pcall to a value, or to nil and the error of `reject`.
local function outcome(succeeded, result)
  if succeeded then return result end
  if type(result) ~= "table" then error(result, 0) end
  return nil, result
end

-- ---- query strings (the URL standard, section 5.1) ----

local function byte_of(hex)
  if #hex < 2 then reject "a parameter has a broken escape: write a percent sign as %%25" end
  return string.char(tonumber(hex, 16))
end

local function decode_percents(text) return (text:gsub("%%(%x?%x?)", byte_of)) end

local function decode(text) return decode_percents((text:gsub("%+", " "))) end

local function read_query(text)
  local lists, count = {}, 0
  for pair in text:gmatch "[^&]+" do
    count = count + 1
    if count > FIELDS_MAX then reject("there are more than %d parameters", FIELDS_MAX) end
    local name, value = pair:match "^([^=]*)=?(.*)"
    name = decode(name)
    lists[name] = lists[name] or {}
    table.insert(lists[name], decode(value))
  end
  return lists
end

function M.parse_query(text)
  if type(text) ~= "string" then
    error("http.parse_query: give a string, such as request.query_string or request.body", 2)
  end
  return outcome(pcall(read_query, text))
end

-- ---- multipart forms (RFC 7578) ----

-- Returns the quoted value at `start` and the position after it, or nil. Browsers do not escape a
-- backslash, whereas other clients write a quote as \". So a backslash is an ordinary character,
-- unless the value would then end in the middle of the parameter.
local function read_quoted(header, start)
  local value, after = header:match('^"([^"]*)"%s*()', start)
  if not value or not header:find("^[^;]", after) then return value, after end
  local rest = header:sub(start + 1)
  local quote = rest:gsub("\\.", "__"):find('"', 1, true)
  if not quote then return nil end
  return rest:sub(1, quote - 1):gsub('\\([\\"])', "%1"),
    header:match("^%s*()", start + quote + 1)
end

-- Splits a header such as `form-data; name="a"` into its first word and its parameters.
local function read_parameters(header)
  local word, at = header:match "^([^;%s]*)%s*()"
  local parameters, count = {}, 0
  while not header:find("^;?$", at) do
    count = count + 1
    if count > PARAMETERS_MAX then
      reject("a header of the form has more than %d parameters", PARAMETERS_MAX)
    end
    local name, start = header:match("^;%s*(" .. TOKEN .. ")=()", at)
    if not name then reject 'a header of the form has a parameter that is not name="value"' end
    local value, after = read_quoted(header, start)
    if not value then
      value, after = header:match('^([^";%s]*)%s*()', start)
    end
    if parameters[name:lower()] then reject "a header of the form repeats a parameter" end
    parameters[name:lower()], at = value, after
  end
  return word:lower(), parameters
end

local function read_headers(head)
  local headers, count, at = {}, 0, 1
  while at <= #head do
    local name, value, after = head:match("^(" .. TOKEN .. "):([^\0\r\n]*)\r\n()", at)
    if not name then reject "a part of the form has a malformed header" end
    if headers[name:lower()] then reject "a part of the form repeats a header" end
    headers[name:lower()] = value:match("^.*%S", value:match "^%s*()") or ""
    count, at = count + 1, after
    if count > HEADERS_MAX then
      reject("a part of the form has more than %d headers", HEADERS_MAX)
    end
  end
  return headers
end

-- Clients escape only these characters in names (the HTML standard, "Multipart form data").
local ESCAPES = { ["%22"] = '"', ["%0D"] = "\r", ["%0A"] = "\n" }
local function unescape(name) return name and (name:gsub("%%%x%x", ESCAPES)) end

-- Some clients put a name that is not ASCII into `filename*` (RFC 8187).
local function filename_of(parameters)
  local extended = parameters["filename*"]
  local encoded = extended and extended:match "^[Uu][Tt][Ff]%-8'[^']*'(.*)"
  if encoded then return decode_percents(encoded) end
  if extended and not parameters.filename then reject "a filename* must begin with UTF-8''" end
  return unescape(parameters.filename)
end

local UNENCODED = { ["7bit"] = true, ["8bit"] = true, binary = true }

-- `text` ends with the line break that begins the next delimiter. In a part without content, that
-- may also be the empty line after the headers. Returns the part, and the size of its headers.
local function read_part(text)
  local head_end = text:find("\r\n\r\n", 1, true)
  if not head_end or head_end > HEAD_BYTES_MAX then
    reject("the headers of a part of the form must end within %d bytes", HEAD_BYTES_MAX)
  end
  local headers = read_headers(text:sub(1, head_end + 1))

  local disposition, parameters = read_parameters(headers["content-disposition"] or "")
  if disposition ~= "form-data" or not parameters.name then
    reject 'each part of the form needs the header Content-Disposition: form-data; name="..."'
  end
  if not UNENCODED[(headers["content-transfer-encoding"] or "binary"):lower()] then
    reject "a part of the form has a Content-Transfer-Encoding: send its bytes unencoded"
  end

  return {
    name = unescape(parameters.name),
    filename = filename_of(parameters),
    headers = headers,
    body = text:sub(head_end + 4, -3),
  },
    head_end
end

local function delimiter_of(content_type)
  local media_type, parameters = read_parameters(content_type)
  local size = #(parameters.boundary or "")
  if media_type ~= "multipart/form-data" or size == 0 or size > BOUNDARY_BYTES_MAX then
    reject(
      "the Content-Type must be multipart/form-data, with a boundary of at most %d bytes",
      BOUNDARY_BYTES_MAX
    )
  end
  return "\r\n--" .. parameters.boundary
end

local function read_multipart(request)
  local delimiter = delimiter_of(request.headers["content-type"] or "")
  local body, parts, heads_bytes = "\r\n" .. request.body, {}, 0
  local function next_delimiter(from)
    return body:find(delimiter, from, true) or reject "the form ends before its last boundary"
  end

  local at = next_delimiter(1)
  -- Otherwise a whole part would be skipped as the preamble.
  if body:find(delimiter:sub(3), 1, true) < at then
    reject "the first boundary of the form must begin the body, or follow CRLF"
  end

  while not body:find("^%-%-[ \t]*%f[\r\n\0]", at + #delimiter) do
    local start = body:match("^[ \t]*\r\n()", at + #delimiter)
    if not start then reject "a boundary of the form is not followed by a line break" end
    if #parts == FIELDS_MAX then reject("the form has more than %d parts", FIELDS_MAX) end

    at = next_delimiter(start)
    local part, head_bytes = read_part(body:sub(start, at + 1))
    parts[#parts + 1], heads_bytes = part, heads_bytes + head_bytes
    if heads_bytes > ALL_HEADS_BYTES_MAX then
      reject("the headers of the form's parts exceed %d bytes together", ALL_HEADS_BYTES_MAX)
    end
  end
  return parts
end

function M.parse_multipart(request)
  if type(request) ~= "table" or type(request.body) ~= "string" then
    error("http.parse_multipart: give the request, with its body as a string", 2)
  end
  return outcome(pcall(read_multipart, request))
end

return M
