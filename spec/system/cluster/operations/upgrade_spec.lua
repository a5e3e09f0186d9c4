-- The steps of an upgrade, as the guide describes them: a rolling restart while clients write.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local CLIENTS = 6

describe("a cluster", function()
  cluster.it("loses no acknowledged write during a rolling restart", function()
    local acknowledged, through = {}, {}
    local c <close> = cluster.new()
    local secret = "--secret-file=" .. c.folder .. "/secret"
    shell.must("'%s' secret >'%s/secret'", cluster.program, c.folder)
    local token =
      shell.must("'%s' token --name=app --role=write '%s'", cluster.program, secret):match "%S+"
    c.flags, c.headers =
      { secret, "--election-timeout-ms=400" }, { authorization = "Bearer " .. token }
    c:start()

    local function command(name, ...)
      local words = { ... }
      table.move({ "--addr=" .. c:address(name), secret }, 1, 2, #words + 1, words)
      return cluster.moonclave(table.unpack(words))
    end
    local function each_takes_writes(names)
      through = {}
      for _, name in ipairs(names) do
        cluster.eventually(
          "writes through " .. name,
          function() return (through[name] or 0) >= 10, c:log(name) end
        )
      end
    end
    local function lead(name)
      cluster.eventually(
        name .. " leads",
        function() return c:leader() == name or command(name, "member", "transfer", name) == 0 end
      )
      each_takes_writes(c.names)
    end

    cluster.with_clients(CLIENTS, function(client, going)
      local name, count = c.names[client % 3 + 1], 0
      while going() do
        count = count + 1
        local key = client .. "-" .. count
        local answer = c:http(name, "PUT", "/kv/" .. key, key)
        if answer and answer.status == 200 then
          acknowledged[#acknowledged + 1], through[name] = key, (through[name] or 0) + 1
        elseif answer then
          assert(answer.status == 503 or answer.status == 504, answer.body)
        end
        cluster.sleep(5)
      end
    end, function()
      for _, name in ipairs(c.names) do
        -- The restart must read a snapshot, and the log after it.
        expect.exit(0, command(name, "snapshot"))
        lead(name)
        c:stop(name)
        each_takes_writes(c:others(name))
        c:start(name)
        lead(name)
      end
    end)

    assert.equal(200, c:http("n1", "PUT", "/kv/last", "last").status)
    for _, name in ipairs(c.names) do
      local client = c:client(name)
      local function own(key)
        return client:request(
          "GET",
          "/kv/" .. key .. "?consistency=stale",
          nil,
          { headers = c.headers }
        ).body
      end
      cluster.eventually(name .. " has caught up", function() return own "last" == "last" end)
      for _, key in ipairs(acknowledged) do
        assert.equal(key, own(key))
      end
      client:close()
      assert.not_matches("divergence", c:log(name))
    end
  end)
end)
