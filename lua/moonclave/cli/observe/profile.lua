-- A listener (calls.lua) that counts steps by command, function and line, and by the stack that
-- leads to each line. It follows calls while its field `index` holds the index of a log entry. The
-- loading of an app is not profiled.
local printer = require "moonclave.base.printer"

local M = {}
M.__index = M

local STACK_MAX = 100 -- Deeper functions are drawn beside each other, at this height.
-- The text leaves out functions and lines with a smaller share of the steps.
local SHARE_MIN = 1 / 200

function M.new() return setmetatable({ steps = 0, calls = {}, functions = {} }, M) end

-- A node of the call tree represents one stack. It holds the steps of its function's lines, and a
-- child node for each callee.
local function new_node(parent)
  return {
    parent = parent,
    height = parent and parent.height + 1 or 0,
    lines = {},
    callees = {},
  }
end

-- ---- listening ----

function M:begin(kind, name)
  if not self.index or kind == "load" then return false end
  name = kind == "migrate" and kind or name
  self.call = self.calls[name]
    or { name = name, calls = 0, steps = 0, most = 0, outside = 0, root = new_node() }
  self.calls[name], self.call.calls, self.began = self.call, self.call.calls + 1, self.steps
  return true
end

function M:spend(frame, steps)
  local call = self.call
  self.steps, call.steps = self.steps + steps, call.steps + steps
  if self.steps - self.began > call.most then
    call.most, call.index = self.steps - self.began, self.index
  end
  if frame then
    frame.node.lines[frame.line] = (frame.node.lines[frame.line] or 0) + steps
  else
    call.outside = call.outside + steps
  end
end

-- A directly recursive function stays in its node. Its total counts only the outermost call.
function M:enter(frame)
  local fn, caller = frame.fn, frame.caller
  local node, counts = caller and caller.node or self.call.root, self.functions[fn]
  if not caller or caller.fn ~= fn then
    if node.height == STACK_MAX then node = node.parent end
    node.callees[fn] = node.callees[fn] or new_node(node)
    node = node.callees[fn]
  end
  if not counts then
    counts = { calls = 0, total = 0, running = 0 }
    self.functions[fn] = counts
  end
  if counts.running == 0 then counts.began = self.steps end
  frame.node, counts.calls, counts.running = node, counts.calls + 1, counts.running + 1
end

function M:leave(frame)
  local counts = self.functions[frame.fn]
  counts.running = counts.running - 1
  if counts.running == 0 then counts.total = counts.total + self.steps - counts.began end
end

-- ---- results ----

local function plain(name) return (name:gsub("[;%c]", " ")) end

-- Calls visit(stack, fn, line, steps) for each line of each stack. A stack is a text with `;`
-- between its names.
local function walk(node, stack, visit)
  for fn, callee in pairs(node.callees) do
    local longer = stack .. ";" .. plain(fn.name .. " " .. fn.place)
    for line, steps in pairs(callee.lines) do
      visit(longer, fn, line, steps)
    end
    walk(callee, longer, visit)
  end
end

-- Returns the steps of each stack: a call's name, its functions, and a line, with `;` between them.
function M:stacks()
  local stacks = {}
  for name, call in pairs(self.calls) do
    local root = plain(name)
    stacks[root] = call.outside > 0 and call.outside or nil
    walk(call.root, root, function(stack, fn, line, steps)
      stack = stack .. ";" .. plain(fn.file.path .. ":" .. line)
      stacks[stack] = (stacks[stack] or 0) + steps
    end)
  end
  return stacks
end

local function most_first(rows)
  table.sort(rows, function(a, b)
    if a.steps ~= b.steps then return a.steps > b.steps end
    return (a.place or a.name) < (b.place or b.name)
  end)
  return rows
end

-- Returns all `steps`, and the lists `calls`, `functions` and `lines`, each with the most steps
-- first. A function's `steps` are those of its own lines, and its `total` includes the functions
-- that it calls.
function M:report()
  local calls, functions, lines, own, rows = {}, {}, {}, {}, {}
  for name, call in pairs(self.calls) do
    calls[#calls + 1] = {
      name = name,
      calls = call.calls,
      steps = call.steps,
      most = call.most,
      index = call.index,
    }
    walk(call.root, "", function(_, fn, line, steps)
      local place, source = fn.file.path .. ":" .. line, fn.file:line(line)
      local row = rows[place .. source] or { place = place, source = source, steps = 0 }
      rows[place .. source], row.steps, own[fn] = row, row.steps + steps, (own[fn] or 0) + steps
    end)
  end
  for _, row in pairs(rows) do
    lines[#lines + 1] = row
  end

  for fn, counts in pairs(self.functions) do
    functions[#functions + 1] = {
      name = fn.name,
      place = fn.place,
      calls = counts.calls,
      steps = own[fn] or 0,
      total = counts.total,
    }
  end

  return {
    steps = self.steps,
    calls = most_first(calls),
    functions = most_first(functions),
    lines = most_first(lines),
  }
end

local TABLES = {
  { "calls", { "%", "steps", "calls", "most", "index", "name" } },
  { "functions", { "%", "steps", "total", "calls", "place", "name" } },
  { "lines", { "%", "steps", "place", "source" } },
}

-- Returns the report as three readable text tables.
function M:text()
  local report, texts = self:report(), {}
  for _, part in ipairs(TABLES) do
    local shown = {}
    for _, row in ipairs(report[part[1]]) do
      row["%"] = math.floor(100 * row.steps / math.max(self.steps, 1) + 0.5)
      if part[1] == "calls" or (row.total or row.steps) >= self.steps * SHARE_MIN then
        shown[#shown + 1] = row
      end
    end
    texts[#texts + 1] = printer.columns(shown, { columns = part[2] })
  end
  return table.concat(texts, "\n\n")
end

return M
