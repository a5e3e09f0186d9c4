-- The cluster of run.lua and charges.lua: three nodes with default settings, regular deploys and
-- kills of the leader, and the list of the problems that the checks have found.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local PROBLEMS_SHOWN = 20

local M = {
  deploys = 0,
  kills = 0,
  lives = {}, -- for each running node, a table that is replaced when the node starts again
}

local c, app, options
local began, problems = uv.hrtime(), 0

function M.elapsed_s() return (uv.hrtime() - began) / 1e9 end

function M.sleep_until(time_s) cluster.sleep(math.max(time_s - M.elapsed_s(), 0) * 1000 // 1) end

function M.say(text, ...)
  print(("%5.0f s  "):format(M.elapsed_s()) .. text:format(...))
  io.stdout:flush()
end

---Reports a problem, which makes the run fail at its end.
function M.complain(text, ...)
  problems = problems + 1
  if problems <= PROBLEMS_SHOWN then M.say("PROBLEM: " .. text, ...) end
end

-- ---- requests ----

---Returns the flag that names all nodes to a tool.
function M.addresses()
  return ("--addr=%s,%s,%s"):format(c:address "n1", c:address "n2", c:address "n3")
end

---Sends a command or query to the nodes in turn until it has an outcome, and returns its result.
function M.ask(path, arguments, key)
  local body, given = json.encode(arguments), { headers = { ["idempotency-key"] = key } }
  local answer = cluster.eventually(path .. " has an outcome", function()
    local one, why = c:http(c.names[math.random(#c.names)], "POST", "/v1/" .. path, body, given)
    return one and one.status ~= 429 and one.status <= 500 and one, one and one.body or why
  end)
  assert(answer.status == 200, answer.body)
  return (json.decode(answer.body))
end

---Calls `visit` with each workflow that flows.list returns for `filter`.
function M.each_workflow(filter, visit)
  filter.limit = 500
  repeat
    local page = M.ask("query/flows.list", filter)
    for _, workflow in ipairs(page.workflows) do
      visit(workflow)
    end
    filter.after = page.after
  until not page.after
end

---Calls `find` every second until it returns nil. After `patience_s`, its result is a problem.
function M.wait_until_none(find)
  local deadline_s = M.elapsed_s() + options.patience_s
  while true do
    local problem = find()
    if not problem then return end
    if M.elapsed_s() > deadline_s then return M.complain("%s", problem) end
    cluster.sleep(1000)
  end
end

-- ---- the faults ----

local function write_app()
  for _, file in ipairs { "fsm.lua", "api.lua" } do
    local text = ("%s-- revision %d\n"):format(cluster.read_file(app .. "/" .. file), M.deploys)
    cluster.write_file(c.app .. "/" .. file, text)
  end
end

local function deploy()
  M.deploys = M.deploys + 1
  write_app()
  local code, text = cluster.moonclave("deploy", c.app, "--yes", M.addresses())
  if code ~= 0 then M.complain("a deploy has failed:\n%s", text) end
end

local function kill_leader()
  local name = c:leader()
  M.kills, M.lives[name] = M.kills + 1, nil
  c:kill(name)
  c:leader()
  c:start(name)
  M.lives[name] = {}
end

-- The kill comes at a random time after the deploy, so it may hit attempts that are being drained.
local function strike(_, going)
  local due_s = M.elapsed_s() + options.period_s / 2
  while true do
    M.sleep_until(due_s)
    if not going() then return end
    deploy()
    M.sleep_until(due_s + math.random() * options.period_s / 4)
    kill_leader()
    local now = M.ask("query/flows.counts", {})
    M.say(
      "a deploy and a kill: %d done, %d running, %d failed",
      now.done,
      now.running,
      now.failed
    )
    due_s = due_s + options.period_s
  end
end

---Runs `body`, during which each `period_s` has one deploy and one kill of the leader.
function M.with_faults(body) cluster.with_clients(1, strike, body) end

-- ---- a run ----

local function read_arguments()
  for _, argument in ipairs(arg) do
    local name, value = argument:match "^([%w_]+)=(%d+)$"
    assert(options[name], ("not an option of %s: %s"):format(arg[0], argument))
    options[name] = tonumber(value)
  end
end

local function start()
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
  write_app()
  c:start()
  for _, name in ipairs(c.names) do
    M.lives[name] = {}
  end
end

---Starts the cluster, calls `body` with it, prints the verdict, and ends the process.
---@param folder string the folder of the app
---@param defaults table<string, integer> the options, including `period_s` and `patience_s`. The
---  arguments NAME=VALUE of the command line are stored in this table.
---@param body fun(c: table)
function M.main(folder, defaults, body)
  app, options = folder, defaults
  read_arguments()

  cluster.run(function()
    local nodes <close> = cluster.new { nodes = 3, patient = true }
    c = nodes
    M.say("in %s", c.folder)
    local fine, problem = xpcall(function()
      start()
      body(c)
    end, debug.traceback)
    if not fine then M.complain("%s", problem) end
  end)

  M.say("%d deploys, %d kills of the leader", M.deploys, M.kills)
  print(problems > 0 and ("FAILED: %d problems"):format(problems) or "passed")
  os.exit(problems == 0, true)
end

return M
