-- The screen of `moonclave top`: draws the cluster, and reads keys. Each frame is written in one
-- piece, to avoid flicker.
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local tty = require "moonclave.tty"
local view = require "moonclave.cli.shell.view"

local KEYS = " arrows choose   t transfer   p promote   d demote   a add   x remove   q quit"
local KEYS_SHORT = " q quit  t transfer  p promote  d demote  a add  x remove"
local BAR_MIN, BAR_MAX = 8, 127
local ENTRIES_MIN = 100 -- a whole bar stands for at least this many entries
local EVENT_ROWS = 5 -- the rows that the app's section leaves for the events
local ESCAPE_S = 0.03 -- how long to wait for the rest of a key that sends several bytes

local screen = {}
screen.__index = screen

-- Switches the terminal to a full screen. Returns nil if standard input and output are not a
-- terminal.
function screen.open()
  if not tty.raw(true) then return nil end
  io.stdout:setvbuf("full", 1 << 16) -- A frame that is written line by line flickers.
  io.stdout:write "\27[?1049h\27[?25l"
  return setmetatable({ typed = "", colours = (os.getenv "NO_COLOR" or "") == "" }, screen)
end

screen.__close = function()
  io.stdout:write "\27[0m\27[?25h\27[?1049l":flush()
  tty.raw(false)
end

