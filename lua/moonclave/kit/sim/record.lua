-- Encodes a simulated run as compact JSON, for page.lua.
--
--   {"version":1, "nodes":n, "dropped":d, "time":t, "step":s,
--    "kinds":[[name, format], ...], "types":[...], "strings":[...],
--    "rows":[[dt, ds, kind, ...], ...]}
--
-- A row is a moment of the run (src/tools/sim/moment.h). It holds the time and the steps since the
-- previous row, the index of its kind in `kinds`, and the values that the kind's format lists
-- (src/tools/bindings/sim/moments.c). `time` and `step` give the start of the first row. A string
-- is stored as its index in `strings`. The value -1 means no node, or no string.
--
-- Only the last moments of a long run are kept: between half of ROWS_MAX and all of it. They are
-- preceded by rows that give the state at that time.
local bodies = require "moonclave.kit.sim.body"
local core = require "moonclave.simcore"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"

local M = {}

local ROWS_MAX = 200000
local NODES, STATE_FIELDS = 7, 12 -- of src/tools/sim/moment.h

local kinds, types = core.moments()
local kind_of = {} -- the kinds' numbers by name
-- For each kind: the columns of a row that hold strings, nodes, and a body.
local texts_of, nodes_of, body_of = {}, {}, {}
for i, kind in ipairs(kinds) do
  local texts, nodes, at = {}, {}, 3
  for letter in kind[2]:gmatch "." do
    at = at + (letter == "R" and 5 or letter == "M" and 2 or 1)
    if letter:find "[tyM]" then texts[#texts + 1] = at end
    if letter:find "[np]" then nodes[#nodes + 1] = at end
    if letter == "y" then body_of[i - 1] = at end
  end
  kind_of[kind[1]], texts_of[i - 1], nodes_of[i - 1] = i - 1, texts, nodes
end

local record = {}
record.__index = record

-- The record keeps two halves, each a list of rows. The first `preface` rows of a half describe the
-- state at its beginning.
local function new_half(time, step) return { time = time, step = step, preface = 0 } end

-- Returns an empty record, whose method `moment` takes the moments of a run.
function M.new(rows_max)
  rows_max = rows_max or ROWS_MAX
  if rows_max < 2 or rows_max > ROWS_MAX then
    error(("record_rows: 2 to %d"):format(ROWS_MAX), 0)
  end

  local nodes = {}
  for node = 0, NODES - 1 do
    nodes[node] = { state = {}, faults = {}, order = {} }
  end

  return setmetatable({
    half_max = rows_max // 2,
    newer = new_half(0, 0),
    dropped = 0,
    time = 0,
    step = 0,
    strings = {},
    positions = { [""] = -1 },
    nodes = nodes,
    node_count = 0,
  }, record)
end

-- Returns JSON that is safe inside a script element. The strings in `value` must be valid UTF-8.
function M.json(value)
  local function escape(char) return ("\\u%04x"):format(utf8.codepoint(char)) end
  -- The second pattern matches U+2028 and U+2029, which end lines in scripts.
  return (printer.json(value):gsub("[<>&']", escape):gsub("\xe2\x80[\xa8\xa9]", escape))
end

function record:intern(text)
  local position = self.positions[text]
  if not position then
    position = #self.strings
    self.positions[text], self.strings[position + 1] = position, M.json(format.utf8(text))
  end
  return position
end

-- ---- the rows that are repeated at the beginning of each half ----

local remember = {
  [kind_of.phase] = function(self, row) self.phase = row end,
  [kind_of.cut] = function(self, row) self.cut = row end,
  [kind_of.state] = function(self, row)
    local node = self.nodes[row[4]]
    for i = 5, #row, 2 do
      node.state[row[i]] = row[i + 1]
    end
  end,
}

-- Stores the row of each of a node's faults under its description, or false once the fault has
-- ended. `order` lists the descriptions in order of arrival.
local function remember_fault(self, row)
  local node, text = self.nodes[row[4]], row[3] == kind_of.impaired and row[6] or row[5]
  if node.faults[text] == nil then node.order[#node.order + 1] = text end
  node.faults[text] = row[7] == 0 and row
end
remember[kind_of.impaired], remember[kind_of.recovered] = remember_fault, remember_fault

function record:turn_over()
  self.dropped = self.dropped + (self.older and #self.older - self.older.preface or 0)
  self.older, self.newer = self.newer, new_half(self.time, self.step)

  local half = self.newer
  local function restate(row)
    if not row then return end
    row[1], row[2] = 0, 0
    half[#half + 1] = table.concat(row, ",")
  end

  restate(self.phase)
  for number = 0, NODES - 1 do
    local node, row = self.nodes[number], { 0, 0, kind_of.state, number }
    for field = 0, STATE_FIELDS - 1 do
      local value = node.state[field] or 0
      if value ~= 0 then
        row[#row + 1], row[#row + 2] = field, value
      end
    end
    if row[5] then restate(row) end

    for _, text in ipairs(node.order) do
      restate(node.faults[text])
    end
  end

  restate(self.cut)
  half.preface = #half
end

function record:moment(time, step, kind, ...)
  if #self.newer - self.newer.preface >= self.half_max then self:turn_over() end
  local half, row = self.newer, { time - self.time, step - self.step, kind, ... }
  for _, at in ipairs(nodes_of[kind]) do
    self.node_count = math.max(self.node_count, row[at] + 1)
  end
  if body_of[kind] then row[body_of[kind]] = bodies.text(row[body_of[kind]]) end
  for _, at in ipairs(texts_of[kind]) do
    -- Most messages have a number in this column.
    if type(row[at]) == "string" then row[at] = self:intern(row[at]) end
  end
  half[#half + 1] = table.concat(row, ",")
  self.time, self.step = time, step
  if remember[kind] then remember[kind](self, row) end
end

-- Returns the JSON. Without `ids`, the nodes are named n1, n2 ...
function record:text(nodes, ids)
  local first, rows, heads = self.older or self.newer, self.newer, {}
  if self.older then rows = table.move(rows, rows.preface + 1, #rows, #first + 1, first) end
  for i, kind in ipairs(kinds) do
    heads[i] = ('["%s","%s"]'):format(kind[1], kind[2])
  end

  return ('{"version":1,"nodes":%d,%s"dropped":%d,"time":%d,"step":%d'):format(
    nodes,
    ids and ('"ids":["%s"],'):format(table.concat(ids, '","')) or "",
    self.dropped,
    first.time,
    first.step
  ) .. ',\n"kinds":[' .. table.concat(heads, ",") .. '],\n"types":["forwarded","' .. table.concat(
    types,
    '","'
  ) .. '"],\n"strings":[' .. table.concat(self.strings, ",") .. '],\n"rows":[\n[' .. table.concat(
    rows,
    "],\n["
  ) .. "]\n]}\n"
end

-- Runs the simulator. If options.record is set, the result includes the record, which keeps at most
-- options.record_rows moments.
function M.run(given, options)
  if not options.record then return core.run(given) end
  local made = M.new(options.record_rows)
  function given.moment(...) made:moment(...) end
  local result = core.run(given)
  result.record = made:text(math.max(result.nodes, made.node_count)) -- spares may have joined
  return result
end

return M
