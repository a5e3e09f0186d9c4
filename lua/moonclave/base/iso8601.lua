-- Parses and formats the times that people give to the command line and the test kit.
local dates = require "moonclave.dates"

local M = {}

-- Reads a time of ISO 8601, which is in UTC unless it has an offset. Returns milliseconds since
-- 1970, or nil. The second result is true if the text names its zone.
function M.parse(text)
  local year, month, day, hour, min, rest =
    text:match "^(%d%d%d%d)%-?(%d%d)%-?(%d%d)[T ](%d%d):?(%d%d)(.*)$"
  if not year then return nil end

  local sec, fraction, zone = rest:match "^:?(%d?%d?)(%.?%d*) ?(.*)$"
  local sign, hours, minutes = (
    (zone == "" or zone == "Z" or zone == "UTC") and "+0000" or zone
  ):match "^([+-])([01]%d):?([0-5]%d)$"
  if not sign or #sec == 1 or fraction ~= "" and (#sec < 2 or not fraction:find "^%.%d") then
    return nil
  end

  local date = {
    year = tonumber(year),
    month = tonumber(month),
    day = tonumber(day),
    hour = tonumber(hour),
    min = tonumber(min),
    sec = tonumber(sec) or 0,
  }
  local is_valid, seconds = pcall(dates.time, date)
  if
    not is_valid or dates.date("%Y%m%d%H%M", seconds) ~= year .. month .. day .. hour .. min
  then
    return nil
  end

  local offset = tonumber(sign .. hours) * 3600 + tonumber(sign .. minutes) * 60
  return (seconds - offset) * 1000 + tonumber((fraction .. "0000"):sub(2, 4)), zone ~= ""
end

-- Formats milliseconds since 1970 as "2031-01-31T09:00:00.000Z".
function M.format(ms)
  return os.date("!%Y-%m-%dT%H:%M:%S", ms // 1000) .. (".%03dZ"):format(ms % 1000)
end

return M
