-- The soak test: three nodes with a secret and default settings serve soak/fsm.lua over HTTP.
-- Writers send transfers with idempotency keys at a fixed rate, listeners follow live queries,
-- other clients never read their responses, an auditor scans all accounts, and the leader and a
-- follower are killed alternately.
--
-- Like a load balancer, the clients use only nodes that are ready. If a connection breaks, they ask
-- another node. A failure is a rejected, lost or repeated write, a wrong scan, a broken connection
-- or an election that no kill explains, or a warning about a limit. The cluster must also keep up,
-- and its memory and disk space must level off. The plot is written to build/soak.svg.
local cluster = require "support.cluster"
local harness = require "scripts.verify.cluster.harness"
local plot = require "scripts.verify.cluster.soak.plot"
local shell = require "support.shell"
local testbed = require "support.workloads.testbed"
local uv = require "luv"

local options = harness.options {
  minutes = 60,
  accounts = 1000000,
  commands_per_s = 2000,
  live_queries = 1000,
  stalled_readers = 100,
  scan_s = 10,
  kill_s = 300, -- at most half of the run
  sample_s = 10,
  timeout = "", -- another request_timeout_ms than the default
  judged = 1, -- 0: the run is too short to judge the rate and the growth, and gets no plot
}

local SECONDS = options.minutes * 60
local KILL_S = math.min(options.kill_s, SECONDS / 2)
local ACCOUNTS_PER_COMMAND = 10000
local COMMANDS_PER_WRITER_S = 10
-- A stalled reader connects again after this long, because it cannot see that it was dropped.
local STALL_S = 90
local GROWTH_MAX = 1.1 -- of the last third's peak over the middle third's

local t, c, is_over, expected_term
local commands, delays, samples, kills = 0, {}, {}, {}
local balances, hang_up = {}, {} -- by the number of the listener

-- Waits until `time_s`. Returns false, perhaps earlier, if the load has ended.
local function wait(time_s)
  while not is_over and time_s - t:elapsed_s() > 0.25 do
    cluster.sleep(200)
  end
  if not is_over and time_s > t:elapsed_s() then t:sleep_until(time_s) end
  return not is_over
end

