-- The errors of the tools and of the RPC client: tables with `code` and `message`, for which
-- tostring gives a readable message.
local M = {}

---An error that a function of the Lua client returns.
---@class moonclave.client.error : moonclave.error
---@field code string One of the cluster's error codes, or the code with which the app rejected the
---  request.
---@field message string An explanation of what happened and what to do about it.
---@field rejected? any Set if the app itself rejected the request, in which case `code` is the
---  app's own.

M.type = {
  __name = "moonclave.error",
  __concat = function(left, right) return tostring(left) .. tostring(right) end,
  __tostring = function(err)
    return err.message and ("%s: %s"):format(tostring(err.code), tostring(err.message))
      or tostring(err.code)
  end,
}

---@param code string
---@param message string
---@return moonclave.client.error
function M.new(code, message) return setmetatable({ code = code, message = message }, M.type) end

-- Converts the error value that a node has sent to an error object.
function M.of(value)
  if type(value) ~= "table" or type(value.code) ~= "string" then
    value = { code = "internal", message = "the node has sent an error without a code" }
  end
  return setmetatable(value, M.type)
end

-- Raises an error whose message is `text`, formatted with the other arguments.
function M.fail(code, text, ...) error(M.new(code, text:format(...)), 0) end

return M
