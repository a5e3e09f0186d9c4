-- A command that reaches a limit has the same result on every node.
-- spec/unit/replicated/vm/sandbox/determinism_spec.lua sweeps all limits in one process.
local cluster = require "support.cluster"

local APP = [[
  local function fill(n) local t = {} for i = 1, n do t["k" .. i] = i end end
  return {
    init = function() return { done = 0 } end,
    commands = { fill = function(state, c) fill(c.n) state.done = state.done + 1 return true end },
    queries = {
      fill = function(_, q) fill(q.n) return true end,
      done = function(state) return state.done end,
    },
    declare = { fill = { arguments = { n = "integer?" } } },
  }]]

describe("a command near command_steps_max", function()
  cluster.it(
    "has the same outcome on every node, regardless of earlier queries and restarts #extra",
    function()
      local c <close> = cluster.new {
        nodes = 3,
        app = false,
        flags = { "--command-steps-max=200000", "--heartbeat-ms=20" },
      }
      c.app = c.folder .. "/app.lua"
      cluster.write_file(c.app, APP)
      c:start()
      local done = 0

      local function stale(name, query)
        return c:http(name, "GET", "/v1/query/" .. query .. "consistency=stale")
      end

      local function all_agree()
        for name in pairs(c.nodes) do
          cluster.eventually(
            name .. " has every command that was answered with true, and no other",
            function() return stale(name, "done?").body == tostring(done), c:log(name) end
          )
        end
      end

      local function fill(n, queried)
        for _, name in ipairs(queried) do
          stale(name, ("fill?n=%d&"):format(n))
        end
        local reply = c:http(c:leader(), "POST", "/v1/command/fill", ('{"n":%d}'):format(n))
        if reply.body == "true" then
          done = done + 1
        else
          assert.matches("command_steps_max", reply.body)
        end
        all_agree()
        return reply.body == "true"
      end

      local leader = c:leader()
      local followers = c:others(leader)
      assert.is_true(fill(12050, { leader }))
      assert.is_true(fill(12050, followers))

      -- The search for the limit ends with the two sizes on either side of it.
      local fits, fails, round = 12050, 40000, 0
      while fails - fits > 1 do
        round = round + 1
        if round % 6 == 0 then
          c:http(followers[1], "POST", "/v1/admin/snapshot")
          c:kill(followers[1])
          c:start(followers[1])
          all_agree()
        end
        local n = (fits + fails) // 2
        if fill(n, round % 2 == 0 and { leader } or followers) then
          fits = n
        else
          fails = n
        end
      end
      assert.is_true(fill(fits, followers))
      assert.is_false(fill(fails, { leader }))
      for name in pairs(c.nodes) do
        assert.not_matches("diverged", c:log(name))
      end
    end
  )
end)
