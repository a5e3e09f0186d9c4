-- The `member` commands that give lasting orders, against the real policy on real nodes.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "dkjson"
local moonclave = require "moonclave"
local shell = require "support.shell"

-- With a policy_stable_ms below the election timeout, the spare replaces a voter that lags briefly.
local STABLE_MS = 2000
local THREE_VOTERS = 'return require "moonclave.policy" { voters = 3 }'
local FIXED_VOTERS = 'return { plan = function() return { voters = { "n1", "n2", "n3" } } end }'

local function run(c, ...)
  local arguments = { "member", ... }
  table.insert(arguments, "--addr=" .. c:address "n1")
  return cluster.execute(cluster.program, arguments)
end

local function must(c, ...) return (expect.exit(0, run(c, ...))) end

local function says(text, part) assert.matches(part, text, 1, true) end

-- Returns the members that have this field, with its values, as in { n2 = "voter" }.
local function marks(c, field)
  local found = {}
  for _, member in ipairs(json.decode(must(c, "list", "--json"))) do
    found[member.id] = member[field] or nil
  end
  return found
end

-- Waits until a member's duration, such as "silent_ms", has reached `ms` in the policy's view. The
-- list of members has no `contact_ms` for a member that has never responded to the present leader.
local function wait_in_view(c, id, duration, ms)
  local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
  cluster.eventually(("%s of %s is %d"):format(duration, id, ms), function()
    local view =
      assert(client:rpc("policy/view", nil, { address = c:address(c:leader()) })).view
    for _, member in ipairs(view and view.members or {}) do
      if member.id == id then return member[duration] >= ms, member[duration] end
    end
  end)
end

-- Starts n1 to n3 with this policy.lua, and then n4 as a spare if `has_spare` is true.
local function started(policy, has_spare)
  local c =
    cluster.new { flags = { "--policy-interval-ms=50", "--policy-stable-ms=" .. STABLE_MS } }
  c.app = c.folder .. "/app"
  shell.must("cp -r examples/kv '%s'", c.app)
  if policy then cluster.write_file(c.app .. "/policy.lua", policy) end
  c:launch()
  cluster.eventually("the app runs", function()
    local answer = c:http("n1", "GET", "/readyz")
    return answer and answer.status == 200
  end)
  if not has_spare then return c end
  c:join("n4", "n1")
  c:wait_for_members("n1", "n1 voter, n2 voter, n3 voter, n4 learner")
  wait_in_view(c, "n4", "stable_ms", STABLE_MS)
  return c
end

describe("a pin", function()
  cluster.it(
    "keeps a promoted spare a voter, and the command names the one that yields",
    function()
      local c <close> = started(THREE_VOTERS, true)
      must(c, "transfer", "n1")
      must(c, "promote", "n2") -- Without a pin, n2 would yield instead if it lagged.
      says(
        must(c, "promote", "n4"),
        "n4 is a voter, and is pinned\nthe policy then makes n3 a learner"
      )
      c:wait_for_members("n1", "n1 voter, n2 voter, n3 learner, n4 voter")
      assert.equal("n4 is not pinned\n", must(c, "unpin", "n4"))
      assert.same({ n2 = "voter" }, marks(c, "pin"))
    end
  )

  cluster.it(
    "is set by set-voters, which removes nobody and says what the policy will undo",
    function()
      local c <close> = started()
      must(c, "transfer", "n3") -- The command must wait for the next leader.
      local text = must(c, "set-voters", "n1", "n2", "--yes")
      says(text, "fewer than policy_voters_min, which is 3")
      says(text, "the policy then makes n3 a voter")
      assert.same({ n1 = "voter", n2 = "voter" }, marks(c, "pin"))
      c:wait_for_members("n1", "n1 voter, n2 voter, n3 voter")
      text = must(c, "demote", "n3", "--yes")
      says(text, "fewer than policy_voters_min, which is 3\nn3 is a learner, and is pinned\n")
      assert.not_matches("the policy then", text)
    end
  )
end)

describe("`member transfer`", function()
  cluster.it(
    "says that the policy will take the leadership back, unless it is paused",
    function()
      local c <close> = started 'return require "moonclave.policy" { leader_zone = "a" }'
      must(c, "label", "n1", "zone=a")
      must(c, "transfer", "n1")
      says(must(c, "transfer", "n3"), "n3 leads\nthe policy then makes n1 the leader")
      assert.equal("the policy is paused\n", must(c, "pause"))
      says(must(c, "list"), "\nthe membership policy is paused")
      says(must(c, "transfer", "n2"), "n2 leads\nthe policy is paused")
      says(
        must(c, "resume"),
        "the policy then makes n1 the leader: the leader should be in zone a"
      )
    end
  )
end)

