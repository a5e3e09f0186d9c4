-- Backups, restores and recoveries of a seed, with an operator who follows "After a restore" in
-- guide/modules.md. A recovery is the restore of a survivor's state, which is a few steps old.
local collections = require "moonclave.base.collections"
local machines = require "native.machine"
local view = require "scripts.verify.workflows.search.view"

---@class search.backup
---@field machine table
---@field bundle string
---@field audit table the result of audit:history()
---@field requests integer how many of the world's requests had been sent
---@field refunds integer how many refunds the provider had seen
---@field pending table<string, true> the keys of its unfinished calls
---@field is_deleted? boolean
---@field was_listed? boolean

local M = {}

local EPOCH_JUMP = 1 << 33
local OUTAGES_MS = { 0, 1000, 70000, 3600000 }

---@param world search.world
---@param source table
---@param bundle string
---@return table
local function copy_of(world, source, bundle)
  local machine = machines.new()
  assert(machine:restore_begin(bundle, world.app:entry()) == "ok")
  machine:restore_copy(world.app:entry(), source)
  table.insert(world.machines, machine)
  return machine
end

---@param world search.world
---@return search.backup
function M.back_up(world)
  local pending = {}
  for _, workflow in ipairs(view.family(world)) do
    for _, step in ipairs(workflow.waits) do
      if step.key then pending[step.key] = true end
    end
  end
  view.tell(world, "the state is copied")
  return {
    machine = copy_of(world, world.app.machine, world.bundle),
    bundle = world.bundle,
    audit = world.audit:history(),
    requests = #world.requests,
    refunds = world.ledger.refunds,
    pending = pending,
    is_deleted = world.is_deleted,
    was_listed = world.was_listed,
  }
end

---Lets time pass while work is held. No wait may time out, because its signal is still to be sent.
---@param world search.world
---@param ms integer
local function pass_held(world, ms)
  local waits = {}
  for _, workflow in ipairs(view.family(world)) do
    for _, step in ipairs(workflow.waits) do
      waits[#waits + 1] = step.kind == "wait" and step.name or nil
    end
  end
  local before = collections.merge({}, world.audit.timed_out)
  view.tell(world, "%d ms pass while work is held", ms)
  world.app:pass(ms)
  view.observe(world)
  for _, name in ipairs(waits) do
    if world.audit.timed_out[name] and not before[name] then
      world.audit:complain("timeout during the hold: " .. name)
    end
  end
end

---Sends the starts, signals and cancels since the backup again. A workflow for which the provider
---has made a refund since then is cancelled too.
---@param world search.world
---@param backup search.backup
local function repeat_requests(world, backup)
  local lost = table.move(world.requests, backup.requests + 1, #world.requests, 1, {})
  for i = #world.requests, backup.requests + 1, -1 do
    world.requests[i] = nil
  end
  for _, request in ipairs(lost) do
    request(world)
    view.observe(world)
  end
  if world.ledger.refunds > backup.refunds then
    view.send(world, "flows.cancel", { id = view.ORDER_ID, force = true })
  end
end

---The requests of the discarded history reach the provider, or are lost. Their workers report to
---the new history after the release.
---@param world search.world
local function settle_attempts(world)
  for i = #world.attempts, 1, -1 do
    if world.random:boolean(0.7) then
      world.ledger:execute(world.attempts[i], false)
    else
      table.remove(world.attempts, i)
    end
  end
end

---Replaces the state, reviews it, and releases the work.
---@param world search.world
---@param backup search.backup
function M.restore(world, backup)
  local app, random = world.app, world.random
  view.tell(world, "the copy replaces the state")
  app.machine, world.bundle = copy_of(world, backup.machine, backup.bundle), backup.bundle
  app.fence_offset, app.holds_work = (app.fence_offset or 0) + EPOCH_JUMP, true
  world.is_deleted, world.was_listed = backup.is_deleted, backup.was_listed
  -- A payout that was unfinished in the backup may have been made since.
  if next(backup.pending) and not world.program.is_ordinary then
    world.audit.has_trouble = true
  end
  world.audit:return_to(backup.audit, backup.pending, app:review "restore")

  pass_held(world, random:choice(OUTAGES_MS))
  settle_attempts(world)
  repeat_requests(world, backup)
  pass_held(world, random:choice(OUTAGES_MS))
  view.tell(world, "the work is released")
  app.holds_work = nil
end

return M
