-- Compiles the time zone database of this machine into the Lua source of the module
-- moonclave.timezones.data. src/replicated/vm/bundle.c puts that source into the bundle of each app
-- that uses time zones, so all nodes, backups and replays have the rules of the machine that
-- deployed.
--
-- The database is in the folder that TZDIR names, or in /usr/share/zoneinfo. Its file tzdata.zi
-- lists the zones and their other names, and each zone is a TZif file (RFC 9636). The source
-- returns { version, zones }. `zones` maps a name to a zone (modules/timezones/rules.lua), or to
-- the name of one.
local rules = require "moonclave.timezones.rules"

local M = {}

local HEADER, HEADER_BYTES = ">c4 B xxxxxxxxxxxxxxx I4 I4 I4 I4 I4 I4", 44

local function fail(format, ...) error(format:format(...), 0) end

local function read(path)
  local file <close>, why = io.open(path, "rb")
  if not file then return nil, why end
  return file:read "a"
end

-- Returns the index of a type in the zone, and adds the type if it is new.
local function index_of(zone, offset, abbreviation, is_dst)
  for index, type in ipairs(zone.types) do
    if type[1] == offset and type[2] == abbreviation and type[3] == is_dst then return index end
  end
  if #zone.types == rules.TYPES_MAX then fail "it has too many local time types" end
  table.insert(zone.types, { offset, abbreviation, is_dst })
  return #zone.types
end

-- ---- the footer: a TZ string of POSIX, such as CET-1CEST,M3.5.0,M10.5.0/3 ----

local function seconds_of(text)
  local sign, hours, minutes, seconds = text:match "^([+-]?)(%d+):?(%d*):?(%d*)$"
  if not sign then fail("its footer has the invalid time %q", text) end
  local total = tonumber(hours) * 3600
    + (tonumber(minutes) or 0) * 60
    + (tonumber(seconds) or 0)
  return sign == "-" and -total or total
end

-- Reads an abbreviation and its offset, if it has one. Returns both, and the rest of the text.
local function read_type(text)
  local abbreviation, rest = text:match "^<(.-)>(.*)"
  if not abbreviation then
    abbreviation, rest = text:match "^(%a*)(.*)"
  end
  local west, after = rest:match "^([%d:+-]*)(.*)"
  return abbreviation, west ~= "" and -seconds_of(west) or nil, after
end

-- Converts a rule such as M3.5.0/3 to a transition of `yearly`. The rule's time of day is in the
-- offset that applies before it.
local function read_rule(text, index, offset_before)
  local date, time = text:match "^([^/]*)/?(.*)"
  local seconds = (time == "" and 7200 or seconds_of(time)) - offset_before
  local month, week, weekday = date:match "^M(%d+)%.([1-5])%.([0-6])$"
  if week == "5" then return { index, tonumber(month) + 1, -6, seconds, tonumber(weekday) } end
  if week then
    return { index, tonumber(month), tonumber(week) * 7 - 6, seconds, tonumber(weekday) }
  end
  local julian, day = date:match "^(J?)(%d+)$"
  day = tonumber(day) or fail("its footer has the invalid date %q", date)
  if julian == "" then return { index, 1, day + 1, seconds } end
  -- The days of the form Jn never include 29 February.
  return day < 60 and { index, 1, day, seconds } or { index, 3, day - 59, seconds }
end

local function read_footer(zone, footer)
  local standard, offset, rest = read_type(footer)
  if rest == "" then return nil end
  local daylight, daylight_offset, dates = read_type(rest)
  local first, last = dates:match "^,([^,]+),([^,]+)$"
  if not offset or not first then fail("its footer %q is invalid", footer) end
  daylight_offset = daylight_offset or offset + 3600
  return {
    read_rule(first, index_of(zone, daylight_offset, daylight, true), offset),
    read_rule(last, index_of(zone, offset, standard, false), daylight_offset),
  }
end

-- ---- TZif ----

-- Returns the times of the transitions, the number of the type of each, the types by their numbers,
-- and the footer.
local function read_tzif(bytes)
  local magic, version, utc, standard, leaps, count, types, letters = HEADER:unpack(bytes)
  if magic ~= "TZif" or version == 0 then fail "it is not a TZif file of version 2 or later" end
  -- The first block has times of 32 bits, for older readers.
  local at = 1 + HEADER_BYTES + count * 5 + types * 6 + letters + leaps * 8 + standard + utc
  utc, standard, leaps, count, types, letters, at = select(3, HEADER:unpack(bytes, at))
  if leaps > 0 then fail "it counts leap seconds" end
  local times = { string.unpack(">" .. ("i8"):rep(count), bytes, at) }
  at = table.remove(times)
  local numbers, found = { bytes:byte(at, at + count - 1) }, {}
  local letters_at = at + count + types * 6
  for number = 0, types - 1 do
    local offset, is_dst, first = string.unpack(">i4 B B", bytes, at + count + number * 6)
    found[number] = { offset, string.unpack("z", bytes, letters_at + first), is_dst == 1 }
  end
  local footer = bytes:match("^\n(.*)\n$", letters_at + letters + standard + utc)
  return times, numbers, found, footer or fail "it has no footer"
