-- Drivers and proxies for the conformance suite. README.md describes the drivers.
local clients = require "support.clients.packages"
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local json = require "moonclave.json"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local M = {}

M.NAME = "nodes.test" -- In a driver, this name has the addresses 127.0.0.1 to 127.0.0.3.

local PROGRAMS = {
  javascript = { "node", "driver.mjs" },
  python = { "/usr/bin/python3", "driver.py" },
  lua = { "lua5.4", "driver.lua" },
}

---Returns a new folder with the packages and the drivers.
function M.install()
  local folder = cluster.folder()
  clients.install(folder)
  shell.must("cp spec/system/clients/driver.* spec/system/clients/types.mts '%s'", folder)
  return folder
end

---Puts the packages and drivers of a release into a folder within `installed`, and returns that
---folder. Returns nil if git lacks the release's commit.
function M.unpack_release(installed, version)
  local folder = installed .. "/" .. version
  for _, release in ipairs(releases.list()) do
    if release.version == version and shell.run("git cat-file -e %s", release.commit) == 0 then
      shell.must(
        "mkdir -p '%s/node_modules' && git archive %s lua/moonclave_client src/clients"
          .. " 'spec/system/clients/driver.*' | (cd '%s' && tar -x && mv spec/system/clients/* ."
          .. " && mv src/clients/python . && mv src/clients/javascript node_modules/moonclave)",
        folder,
        release.commit,
        folder
      )
      return folder
    end
  end
end

---Returns true for a client that does not run inside another program, such as nginx.
function M.is_package(client) return PROGRAMS[client] ~= nil end

local driver = {}
driver.__index = driver

---Starts a driver. `installed` is the result of M.install. Close the result.
function M.driver(client, installed, order)
  local folder = assert(uv.fs_mkdtemp(installed .. "/run-XXXXXX"))
  order.gate = folder .. "/gate"
  local self, text = { client = client, gate = order.gate }, json.encode(order)
  local environment = order.addresses[1]:find(M.NAME, 1, true)
      and {
        "LD_PRELOAD=" .. assert(shim.library()),
        "MOONCLAVE_SHIM_HOSTS=" .. M.NAME .. "=127.0.0.1,127.0.0.2,127.0.0.3",
      }
    or {}
  environment[#environment + 1] = order.ca_file and "NODE_EXTRA_CA_CERTS=" .. order.ca_file
  if PROGRAMS[client] then
    local program, file = table.unpack(PROGRAMS[client])
    local words =
      { "PYTHONPATH=python", "LUA_PATH=lua/?.lua;lua/?/init.lua;;", program, file, text }
    self.process = cluster.process(
      "env",
      table.move(words, 1, #words, #environment + 1, environment),
      { cwd = installed, log = folder .. "/output" }
    )
  else
    local script = ("loadfile(%q)(%q)"):format(installed .. "/driver.lua", text)
    self.process = hosts.launch(client, folder, script, nil, environment)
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

---Starts a proxy for the leader. `requests` lists its requests, each with `path`, `headers`,
---`token` and `body`. on_request(request, forward) returns the response, false to close the
---connection, or nil to stay silent; forward() returns the node's response. The response
---{ cut = TEXT, status } breaks off after that text. `checks` counts the requests for /readyz,
---which get the status `readiness`, or no response if that is false. Close the result.
function M.proxy(c, on_request)
  local listener, sockets, leader = uv.new_tcp(), {}, c:leader()
  local self = { requests = {}, connections = sockets, checks = 0, readiness = 200 }
  local function close(socket) return socket:is_closing() or socket:close() end

  local function serve(socket, head, body)
    if head:find "^GET /readyz" then
      self.checks = self.checks + 1
      local format = "HTTP/1.1 %d X\r\ncontent-length: 2\r\n\r\n{}"
      return self.readiness and socket:write(format:format(self.readiness))
    end
    local request =
      { path = head:match "^POST (%S+)", headers = {}, body = body, chunked = true }
    request.token = head:match "Bearer (%S+)"
    for _, name in ipairs { "idempotency-key", "moonclave-session", "moonclave-sequence" } do
      request.headers[name] = head:match(name:gsub("%-", "%%-") .. ": (%S+)")
    end
    table.insert(self.requests, request)
    local function forward() return c:http(leader, "POST", request.path, body, request) or false end
    local response = (on_request or forward)(request, forward)
    if response == false then return close(socket) end
    if not response or socket:is_closing() then return end
    if response.cut then
      local format = "HTTP/1.1 %d X\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n%s\r\n"
      return socket:write(
        format:format(response.status or 200, #response.cut, response.cut),
        function() close(socket) end
      )
    end
    -- If Tarantool could use a connection again, its libcurl would repeat a request by itself.
    local headers = (head:lower():match "connection: close" and "connection: close\r\n" or "")
      .. (response.location and "location: " .. response.location .. "\r\n" or "")
    local format = "HTTP/1.1 %d X\r\n%scontent-length: %d\r\n\r\n%s"
    socket:write(format:format(response.status, headers, #response.body, response.body))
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

---Returns a URL with the host M.NAME, which the nodes accept from their next start on.
function M.common_url(c, scheme)
  local url = ("%s://%s:%d"):format(scheme, M.NAME, cluster.free_port(c.claims))
  table.insert(c.flags, "--http-origins=" .. url)
  return url
end

---Relays the addresses of a URL from M.common_url to these local ports. Close the result.
function M.one_name(url, ports)
  local port, handles = tonumber(url:match "%d+$"), {}
  local function new_tcp()
    handles[#handles + 1] = uv.new_tcp()
    return handles[#handles]
  end
  local function pipe(from, to)
    from:read_start(function(_, bytes) return bytes and to:write(bytes) or to:shutdown() end)
  end
  for i, target in ipairs(ports) do
    local listener = new_tcp()
    assert(listener:bind("127.0.0." .. i, port))
    assert(listener:listen(128, function()
      local outer, inner = new_tcp(), new_tcp()
      listener:accept(outer)
      inner:connect("127.0.0.1", target, function(problem)
        if problem then return outer:shutdown() end
        pipe(outer, inner)
        pipe(inner, outer)
      end)
    end))
  end
  return setmetatable({}, {
    __close = function()
      for _, handle in ipairs(handles) do
        handle:close()
      end
    end,
  })
end

return M
