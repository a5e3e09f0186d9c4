-- One group's jobs hang or block, while another group uses the same queues.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local HANGING = { waits = 1000, blocks = 100 } -- by queue

local function post(c, path, arguments)
  local answer = assert(c:http("n1", "POST", "/v1/" .. path, json.encode(arguments)))
  assert(answer.status == 200, answer.body)
  return json.decode(answer.body)
end

-- Runs a job of the other group, and returns the milliseconds until it was done.
local function time_job(c, queue)
  local began, done = uv.hrtime(), post(c, "query/" .. queue .. ".counts", {}).done
  post(c, "command/" .. queue .. ".push", { group = "b" })
  cluster.eventually(
    "the job of the group b has run",
    function() return post(c, "query/" .. queue .. ".counts", {}).done > done end
  )
  return (uv.hrtime() - began) / 1e6
end

require("degraded.greedy").run {
  fsm = [[
    fsm.use("waits", require "moonclave.queue", { action = "waits" })
    fsm.use("blocks", require "moonclave.queue", { action = "blocks" })
    function fsm.commands.hang(_, args)
      for _ = 1, args.jobs do fsm.command(args.queue .. ".push", { group = "a", body = true }) end
    end]],
  api = [[
    return {
      access = { ["waits.*"] = "write", ["blocks.*"] = "write" },
      actions = {
        waits = function(hangs) if hangs then sleep(600000) end end,
        blocks = function(hangs) if hangs then os.execute "sleep 600" end end,
      },
    }]],
  greedy = function(c, going)
    for queue, jobs in pairs(HANGING) do
      post(c, "command/hang", { queue = queue, jobs = jobs })
    end
    local jobs, slowest_ms = 0, 0
    repeat
      for queue in pairs(HANGING) do
        jobs, slowest_ms = jobs + 1, math.max(slowest_ms, time_job(c, queue))
      end
      cluster.sleep(200)
    until not going()
    print(("other group: all %d jobs ran, the slowest in %.0f ms"):format(jobs, slowest_ms))
    assert(slowest_ms < 2000, "the other group had to wait")
  end,
}
