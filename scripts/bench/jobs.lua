-- `make bench WHAT=jobs`: BullMQ while leaders are killed, on examples/redis and on Redis with
-- Sentinel (README.md).
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local options = kit.options { { "kills", 30, "how often the leader or the master is killed" } }
local JOBS, WORKERS, PROGRAM = kit.shrunk(100000), 4, "scripts/bench/support/jobs.js"
local FIGURES = {
  { "added", "jobs acknowledged to the producer" },
  { "failovers", "failovers" },
  { "broken", "times that a worker lost its connection" },
  { "lost", "**jobs never done**" },
  { "twice", "jobs done twice where a worker had lost its lock" },
  { "unexplained", "**jobs done twice otherwise**" },
  { "error", "other errors that workers saw" },
  { "seconds", "seconds" },
}
local rows = { { "" } }
for i, figure in ipairs(FIGURES) do
  rows[i + 1] = { figure[2] }
end

-- What the workers' records say (jobs.js). Of the runs of a job, all but one must have ended
-- without their lock.
local function judge(records)
  local figures = { added = JOBS, lost = 0, twice = 0, unexplained = 0, broken = 0, error = 0 }
  local jobs = {}
  for id = 1, JOBS do
    jobs["j" .. id] = { run = 0, unlocked = 0 }
  end
  for kind, rest in records:gmatch "(%a+) ?([^\n]*)\n" do
    if kind == "error" then kit.say("a worker saw: %s", rest) end
    local counts = figures[kind] and figures or jobs[rest]
    counts[kind] = counts[kind] + 1
  end
  for _, job in pairs(jobs) do
    local outcome = job.run == 0 and "lost"
      or job.run > job.unlocked + 1 and "unexplained"
      or job.run > 1 and "twice"
    if outcome then figures[outcome] = figures[outcome] + 1 end
  end
  return figures
end

-- Kills the leader in the middle of each share of the jobs. Besides the methods of a cluster, `c`
-- has servers(number) for jobs.js, and rejoin(name), which starts a killed node and waits until
-- another failover is possible.
local function run(title, c)
  local began, records = kit.now(), c.folder .. "/records"
  local workers <close> = setmetatable({}, {
    __close = function(list)
      for _, worker in ipairs(list) do
        cluster.signal(worker, "sigkill")
      end
    end,
  })
  for i = 1, WORKERS do
    workers[i] = cluster.nodejs(
      { PROGRAM, c.servers(i), "work", records },
      { log = c.folder .. "/workers.log" }
    )
  end
  for kill = 1, options.kills do
    local name = c:leader()
    local victim = c.nodes[name].process
    kit.nodejs {
      PROGRAM,
      c.servers(kill),
      "add",
      tostring(JOBS * (kill - 1) // options.kills + 1),
      tostring(JOBS * kill // options.kills),
      tostring(victim.pid),
    }
    cluster.wait(victim)
    c.rejoin(name)
  end
  kit.nodejs { PROGRAM, c.servers(0), "drain" }
  for _, worker in ipairs(workers) do
    cluster.signal(worker, "sigterm")
  end
  for _, worker in ipairs(workers) do
    cluster.wait(worker)
    assert(worker.code == 0, cluster.read_file(worker.log))
  end
  local figures = judge(cluster.read_file(records))
  figures.failovers, figures.seconds = c.failovers(), kit.now() - began
  table.insert(rows[1], title)
  for i, figure in ipairs(FIGURES) do
    table.insert(rows[i + 1], figures[figure[1]])
  end
  return figures
end

-- A restarted node runs the scripts since its last snapshot again. Early snapshots keep that short.
local function moonclave()
  local c <close> =
    systems.redis_app { flags = kit.split("--snapshot-log-bytes=4194304," .. options.flags) }
  local failovers = 0
  function c.servers(number) return ("moonclave:%d:%d"):format(c.redis_port, number % 3) end
  function c.failovers() return failovers end
  function c.rejoin(name)
    c:leader()
    failovers = failovers + 1
    c:launch(name)
    kit.time_until(name .. " is ready", kit.now(), function() return c:ready(name) end)
  end
  local figures = run("Moonclave, 3 nodes", c:start())
  assert(figures.lost == 0 and figures.unexplained == 0, "a promise is broken")
end

local REDIS = 'appendonly yes\nappendfsync always\nsave ""\nrepl-diskless-sync-delay 0\n'
local SENTINEL = [[
sentinel monitor jobs %s 1
sentinel down-after-milliseconds jobs 1000
sentinel failover-timeout jobs 3000]]

-- n1 and n2 are Redis, and n3 is the Sentinel. A killed master returns as the replica of the new
-- one.
local function sentinel()
  local master = "n1"
  local c <close> = cluster.new {
    wrap = function(c, name)
      local node = c.nodes[name]
      shell.must("mkdir -p %s", shell.quote(node.data))
      local source = "127.0.0.1 " .. c.nodes[master].port
      local rest = name == "n3" and SENTINEL:format(source)
        or REDIS .. (name == master and "" or "replicaof " .. source)
      cluster.write_file(
        node.data .. ".conf",
        ("bind 127.0.0.1\nport %d\ndir %q\n%s"):format(node.port, node.data, rest)
      )
      return "redis-server", { node.data .. ".conf", name == "n3" and "--sentinel" or nil }
    end,
  }
  local function ask(name, command)
    return select(2, shell.run("redis-cli -p %d %s", c.nodes[name].port, command))
  end
  function c.ready(_, name) return ask(name, "PING") == "PONG\n" end
  function c.leader()
    return ask("n3", "SENTINEL MASTER jobs"):match "\nport\n(%d+)" == tostring(c.nodes.n1.port)
        and "n1"
      or "n2"
  end
  function c.servers() return "sentinel:" .. c.nodes.n3.port end
  function c.failovers() return select(2, c:log("n3"):gsub("%+switch%-master", "")) end
  local function synchronised()
    cluster.eventually("the replica is in step, and the Sentinel knows it", function()
      local known = ask("n3", "SENTINEL REPLICAS jobs")
      return known:find "\nflags\nslave\n.*\nmaster%-link%-status\nok\n" and ask(
        c.leader(),
        "INFO replication"
      ):find "state=online",
        known
    end)
  end
  function c.rejoin(name)
    master = name == "n1" and "n2" or "n1"
    cluster.eventually(
      "the Sentinel has promoted " .. master,
      function() return c.leader() == master, c:log "n3" end
    )
    c:start(name)
    synchronised()
  end
  c:start()
  assert(ask("n3", "SENTINEL DEBUG info-period 200 ping-period 300") == "OK\n")
  synchronised()
  run("Redis, replica, Sentinel", c)
end

kit.main({ { "moonclave", moonclave }, { "sentinel", sentinel } }, function()
  print(
    ("%s. Redis %s. %d workers, %d kills."):format(
      kit.machine(),
      shell.output "redis-server --version":match "%d[%d.]+",
      WORKERS,
      options.kills
    )
  )
  if #rows[1] > 1 then kit.markdown(rows) end
end)
