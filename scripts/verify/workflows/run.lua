-- Runs workflows on three nodes with default settings. A few of them have an action that hangs,
-- blocks its process or fails, and there are regular deploys and kills of the leader. The checks:
--
--   - Every healthy workflow is done, although its calls have only one attempt each (app/fsm.lua).
--   - A route of api.lua answers in time on every node that is running.
--   - `moonclave health` names each bad action, and no other; flows.list has the bad workflows.
--
-- Usage: scripts/verify/workflows/run [NAME=VALUE ...], with the names in `options`.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local options = {
  workflows = 10000,
  bad_percent = 5,
  seconds = 100, -- the starts are spread over this time
  period_s = 20, -- each period has one deploy and one kill of the leader
  slow_ms = 11000, -- the duration of 1% of the healthy calls, which is longer than a lease
  shared = 0, -- 1: the bad calls go to the same action as the healthy ones
  route_ms = 2000, -- the longest time that the route may take
  patience_s = 300, -- how long to wait for the workflows after the last start, and then for health
}
for _, argument in ipairs(arg) do
  local name, value = argument:match "^([%w_]+)=(%d+)$"
  assert(options[name], "not an option of scripts/verify/workflows/run.lua: " .. argument)
  options[name] = tonumber(value)
end

local APP, BAD_KINDS, CLIENTS = "scripts/verify/workflows/app/", { "hang", "block", "fail" }, 16

local c
local began, problems, bad_ids = uv.hrtime(), {}, {}
local counts = { healthy = 0, bad = 0, deploys = 0, kills = 0, pings = 0, slowest_ms = 0 }
local lives = {} -- for each running node, a table that is replaced when the node starts again

local function elapsed_s() return (uv.hrtime() - began) / 1e9 end

