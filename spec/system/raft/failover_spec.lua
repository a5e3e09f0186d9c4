-- Clients without idempotency keys or retries write through the followers while the leader is
-- killed. They use /v1/command, a handler's cluster.command and MessagePack-RPC. Each client adds 1
-- to its own counter, so a result shows whether all its writes were applied exactly once.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local depth = require "support.depth"
local json = require "moonclave.json"
local shell = require "support.shell"
local uv = require "luv"

local KILLS = depth(2, 50)
local CLIENTS, WRITES_PER_PHASE = 12, 5
local TIMEOUT_MS = 30000 -- An election must end in time even on a busy machine.

local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["POST /add"] = function(request)
  return 200, cluster.command("add", request:json())
end
return api
]]

-- ---- the protocols: each returns a function that adds to a counter, and its connection ----

local function over_http(path)
  return function(node)
    local client = cluster.client(node.http_port)
    local function add(arguments)
      local answer = assert(
        client:request("POST", path, json.encode(arguments), { limit_ms = 2 * TIMEOUT_MS })
      )
      assert(answer.status == 200, ("%s: %d %s"):format(path, answer.status, answer.body))
      return json.decode(answer.body)
    end
    return add, client
  end
end

local function over_rpc(node)
  local socket = uv.new_tcp()
  local problem = cluster.await(
    function(resume) socket:connect("127.0.0.1", node.port, resume) end
  )
  assert(not problem, problem)
  local function add(arguments)
    socket:write(channel.pack { 0, 1, "add", { arguments } })
    local bytes = cluster.await(function(resume)
      socket:read_start(function(_, received) resume(received) end)
    end)
    socket:read_stop()
    local response = channel.unpack((assert(bytes, "the RPC connection was closed")))[1]
    assert(math.type(response[4]), "RPC: " .. bytes)
    return response[4]
  end
  return add, socket
end

local PROTOCOLS = { over_http "/v1/command/add", over_http "/add", over_rpc }

-- ---- the kills ----

local counts, problems = {}, {}

local function write(node, number, going)
  local add, connection = PROTOCOLS[number % #PROTOCOLS + 1](node)
  while going() do
    local count, wanted = add { name = "client " .. number }, counts[number] + 1
    assert(count == wanted, ("write %d of client %d gave %d"):format(wanted, number, count))
    counts[number] = count
  end
  connection:close()
end

local function await_writes()
  for number, before in ipairs { table.unpack(counts) } do
    cluster.eventually(
      "writes of client " .. number,
      function() return problems[1] or counts[number] >= before + WRITES_PER_PHASE end,
      2 * TIMEOUT_MS
    )
  end
end

local function kill_leader(c)
  local leader = c:leader()
  local followers = c:others(leader)
  cluster.with_clients(CLIENTS, function(number, going)
    local is_done, problem = pcall(write, c.nodes[followers[number % 2 + 1]], number, going)
    if not is_done then table.insert(problems, problem) end
  end, function()
    await_writes()
    c:kill(leader)
    await_writes()
  end)
  assert(#problems == 0, table.concat(problems, "\n"))
  c:start(leader)
end

describe("clients without keys or retries", function()
  cluster.it("write exactly once through followers while the leader is killed", function()
    local app <close> = shell.folder()
    shell.write_files(
      app.path,
      { ["fsm.lua"] = shell.read "examples/counter.lua", ["api.lua"] = API }
    )
    local c <close> =
      cluster.started { app = app.path, flags = { "--request-timeout-ms=" .. TIMEOUT_MS } }
    for number = 1, CLIENTS do
      counts[number] = 0
    end
    for _ = 1, KILLS do
      kill_leader(c)
    end
    for number, count in ipairs(counts) do
      local answer =
        c:http("n1", "POST", "/v1/query/get", json.encode { name = "client " .. number })
      assert(json.decode(answer.body) == count, "the final count is wrong: " .. answer.body)
    end
  end)
end)
