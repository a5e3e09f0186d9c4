-- Clients of the key-value example, whose history is checked for linearizability.
--
--   local load <close> = history.start(c, { clients = 4, seed = 7 }) -- within cluster.run
--   load:enough(40) -- waits until 40 more operations have been acknowledged
--   load:finish()   -- stops the clients, and raises unless their history is linearizable
local cluster = require "support.cluster"
local generator = require "support.generator"
local linearizable = require "moonclave.kit.linearizable"
local uv = require "luv"

local KEYS = { "a", "b", "c" }
local WEIGHTS = { read = 4, write = 3, append = 3 }

local M = {}
local Load = {}
Load.__index = Load

-- Returns the outcome of an operation, given its HTTP response or the reason why there is none:
-- "ok", "failed" or "unknown".
local function outcome_of(answer, why)
  if not answer then return why == "refused" and "failed" or "unknown" end
  if answer.status == 503 or answer.status == 429 then return "failed" end
  if answer.status == 504 or answer.status == 500 then return "unknown" end
  return "ok"
end

-- Returns the nodes that get requests.
local function members(load)
  local names = {}
  for _, name in ipairs(load.c.names) do
    local has_left = load.options.members_change and load.c.nodes[name].process.exited
    if not has_left then table.insert(names, name) end
  end
  return names
end

-- Returns the method, the path and the body of an operation's request.
local function request_of(op)
  local path = "/kv/" .. op.key
  if op.kind == "read" then return "GET", path end
  if op.kind == "write" then return "PUT", path, op.value end
  if op.kind == "append" then return "POST", path .. "/append", op.value end
  return "POST", path .. "/cas", ('{"expected":null,"value":"%s"}'):format(op.value)
end

local function one(load, random, name, count)
  local function pick(list) return list[random(#list)] end
  local op = { client = name, key = pick(KEYS), kind = pick(load.kinds), invoked = uv.hrtime() }
  if op.kind ~= "read" then op.value = name .. "-" .. count .. ";" end
  local method, path, body = request_of(op)
  local limit = { limit_ms = load.options.limit_ms or 3000 }
  local answer, why = load.c:http(pick(members(load)), method, path, body, limit)

  local succeeded = answer and answer.status == 200
  if op.kind == "read" and succeeded then op.result = answer.body end
  if op.kind == "cas" then op.result = succeeded end
  op.outcome = outcome_of(answer, why)
  if op.outcome == "ok" then
    op.returned = uv.hrtime()
    load.acknowledged = load.acknowledged + 1
  end
  if op.kind ~= "read" or op.outcome == "ok" then load.history[#load.history + 1] = op end
  if op.outcome ~= "ok" then cluster.sleep(20) end
end

-- Starts the clients. `options` has `clients` and `seed`, and optionally `limit_ms` for a request,
-- and `weights` for the kinds read, write, append and cas. With `members_change`, a node that has
-- ended is no longer asked.
function M.start(c, options)
  local load = setmetatable({ c = c, options = options, history = {}, kinds = {} }, Load)
  load.acknowledged, load.running = 0, options.clients
  for _, kind in ipairs { "read", "write", "append", "cas" } do
    for _ = 1, (options.weights or WEIGHTS)[kind] or 0 do
      table.insert(load.kinds, kind)
    end
  end

  for i = 1, options.clients do
    cluster.spawn(function()
      local random, count = generator(options.seed * 1000 + i), 0
      while not load.over do
        count = count + 1
        local ok, problem = xpcall(one, debug.traceback, load, random, "c" .. i, count)
        if not ok then
          load.problem = load.problem or problem
          break
        end
      end
      load.running = load.running - 1
    end)
  end
  return load
end

Load.__close = function(self) self.over = true end

-- Waits until `count` more operations have been acknowledged.
function Load:enough(count)
  local from = self.acknowledged
  cluster.eventually(
    "clients are answered",
    function() return self.acknowledged >= from + count end
  )
end

function Load:finish()
  self.over = true
  cluster.eventually("clients have ended", function() return self.running == 0 end)
  if self.problem then error(self.problem, 0) end
  local passed, explanation = linearizable.check(self.history)
  if not passed then error(tostring(explanation), 0) end
  -- In the end all nodes have the same state.
  for _, key in ipairs(KEYS) do
    local first
    for _, name in ipairs(members(self)) do
      local seen = cluster.eventually("an answer from " .. name, function()
        local answer = self.c:http(name, "GET", "/kv/" .. key)
        return answer
          and (answer.status == 200 or answer.status == 404)
          and answer.status .. " " .. answer.body
      end)
      first = first or seen
      assert(seen == first, name .. " holds " .. seen .. ", another " .. first)
    end
  end
  return #self.history
end

return M
