-- HTTP requests whose answers do not end, such as server-sent events. Runs of "~" are dropped from
-- what is received, and "<end>" stands for the end of the connection.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}

local Stream = { __close = function(self) self.socket:close() end }
Stream.__index = Stream

function Stream:read()
  self.socket:read_start(
    function(_, bytes) self.text = self.text .. (bytes or "<end>"):gsub("~+", "") end
  )
end

-- Waits until the text matches, and returns the match.
function Stream:sees(pattern)
  return cluster.eventually(
    "the stream has " .. pattern,
    function() return self.text:match(pattern), self.text end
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

return M
