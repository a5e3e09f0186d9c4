-- A trim describes the parts to leave out of a seed's run. This module converts a trim between a
-- table, a string for the command line, and options of the simulator.
--
--   nodes=3 clients=1 us=350000 kinds=pause,stop disabled=drops,late faults=3,9 asks=1-100,104
--
--   nodes          the size of the cluster
--   clients        the number of clients
--   us             the duration of the phase with faults, in virtual microseconds
--   kinds          the kinds of faults to leave out
--   disabled       the disturbances to leave out
--   faults, asks   the numbers of the only faults and requests to keep
--   events         runs only the test of the membership policy, and keeps only these of its events
--
-- `all` and `none` may replace a list.
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local names = require "moonclave.base.names"

local M = {}

---@class moonclave.sim.trim
---@field nodes? integer
---@field clients? integer
---@field us? integer
---@field kinds? table<string, true>   left out
---@field disabled? table<string, true>
---@field faults? integer[]            ascending: only these; nil: all
---@field asks? integer[]
---@field events? integer[]

M.fault_names, M.disturbance_names = core.faults(), core.disturbances()

local function mask(set, list)
  local bits = 0
  for i, name in ipairs(list) do
    if set and set[name] then bits = bits | 1 << (i - 1) end
  end
  return bits
end

---Sets the options of simcore.
---@param trim moonclave.sim.trim
---@param options table
function M.apply(trim, options)
  options.nodes = trim.nodes or options.nodes
  options.clients = trim.clients or options.clients
  options.duration_us = trim.us or options.duration_us
  options.kinds = mask(trim.kinds, M.fault_names)
  options.disabled = mask(trim.disabled, M.disturbance_names)
  options.faults, options.only_faults = trim.faults, trim.faults ~= nil
  options.asks, options.only_asks = trim.asks, trim.asks ~= nil
end

-- ---- as text ----

local function numbers_text(list)
  local parts, i = {}, 1
  while i <= #list do
    local last = i
    while list[last + 1] == list[last] + 1 do
      last = last + 1
    end
    parts[#parts + 1] = last > i and list[i] .. "-" .. list[last] or tostring(list[i])
    i = last + 1
  end
  return #parts > 0 and table.concat(parts, ",") or "none"
end

local function set_text(set, list)
  local parts = {}
  for _, name in ipairs(list) do
    if set[name] then parts[#parts + 1] = name end
  end
  if #parts == #list then return "all" end
  return table.concat(parts, ",")
end

---@param trim moonclave.sim.trim
---@return string  empty if nothing is left out
function M.text(trim)
  local parts = {}
  if trim.nodes then parts[#parts + 1] = "nodes=" .. trim.nodes end
  if trim.clients then parts[#parts + 1] = "clients=" .. trim.clients end
  if trim.us then parts[#parts + 1] = "us=" .. trim.us end
  if trim.kinds and next(trim.kinds) then
    parts[#parts + 1] = "kinds=" .. set_text(trim.kinds, M.fault_names)
  end
  if trim.disabled and next(trim.disabled) then
    parts[#parts + 1] = "disabled=" .. set_text(trim.disabled, M.disturbance_names)
  end
  if trim.faults then parts[#parts + 1] = "faults=" .. numbers_text(trim.faults) end
  if trim.asks then parts[#parts + 1] = "asks=" .. numbers_text(trim.asks) end
  if trim.events then parts[#parts + 1] = "events=" .. numbers_text(trim.events) end
  return table.concat(parts, " ")
end

local function parse_integer(text, min, max, field)
  local value = math.tointeger(tonumber(text:match "^%d+$"))
  if not value or value < min or value > max then
    error(("%s=%s: a whole number from %d to %d"):format(field, text, min, max), 0)
  end
  return value
end

local NUMBERS_MAX = 10000000

local function parse_numbers(text, field)
  local list, last = {}, 0
  if text == "none" then return list end
  for part in (text .. ","):gmatch "([^,]*)," do
    local first, final = part:match "^(%d+)%-?(%d*)$"
    if not first then
      error(("%s=%s: numbers and ranges, like 3,7-9, or none"):format(field, text), 0)
    end

    first = parse_integer(first, 1, NUMBERS_MAX, field)
    final = final ~= "" and parse_integer(final, 1, NUMBERS_MAX, field) or first
    if first <= last or final < first then
      error(("%s=%s: the numbers must ascend"):format(field, text), 0)
    end

    for number = first, final do
      list[#list + 1] = number
    end
    last = final
  end
  return list
end

local function parse_set(text, known, field)
  local set = {}
  local is_known = collections.set(known)
  if text == "all" then return is_known end
  for name in text:gmatch "[^,%s]+" do
    if not is_known[name] then
      error(("%s: there is no %s%s"):format(field, name, names.hint(name, known)), 0)
    end
    set[name] = true
  end
  return set
end

local parsers = {
  nodes = function(text) return parse_integer(text, 1, 7, "nodes") end,
  clients = function(text) return parse_integer(text, 1, 28, "clients") end,
  us = function(text) return parse_integer(text, 1, 1 << 50, "us") end,
  kinds = function(text) return parse_set(text, M.fault_names, "kinds") end,
  disabled = function(text) return parse_set(text, M.disturbance_names, "disabled") end,
  faults = parse_numbers,
  asks = parse_numbers,
  events = parse_numbers,
}

---Parses a trim. Raises if the text is not valid.
---@param text string
---@return moonclave.sim.trim
function M.parse(text)
  local trim = {}
  for part in text:gmatch "%S+" do
    local field, value = part:match "^(%w+)=(.+)$"
    if not parsers[field] then
      error(
        ("there is no %s in a replay%s"):format(
          part,
          names.hint(field or part, names.of(parsers))
        ),
        0
      )
    end
    trim[field] = parsers[field](value, field)
  end
  return trim
end

---Returns the kinds of faults that `--faults LIST` leaves out. "crash,partition" leaves out all
---other kinds, and "-stop" leaves out only `stop`.
---@param list string
---@return table<string, true>
function M.kinds_left_out(list)
  local chosen, left_out, positive = {}, {}, false
  local known = collections.set(M.fault_names)
  for word in list:gmatch "[^,%s]+" do
    local minus, name = word:match "^(%-?)(.*)$"
    name = name:gsub("-", "_")
    if name ~= "all" and name ~= "none" and not known[name] then
      error(("there is no fault %s%s"):format(name, names.hint(name, M.fault_names)), 0)
    end

    if minus == "-" then
      left_out[name] = true
    else
      positive = true
      if known[name] then chosen[name] = true end
      if name == "all" then chosen = known end
    end
  end

  for _, name in ipairs(M.fault_names) do
    if positive and not chosen[name] then left_out[name] = true end
  end
  left_out.all, left_out.none = nil, nil
  return left_out
end

return M
