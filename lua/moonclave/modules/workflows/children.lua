-- Child workflows: the records that connect them with their parents. This file only notes what has
-- to happen. supervisor.lua does it in timers, a bounded amount at a time, so the number of
-- children and the depth of their tree never count against the budget of one command.
--
--   state.groups[key(id, origin, round, place)]  the children of one flow:child or flow:map
--   state.children[key(parent's id, id)]         true for each child, until it expires
--
-- A child is an ordinary workflow, whose record also has `parent`, `depth`, `group` and `item` (its
-- position in the group). A child that is done and has compensations is `held`: it keeps them, and
-- does not expire, until its parent has either run or released them. A group has these fields:
--
--   parent, place, name, depth  the parent's id, its step, and the name and depth of the children
--   id, is_map                  the id of the child; a map appends the position of each item
--   seed                        16 bytes, from which the children's origins are derived
--   total, started, done        the numbers of items
--   concurrency                 how many children may be open at once
--   compensation, options       what the step declares for each child, which then keeps its
--                               `first_input` beyond a flow:restart
--   inputs, results, open       by item: JSON text until it starts, JSON text, and the child's id
--   bytes                       the size of the results
--   held                        the ids of the held children, in the order in which they ended
--   cancel, cancelled           "wait" or "force", and the last item that was told of it
--   error                       the first failure, as JSON text
--   settled                     the outcome has been sent to the parent, or nobody waits for it
--   for_held                    "compensate" or "release": what becomes of the held children
--   blocks                      the parent is compensating, and waits until the group is deleted
--   awaits                      the next child's id, while a group with `for_held` still uses it
--   is_awaited                  another group waits for such an id, until this group is deleted
--   timer                       the pending timer of supervisor.lua
--
-- A group that does not deliver its result is compensated at once, even if the parent continues.
-- A group is deleted when it is settled, and has no open or held child.
local compensations = require "moonclave.workflows.compensations"
local json = require "moonclave.json"
local sha256 = require "moonclave.sha256"

local M = {}

M.ITEMS_MAX, M.DEPTH_MAX = 20000, 1000
M.BYTES_MAX = 1 << 20 -- for the items of a map, and separately for its results

local CONCURRENCY = 10
local ID_BYTES_MAX = 255 - #("." .. M.ITEMS_MAX)
local WAITS_SHOWN_MAX = 10

---Returns true for a step of flow:child or flow:map.
function M.is_step(step) return step.kind == "child" or step.kind == "map" end

local function prefix_of(run) return key(run.id, run.origin, run.round) end

-- Returns the group of a step or nil, and its key.
local function group_of(state, run, step)
  local group_key = prefix_of(run) .. key(step.place)
  return state.groups[group_key], group_key
end
M.group_of = group_of

---Has supervisor.lua look at a group soon.
function M.schedule(world, group_key, group)
  group.timer = group.timer or world.ctx.after(0, "supervise", group_key)
end

-- ---- for the parent ----

-- The id depends only on the parent's origin and round, and on the step.
-- It is therefore the same after a restore, and differs after flow:restart and flows.rerun.
local function default_id(run, step, seed)
  local hash = sha256.hex(seed)
  local id = ("%s/%s-%s"):format(run.id, step.place, hash:sub(1, 8))
  if #id <= ID_BYTES_MAX then return id end
  return run.id:sub(1, 200):gsub("[\xC0-\xFF][\x80-\xBF]*$", "") .. "/" .. hash:sub(1, 32)
end

---Creates the group of a new step. `inputs` is a list of JSON texts, and `given` has the step's
---options.
function M.add(world, run, step, inputs, given)
  local _, group_key = group_of(world.state, run, step)
  local seed = sha256.digest(key(run.origin, run.round, step.label, step.name)):sub(1, 16)
  local group = {
    parent = run.id,
    place = step.place,
    name = step.name,
    depth = (run.depth or 0) + 1,
    id = given.id or default_id(run, step, seed),
    is_map = step.kind == "map",
    seed = seed,
    total = #inputs,
    started = 0,
    done = 0,
    concurrency = given.concurrency or CONCURRENCY,
    compensation = step.compensation,
    options = step.options,
    inputs = moonclave.object(inputs),
    results = moonclave.object(),
    open = moonclave.object(),
    bytes = 0,
    held = moonclave.object(),
  }

  M.schedule(world, group_key, group)
  world.state.groups[group_key] = group
end

---Passes the corrected compensation of a step on to its group.
function M.redeclare(world, run, step)
  local group = group_of(world.state, run, step)
  if group then
    group.compensation, group.options = step.compensation, step.options
  end
end

-- Starts no more items of a group, and has its open children cancelled, and the held ones
-- compensated.
local function cancel(world, group_key, group, how)
  if group.cancel == how or group.cancel == "force" then return end
  group.cancel, group.cancelled, group.inputs, group.for_held = how, 0, nil, "compensate"
  M.schedule(world, group_key, group)
end

---Cancels the children of a pending step. The step gets its event when they have all ended, unless
---`is_dropped` says that the parent no longer waits for it.
function M.cancel(world, run, step, is_dropped)
  local group, group_key = group_of(world.state, run, step)
  if not group or group.settled and not is_dropped then return end
  cancel(world, group_key, group, run.cancel == "force" and "force" or "wait")
  if is_dropped then
    group.settled, group.results = true, nil
  end
end

---Has the held children of a step run their compensations. Returns true while any child of the step
---is open or held. The parent is woken when that changes.
function M.compensate(world, run, step)
  local group, group_key = group_of(world.state, run, step)
  if not group then return false end
  group.blocks = true
  M.cancel(world, run, step, true)
  M.schedule(world, group_key, group)
  return true
end

---Returns true if a workflow has a child that is held, and is not about to be compensated.
function M.has_held_children(state, run)
  for _, group in range(state.groups, { prefix = prefix_of(run) }) do
    if next(group.held) and not group.for_held then return true end
  end
  return false
end

---Returns the highest number of children that a failure of the workflow can compensate. Items that
---have yet to start count too, so that the number does not change while an operator reads it.
function M.count_at_stake(state, run)
  local total = 0
  for _, group in range(state.groups, { prefix = prefix_of(run) }) do
    total = total + group.total
  end
  return total
end

---Releases the held children of a workflow that is done, or restarts. Returns the number of groups.
function M.release(world, run)
  local groups = 0
  for group_key, group in range(world.state.groups, { prefix = prefix_of(run) }) do
    group.for_held, groups = group.for_held or "release", groups + 1
    M.schedule(world, group_key, group)
  end
  return groups
end

---Sets the timers of a workflow's groups again, in case one of them has exceeded a limit.
function M.resume(world, run)
  for group_key, group in range(world.state.groups, { prefix = prefix_of(run) }) do
    world.ctx.cancel(group.timer)
    group.timer = nil
    M.schedule(world, group_key, group)
  end
end

---Returns the `progress` of a step's children and the ids of the first open ones, or nil if the
---workflow is not waiting for them.
function M.progress(state, run, step)
  local group = group_of(state, run, step)
  if not group or group.settled and not group.blocks then return nil end
  local ids = moonclave.array { group.awaits }
  for _, id in range(group.open, { limit = WAITS_SHOWN_MAX }) do
    ids[#ids + 1] = id
  end
  return { total = group.total, done = group.done, open = count(group.open) }, ids
end

-- ---- for the child ----

---Returns the id of the parent in which a workflow's failure would be raised, or nil.
function M.parent_to_fail(state, run)
  local group = run.group and state.groups[run.group]
  return group and not group.cancel and group.parent or nil
end

---Ends a group with an error, unless it is being cancelled already. The error gets the id of the
---child that has caused it.
function M.fail(world, group_key, group, id, err)
  if group.cancel then return end
  err.child = id
  group.error = json.encode(err)
  cancel(world, group_key, group, "wait")
end

local function add_result(world, run, group)
  local text = run.result or group.is_map and "false" or "null"
  group.done, group.bytes = group.done + 1, group.bytes + #text
  if group.settled then return end
  if group.bytes <= M.BYTES_MAX then
    group.results[run.item] = text
    return
  end
  M.fail(world, run.group, group, run.id, {
    code = "too_large",
    raised_by = "flow:map",
    message = (
      "the results of flow:map have more than %d bytes as JSON: store them with flow:command, "
      .. "and return less"
    ):format(M.BYTES_MAX),
  })
end

-- Returns the steps that a later compensation needs, or nil if there is nothing to compensate.
local function compensations_of(state, run, steps)
  local kept = {}
  for _, step in ipairs(steps) do
    if compensations.is_open(step) then
      kept[#kept + 1] = step
    elseif M.is_step(step) and group_of(state, run, step) then
      kept[#kept + 1] = { kind = step.kind, name = step.name, place = step.place, done = true }
    end
  end
  return kept[1] and kept
end

---Tells the group of a child that has ended. If the child is now held, returns the steps that it
---must keep. Does nothing for a workflow without a parent.
function M.report(world, run, steps)
  local group = run.group and world.state.groups[run.group]
  if not group then return nil end
  group.open[run.item] = nil
  M.schedule(world, run.group, group)
  if run.status ~= "done" then
    M.fail(world, run.group, group, run.id, (json.decode(run.error)))
    return nil
  end
  add_result(world, run, group)
  local kept = compensations_of(world.state, run, steps)
  if kept then
    group.held[group.done], run.held = run.id, true
  end
  return kept
end

return M
