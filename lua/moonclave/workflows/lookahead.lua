-- Finds the compensations that a cancelled or failed workflow has not reached, although the steps
-- that they reverse have happened:
--
--   local payment = flow:call("charge", order)
--   flow:wait "packed"            -- the workflow is cancelled here
--   flow:undo("refund", payment)
--
-- The workflow's function runs once more without any effect. Completed steps return their outcomes.
-- Other steps are *skipped*: they return a placeholder, as if they had succeeded. For each new
-- flow:undo, the first rule that applies says which step it compensates:
--
--   1. the nearest step that its option `compensates` names
--   2. a completed step without a compensation, whose result is part of its input
--   3. the nearest command, call or child before it, unless that has a compensation already
--
-- The compensation is registered if that step has completed. Rule 2 is *in doubt* if a skipped step
-- has received the same result, because the compensation may then just as well belong to that step.
local history = require "moonclave.workflows.history"
local options = require "moonclave.workflows.options"
local replay = require "moonclave.workflows.replay"
local values = require "moonclave.runner.values"

local M = {}

M.SKIPPED_MAX = 100 -- the search ends after this many skipped steps
local HAS_EFFECT = { call = true, child = true, command = true, map = true }

-- Each named field of the placeholder is the placeholder again, so an input that was taken from a
-- skipped step can be recognized.
local PLACEHOLDER = setmetatable({}, {
  __index = function(self, field) return type(field) == "string" and self or nil end,
})

