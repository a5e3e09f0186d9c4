-- Reads values that may come from a script or an environment file with CRLF, where a shell leaves
-- the CR at the end of the value.
local M = {}

---Returns a value without a final CR. The path of an existing file is returned as it is, because
---a node of an earlier release may have its data in a folder of that name.
---@param text string?
---@return string?
function M.without_cr(text)
  if not text or not text:find "\r$" then return text end
  local file <close> = io.open(text)
  return file and text or text:sub(1, -2)
end

---Returns the value of an environment variable without a final CR, or nil if it is not set.
---@param name string
---@return string?
function M.get(name) return M.without_cr(os.getenv(name)) end

return M
