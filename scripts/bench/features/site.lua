-- A site is one node of one program, with the peers that its rows need. The peers start at their
-- first use.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local native = require "native.bench"
local requests = require "scripts.bench.support.requests"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local M = {}
local IDLE_S = 10 -- The node closes a connection that stays idle for much longer.

---@class features.Site
---@field name "this"|"other"
---@field program string
---@field cluster table a cluster of spec/support/cluster.lua, with the node n1
---@field client table its HTTP client
---@field sent number the time of that client's last request
---@field redis? table
---@field serial integer
---@field overhead number the seconds that the last measurement waited for the node to become idle
local Site = {}
Site.__index = Site

---Returns a site whose node has not started yet.
---@param subject { name: "this"|"other", program: string }
---@param app? string
---@param flags string[]
---@return features.Site
function M.new(subject, app, flags)
  local c = systems.moonclave {
    nodes = 1,
    app = app or "scripts/bench/features/app",
    flags = flags,
    program = subject.program,
  }
  local site = { name = subject.name, program = subject.program, serial = 0, overhead = 0 }
  site.cluster, site.client, site.sent = c, c:client "n1", kit.now()
  return setmetatable(site, Site)
end

function Site:close()
  self.client:close()
  self.cluster:close()
  if self.redis then self.redis:close() end
end

---Returns a number that it has not returned before.
---@return integer
function Site:next()
  self.serial = self.serial + 1
  return self.serial
end

---@param name string
---@return string path a file in the site's folder
function Site:path(name) return self.cluster.folder .. "/" .. name end

---Sends a POST, or a GET if there is no body, and returns the decoded response.
---@param path string
---@param body? any
---@return any
function Site:send(path, body)
  if kit.now() - self.sent > IDLE_S then self.client:close() end
  self.sent = kit.now()
  return requests.send(self.client, path, body and json.encode(body))
end

---@param name string
---@param arguments? table
---@return any
function Site:command(name, arguments) return self:send("/v1/command/" .. name, arguments or {}) end

---@param name string
---@param arguments? table
---@return any
function Site:query(name, arguments) return self:send("/v1/query/" .. name, arguments or {}) end

---Runs a program that must succeed, and returns its output.
---@param program string
---@param ... string
---@return string
function Site.run(_, program, ...) return kit.output(cluster.process(program, { ... })) end

---Runs a command of the site's program against its node, and returns the output.
---@param ... string
---@return string
function Site:tool(...)
  local words = { ... }
  table.insert(words, "--addr=" .. self.cluster:address "n1")
  return self:run(self.program, table.unpack(words))
end

---Runs a script in the sqlite3 shell, on the site's own database, and returns the output.
---@param script string
---@return string
function Site:sqlite(script)
  shell.write(self:path "script.sql", script)
  local read = ".read " .. shell.quote(self:path "script.sql")
  return self:run("sqlite3", "-bail", "-json", self:path "floor.db", read)
end

---Returns the site's server of Valkey or Redis, which syncs each write as the node does.
---@return table
function Site:peer()
  self.redis = self.redis
    or systems.redis({ program = systems.current "valkey-server" }):start()
  return self.redis
end

---Sends commands to the peer one at a time, and returns the responses. None may be an error.
---@param lines string
---@return string
function Site:redis_cli(lines)
  local port, path = tostring(self:peer().nodes.n1.port), self:path "commands.txt"
  shell.write(path, lines)
  local output = self:run("sh", "-c", 'redis-cli -p "$0" --no-raw <"$1"', port, path)
  assert(not output:find("(error)", 1, true), output:sub(1, 300))
  return output
end

---Returns the processor seconds of the programs that `body` runs, and of the node with its workers
---until it is idle again. The benchmark's own process is left out.
---@param body fun()
---@return number
function Site:time(body)
  local before = kit.processor_seconds(self.cluster) + native.ended_seconds()
  body()
  local ended = kit.now()
  kit.settle(self.cluster)
  self.overhead = kit.now() - ended
  return kit.processor_seconds(self.cluster) + native.ended_seconds() - before
end

return M
