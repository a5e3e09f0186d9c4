-- The books of a payment provider that honours idempotency keys. A refund that names the key of a
-- call also prevents that call, if its request arrives later or is repeated.

---@class search.effect
---@field key string
---@field receipt string
---@field work string the same for each request that has the same purpose
---@field refunds integer

---@class search.ledger
---@field effects search.effect[] the charges and payouts that were made
---@field answers table<string, table> the first answer to each key
---@field prevented table<string, true>
---@field refunds integer how many requests for a refund have arrived
local M = {}
M.__index = M

local DECLINED = { code = "declined", message = "PERSONAL" }

---@return search.ledger
function M.new()
  return setmetatable({ effects = {}, answers = {}, prevented = {}, refunds = 0 }, M)
end

---@param step { key: string?, result: string[]? } a call, or a step that has returned receipts
function M:refund(step)
  local receipts = {}
  for _, receipt in ipairs(not step.key and step.result or {}) do
    receipts[receipt] = true
  end
  for _, effect in ipairs(self.effects) do
    if effect.key == step.key or receipts[effect.receipt] then
      effect.refunds, self.prevented[effect.key] = effect.refunds + 1, true
    end
  end
  if step.key then self.prevented[step.key] = true end
end

---Executes a call unless its key is known, and returns a copy of the first answer to that key.
---@param call { key: string, action: string, input: table, work: string }
---@param declines boolean
---@return { result: any, error: table? }
function M:execute(call, declines)
  local answer = self.prevented[call.key] and { error = DECLINED } or self.answers[call.key]
  if call.action == "refund" then self.refunds = self.refunds + 1 end
  if answer then
    return { result = not answer.error and (answer.result or true) or nil, error = answer.error }
  end

  answer = {}
  if call.action == "refund" then
    self:refund(call.input)
  elseif declines then
    answer = { error = DECLINED }
  elseif call.action ~= "mail" then
    local effect =
      { key = call.key, receipt = "r" .. #self.effects + 1, refunds = 0, work = call.work }
    table.insert(self.effects, effect)
    answer.result = { receipt = effect.receipt, customer = "PERSONAL" }
  end
  self.answers[call.key] = answer
  return self:execute(call, declines)
end

return M
