-- Checks whether a history is linearizable with respect to a user-defined model. The history holds
-- the operations that clients observed on any service. The checker looks for an order of the
-- operations in which the model gives every response, and which respects real time: an operation
-- that ended before another began comes first.
--
-- If the operations have the `index` at which the service says they took effect, that order is
-- checked first, including real time. This takes only one step per operation, and succeeds for a
-- correct service. If there is no such order, or it fails, search.lua tries all orders. Three
-- optimizations keep that search short without losing a solution:
--   * queries and rejected commands change nothing, so they are taken as soon as they fit;
--   * an operation with an unknown outcome is taken last, and only if it changes the state;
--   * among equal operations with unknown outcomes, only the oldest is tried.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local searches = require "moonclave.kit.linearizable.search"
local values = require "moonclave.kit.linearizable.values"

local M = {}

---A simplified implementation of a service that executes one operation at a time. The
---linearizability checker uses it to decide whether the results of the real service are correct.
---
---A model's `step` function returns whether a request's result is correct. It can modify the state
---in place, or return the next state as a second result, which replaces the state even if it is
---nil. For queries and rejected commands, only the first result is used.
---
---A request that got no response is marked `unknown`, and has no result to check. The model's
---`step` function should then return true and the state after the operation, or false if it could
---not have taken effect. If the app would have rejected it, return true and the unchanged state.
---@class moonclave.model
---@field init? fun(): any Returns the initial state of the model, as plain data. By default, the
---  state is nil.
---@field step fun(state: any, operation: moonclave.model.operation): boolean, any Applies an
---  operation to the model, and returns true if the operation's result is correct.
---@field partition? fun(operation: moonclave.model.operation): any Returns the key that an
---  operation affects, so that each key can be checked independently. Return false to leave the
---  operation unchecked.
---@field equal? fun(a: any, b: any): boolean Returns true if two states of the model are equal. By
---  default, their contents are compared recursively.
---@field hash? fun(state: any): string|number Returns a hash that is the same for equal states. By
---  default, the whole state is converted to text.
---@field describe? fun(operation: moonclave.model.operation): string Returns the text that
---  represents an operation in failure reports.

---One request in a recorded history, together with its outcome.
---@class moonclave.model.operation
---@field kind? "command"|"query" Whether the request is a command, which is the default, or a
---  query.
---@field name? string The name of the command or query.
---@field arguments? any The arguments that the client sent.
---@field user? table The user who sent the request, as in `ctx.user`.
---@field caller? moonclave.caller The role and name of the sender, as in `ctx.caller`.
---@field result? any The result that the client received.
---@field error? any The error, if the service rejected the request without changing anything.
---@field outcome? "ok"|"failed"|"unknown" Whether the request was executed ("ok"), was not executed
---  ("failed"), or may have been ("unknown"). The default is "ok" if `returned` is set, and
---  "unknown" otherwise.
---@field unknown? true Set by the checker if the request may or may not have been executed.
---@field invoked number Unstable. The time at which the request was sent, on a clock that all
---  clients share.
---@field returned? number Unstable. The time at which the response arrived, on the same clock as
---  `invoked`.
---@field index? integer The log index at which a command was applied. For a query, it is the index
---  of the last command that the query saw.
---@field time? integer The value of `ctx.time` at the operation's log index. The simulator provides
---  it for models of timers and expiry.
---@field consistency? string The consistency of a query. A "stale" query does not have to be
---  linearizable, and is checked only against its `index`.
---@field client? any The id of the client that sent the request.

local FALLBACK_STEPS = 200000 -- the step limit of the search after the index order has failed
local LISTED = 8 -- operations shown before the one that does not fit

local function describe(model, op)
  local text
  if model.describe then
    text = tostring(model.describe(op))
  else
    text = ("%s %s"):format(
      op.name or op.kind,
      values.show(op.arguments == nil and {} or op.arguments, 60)
    )
    text = text .. values.sender(op)
  end

  local outcome = op.unknown and "unknown"
    or op.error ~= nil and "error " .. values.show(op.error, 200)
    or values.show(op.result, 200)
  local index_text = op.index and op.index > 0 and (", index %d"):format(op.index) or ""
  return ("%s -> %s  (client %s, %s to %s%s)"):format(
    text,
    outcome,
    tostring(op.client or "?"),
    tostring(op.invoked),
    op.unknown and "?" or tostring(op.returned),
    index_text
  )
end

local function first_state(model)
  if model.init then return (model.init()) end
end

local function observes(op) return op.kind == "query" or op.error ~= nil end

