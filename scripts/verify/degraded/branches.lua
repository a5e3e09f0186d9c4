-- One token starts workflows whose 500 branches wait for signals, and sends those signals in a
-- scattered order. First one such workflow runs alone, to show its cost.
local cluster = require "support.cluster"

local BRANCHES, CLIENTS = 500, 16

local FSM = [[
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.poll(flow, count)
  local branches = {}
  for i = 1, count do
    branches[i] = function() return flow:wait("vote" .. i) end
  end
  return #flow:all(branches)
end
]]

local function run_workflow(c, id, going)
  local client = c:client(c:leader())
  local function command(name, body)
    local answer, why =
      client:request("POST", "/v1/command/" .. name, body, { headers = c.headers })
    assert(answer and answer.status == 200, why or answer.body)
  end
  command("flows.start", ('{"id":"%s","name":"poll","input":%d}'):format(id, BRANCHES))
  for n = 1, BRANCHES do
    if going and not going() then break end
    command("flows.signal", ('{"id":"%s","name":"vote%d"}'):format(id, n * 137 % BRANCHES + 1))
  end
  client:close()
end

local function processor_s(c)
  return c:http(c:leader(), "GET", "/metrics").body:match "\nprocess_cpu_seconds_total (%S+)"
end

require "degraded.greedy".run {
  fsm = FSM,
  api = 'return { access = { ["flows.*"] = "write" } }',
  prepare = function(c)
    local before_s = processor_s(c)
    run_workflow(c, "alone")
    assert(c:http("n1", "GET", "/v1/query/flows.get?id=alone").body:find '"status":"done"')
    print(
      ("one workflow: %.2f s of the leader's processor time"):format(processor_s(c) - before_s)
    )
  end,
  greedy = function(c, going)
    local started, clients = 0, {}
    for i = 1, CLIENTS do
      clients[i] = function()
        while going() do
          started = started + 1
          run_workflow(c, "w" .. started, going)
        end
      end
    end
    cluster.all(clients)
    print(("greedy token: %d workflows, %d at a time"):format(started, CLIENTS))
  end,
}
