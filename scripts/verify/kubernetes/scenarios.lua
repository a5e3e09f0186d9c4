-- What operators do. A scenario gets a cluster of three voters that is being written to, and leaves
-- it so. Its third argument is the writers. It raises an error, or returns its own figures.
-- main.lua judges the writes: none may be lost, and no gap may be long.
--   neighbour   the scenario also gets the cluster of another namespace
--   flawless    no write may fail
--   outage      the gap may be long
-- The long scenarios come first, because two run at a time.
local Cluster = require "cluster"
local json = require "moonclave_client.json"
local tasks = require "tasks"

local FOLLOW_S_MAX = 2
local ROLLOUT_WAIT_S = 16 -- much longer than a pod takes to stop
local WAITING_S = 10 -- several periods of the readiness probe

local function check(fine, format, ...)
  if not fine then error(format:format(...), 0) end
end

-- Returns the seconds that a function takes.
local function timed(body)
  local start = tasks.now()
  body()
  return tasks.now() - start
end

-- Returns a function that checks that these pods still run the same processes.
local function undisturbed(cluster, ...)
  local before = {}
  for _, ordinal in ipairs { ... } do
    before[ordinal] = cluster:pod(ordinal)
  end
  return function()
    for ordinal, old in pairs(before) do
      local pod = cluster:pod(ordinal)
      check(
        pod and pod.uid == old.uid and pod.running and pod.restarts == old.restarts,
        "pod %d was stopped",
        ordinal
      )
    end
  end
end

local function check_no_crash(cluster, count)
  for ordinal = 0, count - 1 do
    check(cluster:pod(ordinal).restarts == 0, "pod %d has crashed", ordinal)
  end
end

-- Deletes several pods at once, with further `flags` for kubectl, and waits until the StatefulSet
-- has made the next ones.
local function replace_together(cluster, ordinals, flags)
  local old, names = {}, {}
  for i, ordinal in ipairs(ordinals) do
    old[i], names[i] = cluster:pod(ordinal), "moonclave-" .. ordinal
  end
  cluster:kubectl("delete pods %s --wait=false %s", table.concat(names, " "), flags or "")
  for i, ordinal in ipairs(ordinals) do
    cluster:await_successor(ordinal, old[i])
  end
end

local function await_revision(cluster, old)
  for ordinal = 2, 0, -1 do
    tasks.await(
      "the rollout reaches pod " .. ordinal,
      function() return (cluster:pod(ordinal) or old).revision ~= old.revision end
    )
  end
  cluster:await_voters(3)
end

local function scale(cluster, replicas)
  cluster:kubectl("scale statefulset moonclave --replicas=%d", replicas)
end

-- Evicts a pod as soon as the budget allows it, and keeps the pod away for a while. `before` runs
-- just before the first request, and `at_eviction` just after the one that succeeds. Returns the
-- number of rejections.
local function drain(cluster, ordinal, before, at_eviction)
  local old, give_back = cluster:pod(ordinal), cluster:take_machine(ordinal)
  before()
  local rejections = cluster:evict(ordinal)
  at_eviction()
  cluster:await_successor(ordinal, old)
  tasks.sleep(3)
  give_back()
  return rejections
end

