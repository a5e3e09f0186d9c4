-- Checks whether the history of a key-value store is linearizable. For each key, the checker looks
-- for an order of the operations that explains every response and respects real time: an operation
-- that ended before another began comes first.
--
-- These optimizations keep the search (linearizable/search.lua) fast when many outcomes are
-- unknown. None of them loses a solution.
--   * A read-only operation is taken as soon as it fits, since it could not fit better later.
--   * Values that no later operation can distinguish are merged (linearizable/expectations.lua).
--   * A value that must still be seen, and that cannot be produced again, is not overwritten.
--   * An operation that may not have happened is taken only if a later operation depends on it.
--
-- For histories of other services, with a model: linearizable/model.lua.
local expectations = require "moonclave.kit.linearizable.expectations"
local names = require "moonclave.base.names"
local searches = require "moonclave.kit.linearizable.search"

local M = {}

local UNSEEN = expectations.UNSEEN -- stands for every value that no later operation sees

---@class moonclave.operation
---@field kind "write"|"read"|"cas"|"append"|"delete"
---@field key? string          keys are independent of each other; default ""
---@field value? string       the value to write, to append, or to set in a cas
---@field expected? string the value that a cas expects; nil means no value
---@field result? any for a read, the value seen or nil; for cas and delete, whether it took effect
---@field outcome? "ok"|"failed"|"unknown" "failed" means not executed; the default is "ok" if
---  `returned` is set, and otherwise "unknown"
---@field invoked number       when it was sent, on one clock for all clients
---@field returned? number     when the response came
---@field client? any          for the explanation

-- For each kind of operation, a function(op, value) says whether the operation can come next, and
-- what the value is after it. If the outcome is unknown, only the effect counts: an operation
-- without effect need not have happened.
local steps = {}

function steps.write(op) return true, op.value end

function steps.append(op, value)
  return true, value == UNSEEN and UNSEEN or (value or "") .. op.value
end

function steps.read(op, value) return value == op.result, value end

function steps.cas(op, value)
  if op.unknown or op.result then return value == op.expected, op.value end
  return value ~= op.expected, value
end

function steps.delete(op, value)
  if op.unknown or op.result ~= false then return value ~= nil, nil end
  return value == nil, nil
end

-- Returns true if the operation never changes the value.
local function only_observes(op)
  return op.kind == "read" or ((op.kind == "cas" or op.kind == "delete") and op.result == false)
end

local function show(value)
  if value == UNSEEN then return "one that nobody sees" end
  return value == nil and "nothing" or ("%q"):format(value)
end

local function describe(op)
  local what = { op.kind }
  if op.kind == "cas" then what[#what + 1] = show(op.expected) .. " to" end
  if op.value ~= nil then what[#what + 1] = show(op.value) end
  if op.unknown then
    what[#what + 1] = "-> unknown"
  elseif op.kind == "read" then
    what[#what + 1] = "-> " .. show(op.result)
  elseif op.result ~= nil then
    what[#what + 1] = "-> " .. tostring(op.result)
  end
  local ended = op.unknown and "" or tostring(op.returned)
  local client, began = tostring(op.client or "?"), tostring(op.invoked)
  return ("%s  (client %s, %s to %s)"):format(table.concat(what, " "), client, began, ended)
end

local function explain(key, best)
  local lines = searches.explain(
    ("key %q: "):format(key),
    best,
    "the value is " .. show(best.state),
    describe
  )
  if best.seer then
    lines[#lines + 1] =
      "but this operation had yet to see that value, and nothing could write it again:"
    lines[#lines + 1] = "  " .. describe(best.seer)
  end
  return table.concat(lines, "\n")
end

-- Returns true; or false and an explanation; or nil and a text if the search took too long.
local function search(key, completed, unknown, initial, steps_max)
  local to_come, seen = expectations.new(completed, unknown), {}
  local rules = { state = to_come.settle(initial), observes = only_observes }

  function rules.undo(op) to_come.take(op, 1) end

  function rules.step(value, op, guessed, after_guess)
    local fits, after = steps[op.kind](op, value)
    if not fits then return false end
    to_come.take(op, -1)
    after = to_come.settle(after)
    if
      (after_guess and op.kind == "write")
      or (after ~= value and to_come.needed(value))
      or (guessed and (after == value or not to_come.matters(value, after)))
    then
      rules.undo(op)
      return false
    end
    return true, after
  end

  function rules.tried(done, value, guessed)
    local value_text = value == nil and "-" or value == UNSEEN and "*" or "=" .. value
    local text = done .. (guessed and "?" or "|") .. value_text
    local before = seen[text]
    seen[text] = true
    return before
  end

  -- An operation that must still find the value explains why nothing else fits.
  function rules.note(best, node)
    while node and not best.seer do
      if node.op and to_come.waits_for(node.op, best.state) then best.seer = node.op end
      node = node.next
    end
  end

  local found, best = searches.run(completed, unknown, rules, steps_max)
  if found == nil then
    return nil, ("key %q: undecided after %d steps"):format(key, steps_max)
  end
  return found, best and explain(key, best)
end

-- Returns a copy of the operation with its outcome filled in. Returns nil if the operation gives no
-- information, because it was certainly not executed or is a read without a response.
local function normal(op)
  if not steps[op.kind] then error("no such kind of operation: " .. tostring(op.kind), 0) end
  local outcome = searches.outcome(op)
  if outcome == "failed" or (outcome == "unknown" and op.kind == "read") then return nil end
  return {
    kind = op.kind,
    value = op.value,
    expected = op.expected,
    result = op.result,
    client = op.client,
    invoked = op.invoked,
    returned = op.returned,
    unknown = outcome == "unknown" or nil,
  }
end

local function by_invocation(a, b) return a.invoked < b.invoked end

local function partition(history)
  local keys, by_key = {}, {}
  for _, op in ipairs(history) do
    local plain, key = normal(op), op.key or ""
    if plain then
      if not by_key[key] then
        by_key[key] = { completed = {}, unknown = {} }
        keys[#keys + 1] = key
      end
      local list = plain.unknown and by_key[key].unknown or by_key[key].completed
      list[#list + 1] = plain
    end
  end

  table.sort(keys)
  for _, lists in pairs(by_key) do
    table.sort(lists.completed, by_invocation)
    table.sort(lists.unknown, by_invocation)
  end
  return keys, by_key
end

---Checks whether the history is linearizable.
---@param history moonclave.operation[]  in any order
---@param options? { initial?: table<string, string>, steps_max?: integer } the initial value of
---  each key, and the search limit for each key
---@return boolean|nil is_linearizable  nil: undecided within steps_max
---@return string? explanation  given if is_linearizable is false or nil
function M.check(history, options)
  names.check("check", options, { "initial", "steps_max" }, 2)
  options = options or {}
  local keys, by_key = partition(history)
  for _, key in ipairs(keys) do
    local initial = options.initial and options.initial[key]
    local lists = by_key[key]
    local is_linearizable, text =
      search(key, lists.completed, lists.unknown, initial, options.steps_max or 10000000)
    if not is_linearizable then return is_linearizable, text end
  end
  return true
end

return M
