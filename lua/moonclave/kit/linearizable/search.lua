-- Searches for an order of operations that explains a history and respects real time. This is Wing
-- and Gong's algorithm, with Lowe's cache of the configurations (the operations taken so far, and
-- the state) that have already failed. linearizable.lua and linearizable/model.lua define the
-- effect of an operation on a state.
--
-- References: Wing, Gong: Testing and Verifying Concurrent Objects (1993); Lowe: Testing for
-- Linearizability (2017).
local timeline = require "moonclave.kit.linearizable.timeline"

local M = {}

local LISTED = 8 -- operations shown before the ones that do not fit

---@class moonclave.linearizable.rules
---@field state any  the first state; states are never changed in place
---Returns whether the operation can come next, and the state after it. `guessed` is true if its
---outcome is unknown, and `after_guess` if the previous operation's outcome is unknown.
---@field step fun(state: any, op: table, guessed: boolean, after_guess: boolean): boolean, any
---@field tried fun(done: string, state: any, guessed: boolean): boolean records the configuration,
---  and returns true if it was tried before
---@field observes fun(op: table): boolean returns true if the operation changes nothing, so that it
---  can be taken as soon as it fits
---@field undo? fun(op: table) is called when the search backtracks over a step
---@field note? fun(best: table, node: table) adds details for `explain` to `best`; `node` is the
---  first end in the timeline
---@field elder? table<integer, integer> maps the number of an unknown operation to the number of an
---  equal operation that is tried first

---@param completed table[]  in the order in which they were invoked
---@param unknown table[]    likewise; their outcome is unknown
---@param rules moonclave.linearizable.rules
---@param steps_max integer
---@return boolean? found  nil: undecided after steps_max
---@return table? best     if no order exists: the longest attempt, for `explain`
function M.run(completed, unknown, rules, steps_max)
  local head = timeline.new(completed)
  local done, done_unknown = timeline.set(#completed), timeline.set(#unknown)
  local taken, elder, stack, left, best = {}, rules.elder or {}, {}, #completed, { depth = -1 }
  local state = rules.state
  -- The next choice: the node `at`, or if no node is left before an end, unknown[guess].
  local at, guess = head.next, 0

  local function remember()
    if #stack <= best.depth then return end
    best = {
      depth = #stack,
      state = state,
      done = {},
      next = {},
      left_out = math.max(0, #stack - LISTED),
    }
    for i = best.left_out + 1, #stack do
      best.done[#best.done + 1] = stack[i].op
    end
    local node = head.next
    while not node.is_end do
      best.next[#best.next + 1] = node.op
      node = node.next
    end
    if rules.note then rules.note(best, node) end
  end

  local function flip()
    if guess > 0 then
      done_unknown.flip(guess)
    else
      done.flip(at.id)
    end
  end

  local function take(op, after)
    stack[#stack + 1] = {
      op = op,
      node = at,
      guess = guess,
      state = state,
      certain = guess == 0 and rules.observes(op),
    }
    if guess > 0 then
      taken[guess] = true
    else
      timeline.take(at)
      left = left - 1
    end
    state, at, guess = after, head.next, 0
  end

  -- Backtracks to the latest choice that has an alternative. Returns false if there is none.
  local function back()
    remember()
    while #stack > 0 do
      local frame = table.remove(stack)
      at, guess, state = frame.node, frame.guess, frame.state
      flip()
      if rules.undo then rules.undo(frame.op) end
      if guess > 0 then
        taken[guess] = nil
        guess = guess + 1
      else
        timeline.put_back(at)
        left = left + 1
        at = at.next
      end
      if not frame.certain then return true end
    end
    return false
  end

  -- Takes the operation and returns "taken". Returns "unfit" if it cannot come next, or "again" if
  -- the resulting configuration was tried before.
  local function attempt(op)
    local last = stack[#stack]
    local fits, after = rules.step(state, op, guess > 0, last ~= nil and last.guess > 0)
    if not fits then return "unfit" end
    flip()
    if not rules.tried(done.text() .. "|" .. done_unknown.text(), after, guess > 0) then
      take(op, after)
      return "taken"
    end
    flip()
    if rules.undo then rules.undo(op) end
    return "again"
  end

  local used = 0
  while left > 0 do
    used = used + 1
    if used > steps_max then return nil end
    if guess == 0 and at.is_end then guess = 1 end
    while taken[guess] or (elder[guess] and not taken[elder[guess]]) do
      guess = guess + 1
    end
    local op = at.op
    if guess > 0 then op = unknown[guess] end
    local dead = not op or (guess > 0 and op.invoked > at.time)
    if not dead then
      local outcome = attempt(op)
      if outcome ~= "taken" then
        dead = outcome == "again" and guess == 0 and rules.observes(op)
        if guess > 0 then
          guess = guess + 1
        else
          at = at.next
        end
      end
    end
    if dead and not back() then return false, best end
  end
  return true
end

---Returns the lines that explain why no order was found.
---@param heading string  names the key: "key a: "
---@param best table      of `run`
---@param state string    as in "the value is 1"
---@param describe fun(op: table): string
---@return string[]
function M.explain(heading, best, state, describe)
  local lines = {
    heading .. "no order of its operations explains what the clients saw",
    best.left_out > 0 and ("after %d operations and then:"):format(best.left_out)
      or "after these:",
  }
  for _, op in ipairs(best.done) do
    lines[#lines + 1] = "  " .. describe(op)
  end
  lines[#lines + 1] = state .. ", and one of these would have to come next:"
  for _, op in ipairs(best.next) do
    lines[#lines + 1] = "  " .. describe(op)
  end
  return lines
end

---Returns the outcome of an operation. Raises if the operation is not valid.
---@param op { invoked: number, returned?: number, outcome?: string }
---@return "ok"|"failed"|"unknown"
function M.outcome(op)
  if type(op.invoked) ~= "number" then
    error("an operation has a time at which it was invoked", 0)
  end
  local outcome = op.outcome or (op.returned and "ok" or "unknown")
  if outcome ~= "ok" and outcome ~= "failed" and outcome ~= "unknown" then
    error("no such outcome: " .. tostring(outcome), 0)
  end
  if outcome == "ok" and not (op.returned and op.returned >= op.invoked) then
    error("an operation that is done returned after it was invoked", 0)
  end
  return outcome
end

return M
