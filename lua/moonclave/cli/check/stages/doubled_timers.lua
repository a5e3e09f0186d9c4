-- Finds the deploys that add a repeating timer beside one that is still pending. A timer *repeats*
-- if its runs keep leaving a timer for the same call, as with ctx.every, or with a command that
-- calls ctx.after for itself. So an old timer may cancel itself when it sees a newer one.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local system_root = require "moonclave.cli.stored.system_root"

local M = {}

local RUNS_MIN, RUNS_MAX, STEPS_MAX = 3, 100, 20000000 -- for each timer that is followed
local FIRST = { index = 1, term = 1, time = 1700000000000, seed = 1 }
local TEXT = "a deploy sets a repeating timer for `%s` beside the one that is pending, so the "
  .. "command would run twice as often. Keep the timer's id, and set it only once, as in "
  .. "`state.timer = state.timer or ctx.every(...)`, or call `ctx.cancel(state.timer)` first. A "
  .. "timer whose id was not kept can end itself: "
  .. "`if ctx.timer and ctx.timer ~= state.timer then return ctx.cancel(ctx.timer) end`"

local function command_of(_, timer) return timer.command end

-- Returns the pending timers in lists, by the result of identity(machine, timer).
local function grouped(machine, identity)
  local groups = {}
  for timer in system_root.timers(machine) do
    collections.add_to(groups, identity(machine, timer), timer)
  end
  return groups
end

-- Returns true if a timer repeats. This runs it, and advances `entry`.
local function repeats(machine, entry, timer)
  local body, steps = system_root.timer_body(machine, timer), 0
  for runs = 1, RUNS_MAX do
    local last_id, successor = system_root.last_id(machine), nil
    entry.index, entry.time = entry.index + 1, math.max(entry.time, timer.time)
    machine:try_timer(entry, timer.key)
    steps = steps + machine:worked()
    for _, later in ipairs(system_root.timers_since(machine, last_id, timer.id)) do
      if system_root.timer_body(machine, later) == body then successor = later end
    end
    if not successor then return false end
    if runs >= RUNS_MIN and steps > STEPS_MAX then break end
    timer = successor
  end
  return true
end

-- Deploys a bundle after `entry`, and adds the commands whose timers it multiplies to a set.
local function add_doubled(doubled, machine, bundle, entry, identity)
  local before = grouped(machine, identity)
  entry.index = entry.index + 1
  if machine:upgrade(bundle, entry) ~= "ok" then return end

  local after, is_tried = grouped(machine, identity), {}
  for _, key in ipairs(collections.keys(before)) do
    local list = after[key] or {}
    if #list > #before[key] and not is_tried[list[1].command] then
      is_tried[list[1].command] = true
      table.sort(list, function(a, b) return a.id < b.id end)
      local function goes_on(timer)
        return system_root.is_pending(machine, timer) and repeats(machine, entry, timer)
      end
      if goes_on(list[#list]) and goes_on(list[#before[key]]) then
        doubled[list[1].command] = true
      end
    end
  end
end

-- Returns the call that sets a timer for a command, preferably in a deploy.
local function position_of(program, command)
  local calls = collections.filter(program.fsm.calls, function(call)
    local is_timer = (call.name or ""):find "^ctx%.%l+$"
    return is_timer and program:constant(call.arguments[2]) == command:match "[^.]*$"
  end)
  for _, hook in ipairs { "on_deploy", "migrate" } do
    local reached = program:reach(program.fsm.named[hook])
    local call = collections.find(calls, function(one) return reached[one.node] end)
    if call then return call.node end
  end
  return calls[1] and calls[1].node
end

local function findings_of(doubled, bundle)
  local files = fsm.files(bundle)
  local report, findings = reporter.new(files)
  for _, command in ipairs(collections.keys(doubled)) do
    report(position_of(programs.of(files), command), "timer", TEXT:format(command))
  end
  return findings
end

---Returns a finding for each command that gets one more timer whenever the app is deployed.
---@param machine table  runs the app, and is spoiled
---@param bundle string
---@param last table  the machine's newest entry
---@return table[]
function M.in_each_deploy(machine, bundle, last)
  local doubled = {}
  if system_root.timers(machine)() then
    add_doubled(doubled, machine, bundle, collections.merge({}, last), command_of)
  end
  return findings_of(doubled, bundle)
end

---A stage of sequence.lua, which does the same for a new cluster, so that the mistake is found
---before it has set a timer.
---@param app moonclave.cli.check.subject
---@param findings moonclave.cli.check.finding[]
function M.in_app(app, findings)
  local machine = fsm.new(app.settings, app.level)
  if machine:load(app.bundle, app.config or {}, FIRST) ~= "ok" then return end
  collections.append(findings, M.in_each_deploy(machine, app.bundle, FIRST))
end

---Returns a finding for each command that has a repeating timer, and gets another in this deploy.
---@param deploy moonclave.cli.deploy.change
---@return table[]
function M.in_deploy(deploy)
  if not system_root.timers_since(deploy.new, system_root.last_id(deploy.old))[1] then
    return {}
  end
  local before, has_grown = grouped(deploy.old, command_of), false
  for command, list in pairs(grouped(deploy.new, command_of)) do
    has_grown = has_grown or #list > #(before[command] or list)
  end
  if not has_grown then return {} end

  -- A timer with other arguments has a job of its own, unless the next deploy adds yet another.
  local doubled, machine, entry = {}, deploy.copy_old(), collections.merge({}, deploy.entry)
  entry.index = entry.index - 1
  add_doubled(doubled, machine, deploy.bundle, entry, system_root.timer_body)
  add_doubled(doubled, machine, deploy.bundle, entry, command_of)
  return findings_of(doubled, deploy.bundle)
end

return M
