-- Real clusters in which an entry runs until the spec lets it end, without using the processor. The
-- command `put`, the timer `put_later`, the migration and the fill each wait at a gate, of which
-- every node has its own.
--
--   local b <close> = blocked.new()
--   b:close_gate "a"              -- on all nodes
--   local request = b:send("put", "a")
--   local index = b:await_named()
--   b:skip(index)
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local networks = require "support.faults.network"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local M = {}

local LIMIT_MS = 600000
local RESTART_MS = 300

-- The loop makes the call long enough to leave the event loop before it waits.
local FSM = [[
local function wait(key)
  for _ = 1, 400000 do end
  return "wait for " .. key < "x"
end
local fsm = { version = %d, commands = {}, queries = {} }
function fsm.init() return { keys = {} } end
function fsm.migrate(state) wait "migration" return state end
function fsm.commands.put(state, args) state.keys[args.key] = wait(args.key) end
function fsm.commands.put_later(state, args) state.keys[args.key] = wait(args.key) end
function fsm.commands.schedule(_, args, ctx) ctx.after(1, "put_later", { key = args.key }) end
function fsm.queries.has(state, args) return { has = state.keys[args.key] == true } end
fsm.sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.commands.insert(_, _, ctx) ctx.sql.put("t", { id = 1 }) end
%s
return fsm
]]
local FILL = [[
local function fill() return wait "fill" and 1 end
fsm.sql.tables.t.columns.n = { type = "integer?", fill = fill }
]]

local Blocked = {}
Blocked.__index = Blocked

---Starts three nodes. The result has their cluster `c`, their `network`, and the paths of a
---`next_app` with a migration and of a `fill_app` with a new column. With `options.has_secret`,
---requests and commands use an admin token.
function M.new(options)
  options = options or {}
  local c = cluster.new { patient = true }
  local self = setmetatable(
    { c = c, next_app = c.folder .. "/next", fill_app = c.folder .. "/fill", exits = {} },
    Blocked
  )
  self.network = networks.new(c)

  if options.has_secret then
    self.secret_file = c.folder .. "/secret"
    shell.must("'%s' secret > '%s'", cluster.program, self.secret_file)
    c.flags = { "--secret-file=" .. self.secret_file }
    self.token = assert(secret.token(self.secret_file, "admin", "ann", os.time() + 86400))
    c.headers = { authorization = "Bearer " .. self.token }
  end

  c.app = c.folder .. "/app"
  shell.write_files(c.folder, {
    ["app/fsm.lua"] = FSM:format(1, ""),
    ["next/fsm.lua"] = FSM:format(2, ""),
    ["fill/fsm.lua"] = FSM:format(1, FILL),
  })
  local sanitizer, library = table.unpack(shim.gated_strcoll(c.folder .. "/gates"))
  function c.options.wrap(_, name, program, arguments)
    local gates = ("GATES=%s/gate-%s-"):format(c.folder, name)
    return "/usr/bin/env", { sanitizer, library, gates, program, table.unpack(arguments) }
  end

  local ok, problem = xpcall(c.start, debug.traceback, c)
  if ok then return self end
  self:__close()
  error(problem, 0)
end

function Blocked:__close()
  self.is_supervised = false
  self.c:close()
  self.network:__close()
end

---Restarts each node that exits, within `restart_ms`, and lists the exit codes in `exits`.
function Blocked:supervise(restart_ms)
  self.is_supervised = true
  cluster.spawn(function()
    while self.is_supervised do
      for name, node in pairs(self.c.nodes) do
        if node.process.exited then
          table.insert(self.exits, node.process.code)
          self.c:launch(name)
        end
      end
      cluster.sleep(restart_ms or RESTART_MS)
    end
  end)
end

local function gates(self, key, ...)
  local paths = {}
  for i, name in ipairs(... and { ... } or self.c.names) do
    paths[i] = ("%s/gate-%s-%s"):format(self.c.folder, name, key)
  end
  return paths
end

---Makes the calls with this key wait on the named nodes, or on all.
function Blocked:close_gate(key, ...)
  for _, path in ipairs(gates(self, key, ...)) do
    cluster.write_file(path, "")
  end
