-- Sends requests over HTTP, one at a time. Each raises an error unless it succeeds.
local json = require "moonclave.json"

local M = {}

-- Sends a POST, or a GET if there is no body. Returns the decoded response.
function M.send(client, path, body)
  local response = assert(client:request(body and "POST" or "GET", path, body))
  if response.status ~= 200 then error(("%s failed: %s"):format(path, response.body)) end
  return json.decode(response.body)
end

function M.command(client, name, arguments)
  return M.send(client, "/v1/command/" .. name, json.encode(arguments))
end

return M
