-- Says what a restore means for the sleeps and timeouts of a backup's workflows. A timeout that
-- ended before the operator had sent a lost signal again would compensate finished work, so they
-- must wait for the release (modules/workflows/timeouts.lua).
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local plural = require "moonclave.base.format".plural
local system_root = require "moonclave.cli.stored.system_root"

local M = {}

local HOLD_LEVEL = 7 -- From this level on, modules can see the hold.

---@class archive.timeouts
---@field module string The name of a workflows module.
---@field command string The command of its timers.
---@field pending integer The number of those timers.
---@field overdue integer The number of them that are due.
---@field can_wait boolean False if the module is too old to hold them.

---Returns an item for each workflows module of the machine's app that has pending timeouts.
---@param machine table
---@param now_ms integer The replicated time of the restore.
---@return archive.timeouts[]
function M.find(machine, now_ms)
  local commands, list, by_module = collections.set(machine:names().commands), fsm.array {}, {}
  for timer in system_root.timers(machine) do
    local module = timer.command:match "^(.*)%.end_wait$"
    if module and commands[module .. ".signal"] then
      local one = by_module[module]
      if not one then
        one = { module = module, command = timer.command, pending = 0, overdue = 0 }
        one.can_wait = commands[module .. ".await_release"] or false
        list[#list + 1], by_module[module] = one, one
      end
      one.pending, one.overdue =
        one.pending + 1, one.overdue + (timer.time <= now_ms and 1 or 0)
    end
  end
  return list
end

---Returns what the operator must do so that a module's timeouts are held, or nil if they will be.
---@param one archive.timeouts
---@param level integer
---@return string?
local function remedy_for(one, level)
  local steps = {}
  if level < HOLD_LEVEL then
    steps[1] = ("The cluster runs level %d: first run `moonclave upgrade finalize`"):format(
      level
    )
  end
  if not one.can_wait then
    steps[#steps + 1] = "The backup has the workflows module of 1.2.0 or earlier: add --app with "
      .. "the app's source as it was deployed, which gives it the module of this release"
  end
  return steps[1] and table.concat(steps, ". ")
end

---Prints when the timeouts will end. Raises an error if they would end during the hold, unless the
---restore is forced.
---@param cluster table
---@param options { release?: boolean, force?: boolean }
---@param list archive.timeouts[]
---@param level integer The cluster's level after the restore.
function M.check(cluster, options, list, level)
  for _, one in ipairs(list) do
    local subject = ("%s of %s (%d overdue)"):format(
      plural(one.pending, "sleep") .. " or timeout" .. (one.pending == 1 and "" or "s"),
      one.module,
      one.overdue
    )
    local remedy = not options.release and remedy_for(one, level)
    if remedy and not options.force then
      fail(
        "conflict",
        "nothing was sent: %s would end during the hold, before you could send lost signals "
          .. "again, so workflows may compensate work that was finished. %s; --force restores it "
          .. "anyway",
        subject,
        remedy
      )
    end

    local outcome = (remedy or options.release)
        and "will not wait for lost signals, so workflows may compensate finished work"
      or "will wait for the release: send lost signals again before it"
    cluster:print(("timeouts: %s %s"):format(subject, outcome))
  end
end

return M
