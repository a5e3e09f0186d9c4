-- The options of cluster.live that decide what happens on a node without a leader.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
return { init = function() return { total = 0 } end,
  commands = { add = function(state) state.total = state.total + 1 end },
  queries = { total = function(state) return state.total end } }]]

local API = [[
local cluster = require "moonclave.cluster"
return { routes = {
  ["POST /loop"] = function(request)
    local totals = {}
    for total in cluster.live("total", {}, request:json()) do table.insert(totals, total) end
    return 200, totals
  end,
  ["POST /stream"] = function(request) return 200, cluster.live("total", {}, request:json()) end,
} }]]

describe("cluster.live", function()
  local folder, c

  before_each(function()
    folder = shell.folder()
    shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = API })
    c = sim.cluster { app = folder.path }
  end)
  after_each(function()
    c:close()
    folder.remove()
  end)

  local function follower() return c:leader() == "n1" and "n2" or "n1" end
  local function loop(node, options)
    return c:start_request { path = "/loop", node = node, json = options }
  end

  it(
    "ends a stream on a node that is cut off after three comments, as a real node does",
    function()
      local node = follower()
      local stream = c:request { path = "/v1/query/total?live", node = node }
      assert.equal(0, stream:next_event():json())
      c:isolate(node)
      assert.same({ nil, "ended" }, { stream:next_event(60) })
      assert.equal(3, select(2, stream.body:gsub('\n: {"code"', "")))
    end
  )

  for role, choose in pairs { follower = follower, leader = function() return c:leader() end } do
    it("follows stale data on a " .. role .. " through partitions, only if asked", function()
      local node, stale = choose(), { consistency = "stale", total_timeout_ms = 100000 }
      local early = loop(node, stale)
      for _ = 1, 2 do
        local strict = loop(node, {})
        c:run(1)
        c:isolate(node)
        c:run(25)
        assert.equal(503, strict.response.status)
        c:heal()
        c:run(5)
        c:command "add"
      end
      c:run(1)
      c:isolate(node)
      c:run(10)
      local late = loop(node, { consistency = "stale", total_timeout_ms = 500 })
      c:run(1)
      assert.same({ 2 }, late.response:json())
      c:run(30)
      assert.same({ 0, 1, 2 }, early.response:json())
    end)

    -- These times are shorter than the election timeout, and longer than three request timeouts.
    for _, seconds in ipairs { 0.5, 30 } do
      it(("gives up after %g s without a majority on a %s"):format(seconds, role), function()
        local node = choose()
        local poll = loop(node, { leader_timeout_ms = seconds * 1000 })
        c:run(6)
        c:isolate(node)
        c:run(seconds * 0.6)
        assert.is_false(poll.done)
        c:run(seconds * 1.4)
        assert.matches("^50[34]$", tostring(poll.response.status))
      end)
    end
  end

  it("outlasts an election and a deploy within leader_timeout_ms", function()
    local node = follower()
    local poll = loop(node, { leader_timeout_ms = 4000, timeout_ms = 20000 })
    c:run(1)
    c:crash(c:leader())
    c:run(10)
    shell.write_files(folder.path, { ["fsm.lua"] = FSM .. " -- changed" })
    assert(c:deploy(folder.path))
    c:command "add"
    c:run(19)
    assert.is_false(poll.done)
    c:run(2)
    assert.same({ 0, 1 }, poll.response:json())
  end)

  it("rejects options that would have no effect", function()
    for _, case in ipairs {
      { "/loop", { consistency = "lease" }, '"linearizable" or "stale"' },
      { "/loop", { consistency = "stale", leader_timeout_ms = 1 }, "needs no leader" },
      { "/stream", { consistency = "stale" }, "leave that option out" },
      { "/stream", { leader_timeout_ms = 1000 }, "leave that option out" },
    } do
      assert.equal(500, c:request({ path = case[1], json = case[2] }).status)
      assert.matches(case[3], table.concat(c:log(), "\n"))
    end
  end)
end)
