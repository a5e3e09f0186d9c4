-- Compares the provider's books with what the app and the operator were told. It knows only public
-- answers of the module, and the log lines of fsm.lua.
local collections = require "moonclave.base.collections"

---@class search.call
---@field action string
---@field workflows table<string, true> the ids of its workflow and of that workflow's ancestors
---@field works table<string, true> the steps of the program that have used its key
---@field is_discarded? true it belongs to a history that a restore has discarded
---@field is_restored? true it was unfinished in a restored backup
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
---@field reruns integer
---@field has_shown_keys? true the preview of a restore has said when keys change
---@field has_open_debit? true
---@field dismissed_texts string those of the items that the operator has dismissed
---@field calls table<string, search.call> by key: those that a worker has taken
---@field restored table<string, true> the keys that were unfinished in a restored backup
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
    reruns = 0,
    dismissed_texts = "",
    calls = {},
    restored = {},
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

---A worker has taken a call. Sets its `work`, which differs after each rerun of the order.
---@param call { key: string, action: string, input: { work: integer? }, work: string? }
---@param workflows table<string, true>
function M:note_taken(call, workflows)
  local known = self.calls[call.key]
    or { action = call.action, workflows = workflows, works = {} }
  known.is_discarded, known.is_restored = nil, known.is_restored or self.restored[call.key]
  call.work = ("%d/%s"):format(self.reruns, call.input.work)
  known.works[call.work] = true
  self.calls[call.key] = known
end

-- The fields of the audit, and of each call, that describe the cluster's history.
local OF_HISTORY =
  { "signals", "received", "final", "timed_out", "statuses", "has_closed_round", "reruns" }
local OF_CALL = { "is_discarded", "is_declined", "is_of_closed_round", "is_before_retry" }

---@param value any
---@return any
local function copy(value)
  if type(value) ~= "table" then return value end
  local result = {}
  for field, inner in pairs(value) do
    result[field] = copy(inner)
  end
  return result
end

---Returns what M:return_to needs for a backup that is taken now.
---@return table
function M:history()
  local history = { calls = copy(self.calls) }
  for _, field in ipairs(OF_HISTORY) do
    history[field] = copy(self[field])
  end
  return history
end

---A backup has been restored. The provider's books stay, and so does what the operator has settled.
---@param history table
---@param pending table<string, true> the keys of the backup's unfinished calls
---@param review table<string, table> the problems in the preview, by their codes
function M:return_to(history, pending, review)
  for _, field in ipairs(OF_HISTORY) do
    self[field] = copy(history[field])
  end
  for key, call in pairs(self.calls) do
    for _, field in ipairs(OF_CALL) do
      call[field] = (history.calls[key] or { is_discarded = true })[field]
    end
    if pending[key] then
      call.is_discarded, call.is_restored = nil, true
    end
  end
  collections.merge(self.restored, pending)
  self.has_shown_keys = review.keys ~= nil or nil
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
  self.dismissed_texts = self.dismissed_texts .. item.error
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
      or self.calls[effect.key].is_discarded
    if not is_settled and not self.calls[effect.key].dismissed then
      self:complain("retried before an effect was settled: " .. effect.receipt)
    end
    if not self.final[effect.receipt] then self.calls[effect.key].is_before_retry = true end
  end
  self.timed_out, self.reruns = {}, self.reruns + 1
  for receipt, signal in pairs(self.signals) do
    signal.is_retried = not (self.received[receipt] or signal.dismissed) or nil
  end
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
  return outcome or call.is_discarded and "left by a discarded history" or "lost"
end

---@return boolean
function M:has_unread_signal()
  for receipt, signal in pairs(self.signals) do
    if signal.is_late or not self.received[receipt] then return true end
  end
  return false
end

---@param debits table<string, true> the receipts of those that were not credited
function M:note_debits(debits)
  for receipt in pairs(debits) do
    self.has_open_debit = self.has_open_debit or not self.final[receipt] or nil
  end
end

---Returns true if the order has ended without the result of a step that is still in effect.
---@return boolean
function M:has_kept_step()
  for _, effect in ipairs(self.ledger.effects) do
    local is_open = effect.refunds == 0 and not self.calls[effect.key].is_discarded
    if is_open and not self.final[effect.receipt] then return true end
  end
  return self.has_open_debit == true
end

---Returns the outcome of each work that the provider has done under two keys. The preview says that
---keys shift if the code makes other calls, and then one of the keys has stood for two works.
---@return string[]
function M:repetitions()
  local outcomes, first_calls = {}, {}
  for _, effect in ipairs(self.ledger.effects) do
    local call, first = self.calls[effect.key], first_calls[effect.work]
    if first then
      local has_shifted = next(call.works, (next(call.works)))
        or next(first.works, (next(first.works)))
      outcomes[#outcomes + 1] = has_shifted
          and self.has_shown_keys
          and "repeated as the preview has said"
        or "repeated under another key"
    end
    first_calls[effect.work] = call
  end
  return outcomes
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
  return self.has_trouble or self:has_unread_signal() or self:has_kept_step()
end

local IS_WRONG = {
  lost = true,
  ["refunded twice"] = true,
  ["finished and refunded"] = true,
  ["repeated under another key"] = true,
}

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

  for _, outcome in ipairs(self:repetitions()) do
    outcomes[#outcomes + 1] = outcome
    if IS_WRONG[outcome] then self:complain("effect " .. outcome) end
  end

  local texts = self.dismissed_texts .. table.concat(collections.pluck(items, "error"))
  if self.has_open_debit and not texts:find "debit %(step" then self:complain "debit lost" end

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
