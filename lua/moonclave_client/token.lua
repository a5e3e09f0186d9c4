-- The token of a client, which may come from a function of the program. `client.credentials` is
-- the current token as { header = its header line, name = the name in a token of the cluster,
-- owner = that name or else the line }. All calls that were rejected with the same credentials
-- share one call of the function.
local clock = require "moonclave_client.clock"
local try = require "moonclave_client.try"

local M = {}

---Returns the credentials for a token, which may be nil or empty; or nil if it is malformed.
---A token from a file may have a byte order mark and a line end.
function M.credentials(token)
  if type(token) == "string" then
    token = token:gsub("^\239\187\191", ""):match "^%s*(.-)%s*$"
  end
  if token == nil or token == "" then return { header = "", owner = "" } end
  if type(token) ~= "string" or token:find "[^!-~]" then return nil end
  local name = token:match "^mct1%.%a+%.([^.]+)"
  local header = "authorization: Bearer " .. token .. "\r\n"
  return { header = header, name = name, owner = name or header }
end

---Returns other credentials than `rejected`. Returns nil after a short wait if another thread is
---getting them, and nil and a message if the function fails.
function M.get(client, rejected)
  local host = client.host
  if client.credentials ~= rejected then return client.credentials end
  if host.now() < (client.signing_in_until or 0) then
    host.sleep(clock.TICK_S)
    return nil
  end

  -- A flag would stay set if the host ended this thread during the call.
  client.signing_in_until = host.now() + client.timeout
  local fine, token, why = try(client.sign_in, rejected ~= nil)
  client.signing_in_until = nil
  if not fine or not token and why then
    return nil, "the token function failed: " .. tostring(why or token)
  end

  local credentials = M.credentials(token)
  if not credentials then
    return nil, "the token function must return a string without spaces or line ends"
  end
  client.credentials = credentials
  return credentials
end

return M
