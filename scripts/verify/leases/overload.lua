-- 300 anonymous addresses each keep one public command of about 300 ms waiting on three nodes.
-- Meanwhile an agent on each node holds a lease, a lock and a job, each for 5 s at a time, and the
-- cluster runs a job of its own. None of these may end. A fourth agent is killed half-way, and its
-- lease, lock and job must end while the overload lasts.
--
-- Run this on an idle machine. A renewal waits for the few commands that are already in the log,
-- and a lock is given up after a wait of 3 s. The command is calibrated only at the start, so locks
-- are rightly lost if other programs later make it several times slower.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local uv = require "luv"

local SECONDS = tonumber(arg[1] or 60)
local ADDRESSES, COMMAND_MS, AGENTS = 300, 300, 3
local HERE = "scripts/verify/leases/"

local function now_ms() return uv.hrtime() // 1000000 end

local function token(c, role, name)
  return assert(secret.token(c.folder .. "/secret", role, name, os.time() + 90 * 86400))
end

local function call(c, path, arguments)
  local response = cluster.eventually("a response to " .. path, function()
    local response = c:http("n1", "POST", "/v1/" .. path, arguments or "{}")
    return response and response.status == 200 and response, response and response.body
  end)
  return (json.decode(response.body))
end

-- Returns the arguments with which the command `compute` takes about COMMAND_MS.
local function calibrate(c)
  local rounds, arguments = 2000000, nil
  for _ = 1, 4 do
    arguments = ('{"rounds":%d}'):format(rounds)
    local began = now_ms()
    for _ = 1, 3 do
      call(c, "command/compute", arguments)
    end
    rounds = rounds * 3 * COMMAND_MS // (now_ms() - began)
  end
  return arguments
end

-- ---- agents ----

local function printed(agent, word)
  local output = cluster.read_file(agent.log)
  assert(not agent.exited, output)
  return select(2, output:gsub(word, ""))
end

local function start_agent(c, number)
  local name, node = "agent-" .. number, c.nodes[c.names[number % 3 + 1]]
  return cluster.process("env", {
    "MOONCLAVE_TOKEN=" .. token(c, "write", name),
    "node",
    HERE .. "worker.mjs",
    name,
    "http://127.0.0.1:" .. node.http_port,
  }, { log = ("%s/%s.log"):format(c.folder, name) })
end

local function kill_agents(agents)
  for _, agent in ipairs(agents) do
    cluster.signal(agent, "sigkill")
    cluster.wait(agent)
  end
end

-- Returns how many leases, locks, agents' jobs and the cluster's own jobs have ended.
local function count_ended(c)
  local locks = 0
  for number = 1, AGENTS + 1 do
    local holder = call(c, "query/locks.holder", ('{"name":"agent-%d"}'):format(number))
    if type(holder) ~= "table" or not holder.owner then locks = locks + 1 end
  end
  return {
    leases = call(c, "query/ended"),
    locks = locks,
    jobs = call(c, "query/jobs.counts").dead,
    chores = call(c, "query/chores.counts").dead,
  }
end

local function report(title, ended)
  local line =
    "%s: %d leases, %d locks, %d jobs of agents and %d jobs of the cluster have ended"
  print(line:format(title, ended.leases, ended.locks, ended.jobs, ended.chores))
end

-- ---- the overload ----

local function note_applied(load)
  load.interval_ms_max =
    math.max(load.interval_ms_max, now_ms() - (load.applied_ms or now_ms()))
  load.applied_ms = now_ms()
end

-- Returns a client for cluster.all that keeps one command waiting until `load.is_over`.
local function visitor(c, number, load)
  local headers = {
    ["content-type"] = "application/json",
    ["x-forwarded-for"] = ("10.0.%d.%d"):format(number // 256, number % 256),
  }
  return function()
    local client = c:client(c.names[number % 3 + 1])
    while not load.is_over do
      local response =
        client:request("POST", "/v1/command/compute", load.arguments, { headers = headers })
      local status = response and response.status or 0
      load.statuses[status] = (load.statuses[status] or 0) + 1
      if status == 200 and not load.is_over then note_applied(load) end
    end
    client:close()
  end
end

-- Returns what has ended before the kill and at the end, and after how many ms all that the killed
-- agent held had ended.
local function observe(c, victim)
  local ends_ms, took_ms = now_ms() + SECONDS * 1000, nil
  cluster.sleep(SECONDS * 500)
  local before = count_ended(c)
  kill_agents { victim }
  local killed_ms = now_ms()
  while not took_ms and now_ms() < ends_ms do
    cluster.sleep(200)
    local jobs, leases = call(c, "query/jobs.counts").dead, call(c, "query/ended")
    if jobs > before.jobs and leases > before.leases then took_ms = now_ms() - killed_ms end
  end
  cluster.sleep(math.max(ends_ms - now_ms(), 0))
  return before, count_ended(c), took_ms
end

assert(SECONDS and SECONDS >= 30, "usage: run [SECONDS], with at least 30 seconds")
io.stdout:setvbuf "line"
cluster.run(function()
  local c <close> = cluster.new { app = HERE .. "public", patient = true, stable = true }
  cluster.write_file(c.folder .. "/secret", secret.make())
  assert(uv.fs_chmod(c.folder .. "/secret", tonumber("600", 8)))
  c.flags = {
    "--secret-file=" .. c.folder .. "/secret",
    "--trusted-proxies=127.0.0.1",
    "--command-steps-max=1000000000",
  }
  c.headers = { authorization = "Bearer " .. token(c, "admin", "verify") }
  c:start()
  local load = { arguments = calibrate(c), statuses = {}, interval_ms_max = 0 }

  local agents <close> = setmetatable({}, { __close = kill_agents })
  call(c, "command/chores.push")
  for number = 1, AGENTS + 1 do
    call(c, "command/jobs.push")
    agents[number] = start_agent(c, number)
    cluster.eventually(
      "an agent works",
      function() return printed(agents[number], "GRANTED") > 0 end
    )
  end
  assert(call(c, "query/chores.counts").ready == 0, "the cluster has not begun its own job")

  local clients, before, after, took_ms, lost = {}, nil, nil, nil, 0
  for number = 1, ADDRESSES do
    clients[number] = visitor(c, number, load)
  end
  table.insert(clients, function()
    local _ <close> = setmetatable({}, { __close = function() load.is_over = true end })
    before, after, took_ms = observe(c, agents[AGENTS + 1])
    for number = 1, AGENTS do
      lost = lost + printed(agents[number], "LOST")
    end
  end)
  cluster.all(clients)

  local applied, rejected = load.statuses[200] or 0, load.statuses[429] or 0
  print(("public commands: %d applied, %d rejected as overloaded"):format(applied, rejected))
  local pace = "they were calibrated to %d ms, and were answered at most %d ms apart"
  print(pace:format(COMMAND_MS, load.interval_ms_max))
  report(("%d s of overload"):format(SECONDS // 2), before)
  report(("%d s, and one agent killed"):format(SECONDS), after)
  print(("the live agents reported %d losses"):format(lost))
  assert(applied > 0 and rejected > 0, "the public commands have not overloaded the cluster")
  assert(
    before.leases + before.locks + before.jobs + after.chores + lost == 0,
    "leases were lost: if the commands were answered seconds apart, repeat this on an idle "
      .. "machine. MOONCLAVE_KEEP=1 keeps the logs"
  )
  assert(
    took_ms and after.leases == 1 and after.locks == 1 and after.jobs == 1,
    "exactly the lease, the lock and the job of the killed agent must end"
  )
  print(("the killed agent's lease and job were seen to end after %d ms"):format(took_ms))
end)
