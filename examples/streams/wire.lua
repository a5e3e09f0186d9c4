-- The formats of the protocol: numbers and times in headers, JSON messages, cursors and events.
local base64 = require "moonclave.base64"
local json = require "moonclave.json"

local wire = {}
local JSON = "application/json"
local CURSOR_EPOCH_S, CURSOR_STEP_S = 1728432000, 20

function wire.invalid(message) error { code = "bad_request", message = message } end

-- Returns a header as an integer from 0 to `max`, or nil if it is absent.
function wire.integer(headers, name, max)
  local text = headers[name]
  if not text then return nil end
  local number = (text == "0" or text:find "^[1-9]%d*$") and tonumber(text)
  return number and number <= (max or (1 << 53) - 1) and number
    or wire.invalid(name .. " is not a valid number")
end

-- Converts a time of RFC 3339 to milliseconds since 1970.
function wire.time_ms(text)
  local pattern = "^((%d%d%d%d)-(%d%d)-(%d%d)T(%d%d):(%d%d):(%d%d))(%.?%d*)([+-])(%d%d):(%d%d)$"
  local whole, year, month, day, hour, min, sec, fraction, sign, hours, minutes =
    text:upper():gsub("Z$", "+00:00"):match(pattern)
  local time = whole
    and os.time { year = year, month = month, day = day, hour = hour, min = min, sec = sec }
  if not time or os.date("!%FT%T", time) ~= whole or fraction:find "^%d" then
    wire.invalid "the time is not valid"
  end
  local zone_s = (sign .. 60) * (hours * 60 + minutes)
  return (time - zone_s) * 1000 + math.floor(("0" .. fraction) * 1000)
end

function wire.media(content_type) return content_type:lower():match "^[^;%s]*" end

-- Returns the bytes to store. JSON is stored with one message on each line, and an array is a batch
-- of messages. The text is split rather than encoded again, so that numbers keep all their digits.
function wire.data(body, media)
  if media ~= JSON or body == "" then return body end
  local ok, _, problem = pcall(json.decode_plain, body)
  if not ok or problem then wire.invalid "the body is not valid JSON" end
  body = body:gsub("[\r\n]", " ")
  local batch, depth, in_string = body:match "^%s*%[(.*)%]", 0, false
  if not batch then return body .. "\n" end
  local lines = batch:gsub('\\?[][{},"\\]', function(token)
    if token == '"' then in_string = not in_string end
    if in_string then return end
    depth = depth + (token:find "[[{]" and 1 or token:find "[]}]" and -1 or 0)
    return token == "," and depth == 0 and "\n"
  end)
  return lines:find "%S" and lines .. "\n" or ""
end

-- Returns a page's part of a body. In a body of several pages, `place` says whether the page
-- `follows` another, and whether the body `continues` after it.
function wire.body(page, place)
  if page.config.media ~= JSON then return page.data end
  place = place or {}
  local messages = page.data:sub(1, -2):gsub("\n", ",")
  return (place.follows and "," or "[") .. messages .. (place.continues and "" or "]")
end

-- A cursor gives each live read a new URL, so that a cache cannot repeat an old response.
function wire.cursor(previous)
  local current = (os.time() - CURSOR_EPOCH_S) // CURSOR_STEP_S
  return tostring(previous and previous >= current and previous + math.random(180) or current)
end

function wire.is_binary(page)
  return page.config.media ~= JSON and not page.config.media:find "^text/"
end

-- The conformance suite allows no space after "data:", unless the line itself begins with one.
local function event(name, text)
  local lines = ("\n" .. text):gsub("\r\n?", "\n"):gsub("\n( ?)", "\ndata:%1%1")
  return "event: " .. name .. lines .. "\n\n"
end

function wire.events(page, cursor)
  local data = wire.is_binary(page) and base64.encode(page.data) or wire.body(page)
  local control = json.encode {
    streamNextOffset = page.offset,
    streamCursor = not page.closed and wire.cursor(cursor) or nil,
    upToDate = page.at_end or nil,
    streamClosed = page.closed or nil,
  }
  return (page.data ~= "" and event("data", data) or "") .. event("control", control)
end

return wire
