-- Real nodes in the zones a, b and c, and what `moonclave health` says about them.
local cluster = require "support.cluster"
local json = require "dkjson"
local shell = require "support.shell"

local FLAGS = { "--policy-interval-ms=50", "--election-timeout-ms=300", "--heartbeat-ms=30" }
local WRITES_PER_STEP = 20

-- Starts n1 to n3 with the key-value example and this policy.lua. `zones` lists the zones of n1, n2
-- and so on, including those of the nodes that join later.
local function started(zones, policy)
  local c = cluster.new {
    flags = FLAGS,
    wrap = function(self, name, program, arguments)
      table.insert(arguments, "--label=zone=" .. self.zones[name])
      return program, arguments
    end,
  }
  c.zones, c.app = {}, c.folder .. "/app"
  for i, zone in zones:gmatch "()(%l)" do
    c.zones["n" .. i] = zone
  end
  shell.must("cp -r examples/kv '%s'", c.app)
  if policy then cluster.write_file(c.app .. "/policy.lua", policy) end
  c:launch()
  return c
end

local function running(c)
  local names = {}
  for _, name in ipairs(c.names) do
    if not c.nodes[name].process.exited then names[#names + 1] = name end
  end
  return names
end

local function join(c, name) c:join(name, table.unpack(running(c))) end

-- Runs a command of `moonclave` on the running nodes. Returns its exit code and output.
local function run(c, ...)
  local addresses = {}
  for i, name in ipairs(running(c)) do
    addresses[i] = c:address(name)
  end
  local arguments = { ... }
  table.insert(arguments, "--addr=" .. table.concat(addresses, ","))
  return cluster.execute(cluster.program, arguments)
end

-- Repeats a command until it succeeds, because an election or another change can make it fail.
local function order(c, ...)
  local words = { ... }
  cluster.eventually(table.concat(words, " "), function()
    local code, text = run(c, table.unpack(words))
    return code == 0, text
  end)
end

local function members(c, name)
  local answer = c:http(name, "GET", "/v1/members", nil, { limit_ms = 3000 })
  return answer and answer.status == 200 and json.decode(answer.body) or {}
end

local function await_voters(c, wanted)
  cluster.eventually("the voters are " .. wanted, function()
    local voters = {}
    for _, member in ipairs(members(c, c:leader())) do
      if member.role == "voter" then voters[#voters + 1] = member.id end
    end
    local leader = c:leader()
    local status = json.decode(c:status(leader))
    local is_committed = not status.joint and status.commit_index >= status.configuration_index
    return table.concat(voters, " ") == wanted and is_committed, select(2, run(c, "status"))
  end)
end

local function await_health(c, code, pattern)
  cluster.eventually("health says " .. pattern, function()
    local ended, text = run(c, "health")
    return ended == code and text:find(pattern), text
  end)
end

local function assert_no_zone_decides(c, name)
  local in_zone, voters = {}, 0
  for _, member in ipairs(members(c, name)) do
    if member.role == "voter" then
      local zone = c.zones[member.id]
      in_zone[zone], voters = (in_zone[zone] or 0) + 1, voters + 1
    end
  end
  for zone, count in pairs(in_zone) do
    assert(count <= voters // 2, ("zone %s has %d of %d voters"):format(zone, count, voters))
  end
end

-- Runs `body` while clients write to random nodes and check their voters, and then reads every
-- acknowledged write. `body` gets a function that waits for further acknowledged writes.
local function under_load(c, body)
  local acknowledged = {}
  local function write(client, going)
    for number = 1, math.maxinteger do
      if not going() then return end
      local names, key = running(c), ("/kv/%d-%d"):format(client, number)
      local name = names[math.random(#names)]
      local answer = c:http(name, "PUT", key, key, { limit_ms = 1000 })
      if answer and answer.status == 200 then acknowledged[#acknowledged + 1] = key end
      assert_no_zone_decides(c, name)
      cluster.sleep(10)
    end
  end
  local function still_serves()
    local wanted = #acknowledged + WRITES_PER_STEP
    cluster.eventually("writes are acknowledged", function() return #acknowledged >= wanted end)
  end
  cluster.with_clients(3, write, function() body(still_serves) end)
  local client = c:client(c:leader())
  for _, key in ipairs(acknowledged) do
    local answer = cluster.eventually("an answer for " .. key, function()
      local one = client:request("GET", key)
      return one and one.status < 500 and one
    end)
    assert.equal(key, answer.body)
  end
  client:close()
end

local HEALTHY = "^healthy: 3 of 3 voters, survives the loss of 1 or of any zone\n$"

describe("a cluster in three zones", function()
  cluster.it("keeps its writes while every machine is replaced, in both orders", function()
    local c <close> = started "abccababc"
    await_health(c, 0, HEALTHY)
    under_load(c, function(still_serves)
      -- The new node in c gets the dead voter's vote, so the next failure leaves a majority.
      c:kill "n3"
      join(c, "n4")
      await_voters(c, "n1 n2 n4")
      c:kill "n1"
      still_serves()
      join(c, "n5")
      await_voters(c, "n2 n4 n5")
      c:stop "n2"
      still_serves()
      join(c, "n6")
      await_voters(c, "n4 n5 n6")
      for _, old in ipairs { "n1", "n2", "n3" } do
        order(c, "member", "remove", old, "--yes")
      end
      await_health(c, 0, HEALTHY)

      for _, step in ipairs {
        { old = "n5", new = "n7", voters = "n4 n6 n7" },
        { old = "n6", new = "n8", voters = "n4 n7 n8" },
        { old = "n4", new = "n9", voters = "n7 n8 n9" },
      } do
        join(c, step.new)
        cluster.eventually(step.new .. " is ready", function() return c:ready(step.new) end)
        order(c, "member", "drain", step.old)
        await_voters(c, step.voters)
        c:kill(step.old)
        order(c, "member", "remove", step.old, "--yes")
        still_serves()
      end
      await_health(c, 0, HEALTHY)
    end)
  end)

  cluster.it(
    "keeps its writes while the leader's zone is drained, lost and restored",
    function()
      local c <close> =
        started("abcac", 'return require "moonclave.policy" { voters = 3, leader_zone = "c" }')
      local function await_leader_in_c()
        cluster.eventually("c leads", function() return c.zones[c:leader()] == "c" end)
      end
      await_health(c, 0, HEALTHY)
      join(c, "n4")
      join(c, "n5")
      under_load(c, function(still_serves)
        cluster.eventually("two spares", function()
          local _, text = run(c, "member", "list")
          return text:find "\nn%d, n%d: it is a spare", text
        end)
        await_health(c, 0, HEALTHY)
        await_leader_in_c()

        order(c, "member", "drain", "--zone", "c")
        await_health(c, 0, "n3, n5 are drained")
        c:kill("n3", "n5")
        still_serves()
        await_health(c, 1, "^degraded: 2 of 3 voters")
        c:start("n3", "n5")
        await_health(c, 0, "n3, n5 are drained")
        cluster.eventually("c does not lead", function() return c.zones[c:leader()] ~= "c" end)
        order(c, "member", "undrain", "--zone", "c")
        await_leader_in_c()

        -- This time the zone fails without a warning, and takes the leader with it.
        c:kill("n3", "n5")
        still_serves()
        c:start("n3", "n5")
        await_health(c, 0, HEALTHY)
        await_leader_in_c()
        still_serves()
      end)
    end
  )
end)

describe("moonclave health", function()
  cluster.it("names a fatal zone on every node, unless the alternative is a replica", function()
    local c <close> = started(
      "aabc",
      'return require "moonclave.policy" { voters = 3, replicas = "role=replica" }'
    )
    local NO_BETTER = "^healthy: 3 of 3 voters, survives the loss of 1, but not of zone a\n$"
    await_health(c, 0, NO_BETTER)
    order(c, "member", "set-voters", "n1", "n2", "n3", "--yes")
    join(c, "n4")
    for _, name in ipairs(c.names) do
      cluster.eventually(name .. " names the zone", function()
        local code, text = cluster.moonclave("health", "--addr", c:address(name))
        return code == 1 and text:find "zone a has 2 of the 3 voters", text
      end)
    end
    order(c, "member", "label", "n4", "role=replica")
    await_health(c, 0, NO_BETTER)
    order(c, "member", "pause")
    await_health(c, 0, "but not of zone a: the membership policy is paused")
    order(c, "member", "resume")
    order(c, "member", "label", "n4", "role=spare")
    order(c, "member", "unpin", "n2")
    await_health(c, 0, HEALTHY)
  end)

  cluster.it("names a plan that is stuck, and a pinned voter that is silent", function()
    local c <close> =
      started("abc", "return { plan = function() return { voters = { 'n1' } } end }")
    await_health(c, 1, "out of reach for %d+ s: .*policy_voters_min is 3")
    order(c, "member", "promote", "n3")
    c:kill "n3"
    await_health(c, 1, "n3 is pinned as a voter, but does not respond")
  end)

  cluster.it("names a plan that oscillates", function()
    local c <close> = started(
      "abcd",
      [[return { plan = function(view)
        local fourth = #view.voters == 3 and view.members[4] and "n4" or nil
        return { voters = { "n1", "n2", "n3", fourth } }
      end }]]
    )
    await_health(c, 0, HEALTHY)
    join(c, "n4")
    await_health(c, 1, "has undone %d+ of its own recent changes")
  end)
end)
