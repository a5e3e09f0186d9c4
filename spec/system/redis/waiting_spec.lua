-- Clients of examples/redis that wait in blocking commands, on three real nodes.
-- scripts/verify/redis-diff compares the replies with those of Redis, and
-- spec/system/examples/redis_spec.lua covers in detail how uncollected items are returned.
local cluster = require "support.cluster"
local expect = require "support.expect"
local resp = require "support.resp"

local function start() return cluster.started { app = "examples/redis", redis = true } end

local function connect(c, name)
  return assert(resp.connect(c.redis_port, c.nodes[name].redis_host))
end

local function blocked(c, name, wanted)
  local client <close> = connect(c, name)
  cluster.eventually(
    ("%d clients wait at %s"):format(wanted, name),
    function()
      return tonumber(client:call("INFO", "clients"):match "blocked_clients:(%d+)") == wanted
    end
  )
end

-- Sends the lines as one pipeline, and returns the last reply.
local function last(client, lines)
  local reply
  client:write(lines:gsub(";", "\r\n") .. "\r\n")
  for _ in lines:gmatch "[^;]+" do
    reply = assert(client:receive())
  end
  return reply
end

local function entry(id) return { { "s", { { id, { "f", "v" } } } } } end

describe("a client in a blocking command", function()
  cluster.it(
    "is served before the next command of another node's pipeline, transaction or script",
    function()
      local c <close> = start()
      local waiter <close> = connect(c, "n2")
      local other <close> = connect(c, "n3")
      -- Each row has the blocking command, a command that adds an item, one that would take it, and
      -- the waiter's reply.
      for _, row in ipairs {
        { "BLPOP w 0", "RPUSH w 1", "LPOP w", { "w", "1" } },
        { "BRPOP v w 0", "RPUSH w 1", "LPOP w", { "w", "1" } },
        { "BLMPOP 0 1 w LEFT COUNT 5", "RPUSH w 1 2", "LPOP w", { "w", { "1", "2" } } },
        { "BLMOVE w to LEFT LEFT 0", "RPUSH w 1", "LPOP w", "1" },
        { "BRPOPLPUSH w to 0", "RPUSH w 1", "LPOP w", "1" },
        { "BZPOPMIN z 0", "ZADD z 1 a", "ZMPOP 1 z MIN", { "z", "a", "1" } },
        { "BZPOPMAX z 0", "ZADD z 1 a", "ZMPOP 1 z MIN", { "z", "a", "1" } },
        { "BZMPOP 0 1 z MAX", "ZADD z 1 a", "ZMPOP 1 z MIN", { "z", { { "a", "1" } } } },
        {
          "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >",
          "XADD s 1 f v",
          "XREADGROUP GROUP g bob STREAMS s >",
          entry "1-0",
        },
      } do
        for _, adds in ipairs {
          "%s",
          "MULTI;%s;EXEC",
          "EVAL 'return redis.call(unpack(ARGV))' 0 %s",
        } do
          last(other, "FLUSHALL;XGROUP CREATE s g 0 MKSTREAM")
          waiter:write(row[1] .. "\r\n")
          blocked(c, "n2", 1)
          assert.equal(resp.null, last(other, adds:format(row[2]) .. ";" .. row[3]), row[1])
          assert.same(row[4], (waiter:receive()))
        end
      end
    end
  )

  cluster.it(
    "is served in order of arrival, whichever node it uses, and after SWAPDB #extra",
    function()
      local c <close> = start()
      local other <close> = connect(c, "n1")
      local waiters = {}
      for i = 1, 6 do
        local name = "n" .. 3 - i % 3
        waiters[i] = connect(c, name)
        waiters[i]:send { "BLPOP", "w", 0 }
        blocked(c, name, (i + 2) // 3)
      end
      assert.equal(1, last(other, "SELECT 1;RPUSH w 1 2 3 4 5 6 7;SWAPDB 0 1;SELECT 0;LLEN w"))
      for i, waiter in ipairs(waiters) do
        assert.same({ "w", tostring(i) }, (waiter:receive()))
        waiter:close()
      end
    end
  )

  cluster.it("loses no item that arrives just as it times out or disconnects #extra", function()
    local c <close> = start()
    local pusher <close> = connect(c, "n1")
    local items, taken = 150, {}
    cluster.with_clients(3, function(i, going)
      local client <close> = connect(c, "n" .. i)
      while going() do
        local reply = client:call("BLPOP", "w", "0.002")
        if reply ~= resp.null then taken[#taken + 1] = tonumber(reply[2]) end
      end
    end, function()
      for i = 1, items do
        local leaver <close> = connect(c, "n2")
        leaver:send { "BLPOP", "empty", 0 }
        pusher:call("RPUSH", "w", i)
      end
      cluster.eventually("all are taken", function() return #taken >= items end)
    end)
    table.sort(taken)
    for i = 1, math.max(items, #taken) do
      assert.equal(i, taken[i])
    end
    pusher:call("RPUSH", "empty", "x")
    cluster.eventually(
      "no client that has left has it",
      function() return pusher:call("LLEN", "empty") == 1 end
    )
  end)

  cluster.it("keeps no item if its node has died #extra", function()
    local c <close> = start()
    local leader = c:leader()
    local dead = c:others(leader)[1]
    local other <close> = connect(c, leader)
    local ghosts = {}
    other:call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    for i, line in ipairs {
      "BLPOP w 0",
      "BLMOVE w to LEFT LEFT 0",
      "BZPOPMIN z 0",
      "BLPOP later 0",
      "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >",
    } do
      ghosts[i] = connect(c, dead)
      ghosts[i]:write(line .. "\r\n")
      blocked(c, dead, i)
    end
    c:kill(dead)
    for _, ghost in ipairs(ghosts) do
      ghost:close()
    end
    assert.same({ "3" }, last(other, "ZADD z 1 a;XADD s 1 f v;RPUSH w 1 2 3;LRANGE w 0 -1"))
    assert.same(entry "1-0", last(other, "XREADGROUP GROUP g bob BLOCK 0 STREAMS s >"))
    assert.same({ "1", "2", "3" }, last(other, "LRANGE w 0 -1"))
    assert.same({ "a", "1" }, last(other, "ZPOPMIN z"))
    assert.equal(0, last(other, "EXISTS to"))
    assert.equal(1, last(other, "RPUSH later 1;LLEN later"))
  end)

  cluster.it("gets its item once if its node was only stalled #extra", function()
    local c <close> = start()
    local leader = c:leader()
    local slow = c:others(leader)[1]
    local other <close> = connect(c, leader)
    local waiter <close> = connect(c, slow)
    local idle <close> = connect(c, slow)
    waiter:send { "BLPOP", "w", 0 }
    idle:send { "BLPOP", "later", 0 }
    blocked(c, slow, 2)
    c:signal(slow, "sigstop")
    assert.equal(1, last(other, "RPUSH w 1 2;LLEN w"))
    cluster.eventually("it is given back", function() return other:call("LLEN", "w") == 2 end)
    c:signal(slow, "sigcont")
    assert.same({ "w", "1" }, (waiter:receive()))
    assert.same({ "2" }, last(other, "RPUSH later 3;LRANGE w 0 -1"))
    assert.same({ "later", "3" }, (idle:receive()))
  end)

  cluster.it(
    "is served after the restore of a backup that is older than its command #extra",
    function()
      local c <close> = start()
      local backup = c.folder .. "/backup"
      local other <close> = connect(c, "n1")
      local waiter <close> = connect(c, "n2")
      assert.equal(0, last(other, "DEL w"))
      expect.exit(0, cluster.moonclave("backup", backup, "--addr", c:address "n1"))
      waiter:send { "BLPOP", "w", 0 }
      blocked(c, "n2", 1)
      expect.exit(0, cluster.moonclave("restore", backup, "--addr", c:address "n1", "--yes"))
      assert.equal(1, last(other, "RPUSH w 1"))
      assert.same({ "w", "1" }, (waiter:receive()))
    end
  )
end)
