-- What the scenarios `actions` and `charges` share: three nodes with default settings, and regular
-- deploys and kills of the leader.
local cluster = require "support.cluster"
local shell = require "support.shell"

local M = { SETTINGS = { patient = true, retried = { 429, 502 } } }

---Copies an app of this folder, and starts the nodes with the copy.
---@param t table the testbed
---@param app string
function M.start(t, app)
  t.cluster.app = t.cluster.folder .. "/app"
  shell.must("cp -R scripts/verify/cluster/workflows/%s %s", app, shell.quote(t.cluster.app))
  t.cluster:start()
end

---Calls `visit` with each workflow that flows.list returns for `filter`.
---@param t table the testbed
---@param filter table
---@param visit fun(workflow: table)
function M.each_workflow(t, filter, visit)
  filter.limit = 500
  repeat
    local page = t:call("query/flows.list", filter)
    for _, workflow in ipairs(page.workflows) do
      visit(workflow)
    end
    filter.after = page.after
  until not page.after
end

local function deploy(t)
  for _, file in ipairs { "fsm.lua", "api.lua" } do
    local path = t.cluster.app .. "/" .. file
    shell.write(path, shell.read(path) .. "-- a further revision\n")
  end
  local succeeded, text = t:operate("deploy", t.cluster.app, "--yes")
  if not succeeded then t:fail("a deploy has failed:\n%s", text) end
  t:count "deploys"
end

local function kill_leader(t)
  local name = t.cluster:leader()
  t:kill(name)
  t.cluster:leader()
  t:revive(name)
end

---Runs `body`, during which each period has one deploy and one kill of the leader. The kill comes
---at a random time after the deploy, so it may hit attempts that are being drained.
---@param t table the testbed
---@param period_s number
---@param body fun()
function M.with_faults(t, period_s, body)
  cluster.with_clients(1, function(_, going)
    for due_s = t:elapsed_s() + period_s / 2, math.huge, period_s do
      t:sleep_until(due_s)
      if not going() then return end
      deploy(t)
      t:sleep_until(due_s + math.random() * period_s / 4)
      kill_leader(t)
      local now = t:call "query/flows.counts"
      local line = "a deploy and a kill: %d done, %d running, %d failed"
      t:say(line, now.done, now.running, now.failed)
    end
  end, body)
end

return M
