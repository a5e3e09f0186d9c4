-- Divergent states in real processes, caused by overwriting a byte of a node's memory, or by a C
-- library that reads a number differently.
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local shim = require "support.faults.shim"
local run = cluster.moonclave

local APP = [[
  return {
    init = function() return { count = 0, prices = {} } end,
    commands = {
      count = function(state) state.count = state.count + 1 return state.count end,
      name = function(state) state.owner = { name = ("needle"):upper() .. "-0" } end,
      price = function(state, c) state.prices[7] = tonumber(2 * c.x .. ".00000") end,
    },
    queries = {
      owner = function(state) return state.owner.name end,
      cost = function(state) return state.prices[7] end,
    },
  }]]

local function has(text, part) assert.is_truthy(text:find(part, 1, true), text) end
local function post(c, name, command, body)
  return c:http(name, "POST", "/v1/command/" .. command, body or "{}")
end
local function stale(c, name, query)
  return c:http(name, "GET", "/v1/query/" .. query .. "?consistency=stale")
end

local function logs(c, name, part)
  cluster.eventually(
    name .. " logs " .. part,
    function() return c:log(name):find(part, 1, true), c:log(name) end
  )
end

local function answers(c, name, query, body)
  cluster.eventually(
    name .. " answers " .. body,
    function() return stale(c, name, query).body == body, c:log(name) end
  )
end

-- `prices` maps a node's name to the wrong value that the command `price` computes on that node.
local function start(nodes, prices)
  local c = cluster.new {
    nodes = nodes,
    app = false,
    flags = { "--heartbeat-ms=20", "--election-timeout-ms=400" },
    wrap = function(c, name, program, arguments)
      if not (prices and prices[name]) then return program, arguments end
      local words = shim.wrong_strtod(c.folder .. "/strtod-" .. name, prices[name])
      table.insert(words, program)
      return "env", table.move(arguments, 1, #arguments, #words + 1, words)
    end,
  }
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP)
  return c
end

-- Changes the owner's name in the memory of a node. Returns false if this system forbids that.
local function overwrite(c, name)
  local folder = "/proc/" .. c.nodes[name].process.pid
  local memory <close> = io.open(folder .. "/mem", "r+b")
  if not memory then return false end
  memory:setvbuf "no"
  c:signal(name, "sigstop")
  for from, to in cluster.read_file(folder .. "/maps"):gmatch "(%x+)%-(%x+) rw%-p" do
    from, to = tonumber(from, 16), tonumber(to, 16)
    local bytes = to - from < 1 << 26 and memory:seek("set", from) and memory:read(to - from)
      or ""
    local _, at = bytes:find("NEEDLE-0", 1, true)
    while at do
      assert(memory:seek("set", from + at - 1) and memory:write "1")
      _, at = bytes:find("NEEDLE-0", at, true)
    end
  end
  c:signal(name, "sigcont")
  return true
end

describe("a corrupted byte in memory", function()
  cluster.it("is found and repaired in an idle leader, which keeps the evidence", function()
    local c <close> = start(3)
    c:start()
    local leader = c:leader()
    post(c, leader, "name")
    -- Arguments at the limit on depth must not hide the other commands in the evidence.
    local deepest = ('{"a":'):rep(128) .. "1" .. ("}"):rep(128)
    assert.are.equal("1", post(c, leader, "count", deepest).body)
    answers(c, leader, "owner", '"NEEDLE-0"')
    if not overwrite(c, leader) then
      return pending "this system forbids writing to another process"
    end
    logs(c, leader, "the state diverged by damaged memory")
    assert.are_not.equal('"NEEDLE-1"', stale(c, leader, "owner").body)
    answers(c, leader, "owner", '"NEEDLE-0"')
    has(c:log(leader), 'owner.name is "NEEDLE-1" here and "NEEDLE-0" on')
    has(c:http(leader, "GET", "/metrics").body, "state_repairs_total 1\n")
    assert.are.equal("2", post(c, leader, "count").body)
    local evidence = c.nodes[leader].data .. "/divergence-first"
    logs(c, leader, "is in " .. evidence .. ".backup")
    has(cluster.read_file(evidence .. ".backup"), "NEEDLE-1")
    has(cluster.read_file(evidence .. ".json"), '["name",')
    assert.are.equal(0, run("restore", "--verify", evidence .. ".backup"))
  end)

  cluster.it(
    "never reaches a snapshot: a single node stops, and restarts with the correct state",
    function()
      local c <close> = start(1)
      table.insert(c.flags, "--compare-states=0")
      c:start()
      post(c, "n1", "name")
      if not overwrite(c, "n1") then
        return pending "this system forbids writing to another process"
      end
      c:http("n1", "POST", "/v1/admin/snapshot")
      logs(c, "n1", "the state in memory is damaged")
      cluster.wait(c.nodes.n1.process)
      c:start()
      answers(c, "n1", "owner", '"NEEDLE-0"')
    end
  )
end)

