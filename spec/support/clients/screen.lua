-- A terminal for specs: runs a program in tmux, sends keys, and reads the screen as text. Each has
-- its own tmux server, which ends when the screen is closed. Nothing sleeps: specs wait for text on
-- the screen.
--
--   local screen <close> = M.open({ "moonclave", "repl" }, { columns = 80, rows = 24 })
--   screen:type "members()\n"          as text; "\n" is Enter
--   screen:keys("Tab", "C-c")          by tmux's names
--   screen:expect "a pattern"          waits until the screen has it; returns the screen
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local M = {}

local LIMIT_MS = 20000
local opened = 0

local screen = {}
screen.__index = screen

function screen:tmux(...)
  local words = {}
  for i, word in ipairs { ... } do
    words[i] = shell.quote(word)
  end
  local pipe = assert(
    io.popen(
      ("env -u LD_PRELOAD -u TMUX tmux -L %s -f %s %s 2>&1"):format(
        self.name,
        self.configuration,
        table.concat(words, " ")
      )
    )
  )
  local text = pipe:read "a"
  return text, pipe:close()
end

-- Runs `command`, a list of words. The options are `columns` (default 80), `rows` (default 24) and
-- `environment`, a map from names to values.
function M.open(command, options)
  options = options or {}
  opened = opened + 1
  local self = setmetatable({
    name = ("moonclave-%d-%d"):format(uv.os_getpid(), opened),
    configuration = os.tmpname(),
    status = os.tmpname(),
  }, screen)
  -- Keep the pane after the program exits, so that its last output can be read.
  cluster.write_file(self.configuration, "set-option -g remain-on-exit on\n")
  local words = { "env", "-u", "NO_COLOR", "TERM=screen-256color", "LC_ALL=C.UTF-8", "PAGER=" }
  for name, value in pairs(options.environment or {}) do
    words[#words + 1] = name .. "=" .. value
  end
  for _, word in ipairs(command) do
    words[#words + 1] = word
  end
  for i = 1, #words do
    words[i] = shell.quote(words[i])
  end
  -- The exit code comes in a file, since tmux may report it very late. The shell ignores Ctrl-C;
  -- the program gets it.
  local line = ("trap : INT; %s; echo $? >%s"):format(table.concat(words, " "), self.status)
  local text, ok = self:tmux(
    "new-session",
    "-d",
    "-s",
    "main",
    "-x",
    tostring(options.columns or 80),
    "-y",
    tostring(options.rows or 24),
    line
  )
  assert(ok, text)
  return self
end

function screen:type(text)
  for line, ending in text:gmatch "([^\n]*)(\n?)" do
    local escaped = line:gsub(";$", "\\;") -- For tmux, a final semicolon ends the command.
    if line ~= "" then self:tmux("send-keys", "-t", "main", "-l", escaped) end
    if ending ~= "" then self:tmux("send-keys", "-t", "main", "Enter") end
  end
end

function screen:keys(...) self:tmux("send-keys", "-t", "main", ...) end

-- Pastes text as a terminal does, with bracketed paste if the program has enabled it.
function screen:paste(text)
  local name = os.tmpname()
  cluster.write_file(name, text)
  self:tmux("load-buffer", name)
  self:tmux("paste-buffer", "-p", "-t", "main")
  os.remove(name)
end

function screen:resize(columns, rows)
  self:tmux("resize-window", "-t", "main", "-x", tostring(columns), "-y", tostring(rows))
end

-- Returns the screen, without trailing spaces and trailing empty lines. With `escapes`, the colour
-- codes are included.
function screen:text(escapes)
  local text =
    self:tmux("capture-pane", "-p", "-t", "main", table.unpack(escapes and { "-e" } or {}))
  return (text:gsub("[ \t]+\n", "\n"):gsub("\n+$", ""))
end

-- Returns the last `count` lines of the screen.
function screen:tail(count)
  local lines = {}
  for line in (self:text() .. "\n"):gmatch "(.-)\n" do
    lines[#lines + 1] = line
  end
  return table.concat(lines, "\n", math.max(1, #lines - count + 1))
end

function screen:expect(pattern, limit_ms)
  local last
  local ok, problem = pcall(cluster.eventually, pattern .. " on the screen", function()
    last = self:text()
    return last:find(pattern) ~= nil
  end, limit_ms or LIMIT_MS)
  if not ok then error(tostring(problem) .. "\nthe screen:\n" .. tostring(last), 2) end
  return last
end

-- Waits until the terminal is not in raw mode, which means that a line editor has accepted its
-- input.
function screen:expect_line_mode()
  local device = self:tmux("display-message", "-p", "-t", "main", "#{pane_tty}"):match "%S+"
  cluster.eventually("the terminal leaves raw mode", function()
    local pipe <close> = assert(io.popen("stty -a -F " .. device))
    return pipe:read("a"):find "%sicanon" ~= nil, self:text()
  end, LIMIT_MS)
end

-- Waits until the program has ended. Returns its exit code.
function screen:ended()
  return cluster.eventually(
    "the program ends",
    function() return math.tointeger(tonumber(cluster.read_file(self.status))), self:text() end,
    LIMIT_MS
  )
end

function screen:close()
  local socket = self:tmux("display-message", "-p", "#{socket_path}"):match "^(/[^\n]+)\n"
  self:tmux "kill-server"
  if socket then os.remove(socket) end -- tmux itself leaves it
  os.remove(self.configuration)
  os.remove(self.status)
end
screen.__close = screen.close

return M