-- An error in the model says nothing about the history: it is raised again, with the operation.
local function outcome_of(model, state, op, completed, ok, ...)
  if not completed then
    error(("%s\n  in the model's step for %s"):format(ok, describe(model, op)), 0)
  end
  if observes(op) or select("#", ...) == 0 then return ok, state end
  return ok, (...)
end

-- Returns whether the operation's response is correct, and the state after the operation.
local function step(model, state, op)
  return outcome_of(model, state, op, xpcall(model.step, values.error_text, state, op))
end

-- Returns a copy of the operation with its outcome filled in. Returns nil if the operation gives no
-- information, because it was certainly not executed or is a query without a response.
local function normal(op)
  local outcome, kind = searches.outcome(op), op.kind or "command"
  if kind ~= "command" and kind ~= "query" then
    error("an operation is a command or a query: " .. tostring(kind), 0)
  end
  if outcome == "failed" or (outcome == "unknown" and kind == "query") then return nil end
  local copy = collections.merge({}, op)
  copy.kind, copy.outcome = kind, outcome
  if outcome == "unknown" then
    copy.unknown, copy.returned, copy.result, copy.error = true, nil, nil, nil
  end
  return copy
end

-- Returns the keys in the order of their first operation, and the operations of each key. There is
-- a single key if the model has no partition.
local function partition(history, model)
  local keys, by_key = {}, {}
  for _, op in ipairs(history) do
    local plain = normal(op)
    local key = plain and true
    if plain and model.partition then
      key = model.partition(plain)
      if key == nil then
        error(
          "the model's partition gives no key (nor false, to leave it out) for "
            .. describe(model, plain),
          0
        )
      end
    end

    if key then
      if not by_key[key] then
        by_key[key] = {}
        keys[#keys + 1] = key
      end
      table.insert(by_key[key], plain)
    end
  end
  return keys, by_key
end

local function heading(model, key)
  return model.partition and ("key %s: "):format(values.show(key)) or ""
end

-- ---- in the order of the indexes ----

-- Sorts commands before the queries that saw their state, and the queries of one state in the order
-- in which they were sent.
local function by_index(a, b)
  if a.index ~= b.index then return a.index < b.index end
  if a.kind ~= b.kind then return a.kind == "command" end
  if a.time ~= b.time then return (a.time or 0) < (b.time or 0) end
  if a.invoked ~= b.invoked then return a.invoked < b.invoked end
  return a.order < b.order
end

-- Returns the operations in the order of their indexes, or nil if a completed operation has no
-- index. An operation with an unknown outcome and no index is assumed not to have happened.
local function named_order(ops)
  local list = {}
  for i, op in ipairs(ops) do
    local placed = op.index and (op.index > 0 or op.kind == "query")
    if placed then
      op.order = i
      list[#list + 1] = op
    elseif not op.unknown and op.consistency ~= "stale" then
      return nil
    end
  end
  table.sort(list, by_index)
  return list
end

-- Returns true if the order respects real time. Stale queries are exempt.
local function keeps_real_time(list)
  local first_end = math.huge
  for i = #list, 1, -1 do
    local op = list[i]
    if op.consistency ~= "stale" then
      if op.invoked > first_end then return false end
      first_end = math.min(first_end, op.returned or math.huge)
    end
  end
  return true
end

local function explain_order(model, key, list, at, state)
  local lines = {
    heading(model, key)
      .. "the model gives another answer in the order in which the service did these:",
  }
  for i = math.max(1, at - LISTED), at - 1 do
    lines[#lines + 1] = "  " .. describe(model, list[i])
  end
  lines[#lines + 1] = ("the model's state is %s, which does not explain:"):format(
    values.show(state, 200)
  )
  lines[#lines + 1] = "  " .. describe(model, list[at])
  return table.concat(lines, "\n")
end

-- Returns true; or false, an explanation and the operation. Returns nil if there is no order of
-- indexes, or if that order contradicts real time.
local function in_order(model, key, ops)
  local list = named_order(ops)
  if not list or not keeps_real_time(list) then return nil end
  local state = first_state(model)
  for at, op in ipairs(list) do
    local before = op.unknown and values.copy(state) or state
    local ok, after = step(model, state, op)
    if ok then
      state = after
    elseif op.unknown then
      state = before
    else
      return false, explain_order(model, key, list, at, state), op
    end
  end
  return true
end

-- ---- in any order ----

-- Returns a function that records a configuration, and returns true if it was tried before. States
-- are compared as text, or by the model's `hash` and `equal`.
local function memory(model)
  local seen = {}
  local equal = model.equal or collections.equal
  return function(done, state)
    if not model.hash and not model.equal then
      local text = done .. "|" .. values.text(state)
      if seen[text] then return true end
      seen[text] = true
      return false
    end

    local text = done .. "|" .. (model.hash and values.text(model.hash(state)) or "")
    local bucket = seen[text] or {}
    seen[text] = bucket
    for _, other in ipairs(bucket) do
      if equal(other, state) then return true end
    end
    bucket[#bucket + 1] = values.copy(state)
    return false
  end
end

-- Maps the number of an unknown operation to the number of an older equal one, which is tried
-- first.
local function elder_twins(unknown)
  local last, elder = {}, {}
  for i, op in ipairs(unknown) do
    local text = tostring(op.name)
      .. values.text(op.arguments)
      .. (op.user and values.text(op.user) or "")
      .. (op.caller and values.text(op.caller) or "")
    elder[i], last[text] = last[text], i
  end
  return elder
end

-- Returns true; or false and an explanation; or nil and a text if the search took too long.
local function search(model, key, completed, unknown, steps_max)
  local equal = model.equal or collections.equal
  local found, best = searches.run(completed, unknown, {
    state = first_state(model),
    observes = observes,
    tried = memory(model),
    elder = elder_twins(unknown),
    step = function(state, op, guessed)
      local ok, after = step(model, values.copy(state), op)
      return ok and not (guessed and equal(state, after)), after
    end,
  }, steps_max)

  if found == nil then
    return nil, ("%sundecided after %d steps"):format(heading(model, key), steps_max)
  end
  return found,
    best and table.concat(
      searches.explain(
        heading(model, key),
        best,
        "the model's state is " .. values.show(best.state, 200),
        function(op) return describe(model, op) end
      ),
      "\n"
    )
end

local function by_invocation(a, b)
  if a.invoked ~= b.invoked then return a.invoked < b.invoked end
  return a.position < b.position
end

local function search_all(model, key, ops, steps_max)
  local completed, unknown = {}, {}
  for i, op in ipairs(ops) do
    op.position = i
    if op.consistency ~= "stale" then table.insert(op.unknown and unknown or completed, op) end
  end
  table.sort(completed, by_invocation)
  table.sort(unknown, by_invocation)
  return search(model, key, completed, unknown, steps_max)
end

local FIELDS = {
  init = "function",
  step = "function",
  partition = "function",
  equal = "function",
  hash = "function",
  describe = "function",
}

---Returns the reason why a model is invalid, or nil if it is valid.
---@param model any
---@return string?
function M.objection(model)
  if type(model) ~= "table" then
    return "a model is a table with init and step, not a " .. type(model)
  end
  for name, value in pairs(model) do
    if not FIELDS[name] then
      return string.format(
        "a model has no field %s: it has init, step, partition, equal, hash, describe",
        values.show(name)
      )
    end
    if type(value) ~= "function" then
      return ("model.%s must be a function, not a %s"):format(name, type(value))
    end
  end
  if not model.step then return "the model has no step(state, operation)" end
  return nil
end

---Checks whether the history is linearizable with respect to the model.
---@param history moonclave.model.operation[]  in any order
---@param model moonclave.model
---@param options? { steps_max?: integer }  the search limit for each key; default 10,000,000 steps
---@return boolean|nil is_linearizable  nil: undecided within steps_max
---@return string? explanation  given if is_linearizable is false or nil
---@return moonclave.model.operation? operation the operation that does not fit, if there are
---  indexes
function M.check(history, model, options)
  local objection = M.objection(model)
  if objection then error(objection, 2) end
  names.check("check", options, { "steps_max" }, 2)
  local steps_max = options and options.steps_max or 10000000

  local keys, by_key = partition(history, model)
  for _, key in ipairs(keys) do
    local is_linearizable, text, misfit = in_order(model, key, by_key[key])
    if not is_linearizable then
      -- If the order of the indexes is wrong, another one is unlikely, so the search for it is
      -- short.
      local effort = is_linearizable == false and math.min(steps_max, FALLBACK_STEPS)
        or steps_max
      local found, explanation = search_all(model, key, by_key[key], effort)
      if not found then
        -- The first explanation is better: it follows the order of the indexes.
        if is_linearizable == false then
          explanation = text .. (found == nil and "\n(" .. explanation .. ")" or "")
        end
        return found, explanation, misfit
      end
    end
  end
  return true
end

return M
