-- The plans of the default and StatefulSet policies for single views.
-- support/units/policy_views.lua explains the notation. spec/search/sim/default_policy_spec.lua
-- runs the default policy in clusters.
local depth = require "support.depth"
local oracle = require "support.units.policy_oracle"
local randoms = require "moonclave.kit.sim.random"
local views = require "support.units.policy_views"

local function default(options)
  return views.policy(('return require "moonclave.policy" { %s }'):format(options))
end

-- Each row has the title, the members, the expected plan, and optionally settings.
local function plans(policy, rows)
  for _, row in ipairs(rows) do
    it(
      row[1],
      function() assert.equal(row[3], views.words(policy(views.view(row[2], row[4])))) end
    )
  end
end

describe(
  "the default policy without zones",
  function()
    plans(default "", {
      { "changes nothing in a healthy cluster", "1* 2 3", "1 2 3" },
      { "gives every stable learner a vote", "1* 2 3 4? 5?", "1 2 3 4 5" },
      { "gives a vote to a second member", "1* 2?", "1 2" },
      { "gives no vote to a learner that is leaving or not stable", "1* 2?> 3?~ 4?", "1 4" },
      { "leaves the vote with a voter that is leaving", "1* 2> 3 4", "1 2 3 4" },
      { "leaves silent voters their votes", "1* 2 3 4- 5-", "1 2 3 4 5" },
      { "gives a silent voter's vote to a learner", "1* 2 3- 4?", "1 2 4" },
      { "gives the vote of a lastingly unhealthy voter to a learner", "1* 2 3f 4?", "1 2 4" },
      { "takes one vote for one learner", "1* 2 3 4- 5- 6?", "1 2 3 4 6" },
      { "takes no vote if a promotion keeps the majority's size", "1* 2 3 4- 5?", "1 2 3 4 5" },
      { "keeps a dead voter that has no stable replacement", "1* 2 3! 4?~", "1 2 3" },
      { "removes a dead voter that has a replacement", "1* 2 3! 4?", "1 2 4, remove 3" },
      { "removes two dead voters of seven", "1* 2 3 4 5 6! 7!", "1 2 3 4 5, remove 6 7" },
      { "removes a dead voter beside a silent one", "1* 2 3 4- 5!", "1 2 3 4, remove 5" },
      { "removes a dead learner", "1* 2 3 4?!", "1 2 3, remove 4" },
      {
        "removes one of three if voters_min is 2",
        "1* 2 3!",
        "1 2, remove 3",
        { voters_min = 2 },
      },
      { "leaves a wiped member to the operator", "1* 2 3:w", "1 2 3" },
    })
  end
)

describe(
  "the default policy with zones",
  function()
    plans(default "", {
      { "gives a silent voter's vote to a learner in its zone", "a1* b1 c1- c2?", "a1 b1 c2" },
      { "does not move a silent voter's vote to another zone", "a1* a2? b1 c1-", "a1 b1 c1" },
      { "does not move a dead voter's vote to another zone", "a1* a2? b1 c1!", "a1 b1 c1" },
      {
        "lets two zones share the votes of a lost one",
        "a1* a2? b1 b2? c1-",
        "a1 a2 b1 b2 c1",
      },
      { "keeps one further member as a spare", "a1* a2? b1 c1", "a1 b1 c1" },
      {
        "gives votes to two further members in two zones",
        "a1* a2? b1 b2? c1",
        "a1 a2 b1 b2 c1",
      },
      { "takes votes from a zone that has too many", "a1 a2* a3 b1 c1", "a2 b1 c1" },
      { "takes a vote so that any zone can still be lost", "a1* a2- b1 b2 c1", "a1 b1 c1" },
      {
        "gives no zone a majority when another is lost",
        "a1- a2- b1* b2 c1",
        "a1 a2 b1 b2 c1",
      },
      { "keeps voters_min voters", "a1* a2 b1 c1", "a1 a2 b1 c1", { voters_min = 4 } },
      { "gives every member a vote in two zones", "a1* a2 a3? b1", "a1 a2 a3 b1" },
      { "lets a member without a zone fail alone", "1* 2 3 4 a1", "1 2 3 4 a1" },
      { "counts a member without a zone as a third zone", "1- a1* a2? b1", "1 a1 b1" },
    })
  end
)

