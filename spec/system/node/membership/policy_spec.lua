-- Membership policies on real processes: a cluster under load heals using only its app's
-- policy.lua.
local cluster = require "support.cluster"

local FLAGS = {
  "--election-timeout-ms=500",
  "--heartbeat-ms=80",
  "--policy-interval-ms=200",
  "--policy-stable-ms=500",
  "--request-timeout-ms=3000",
  "--log-level=info",
}

local POLICY = [[
local policy = {}

function policy.admit(server, view)
  if server.id:match "^x" then return nil, "names that begin with x are not for the cluster of " .. view.leader end
  return server.zone == "b" and server.labels.rack == "7" or nil, "its zone is not b"
end

function policy.plan(view)
  local plan = { voters = {}, remove = {} }
  for _, member in ipairs(view.members) do
    if member.silent_ms >= view.settings.dead_ms then
      table.insert(plan.remove, member.id)
    elseif member.role == "voter" or member.stable_ms > 500 then
      table.insert(plan.voters, member.id)
    end
  end
  return plan
end

return policy
]]

-- The key-value example with a policy of its own.
local function app(policy)
  local folder = cluster.folder()
  for _, name in ipairs { "fsm.lua", "api.lua", "page.lua" } do
    cluster.write_file(folder .. "/" .. name, cluster.read_file("examples/kv/" .. name))
  end
  cluster.write_file(folder .. "/policy.lua", policy)
  return setmetatable({ path = folder }, { __close = function() cluster.remove(folder) end })
end

