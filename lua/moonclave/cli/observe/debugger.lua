-- The interactive debugger: a listener (calls.lua) that stops at lines and at errors, and reads
-- commands there. It follows calls while its field `index` holds the index of a log entry. It stops
-- only in the app's files, and in the code of a one-off transaction.
local completer = require "moonclave.cli.editor.completer"
local editors = require "moonclave.cli.editor"
local fail = require "moonclave.base.errors".fail
local look = require "moonclave.cli.observe.look"
local printable = require "moonclave.base.format".printable
local printer = require "moonclave.base.printer"
local tty = require "moonclave.tty"

local M = {}
M.__index = M

local PROMPT = "debug> "
-- `list` shows AROUND lines on each side, and `backtrace` shows up to FRAMES_MAX frames.
local AROUND, FRAMES_MAX = 5, 40

-- The *engine* is the code of the shipped modules. It catches the app's bugs, and passes each to
-- one of these functions. The value is an expression that yields the error message inside that
-- function.
local CATCHERS = { failure_of = "message", note_bug = "not pass.bug and message" }

local function is_engine(frame)
  return frame.fn.file.path:find "^lua_modules/.*/moonclave/" ~= nil
end

local function say(format, ...) io.stdout:write(printable(format:format(...)), "\n") end

-- `stops` says where the call stops, apart from breakpoints: true for every line, a set of frames,
-- or false. `has_run` is true once any call has stopped, and `failed` if a command from a pipe has
-- failed.
function M.new()
  return setmetatable({
    stops = true,
    breakpoints = {},
    inputs = {},
    is_terminal = tty.isatty(0) and tty.isatty(1),
  }, M)
end

-- ---- showing ----

local function place_of(frame)
  return ("%s:%d in %s"):format(frame.fn.file.path, frame.line, frame.fn.name)
end

local function show_frame(frame)
  say(
    "%s: %s",
    place_of(frame),
    frame.fn.file.text and frame.fn.file:line(frame.line) or "(not a file of the app)"
  )
end

local function brief(value)
  return type(value) == "string" and printer.line(value)
    or printer.lua(value, { width = math.huge })
end

-- ---- breakpoints ----

-- Returns the function with this name. The name may be unqualified: `put` finds `fsm.commands.put`.
local function find_function(files, name)
  local found = {}
  for _, file in pairs(files) do
    for defined in pairs(file:code()) do
      local fn = file:function_at(defined)
      if fn.name == name or fn.name:match "[.:]([%w_]+)$" == name then found[fn.place] = fn end
    end
  end

  local places = printer.sorted_keys(found)
  if not places[1] then
    fail("usage", "the app has no function %s: give a line, as in `break fsm.lua:12`", name)
  end
  if places[2] then
    fail(
      "usage",
      "several functions are called %s: give a line in %s",
      name,
      table.concat(places, " or ")
    )
  end
  return found[places[1]]
end

