-- Compares the provider's books with what the app and the operator were told. It knows only public
-- answers of the module, and the log lines of fsm.lua.

---@class search.call
---@field action string
---@field workflows table<string, true> the ids of its workflow and of that workflow's ancestors
---@field is_reversible boolean it has a compensation once it has succeeded
---@field is_declined? true in its first attempt, while the workflow was waiting for it
---@field is_of_closed_round? true a restart has dropped the compensations of its round
---@field is_before_retry? true it had not finished then, but a kept round may pass its receipt on
---@field dismissed? string how an item that the operator has dismissed has listed it

---@class search.signal
---@field name string
---@field is_late? true the wait for it had timed out when it was accepted
---@field is_retried? true the workflow was retried while the signal was unread
---@field dismissed? true

---@class search.audit
---@field ledger search.ledger
---@field order_id string
---@field has_closed_round? true
---@field calls table<string, search.call> by key: those that a worker has taken
---@field signals table<string, search.signal> by receipt: those that were accepted
---@field received table<string, true> the receipts that a workflow's code has seen
---@field final table<string, true> those of a finished order, or of a round that it has closed
---@field timed_out table<string, true> the names of signals
---@field statuses table<string, string> the last status of each workflow
---@field problems string[]
---@field has_trouble? true something has happened that may be listed, apart from a payout
local M = {}
M.__index = M

---@param ledger search.ledger
---@param order_id string
---@return search.audit
function M.new(ledger, order_id)
  local audit = {
    ledger = ledger,
    order_id = order_id,
    calls = {},
    signals = {},
    received = {},
    final = {},
    timed_out = {},
    statuses = {},
    problems = {},
  }
  return setmetatable(audit, M)
end

---@param problem string
function M:complain(problem) table.insert(self.problems, problem) end

---@param logged string
function M:read_log(logged)
  for receipt in logged:gmatch "received (%w+)" do
    self.received[receipt] = true
  end
  for name in logged:gmatch "timeout (s%d+)" do
    self.timed_out[name] = true
    for receipt, signal in pairs(self.signals) do
      if signal.name == name and signal.is_retried and not self.received[receipt] then
        self:complain("signal forgotten by a retry: " .. receipt)
        signal.is_retried = nil
      end
    end
  end
end

---The order has restarted, and has dropped the compensations of these receipts.
---@param receipts string[]
function M:close_round(receipts)
  for _, receipt in ipairs(receipts) do
    self.final[receipt] = true
  end
  for _, call in pairs(self.has_closed_round and {} or self.calls) do
    call.is_of_closed_round = true
  end
  self.has_closed_round = true
end

-- The item of a deleted workflow has another id, and is recognized by the key of one of its calls.
---@param item { id: string, error: string }
---@param key string
---@return string?
function M:listing_in(item, key)
  local call = self.calls[key]
  if item.error:find(key, 1, true) then return "listed" end
  if call.workflows[item.id] then return "listed without its key" end
  for other_key, other in pairs(self.statuses[item.id] and {} or self.calls) do
    if other.action == call.action and item.error:find(other_key, 1, true) then
      return "listed without its key"
    end
  end
end

---@param item { id: string }
---@return boolean
function M:is_of_order(item) return item.id == self.order_id or not self.statuses[item.id] end

---The operator has settled an item with the provider, and dismissed it.
---@param item { id: string, error: string }
function M:dismiss(item)
  for key, call in pairs(self.calls) do
    call.dismissed = call.dismissed == "listed" and "listed"
      or self:listing_in(item, key)
      or call.dismissed
  end
  for _, signal in pairs(self:is_of_order(item) and self.signals or {}) do
    signal.dismissed = true
  end
end

---A retry has started the order again, so whatever is still in effect would be done twice.
function M:note_retry()
  for _, effect in ipairs(self.ledger.effects) do
    local is_settled = effect.refunds > 0
      or self.final[effect.receipt]
      or self:stays_by_rule(effect)
    if not is_settled and not self.calls[effect.key].dismissed then
      self:complain("retried before an effect was settled: " .. effect.receipt)
    end
    if not self.final[effect.receipt] then self.calls[effect.key].is_before_retry = true end
  end
  self.timed_out = {}
  for receipt, signal in pairs(self.signals) do
    signal.is_retried = not (self.received[receipt] or signal.dismissed) or nil
  end
end

-- The guide lets the completed steps of a losing branch stay in effect if they have a compensation
-- and the workflow succeeds.
---@param effect search.effect
---@return boolean
function M:stays_by_rule(effect)
  local call = self.calls[effect.key]
  for id in pairs(call.workflows) do
    local has_closed_round = id == self.order_id and call.is_of_closed_round
    if self.statuses[id] ~= "done" and not has_closed_round then return false end
  end
  return call.is_reversible and self.received[effect.receipt] == true
end

---@param effect search.effect
---@param items { id: string, error: string }[]
---@return string
function M:outcome_of(effect, items)
  if effect.refunds > 1 then return "refunded twice" end
  if self.final[effect.receipt] then
    return effect.refunds == 0 and "finished" or "finished and refunded"
  end
  if effect.refunds == 1 then return "refunded" end

  local call = self.calls[effect.key]
  local outcome = call.dismissed
  for _, item in ipairs(items) do
    outcome = outcome == "listed" and outcome or self:listing_in(item, effect.key) or outcome
  end
  return outcome or self:stays_by_rule(effect) and "kept by a losing branch" or "lost"
end

---@return boolean
function M:has_unread_signal()
  for receipt, signal in pairs(self.signals) do
    if signal.is_late or not self.received[receipt] then return true end
  end
  return false
end

-- Returns true if the operator has any reason to look at the order.
---@return boolean
function M:may_be_listed()
  local is_finished = {}
  for _, effect in ipairs(self.ledger.effects) do
    is_finished[effect.key] = self.final[effect.receipt]
      and not self.calls[effect.key].is_before_retry
  end
  for key, call in pairs(self.calls) do
    if call.action == "payout" and not (is_finished[key] or call.is_declined) then
      return true
    end
  end
  return self.has_trouble or self:has_unread_signal()
end

local IS_WRONG = { lost = true, ["refunded twice"] = true, ["finished and refunded"] = true }

---Judges an order that has come to rest. Returns the outcomes of its effects and late signals.
---@param items { id: string, error: string }[] those that `failures` still lists
---@param was_listed boolean true if it has ever listed an ended workflow
---@return string[]
function M:close(items, was_listed)
  local outcomes, is_order_listed = {}, false
  for i, effect in ipairs(self.ledger.effects) do
    outcomes[i] = self:outcome_of(effect, items)
    if IS_WRONG[outcomes[i]] then
      self:complain(("effect %s: %s"):format(outcomes[i], effect.receipt))
    end
  end

  for _, item in ipairs(items) do
    is_order_listed = is_order_listed or self:is_of_order(item)
  end
  for receipt, signal in pairs(self.signals) do
    if signal.is_late and not self.received[receipt] then
      local is_listed = is_order_listed or signal.dismissed
      outcomes[#outcomes + 1] = is_listed and "late signal listed" or "late signal lost"
      if not is_listed then self:complain("late signal lost: " .. receipt) end
    end
  end

  if was_listed and not self:may_be_listed() then self:complain "listed without a reason" end
  return outcomes
end

return M