-- Returns the node of the client with this number.
local function node_of(number)
  local name = c.names[number % 3 + 1]
  return t.down[name] and c.names[(number + 1 + number // 3 % 2) % 3 + 1] or name
end

-- Sends a request until it is answered. `client` has a `number`, and keeps the connection.
local function ask(client, method, path, body, key)
  local keyed =
    { headers = { authorization = c.headers.authorization, ["idempotency-key"] = key } }
  while true do
    local name = node_of(client.number)
    local process = c.nodes[name].process
    if process ~= client.process then
      if client.http then client.http:close() end
      client.node, client.process, client.http = name, process, c:client(name)
    end
    local answer, why = client.http:request(method, path, body, keyed)
    if answer then return answer end
    if not t.down[name] then
      t:fail("%s %s: the connection to %s is %s", method, path, name, why)
    end
    cluster.sleep(10)
  end
end

-- Sends a request that must succeed, and returns its result as a number.
local function must(method, path, body)
  local answer = assert(c:http(node_of(0), method, path, body))
  assert(answer.status == 200, answer.body)
  return tonumber(answer.body)
end

-- ---- the clients ----

-- A writer that has fallen behind its schedule catches up, so a pause of the cluster does not lower
-- the load.
local function write(number, writers)
  local client, count = { number = number }, 0
  local due = number / options.commands_per_s
  while wait(due) do
    count = count + 1
    local body = ('{"writer":%d,"from":%d,"to":%d}'):format(
      number,
      math.random(options.accounts),
      math.random(2 * options.live_queries)
    )
    local key = ("%016x-%d-%d"):format(math.random(0), number, count)
    local answer = ask(client, "POST", "/v1/command/transfer", body, key)
    while answer.status ~= 200 do
      t:fail("%s rejected a write: %s", client.node, answer.body)
      cluster.sleep(100)
      answer = ask(client, "POST", "/v1/command/transfer", body, key)
    end
    if tonumber(answer.body) ~= count then
      t:fail("transfer %d of a writer counted as %s", count, answer.body)
    end
    commands, delays[#delays + 1] = commands + 1, t:elapsed_s() - due
    due = due + writers / options.commands_per_s
  end
  if client.http then client.http:close() end
end

local function audit()
  local client = { number = 0 }
  while wait((client.number + 0.5) * options.scan_s) do
    local answer = ask(client, "GET", "/v1/query/audit")
    if kills[1] and answer.body:find "a member was lost while it had this query" then
      t:count "queries lost with a killed member"
    elseif tonumber(answer.body) == options.accounts * 1000 then
      t:count "scans"
    else
      t:fail("a scan returned %s", answer.body)
    end
    client.number = client.number + 1
  end
  if client.http then client.http:close() end
end

-- Opens a connection, and sends a GET request. Returns the socket, or nil if the node rejects the
-- connection.
local function open(name, path)
  local socket = uv.new_tcp()
  if
    cluster.await(
      function(resume) socket:connect("127.0.0.1", c.nodes[name].http_port, resume) end
    )
  then
    return socket:close()
  end
  socket:write(
    ("GET %s HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: %s\r\n\r\n"):format(
      path,
      c.headers.authorization
    )
  )
  return socket
end

-- Follows the balance of one account into `balances`, until `hang_up[id]` is called.
local function listen(id)
  local ends = false
  while not ends do
    local socket, text = open(node_of(id), "/v1/query/balance?live&id=" .. id), ""
    ends = socket
      and cluster.await(function(resume)
        hang_up[id] = function() resume(true) end
        socket:read_start(function(_, chunk)
          if not chunk then return resume(false) end
          text = text .. chunk
          for balance in text:gmatch "data: (%-?%d+)\n" do
            balances[id] = tonumber(balance)
            t:count "live results"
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
local function stall(number)
  local path = number % 2 == 0 and "/v1/query/export" or "/v1/query/page?live&limit=500"
  wait(math.min(STALL_S, SECONDS / 4) * number / options.stalled_readers)
  while not is_over do
    local socket = open(node_of(number), path)
    wait(t:elapsed_s() + STALL_S)
    if socket then socket:close() end
  end
end

-- ---- the operator ----

local function mebibytes(list) return ("%4.0f %4.0f %4.0f MiB"):format(table.unpack(list)) end

local function term() return t:status(c:leader()).term end

local function check_term(when)
  local now = term()
  if now ~= expected_term then
    t:fail("the term rose from %d to %d %s", expected_term, now, when)
  end
  expected_term = now
end

local function kill()
  while wait((#kills + 0.5) * KILL_S) do
    check_term "without a kill"
    local leader, kills_leader = c:leader(), #kills % 2 == 0
    local victim = kills_leader and leader or c:others(leader)[1]
    kills[#kills + 1] = { time_s = t:elapsed_s(), leader = kills_leader }
    t:kill(victim)
    if kills_leader then expected_term = term() end
    t:sleep(KILL_S / 30)
    t:revive(victim)
  end
end

-- A command's delay counts from the time at which it was due. Sizes are in MiB.
local function take_samples()
  local previous_s = 0
  while wait((#samples + 1) * options.sample_s) do
    table.sort(delays)
    local sample = { time_s = t:elapsed_s(), memory = {}, disk = {} }
    sample.commands_per_s = #delays / (sample.time_s - previous_s)
    sample.median_ms = 1000 * (delays[(#delays + 1) // 2] or 0)
    sample.longest_ms = 1000 * (delays[#delays] or 0)
    delays, previous_s, samples[#samples + 1] = {}, sample.time_s, sample

    for i, name in ipairs(c.names) do
      assert(not t:report_crash(name), "the run ends early")
      sample.memory[i] = testbed.resident_mib(c.nodes[name].process.pid)
      sample.disk[i] = shell.disk_bytes(c.nodes[name].data) / (1 << 20)
      local health = not t.down[name] and c:http(name, "GET", "/v1/health")
      local warning = health and health.body:match '"text":"([^"]* of the limit on [^"]*)'
      if warning then t:fail("%s warns: %s", name, warning) end
    end
    t:say(
      "%4.0f commands/s  median %6.1f ms  longest %4.0f ms  memory %s  disk %s",
      sample.commands_per_s,
      sample.median_ms,
      sample.longest_ms,
      mebibytes(sample.memory),
      mebibytes(sample.disk)
    )
  end
end

-- ---- the run ----

-- The load ends when its time is over, or when one of its parts raises an error.
local function run_load()
  local bodies, writers = {}, options.commands_per_s // COMMANDS_PER_WRITER_S
  local function add(body, ...)
    local arguments = { ... }
    table.insert(bodies, function()
      local ok, problem = xpcall(body, debug.traceback, table.unpack(arguments))
      is_over = true
      assert(ok, problem)
    end)
  end
  add(wait, SECONDS)
  add(audit)
  add(kill)
  add(take_samples)
  for number = 1, writers do
    add(write, number, writers)
  end
  for number = 1, options.stalled_readers do
    add(stall, number)
  end
  cluster.all(bodies)
end

local function verify()
  check_term "by the end"
  local transfers = must("GET", "/v1/query/transfers")
  if transfers ~= commands then
    t:fail("%d transfers were acknowledged, but the state has %d", commands, transfers)
  end
  for id = 1, options.live_queries do
    local balance = must("GET", "/v1/query/balance?id=" .. id)
    cluster.eventually(
      "listener " .. id .. " has the last balance",
      function() return balances[id] == balance end
    )
    hang_up[id]()
  end
end

-- Returns the largest figure of any node in one third of the run.
local function peak(field, third)
  local max = 0
  for i = #samples * (third - 1) // 3 + 1, #samples * third // 3 do
    max = math.max(max, table.unpack(samples[i][field]))
  end
  return max
end

local function judge()
  if commands / SECONDS < 0.99 * options.commands_per_s then
    t:fail "the cluster did not keep up"
  end
  for _, field in ipairs { "memory", "disk" } do
    local peaks = { peak(field, 1), peak(field, 2), peak(field, 3) }
    t:say("%s of a node, at most, in each third: %s", field, mebibytes(peaks))
    if peaks[3] > GROWTH_MAX * peaks[2] then t:fail("%s did not level off", field) end
  end
  shell.write(shell.build .. "/soak.svg", plot(samples, kills, options.minutes))
end

local SETTINGS = {
  app = shell.here .. "/scripts/verify/cluster/soak/fsm.lua",
  role = "write",
  flags = { options.timeout ~= "" and "--request-timeout-ms=" .. options.timeout or nil },
}

harness.run(SETTINGS, function(new)
  t, c = new, new.cluster:start()
  for first = 1, options.accounts, ACCOUNTS_PER_COMMAND do
    local last = math.min(options.accounts, first + ACCOUNTS_PER_COMMAND - 1)
    must("POST", "/v1/command/open", ('{"first":%d,"last":%d}'):format(first, last))
  end
  for id = 1, options.live_queries do
    cluster.spawn(function() listen(id) end)
  end
  expected_term = term()

  t:begin(SECONDS)
  run_load()
  verify()
  t:count("keyed commands", commands)
  if options.judged == 1 then judge() end
end)
