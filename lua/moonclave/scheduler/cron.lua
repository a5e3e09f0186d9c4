-- Cron lines in UTC: [second] minute hour day month weekday. A field is a list of `*`, `5`, `1-5`
-- or `*/15`. If neither `day` nor `weekday` begins with `*`, a date must match one of the two.
-- Otherwise it must match both.
local FIELDS = {
  { "second", 0, 59 },
  { "minute", 0, 59 },
  { "hour", 0, 23 },
  { "day", 1, 31 },
  { "month", 1, 12 },
  { "weekday", 0, 7 },
}
local MONTH_DAYS = { 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31 }
local DAY = 86400

local function refuse(text, ...) error { code = "bad_request", message = text:format(...) } end

-- Returns the values that a field allows, as the bits of an integer.
local function allowed(text, name, min, max)
  local bits = 0
  for part in (text .. ","):gmatch "(.-)," do
    local span, step = part:match "^(.+)/([1-9]%d?)$"
    span = (span or part)
      :gsub("^%*$", min .. "-" .. max)
      :gsub("^%d+$", step and "%0-" .. max or "%0-%0")
    local first, last = span:match "^(%d%d?)%-(%d%d?)$"
    first, last = tonumber(first or -1), tonumber(last or -1)
    if first < min or last > max or first > last then
      refuse("%q is not a valid %s: use numbers from %d to %d", part, name, min, max)
    end
    for value = first, last, tonumber(step or 1) do
      bits = bits | 1 << value
    end
  end
  return bits
end

local function parse(line)
  if line:find "TZ=" then refuse "a cron line has no time zone: write its times in UTC" end
  local words, cron = {}, {}
  for word in line:gmatch "%S+" do
    words[#words + 1] = word
  end
  if #words == 5 then table.insert(words, 1, "0") end
  if #words ~= 6 then refuse "a cron line has five fields, or six with the second first" end
  for i, field in ipairs(FIELDS) do
    cron[field[1]] = allowed(words[i], table.unpack(field))
  end
  cron.weekday = cron.weekday | cron.weekday >> 7 -- 0 and 7 are Sunday
  cron.either = not words[4]:find "^%*" and not words[6]:find "^%*"
  return cron
end

local function has(bits, value) return bits >> value & 1 == 1 end

-- Returns the first matching second of a day, not before `second`.
local function time_of_day(cron, second)
  while second < DAY do
    local unit = not has(cron.hour, second // 3600) and 3600
      or not has(cron.minute, second // 60 % 60) and 60
      or 1
    if unit == 1 and has(cron.second, second % 60) then return second end
    second = second - second % unit + unit
  end
end

local function leap_years_until(year) return year // 4 - year // 100 + year // 400 end

-- Returns the first time after `time_ms` that the line names. Both are milliseconds since 1970.
return function(line, time_ms)
  local cron, start = parse(line), time_ms // 1000 + 1
  local today = start // DAY
  for year = 1970 + today // 366, 2010 + today // 365 do
    -- The loop covers 40 years, within which each date falls on each weekday.
    -- `before` is the day before the first of the month, counted from 1970.
    local before = (year - 1970) * 365 + leap_years_until(year - 1) - leap_years_until(1969) - 1
    for month, days in ipairs(MONTH_DAYS) do
      local length = month == 2 and days + leap_years_until(year) - leap_years_until(year - 1)
        or days
      for day = math.max(before + 1, today), has(cron.month, month) and before + length or -1 do
        local by_date, by_weekday =
          has(cron.day, day - before), has(cron.weekday, (day + 4) % 7)
        local fits = by_date and by_weekday or cron.either and (by_date or by_weekday)
        local second = fits and time_of_day(cron, math.max(start - day * DAY, 0))
        if second then return (day * DAY + second) * 1000 end
      end
      before = before + length
    end
  end
  refuse("%q names a date that does not exist", line)
end
