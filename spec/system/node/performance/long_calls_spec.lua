-- A script that runs for many election timeouts does not make the leader lose its term.
local cluster = require "support.cluster"

-- Lua cannot yield within a comparator. A query with `n` = -1 never ends.
local APP = [[
  local function burn(n)
    table.sort({ 2, 1 }, function() local i = 0 while i ~= n do i = i + 1 end return false end)
  end
  local function total(state) local sum = 0 for _, v in pairs(state.items) do sum = sum + v.n end return sum end
  return {
    init = function() return { items = {} } end,
    commands = {
      fill = function(state, c)
        log("fills")
        for i = 1, 20000 do state.items["k" .. i] = { n = c.value } end
        burn(c.n)
        return true
      end,
    },
    queries = { total = function(state, q) burn(q.n) return total(state) end },
    declare = { total = { arguments = { n = "integer?" } } },
  }]]

local function start()
  local c = cluster.new {
    nodes = 3,
    app = false,
    flags = {
      "--command-steps-max=100000000000",
      "--query-steps-max=100000000000",
      "--request-timeout-ms=60s",
      "--follower-reads=0", -- The leader must run the queries itself.
    },
  }
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP)
  return c:start()
end

local function field(c, name, key)
  return tonumber(c:status(name):match('"' .. key .. '":(%d+)'))
end
local function term(c, name)
  return tonumber(assert(c:status(name), c:log(name)):match '"term":(%d+),"terms"')
end

describe("a long-running script", function()
  cluster.it("leaves the node responsive, and a query ends at its timeout", function()
    local c <close> = start()
    local leader = c:leader()
    local before = term(c, leader)
    local function get(path) return c:http(leader, "GET", path) end
    local function fill(n)
      return c:http(leader, "POST", "/v1/command/fill", ('{"n":9,"value":%d}'):format(n))
    end
    assert.equal("true", fill(1).body)
    assert.equal(
      1,
      select(2, c:log(leader):gsub("fills", "")),
      "the first attempt has written to the log"
    )
    local calls, endless, command = field(c, leader, "long_calls"), nil, nil
    cluster.all {
      function() endless = get "/v1/query/total?n=-1&timeout=2.5" end,
      function()
        cluster.eventually(
          "the query runs",
          function() return field(c, leader, "long_calls") > calls end
        )
        for path in ("/healthz /readyz /metrics /v1/app /v1/health /v1/overview"):gmatch "%S+" do
          assert.equal(200, get(path).status, path)
        end
        command = fill(2)
      end,
    }
    assert.matches("the query ran until the request's timeout", endless.body)
    assert.equal("true", command.body)
    assert.equal("40000", get("/v1/query/total?n=1000000").body)
    for name in pairs(c.nodes) do
      assert.equal(before, term(c, name))
    end
  end)

  cluster.it(
    "in a live query follows long commands, and a node can stop during a command #extra",
    function()
      local c <close> = start()
      local leader = c:leader()
      local tag
      for value = 1, 3 do
        local result
        cluster.all {
          function()
            result = c:http(
              leader,
              "GET",
              "/v1/query/total?n=1000000&wait=30s" .. (tag and "&after=" .. tag or "")
            ).body
          end,
          function()
            if tag then
              c:http(leader, "POST", "/v1/command/fill", ('{"n":9,"value":%d}'):format(value))
            end
          end,
        }
        assert.equal(
          tag and 20000 * value or 0,
          tonumber(result:match '"result":(%d+)'),
          result
        )
        tag = result:match '"tag":"(.-)"'
      end
      local calls = field(c, leader, "long_calls")
      c:http(leader, "POST", "/v1/command/fill?timeout=0.1", '{"n":-1,"value":0}')
      cluster.eventually(
        "the command runs",
        function() return field(c, leader, "long_calls") > calls end
      )
      c:stop(leader)
      assert.matches(leader .. ": stopped", c:log(leader))
    end
  )
end)
