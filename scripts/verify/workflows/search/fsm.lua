-- The workflow `order` interprets a program of programs.lua, and returns the receipts that it has
-- got. It logs what it learns, so that the audit needs no knowledge of the module's state.
-- luacheck: read globals log moonclave
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

local CUSTOMER = "PERSONAL" -- Every value has this text, which a delete must erase.

-- The provider repeats its first response to a key, so no attempt of a declined call has charged.
fsm.expected_errors = { "declined", "sold_out", "cancelled" }

function fsm.init() return { debits = {} } end

function fsm.commands.debit(state, _, ctx)
  local receipt = "d" .. ctx.new_id()
  state.debits[receipt] = true
  return receipt
end

function fsm.commands.credit(state, step) state.debits[step.result] = nil end
function fsm.queries.debits(state) return state.debits end

---@type table<string, fun(flow: table, node: search.node, receipts: string[])>
local kinds = {}

local function run(flow, node, receipts)
  kinds[node.kind](flow, node, receipts)
  return receipts
end

local function append(receipts, more) table.move(more, 1, #more, #receipts + 1, receipts) end

local function receive(receipts, value)
  log("received " .. value.receipt)
  receipts[#receipts + 1] = value.receipt
end

local function call(flow, action, node, compensation)
  local options = { compensation = compensation, attempts = node.attempts }
  return flow:call(action, { customer = CUSTOMER, work = node.id }, options)
end

local function branches(flow, node)
  local list = {}
  for i, inner in ipairs(node.nodes) do
    list[i] = function() return run(flow, inner, {}) end
  end
  return list
end

local function input_of(node) return { node = node, customer = CUSTOMER } end

-- ---- single steps ----

function kinds.charge(flow, node, receipts)
  receive(receipts, call(flow, "charge", node, "refund"))
end
function kinds.payout(flow, node, receipts) receive(receipts, call(flow, "payout", node)) end
kinds.covered_payout = kinds.payout
function kinds.mail(flow, node) call(flow, "mail", node, false) end
function kinds.debit(flow, _, receipts)
  receipts[#receipts + 1] = flow:command("debit", {}, { compensation = "credit" })
end
function kinds.sleep(flow, node) flow:sleep(node.ms) end
function kinds.fail() error { code = "sold_out", message = CUSTOMER } end

-- A payout whose compensation is registered after it has succeeded.
function kinds.secured(flow, node, receipts)
  kinds.payout(flow, node, receipts)
  flow:add_compensation("refund", { result = { receipts[#receipts] } })
end

function kinds.wait(flow, node, receipts)
  local value = flow:wait(node.signal, node.ms)
  if value then return receive(receipts, value) end
  log("timeout " .. node.signal)
end

-- The same, with a timeout in another branch.
function kinds.race(flow, node, receipts)
  local winner, value = flow:first {
    function() return flow:wait(node.signal) end,
    function() flow:sleep(node.ms) end,
  }
  if winner == 1 then return receive(receipts, value) end
  log("timeout " .. node.signal)
end

-- ---- combinations ----

function kinds.sequence(flow, node, receipts)
  for _, inner in ipairs(node.nodes) do
    run(flow, inner, receipts)
  end
end

function kinds.try(flow, node, receipts) moonclave.try(kinds.sequence, flow, node, receipts) end

function kinds.all(flow, node, receipts)
  for _, more in ipairs(flow:all(branches(flow, node))) do
    append(receipts, more)
  end
end

function kinds.first(flow, node, receipts)
  append(receipts, (select(2, flow:first(branches(flow, node)))))
end

function kinds.child(flow, node, receipts)
  append(receipts, flow:child("order", input_of(node.nodes[1])))
end

-- A child whose payouts are reversed by a compensation that the parent declares.
function kinds.covered(flow, node, receipts)
  local payouts = input_of { kind = "sequence", nodes = node.nodes }
  append(receipts, flow:child("order", payouts, { compensation = "refund" }))
end

function kinds.map(flow, node, receipts)
  local items = {}
  for i, inner in ipairs(node.nodes) do
    items[i] = input_of(inner)
  end
  for _, more in ipairs(flow:map("order", items, { concurrency = 2 })) do
    append(receipts, more)
  end
end

-- Runs its first node, and its second one in a new round.
function kinds.restart(flow, node, receipts)
  local input = input_of(node.nodes[2])
  input[node.compensations] = run(flow, node.nodes[1], receipts)
  flow:restart(input, { compensations = node.compensations })
end

-- A workflow that abandons an action which no worker has ever taken is listed for that reason.
function flows.define.opening(flow, action) flow:call(action, {}) end

function flows.define.order(flow, input) return run(flow, input.node, input.keep or {}) end

return fsm