local scenarios = {}
local function scenario(name, about, options, run)
  options.name, options.about, options.run = name, about, run
  scenarios[#scenarios + 1] = options
end

scenario(
  "namespaces",
  "two clusters in two namespaces",
  { neighbour = true },
  function(cluster, neighbour)
    local ours, theirs = cluster:members(0), neighbour:members(0)
    check(ours[0].cluster ~= theirs[0].cluster, "both namespaces have the same cluster")
    for ordinal = 0, 2 do
      local ask = "exec moonclave-0 -- moonclave %s --addr " .. ours[ordinal].address
      -- DNS may still remember that a new pod's name did not exist.
      tasks.await(
        "the other namespace finds the cluster healthy",
        function() return neighbour:try(ask, "health") end
      )
      check(
        neighbour:kubectl(ask, "status"):find(ours[0].cluster, 1, true),
        "in the other namespace, %s is a node of the other cluster",
        ours[ordinal].address
      )
    end
    return "the other namespace reaches " .. ours[0].address
  end
)

scenario(
  "scale",
  "scale to 5, back with an eviction, and again on the old claims",
  {},
  function(cluster)
    local function to_five()
      scale(cluster, 5)
      cluster:await_voters(5)
      check_no_crash(cluster, 5)
    end
    local up_s = timed(to_five)
    local down_s = timed(function()
      drain(cluster, 1, function() scale(cluster, 3) end, function() end)
      cluster:await_voters(3)
    end)
    local again_s = timed(to_five)
    local folders = cluster:kubectl "exec moonclave-4 -- sh -c 'ls /data/*/moonclave.db'"
    check(
      folders:find "\n",
      "the old data of pod 4 was not set aside: there is only %s",
      folders
    )
    cluster:kubectl "exec moonclave-0 -- moonclave member transfer moonclave-4"
    scale(cluster, 3)
    cluster:await_voters(3)
    return ("5 voters after %.0f s, 3 members after %.0f s, 5 again after %.0f s"):format(
      up_s,
      down_s,
      again_s
    )
  end
)

scenario("rollout", "a rollout while pod 0 is down", {}, function(cluster)
  local give_back = cluster:take_machine(0)
  cluster:replace(0)
  local old, check_others = cluster:pod(2), undisturbed(cluster, 1, 2)
  cluster:kubectl "rollout restart statefulset moonclave"
  tasks.await("the rollout begins", function() return (cluster:pod(2) or old).terminating end)
  tasks.sleep(ROLLOUT_WAIT_S)
  check_others()
  give_back()
  local took_s = timed(function() await_revision(cluster, old) end)
  return ("it waited, and ended %.0f s after pod 0 came back"):format(took_s)
end)

scenario("restart", "a rolling restart", { flawless = true }, function(cluster)
  local old = cluster:pod(0)
  cluster:kubectl "rollout restart statefulset moonclave"
  await_revision(cluster, old)
  check_no_crash(cluster, 3)
  return "all pods were replaced"
end)

scenario("volume", "pod 0 loses its volume", {}, function(cluster)
  local check_others = undisturbed(cluster, 1, 2)
  cluster:lose_volume(0)
  local took_s = timed(function() cluster:await_voters(3) end)
  check_others()
  check_no_crash(cluster, 3)
  return ("it voted again after %.0f s"):format(took_s)
end)

scenario("drain", "a drain just after a replacement", {}, function(cluster)
  local rejections = drain(cluster, 2, function() cluster:lose_volume(1) end, function()
    local members = cluster:members(1)
    check(
      members and members[1] and members[1].role == "voter",
      "pod 2 was evicted before pod 1 could vote"
    )
  end)
  cluster:await_voters(3)
  return ("the budget rejected %d times, until the new pod voted"):format(rejections)
end)

-- Replaces a follower. Returns the seconds from its start until it followed, and whether DNS still
-- had its old address.
local function replace_follower(cluster)
  local ordinal = (cluster:leader() + 1) % 3
  local old = cluster:pod(ordinal)
  local function resolve()
    -- DNS also caches that a name did not exist, for example during an earlier replacement.
    local found, text = cluster:try(
      "exec moonclave-%d -- getent ahostsv4 %s",
      cluster:leader(),
      cluster:members(cluster:leader())[ordinal].address:match "[^:]+"
    )
    return found and text:match "%S+"
  end
  tasks.await("DNS has the pod's address", function() return resolve() == old.ip end)
  cluster:replace(ordinal)
  cluster:await_voters(3)
  local stale, first = resolve() == old.ip, {}
  for line in
    cluster
      :kubectl("exec moonclave-%d -- moonclave events --once --json", ordinal)
      :gmatch "[^\n]+"
  do
    local event = json.decode(line)
    if event.type ~= "leader" or event.data.leader ~= "" then
      first[event.type] = first[event.type] or event.time_ms
    end
  end
  local took_s = (first.leader - first.started) / 1000
  check(took_s < FOLLOW_S_MAX, "the pod followed only %.1f s after its start", took_s)
  return took_s, stale
end

-- The cached address may happen to expire during a replacement. Without a cache, DNS never has the
-- old address.
scenario("dns", "a pod is replaced while DNS has its old address", {}, function(cluster)
  local took_s, stale = replace_follower(cluster)
  if not stale then
    took_s, stale = replace_follower(cluster)
  end
  return ("it followed %.2f s after its start; DNS %s the old address"):format(
    took_s,
    stale and "had" or "lacked"
  )
end)

scenario("doctor", "a pod crash-loops on damaged data", {}, function(cluster)
  cluster:try(
    "exec moonclave-1 -- sh -c '%s'",
    "kill -STOP -1; for file in /data/node/moonclave.db*; do yes | head -c 9999 "
      .. "1<>$file; done; kill -KILL -1"
  )
  tasks.await(
    "the pod crash-loops",
    function() return cluster:pod(1).restarts >= 1 and not cluster:pod(1).running end
  )
  cluster:kubectl(
    "debug moonclave-1 --copy-to=doctor --same-node --profile=restricted -c "
      .. "moonclave -- sleep 1h"
  )
  cluster:kubectl "wait --for=condition=Ready pod/doctor --timeout=180s"
  local _, report = cluster:try "exec doctor -- moonclave repair doctor /data/node"
  check(report:find "damaged:" and report:find "exit code 70", "doctor said: %s", report)
  cluster:kubectl "delete pod doctor --now"
  cluster:lose_volume(1)
  cluster:await_voters(3)
  return "doctor named the damage, and a new volume mended it"
end)

scenario(
  "tunnel",
  "health through port-forward, on a volume that was mounted again",
  {},
  function(cluster)
    cluster:replace(0)
    cluster:await_voters(3)
    for ordinal = 0, 2 do
      local port = 15001 + ordinal
      local _ <close> = tasks.serve(
        "kubectl",
        "-n",
        cluster.namespace,
        "port-forward",
        "moonclave-" .. ordinal,
        port .. ":5001"
      )
      local command = ("moonclave health --addr 127.0.0.1:%d --secret-file %s"):format(
        port,
        Cluster.SECRET
      )
      local report = tasks.await("health says healthy through the tunnel", function()
        local healthy, text = tasks.shell(command)
        return healthy and text, text
      end)
      check(not report:find "chmod", "pod %d says: %s", ordinal, report)
    end
    return "healthy through each pod; no warning about the folder's mode"
  end
)

scenario("outage", "all pods are deleted at once", { outage = true }, function(cluster)
  replace_together(cluster, { 0, 1, 2 })
  cluster:await_voters(3)
  return "they came back with new addresses"
end)

-- Asks the Service for a lock until it is granted, and returns the fencing token.
local function acquire(cluster, name)
  return tasks.await("the lock is granted", function()
    local status, body = tasks.http {
      ip = cluster.ip,
      port = Cluster.HTTP_PORT,
      token = cluster.token,
      method = "POST",
      path = "/v1/command/locks.acquire",
      body = json.encode({ name = name, owner = "verify", ttl_ms = 60000 }, "lock"),
    }
    return status == 200 and json.decode(body).token, body
  end)
end

scenario(
  "disks",
  "all volumes are lost, and restored",
  { outage = true },
  function(cluster, _, load)
    tasks.await("there are writes to back up", function() return #load.keys >= 50 end)
    local saved = #load.keys
    cluster:kubectl "exec moonclave-0 -- moonclave backup - >/tmp/shop.backup"
    local old_token = acquire(cluster, "after the backup")

    -- Pods that are deleted together may end in any order. In the worst case, a new pod meets the
    -- last old one, and then waits to join its cluster until it is restarted.
    cluster:kubectl "delete pvc --all --wait=false"
    replace_together(cluster, { 0, 1 }, "--now")
    tasks.await("pod 0 has met the old cluster", function()
      local _, log = cluster:try "logs moonclave-0"
      return log:find "belongs to a cluster already", log
    end)
    cluster:replace(2)
    replace_together(cluster, { 0, 1, 2 })
    load.keys = table.move(load.keys, 1, saved, 1, {}) -- The backup need not have later writes.
    cluster:await_waiting()

    local new_token
    local join = tasks.start(function() new_token = acquire(cluster, "after the loss") end)
    tasks.sleep(WAITING_S)
    for ordinal = 0, 2 do
      local pod = cluster:pod(ordinal)
      local request =
        { ip = pod.ip, port = Cluster.HTTP_PORT, token = cluster.token, path = "/kv/a" }
      check(not pod.ready and tasks.http(request) == 503, "pod %d does not wait", ordinal)
    end
    check_no_crash(cluster, 3)
    cluster:kubectl "cp /tmp/shop.backup moonclave-0:/data/shop.backup"
    check(
      #load.keys == saved and not new_token,
      "a request was acknowledged before the restore"
    )
    cluster:kubectl "exec moonclave-0 -- moonclave restore /data/shop.backup --yes"
    cluster:kubectl "exec moonclave-0 -- rm /data/shop.backup"
    join()
    cluster:await_voters(3)
    tasks.await("the writers succeed again", function() return #load.keys > saved end)
    check(new_token > old_token, "the fencing token %d follows %d", new_token, old_token)
    return ("nothing was acknowledged before the restore; fencing token %d, then %d"):format(
      old_token,
      new_token
    )
  end
)

return scenarios
