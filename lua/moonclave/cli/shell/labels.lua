-- Parses labels: NAME=TEXT.
local fail = require "moonclave.base.errors".fail
local moonclave = require "moonclave"
local trim = require "moonclave.base.format".trim

local M = {}

local LABELS_MAX = 16
local BYTES_MAX = 127
local RESERVED = "^moonclave%."
local SEVERAL = '"%s" has several labels: separate them by commas in --label, and give them to '
  .. "`moonclave member label` as separate arguments"

-- Returns the name and the text of NAME=TEXT, or nil if the pair has another form. Raises an error
-- for the slips that would leave a node without its zone.
local function split(pair)
  local name, text = pair:match "^([^=]+)=(.*)$"
  name, text = trim(name or ""), trim(text or "")
  if not utf8.len(pair) then
    fail("usage", "a label is not UTF-8: set your terminal or your script to UTF-8")
  elseif text:find "[%s;,][%w_.-]+=" then
    fail("usage", SEVERAL, pair)
  elseif text ~= "" and name ~= "zone" and name:lower():gsub("[^%w_.-]", "") == "zone" then
    fail("usage", '"%s" does not set the zone: write the name as zone, in lower case', pair)
  end
  return name ~= "" and name or nil, text
end

-- Adds a label to a map. An empty text gives null.
local function add(labels, name, text)
  local value = text ~= "" and text or moonclave.null
  if labels[name] ~= nil and labels[name] ~= value then
    fail("usage", "the label %s is given twice, with different values: give one", name)
  end
  labels[name] = value
end

-- Returns the value "zone=a,rack=7" of a flag as a map, and an empty map for nil. NAME= gives
-- null, which removes the label.
function M.read(flag, text)
  local labels, count = moonclave.object {}, 0
  for pair in (text or ""):gmatch "[^,]+" do
    local name, value = split(pair)
    count = count + 1
    if not name or count > LABELS_MAX then
      fail(
        "usage",
        "%s %s: labels are NAME=TEXT, separated by commas, at most %d",
        flag,
        text,
        LABELS_MAX
      )
    end

    if #name > BYTES_MAX or #value > BYTES_MAX then
      fail("usage", "%s %s: a name or a text has at most %d bytes", flag, pair, BYTES_MAX)
    elseif name:find(RESERVED) then
      fail("usage", "%s %s: names that begin with moonclave. are reserved", flag, pair)
    end
    add(labels, name, value)
  end
  return labels
end

-- Returns a list of NAME=TEXT as a map. NAME= gives null, which removes the label.
function M.change(pairs_given)
  local labels = {}
  for _, pair in ipairs(pairs_given) do
    local name, value = split(pair)
    if not name then
      fail("usage", '"%s" is not NAME=TEXT, nor NAME= to remove a label', pair)
    end
    add(labels, name, value)
  end
  return labels
end

return M
