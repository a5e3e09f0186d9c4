-- HTTP requests whose answers do not end, such as server-sent events. Runs of "~" are dropped from
-- what is received, and "<end>" stands for the end of the connection or the last chunk.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}
local ATTEMPTS_MAX = 5

local Stream = { __close = function(self) self.socket:close() end }
Stream.__index = Stream

-- Removes the framing from a chunked body of server-sent events, which never contain "\r".
local function without_chunks(text)
  local head, body = text:match "^(.-\r\n)(\r\n.*)"
  if not head or not head:find "\ntransfer%-encoding: chunked" then return text end
  body = body:gsub("\r\n0\r\n\r\n.*", "<end>"):gsub("\r\n%x+\r\n", ""):gsub("\r\n", "")
  return head .. "\r\n" .. body
end

function Stream:read()
  self.socket:read_start(
    function(_, bytes) self.text = self.text .. (bytes or "<end>"):gsub("~+", "") end
  )
end

-- Waits until the text matches, and returns the match.
function Stream:sees(pattern)
  return cluster.eventually(
    "the stream has " .. pattern,
    function() return without_chunks(self.text):match(pattern), self.text end
  )
end

-- Sends a GET to the named node, or a POST if there is a body. `header` is a header line without
-- its line ending.
function M.open(c, name, path, header, body)
  local stream = setmetatable({ socket = uv.new_tcp(), text = "" }, Stream)
  local problem = cluster.await(
    function(done) stream.socket:connect("127.0.0.1", c.nodes[name].http_port, done) end
  )
  assert(not problem, problem)
  stream.socket:write(
    ("%s %s HTTP/1.1\r\nhost: localhost\r\n%s%s\r\n%s"):format(
      body and "POST" or "GET",
      path,
      header and header .. "\r\n" or "",
      body and "content-length: " .. #body .. "\r\n" or "",
      body or ""
    )
  )
  stream:read()
  return stream
end

-- Calls body(attempt), which counts the runs of live queries. All of them run again after an
-- outage, such as a stall of half a second. So `body` is repeated if it fails during one.
function M.without_outage(c, body)
  local function outages()
    local count = 0
    for _, name in ipairs(c.names) do
      count = count + select(2, c:log(name):gsub("the cluster was unavailable", ""))
    end
    return count
  end
  for attempt = 1, ATTEMPTS_MAX do
    local before = outages()
    local ok, problem = xpcall(body, debug.traceback, attempt)
    if ok then return end
    if attempt == ATTEMPTS_MAX then error(problem, 0) end
    cluster.eventually(
      "an outage that explains the failure",
      function() return outages() > before, problem end
    )
  end
end

return M