-- Returns the bytes of the next key. Returns nil if no key is pressed in time, or nil and "resized"
-- or "ended".
function screen:key(seconds)
  if self.typed == "" then
    local typed, why = tty.keys(seconds)
    if not typed then return nil, why == "interrupted" and "ended" or why end
    if typed:find "\27[%[O]?$" then typed = typed .. (tty.keys(ESCAPE_S) or "") end
    self.typed = typed
  end
  local key = self.typed:match "^\27[%[O][%d;]*[@-~]" or self.typed:sub(1, 1)
  self.typed = self.typed:sub(#key + 1)
  return key
end

-- ---- compact numbers ----

local function amount(value)
  if value < 10 and value % 1 ~= 0 then return ("%.1f"):format(value) end
  if value < 100000 then return ("%.0f"):format(value) end
  return value < 1e7 and ("%.0fk"):format(value / 1e3) or ("%.0fM"):format(value / 1e6)
end

-- Formats a size in at most seven characters, for which format.bytes is too precise.
local function bytes(value)
  local units, unit = { "B", "kB", "MB", "GB", "TB" }, 1
  while value >= 1000 and unit < #units do
    value, unit = value / 1000, unit + 1
  end
  return (unit > 1 and value < 10 and "%.1f %s" or "%.0f %s"):format(value, units[unit])
end

-- ---- drawing ----

-- Adds a row, cut at the edge of the screen. `style` holds SGR parameters. Everything but printable
-- ASCII is shown as `?`, so that each byte takes one column.
local function line(self, style, text, ...)
  if #self.lines >= self.limit then return end
  text = text:format(...):sub(1, self.columns):gsub("[^ -~]", "?")
  if style:find "^3" and not self.colours then style = "0" end
  self.lines[#self.lines + 1] = ("\27[%sm%s\27[0m\27[K"):format(style, text)
end

local function draw_head(self, top)
  local commit, rate, latency = 0, 0, nil
  for _, node in ipairs(top.nodes) do
    if node.status then
      commit, rate = math.max(commit, node.status.commit_index), math.max(rate, node.commits)
      if node.id == top.leader then latency = view.latency(node.status) end
    end
  end

  line(
    self,
    "1",
    "cluster %s   %s   term %d   %s seen",
    top.id or "",
    top.leader and "leader " .. top.leader or "NO LEADER",
    top.term or 0,
    format.plural(top.elections, "election")
  )
  line(self, "0", "commit %d   %s commits/s   latency %s", commit, amount(rate), latency or "-")
  line(self, "0", "")
end

-- Draws a node's log as a bar: # committed, + not yet committed, . missing. The bar ends where the
-- longest log ends.
local function bar(status, width, last, window)
  local cells = {}
  for i = 1, width do -- a cell stands for the last of its entries
    local index = math.max(last - (window - window * i // width), 0)
    cells[i] = index <= status.commit_index and "#" or index <= status.last_index and "+" or "."
  end
  return table.concat(cells)
end

local function draw_node(self, top, node, chosen, width, last, window)
  local status, member, pointer = node.status, node.member, chosen and ">" or " "
  if not status then
    return line(
      self,
      chosen and "7" or "31",
      "%s %-10.10s %-8.8s does not respond  %s",
      pointer,
      node.id,
      member.role,
      member.address
    )
  end

  line(
    self,
    chosen and "7" or node.id == top.leader and "32" or "0",
    "%s %-10.10s %-16s %5d %8d %s %5s %7s %5.1f ms",
    pointer,
    node.id,
    ("%.8s %.8s"):format(member.role, status.role),
    status.term,
    status.last_index,
    bar(status, width, last, window),
    member.lag and amount(member.lag) or "-",
    bytes(node.disk),
    node.seconds * 1e3
  )
end

local function draw_nodes(self, top)
  local last, lowest = 0, math.maxinteger
  for _, node in ipairs(top.nodes) do
    local status = node.status
    if status then
      last, lowest = math.max(last, status.last_index), math.min(lowest, status.commit_index)
    end
  end
  local window = math.max((last - lowest) * 5 // 4, ENTRIES_MIN)
  local space = math.max(self.columns - 68, BAR_MIN)

  line(
    self,
    "4",
    "  %-10s %-16s %5s %8s %s %5s %7s %8s",
    "id",
    "role",
    "term",
    "log",
    (" "):rep(space),
    "lag",
    "disk/s",
    "answer"
  )

  for i, node in ipairs(top.nodes) do
    draw_node(self, top, node, i == top.selected, math.min(space, BAR_MAX), last, window)
  end
end

local function draw_chosen(self, node)
  local status = node.status
  line(self, "0", "")
  line(self, "1", "%s   %s", node.id, view.member_line(node.member))
  if not status then return end
  if (status.app or {}).waiting then
    line(self, "33", "  waiting for the cluster's first app: see `moonclave health`")
  end

  local snapshot = status.snapshot
  line(
    self,
    "0",
    "  commit %d   applied %d   %s commits/s   log from %d",
    status.commit_index,
    status.applied_index,
    amount(node.commits),
    status.first_index
  )
  if snapshot and (snapshot.index > 0 or snapshot.taking) then
    line(
      self,
      "0",
      "  snapshot at %d, %s%s",
      snapshot.index,
      bytes(snapshot.size),
      snapshot.taking and "; takes one now" or ""
    )
  else
    line(self, "0", "  no snapshot yet")
  end

  line(
    self,
    "0",
    "  memory %s   processor %.0f%%   up %s",
    bytes(status.process.resident_bytes),
    node.processor * 100,
    format.duration(status.uptime_ms / 1000)
  )
end

-- Draws the largest tables, and as many of the busiest commands, queries and routes as leave
-- `spared` rows free.
local function draw_app(self, top, spared)
  local space, sizes = self.limit - #self.lines - spared - 2, {}
  if space < 1 then return end

  for i, one in ipairs(top.tables) do
    sizes[i] = one.name .. " " .. bytes(one.bytes)
  end
  line(self, "0", "%s", sizes[1] and "  tables: " .. table.concat(sizes, "   ") or "")
  if not top.calls[1] then return end

  local width = math.max(math.min(self.columns - 58, 60), 12)
  local row = ("%%-%d.%ds %%6s %%7s %%6s %%8s %%8s %%8s %%5s"):format(width + 3, width + 3)
  line(self, "0", "")
  line(
    self,
    "4",
    row,
    "command, query or route",
    "calls",
    "calls/s",
    "errors",
    "rejected",
    "mean",
    "longest",
    "busy"
  )

  for i = 1, math.min(#top.calls, space - 1) do
    local call = top.calls[i]
    line(
      self,
      call.errors > 0 and "33" or "0",
      row,
      call.name,
      amount(call.calls),
      amount(call.rate),
      amount(call.errors),
      amount(call.rejections),
      format.duration(call.time_us / call.calls / 1e6),
      format.duration(call.longest_us / 1e6),
      ("%.0f%%"):format(call.busy * 100)
    )
  end
end

local function draw_events(self, top, message)
  local space = math.max(self.rows - #self.lines - 4 - #message, 0)
  line(self, "0", "")
  if space > 0 and top.events[1] then line(self, "4", "what happened") end
  for i = math.max(#top.events - space, 0) + 1, #top.events do
    line(self, "0", "%s", top.events[i])
  end
  for _, text in ipairs(message) do
    line(self, "33", "%s", text)
  end
end

-- Draws everything. The last line shows `question` with the user's input, or else the keys.
function screen:draw(top, question)
  self.columns, self.rows = tty.size()
  self.lines, self.limit = {}, self.rows - 1

  draw_head(self, top)
  draw_nodes(self, top)
  if top.nodes[top.selected] then draw_chosen(self, top.nodes[top.selected]) end
  local message = collections.matches(top.message or "", "[^\n]+")
  draw_app(self, top, EVENT_ROWS + #message)
  draw_events(self, top, message)

  while #self.lines < self.limit do
    line(self, "0", "")
  end
  self.limit = self.rows
  line(
    self,
    question and "1" or "7",
    "%s",
    question or self.columns > #KEYS + 1 and KEYS or KEYS_SHORT
  )

  io.stdout:write("\27[H", table.concat(self.lines, "\r\n")):flush()
end

return screen