end

function Blocked:open_gate(key, ...)
  for _, path in ipairs(gates(self, key, ...)) do
    os.remove(path)
  end
end

---Sends a command to the leader without waiting. Returns a table that gets `is_over`, and the HTTP
---`status` if there is a response.
function Blocked:send(command, key)
  local request, leader = {}, self.c:leader()
  cluster.spawn(function()
    local path = ("/v1/command/%s?timeout=%d"):format(command, LIMIT_MS // 1000)
    local body = ('{"key": "%s"}'):format(key)
    local response = self.c:http(leader, "POST", path, body, { limit_ms = LIMIT_MS })
    request.is_over, request.status = true, response and response.status
  end)
  return request
end

---Returns whether a node's state has the key, or nil if the node does not say.
function Blocked:has(name, key, consistency)
  local path = "/v1/query/has?timeout=1&consistency=" .. (consistency or "linearizable")
  local body = ('{"key": "%s"}'):format(key)
  local response = self.c:http(name, "POST", path, body, { limit_ms = 2000 })
  if response and response.status == 200 then return json.decode(response.body).has end
end

---Returns a node's status, or an empty table.
function Blocked:status(name) return json.decode(self.c:status(name) or "{}") end

---Waits until the named nodes, or all, report a long entry. Returns its index.
function Blocked:await_named(...)
  local index
  for _, name in ipairs(... and { ... } or self.c.names) do
    index = cluster.eventually(
      name .. " names the entry",
      function() return (self:status(name).long_entry or {}).index end
    )
  end
  return index
end

---Waits until a node has halted.
function Blocked:await_halted(name)
  cluster.eventually(
    name .. " has halted",
    function() return (self:status(name).halted_at or 0) > 0, self.c:log(name) end
  )
end

---Kills the named nodes twice while they run the next entry, which makes them halt before it in
---every release. Returns its index.
function Blocked:halt_by_kills(...)
  local index
  for kills = 0, 1 do
    for _, name in ipairs { ... } do
      local last, crashes
      cluster.eventually(name .. " waits at a gate", function()
        -- The second field of this file is the entry that is being applied. It is the killed
        -- process's until the next one has counted that crash in the fourth field.
        local page = cluster.read_file(self.c.nodes[name].data .. "/applying")
        last, index, crashes = index, string.unpack("<I8 xxxxxxxx I8", page, 9)
        cluster.sleep(500)
        return index > 0 and index == last and crashes >= kills
      end)
    end
    self.c:kill(...)
    self.c:launch(...)
  end
  for _, name in ipairs { ... } do
    self:await_halted(name)
  end
  return index
end

---Runs a command of `moonclave` against the cluster. Returns its exit code and its output.
function Blocked:run(...)
  local addresses = {}
  for i, name in ipairs(self.c.names) do
    addresses[i] = self.c:address(name)
  end
  local words = { ... }
  words[#words + 1] = "--addr=" .. table.concat(addresses, ",")
  table.insert(words, 1, cluster.program)
  if self.token then table.insert(words, 1, "MOONCLAVE_TOKEN=" .. self.token) end
  return cluster.execute("/usr/bin/env", words, { limit_ms = LIMIT_MS })
end

function Blocked:skip(index, ...)
  return self:run("repair", "skip", tostring(index), "--yes", ...)
end

---Waits until all nodes answer a query and have the same hashes. Returns whether they have the key.
function Blocked:await_agreement(key)
  local has
  cluster.eventually("all nodes serve, and agree", function()
    local seen = {}
    for i, name in ipairs(self.c.names) do
      has = self:has(name, key)
      local status = self:status(name)
      seen[i] = ("%s %s %s %s"):format(
        has,
        status.applied_index,
        status.state_hash,
        status.chain
      )
      if has == nil or seen[i] ~= seen[1] then
        return false, table.concat(seen, ", ") .. "\n" .. self.c:log(name):sub(-3000)
      end
    end
    return true
  end)
  return has
end

return M