-- Returns the list of the tables and strings in a value. A number counts only as the whole value,
-- because equal numbers within tables are usually a coincidence.
local function parts_of(value, parts)
  if type(value) == "number" then return parts or { value } end
  parts = parts or {}
  if type(value) == "string" or type(value) == "table" then parts[#parts + 1] = value end
  for _, inner in pairs(type(value) == "table" and value or {}) do
    parts_of(inner, parts)
  end
  return parts
end

local function add_all(set, parts)
  for _, part in ipairs(parts) do
    set[part] = true
  end
  return set
end

local function intersect(parts, set)
  for _, part in ipairs(parts) do
    if set[part] then return true end
  end
  return false
end

-- Returns true if two places are in different branches of the same flow:all or flow:first. In a
-- place, the numbers of steps and of branches alternate.
local function are_concurrent(place, other)
  local next_number, is_branch = other:gmatch "%d+", false
  for number in place:gmatch "%d+" do
    if number ~= next_number() then return is_branch end
    is_branch = not is_branch
  end
  return false
end

-- ---- which step a compensation reverses ----

-- `search.effects` lists the steps that have an effect, each with `kind`, `name`, `place`, `done`,
-- the list of the parts of its input (`inputs`), and the set of those parts of its result that no
-- input had before (`outputs`).
local function note_effect(search, effect, input, result)
  for _, owner in ipairs(search.owners) do
    owner.is_compensated = true
  end
  effect.inputs, effect.outputs, search.owners = parts_of(input), {}, {}
  add_all(search.known, effect.inputs)
  for _, part in ipairs(effect.done and parts_of(result) or {}) do
    if not search.known[part] then effect.outputs[part] = true end
  end
  search.effects[#search.effects + 1] = effect
end

-- Returns the effect that a compensation reverses, or nil. If that is in doubt, also returns the
-- skipped effect to which the compensation may belong instead.
local function owner_of(search, place, inputs, named)
  local nearest, skipped = nil, {}
  for i = #search.effects, 1, -1 do
    local effect = search.effects[i]
    if not are_concurrent(place, effect.place) then
      if effect.name == named then return effect end
      nearest = nearest or effect
      if not effect.done then skipped[#skipped + 1] = effect end
      if not named and not effect.is_compensated and intersect(inputs, effect.outputs) then
        for _, other in ipairs(skipped) do
          if intersect(other.inputs, effect.outputs) then return effect, other end
        end
        return effect
      end
    end
  end
  if not named and nearest and not nearest.is_compensated then return nearest end
end

-- Returns the latest completed call that has no compensation, or nil.
local function uncompensated_call(search)
  for i = #search.effects, 1, -1 do
    local effect = search.effects[i]
    if effect.done and not effect.is_compensated and effect.kind == "call" then
      return effect
    end
  end
end

local function consider(search, step, input, given)
  local world, inputs = search.world, parts_of(input)
  local text, wrong = values.encode(input)
  if
    wrong
    or intersect(inputs, { [PLACEHOLDER] = true })
    or options.undo_objection(given or {})
  then
    return
  end
  local named = given and given.compensates
  local owner, rival = owner_of(search, step.place, inputs, named)
  step.input = text
  step.options = world.ctx.has(step.name) ~= "command" and values.encode(given or {}) or nil
  if owner and owner.done then
    search.owners[#search.owners + 1] = owner
    search.found[#search.found + 1] = { step = step, owner = owner, rival = rival }
  elseif owner and not named and not search.found[1] and not search.unsure then
    local call = uncompensated_call(search)
    search.unsure = call and { step = step, owner = call, rival = owner }
  end
end

-- ---- the methods of `flow` ----

local function run_branches(search, step, branches)
  local branch, position, results, errors = search.branch, search.position, {}, {}
  for i, body in ipairs(branches) do
    search.branch, search.position = ("%s.%d."):format(step.place, i), 0
    local returned, result, err = pcall(body)
    if returned and (result or err == nil) then
      results[i] = result
    else
      err = returned and err or result
      results[i], errors[i] =
        PLACEHOLDER, type(err) == "string" and { code = err, message = err } or err
    end
  end
  search.branch, search.position = branch, position
  if step.decided and errors[step.decided] then error(errors[step.decided]) end
  if step.kind == "all" then return results end
  return step.decided or 1, results[step.decided or 1]
end

-- A query or a random number has no effect, so it need not be replaced by the placeholder.
local function perform(action, ...)
  moonclave.pure(false)
  local returned, result, err = pcall(action, ...)
  moonclave.pure(true)
  if not returned then moonclave.stop() end
  if err then error(err) end
  return values.decode((values.encode(result)))
end

local function skip(search, step, ...)
  local kind, ctx = step.kind, search.world.ctx
  search.skipped = search.skipped + 1
  if kind == "restart" or search.skipped > M.SKIPPED_MAX then moonclave.stop() end
  if kind == "query" then return perform(ctx.query, ...) end
  if kind == "now" then return ctx.time end
  if kind == "random" then return perform(math.random, ...) end
  if HAS_EFFECT[kind] then
    note_effect(search, { kind = kind, name = step.name, place = step.place }, (select(2, ...)))
  end
  return PLACEHOLDER
end

local function take_step(search, kind, ...)
  local first, input, given = ...
  search.position = search.position + 1
  local place, name = search.branch .. search.position, type(first) == "string" and first or nil
  local recorded = search.recorded[place]
  local step = recorded or { kind = kind, name = name, place = place }
  if step.kind ~= kind or step.name ~= name then moonclave.stop() end -- the code does not fit
  if kind == "all" or kind == "first" then return run_branches(search, step, first) end
  if kind == "undo" and not recorded then return consider(search, step, input, given) end
  if kind == "undo" then
    local owner = owner_of(search, place, parts_of(input), given and given.compensates)
    if owner then owner.is_compensated = true end
    return
  end
  if not step.done or step == search.fatal then return skip(search, step, ...) end
  if step.error then error(values.decode(step.error)) end
  local result = values.decode(step.result)
  if HAS_EFFECT[kind] then
    if step.fingerprint ~= history.fingerprint(input) then moonclave.stop() end
    note_effect(search, { kind = kind, name = name, place = place, done = true }, input, result)
  end
  return result
end

local function play(search, body, flow, input)
  moonclave.pure(true)
  search.known = add_all({}, parts_of(input))
  body(flow, input)
end

-- ---- the search ----

---Looks ahead in a workflow that has stopped, with a budget of `instructions`. Changes
---neither the workflow nor `steps`. Returns three values:
---  found   a list of { step, owner, rival }: a new compensation, the completed step that it
---          reverses, and, if that is in doubt, the skipped step to which it may belong instead
---  unsure  nil, or such a table for a compensation that belongs to its `rival` only by rule 3
---  is_cut  true if the search ended because it had skipped SKIPPED_MAX steps
function M.search(world, run, steps, instructions)
  local search = {
    world = world,
    recorded = {},
    branch = "",
    position = 0,
    skipped = 0,
    effects = {},
    owners = {}, -- the effects for which a compensation was found since the last effect
    found = {},
  }
  local body, has_effect = world.define[run.name], false
  for _, step in ipairs(steps) do
    search.recorded[step.place] = step
    if step.error and step.error == run.error then search.fatal = step end
    has_effect = has_effect or HAS_EFFECT[step.kind] and step.done and not step.error
  end
  if not body or not has_effect then return {} end
  local flow = setmetatable({ id = run.id, version = replay.version(world, run) }, {
    __index = function(_, kind)
      return function(_, ...) return take_step(search, kind, ...) end
    end,
  })
  -- An error only ends the search: the function is given values that it has no reason to expect.
  local function ignore() end
  local input = values.decode(run.input)
  moonclave.limited(
    instructions,
    moonclave.stoppable,
    ignore,
    play,
    ignore,
    search,
    body,
    flow,
    input
  )
  return search.found, search.unsure, search.skipped > M.SKIPPED_MAX
end

return M
