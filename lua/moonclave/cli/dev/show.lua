-- What `moonclave dev` prints: errors with their source lines, and the app's part of the nodes'
-- logs.
local format = require "moonclave.base.format"
local fsm = require "moonclave.fsmcore"
local listing = require "moonclave.cli.listing"
local tty = require "moonclave.tty"
local reporter = require "moonclave.cli.check.reporter"
local warnings = require "moonclave.cli.check.calls.warnings"

local show = {}
show.__index = show

local COLOURS = { error = 31, warning = 33, ready = 32, reloaded = 32 }
local INDENT = "\n" .. (" "):rep(19)
local LEVELS = { debug = 1, info = 2, warn = 3, error = 4 }
local REQUEST_ID = "^id " .. ("%x"):rep(16) .. ": "
local POSITIONS_MAX = 3
local REPEAT_S = 2
local POSITION = "([%w_./\128-\255-]+%.lua):(%d+)"

-- `options` may have the flags log_level and no_reload.
function show.new(app, out, options)
  local colour = out == io.stdout and tty.isatty(1) and (os.getenv "NO_COLOR" or "") == ""
  return setmetatable(
    { app = app, out = out, colour = colour, seen = {}, options = options or {} },
    show
  )
end

function show:say(label, text)
  local head = ("%-9s"):format(label)
  if self.colour then head = ("\27[%dm%s\27[0m"):format(COLOURS[label] or 2, head) end
  self.out:write(
    os.date "%H:%M:%S ",
    head,
    " ",
    format.printable(text):gsub("\n", INDENT),
    "\n"
  )
  self.closed = not self.out:flush()
end

-- Returns the path of an app's file from the current folder, so that a terminal can open it.
function show:path(file)
  if self.app:find "%.lua$" then return self.app end
  return ((self.app:gsub("/+$", "") .. "/" .. file):gsub("^%./", ""))
end

-- Prints the text, then the lines of `bundle` that the text and its traceback name. The first
-- line of the app's own code is always included, however many lines of libraries precede it.
function show:problem(label, text, bundle, traceback)
  local files, seen = bundle and fsm.files(bundle) or {}, {}
  files["lua_modules/share/lua/5.4/moonclave/fsm.lua"] = nil -- It only calls the app's functions.
  local lines = {
    (text:gsub(
      POSITION .. ": ",
      function(file, number) return listing.line(files[file], tonumber(number)) and "" end,
      POSITIONS_MAX
    )),
  }

  local has_own_line = false
  for file, number in (text .. " " .. (traceback or ""):gsub("%b<>", "")):gmatch(POSITION) do
    local source = listing.line(files[file], tonumber(number))
    local line = source and ("%s:%s: %s"):format(self:path(file), number, source)
    local is_first_own = not has_own_line and not file:find "^lua_modules/"
    if line and not seen[line] and (#lines <= POSITIONS_MAX or is_first_own) then
      has_own_line = has_own_line or is_first_own
      lines[#lines + 1], seen[line] = line, true
    end
  end

  self:say(label, table.concat(lines, "\n"))
end

-- Returns true if this text was printed a moment ago. Every node runs each command and logs the
-- same lines, and a timer or a task may fail many times a second.
function show:is_repeated(node, text, is_problem, now)
  if now > (self.swept or 0) + REPEAT_S then
    self.older, self.seen, self.swept = self.seen, {}, now
  end
  local last = self.seen[text] or self.older and self.older[text]
  if last and now < last.at + REPEAT_S and (is_problem or last.node ~= node) then
    return true
  end
  self.seen[text] = { node = node, at = now }
end

-- Returns the label for a line of a log, or nil if the line is not shown.
function show:label_of(node, level, component)
  -- The files differ from the cluster's app, but the reloader is about to deploy them.
  if component == "files" and not self.options.no_reload then return end
  -- A timer's command has raised an error. The command's own line has a traceback.
  if component == "timer" and level == "ERROR" then return end
  if component == "check" then return "warning" end
  if level == "ERROR" or level == "DEBUG" and component == "fsm" then return "error" end
  local is_app = component == "fsm" or component == "app"
  if not is_app and LEVELS[level:lower()] < LEVELS[self.options.log_level or "warn"] then
    return
  end
  return level == "WARN" and "warning" or is_app and "log" or "n" .. node
end

-- Handles a line of a node's log. `bundle` is the app that runs, and `now` is in seconds. While a
-- node `replays` its log after a restart, the lines of its state machine are old.
function show:log(node, line, bundle, now, replays)
  local level, component, text = line:match "^%d%S+Z (%u+) +(%S+) +(.*)$"
  -- The line is from print, or a node that cannot start.
  if not level then
    level, component, text = "INFO", "app", line
  end

  if replays and (component == "fsm" or component == "check") then return end
  local label = self:label_of(node, level, component)
  if label == "n" .. node then return self:say(label, component .. ": " .. text) end
  if not label or self:is_repeated(node, (text:gsub("id %x+: ", "")), label ~= "log", now) then
    return
  end
  if label == "log" then return self:say(label, (text:gsub(REQUEST_ID, ""))) end

  -- A comment in the app can suppress a warning.
  if
    component == "check"
    and bundle
    and not reporter.without_ignored({ warnings.finding(text) }, (fsm.files(bundle)))[1]
  then
    return
  end

  if component == "host" or component == "raft" or component == "timer" then
    text = ("n%d: %s"):format(node, text)
  end
  local message, traceback = text:match "^(.-) | (.*)$"
  self:problem(label, message or text, bundle, traceback)
end

return show