describe("`member add`", function()
  for voters, outcome in pairs { [3] = "will not vote: it is a spare", [4] = "will vote" } do
    cluster.it("says that the node " .. outcome, function()
      -- The policy fails for a node that asks by itself, so only the command can add n4.
      local c <close> = started(
        ("local policy = require 'moonclave.policy' { voters = %d }\n"):format(voters)
          .. "return { plan = policy.plan, admit = function() error 'closed' end }"
      )
      c:join("n4", "n1")
      says(must(c, "add", "n4", c:address "n4", "--force"), "n4 is added\nn4 " .. outcome)
    end)
  end
end)

describe("`member drain`", function()
  cluster.it(
    "moves only the leadership among three nodes, and rejects a second drain",
    function()
      local c <close> = started()
      must(c, "transfer", "n2")
      says(must(c, "drain", "n2"), "n2 is drained, and may be stopped\nn2 keeps its vote")
      assert.equal("follower", marks(c, "state").n2)
      says(expect.exit(1, run(c, "drain", "n3")), "nothing was changed: only 1 of 3 voters")
      assert.same({ n2 = true }, marks(c, "drained"))
      assert.equal("n2 is not drained\n", must(c, "undrain", "n2"))
    end
  )

  cluster.it(
    "returns once a spare has the vote of the zone, and a pin applies again later",
    function()
      local c <close> = started(THREE_VOTERS, true)
      must(c, "label", "n2", "zone=b")
      must(c, "promote", "n2")
      says(
        must(c, "drain", "--zone=b"),
        "zone b is drained, and may be stopped\nn2 does not vote\n"
      )
      assert.same(
        { n1 = "voter", n2 = "learner", n3 = "voter", n4 = "voter" },
        marks(c, "role")
      )
      must(c, "undrain", "--zone=b")
      cluster.eventually("n2 votes", function() return marks(c, "role").n2 == "voter" end)
    end
  )

  cluster.it("says that a paused policy keeps the vote where it is", function()
    local c <close> = started(THREE_VOTERS, true)
    must(c, "pause")
    says(must(c, "drain", "n2"), "n2 keeps its vote, because the policy is paused")
    says(expect.exit(1, run(c, "drain", "n3")), "while the policy is paused")
    assert.same({ n2 = true }, marks(c, "drained"))
  end)

  cluster.it("leaves no mark if the policy would ignore it", function()
    local c <close> = started(FIXED_VOTERS, true)
    says(must(c, "drain", "n2"), "n2 keeps its vote by the policy's plan")
    local text = expect.exit(1, run(c, "drain", "n3"))
    says(text, "the policy would keep the vote of n2, n3, and give none to n4")
    assert.same({ n2 = true }, marks(c, "drained"))
  end)

  for order, first_leader in pairs { before = "n2", after = "n1" } do
    cluster.it("does not count a voter that died " .. order .. " the last election", function()
      local c <close> = started(FIXED_VOTERS, true)
      must(c, "transfer", first_leader)
      c:catch_up "n3"
      c:kill "n3"
      must(c, "transfer", "n1")
      wait_in_view(c, "n3", "silent_ms", 3000)
      local text = expect.exit(1, run(c, "drain", "n2", "--timeout=5"))
      says(text, "nothing was changed: only 1 of 3 voters would remain")
      assert.same({}, marks(c, "drained"))
    end)
  end

  cluster.it("says in which state it leaves the member after a timeout", function()
    local c <close> = started(THREE_VOTERS)
    expect.exit(
      0,
      cluster.moonclave("config", "set", "policy_stable_ms=3600000", "--addr", c:address "n1")
    )
    c:join("n4", "n1")
    c:wait_for_members("n1", "n1 voter, n2 voter, n3 voter, n4 learner")
    c:catch_up "n4" -- A drain waits only for a spare that responds.
    must(c, "transfer", "n1")
    local text = expect.exit(1, run(c, "drain", "n2", "--timeout=2"))
    says(text, "n2 is marked as drained, but the drain has not finished in time")
    says(text, "A majority would remain without it\nn2 has not lost its vote yet")
    text = expect.exit(1, run(c, "drain", "n3", "--timeout=2"))
    says(text, "Do not stop it: only 1 of 3 voters would remain")
    assert.same({ n2 = true, n3 = true }, marks(c, "drained"))
  end)

  cluster.it("needs either an id or a zone", function()
    for _, words in ipairs { { "drain" }, { "undrain", "n1", "--zone=a" } } do
      says(expect.exit(2, cluster.moonclave("member", table.unpack(words))), "either an ID or")
    end
  end)
end)

describe("the REPL", function()
  cluster.it("drains, undrains, unpins, pauses and resumes", function()
    local c <close> = started()
    local script = 'member.label("n2", "zone=b"); member.pause(); member.drain { zone = "b" }; '
      .. 'member.resume(); member.undrain { zone = "b" }; member.drain "n3"; member.unpin "n3"'
    local text = expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", script))
    says(text, "n2 keeps its vote, because the policy is paused")
    assert.same({ n3 = true }, marks(c, "drained"))
  end)
end)
