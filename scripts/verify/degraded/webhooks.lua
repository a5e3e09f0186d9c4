-- examples/scheduler with many receivers that never answer, and one that works.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local uv = require "luv"

local SILENT = 300

-- Starts the receivers. Returns their URL, and the delays of the working one's calls by due time.
local function listen()
  local server, delays_ms = uv.new_tcp(), {}
  assert(server:bind("127.0.0.1", 0))
  assert(server:listen(1024, function()
    local socket, text = uv.new_tcp(), ""
    server:accept(socket)
    socket:read_start(function(_, bytes)
      if not bytes then return socket:close() end
      text = text .. bytes
      local due_ms = tonumber(text:match '"name":"working","time":(%d+)}' or "")
      if not due_ms then return end
      local seconds, microseconds = uv.gettimeofday()
      delays_ms[due_ms] = seconds * 1000 + microseconds // 1000 - due_ms
      socket:write "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n"
    end)
  end))
  return "http://127.0.0.1:" .. server:getsockname().port, delays_ms
end

uv.os_setenv("no_proxy", "*")
require("degraded.greedy").run {
  fsm = cluster
    .read_file("examples/scheduler/fsm.lua")
    :match "\nlocal fsm = .-\n(.*)return fsm",
  api = cluster.read_file "examples/scheduler/api.lua",
  greedy = function(c, going)
    local url, delays_ms = listen()
    local options = { headers = c.bearer("greedy", "operate") }
    local function schedule(name)
      local body = json.encode { name = name, cron = "* * * * * *", url = url }
      local answer = assert(c:http("n1", "POST", "/v1/command/schedule", body, options))
      return (assert(tonumber(answer.body), answer.body))
    end
    local first_ms, requests = schedule "working", {}
    for i = 1, SILENT do
      requests[i] = function() schedule("silent" .. i) end
    end
    cluster.all(requests)
    repeat
      cluster.sleep(1000)
    until not going()
    local last_ms, due, received, latest_ms = os.time() * 1000, 0, 0, 0
    cluster.sleep(2000)
    for due_ms = first_ms, last_ms, 1000 do
      due, received = due + 1, received + (delays_ms[due_ms] and 1 or 0)
      latest_ms = math.max(latest_ms, delays_ms[due_ms] or 0)
    end
    print(
      ("working webhook: %d of %d calls, at most %d ms late"):format(received, due, latest_ms)
    )
    assert(received == due, "the working webhook has missed calls")
  end,
}