describe(
  "the default policy with pins and drains",
  function()
    plans(default "voters = 3", {
      { "counts a pinned voter among its voters", "1* 2 3 4:V", "1 2 4" },
      { "keeps more pinned voters than it wants", "1*V 2:V 3:V 4:V 5", "1 2 3 4" },
      { "replaces a pinned learner", "1* 2 3:L 4?", "1 2 4" },
      { "gives a silent pinned voter's vote to a spare", "1* 2 3-V 4?", "1 2 4" },
      { "returns the vote to a pinned voter at once", "1* 2 3?~V 4", "1 2 3" },
      { "moves a drained voter's vote, despite its pin", "1* 2 3:dV 4?", "1 2 4" },
      { "moves only the leadership off one of three nodes", "1*d 2 3", "1 2 3, leader 2" },
      { "gives no zone a majority for a drain", "a1* a2? b1 c1:d", "a1 b1 c1" },
      { "keeps a majority of undrained voters", "a1* a2 a3 b1:d c1:d", "a1 a2 a3" },
      { "does not remove a drained member that is dead", "1* 2 3 4?!d", "1 2 3" },
    })
  end
)

describe("the default policy with options", function()
  plans(default 'voters = 3, replicas = "role=replica", tiebreakers = "role=tiebreaker"', {
    { "keeps the other members as spares", "1? 2? 3* 4 5", "3 4 5" },
    { "keeps the leader when it has too many voters", "1 2 3 4 5*", "1 2 5" },
    { "does not return the vote to a member that is back", "a1* b1 c1? c2", "a1 b1 c2" },
    { "spreads the voters over three zones", "a1* a2 a3 b1? b2? c1?", "a1 b1 c1" },
    { "spreads the voters over two zones", "a1* a2 a3 b1?", "a1 a2 b1" },
    { "gives a replica no vote, even if a voter is silent", "1* 2 3- 4?r", "1 2 3" },
    { "keeps the leader's vote if all members are replicas", "1*r 2?r", "1" },
    { "lets an operator pin a replica as a voter", "1* 2 3 4?rV", "1 2 4" },
    { "gives a tiebreaker a vote", "1* 2 3 4?t", "1 2 4" },
    { "moves the leadership off a tiebreaker", "a1~ b1 c1*t", "a1 b1 c1, leader b1" },
    { "lets a tiebreaker lead if nobody else can", "a1:u b1> c1*t", "a1 b1 c1" },
  })
  plans(default 'voters = 3, leader_zone = "d", replace_wiped = true', {
    { "gives the leader's zone a vote", "a1* b1 c1 d1?", "a1 b1 d1, leader d1" },
    { "keeps a leader that is in the leader's zone", "a1 d1 d2*", "a1 d1 d2" },
    { "waits until the member in the leader's zone is stable", "a1* b1 d1~", "a1 b1 d1" },
    {
      "removes a wiped member, and keeps its zone's vote free",
      "a1* a2? b1 c1:w",
      "a1 b1, remove c1",
    },
    { "does not remove a wiped member that is drained", "1* 2 3 4?wd", "1 2 3" },
  })

  it("lists labelled members and fixed learners as replicas, but not spares", function()
    local plan = default [[voters = 3, replicas = "role=replica",
      fixed_role = function(member) return member.zone == "d" and "learner" or nil end]]
    local view = views.view "a1* a2? a3?r b1 b2?L c1:rV c2?r! d1?"
    assert.same({ "a3", "d1" }, plan(view).replicas)
  end)

  it("gives the reason for each member that is not an ordinary voter", function()
    local view = views.view "a1* a2? a3?~ a4?r b1:V b2?L b3?d c1- c2?! c3?-"
    assert.same({
      a2 = "it is a spare, because zone a would have a majority with its vote",
      a3 = "it has not yet been healthy for policy_stable_ms",
      a4 = "it is a replica, which never votes",
      b1 = "an operator has pinned it as a voter",
      b2 = "an operator has pinned it as a learner",
      b3 = "it is drained",
      c1 = "it is silent, but no member can safely take its vote",
      c2 = "it has been silent for policy_dead_ms",
      c3 = "it is silent",
    }, default 'voters = 3, replicas = "role=replica"'(view).reasons)
  end)

  it("says whether a spare is not needed, or cannot take a drained voter's vote", function()
    local function reason(members) return default "voters = 3"(views.view(members)).reasons.a2 end
    assert.matches("3 voters are enough", reason "a1* a2? b1 c1")
    assert.matches("zone a would have a majority", reason "a1* a2? b1:d c1:d")
  end)

  it("rejects unknown and invalid options when it loads", function()
    for options, text in pairs {
      ["voter = 3"] = "policy.lua: moonclave.policy has no option `voter`: it has voters, ",
      ["3"] = "has no option `1`",
      ["voters = 0"] = "policy.lua: the option `voters` must be a whole number of at least 1",
      ['voters = "3"'] = "`voters` must be a whole number",
      ["leader_zone = {}"] = "`leader_zone` must be the name of a zone",
      ['replicas = "replica"'] = '`replicas` must be a label, such as "role=replica"',
      ['replicas = "a=b", tiebreakers = "a=b"'] = "must name different labels",
      ["replace_wiped = 1"] = "`replace_wiped` must be true or false",
    } do
      assert.matches(text, select(2, pcall(default, options)), 1, true)
    end
  end)

  it("fails if fixed_role returns something other than a role", function()
    local policy = default "fixed_role = function() return true end"
    assert.error_matches(function() policy(views.view "1*") end, "`fixed_role` must return")
  end)
end)

