-- Finds the schedules that a deploy leaves behind when it sets them under another name. Both would
-- then run. It keeps these fields:
--
--   state.deploy          { index }: the ctx.index of the last deploy. After a rollback, `undone`
--                         maps the work of each schedule that the previous deploy has set to its
--                         name
--   schedule.set_in       "last" or "previous" if the last `set` was in that deploy, so that a
--                         deploy that sets a schedule again leaves it unchanged. Otherwise the
--                         ctx.index of that `set`, unless a timer has called it
--   schedule.first_index  the ctx.index of the `set` that has added the name, with that exception
--   schedule.successor    the name under which a rollback has set the same work
local workflows = require "moonclave.scheduler.workflows"

local M = {}

local NAMES_SHOWN_MAX = 10
local KEEPS_ADDED = "warning: the rollback keeps the schedules that the last deploy has added: %s. "
  .. "If the older app sets one under its former name, delete the new name, or it runs twice"

---Returns a hash that is equal for schedules that do the same work. The prefix of a workflow's id
---is only another name.
---@param schedule table
---@param ctx table
---@return integer
local function work_of(schedule, ctx)
  local arguments = schedule.arguments or {}
  if workflows.module_of(schedule.command, ctx) then
    arguments = { name = arguments.name, input = arguments.input or {} }
  end
  ---@diagnostic disable-next-line: undefined-field
  return (moonclave._hash { schedule.command, arguments })
end

---@param schedule table
---@return boolean
local function was_deployed(schedule) return schedule.set_in == "previous" end

---Call this in each deploy, before the app's on_deploy.
---@param state table
---@param ctx table
function M.begin_deploy(state, ctx)
  state.deploy = { index = ctx.index, undone = ctx.is_rollback and {} or nil }
  for name, schedule in pairs(state.schedules) do
    if schedule.set_in == ctx.index then -- by the app's init or migrate
      schedule.set_in = "last"
    elseif schedule.set_in == "last" then
      schedule.set_in = "previous"
      if ctx.is_rollback then state.deploy.undone[work_of(schedule, ctx)] = name end
    elseif was_deployed(schedule) then
      schedule.set_in = nil
    end
  end
end

---Call this in a rollback to a module that cannot tell if it undoes a rename.
---@param state table
function M.warn_of_added(state)
  local index, names = state.deploy and state.deploy.index, {}
  for name, schedule in pairs(state.schedules) do
    names[#names + 1] = index and schedule.first_index == index and name or nil
  end
  if not names[1] then return end
  local shown = table.concat(names, ", ", 1, math.min(#names, NAMES_SHOWN_MAX))
  log(KEEPS_ADDED:format(names[NAMES_SHOWN_MAX + 1] and shown .. " and others" or shown))
end

---Returns why a schedule must not run since a rollback, or nil.
---@param state table
---@param schedule table
---@return string?
function M.objection_to(state, schedule)
  local successor = schedule.successor
  if not (successor and state.schedules[successor]) then return nil end
  return ("a rollback has set the same work as the schedule %s"):format(successor)
end

---Call this after a schedule was set. Nothing stops a rollback, so if that brings back a former
---name, the schedule with the newer name becomes unfit.
---@param state table
---@param name string
---@param is_added boolean
---@param ctx table
function M.note_set(state, name, is_added, ctx)
  local schedule, index = state.schedules[name], not ctx.timer and ctx.index or nil
  local deploy = state.deploy or {} -- The app's init and migrate precede M.begin_deploy.
  schedule.set_in, schedule.successor = index and index == deploy.index and "last" or index, nil
  if is_added then schedule.first_index = index end
  if not (is_added and deploy.undone and index == deploy.index) then return end

  local newer_name = deploy.undone[work_of(schedule, ctx)]
  local newer = newer_name and state.schedules[newer_name]
  if not (newer and was_deployed(newer)) then return end
  newer.successor = name
  state.unfit = state.unfit or {}
  state.unfit[newer_name] = M.objection_to(state, newer)
end

---Returns the schedules that the last deploy seems to have renamed: it has not set them, but has
---added one for the same work. If the previous deploy has set a schedule, the same command or the
---same cron line is enough.
---@param state table
---@param ctx table
---@return { old: string, new: string }[]
function M.find(state, ctx)
  local index, found = state.deploy and state.deploy.index, {}
  local by_work, by_command, by_line = {}, {}, {}
  for name, schedule in pairs(state.schedules) do
    if index and schedule.first_index == index then
      by_work[work_of(schedule, ctx)] = name
      by_command[schedule.command], by_line[schedule.cron] = name, name
    end
  end
  if not next(by_work) then return found end

  for name, schedule in pairs(state.schedules) do
    if schedule.set_in ~= "last" and not M.objection_to(state, schedule) then
      local alike = by_command[schedule.command]
      local new = alike and by_work[work_of(schedule, ctx)]
        or was_deployed(schedule) and (alike or by_line[schedule.cron])
      found[#found + 1] = new and { old = name, new = new } or nil
    end
  end
  return found
end

return M
