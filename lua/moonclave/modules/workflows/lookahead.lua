-- Finds the compensations that a cancelled or failed workflow has not reached, although the steps
-- that they reverse have happened:
--
--   local payment = flow:call("charge", order)
--   flow:wait "packed"            -- the workflow is cancelled here
--   flow:add_compensation("refund", payment)
--
-- The workflow's function runs once more without any effect. Completed steps return their outcomes.
-- Other steps are *skipped*: they return a placeholder, as if they had succeeded. For each new
-- flow:add_compensation, the first rule that applies says which step it compensates:
--
--   1. the nearest step that its option `compensates` names
--   2. a completed step without a compensation, whose result is part of its input
--   3. the nearest command, call or child before it, unless that has a compensation already
--
-- The compensation is registered if that step has completed. Rule 2 is *in doubt* if a skipped step
-- has received the same result, because the compensation may then just as well belong to that step.
--
-- The search has a *gap* where it cannot follow the function, or passes a compensation that it can
-- neither register nor clearly assign to a skipped step. A completed step that precedes a gap, and
-- has no compensation in the end, causes a warning.
local history = require "moonclave.workflows.history"
local options = require "moonclave.workflows.options"
local replay = require "moonclave.workflows.replay"
local values = require "moonclave.runner.values"

local M = {}

local SKIPPED_MAX = 100 -- the search ends after this many skipped steps
local HAS_EFFECT = { call = true, child = true, command = true, map = true }

local RAISED = "the workflow raised an error in the search for unreached compensations"
local MISFIT = "the code does not fit the workflow's history"

-- Each named field of the placeholder is the placeholder again, and so is each value that is
-- computed from it. An input that was taken from a skipped step can therefore be recognized.
local PLACEHOLDER = {}
do
  local methods = {
    __index = function(self, field) return type(field) == "string" and self or nil end,
    __newindex = function() end,
    __lt = function() return false end,
    __le = function() return false end,
  }
  for operator in ("add sub mul div idiv mod unm concat call"):gmatch "%a+" do
    methods["__" .. operator] = function() return PLACEHOLDER end
  end
  setmetatable(PLACEHOLDER, methods)
end

local function has_happened(step) return HAS_EFFECT[step.kind] and step.done and not step.error end

