-- Sends requests to the node n1 over HTTP, one at a time. Each raises an error unless it succeeds.
local json = require "moonclave.json"
local same = require("luassert.util").deepcompare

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

function M.query(client, name, arguments)
  return M.send(client, "/v1/query/" .. name, json.encode(arguments))
end

function M.expect(wanted, found)
  if same(wanted, found) then return end
  error(("expected %.99s, but got %.99s"):format(json.encode(wanted), json.encode(found)), 2)
end

-- Calls request(client, i) for each i up to `count`, on one connection.
function M.repeated(c, count, request)
  local client = c:client "n1"
  for i = 1, count do
    request(client, i)
  end
  client:close()
end

-- Sends the command `name` with the arguments { kind, from, to }, for batches from 1 to `count`.
function M.fill(c, name, kind, count)
  local BATCH = 500
  M.repeated(c, math.ceil(count / BATCH), function(client, i)
    local to = math.min(i * BATCH, count)
    M.command(client, name, { kind = kind, from = (i - 1) * BATCH + 1, to = to })
  end)
end

return M
