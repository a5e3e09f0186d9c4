-- The history file: one input per line; newlines and backslashes within an input are escaped. Each
-- input is appended at once, so that it survives a crash, and two sessions do not overwrite each
-- other.
local program = require "moonclave.program"

local M = {}

local KEPT = 2000

function M.path()
  local given = os.getenv "MOONCLAVE_REPL_HISTORY"
  if given then return given ~= "" and given or nil end
  local home = os.getenv "HOME"
  return home and home ~= "" and home .. "/.moonclave_history" or nil
end

local function escape(text) return (text:gsub("\\", "\\\\"):gsub("\n", "\\n")) end
local function unescape(line)
  return (line:gsub("\\(.)", function(c) return c == "n" and "\n" or c end))
end

-- Returns the newest inputs, oldest first.
function M.load(path)
  local list = {}
  local file = path and io.open(path, "r")
  if not file then return list end
  for line in file:lines() do
    if line ~= "" then list[#list + 1] = unescape(line) end
  end
  file:close()
  if #list <= KEPT then return list end
  local newest = table.move(list, #list - KEPT + 1, #list, 1, {})
  if #list > 2 * KEPT and os.remove(path) then
    for _, text in ipairs(newest) do
      M.append(path, text)
    end
  end
  return newest
end

-- Appends an input. Returns false if the file cannot be written.
function M.append(path, text)
  local file <close> = path and program.open_private(path, "a")
  return file and file:write(escape(text) .. "\n") and file:flush() and true or false
end

return M