local function sleep_until(time_s) cluster.sleep(math.max(time_s - elapsed_s(), 0) * 1000 // 1) end

local function say(text, ...)
  print(("%5.0f s  "):format(elapsed_s()) .. text:format(...))
  io.stdout:flush()
end

local function complain(text, ...)
  problems[#problems + 1] = text:format(...)
  if #problems <= 20 then say("PROBLEM: " .. text, ...) end
end

local function addresses()
  return ("--addr=%s,%s,%s"):format(c:address "n1", c:address "n2", c:address "n3")
end

-- Sends a command or query to the nodes in turn until it has an outcome, and returns its result.
local function ask(path, arguments, key)
  local body, given = json.encode(arguments), { headers = { ["idempotency-key"] = key } }
  local answer = cluster.eventually(path .. " has an outcome", function()
    local one, why = c:http(c.names[math.random(#c.names)], "POST", "/v1/" .. path, body, given)
    return one and one.status ~= 429 and one.status <= 500 and one, one and one.body or why
  end)
  assert(answer.status == 200, answer.body)
  return (json.decode(answer.body))
end

-- ---- the load ----

local function start(number)
  local id, name, input = "w" .. number, "healthy", { ms = number % 100 * 3 }
  if number % 100 == 1 then input.ms = options.slow_ms end
  if number * options.bad_percent % 100 < options.bad_percent then
    local kind = BAD_KINDS[counts.bad % #BAD_KINDS + 1]
    name, input = "bad", { kind = kind, action = options.shared == 1 and "work" or kind }
    bad_ids[id] = input.action
  end
  counts[name] = counts[name] + 1
  ask("command/flows.start", { id = id, name = name, input = input }, id)
end

local function start_all()
  local first_s, taken, clients = elapsed_s(), 0, {}
  for i = 1, CLIENTS do
    clients[i] = function()
      while taken < options.workflows do
        taken = taken + 1
        local number = taken
        sleep_until(first_s + options.seconds * number / options.workflows)
        start(number)
      end
    end
  end
  cluster.all(clients)
end

local function ping(name, going)
  while going() do
    local life, sent_s = lives[name], elapsed_s()
    local answer, why = c:http(name, "GET", "/ping")
    local ms = (elapsed_s() - sent_s) * 1000 // 1
    if life and life == lives[name] then
      counts.pings, counts.slowest_ms = counts.pings + 1, math.max(counts.slowest_ms, ms)
      if not answer or answer.status ~= 200 then
        complain("the route of %s has failed: %s", name, answer and answer.body or why)
      elseif ms > options.route_ms then
        complain("the route of %s has taken %d ms", name, ms)
      end
    end
    cluster.sleep(100)
  end
end

-- ---- the faults ----

local function write_app()
  for _, file in ipairs { "fsm.lua", "api.lua" } do
    local text = ("%s-- revision %d\n"):format(cluster.read_file(APP .. file), counts.deploys)
    cluster.write_file(c.app .. "/" .. file, text)
  end
end

local function deploy()
  counts.deploys = counts.deploys + 1
  write_app()
  local code, text = cluster.moonclave("deploy", c.app, "--yes", addresses())
  if code ~= 0 then complain("a deploy has failed:\n%s", text) end
end

local function kill_leader()
  local name = c:leader()
  counts.kills, lives[name] = counts.kills + 1, nil
  c:kill(name)
  c:leader()
  c:start(name)
  lives[name] = {}
end

-- The kill comes at a random time after the deploy, so it may hit attempts that are being drained.
local function strike(going)
  local due_s = elapsed_s() + options.period_s / 2
  while true do
    sleep_until(due_s)
    if not going() then return end
    deploy()
    sleep_until(due_s + math.random() * options.period_s / 4)
    kill_leader()
    local now = ask("query/flows.counts", {})
    say(
      "a deploy and a kill: %d done, %d running, %d failed",
      now.done,
      now.running,
      now.failed
    )
    due_s = due_s + options.period_s
  end
end

-- ---- the checks ----

-- Calls `find` every second until it returns nil. If that takes too long, its result is a problem.
local function wait_until_none(find)
  local deadline_s = elapsed_s() + options.patience_s
  while true do
    local problem = find()
    if not problem then return end
    if elapsed_s() > deadline_s then return complain("%s", problem) end
    cluster.sleep(1000)
  end
end

local function each_workflow(filter, visit)
  filter.limit = 500
  repeat
    local page = ask("query/flows.list", filter)
    for _, workflow in ipairs(page.workflows) do
      visit(workflow)
    end
    filter.after = page.after
  until not page.after
end

local function check_healthy()
  wait_until_none(function()
    local open = ask("query/flows.counts", {}).running - counts.bad
    return open > 0 and open .. " healthy workflows have not ended" or nil
  end)
  local done = 0
  each_workflow({}, function(workflow)
    local id, status = workflow.id, workflow.status
    if status == "done" and not bad_ids[id] then
      done = done + 1
    elseif status ~= "running" then
      local err = ask("query/flows.get", { id = id }).error
      complain("%s is %s: %s", id, status, err and err.message)
    end
  end)
  say("%d of %d healthy workflows are done", done, counts.healthy)
  if done ~= counts.healthy then complain("only %d healthy workflows are done", done) end
end

local function check_bad()
  local text
  local function names(action) return text:find("action " .. action .. "%f[^%w_]") end
  wait_until_none(function()
    text = select(2, cluster.moonclave("health", addresses()))
    for _, action in pairs(bad_ids) do
      if not names(action) then return "`health` does not name the action " .. action end
    end
  end)
  say("moonclave health:\n%s", text)
  if options.shared == 0 and names "work" then complain "`health` names the healthy action" end
  local listed = 0
  each_workflow({ failing = true }, function(workflow)
    listed = listed + 1
    if not bad_ids[workflow.id] then complain("%s is listed as failing", workflow.id) end
  end)
  say("%d of %d bad workflows are listed as failing", listed, counts.bad)
  if listed == 0 and counts.bad > 0 then complain "no workflow is listed as failing" end
end

local function run()
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
  write_app()
  c:start()
  for _, name in ipairs(c.names) do
    lives[name] = {}
  end
  cluster.with_clients(#c.names, function(i, going) ping(c.names[i], going) end, function()
    cluster.with_clients(1, function(_, going) strike(going) end, function()
      start_all()
      say("%d healthy and %d bad workflows have started", counts.healthy, counts.bad)
      check_healthy()
    end)
    check_bad()
  end)
end

cluster.run(function()
  local nodes <close> = cluster.new { nodes = 3, patient = true }
  local sigpipe = uv.new_signal()
  sigpipe:start("sigpipe", function() end) -- a killed node leaves broken connections
  c = nodes
  say("in %s", c.folder)
  local fine, problem = xpcall(run, debug.traceback)
  if not fine then complain("%s", problem) end
  sigpipe:close()
end)
say(
  "%d deploys, %d kills of the leader, %d requests to the route, the slowest in %d ms",
  counts.deploys,
  counts.kills,
  counts.pings,
  counts.slowest_ms
)
print(problems[1] and ("FAILED: %d problems"):format(#problems) or "passed")
os.exit(not problems[1], true)
