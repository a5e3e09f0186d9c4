-- A client for Redis' protocol, RESP2 and RESP3. It runs in a coroutine of support.cluster.
--
--   local client <close> = resp.connect(port)
--   client:call("SET", "a", 1)                     -- { ok = "OK" }
--
-- Replies are strings, integers, floats, booleans, lists, resp.null, and tables with one field: ok,
-- err, map (a flat list), set, push, text or big_number.
local cluster = require "support.cluster"
local uv = require "luv"

local M = { null = setmetatable({}, { __tostring = function() return "null" end }) }

local LIMIT_MS = 60000
local FLOATS = { inf = math.huge, ["-inf"] = -math.huge, nan = 0 / 0, ["-nan"] = 0 / 0 }
local LINES = {
  ["+"] = function(line) return { ok = line } end,
  ["-"] = function(line) return { err = line } end,
  [":"] = tonumber,
  [","] = function(line) return FLOATS[line] or tonumber(line) * 1.0 end,
  ["#"] = function(line) return line == "t" end,
  ["("] = function(line) return { big_number = line } end,
  ["_"] = function() return M.null end,
}
local FIELDS = { ["%"] = "map", ["~"] = "set", [">"] = "push" }

function M.encode(command)
  local parts = { "*" .. #command .. "\r\n" }
  for i, word in ipairs(command) do
    parts[i + 1] = "$" .. #tostring(word) .. "\r\n" .. word .. "\r\n"
  end
  return table.concat(parts)
end

-- Returns the position after the value at `at`, and the value. Returns nothing if the value is
-- incomplete.
function M.decode(bytes, at)
  local stop = bytes:find("\r\n", at, true)
  if not stop then return end
  local kind, line, after = bytes:sub(at, at), bytes:sub(at + 1, stop - 1), stop + 2
  if LINES[kind] then return after, LINES[kind](line) end
  local size = assert(tonumber(line), "not a reply")
  if size < 0 then return after, M.null end
  if kind == "$" or kind == "=" then
    if #bytes < after + size + 1 then return end
    local text = bytes:sub(after, after + size - 1)
    return after + size + 2, kind == "$" and text or { text = text:sub(5) }
  end
  local list = {}
  for i = 1, kind == "%" and 2 * size or size do
    after, list[i] = M.decode(bytes, after)
    if not after then return end
  end
  return after, FIELDS[kind] and { [FIELDS[kind]] = list } or list
end

local client = {}
client.__index = client

-- Returns a client, or nil and the reason if nothing listens there. The default host is 127.0.0.1.
function M.connect(port, host)
  local self = setmetatable({ socket = uv.new_tcp(), input = "", at = 1 }, client)
  local problem = cluster.await(
    function(resume) self.socket:connect(host or "127.0.0.1", port, resume) end
  )
  if problem then return self:close(), problem end
  self.socket:nodelay(true)
  return self
end

function client:close()
  if not self.socket:is_closing() then self.socket:close() end
end
client.__close = client.close

function client:write(bytes)
  self.socket:write(bytes, function() end)
end

function client:send(command) self:write(M.encode(command)) end

-- Returns the next reply and its bytes, or nil and "closed" or "timeout". The socket is read only
-- during this call.
function client:receive(limit_ms)
  while true do
    local after, value = M.decode(self.input, self.at)
    if after then
      local bytes = self.input:sub(self.at, after - 1)
      self.at = after
      return value, bytes
    end
    local timer = uv.new_timer()
    local chunk, why = cluster.await(function(resume)
      timer:start(limit_ms or LIMIT_MS, 0, function() resume(nil, "timeout") end)
      if not self.socket:read_start(function(_, read) resume(read, "closed") end) then
        resume(nil, "closed")
      end
    end)
    timer:close()
    self.socket:read_stop()
    if not chunk then return nil, why end
    self.input, self.at = self.input:sub(self.at) .. chunk, 1
  end
end

function client:call(...)
  self:send { ... }
  return (assert(self:receive()))
end

return M
