-- Drivers and proxies for conformance_spec.lua. README.md describes the drivers.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local json = require "moonclave.json"
local uv = require "luv"

local M = {}

local PROGRAMS = {
  javascript = { "node", "driver.mjs" },
  python = { "/usr/bin/python3", "driver.py" },
  lua = { "lua5.4", "driver.lua" },
}

local driver = {}
driver.__index = driver

---Starts a driver. `installed` is the folder with the packages and the drivers. Close the result.
function M.driver(client, installed, order)
  local folder = assert(uv.fs_mkdtemp(installed .. "/run-XXXXXX"))
  order.gate = folder .. "/gate"
  local self, text = { client = client, gate = order.gate }, json.encode(order)
  if PROGRAMS[client] then
    local program, file = table.unpack(PROGRAMS[client])
    self.process = cluster.process(
      "env",
      { "PYTHONPATH=python", "LUA_PATH=lua/?.lua;lua/?/init.lua;;", program, file, text },
      { cwd = installed, log = folder .. "/output" }
    )
  else
    local script = ("loadfile(%q)(%q)"):format(installed .. "/driver.lua", text)
    self.process = hosts.launch(client, folder, script)
  end
  return setmetatable(self, driver)
end

function driver:__close()
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
end

function driver:output() return self.client .. ":\n" .. cluster.read_file(self.process.log) end

---Returns the values of the events of one kind so far.
function driver:events(kind)
  local values = {}
  for line in self:output():gmatch('(%["' .. kind .. '",[^\n]*)\n') do
    values[#values + 1] = json.decode(line)[2]
  end
  return values
end

---Waits for the event of one kind with this number (default 1), and returns its value.
function driver:await(kind, number)
  return cluster.eventually("the event " .. kind, function()
    local exited, value = self.process.exited, self:events(kind)[number or 1]
    if exited and not value then
      error("no event " .. kind .. " from " .. self:output():sub(-2000))
    end
    return value, self:output():sub(-2000)
  end)
end

function driver:open_gate() cluster.write_file(self.gate, "") end

---Waits until the driver ends by itself, and raises unless it ends without an error.
function driver:join()
  assert(cluster.wait(self.process) == 0 and not self:events "error"[1], self:output())
end

---Starts a proxy for the leader. `requests` lists its requests, each with `path`, `headers` and
---`body`. on_request(request, forward) returns the response, false to close the connection, or nil
---to stay silent; forward() returns the node's response. Close the result.
function M.proxy(c, on_request)
  local listener, sockets, leader = uv.new_tcp(), {}, c:leader()
  local self = { requests = {}, connections = sockets }
  local function close(socket) return socket:is_closing() or socket:close() end

  local function serve(socket, head, body)
    local request = { path = head:match "^POST (%S+)", headers = {}, body = body }
    for _, name in ipairs { "idempotency-key", "moonclave-session", "moonclave-sequence" } do
      request.headers[name] = head:match(name:gsub("%-", "%%-") .. ": (%S+)")
    end
    table.insert(self.requests, request)
    local function forward() return c:http(leader, "POST", request.path, body, request) or false end
    local response = (on_request or forward)(request, forward)
    if response == false then return close(socket) end
    if not response or socket:is_closing() then return end
    local location = response.location and "location: " .. response.location .. "\r\n" or ""
    local format = "HTTP/1.1 %d X\r\n%scontent-length: %d\r\n\r\n%s"
    socket:write(format:format(response.status, location, #response.body, response.body))
  end

  assert(listener:bind("127.0.0.1", 0))
  listener:listen(16, function()
    local socket, text = uv.new_tcp(), ""
    sockets[#sockets + 1] = socket
    listener:accept(socket)
    socket:read_start(function(_, bytes)
      if not bytes then return close(socket) end
      text = text .. bytes
      local head, body = text:match "^(.-)\r\n\r\n(.*)"
      if not head or #body < tonumber(head:lower():match "content%-length: (%d+)" or 0) then
        return
      end
      text = ""
      cluster.spawn(function() serve(socket, head, body) end)
    end)
  end)
  self.url = "http://127.0.0.1:" .. listener:getsockname().port
  return setmetatable(self, {
    __close = function()
      listener:close()
      for _, socket in ipairs(sockets) do
        close(socket)
      end
    end,
  })
end

return M