describe("the default policy", function()
  it("stays within the step limit for 64 members", function()
    for _, zones in ipairs {
      { "" },
      { "a" },
      { "a", "b" },
      { "a", "b", "c" },
      { "a", "a", "b", "c" },
    } do
      local members = {}
      for i = 1, 64 do
        members[i] = zones[i % #zones + 1] .. i .. (i == 1 and "*" or i % 9 == 0 and "-" or "")
      end
      assert.is_true(#default ""(views.view(table.concat(members, " "))).voters > 32)
    end
  end)

  local MARKS = {
    "",
    "",
    "",
    "?",
    "?",
    "?",
    "-",
    ":f",
    "!",
    "?-",
    "?~",
    ":d",
    "?d",
    ":V",
    "-V",
    "?V",
    ":L",
    "?r",
    ":t",
    "?t",
    ":w",
  }

  local function random_members(random)
    local zones, members =
      random:choice { "a", "ab", "abc", "abc", "aabc", "abcd", "ab..", "." }, {}
    for i = 1, random(1, 8) do
      local at = random(#zones)
      members[i] = zones:sub(at, at):gsub("%.", "")
        .. i
        .. (i == 1 and "*" or random:choice(MARKS))
    end
    return table.concat(members, " ")
  end

  it("plans the best voters for random views, and then keeps them", function()
    local policies = {}
    for voters = 2, 6 do
      local options = {
        voters = voters < 6 and voters or nil,
        replicas = true,
        replace_wiped = voters % 2 == 1,
      }
      local source = 'voters = %s, replace_wiped = %s, leader_zone = "b", '
        .. 'replicas = "role=replica", tiebreakers = "role=tiebreaker"'
      table.insert(
        policies,
        { default(source:format(options.voters, options.replace_wiped)), options }
      )
    end
    depth.each_seed(depth(1000, 10000), function(seed)
      local random = randoms.new(seed)
      local members, policy, options =
        random_members(random), table.unpack(random:choice(policies))
      local view = views.view(members)
      if view.tolerance < 0 then return end -- Such a cluster has no leader.
      local plan = policy(view)
      local is_best, why = oracle.judge(view, plan.voters, options)
      assert(is_best, ("%s, with at most %s voters: %s"):format(members, options.voters, why))
      local voters = " " .. table.concat(plan.voters, " ") .. " "
      for _, member in ipairs(view.members) do
        member.role = voters:find(" " .. member.id .. " ", 1, true) and "voter" or "learner"
      end
      assert.same(plan.voters, policy(view).voters, members)
    end)
  end)
end)

describe("the StatefulSet policy", function()
  local function pods(text) return (text:gsub("%d", "p-%0")) end
  local policy = views.policy 'return require "moonclave.policy.statefulset" {}'
  for _, row in ipairs {
    { "gives every stable pod a vote", "0* 1 2? 3? 4?~", "0 1 2 3" },
    {
      "takes the votes of further pods that leave or are silent",
      "0* 1 2> 3> 4- 5",
      "0 1 2 5",
    },
    { "leaves a silent pod of the first three its vote", "0* 1 2! 3?", "0 1 2" },
    { "adds two pods beside a silent one of the first three", "0* 1 2- 3? 4?", "0 1 2 3 4" },
    {
      "removes only dead pods above the last that answers",
      "0* 1 2 3?! 4 5?!",
      "0 1 2 4, remove 5",
    },
    { "replaces a pod that has lost its volume", "0* 1:w 2", "0 2, remove 1" },
    { "moves the vote of a drained pod of the first three", "0* 1 2:d 3?", "0 1 3" },
  } do
    it(
      row[1],
      function() assert.equal(pods(row[3]), views.words(policy(views.view(pods(row[2]))))) end
    )
  end

  it("takes the options of the default policy, except for fixed_role", function()
    local source = 'return require "moonclave.policy.statefulset" { %s }'
    local three = views.policy(source:format "voters = 3")
    assert.equal(pods "0 1 2", views.words(three(views.view(pods "0* 1 2? 3 4"))))
    for _, name in ipairs { "fixed_role", "unknown" } do
      local function load() views.policy(source:format(name .. " = print")) end
      assert.error_matches(load, "has no option `" .. name)
    end
  end)
end)
