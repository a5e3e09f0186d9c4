-- What a put and a linearizable get of examples/kv cost three nodes together, counted by callgrind. The requests are
-- those of `moonclave bench`. They arrive in batches at one node after another, so two thirds are forwarded.
local uv = require "luv"
local callgrind = require "support.callgrind"
local channel = require "moonclave.channel"
local cluster = require "support.cluster"

-- Per request, for the default build on x86-64. If a change is meant to alter them, copy the figures from the failure.
local COSTS = {
  put = { instructions = 89700, allocations_max = 0.5 },
  get = { instructions = 18000, allocations_max = 0.5 },
}
local BAND = 0.15 -- in both directions; leaves room for other versions of the compiler and the libraries

local BATCH, ROUNDS, KEYS = 32, 16, 500
local VALUE = ("0123456789abcdef"):rep(16)
local ANSWER = "\x94\1\7\xc0" -- a response to request 7 without an error

local function connect(node)
  local socket = uv.new_tcp()
  assert.is_nil(cluster.await(function(resume) socket:connect("127.0.0.1", node.port, resume) end))
  return socket
end

-- Sends a batch in one write, and waits until all of it has succeeded.
local function exchange(socket, requests)
  local answers, limit = "", uv.new_timer()
  local done = cluster.await(function(resume)
    limit:start(60000, 0, resume)
    socket:read_start(function(_, bytes)
      if not bytes then return resume() end
      answers = answers .. bytes
      if select(2, answers:gsub(ANSWER .. ".\xa8revision", "")) == #requests then resume(true) end
    end)
    socket:write(table.concat(requests))
  end)
  limit:close()
  socket:read_stop()
  assert(done, "not all requests succeeded: " .. answers)
end

local function send(c, method, rounds)
  local sent = 0
  for _, name in ipairs(c.names) do
    local socket = connect(c.nodes[name])
    for _ = 1, rounds do
      local requests = {}
      for i = 1, BATCH do
        sent = sent + 1
        local arguments = { key = ("k%08x"):format(sent * 7919 % KEYS), value = method == "put" and VALUE or nil }
        requests[i] = channel.pack { 0, 7, method, { arguments } }
      end
      exchange(socket, requests)
    end
    socket:close()
  end
end

local why_not = (os.getenv "SANITIZE" or "") ~= "" and "valgrind cannot run a program with sanitizers"
  or uv.os_uname().machine ~= "x86_64" and "the figures are for x86-64"
if why_not then return pending("the cost of requests (" .. why_not .. ")") end

describe("the cost of requests #extra", function()
  cluster.it("stays within its band", function()
    local c <close> = callgrind.cluster()
    callgrind.start(c)
    local requests = #c.names * ROUNDS * BATCH
    local fits, figures = true, {}
    for i, method in ipairs { "put", "get" } do
      -- Creates the keys, and fills pools and buffers. Gets make little garbage, so their pools fill slowly.
      send(c, method, method == "get" and 3 * ROUNDS or ROUNDS // 2)
      local instructions, allocations = callgrind.count(c, function() send(c, method, ROUNDS) end)
      instructions, allocations = instructions // requests, allocations / requests
      local cost = COSTS[method]
      fits = fits and math.abs(instructions / cost.instructions - 1) <= BAND and allocations <= cost.allocations_max
      figures[i] = ("a %s takes %d instructions and %.2f allocations; COSTS has %d and at most %g"):format(method,
        instructions, allocations, cost.instructions, cost.allocations_max)
    end
    assert(fits, table.concat(figures, "\n"))
  end)
end)
