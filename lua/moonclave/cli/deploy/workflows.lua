-- Finds out how a new version affects the open workflows: those that do not fit it, those that meet
-- a bug in it, and those that wait for an action that its api.lua no longer has. The last is only a
-- warning, because the action may have moved to a worker outside the cluster.
local fsm = require "moonclave.fsmcore"
local modules = require "moonclave.cli.stored.modules"
local plural = require "moonclave.base.format".plural
local quote = require "moonclave.base.printer".quote
local sorted_keys = require "moonclave.base.printer".sorted_keys
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.stored.tree"

local M = {}

local NAMED_MAX = 10

-- Returns the set of the actions that have open calls (lua/moonclave/modules/runner/calls.lua).
local function awaited(machine)
  local actions = {}
  for _, name in ipairs(modules.named(machine, "workflows")) do
    for _, call in tree.entries(machine, nil, name, "calls") do
      actions[fsm.ranges.unkey(machine:get(call, "lane"))] = true
    end
  end
  return actions
end

-- Returns the workflows that do not fit the version that `machine` has just switched to
-- (lua/moonclave/modules/workflows/deploy.lua), as { count, first = { { id, problem }, ... } }, or
-- nil. `were_suspended` chooses between those that were already suspended, and the others.
function M.unfit(machine, were_suspended)
  local found = { count = 0, first = {} }
  for _, name in ipairs(modules.named(machine, "workflows")) do
    for id, problem in tree.entries(machine, nil, name, "unfit") do
      if (tree.get(machine, nil, name, "runs", "suspended", id) ~= nil) == were_suspended then
        found.count = found.count + 1
        if found.count <= NAMED_MAX then
          found.first[found.count] = { id = id, problem = problem }
        end
      end
    end
  end
  return found.count > 0 and found or nil
end

-- Returns the ids of the workflows that M.unfit counts, as a set for each module. Call this before
-- any timer runs, because the first ones clear that list.
function M.unfit_ids(machine)
  local ids = {}
  for _, name in ipairs(modules.named(machine, "workflows")) do
    ids[name] = {}
    for id in tree.entries(machine, nil, name, "unfit") do
      ids[name][id] = true
    end
  end
  return ids
end

-- Returns a warning for each distinct bug that has suspended a workflow in `new` but not in `old`,
-- after both machines have tried the same timers and commands. Those calls succeed even if a step
-- of a workflow that they wake has a bug. `unfit_ids` is from M.unfit_ids, and those workflows are
-- left out.
function M.bugs(old, new, unfit_ids)
  local warnings, is_reported = {}, {}
  local text = "a workflow %s that was tried here is suspended only with the new version: %s"
  for _, name in ipairs(sorted_keys(unfit_ids)) do
    for id, run in tree.entries(new, nil, name, "runs", "suspended") do
      if not (unfit_ids[name][id] or tree.get(old, nil, name, "runs", "suspended", id)) then
        local warning = text:format(quote((new:get(run, "name"))), (new:get(run, "problem")))
        if not is_reported[warning] and #warnings < NAMED_MAX then
          warnings[#warnings + 1], is_reported[warning] = warning, true
        end
      end
    end
  end
  return warnings
end

-- Adds a warning for each action that has failed while its workflow was already suspended. The
-- workflow has not seen that event yet (lua/moonclave/modules/workflows/calls.lua).
local function warn_of_unseen_failures(machine, name, warnings)
  local counts, examples = {}, {}
  for _, event in tree.entries(machine, nil, name, "events") do
    local id = tree.get(machine, event, "call", "id")
    if id and tree.get(machine, nil, name, "runs", "suspended", id) then
      local action = fsm.ranges.unkey((tree.get(machine, event, "call", "lane")))
      counts[action], examples[action] = (counts[action] or 0) + 1, examples[action] or id
    end
  end
  local text = "%s of the action %s failed while the workflow was already suspended, first in %s. "
    .. "A workflow whose action has no attempts left stays suspended: check `moonclave failures "
    .. "%s` afterwards"
  for _, action in ipairs(sorted_keys(counts)) do
    local calls = plural(counts[action], "call")
    table.insert(warnings, text:format(calls, action, quote(examples[action]), name))
  end
end

-- Returns a warning for each module with suspended workflows that the deploy does not resume,
-- because an action has no attempts left (lua/moonclave/modules/workflows/runs.lua).
function M.exhausted(machine)
  local warnings = {}
  for _, name in ipairs(modules.named(machine, "workflows")) do
    local total, ids = 0, {}
    for id, run in tree.entries(machine, nil, name, "runs", "suspended") do
      if machine:get(run, "is_exhausted") then
        total = total + 1
        if total <= NAMED_MAX then ids[total] = quote(id) end
      end
    end
    local text = "the deploy does not resume %s, because an action has no attempts left: %s%s. "
      .. "To repeat those actions, run `moonclave failures %s --retry --all` afterwards"
    local more = total > #ids and " and more" or ""
    warnings[#warnings + 1] = total > 0
        and text:format(
          plural(total, "suspended workflow"),
          table.concat(ids, ", "),
          more,
          name
        )
      or nil
    warn_of_unseen_failures(machine, name, warnings)
  end
  return warnings
end

-- Adds a warning for each awaited action that is gone. `machine` has the new version; `before` and
-- `after` are the files of both versions by path.
function M.check_actions(machine, before, after, warnings)
  local removed = source.actions(before)
  for name in pairs(source.actions(after)) do
    removed[name] = nil
  end
  for _, name in ipairs(sorted_keys(next(removed) and awaited(machine) or {})) do
    if removed[name] then
      warnings[#warnings + 1] = (
        "workflows wait for the action %s, which api.actions no longer has: keep it until they "
        .. "have ended, unless another worker runs it"
      ):format(name)
    end
  end
end

return M