describe("a node that computes a different result", function()
  cluster.it(
    "is outvoted and repaired, and reports the entry, the key and both values",
    function()
      local c <close> = start(3, { n2 = "8.5" })
      c:start()
      local live = c:http("n2", "GET", "/v1/query/cost?wait=0s").body
      post(c, "n1", "price", '{"x":4}')
      post(c, "n1", "count")
      cluster.eventually("a live query has the repaired result", function()
        live = c:http(
          "n2",
          "GET",
          "/v1/query/cost?wait=1s&after=" .. (live:match '"tag":"(.-)"' or "")
        ).body
        return live:find '"result":8%.0', live
      end)
      logs(c, "n2", "divergence-first.backup")
      answers(c, "n2", "cost", "8.0")
      local index =
        cluster.read_file(c.nodes.n2.data .. "/divergence-first.json"):match "^%[%[(%d+),"
      has(
        c:http("n2", "GET", "/v1/health").body,
        "at entry " .. index .. ", now repaired: prices.7 was 8.5, not 8.0"
      )
      reader.contains(
        c:log "n2",
        [[
        ERROR host the state diverged at entry 4: after entry 5, prices.7 is 8.5 here and 8.0 on
        n1]]
      )
      assert.is_nil(io.open(c.nodes.n2.data .. "/diverged"))
      for _, name in ipairs(c:others "n2") do
        assert.is_nil(c:log(name):find "the state diverged")
      end
      has(
        select(2, run("repair", "choose", "n2", "--yes", "--addr", c:address "n1")),
        "there is nothing to choose"
      )

      c:kill "n2" -- as if in the middle of the repair
      cluster.write_file(c.nodes.n2.data .. "/diverged", "")
      has(
        select(2, run("repair", "doctor", c.nodes.n2.data, "--alone")),
        "the state of n2 has diverged"
      )
      has(
        select(2, run("repair", "recover", c.nodes.n2.data, "--yes")),
        "/diverged to accept this state"
      )
      c:start "n2"
      logs(c, "n2", "divergence-last.backup")
      answers(c, "n2", "cost", "8.0")
    end
  )

  cluster.it(
    "reports which acknowledged command the repair reverses, if it was the leader",
    function()
      local c <close> = start(3, { n2 = "8.5" })
      c:start()
      cluster.eventually(
        "n2 leads",
        function()
          return c:leader() == "n2"
            or run("member", "transfer", "n2", "--addr", c:address "n2") == 0
        end
      )
      assert.are.equal(200, post(c, "n2", "price", '{"x":4}').status)
      logs(c, "n2", "divergence-first.backup")
      answers(c, "n2", "cost", "8.0")
      local index =
        cluster.read_file(c.nodes.n2.data .. "/divergence-first.json"):match "^%[%[(%d+),"
      local told = "answered 'price' at entry "
        .. index
        .. " with ok, and the repair undoes that outcome"
      has(c:log "n2", told)
      reader.contains(
        c:log "n2",
        [[
        ERROR host this node answered 'price' at entry 4 with ok, and the repair undoes that
        outcome]]
      )
      cluster.eventually("health tells it, whichever node is asked", function()
        local _, text = run("health", "--addr", c:address "n1")
        return text:find(told, 1, true) and text:find "degraded", text
      end)
    end
  )

  cluster.it("stops if it cannot record the divergence on its disk", function()
    local c <close> = start(3, { n2 = "8.5" })
    c:start()
    assert(os.execute(("ln -s missing/file %s/diverged"):format(c.nodes.n2.data)))
    post(c, "n1", "price", '{"x":4}')
    logs(c, "n2", "create that file in the data folder before the next start")
    assert.are.equal(74, (cluster.wait(c.nodes.n2.process)))
  end)

  cluster.it("makes the cluster unavailable if no other voter can lead", function()
    local c <close> = start(1)
    c:start()
    c:kill "n1"
    cluster.write_file(c.nodes.n1.data .. "/diverged", "")
    c:launch "n1"
    cluster.eventually("health says why", function()
      local status, text = run("health", "--addr", c:address "n1")
      return status == 3 and text:find "no consistent voter has taken over", text
    end)
    assert.are.equal(503, c:http("n1", "GET", "/v1/health").status)
    c:kill "n1"
    assert(os.remove(c.nodes.n1.data .. "/diverged"))
    c:start()
    assert.are.equal("1", post(c, "n1", "count").body)
  end)

  cluster.it(
    "stops all requests if no majority agrees, until an operator chooses a state #extra",
    function()
      local c <close> = start(3, { n2 = "8.5", n3 = "9.5" })
      c:start()
      post(c, "n1", "price", '{"x":4}')
      for _, name in ipairs(c.names) do
        logs(c, name, "no majority agrees")
        has(post(c, name, "count").body, "moonclave repair choose ID")
        assert.are.equal(503, stale(c, name, "cost").status)
        assert.are.equal(
          503,
          c:http(name, "GET", "/v1/query/cost?wait=0s&timeout=0.05&consistency=stale").status
        )
      end
      -- The operator must see each state to choose one. The second input runs in the background.
      for name, price in pairs { n1 = "8.0", n2 = "8.5", n3 = "9.5" } do
        for _, input in ipairs {
          "state.prices[7]",
          "for _ = 1, 1e6 do end return state.prices[7]",
        } do
          assert.same({ 0, price .. "\n" }, { run("repl", c.nodes[name].data, "-e", input) })
        end
      end
      c:kill "n3"
      c:launch "n3"
      -- Unless n3 has answered the command, it first replays its log and compares again.
      cluster.eventually(
        "n3 is disputed again",
        function() return (c:status "n3" or ""):find '"consistency":"disputed"' end
      )
      has(select(2, run("health", "--addr", c:address "n1")), "unavailable")
      has(
        select(2, run("repair", "choose", "n9", "--yes", "--addr", c:address "n1")),
        "no such voter"
      )
      has(
        select(2, run("repl", c:address "n1", "-e", 'repair.choose "n3"')),
        "add -y to confirm"
      )
      has(
        select(2, run("repl", c:address "n1", "-y", "-e", 'repair.choose "n9"')),
        "no such voter"
      )
      local function here(line) return line .. " --addr " .. c:address "n1" end
      cluster.eventually("a choice", function()
        local code, printed = reader.command("failures", "moonclave repair choose", here)
        if code ~= 0 then return false, printed end
        reader.contains(
          printed,
          [[
          If you keep an archive, later moments may not be restorable until its next snapshot.
          To take one, restart `moonclave backup --follow` with `--snapshot-every 1s` until it
          reports one.]]
        )
        return true
      end)
      for _, name in ipairs(c.names) do
        answers(c, name, "cost", "8.5")
      end
      assert.are.equal("1", post(c, "n1", "count").body)
    end
  )
end)