-- Returns the file with this path, or the only file whose path ends with it, so that "dkjson.lua"
-- finds a rock.
function M:find_file(path)
  local found, own = {}, {}
  for _, other in ipairs(printer.sorted_keys(self.files)) do
    if other == path then return self.files[path] end
    if other:sub(-#path - 1) == "/" .. path then found[#found + 1] = other end
    if not other:find "^lua_modules/" then own[#own + 1] = other end
  end
  if not found[1] then
    fail("usage", "the app has no file %s: it has %s", path, table.concat(own, ", "))
  end
  if found[2] then
    fail("usage", "several files are called %s: give %s", path, table.concat(found, " or "))
  end
  return self.files[found[1]]
end

-- Returns the file and line number of a breakpoint. If that line has no code, returns the next line
-- that has. Returns nothing if `where` is the name of a function.
function M:find_line(where)
  local path, number = (where:find ":" and where or ":" .. where):match "^(.*):(%d+)$"
  if not number then return end
  local file = path == "" and self.selected.fn.file or self:find_file(path)
  for line = tonumber(number), #file.lines do
    for _, lines in pairs(file:code()) do
      if lines[line] then return file, line end
    end
  end
  fail("usage", "%s has no code from line %s on", file.path, number)
end

-- Returns the number of the breakpoint that stops at this frame, if any. A breakpoint also stops if
-- its condition cannot be evaluated.
function M:breakpoint_at(frame)
  for number, point in ipairs(self.breakpoints) do
    local is_here = point.fn and point.fn == frame.fn and not frame.has_begun
      or point.line == frame.line and point.file == frame.fn.file
    if is_here and not point.is_deleted then
      if not point.condition then return number end
      local fine, values =
        pcall(look.evaluate, frame, ("not not (%s\n)"):format(point.condition))
      if not fine then self:report(values) end
      if not fine or values[1] then return number end
    end
  end
end

local function show_breakpoint(number, point)
  say(
    "breakpoint %d at %s%s",
    number,
    point.place,
    point.condition and " if " .. point.condition or ""
  )
end

-- ---- commands: each gets the rest of its line, and returns true to resume the call ----

local function frames_from(frame)
  local set = {}
  while frame do
    set[frame], frame = true, frame.caller
  end
  return set
end

local function set_breakpoint(self, text)
  if text == "" then
    for number, point in ipairs(self.breakpoints) do
      if not point.is_deleted then show_breakpoint(number, point) end
    end
    return
  end
  local where, condition = text:match "^(%S+)%s+if%s+(.+)$"
  local point = { condition = condition }
  point.file, point.line = self:find_line(where or text)
  point.fn = not point.file and find_function(self.files, where or text) or nil
  point.place = point.fn and point.fn.name .. " " .. point.fn.place
    or point.file.path .. ":" .. point.line
  table.insert(self.breakpoints, point)
  show_breakpoint(#self.breakpoints, point)
end

local function delete(self, text)
  local point = self.breakpoints[tonumber(text)]
  if text ~= "" and not point then
    fail("usage", "there is no breakpoint %s: `break` lists them", text)
  end
  for _, one in ipairs(point and { point } or self.breakpoints) do
    one.is_deleted = true
  end
end

local function backtrace(self)
  local frame, count = self.frame, 0
  while frame do
    if count < FRAMES_MAX or not frame.caller then
      say("%s %d  %s", frame == self.selected and "*" or " ", count, place_of(frame))
    end
    frame, count = frame.caller, count + 1
  end
end

local function up(self)
  self.selected = self.selected.caller or fail("usage", "this is the outermost function")
  show_frame(self.selected)
end

local function down(self)
  local frame = self.frame
  if frame == self.selected then fail("usage", "this is the innermost function") end
  while frame.caller ~= self.selected do
    frame = frame.caller
  end
  self.selected = frame
  show_frame(frame)
end

local function list(self, text)
  local file, middle = self.selected.fn.file, self.selected.line
  if text ~= "" then
    file, middle = self:find_line(text)
  end
  if not file then
    local fn = find_function(self.files, text)
    file, middle = fn.file, fn.defined + AROUND
  end

  for line = math.max(middle - AROUND, 1), math.min(middle + AROUND, #file.lines) do
    local is_current = file == self.selected.fn.file and line == self.selected.line
    say(
      "%s",
      (
        ("%s %4d  %s")
          :format(is_current and ">" or " ", line, file.lines[line])
          :gsub("%s+$", "")
      )
    )
  end
end

local function locals(self)
  local values, names = look.locals(self.selected, 1, 8)
  for i, name in ipairs(names) do
    say("%s = %s", name, brief(values[i]))
  end
end

local function evaluate(self, text)
  for _, value in ipairs(look.evaluate(self.selected, text)) do
    say("%s", printer.lua(value, { width = self.is_terminal and tty.size() or nil }))
  end
end

local function go(self, stops, finishing)
  self.stops, self.finishing = stops, finishing
  return true
end

local COMMANDS
local function help()
  for _, row in ipairs(COMMANDS) do
    say(
      "%-32s %s",
      ("%s%s %s"):format(row[1], row.short and ", " .. row.short or "", row.takes or ""),
      row[2]
    )
  end
  say(
    "%s",
    "Any other input is a Lua expression. It sees the function's variables and `state`, "
      .. "and changes nothing."
  )
end

COMMANDS = {
  {
    "step",
    "run to the next line, also in a called function",
    short = "s",
    repeats = true,
    run = function(self) return go(self, true) end,
  },
  {
    "next",
    "run to the next line of this function",
    short = "n",
    repeats = true,
    run = function(self) return go(self, frames_from(self.selected)) end,
  },
  {
    "finish",
    "run until this function has returned, and show its results",
    run = function(self) return go(self, frames_from(self.selected.caller), self.selected) end,
  },
  {
    "continue",
    "run to a breakpoint, an error, or the end",
    short = "c",
    run = function(self) return go(self, false) end,
  },
  {
    "break",
    "stop at LINE, FILE:LINE or FUNCTION; alone: list the breakpoints",
    short = "b",
    takes = "[WHERE [if CONDITION]]",
    run = set_breakpoint,
  },
  { "delete", "remove a breakpoint, or all", takes = "[NUMBER]", run = delete },
  { "backtrace", "list the running functions", short = "bt", run = backtrace },
  { "up", "look at the function that has called this one", run = up },
  { "down", "look at the function that this one has called", run = down },
  {
    "list",
    "show the source around this line, or another",
    short = "l",
    takes = "[WHERE]",
    run = list,
  },
  { "locals", "show the local variables", run = locals },
  {
    "print",
    "show a value, even if its name is that of a command",
    short = "p",
    takes = "EXPRESSION",
    run = evaluate,
  },
  { "help", "list these commands", run = help },
  {
    "quit",
    "run to the end without stopping",
    short = "q",
    run = function(self)
      self.has_quit = true
      return true
    end,
  },
}

-- Returns the command that an input names, and the rest of the input. `n + 1` and `list[2]` are
-- expressions, and `print(a, b)` is the command.
local function parse(text)
  local arguments = text:match "^print%s*(%b())$"
  if arguments then return { run = evaluate }, arguments:sub(2, -2) end
  local word, rest = (text .. " "):match "^(%l+)%s+(.-)%s*$"
  for _, row in ipairs(word and COMMANDS or {}) do
    local fits = rest == "" or row.takes and (rest:find "^[%w_]" or row.run == evaluate)
    if (word == row[1] or word == row.short) and fits then return row, rest end
  end
  return { run = evaluate }, text
end

-- ---- reading commands ----

function M:complete(text, at)
  local environment, fine, values, names = {}, pcall(look.locals, self.selected, 3, 100)
  for _, row in ipairs(text:find "^%l*$" and COMMANDS or {}) do
    environment[row[1]] = true
  end
  for i, name in ipairs(fine and names or {}) do
    environment[name] = values[i]
  end
  return completer.complete({
    environment = environment,
    arguments = {},
    width = tty.size(),
  }, text, at)
end

-- Returns the next input, or nil at the end. Input from a pipe is echoed, so that the output reads
-- like a session. At a terminal, an empty line repeats a step.
function M:read()
  if not self.is_terminal then
    local text = io.stdout:flush() and tty.stdin():read()
    if text then say("%s%s", PROMPT, text) end
    return text
  end

  local text, why = editors
    .new({
      prompt = function() return PROMPT end,
      finished = function() return true end,
      idle = function() return 3600 end,
      complete = function(...) return self:complete(...) end,
    }, self.inputs)
    :read()

  local last = self.inputs[#self.inputs]
  if not text then return why == "cancelled" and "" or say "" end
  if not text:find "%S" then return last and parse(last).repeats and last or "" end
  if text ~= last then table.insert(self.inputs, text) end
  return text
end

function M:report(err)
  if type(err) ~= "table" then error(err, 0) end
  say("error: %s", err.message)
  self.failed = not self.is_terminal
end

function M:stop(frame)
  self.frame, self.selected = frame, frame
  show_frame(frame)
  repeat
    local text = (self:read() or "quit"):match "^%s*(.-)%s*$"
    local command, rest = parse(text)
    local fine, goes_on = true, false
    if text ~= "" then
      fine, goes_on = pcall(command.run, self, rest)
    end
    if not fine then self:report(goes_on) end
  until fine and goes_on
end

-- ---- listening ----

function M:begin(kind, name, files)
  if not self.index or self.has_quit then return false end
  self.title = kind == "load" and "the app loads"
    or kind == "migrate" and kind
    or kind .. " " .. name
  self.files, self.stops = files, self.stops and true
  return true
end

-- Names the call, before the first text about it.
function M:announce(text)
  if not self.has_run and self.is_terminal then
    say "-- `help` lists the commands, and Ctrl-D ends the debugger"
  end
  self.has_run = true
  if self.title then say("-- %s", self.title) end
  if text then say("-- %s", text) end
  self.title = nil
end

-- Stops at a bug that the engine has caught, in the innermost function of the app.
function M:caught(frame)
  local fine, values = pcall(look.evaluate, frame, CATCHERS[frame.fn.name])
  if not fine then return self:report(values) end
  while frame and is_engine(frame) do
    frame = frame.caller
  end
  if values[1] then self:error(frame, values[1]) end
end

function M:line(frame)
  if self.has_quit or not frame.fn.file.text then return end
  local number = self:breakpoint_at(frame)
  if CATCHERS[frame.fn.name] and not frame.has_begun and is_engine(frame) then
    self:caught(frame)
  end
  frame.has_begun = true
  if
    number
    or (self.stops == true or self.stops and self.stops[frame]) and not is_engine(frame)
  then
    self:announce(number and "breakpoint " .. number)
    self:stop(frame)
  end
end

function M:leave(frame, returns)
  if frame ~= self.finishing or not returns or self.has_quit then return end
  local fine, values = pcall(look.returned, frame)
  if not fine then return self:report(values) end
  for i, value in ipairs(values) do
    values[i] = brief(value)
  end
  say("-- %s returns %s", frame.fn.name, values[1] and table.concat(values, ", ") or "nothing")
end

function M:error(frame, message)
  if self.has_quit or not frame then return end
  self:announce("error: " .. message)
  self:stop(frame)
end

return M
