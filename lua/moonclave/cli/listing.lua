-- Shows the lines of an app's files, numbered as in Lua's error messages.
local credentials = require "moonclave.client.credentials"

local M = {}

local EXCERPT_BYTES_MAX = 200

---Returns true if the contents are not text.
---@param contents string
---@return boolean
function M.is_binary(contents) return contents:find("\0", 1, true) ~= nil end

---Returns the lines of a text, without their ends. For Lua, a line ends with LF, CR, or both in
---either order.
---@param text string
---@return string[]
function M.lines(text)
  local lines, at = {}, 1
  while at <= #text do
    local line, stop = text:match("^([^\r\n]*)()", at)
    local ending = text:sub(stop, stop + 1)
    lines[#lines + 1], at = line, stop + ((ending == "\r\n" or ending == "\n\r") and 2 or 1)
  end
  return lines
end

---Returns a line without Moonclave's secrets and tokens, and shortened if it is very long.
---@param line string
---@return string
function M.excerpt(line)
  line = credentials.redact(line)
  if #line <= EXCERPT_BYTES_MAX then return line end
  return line:sub(1, EXCERPT_BYTES_MAX + 1):gsub("[^\128-\191][\128-\191]*$", "") .. "..."
end

---Returns the excerpt of one line without its indentation, or nil if there is no such line.
---@param text? string the contents of a file
---@param number? integer
---@return string?
function M.line(text, number)
  local line = text and M.lines(text)[number]
  return line and M.excerpt((line:gsub("^%s+", "")))
end

return M
