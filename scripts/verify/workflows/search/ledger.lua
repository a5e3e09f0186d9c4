-- The books of a payment provider that honours idempotency keys. A refund that names the key of a
-- call also prevents that call, if its request arrives later.

---@class search.effect
---@field key string
---@field receipt string
---@field refunds integer

---@class search.ledger
---@field effects search.effect[] the charges and payouts that were made
---@field answers table<string, table> the first answer to each key
---@field prevented table<string, true>
local M = {}
M.__index = M

---@return search.ledger
function M.new() return setmetatable({ effects = {}, answers = {}, prevented = {} }, M) end

---@param step { key: string?, result: string[]? } a call, or a step that has returned receipts
function M:refund(step)
  local receipts = {}
  for _, receipt in ipairs(not step.key and step.result or {}) do
    receipts[receipt] = true
  end
  for _, effect in ipairs(self.effects) do
    if effect.key == step.key or receipts[effect.receipt] then
      effect.refunds = effect.refunds + 1
    end
  end
  if step.key then self.prevented[step.key] = true end
end

---Executes a call unless its key is known, and returns a copy of the first answer to that key.
---@param call { key: string, action: string, input: table }
---@param declines boolean
---@return { result: any, error: table? }
function M:execute(call, declines)
  local answer = self.answers[call.key]
  if answer then
    return { result = not answer.error and (answer.result or true) or nil, error = answer.error }
  end

  answer = {}
  if call.action == "refund" then
    self:refund(call.input)
  elseif declines or self.prevented[call.key] then
    answer = { error = { code = "declined", message = "PERSONAL" } }
  elseif call.action ~= "mail" then
    local effect = { key = call.key, receipt = "r" .. #self.effects + 1, refunds = 0 }
    table.insert(self.effects, effect)
    answer.result = { receipt = effect.receipt, customer = "PERSONAL" }
  end
  self.answers[call.key] = answer
  return self:execute(call, declines)
end

return M
