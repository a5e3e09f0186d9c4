-- Finds the calls for which effects.lua would have listed the workflows that an older module has
-- run. Listed workflows never expire, so an app must declare its harmless calls before that rule
-- applies: otherwise the mail of each unconfirmed sign-up would fill the state.
--
--   state.is_upgrading  true from the migration that brings the rule until its timer has run. The
--                       review of that deploy comes in between
local calls = require "moonclave.workflows.calls"
local effects = require "moonclave.workflows.effects"
local history = require "moonclave.workflows.history"
local listing = require "moonclave.workflows.listing"

local M = {}

-- Whether the calls that have succeeded count. A workflow that is done has no history any more.
local STATUSES = {
  { "failed", true },
  { "cancelled", true },
  { "compensating", true },
  { "running", false },
  { "suspended", false },
}
local NAMES_MAX, EXAMPLES_MAX = 100, 3

---Call this when the module's data is migrated from the version `from`.
---@param state table
---@param from integer
---@param ctx table
---@return table state
function M.note_migration(state, from, ctx)
  if from >= 5 then return state end
  state.is_upgrading = true
  ctx.after(0, "suspend_unfit") -- An older module has this command too, in case of a rollback.
  return state
end

---Call this in that timer, and in a rollback to version 4, which ignores the other new fields.
---@param state table
---@return table state
function M.end_upgrade(state)
  state.is_upgrading = nil
  return state
end

---Adds the undeclared calls of the workflows with one name and status to `lines`, newest first.
---Only the first workflow with the same calls is replayed.
---@param world table
---@param source { status: string, name: string, with_succeeded: boolean }
---@param budget integer
---@param lines table<string, { count: integer }> Each also lists its first workflows and keys.
local function search(world, source, budget, lines)
  local seen, name = {}, source.name
  for id in listing.ids(world, { source.status }, { name = name, order = "newest" }) do
    local run = world.state.runs[source.status][id]
    local found, shape = {}, { run.version }
    for _, call in
      ipairs((effects.find(history.decode_folded(run.steps), source.with_succeeded)))
    do
      if not history.is_pending(call.step) then
        found[#found + 1], shape[#shape + 1] = call, key(call.step.place, call.step.name)
      end
    end

    local text = table.concat(shape)
    local counts = found[1] and run.examined ~= run.round
    if counts and not seen[text] then
      seen[text] = {}
      for _, call in ipairs(effects.without_declared(world, run, found, budget // 2 + 1)) do
        local at = call.source
        local where = at and ("%s:%d"):format(at.short_src, at.currentline)
          or "a step that the new code does not reach in the same way"
        seen[text][call.step.place] = ('the call "%s" in the workflow %s (%s)'):format(
          call.step.name,
          name,
          where
        )
      end
    end
    for _, call in ipairs(counts and found or {}) do
      local line = seen[text][call.step.place]
      local examples = line and (lines[line] or { count = 0 })
      if examples then
        if examples.count < EXAMPLES_MAX then
          examples[#examples + 1] = ("%s (key %s)"):format(id, calls.key(run, call.step))
        end
        examples.count, lines[line] = examples.count + 1, examples
      end
    end
  end
end

---Returns a sorted list with a line for each call to declare, if the last deploy has brought the
---rule. Each name and status gets an equal share of instructions_max, which ends its search.
---@param world table
---@return string[]
function M.find(world)
  if not world.state.is_upgrading then return {} end
  local sources, lines, sorted = {}, {}, {}
  for _, row in ipairs(STATUSES) do
    for _, group in ipairs(listing.by_name(world.state, row[1], NAMES_MAX, 1)) do
      local source = { status = row[1], name = group.name, with_succeeded = row[2] }
      sources[#sources + 1] = world.define[group.name] and source or nil
    end
  end

  for _, source in ipairs(sources) do
    local budget = world.options.instructions_max // 4 * 3 // #sources + 1
    ---@diagnostic disable-next-line: undefined-field
    moonclave._limited(budget, search, tostring, world, source, budget, lines)
  end
  for line, examples in pairs(lines) do
    local text = "%s, %d found: %s"
    sorted[#sorted + 1] = text:format(line, examples.count, table.concat(examples, ", "))
  end
  table.sort(sorted)
  return sorted
end

return M
