-- Shows long texts with $PAGER, or else with less.
local tty = require "moonclave.tty"

local M = {}

-- If the user leaves the pager early, `cat` reads the rest, so that SIGPIPE does not end this
-- process. The shell and `cat` have to survive Ctrl-C for that. With -K, Ctrl-C ends less.
local SCRIPT = 'trap : INT; LESS="${LESS-FX} -R -K" %s\ntrap "" INT; cat >/dev/null'

local function fits(text)
  local columns, rows = tty.size()
  for line in text:gsub("\27%[[%d;]*m", ""):gmatch "[^\n]*" do
    rows = rows - math.max(1, math.ceil((utf8.len(line) or #line) / columns))
  end
  return rows > 0
end

-- Sends a text that is longer than the screen to the pager, and waits until the pager ends. Returns
-- the text if the caller still has to print it.
function M.paged(text)
  local pager = os.getenv "PAGER" or "less"
  local name = pager:match "%S+"
  if not name or not tty.isatty(0) or not tty.isatty(1) or fits(text) then return text end
  if not os.execute(("command -v %s >/dev/null"):format(name)) then return text end
  local pipe <close> = assert(io.popen(SCRIPT:format(pager), "w"))
  pipe:write(text, "\n")
end

return M
