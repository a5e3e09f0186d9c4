-- What the client and the operator of a seed send to the app, and what they can see of it.
local json = require "moonclave.json"

local M = {}

M.ORDER_ID = "order-PERSONAL"
M.HAS_ENDED = { done = true, failed = true, cancelled = true }

---Adds a line to the story of the seed.
---@param world search.world
---@param text string
---@param ... any
function M.tell(world, text, ...) table.insert(world.story, text:format(...)) end

---Sends a command, and returns its result. It may be rejected, but must not fail.
---@param world search.world
---@param name string
---@param arguments table
---@return any, table?
function M.send(world, name, arguments)
  local result, err = world.app:command(name, arguments)
  assert(not err or err.code ~= "command_failed", err and err.message)
  M.tell(world, "%s %s: %s", name, json.encode(arguments), err and err.code or "accepted")
  return result, err
end

---Returns the order and its descendants.
---@param world search.world
---@return table[]
function M.family(world)
  return world.app:query("flows.list", { prefix = M.ORDER_ID, limit = 500 }).workflows
end

---Reads what the app and the operator can see.
---@param world search.world
function M.observe(world)
  local app, audit = world.app, world.audit
  audit:read_log(app.machine:logged())
  for _, workflow in ipairs(M.family(world)) do
    if audit.statuses[workflow.id] ~= workflow.status then
      M.tell(world, "  %s is %s", workflow.id, workflow.status)
    end
    audit.statuses[workflow.id] = workflow.status
    for _, receipt in ipairs(workflow.id == M.ORDER_ID and workflow.result or {}) do
      audit.final[receipt] = true
    end
  end

  local order = world.program.kinds.restart and app:query("flows.get", { id = M.ORDER_ID })
  if order and order.input.drop then audit:close_round(order.input.drop) end

  world.items = {}
  for _, item in ipairs(app:query("$failures", { kind = "flows", limit = 500 }).items) do
    if M.HAS_ENDED[audit.statuses[item.id] or "done"] then table.insert(world.items, item) end
  end
  world.was_listed = world.was_listed or world.items[1] ~= nil
end

return M
