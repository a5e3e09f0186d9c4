-- Clients send requests to every node while nodes are killed and paused. Their history is then
-- checked for linearizability.
local cluster = require "support.cluster"
local depth = require "support.depth"
local generator = require "support.generator"
local linearizable = require "moonclave.kit.linearizable"
local outcome_of = require("support.workloads.history").outcome_of
local uv = require "luv"

local KEYS = { "a", "b", "c" }

-- Sends requests one at a time to random nodes until `going()` returns false, and records each
-- operation in `history`.
local function client(c, name, seed, history, going)
  local random, count = generator(seed), 0
  while going() do
    local node = c.names[random(#c.names)]
    local key, draw = KEYS[random(#KEYS)], random(10)
    count = count + 1
    local unique = name .. "-" .. count .. ";"
    local op = { client = name, key = key, invoked = uv.hrtime() }
    local answer, why
    if draw <= 4 then
      op.kind = "read"
      answer, why = c:http(node, "GET", "/kv/" .. key, nil, { limit_ms = 1000 })
      if answer and answer.status == 200 then op.result = answer.body end
    elseif draw <= 7 then
      op.kind, op.value = "write", unique
      answer, why = c:http(node, "PUT", "/kv/" .. key, unique, { limit_ms = 1000 })
    elseif draw <= 9 then
      op.kind, op.value = "append", unique
      answer, why =
        c:http(node, "POST", "/kv/" .. key .. "/append", unique, { limit_ms = 1000 })
    else
      op.kind, op.value, op.expected = "cas", unique, nil
      answer, why = c:http(
        node,
        "POST",
        "/kv/" .. key .. "/cas",
        '{"expected":null,"value":"' .. unique .. '"}',
        { limit_ms = 1000 }
      )
      op.result = answer and answer.status == 200
    end
    op.outcome = outcome_of(answer, why)
    if op.outcome == "ok" then op.returned = uv.hrtime() end
    if op.kind ~= "read" or op.outcome == "ok" then history[#history + 1] = op end
    if why == "refused" then cluster.sleep(20) end
  end
end

-- Injects one fault at a time, and ends each fault before the next begins.
local function faults(c, random, rounds, enough)
  for _ = 1, rounds do
    enough()
    local victim = random(2) == 1 and c:leader() or c.names[random(#c.names)]
    if random(3) == 1 then
      c:signal(victim, "sigstop")
      c.nodes[victim].stopped = true
      c:leader(victim)
      enough()
      c:signal(victim, "sigcont")
      c.nodes[victim].stopped = nil
    else
      c:kill(victim)
      c:leader(victim)
      enough()
      c:start(victim)
    end
  end
end

describe("the client history while nodes are killed and paused", function()
  for seed = 1, depth(1, 2) do
    cluster.it("is linearizable (seed " .. seed .. ")", function()
      local c <close> = cluster.started {
        flags = {
          "--election-timeout-ms=400",
          "--heartbeat-ms=60",
          "--request-timeout-ms=2000",
          "--log-level=warn",
        },
      }
      local history = {}
      cluster.with_clients(
        5,
        function(i, going) client(c, "c" .. i, seed * 1000 + i, history, going) end,
        function()
          local function acknowledged()
            local n = 0
            for _, op in ipairs(history) do
              if op.outcome == "ok" then n = n + 1 end
            end
            return n
          end
          faults(c, generator(seed * 7919), 5, function()
            local from = acknowledged()
            cluster.eventually(
              "clients are answered",
              function() return acknowledged() >= from + 40 end
            )
          end)
        end
      )

      local counts = { ok = 0, failed = 0, unknown = 0 }
      for _, op in ipairs(history) do
        counts[op.outcome] = counts[op.outcome] + 1
      end
      assert.is_true(counts.ok >= 400, "only " .. counts.ok .. " operations succeeded")
      local result, explanation = linearizable.check(history)
      assert.is_true(result, tostring(explanation))
      -- In the end, every node returns the same values.
      for _, key in ipairs(KEYS) do
        local seen = {}
        for i, name in ipairs(c.names) do
          local answer = assert(c:http(name, "GET", "/kv/" .. key))
          seen[i] = answer.status .. " " .. answer.body
        end
        assert.are.same({ seen[1], seen[1], seen[1] }, seen)
      end
    end)
  end
end)
