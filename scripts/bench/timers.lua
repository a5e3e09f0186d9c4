-- Measures the latency of commands while timers and expiries have much to do. There are three local
-- nodes, and 8 clients that each send a command every 10 ms.
--   make bench WHAT=timers ARGS="[SCENARIO] [COUNT]"
-- The scenarios are `sleeps` (COUNT workflows whose sleeps end in the same millisecond), `every` (a
-- timer with a period of 10 ms that takes COUNT steps) and `expiry` (COUNT keys that expire in the
-- same millisecond). The default is all three. MOONCLAVE_BUILD names the folder of another build.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local CLIENTS, PAUSE_MS, BATCH, EVERY_MS, TIMEOUT_MS = 8, 10, 250, 10000, 20000

local APP = [[
local fsm = require "moonclave.app" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function fsm.init() return { keys = {}, done = 0 } end
function flows.define.nap(flow, time)
  flow:sleep(time - flow:now())
  flow:command "done"
end
function fsm.commands.done(state) state.done = state.done + 1 end
function fsm.commands.ping(state) return state.done + (next(state.keys) and 0 or 1 << 40) end
function fsm.commands.sleeps(_, a)
  for i = a.first, a.last do
    assert(flows.start { id = "w" .. i, name = "nap", input = a.time })
  end
end
function fsm.commands.expiry(state, a)
  for i = a.first, a.last do
    state.keys["k" .. i] = true
    expire(state.keys, "k" .. i, a.time)
  end
end
function fsm.commands.every(_, a, ctx) ctx.every(10, "work", a.last) end
function fsm.commands.work(_, steps)
  for _ = 1, steps do end
end
return fsm
]]

local function now_ms()
  local seconds, microseconds = uv.gettimeofday()
  return seconds * 1000 + microseconds / 1000
end

-- `lead_ms` is the time that the preparation of one item may take. `is_over` gets the result of a
-- ping, and the time since the work was due.
local SCENARIOS = {
  {
    name = "sleeps",
    count = 50000,
    lead_ms = 1,
    batch = BATCH,
    is_over = function(result, _, count) return result % (1 << 40) == count end,
  },
  {
    name = "every",
    count = 9000000,
    lead_ms = 0,
    is_over = function(_, passed_ms) return passed_ms > EVERY_MS end,
  },
  {
    name = "expiry",
    count = 1000000,
    lead_ms = 0.03,
    batch = 40 * BATCH,
    is_over = function(result) return result >= 1 << 40 end,
  },
}

-- Sets up the work, and returns the time at which it is due.
local function prepare(c, scenario, count)
  local due_ms, batch =
    math.floor(now_ms() + 1000 + count * scenario.lead_ms), scenario.batch or count
  for first = 1, count, batch do
    local last = math.min(first + batch - 1, count)
    local body = ('{"first":%d,"last":%d,"time":%d}'):format(first, last, due_ms)
    local answer = assert(c:http(c:leader(), "POST", "/v1/command/" .. scenario.name, body))
    assert(answer.status == 200, answer.body)
  end
  assert(now_ms() < due_ms, "the preparation took too long")
  cluster.sleep(math.floor(due_ms - now_ms()))
  return due_ms
end

local function measure(scenario, count)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", APP)
  local c <close> = cluster.new { app = folder.path, flags = { "--log-level=error" } }
  c:start()
  local due_ms, leader = prepare(c, scenario, count), c:leader()
  local latencies, failed, clients, over = {}, 0, {}, false
  for i = 1, CLIENTS do
    clients[i] = function()
      local connection = c:client(leader)
      while not over do
        local began = now_ms()
        local answer =
          connection:request("POST", "/v1/command/ping", "{}", { limit_ms = TIMEOUT_MS })
        local result = answer and answer.status == 200 and tonumber(answer.body)
        latencies[#latencies + 1], failed = now_ms() - began, failed + (result and 0 or 1)
        over = over or scenario.is_over(result or 0, now_ms() - due_ms, count)
        cluster.sleep(PAUSE_MS)
      end
      connection:close()
    end
  end
  cluster.all(clients)
  table.sort(latencies)
  print(
    ("%-6s %8d: %5.1f s; %5d commands, %d failed; %6.1f ms median, %6.1f p99, %6.1f max"):format(
      scenario.name,
      count,
      (now_ms() - due_ms) / 1000,
      #latencies,
      failed,
      latencies[(#latencies + 1) // 2],
      latencies[math.ceil(#latencies * 0.99)],
      latencies[#latencies]
    )
  )
end

cluster.run(function()
  for _, scenario in ipairs(SCENARIOS) do
    if (arg[1] or scenario.name) == scenario.name then
      measure(scenario, tonumber(arg[2]) or scenario.count)
    end
  end
end)
