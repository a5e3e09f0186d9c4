-- The soak test: three nodes with a secret and default settings serve ledger/fsm.lua over HTTP.
-- Writers send transfers with idempotency keys at a fixed rate, listeners follow live queries,
-- other clients never read their responses, an auditor scans all accounts, and the leader and a
-- follower are killed alternately.
--
-- Like a load balancer, the clients use only nodes that are ready. If a connection breaks, they ask
-- another node.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local ACCOUNTS_PER_COMMAND = 10000
local COMMANDS_PER_WRITER_S = 10
-- A stalled reader connects again after this long, because it cannot see that it was dropped.
local STALL_S = 90

local function now() return uv.hrtime() / 1e9 end
local function sleep_until(time) cluster.sleep(math.max(0, math.ceil((time - now()) * 1000))) end

local soak = {}
soak.__index = soak

function soak:fail(format, ...)
  local failures = self.result.failures
  failures[#failures + 1] = ("%.1f s: " .. format):format(now() - self.began, ...)
end

-- Waits until `time`. Returns false, perhaps earlier, if the load has ended.
function soak:wait(time)
  while not self.over and time - now() > 0.25 do
    cluster.sleep(200)
  end
  if not self.over and time > now() then sleep_until(time) end
  return not self.over
end

-- Returns the node of the client with this number.
function soak:node_of(number)
  local name = self.c.names[number % 3 + 1]
  return name == self.down and self.c.names[(number + 1 + number // 3 % 2) % 3 + 1] or name
end

-- Sends a request until it is answered. `client` has a `number`, and keeps the connection.
function soak:ask(client, method, path, body, key)
  local options =
    { headers = { authorization = self.c.headers.authorization, ["idempotency-key"] = key } }
  while true do
    local name = self:node_of(client.number)
    local process = self.c.nodes[name].process
    if process ~= client.process then
      if client.http then client.http:close() end
      client.node, client.process, client.http = name, process, self.c:client(name)
    end
    local answer, why = client.http:request(method, path, body, options)
    if answer then return answer end
    if name ~= self.down then
      self:fail("%s %s: the connection to %s is %s", method, path, name, why)
    end
    cluster.sleep(10)
  end
end

-- Sends a request that must succeed, and returns its result as a number.
function soak:must(method, path, body)
  local answer = assert(self.c:http(self:node_of(0), method, path, body))
  assert(answer.status == 200, answer.body)
  return tonumber(answer.body)
end

-- ---- the clients ----

-- A writer that has fallen behind its schedule catches up, so a pause of the cluster does not lower
-- the load.
function soak:write(number, writers)
  local plan, result, client, count = self.plan, self.result, { number = number }, 0
  local due = self.began + number / plan.commands_per_s
  while self:wait(due) do
    count = count + 1
    local body = ('{"writer":%d,"from":%d,"to":%d}'):format(
      number,
      math.random(plan.accounts),
      math.random(2 * plan.live_queries)
    )
    local key = ("%016x-%d-%d"):format(math.random(0), number, count)
    local answer = self:ask(client, "POST", "/v1/command/transfer", body, key)
    while answer.status ~= 200 do
      self:fail("%s rejected a write: %s", client.node, answer.body)
      cluster.sleep(100)
      answer = self:ask(client, "POST", "/v1/command/transfer", body, key)
    end
    if tonumber(answer.body) ~= count then
      self:fail("transfer %d of a writer counted as %s", count, answer.body)
    end
    result.commands, self.delays[#self.delays + 1] = result.commands + 1, now() - due
    due = due + writers / plan.commands_per_s
  end
  if client.http then client.http:close() end
end

function soak:audit()
  local plan, client = self.plan, { number = 0 }
  while self:wait(self.began + (self.result.scans + 0.5) * plan.scan_s) do
    local answer = self:ask(client, "GET", "/v1/query/audit")
    if tonumber(answer.body) ~= plan.accounts * 1000 then
      self:fail("a scan returned %s", answer.body)
    end
    self.result.scans = self.result.scans + 1
    client.number = self.result.scans
  end
  if client.http then client.http:close() end
end

-- Opens a connection, and sends a GET request. Returns the socket, or nil if the node rejects the
-- connection.
function soak:open(name, path)
  local socket = uv.new_tcp()
  if
    cluster.await(
      function(resume) socket:connect("127.0.0.1", self.c.nodes[name].http_port, resume) end
    )
  then
    return socket:close()
  end
  socket:write(
    ("GET %s HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: %s\r\n\r\n"):format(
      path,
      self.c.headers.authorization
    )
  )
  return socket
end

-- Follows the balance of one account into self.balances, until self.hang_up[id] is called.
function soak:listen(id)
  local ends = false
  while not ends do
    local socket, text = self:open(self:node_of(id), "/v1/query/balance?live&id=" .. id), ""
    ends = socket
      and cluster.await(function(resume)
        self.hang_up[id] = function() resume(true) end
        socket:read_start(function(_, chunk)
          if not chunk then return resume(false) end
          text = text .. chunk
          for balance in text:gmatch "data: (%-?%d+)\n" do
            self.balances[id], self.result.live_results =
              tonumber(balance), self.result.live_results + 1
          end
          text = text:match "[^\n]*$"
        end)
      end)
    if socket then socket:close() end
    if not ends then cluster.sleep(math.random(100, 1000)) end
  end
end

-- Half of the stalled readers ask for an answer of 4 MB. The others follow a large result that
-- changes all the time.
function soak:stall(number)
  local path = number % 2 == 0 and "/v1/query/export" or "/v1/query/page?live&limit=500"
  local due = self.began
    + math.min(STALL_S, self.plan.seconds / 4) * number / self.plan.stalled_readers
  self:wait(due)
  while not self.over do
    local socket = self:open(self:node_of(number), path)
    self:wait(now() + STALL_S)
    if socket then socket:close() end
  end
end

-- ---- the operator ----

local function term_of(status) return tonumber(status:match '"stopping":%a+,.-"term":(%d+)') end

function soak:term() return term_of(self.c:status(self.c:leader())) end

function soak:check_term(when)
  local term = self:term()
  if term ~= self.expected_term then
    self:fail("the term rose from %d to %d %s", self.expected_term, term, when)
  end
  self.expected_term = term
end

function soak:kill()
  local c, kills = self.c, self.result.kills
  while self:wait(self.began + (#kills + 0.5) * self.plan.kill_s) do
    self:check_term "without a kill"
    local leader, kills_leader = c:leader(), #kills % 2 == 0
    self.down = kills_leader and leader or c:others(leader)[1]
    kills[#kills + 1] = { time_s = now() - self.began, leader = kills_leader }
    c:kill(self.down)
    if kills_leader then self.expected_term = self:term() end
    sleep_until(now() + self.plan.kill_s / 30)
    c:start(self.down)
    self.down = nil
  end
end

function soak:sample()
  local samples, previous = self.result.samples, self.began
  while self:wait(self.began + (#samples + 1) * self.plan.sample_s) do
    local delays, time = self.delays, now()
    table.sort(delays)
    local sample = {
      time_s = time - self.began,
      commands_per_s = #delays / (time - previous),
      memory = {},
      disk = {},
      median_s = delays[(#delays + 1) // 2] or 0,
      longest_s = delays[#delays] or 0,
    }
    self.delays, previous, samples[#samples + 1] = {}, time, sample
    for i, name in ipairs(self.c.names) do
      local node = self.c.nodes[name]
      local resident =
        cluster.read_file("/proc/" .. node.process.pid .. "/status"):match "VmRSS:%s*(%d+)"
      sample.memory[i], sample.disk[i] = (resident or 0) * 1024, shell.disk_bytes(node.data)
      if node.process.exited and name ~= self.down then
        error(name .. " has ended:\n" .. self.c:log(name))
      end
      local health = name ~= self.down and self.c:http(name, "GET", "/v1/health")
      local warning = health and health.body:match '"text":"([^"]* of the limit on [^"]*)'
      if warning then self:fail("%s warns: %s", name, warning) end
    end
    if self.plan.on_sample then self.plan.on_sample(sample, self.result) end
  end
end

-- ---- the run ----

function soak:load()
  local plan = self.plan
  local writers = plan.commands_per_s // COMMANDS_PER_WRITER_S
  local bodies = {
    function()
      self:wait(self.began + plan.seconds)
      self.over = true
    end,
  }
  local function add(method, ...)
    local arguments = { ... }
    bodies[#bodies + 1] = function()
      local ok, problem = xpcall(method, debug.traceback, self, table.unpack(arguments))
      self.over = self.over or not ok
      assert(ok, problem)
    end
  end
  add(self.audit)
  add(self.kill)
  add(self.sample)
  for number = 1, writers do
    add(self.write, number, writers)
  end
  for number = 1, plan.stalled_readers do
    add(self.stall, number)
  end
  cluster.all(bodies)
end

function soak:verify()
  self:check_term "by the end"
  local transfers = self:must("GET", "/v1/query/transfers")
  if transfers ~= self.result.commands then
    self:fail(
      "%d transfers were acknowledged, but the state has %d",
      self.result.commands,
      transfers
    )
  end
  for id = 1, self.plan.live_queries do
    local balance = self:must("GET", "/v1/query/balance?id=" .. id)
    cluster.eventually(
      "listener " .. id .. " has the last balance",
      function() return self.balances[id] == balance end
    )
    self.hang_up[id]()
  end
end

-- Runs the soak test. Call it within cluster.run.
-- plan: seconds, accounts, commands_per_s, live_queries, stalled_readers; the periods scan_s,
-- kill_s and sample_s; optionally on_sample(sample, result), and one more `flag` for the nodes.
-- Returns { failures = { text }, commands, scans, live_results, kills = { { time_s, leader } },
-- samples = { { time_s, commands_per_s, median_s, longest_s, memory, disk } } }. `memory` and
-- `disk` have the bytes of each node. A command's delay counts from the time at which it was due. A
-- failure is a rejected, lost or repeated write, a wrong scan, a broken connection or an election
-- that no kill explains, or a warning about a limit.
return function(plan)
  local c <close> = cluster.new { app = false }
  cluster.write_file(c.folder .. "/secret", select(2, cluster.moonclave "secret"))
  uv.fs_chmod(c.folder .. "/secret", tonumber("600", 8))
  c.app, c.flags =
    uv.cwd() .. "/spec/support/apps/ledger",
    { "--secret-file=" .. c.folder .. "/secret", plan.flag }
  local _, token = cluster.moonclave("token", "--name=ledger", "--role=write", c.flags[1])
  c.headers = { authorization = "Bearer " .. token:match "%S+" }
  c:start()
  local result =
    { failures = {}, commands = 0, scans = 0, live_results = 0, kills = {}, samples = {} }
  local self = setmetatable(
    { c = c, plan = plan, result = result, delays = {}, balances = {}, hang_up = {} },
    soak
  )
  for first = 1, plan.accounts, ACCOUNTS_PER_COMMAND do
    local last = math.min(plan.accounts, first + ACCOUNTS_PER_COMMAND - 1)
    self:must("POST", "/v1/command/open", ('{"first":%d,"last":%d}'):format(first, last))
  end
  for id = 1, plan.live_queries do
    cluster.spawn(function() self:listen(id) end)
  end
  self.expected_term, self.began = self:term(), now()
  self:load()
  self:verify()
  return result
end