local function logs(c)
  local list = {}
  for _, name in ipairs(c.names) do
    list[#list + 1] = c:log(name)
  end
  return table.concat(list, "\n")
end

-- Writes its own keys to any running node until `going()` returns false, and records the
-- acknowledged writes.
local function writer(c, number, acknowledged, going)
  local count = 0
  while going() do
    count = count + 1
    local name = c.names[(count + number) % #c.names + 1]
    local process = c.nodes[name].process
    if process and not process.exited then
      local key = number .. "-" .. count
      local answer = c:http(name, "PUT", "/kv/" .. key, "v" .. count, { limit_ms = 4000 })
      if answer and answer.status == 200 then
        acknowledged[#acknowledged + 1] = { key = key, value = "v" .. count }
      end
    end
    cluster.sleep(5)
  end
end

local function under_load(c, change)
  local acknowledged = {}
  cluster.with_clients(2, function(i, going) writer(c, i, acknowledged, going) end, change)
  return acknowledged
end

describe("a cluster with its own policy.lua", function()
  cluster.it(
    "admits, evicts and rejects servers by the policy, and loses no acknowledged write",
    function()
      local own <close> = app(POLICY)
      local flags = { "--policy-dead-ms=3000", table.unpack(FLAGS) }
      local c <close> =
        cluster.started { nodes = 3, app = own.path, flags = flags, label = "zone=b,rack=7" }
      local acknowledged = under_load(c, function()
        c:join("n4", "n1")
        c:wait_for_members("n1", "n1 voter, n2 voter, n3 voter, n4 voter")
        assert.is_truthy(logs(c):find("the policy makes n4 a voter", 1, true))
        local victim = c:leader()
        if victim == "n1" or victim == "n4" then victim = "n2" end
        c:kill(victim)
        c:wait_for_members(
          "n1",
          victim == "n2" and "n1 voter, n3 voter, n4 voter" or "n1 voter, n2 voter, n4 voter"
        )
        assert.is_truthy(logs(c):find("the policy removes " .. victim, 1, true))
      end)
      assert.is_true(
        #acknowledged > 20,
        "only " .. #acknowledged .. " writes were acknowledged"
      )
      for _, write in ipairs(acknowledged) do
        local answer = cluster.eventually("n4 answers", function()
          local a = c:http("n4", "GET", "/kv/" .. write.key)
          return a and a.status ~= 503 and a
        end)
        assert.are.same({ 200, write.value }, { answer.status, answer.body }, write.key)
      end

      local reason =
        "the membership policy rejects x5: names that begin with x are not for the cluster of "
      c:join("x5", "n1")
      local code = cluster.wait(c.nodes.x5.process)
      assert.are.equal(1, code)
      assert.is_truthy(
        c:log("x5"):find("the cluster does not accept x5: " .. reason, 1, true),
        c:log("x5")
      )
      local order = '{"id":"x5","address":"127.0.0.1:'
        .. c.nodes.x5.port
        .. '","incarnation":7}'
      local answer = c:http("n4", "POST", "/v1/admin/add", order, { limit_ms = 8000 })
      assert.are.equal(403, answer.status, answer.body)
      assert.is_truthy(answer.body:find(reason, 1, true), answer.body)

      local status = c:status(c:leader())
      local done = status:match(
        '"policy":{"active":true,"asked":%d+,"done":(%d+),"done_last":"[^"]*","failed":0'
      )
      assert.is_true(tonumber(done) >= 1, status)
    end
  )

  cluster.it("reports a failing policy, which then changes no membership", function()
    local own <close> = app [[return { admit = function() while true do end end,
      plan = function(view) return #view.members == 1 and { voters = { "n1" } } or "all" end }]]
    local c <close> = cluster.started { nodes = 1, app = own.path, flags = FLAGS }
    local failed = "the membership policy has failed, and nothing is changed: policy.lua:1: "
    c:join("n2", "n1")
    cluster.eventually(
      "the policy is ended",
      function()
        return c:log("n1")
          :find(failed .. "more than 500000 steps: is there an endless loop?", 1, true)
      end
    )
    cluster.eventually(
      "n2 hears of it",
      function() return c:log("n2"):find("asking again", 1, true), c:log("n2") end
    )
    assert.are.equal("n1 voter", c:members("n1"))
    local reply = cluster.eventually("an operator who adds it is told", function()
      local order = '{"id":"n2","address":"127.0.0.1:' .. c.nodes.n2.port .. '"}'
      local a = c:http("n1", "POST", "/v1/admin/add", order, { limit_ms = 8000 })
      return a
        and a.body:find("the membership policy has failed, so no node can join", 1, true)
        and a,
        a and a.body
    end)
    assert.are.equal(503, reply.status)
    local forced = '{"id":"n2","address":"127.0.0.1:' .. c.nodes.n2.port .. '","force":true}'
    local answer = c:http("n1", "POST", "/v1/admin/add", forced, { limit_ms = 8000 })
    assert.are.equal(200, answer.status, answer.body)
    cluster.eventually("its plan is nonsense, too", function()
      local text = 'policy.lua:2: plan must return a table with `voters`; it returned "all"'
      return c:log("n1"):find(text, 1, true)
    end)
    cluster.eventually("and so says health", function()
      local code, text = cluster.execute(
        cluster.program,
        { "health", "--addr", "127.0.0.1:" .. c.nodes.n1.port }
      )
      assert.are.equal(1, code)
      return text:find(
        "the membership policy fails: policy.lua:2: plan must return a table",
        1,
        true
      ),
        text
    end)
  end)
end)

cluster.it("the dry run of a deploy calls the new policy on the real members", function()
  local running <close> = app 'return { plan = function() return { voters = { "n1" } } end }'
  local c <close> =
    cluster.started { nodes = 1, app = running.path, flags = FLAGS, label = "rack=7" }
  local function deploy(policy, ...)
    local source =
      'local policy = require "moonclave.policy" { fixed_role = function(member) %s end } '
    local new <close> = app(source:format(policy) .. "return policy")
    local address = "127.0.0.1:" .. c.nodes.n1.port
    return cluster.execute(cluster.program, { "deploy", new.path, "--addr", address, ... })
  end
  local function shows(code, pattern, exit_code, output)
    assert.matches(pattern, output)
    assert.equal(code, exit_code)
  end
  local typo = "return member.labls.zone"
  shows(1, "policy.lua:1: a member has no field `labls`", deploy(typo, "--dry-run"))
  c:join("n2", "n1")
  c:wait_for_members("n1", "n1 voter, n2 learner")
  shows(1, "nothing was sent: .*`labls` %(with the present members%)", deploy(typo, "--yes"))
  local by_rack = "if member.labels.rack == '7' then return 'voter', 'it is in rack 7' end"
  local plan = "\npolicy    n1: leader[^\n]*\n +n2: learner %-> voter %(it is in rack 7%)\n"
  cluster.eventually("n2 is stable", function()
    local code, output = deploy(by_rack, "--dry-run")
    return code == 0 and output:find(plan), output
  end)
  local by_zone = "local _ = member.silent_ms > 3600000 and #member.zone > 1"
  shows(1, "field 'zone'%) %(if n2 is dead%); %-%-force sends it", deploy(by_zone, "--yes"))

  -- An error that the cluster already has does not hold up other changes, but a further one does.
  shows(0, "deployed at", deploy(by_zone, "--yes", "--force"))
  shows(
    0,
    "as does the running one: .*if n2 is dead.*deployed at",
    deploy(by_zone .. "0", "--yes")
  )
  local worse = by_zone .. " if member.leaving then member.zone:lower() end"
  shows(1, "nothing was sent: .*if n2 is about to stop", deploy(worse, "--yes"))
end)

cluster.it("the dry run of a deploy marks forbidden steps and unmatched options", function()
  local c <close> = cluster.started { flags = FLAGS }
  local function preview(source)
    local new <close> = app(source)
    local arguments = { "deploy", new.path, "--addr", c:address "n1", "--dry-run" }
    local code, output = cluster.execute(cluster.program, arguments)
    assert.equal(0, code, output)
    return output
  end
  local text =
    preview 'return { plan = function() return { voters = { "n1" }, remove = { "n2" } } end }'
  assert.matches("n2: %a+ %-> removed\n +! it is not removed until it has been silent", text)
  assert.matches("n3: %a+ %-> learner\n +! the leader keeps 3 voters", text)
  for _, option in ipairs { 'leader_zone = "A"', 'replicas = "a=b"', 'tiebreakers = "a=b"' } do
    text = preview(('return require "moonclave.policy" { %s }'):format(option))
    assert.matches("leader (warning: no member matches " .. option, text, 1, true)
    assert.not_matches("\n +! ", text)
  end
end)

describe("moonclave start", function()
  cluster.it(
    "rejects an app with an invalid policy.lua, and names the file and line",
    function()
      for source, text in pairs {
        ["local p = {}\nfunction p.admit(\nreturn p"] = "policy.lua:3: ",
        ["local p = {}\n\nfunction p.promot() end\nreturn p"] = "policy.lua:3: a policy has no `promot`",
        ["return { voters = 3 }"] = "policy.lua:1: a policy has no `voters`: it has admit and plan",
      } do
        local own <close> = app(source)
        local code, output = cluster.execute(cluster.program, {
          "start",
          own.path,
          "--id=n1",
          "--addr=127.0.0.1:" .. cluster.free_port(),
          "--data=" .. own.path .. "/data",
        })
        assert.are.equal(1, code)
        assert.is_truthy(output:find(own.path .. ": " .. text, 1, true), output)
      end
    end
  )
end)
