-- main.lua [--list | --check] [SCENARIO...]: runs scenarios on the node that `node` has started,
-- and prints a line for each. With --check it only checks the names.
local here = arg[0]:match "(.*)/"
package.path = ("%s/?.lua;%s/../../../lua/?.lua;"):format(here, here) .. package.path

local Cluster = require "cluster"
local scenarios = require "scenarios"
local tasks = require "tasks"
local uv = require "luv"
local writers = require "writers"

local GAP_S_MAX = 2
-- The app is the key-value example with locks.
local MAKE_APP = [[app=%s && cp -r examples/kv $app &&
  sed -i '$i fsm.use("locks", require "moonclave.locks")' $app/fsm.lua &&
  sed -i '$i api.access = { ["locks.acquire"] = "write" }' $app/api.lua]]

local failures, installed = 0, 0

local function choose(names)
  local wanted, chosen = {}, {}
  for _, name in ipairs(names) do
    wanted[name] = true
  end
  for _, scenario in ipairs(scenarios) do
    if wanted[scenario.name] or #names == 0 then chosen[#chosen + 1] = scenario end
    wanted[scenario.name] = nil
  end
  if next(wanted) then
    io.stderr:write("there is no scenario ", next(wanted), ": --help lists them\n")
    os.exit(2)
  end
  return chosen
end

local function install()
  installed = installed + 1
  return Cluster.install("cluster-" .. installed)
end

-- Runs one scenario under writes. Returns the cluster for the next scenario.
local function run(scenario, cluster, neighbour)
  local start, load = tasks.now(), writers.start(cluster, scenario.name)
  local finished, text = pcall(scenario.run, cluster, neighbour, load)
  tasks.sleep(1)
  load:stop()
  local counted, lost = pcall(load.lost, load)
  local fine = finished
    and lost == 0
    and #load.keys > 0
    and (load.gap_s <= GAP_S_MAX or scenario.outage)
    and (load.failed == 0 or not scenario.flawless)
  print(
    ("%-4s  %-10s %3.0f s  %5d writes, %s lost, %d failed, longest gap %.2f s: %s"):format(
      fine and "ok" or "FAIL",
      scenario.name,
      tasks.now() - start,
      #load.keys,
      counted and lost or "?",
      load.failed,
      load.gap_s,
      text
    )
  )
  if not fine then failures = failures + 1 end
  if finished and counted then return cluster end
  cluster:abandon()
  return install()
end

local function work(queue, cluster)
  while queue[1] do
    cluster = run(table.remove(queue, 1), cluster)
  end
end

-- Two clusters share the scenarios, because most of a scenario's time is spent waiting for
-- Kubernetes.
local function main(queue)
  local _ <close> = tasks.serve("kubectl", "proxy", "--port=" .. Cluster.PROXY_PORT)
  assert(
    tasks.shell(
      "umask 077 && moonclave secret >"
        .. Cluster.SECRET
        .. " && chown 10001 "
        .. Cluster.SECRET
    )
  )
  assert(tasks.shell(MAKE_APP:format(Cluster.APP)))
  tasks.await(
    "the proxy answers",
    function()
      return tasks.http { ip = "127.0.0.1", port = Cluster.PROXY_PORT, path = "/readyz" }
    end
  )
  local installing = tasks.start(install)
  local second = (queue[2] or queue[1].neighbour) and install()
  local first = installing()
  if queue[1].neighbour then first = run(table.remove(queue, 1), first, second) end
  local join = tasks.start(work, queue, first)
  work(queue, second)
  join()
end

if arg[1] == "--list" then
  for _, scenario in ipairs(scenarios) do
    print(("  %-12s%s"):format(scenario.name, scenario.about))
  end
elseif arg[1] == "--check" then
  choose { table.unpack(arg, 2) }
else
  io.stdout:setvbuf "line"
  -- a write to a closed connection must not end this program
  uv.new_signal():start("sigpipe", function() end)
  tasks.start(function()
    local fine, err = pcall(main, choose(arg))
    if not fine then print("FAIL  " .. err) end
    os.exit(fine and failures == 0)
  end)
  uv.run()
end
