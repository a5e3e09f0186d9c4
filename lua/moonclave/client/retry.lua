-- Sends one request until it has an outcome: decides which node to ask, how long to wait, and whether to retry.
--
-- The rule: a request that was certainly not done may always be retried. A request that may have been done is retried
-- only if it is `safe` to do twice: a query, or a command with a session or a key. The deadline is for the whole call.
local channel = require "moonclave.channel"
local errors = require "moonclave.client.errors"

local M = {}

-- A silent node gets this share of the whole time, within these limits, before another node is asked. Each further
-- attempt gets twice as long, for requests that are slow on every node.
local ATTEMPT_SHARE, ATTEMPT_S_MIN, ATTEMPT_S_MAX = 4, 1.0, 3.0
local PAUSE_S, PAUSE_S_MAX = 0.02, 0.5      -- between rounds over all nodes, doubled each time, jittered
local MARGIN_S = 0.1                        -- nodes give up this long before the client does
local LEAST_S, LEAST_SHARE = 0.05, 10       -- with less time left, another attempt could only end as unknown

-- The timeout to send to a node: shorter than the client's, so that the node's own reason still arrives.
local function node_timeout(seconds) return math.max(0.001, seconds - math.min(MARGIN_S, seconds / 10)) end

local function params_of(call, seconds)
  if not call.options then return call.params end
  local options = { timeout = node_timeout(seconds) }
  for name, value in pairs(call.options) do options[name] = value end
  return "\x92" .. call.arguments .. channel.pack(options)
end

-- Waits for the answer. Returns "answered"; or "unsent", "lost" or "late", and why. A request that is still held back
-- at `first` is cancelled. A plain command that has been sent cannot be cancelled: this waits for it until `last`.
local function await(client, line, request, first, last)
  local done = request.done or client.waiting:wait(request, first)
  if not done and line:take_back(request) then return "unsent", "it does not answer" end
  if not done and last > first then done = client.waiting:wait(request, last) end
  if done then return request.became, request.why end
  return "late", "it does not answer in time"
end

-- Drops a request that nobody waits for: its time is up, the coroutine was closed, or a hook has raised.
local abandoned = { __close = function(request)
  if not request.done and not request.line:take_back(request) then request.line:forget(request) end
end }

-- Sends the request once.
local function attempt(client, call, address, deadline)
  local now = channel.clock()
  local first = now + call.slice
  if call.target or call.patient or deadline - first < MARGIN_S then first = deadline end
  local last = call.safe and first or deadline
  local line, why = client:line(address, first)
  if not line then return "unsent", why end
  client:refresh(line)
  local request <close> = setmetatable({ method = call.method, params = params_of(call, last - now), line = line },
    abandoned)
  line:submit(request)
  local became, reason = await(client, line, request, first, last + (call.wait or 0))
  return became, reason, request
end

local function unavailable(call)
  local list = {}
  for address, why in pairs(call.reasons) do list[#list + 1] = address .. ": " .. why end
  table.sort(list)
  return errors.new("unavailable", ("%s was not done: no node accepted it in time (%s)"):format(call.name,
    #list > 0 and table.concat(list, "; ") or "no node is known"))
end

local function unknown(call, why)
  return errors.new("timeout", ("%s %s (%s)"):format(call.name, call.effect == false and "was not answered in time" or
    "may or may not have been done", why))
end

-- The result when time has run out. `call.may` says why the request may have been done.
local function give_up(call)
  if call.may then return nil, unknown(call, call.may) end
  return nil, call.last or unavailable(call)
end

-- Judges an error answer. Returns true and the error for the caller; or false: ask again.
local function refused(client, call, address, err)
  local meaning = errors.meaning(err)
  if meaning == "outcome" then return true, err end
  if meaning == "refused" or call.target then
    return true, call.may and unknown(call, call.may .. "; then: " .. tostring(err)) or err
  end
  client.book:doubt(address)
  if meaning == "unknown" then
    if not call.safe then return true, err end
    call.may = call.may or (address .. ": " .. tostring(err))
  end
  call.last = err
  return false
end

-- Notes that no answer came. true: do not try again.
local function unanswered(client, call, address, became, why)
  client.book:failed(address)
  call.reasons[address], call.last = why, nil
  if became == "late" then call.slice = call.slice * 2 end
  if became == "unsent" then
    if call.effect == false then call.may = nil end
    return call.target ~= nil
  end
  call.may = address .. ": " .. why
  local twice = call.lost
  call.lost = true
  return not call.safe or (call.target and (twice or became == "late"))
end

-- One attempt. Returns true, result, err when the call is over; false: ask again.
local function try(client, call, address, deadline)
  local became, why, request = attempt(client, call, address, deadline)
  if became ~= "answered" then
    if unanswered(client, call, address, became, why) then return true, give_up(call) end
    return false
  end
  client.book:answered(address)
  if request.err == nil then return true, request.result end
  local answer = errors.of(request.err)
  if answer.code == "unauthorized" and client:renew(request.line) then return false end
  if call.wait and answer.code == "no_such_command" and answer.message:find('"live/', 1, true) then
    answer = errors.new("unavailable", address .. " runs a program without live queries: upgrade that node")
  end
  local final, err = refused(client, call, address, answer)
  return final, nil, err
end

-- Waits between two rounds over all nodes.
local function pause(client, round, deadline)
  local most = math.min(PAUSE_S * 2 ^ (round - 1), PAUSE_S_MAX)
  client.waiting:wait({}, math.min(deadline, channel.clock() + most * (0.5 + channel.random() / 2)))
end

-- call: { name (for messages), method, params (packed); or arguments (packed) and options (a table; the remaining time
-- is added to it); safe; effect = false: the call changes nothing; target: address of the only node to ask;
-- patient: one attempt may take all of the time; wait: seconds that the node may hold its answer back }.
-- Returns the result; or nil, err.
function M.ask(client, call, deadline)
  local tried, round, latest = {}, 0, deadline
  call.began, call.reasons = channel.clock(), {}
  call.slice = math.min(math.max((deadline - call.began) / ATTEMPT_SHARE, ATTEMPT_S_MIN), ATTEMPT_S_MAX)
  while channel.clock() < latest and not client.closed do
    local address = call.target or client.book:choose(tried)
    if address then
      tried[address] = true
      local final, result, err = try(client, call, address, deadline)
      if final then return result, err end
      latest = deadline - math.min(LEAST_S, (deadline - call.began) / LEAST_SHARE)
    else
      round, tried = round + 1, {}
      pause(client, round, deadline)
    end
  end
  return give_up(call)
end

-- Sends a request without effect to all these addresses at once, without retries. Returns the answers in the order of
-- the addresses: { result, err, seconds }.
function M.ask_each(client, addresses, method, deadline)
  local requests, answers = {}, {}
  for i, address in ipairs(addresses) do
    local line, why = client:line(address, deadline)
    requests[i] = { method = method, params = "\x90", line = line, began = channel.clock(), done = not line, why = why }
    if line then line:submit(requests[i]) end
  end
  for i, request in ipairs(requests) do
    if not client.waiting:wait(request, deadline) then abandoned.__close(request) end
    local err = request.err and errors.of(request.err)
    if err and err.code == "unauthorized" then client:renew(request.line) end
    if request.became ~= "answered" then
      err = errors.new("unavailable", addresses[i] .. ": " .. (request.why or "it does not answer in time"))
    end
    answers[i] = { result = request.result, err = err, seconds = request.took }
  end
  return answers
end

return M
