-- Sends one HTTP/1.1 request and reads its response, on a connection that a host provides
-- (README.md). A connection is reused only after a complete response. After a timeout, the next
-- request would otherwise receive the late response to the previous request.
local M = {}

local HEAD_BYTES_MAX = 65536

-- Reads from a connection until a deadline. The methods raise { why } if the data does not arrive.
local reader = {}
reader.__index = reader

local function fail(why) error({ why }) end

function reader:receive()
  local bytes, why = self.connection:receive(self.deadline, self.request.watch)
  return bytes or fail(why)
end

-- Returns the text before `ending`, and skips the ending.
function reader:up_to(ending)
  while true do
    local first, last = self.rest:find(ending, 1, true)
    if first then
      local text = self.rest:sub(1, first - 1)
      self.rest = self.rest:sub(last + 1)
      return text
    end
    if #self.rest > HEAD_BYTES_MAX then fail "the answer is not HTTP" end
    self.rest = self.rest .. self:receive()
  end
end

function reader:bytes(size)
  local pieces, last = {}, self.rest
  while #last < size do
    pieces[#pieces + 1], size = last, size - #last
    last = self:receive()
  end
  pieces[#pieces + 1], self.rest = last:sub(1, size), last:sub(size + 1)
  return table.concat(pieces)
end

function reader:chunks()
  local chunks = self.request.chunks or {}
  while true do
    local size = tonumber(self:up_to "\r\n":match "^%x+" or fail "the answer is not HTTP", 16)
    if size == 0 then break end
    chunks[#chunks + 1] = self:bytes(size)
    self:up_to "\r\n"
  end
  repeat
  until self:up_to "\r\n" == "" -- There may be trailers.
  return table.concat(chunks)
end

-- Returns the status, the body, and whether the connection can be used again.
function reader:response()
  local minor, status = self:up_to "\r":match "^HTTP/1%.([01]) (%d%d%d)"
  if not status then fail "the answer is not HTTP" end
  local head = self:up_to "\n\r\n":lower() -- Each header begins with a line feed.
  if status < "200" then return self:response() end

  -- A search for plain text is many times faster than one for a pattern.
  local function header(start)
    local _, last = head:find(start, 1, true)
    return last and head:match("^%s*([^\r ]*)", last + 1)
  end
  local length = (header "\ncontent-length:" or ""):match "^%d+$"
  local body = header "\ntransfer-encoding:" == "chunked" and self:chunks()
    or length and self:bytes(tonumber(length))
    or fail("the answer has the status " .. status .. ", and no length")
  return tonumber(status),
    body,
    minor == "1" and header "\nconnection:" ~= "close" and self.rest == ""
end

---Sends a request to a node, and reads the response.
---@param connect fun(node: table, deadline: number, watch?: function): table?, string? returns an
---  idle or new connection
---@param node table as README.md describes
---@param request { method: string, path: string, headers: string, body: string, watch?: function,
---  chunks?: string[] } each header line ends with CR LF; `watch` can end any wait, as in
---  clock.wait; `chunks` receives those of the response, even if it breaks off
---@param deadline number on the clock of the host's `now`
---@return integer? status nil if no response arrived
---@return string body if the status is nil: the reason
---@return boolean? sent if the status is nil: whether the node may have received the request
function M.request(connect, node, request, deadline)
  local connection, why = connect(node, deadline, request.watch)
  if not connection then return nil, why, false end

  local sent, problem = connection:send(
    ("%s %s%s HTTP/1.1\r\nhost: %s\r\ncontent-length: %d\r\n%s\r\n"):format(
      request.method,
      node.prefix,
      request.path,
      node.authority,
      #request.body,
      request.headers
    ) .. request.body,
    deadline,
    request.watch
  )

  -- A node may reject a large request before it has read all of it, so there may be a response even
  -- if sending has failed.
  local fine, status, body, reusable = pcall(
    reader.response,
    setmetatable(
      { connection = connection, deadline = deadline, request = request, rest = "" },
      reader
    )
  )

  if sent and fine and reusable then
    connection:keep()
  else
    connection:close()
  end

  if fine then return status, body end
  if type(status) ~= "table" then error(status, 0) end
  return nil, problem or status[1], true
end

return M
