-- Standard Redis clients against three nodes of examples/redis, while the leader is killed
-- repeatedly. The programs are in clients/, and `scripts/deps --test` installs their libraries.
-- They connect to n1, which only the last spec kills.
local cluster = require "support.cluster"
local shell = require "support.shell"

local KILLS = 3
local FOLDER = "spec/system/redis/clients/"

local function start()
  return cluster.started {
    app = "examples/redis",
    redis = true,
    flags = { "--election-timeout-ms=400", "--request-timeout-ms=60000" },
  }
end

-- Waits for a leader that `wanted` accepts, and transfers leadership to `heir` until there is one.
local function leader(c, heir, wanted)
  return cluster.eventually(heir .. " leads", function()
    local name = c:leader()
    if wanted(name) then return name end
    return nil,
      select(2, cluster.moonclave("member", "transfer", heir, "--addr=" .. c:address(name)))
  end)
end

-- Kills a leader other than n1, and waits for the next one. Returns the name of the dead node.
local function kill_leader(c)
  local name = leader(c, "n2", function(found) return found ~= "n1" end)
  c:kill(name)
  c:leader()
  return name
end

local function printed(process) return cluster.read_file(process.log) end

-- Makes the process closable, so that a `<close>` variable kills it at the end of its block.
local function owned(process)
  return setmetatable(process, {
    __close = function()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
      os.remove(process.log)
    end,
  })
end

local function wait_for(process, text)
  cluster.eventually("the client prints " .. text, function()
    local ended = process.exited
    return printed(process):find(text, 1, true) or ended and error(printed(process), 0),
      printed(process)
  end)
end

-- Starts one of Redis' command-line tools, with line-buffered output.
local function tool(c, program, ...)
  return owned(cluster.process("stdbuf", { "-oL", program, "-p", tostring(c.redis_port), ... }))
end

local function ask(c, ...)
  local process <close> = tool(c, "redis-cli", ...)
  cluster.wait(process)
  return printed(process)
end

local function nodejs(c, program, package)
  return owned(cluster.nodejs { FOLDER .. program .. ".js", tostring(c.redis_port), package })
end

-- Ends a program of clients/harness.js, and returns what it printed.
local function finish(process)
  cluster.signal(process, "sigterm")
  assert.equal(0, cluster.wait(process), printed(process))
  return printed(process)
end

local function survive(c, process)
  wait_for(process, "working\n")
  for _ = 1, KILLS do
    c:start(kill_leader(c))
  end
  assert.equal("working\npassed\n", finish(process))
end

describe("while leaders are killed", function()
  cluster.it(
    "redis-cli counts without a gap, and stays blocked and subscribed #extra",
    function()
      local c <close> = start()
      local counter <close> = tool(c, "redis-cli", "-r", "-1", "INCR", "counter")
      local waiter <close> = tool(c, "redis-cli", "BLPOP", "list", "0")
      local subscriber <close> = tool(c, "redis-cli", "SUBSCRIBE", "news")
      wait_for(counter, "1\n")
      wait_for(subscriber, "subscribe\n")
      for _ = 1, KILLS do
        c:start(kill_leader(c))
      end
      wait_for(counter, ("\n%d\n"):format(ask(c, "GET", "counter") + 2))
      for i, line in ipairs(shell.lines(printed(counter):match ".*\n")) do
        assert(line == tostring(i), line)
      end
      assert.equal(
        "1\n1\n",
        ask(c, "RPUSH", "list", "job") .. ask(c, "PUBLISH", "news", "hello")
      )
      wait_for(waiter, "list\njob\n")
      wait_for(subscriber, "subscribe\nnews\n1\nmessage\nnews\nhello\n")
    end
  )

  cluster.it(
    "redis-benchmark gets no error, and each of its writes is applied once #extra",
    function()
      local c <close> = start()
      local requests, runs, elections = 500, 0, 0
      repeat
        local benchmark <close> = tool(
          c,
          "redis-benchmark",
          "--csv",
          "-n",
          tostring(requests),
          "-c",
          "10",
          "-t",
          "set,get,incr,lpush,rpop,sadd,hset,zadd,lrange,mset"
        )
        wait_for(benchmark, '"SET"')
        while not benchmark.exited and elections < KILLS do
          local dead = kill_leader(c)
          if not benchmark.exited then elections = elections + 1 end
          c:start(dead)
        end
        assert.equal(0, cluster.wait(benchmark), printed(benchmark))
        assert.matches('^"test".*"MSET', printed(benchmark))
        runs = runs + 1
        assert(runs < 20, "the benchmark is over before an election is")
      until elections == KILLS
      -- Two of its tests use LPUSH, and RPOP removes the items of one of them.
      assert.equal(
        ("%d\n"):format(runs * requests):rep(2),
        ask(c, "GET", "counter:__rand_int__") .. ask(c, "LLEN", "mylist")
      )
      assert.equal(
        "1\n1\n1\n",
        ask(c, "SCARD", "myset") .. ask(c, "HLEN", "myhash") .. ask(c, "ZCARD", "myzset")
      )
    end
  )

  for _, row in ipairs {
    { "ioredis 5", "ioredis", "ioredis5" },
    { "ioredis 6", "ioredis", "ioredis" },
    { "node-redis 4", "node-redis", "redis4" },
    { "node-redis 6", "node-redis", "redis" },
    { "BullMQ", "bullmq" },
    { "bee-queue", "bee-queue" },
    { "redlock", "redlock" },
    { "rate-limiter-flexible", "rate-limiter-flexible" },
    { "connect-redis", "connect-redis" },
  } do
    cluster.it(row[1] .. " gets the right results #extra", function()
      local c <close> = start()
      local process <close> = nodejs(c, row[2], row[3])
      survive(c, process)
    end)
  end

  cluster.it("Python's redis gets the right results #extra", function()
    local c <close> = start()
    local process <close> = owned(
      cluster.process("/usr/bin/python3", { FOLDER .. "python.py", tostring(c.redis_port) })
    )
    survive(c, process)
  end)

  cluster.it(
    "Socket.IO servers on three nodes find each other, and continue when a node dies #extra",
    function()
      local c <close> = start()
      local process <close> = nodejs(c, "socket.io")
      wait_for(process, "working\n")
      c:kill(leader(c, "n3", function(found) return found == "n3" end))
      assert.equal("working\npassed\n", finish(process))
    end
  )

  cluster.it(
    "clients of the killed node move to another, and find every acknowledged write #extra",
    function()
      local c <close> = start()
      local process <close> = nodejs(c, "moving")
      wait_for(process, "working\n")
      c:kill(leader(c, "n1", function(found) return found == "n1" end))
      assert.equal(
        4,
        select(2, finish(process):gsub("lost its connection", "")),
        printed(process)
      )
    end
  )
end)