end

-- Returns the number of transitions that remain without the last ones, which the yearly rules also
-- produce. Many systems list these until 2037, and they would double the size of the source.
local function count_needed(yearly, times, indexes)
  local count = #times
  while yearly and count > 1 do
    local time, position = rules.next_yearly(yearly, times[count - 1])
    local is_yearly = time == times[count] and yearly[position][1] == indexes[count]
    local changes_nothing = time > times[count] and indexes[count] == indexes[count - 1]
    if not is_yearly and not changes_nothing then break end
    count = count - 1
  end
  return count
end

local function list_source(list)
  local items = {}
  for i, item in ipairs(list) do
    items[i] = type(item) == "table" and list_source(item) or ("%q"):format(item)
  end
  return "{" .. table.concat(items, ",") .. "}"
end

-- Returns the source of the zone in a TZif file.
local function zone_source(bytes)
  local times, numbers, types, footer = read_tzif(bytes)
  local zone, first = { types = {} }, 0
  while times[1] and times[1] < rules.EPOCH_S do
    table.remove(times, 1)
    first = table.remove(numbers, 1)
  end

  local known, indexes = { [first] = index_of(zone, table.unpack(types[first])) }, {}
  for i, number in ipairs(numbers) do
    known[number] = known[number] or index_of(zone, table.unpack(types[number]))
    indexes[i] = known[number]
  end

  local yearly, records = read_footer(zone, footer), {}
  for i = 1, count_needed(yearly, times, indexes) do
    if times[i] >= rules.END_S then fail "it has a transition after the year 3000" end
    records[i] = rules.record(times[i], indexes[i])
  end

  return ("{types=%s,transitions=%q,yearly=%s}"):format(
    list_source(zone.types),
    table.concat(records),
    yearly and list_source(yearly)
  )
end

-- ---- the database ----

local function system_folder()
  local folder = os.getenv "TZDIR" or ""
  return folder ~= "" and folder or "/usr/share/zoneinfo"
end

local function version_of(index) return index:match "^# version (%S+)" or "unknown" end

local function database_source(folder)
  local index, why = read(folder .. "/tzdata.zi")
  if not index then fail("%s", why or folder .. "/tzdata.zi cannot be read") end

  local sources, links, lines = {}, {}, {}
  -- Some systems put old names into a separate package, so a zone's file may be absent.
  for name in index:gmatch "\nZ (%S+)" do
    local bytes = read(folder .. "/" .. name)
    local fine, source = pcall(zone_source, bytes)
    if bytes and not fine then fail("%s/%s cannot be used: %s", folder, name, source) end
    sources[name] = bytes and source
  end
  if not next(sources) then fail("%s has no zones", folder) end

  for target, name in index:gmatch "\nL (%S+) (%S+)" do
    links[name] = target
  end

  for name, source in pairs(sources) do
    lines[#lines + 1] = ("[%q]=%s,\n"):format(name, source)
  end
  for name, target in pairs(links) do
    target = links[target] or target
    lines[#lines + 1] = sources[target] and ("[%q]=%q,\n"):format(name, target)
  end
  table.sort(lines)
  return ("return {version=%q,zones={\n%s}}\n"):format(version_of(index), table.concat(lines))
end

---Returns the source of the module. If the database is missing or damaged, the source raises an
---error that says so, and an app with that source does not load.
---@param folder? string  default: TZDIR, or /usr/share/zoneinfo
---@return string
function M.source(folder)
  local fine, source = pcall(database_source, folder or system_folder())
  if fine then return source end
  return ("error(%q, 0)\n"):format(
    "time zones need the tzdata of the machine that reads the app's folder: "
      .. source
      .. ". Install the package tzdata there, or set TZDIR to a folder with zones and tzdata.zi"
  )
end

---Returns the release of this machine's database, and a text that changes with its rules. Returns
---nil if there is no database.
function M.release()
  local index = read(system_folder() .. "/tzdata.zi")
  return index and version_of(index), index
end

---Returns the source of one of this machine's zones, or nil if it is missing or damaged.
function M.zone(name)
  local fine, source = pcall(zone_source, (read(system_folder() .. "/" .. name)))
  return fine and source or nil
end

---Splits the result of M.source without running it. Returns { version, sources, links }, where
---`sources` maps names to the sources of zones, and `links` maps names to other names. Returns nil
---for any other text.
function M.split(source)
  local parts = { version = source:match '^return {version="(.-)"', sources = {}, links = {} }
  -- Without parentheses and colons, the source of a zone can define no function and call no method.
  for name, value in source:gmatch '\n%["([%w/_+-]+)"%]=([^\n():]*),%f[\n]' do
    parts.links[name] = value:match '^"(.*)"$'
    if not parts.links[name] then parts.sources[name] = value end
  end
  return parts.version and parts
end

---Returns the zone (modules/timezones/rules.lua) for a source from M.zone or M.split.
function M.evaluate(source) return assert(load("return " .. source, "=zone", "t", {}))() end

---The entry point for src/replicated/vm/bundle.c.
function M.main() return 0, M.source() end

return M
