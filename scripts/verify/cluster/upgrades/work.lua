-- The work of the app (fsm.lua) that stays open through all upgrades: a backfill, timers, and
-- indexes that a later deploy adds. The testbed's `step` is the number of the app's deploys, `app`
-- is the folder of the last one, and `columns` is the number of its document columns.
local assert = require "luassert"
local cluster = require "support.cluster"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"
local stages = require "support.compatibility.upgrades.stages"

local STAGE_ROWS = 200 -- the share of the backfill for each stage
local ALARM_KINDS = { "timer:old_alarm", "timer:new_alarm" }

local M = {}

---Writes the app of the present step, and returns its folder.
---@param t table the testbed
---@param columns integer
---@return string
function M.write_app(t, columns)
  local folder = ("%s/app-%d-%d"):format(t.cluster.folder, t.step, columns)
  local base = shell.read(services.APP .. "/fsm.lua")
  shell.write_files(folder, {
    ["api.lua"] = shell.read "scripts/verify/cluster/upgrades/api.lua",
    ["base.lua"] = base:gsub("version = 1", "version = " .. t.step + 1),
    ["fsm.lua"] = shell.read "scripts/verify/cluster/upgrades/fsm.lua",
    ["release.lua"] = ("return { step = %d, columns = %d }"):format(t.step, columns),
  })
  return folder
end

---Starts the nodes with the first app, and gives it rows for this many stages and one more.
---@param t table the testbed
---@param count integer
function M.start(t, count)
  t.step, t.columns = 0, 0
  t.cluster.app = M.write_app(t, 0)
  t.cluster:start()
  t:call("command/prepare", { rows = (count + 1) * STAGE_ROWS })
end

local function await_backfill(t)
  return cluster.eventually("the backfill has done its share", function()
    local work = t:call "query/work"
    return work.filled == work.allowed and work, work.filled
  end)
end

local function check_indexes(t)
  for _, name in ipairs(t.cluster.names) do
    cluster.eventually(
      name .. " has all indexes",
      function() return not t:status(name).tables_indexes end
    )
    for _, word in ipairs { "pending", "filled", "written", "São" } do
      local counts = t:call("query/search", { word = word }, name)[1]
      assert(counts.scanned > 0, "no row has the word " .. word)
      assert.equal(counts.scanned, counts.found, name .. " searches for " .. word)
    end
  end
  local twin = { id = 0, code = "old1", text = "" }
  assert.matches('"duplicate"', t:request("command/insert", twin).body)
end

---Runs `action` while the backfill does one share, and then checks the indexes and the health.
---@param t table the testbed
---@param title string
---@param action fun(t: table, ...)
---@param ... any the further arguments of `action`
function M.stage(t, title, action, ...)
  t:say("---- %s", title)
  t:call("command/set", { allowed = t:call("query/work").filled + STAGE_ROWS })
  action(t, ...)
  local work = await_backfill(t)
  if t.step >= 2 then check_indexes(t) end
  t:await("the cluster is healthy", function()
    local code, text = t:run(t.programs.n1, "health")
    return code == 0 or code == 4, text
  end)
  local line = "%d writes, %d open workflows, %d of %d rows filled"
  t:say(line, t.load.changes, #t.load.waiting, work.filled, work.rows)
end

---Deploys the app's next step, which has a migration, and then kills all nodes.
---@param t table the testbed
function M.deploy(t)
  t.step = t.step + 1
  t.app = M.write_app(t, t.columns)
  t:must(t.programs.n1, "deploy", t.app, "--yes")
  stages.crash_all(t, t.load)
end

---Lets timers of the first and of the last program fail, and retries them after a crash.
---@param t table the testbed
function M.fail_timers(t)
  t:call("command/set", { is_broken = true })
  t:call "command/set_alarm"
  for _, kind in ipairs(ALARM_KINDS) do
    cluster.eventually("a failure of " .. kind .. " is kept", function()
      local _, text = t:run(t.programs.n1, "failures", kind)
      return text:find "broken on purpose", text
    end)
  end
  t:snapshot "n1"
  stages.crash_all(t, t.load)
  t:call("command/set", { is_broken = false })
  for _, kind in ipairs(ALARM_KINDS) do
    t:must(t.programs.n1, "failures", kind, "--retry", "--all", "--yes")
  end
end

---Finishes the backfill. Checks that each row was filled once, and that each alarm up to the latest
---has rung once.
---@param t table the testbed
function M.audit(t)
  t:call("command/set", { allowed = t:call("query/work").rows })
  local work = await_backfill(t)
  for _, name in ipairs(t.cluster.names) do
    assert.same({ { passes = 1, count = work.rows } }, t:call("query/passes", nil, name))
  end
  local rung = t:call("query/work").rung
  table.sort(rung)
  for i, number in ipairs(rung) do
    assert.equal(i - 1, number, "an alarm was lost, or has rung twice")
  end
end

return M