-- Returns the list of the tables and strings in a value. A number counts only as the whole value,
-- because equal numbers within tables are usually a coincidence.
local function parts_of(value, parts)
  local kind = type(value)
  if kind ~= "table" then return (kind == "string" or kind == "number") and { value } or {} end
  parts = parts or {}
  parts[#parts + 1] = value
  for _, inner in pairs(value) do
    kind = type(inner)
    if kind == "string" then parts[#parts + 1] = inner end
    if kind == "table" then parts_of(inner, parts) end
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

-- An effect may get several compensations in a row, so it counts as compensated only after them.
local function close_owners(search)
  for _, owner in ipairs(search.owners) do
    owner.is_compensated = true
  end
  search.owners = {}
end

-- `search.effects` lists the steps that have an effect, each with `kind`, `name`, `place`, `done`,
-- the list of the parts of its input (`inputs`), and the set of those parts of its result that no
-- input had before (`outputs`). An effect may get a `gap`, which is a message. `is_named` is set if
-- the missed compensation names this effect, which then causes a warning even if it has others.
local function note_effect(search, effect, input, result)
  close_owners(search)
  effect.inputs, effect.outputs = parts_of(input), {}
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
      if named and effect.name == named then return effect end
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

-- Notes a gap at a place for the completed effects before it, or only for those of one `kind`.
local function note_gap(search, place, why, kind)
  for _, effect in ipairs(search.effects) do
    local is_candidate = effect.done and not effect.is_compensated and not effect.gap
    if is_candidate and (kind or effect.kind) == effect.kind then
      effect.gap = not are_concurrent(place, effect.place) and why
    end
  end
end

local function consider(search, step, input, given)
  local inputs, named = parts_of(input), given and given.compensates
  local owner, rival = owner_of(search, step.place, inputs, named)
  local text, wrong = values.encode(input)
  local is_unknown = not step.name or intersect(inputs, { [PLACEHOLDER] = true })
  if owner and owner.done then
    if is_unknown or wrong or options.compensation_objection(given or {}) then
      local why = is_unknown and " needs the result of a step that has not happened"
        or " has an invalid input or option"
      owner.gap, owner.is_named = history.title(step) .. why, owner.is_named or named
      return
    end
    step.input = text
    step.options = search.world.ctx.has(step.name) ~= "command" and values.encode(given or {})
      or nil
    search.owners[#search.owners + 1] = owner
    search.found[#search.found + 1] = { step = step, owner = owner, rival = rival }
  elseif not (owner and (named or is_unknown)) then
    -- Many commands need no compensation, so the position alone casts doubt only on calls.
    local why = history.title(step) .. " may reverse it, and needs a valid option compensates"
    note_gap(search, step.place, why, not named and "call" or nil)
  end
end

-- Takes the results of a pcall of the function or of a branch, and returns its error or nil.
local function error_of(returned, result, err)
  if not returned then return result or RAISED end
  if result then return nil end
  return type(err) == "string" and { code = err, message = err } or err
end

-- Returns true if an error is a gap. A rejection is none in a workflow that has failed anyway: the
-- code would have rejected a real result in the same way, without further compensations.
local function is_gap(search, err) return search.is_cancelled or not values.is_rejection(err) end

local function give_up(search, why)
  search.gap = why
  moonclave.stop()
end

-- ---- the methods of `flow` ----

local function run_branches(search, step, branches)
  local branch, position, results, errors = search.branch, search.position, {}, {}
  for i, body in ipairs(branches) do
    search.branch, search.position = ("%s.%d."):format(step.place, i), 0
    local returned, result, err = pcall(body)
    results[i], errors[i] = result, error_of(returned, result, err)
    if errors[i] then
      results[i] = PLACEHOLDER
      -- The rejection that has decided the step is part of the history.
      local is_recorded = step.decided == i and values.is_rejection(errors[i])
      if not is_recorded and is_gap(search, errors[i]) then
        note_gap(search, search.branch .. search.position + 1, RAISED)
      end
    end
  end
  search.branch, search.position = branch, position
  if step.decided and errors[step.decided] then error(errors[step.decided]) end
  if step.kind == "all" then return results end
  return step.decided or 1, results[step.decided or 1]
end

-- A query or a random number has no effect, so it need not be replaced by the placeholder.
local function perform(search, action, ...)
  moonclave.pure(false)
  local returned, result, err = pcall(action, ...)
  moonclave.pure(true)
  if not returned then give_up(search, RAISED) end
  if err then error(err) end
  return values.decode((values.encode(result)))
end

local function skip(search, step, ...)
  local kind, ctx = step.kind, search.world.ctx
  search.skipped = search.skipped + 1
  if kind == "restart" then moonclave.stop() end
  if search.skipped > SKIPPED_MAX then
    give_up(search, ("the search for compensations ended after %d steps"):format(SKIPPED_MAX))
  end
  if kind == "query" then return perform(search, ctx.query, ...) end
  if kind == "now" then return ctx.time end
  if kind == "random" then return perform(search, math.random, ...) end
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
  if step.kind ~= kind or step.name ~= name then give_up(search, MISFIT) end
  if kind == "all" or kind == "first" then return run_branches(search, step, first) end
  if kind == "compensation" and not recorded then
    return consider(search, step, input, given)
  end
  if kind == "compensation" then
    local owner = owner_of(search, place, parts_of(input), given and given.compensates)
    if owner then owner.is_compensated = true end
    return
  end
  if not step.done or step == search.fatal then return skip(search, step, ...) end
  if step.error then error(values.decode(step.error)) end
  local result = values.decode(step.result)
  if HAS_EFFECT[kind] then
    if step.fingerprint ~= history.fingerprint(input) then give_up(search, MISFIT) end
    note_effect(search, { kind = kind, name = name, place = place, done = true }, input, result)
  end
  return result
end

local function play(search, body, flow, input)
  moonclave.pure(true)
  search.known = add_all({}, parts_of(input))
  local err = error_of(pcall(body, flow, input))
  if err and is_gap(search, err) then search.gap = RAISED end
end

-- ---- the search ----

-- Returns a completed step that may have lost its compensation, and the gap that is the reason.
local function suspect_of(search, steps)
  local is_reached, fatal = {}, search.fatal
  close_owners(search)
  for i = #search.effects, 1, -1 do
    local effect = search.effects[i]
    local gap = effect.done and (effect.gap or search.gap)
    if gap and (effect.is_named or not effect.is_compensated) then return effect, gap end
    is_reached[effect.place] = true
  end
  for _, step in ipairs(search.gap and steps or {}) do
    if has_happened(step) and not is_reached[step.place] then
      -- The search does not follow the steps with which the workflow has handled its fatal error.
      local is_handler = fatal
        and history.precedes(fatal, step)
        and not are_concurrent(fatal.place, step.place)
      if not is_handler then return step, search.gap end
    end
  end
end

---Looks ahead in a workflow that has stopped, with a budget of `instructions`. Changes
---neither the workflow nor `steps`. Returns two values:
---  found    a list of { step, owner, rival }: a new compensation, the completed step that it
---           reverses, and, if that is in doubt, the skipped step to which it may belong instead
---  warning  nil, or a message that names a step whose compensation may have been missed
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
    is_cancelled = run.cancel ~= nil,
  }
  local body, has_effect = world.define[run.name], false
  for _, step in ipairs(steps) do
    search.recorded[step.place] = step
    if step.error and step.error == run.error then search.fatal = step end
    has_effect = has_effect or has_happened(step)
  end
  if not has_effect then return {} end
  local flow = setmetatable({ id = run.id, version = replay.version(world, run) }, {
    __index = function(_, method)
      local kind = method == "add_compensation" and "compensation" or method
      return function(_, ...) return take_step(search, kind, ...) end
    end,
  })
  local input = values.decode(run.input)
  if not body then
    search.gap = MISFIT
  elseif
    not moonclave.limited(
      instructions,
      moonclave.stoppable,
      tostring,
      play,
      tostring,
      search,
      body,
      flow,
      input
    )
  then
    search.gap = "the search for compensations took more than instructions_max"
  end
  local suspect, gap = suspect_of(search, steps)
  return search.found,
    suspect and ("%s may have lost its compensation: %s"):format(history.title(suspect), gap)
end

return M
