-- Clients that read and change registers through a route, and retry with idempotency keys.
--
-- The history is checked in windows, so that the check needs bounded time and memory. A window
-- ends with a read of each register after all clients have their responses, and the next window
-- begins with the values that were read.
local cluster = require "support.cluster"
local linearizable = require "moonclave.kit.linearizable"
local uv = require "luv"

local KEYS = { "a", "b" }
local KINDS = { "read", "read", "read", "write", "append" }
local CLIENTS = 3
local BURSTS = 20 -- per window. In a burst, each client sends one request.
local PAUSE_S = 1 -- between bursts

local M = {}

-- Some first attempts are abandoned while they run, and some requests are sent again after their
-- response. The route returns the number of this client's changes, which shows any repeated effect.
local function change(t, client, op)
  client.sent = client.sent + 1
  op.value = ("%s-%d;"):format(client.name, client.sent)
  local request = { kind = op.kind, key = op.key, value = op.value, client = client.name }
  local key, draw = client.name .. "-" .. client.sent, math.random(10)
  local name = t.members[math.random(#t.members)]
  if draw == 1 and not t:send(name, "/changes", request, key, math.random(10)) then
    t:count "changes abandoned and retried"
  end
  local count = t:call("/changes", request, nil, key).count
  op.returned = uv.hrtime()
  t:count "changes"
  if count ~= client.count + 1 then
    t:fail("the change %s has the count %d, after %d", key, count, client.count)
  end
  client.count = count
  if draw == 2 then
    t:count "changes repeated after their response"
    local again = t:call("/changes", request, nil, key).count
    if again ~= count then
      t:fail("the change %s has returned %d, then %d", key, count, again)
    end
  end
end

-- An operation that raises an error stays in the history, with an unknown outcome.
local function perform(t, history, client, kind, key)
  local op = { client = client.name, kind = kind, key = key, invoked = uv.hrtime() }
  table.insert(history, op)
  if kind ~= "read" then return change(t, client, op) end
  op.result = t:call("query/read", { key = key }).value
  op.returned = uv.hrtime()
  return op.result
end

-- `values` has the value of each register before the window, and afterwards.
local function run_window(t, clients, values)
  local history, bodies, initial = {}, {}, {}
  for i, client in ipairs(clients) do
    bodies[i] = function()
      t:try(perform, t, history, client, KINDS[math.random(#KINDS)], KEYS[math.random(#KEYS)])
    end
  end
  for _ = 1, BURSTS do
    cluster.all(bodies)
    if not t.is_hurried then t:sleep(PAUSE_S) end
  end
  for _, key in ipairs(KEYS) do
    initial[key], values[key] = values[key], perform(t, history, clients[1], "read", key)
  end
  local passed, explanation = linearizable.check(history, { initial = initial })
  if not passed then t:fail("a window of the history is not linearizable: %s", explanation) end
  t:count "history: windows checked"
  t:count("history: operations checked", #history)
end

---Runs the clients until the time is over, and checks that each change was applied once.
function M.run(t)
  local clients, values = {}, {}
  for i = 1, CLIENTS do
    clients[i] = { name = "c" .. i, sent = 0, count = 0 }
  end
  t:every(0, function() run_window(t, clients, values) end)
  local counted = t:call "query/totals".counted
  if counted ~= t.counts.changes then
    t:fail("%d changes were acknowledged, but the state has %d", t.counts.changes, counted)
  end
end

return M
