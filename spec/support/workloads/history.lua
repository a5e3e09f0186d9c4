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
local M = {}
local Load = {}
Load.__index = Load

-- Returns the outcome of an operation, given its HTTP response or the reason why there is none:
-- "ok", "failed" or "unknown".
function M.outcome_of(answer, why)
  if not answer then return why == "refused" and "failed" or "unknown" end
  if answer.status == 503 or answer.status == 429 then return "failed" end
  if answer.status == 504 or answer.status == 500 then return "unknown" end
  return "ok"
end

local function one(load, random, name, count)
  local key, draw = KEYS[random(#KEYS)], random(10)
  local node = load.c.names[random(#load.c.names)]
  local op = { client = name, key = key, invoked = uv.hrtime() }
  local answer, why
  if draw <= 4 then
    op.kind = "read"
    answer, why = load.c:http(node, "GET", "/kv/" .. key, nil, { limit_ms = 3000 })
    if answer and answer.status == 200 then op.result = answer.body end
  else
    op.kind, op.value = draw <= 7 and "write" or "append", name .. "-" .. count .. ";"
    local method, path =
      draw <= 7 and "PUT" or "POST", "/kv/" .. key .. (draw <= 7 and "" or "/append")
    answer, why = load.c:http(node, method, path, op.value, { limit_ms = 3000 })
  end
  op.outcome = M.outcome_of(answer, why)
  if op.outcome == "ok" then
    op.returned = uv.hrtime()
    load.acknowledged = load.acknowledged + 1
  end
  if op.kind ~= "read" or op.outcome == "ok" then load.history[#load.history + 1] = op end
  if op.outcome ~= "ok" then cluster.sleep(20) end
end

function M.start(c, options)
  local load = setmetatable(
    { c = c, history = {}, acknowledged = 0, over = false, running = options.clients },
    Load
  )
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
    for _, name in ipairs(self.c.names) do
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
