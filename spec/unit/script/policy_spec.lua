-- The policy VM and the default policy. A policy takes a view of the cluster and returns actions.
-- An invalid policy is rejected with its file and line.
local base = require "native.base"
local merged = require "support.merged"
local policyvm = require "native.policyvm"

local function bundle(files)
  files["fsm.lua"] = files["fsm.lua"] or "return { commands = {} }"
  return base.pack { version = 1, hash = 0, files = base.object(files) }
end

local function vm_of(source, log)
  local vm = policyvm.new(log)
  if source then assert(vm:load(bundle { ["policy.lua"] = source })) end
  return vm
end

-- Returns a healthy server. `more` overrides its fields.
local function server(id, role, more)
  local s = merged({
    id = id,
    role = role,
    address = "127.0.0.1:5001",
    healthy = true,
    labels = {},
    lag = 0,
    leader = false,
    priority = 0,
    promotable = role == "learner",
    silent_ms = 0,
    stable_ms = 1000000,
  }, more)
  s.labels = base.object(s.labels)
  return s
end

-- Builds a view from a text such as "a1 b1 c1* a2?". The first character of an id is the server's
-- zone (0: none). The marks are: ? learner, * leader, ! dead, ~ not stable, + higher priority,
-- > leaving.
local function view_of(text, settings)
  local servers, voters, heard, leader = {}, 0, 0, ""
  for id, marks in text:gmatch "(%w+)(%S*)" do
    local dead, shaky = marks:find("!", 1, true), marks:find("~", 1, true)
    local one = server(id, marks:find("?", 1, true) and "learner" or "voter", {
      labels = id:match "^0" and {} or { zone = id:sub(1, 1) },
      leader = marks:find("*", 1, true) ~= nil,
      priority = marks:find("+", 1, true) and 5 or 0,
      healthy = not dead,
      leaving = marks:find(">", 1, true) ~= nil,
      silent_ms = dead and 100000000 or 0,
      stable_ms = (dead or shaky) and 0 or 1000000,
    })
    if one.role == "voter" then
      voters, heard = voters + 1, heard + (dead and 0 or 1)
    end
    if one.leader then leader = id end
    servers[#servers + 1] = one
  end
  local set =
    merged({ dead_ms = 86400000, lag_max = 1000, stable_ms = 10000, voters_min = 3 }, settings)
  return {
    leader = leader,
    quorum = voters // 2 + 1,
    members = servers,
    settings = set,
    term = 3,
    time = 1700000000500,
    tolerance = heard - voters // 2 - 1,
  }
end

-- Returns the policy's actions as a text such as "promote n4, evict n2".
local function decided(vm, view)
  local bytes, code, text = vm:decide(base.pack(view))
  if not bytes then return nil, code, text end
  local words = {}
  for _, action in ipairs((base.unpack(bytes))) do
    words[#words + 1] = table.concat(action, " ")
  end
  return table.concat(words, ", ")
end

describe("the default policy", function()
  local vm = vm_of()
  -- Each row has the title, the servers, the expected actions, and optionally settings.
  local rows = {
    { "takes no action in a healthy cluster", "01* 02 03", "" },
    { "does not promote a learner that is leaving", "01* 02?> 03?", "promote 03" },
    { "does not demote a voter while another is leaving", "a1* a2 b1> c1", "" },
    { "does not prefer a leader that is leaving", "01* 02+> 03", "" },
    { "promotes a learner that is stable", "01* 02 03 04?", "promote 04" },
    { "does not promote a learner that is not stable", "01* 02 03 04?~", "" },
    {
      "promotes one learner at a time, in the order of ids",
      "01* 02 03 04? 05?",
      "promote 04",
    },
    { "promotes a learner in a cluster with one voter", "01* 02?", "promote 02" },
    { "keeps a dead voter that has no replacement", "01* 02 03!", "" },
    { "keeps a dead voter while its replacement is not stable", "01* 02 03! 04~", "" },
    { "removes a dead voter once its replacement is stable", "01* 02 03! 04", "evict 03" },
    { "removes one dead voter of five", "01* 02 03 04 05!", "evict 05" },
    {
      "removes two dead voters of seven",
      "01* 02 03 04 05 06! 07!",
      "evict 06, evict 07",
    },
    { "removes nobody if a majority seems dead", "01* 02! 03!", "" },
    { "removes nobody if half of the voters seem dead", "01* 02 03! 04!", "" },
    {
      "removes a dead voter of three if voters_min is 2",
      "01* 02 03!",
      "evict 03",
      { voters_min = 2 },
    },
    { "removes a dead learner", "01* 02 03 04?!", "evict 04" },
    {
      "gives a dead voter's vote to its replacement",
      "01* 02 03! 04?",
      "promote 04, demote 03",
    },
    {
      "takes one vote for one replacement",
      "01* 02 03 04! 05! 06?",
      "promote 06, evict 04, evict 05, demote 04",
    },
    { "takes no vote for a replacement that is not stable", "01* 02 03! 04?~", "" },
    {
      "takes no vote if a promotion keeps the majority's size",
      "01* 02 03~ 04! 05?",
      "promote 05",
    },
    { "does not transfer leadership among equal priorities", "01 02* 03", "" },
    {
      "transfers leadership to the voter with the highest priority",
      "01+ 02* 03",
      "leader 01",
    },
    { "does not transfer leadership to a voter that is not stable", "01+~ 02* 03", "" },
    { "keeps a leader that has the highest priority", "01 02*+ 03+", "" },
    -- Servers in zones.
    { "promotes the learner whose zone has the fewest voters", "a1* b1 a2? c1?", "promote c1" },
    { "does not promote a learner if that would unbalance the zones", "a1* b1 c1 a2?", "" },
    {
      "promotes such a learner if another zone has a learner to follow",
      "a1* b1 c1 a2? b2?",
      "promote a2",
    },
    { "then promotes the other zone's learner", "a1* a2 b1 c1 b2?", "promote b2, demote a2" },
    { "promotes a learner if all servers are in one zone", "a1* a2 a3?", "promote a3" },
    {
      "promotes the replacement of a dead voter in the same zone",
      "a1* b1 c1! c2?",
      "promote c2, demote c1",
    },
    { "removes a dead voter once its zone has a replacement", "a1* b1 c1! c2", "evict c1" },
    { "demotes a voter of a zone that has too many", "a1* a2 b1 c1", "demote a2" },
    { "demotes a voter of a zone that has two too many", "a1* a2 a3 b1 c1", "demote a3" },
    {
      "does not promote a learner in a zone that has too many",
      "a1* a2 a3? b1 c1",
      "demote a2",
    },
    { "does not demote the leader to balance the zones", "a1 a2* b1 c1", "demote a1" },
    { "does not demote a voter while another is not stable", "a1* a2 b1 c1~", "" },
    { "does not demote a voter if that would not balance the zones", "a1* a2 b1", "" },
    { "does not demote below voters_min", "a1* a2 b1 c1", "", { voters_min = 4 } },
    { "takes no action with five voters in three zones", "a1* a2 b1 b2 c1", "" },
    { "does not demote voters that have no zone", "01* 02 03 04 a1", "" },
  }
  for _, row in ipairs(rows) do
    it(row[1], function() assert.are.equal(row[3], (decided(vm, view_of(row[2], row[4])))) end)
  end

  it(
    "does not promote a learner that lags by more than lag_max or is not promotable",
    function()
      local view = view_of "01* 02 03 04?"
      view.members[4].lag = 1001
      assert.are.equal("", (decided(vm, view)))
      view.members[4].lag = 1000
      assert.are.equal("promote 04", (decided(vm, view)))
      view.members[4].promotable = false
      assert.are.equal("", (decided(vm, view)))
    end
  )

  it("admits any node that asks, as a learner", function()
    local view = view_of "01* 02 03"
    view.candidate = server("04", "learner")
    assert.are.equal("admit learner", (decided(vm, view)))
  end)

  it("makes the same decision for equal views", function()
    local view = view_of "a1* b1 c1 a2? b2? c2? b3?"
    local first = decided(vm, view)
    for _ = 1, 20 do
      assert.are.equal(first, (decided(vm_of(), view)))
    end
  end)
end)

describe("an app's policy", function()
  it("is called for each server, with the server's details and the view", function()
    local lines = {}
    local vm = vm_of(
      [[
      local policy = {}
      function policy.promote(server, view)
        log("promote", server.id, server.zone, server.labels.rack, #view.voters, #view.learners, view.voters[1].id)
        return server.lag < 1000 and server.stable_ms > 10000
      end
      function policy.evict(server, view)
        log("evict", server.id)
        return server.silent_ms > 300000 and #view.voters > 3
      end
      function policy.prefer_leader(view) return view.voters[2].id end
      return policy]],
      function(text) lines[#lines + 1] = text end
    )
    local view = view_of "a1* b1 c1 d1 a2? b2!?"
    view.members[5].labels.rack = "7"
    view.members[4].silent_ms = 301000
    assert.are.equal("promote a2, evict d1, evict b2, leader b1", (decided(vm, view)))
    assert.are.same({
      "promote a2 a 7 4 2 a1",
      "promote b2 b nil 4 2 a1",
      "evict b1",
      "evict c1",
      "evict d1",
      "evict a2",
      "evict b2",
    }, lines)
  end)

  it("uses the default for functions that it lacks, and can call the default", function()
    local vm = vm_of [[
      local default = require "moonclave.policy"
      return { evict = function(server, view) return server.id ~= "03" and default.evict(server, view) end }]]
    assert.are.equal("promote 05", (decided(vm, view_of "01* 02 03! 04 05?")))
    assert.are.equal("evict 02", (decided(vm, view_of "01* 02! 03 04")))
  end)

  it("takes no vote for a learner that the host would not promote", function()
    local vm = vm_of "return { promote = function() return true end }"
    assert.not_matches("demote", (decided(vm, view_of "01* 02 03! 04?!")))
  end)

  it("exchanges a dead voter's vote only if its own `promote` agrees", function()
    local view = view_of "01* 02 03! 04?"
    local function with(source) return (decided(vm_of("return {" .. source .. "}"), view)) end
    assert.equal("", with "promote = function() return false end")
    assert.equal("promote 04, demote 03", with "promote = function() return true end")
    assert.equal("promote 04", with "demote = function() return false end")
  end)

  it("gets a length for a table with holes that depends only on its contents", function()
    local vm = vm_of [[
      local t, u = { 1, nil, 3 }, { 1 }
      u[3] = 3
      assert(#t == 3 and #u == 3 and rawlen(u) == 3 and select("#", table.unpack(u)) == 3)
      return {}]]
    assert.equal("", decided(vm, view_of "01* 02 03"))
  end)

  it("cannot make a table weak", function()
    local vm = vm_of [[
      local m = {}
      setmetatable({}, m)
      return { evict = function() m.__mode = "v" assert(m.__mode == nil) end }]]
    assert.equal("", decided(vm, view_of "01* 02 03!"))
  end)

  it("may be spread over modules of the app", function()
    local vm = policyvm.new()
    assert(vm:load(bundle {
      ["policy.lua"] = [[return { promote = require "rules.promotion" }]],
      ["rules/promotion.lua"] = "return function() return true end",
    }))
    assert.are.equal("promote 04", (decided(vm, view_of "01* 02 03 04?~")))
  end)

  it("admits a node as a voter or learner, or rejects it with a reason", function()
    local vm = vm_of [[
      return { admit = function(server, view)
        if server.address:match "^10%." then return "voter" end
        if not server.zone then return nil, server.id .. " has no zone, and " .. view.leader .. " leads" end
        return "learner"
      end }]]
    local view = view_of "01* 02 03"
    view.candidate = server("04", "learner", { address = "10.0.0.4:5001" })
    assert.are.equal("admit voter", (decided(vm, view)))
    view.candidate = server("04", "learner", { labels = { zone = "a" } })
    assert.are.equal("admit learner", (decided(vm, view)))
    view.candidate = server("04", "learner")
    assert.are.equal("reject 04 has no zone, and 01 leads", (decided(vm, view)))
  end)

  it("is replaced at a deploy, by the default if the new app has no policy", function()
    local vm = vm_of "return { promote = function() return false end }"
    local view = view_of "01* 02 03 04?"
    assert.are.equal("", (decided(vm, view)))
    assert(vm:load(bundle { ["policy.lua"] = "return { evict = function() return true end }" }))
    assert.are.equal("promote 04, evict 02, evict 03, evict 04", (decided(vm, view)))
    assert(vm:load(bundle {}))
    assert.are.equal("promote 04", (decided(vm, view)))
  end)
end)

describe("checking policy.lua", function()
  -- Each row has the mistake, the text of policy.lua, and the expected error.
  local rows = {
    {
      "a syntax error",
      "local policy = {}\nlocal x = = 1\nreturn policy",
      "policy.lua:2: unexpected symbol near '='",
    },
    {
      "an error while it loads",
      "local p = {}\np.x.y = 1\nreturn p",
      "policy.lua:2: attempt to index a nil value",
    },
    {
      "a file that returns a number",
      "return 5",
      "policy.lua must return a table with admit, promote, demote",
    },
    { "a file that returns nothing", "local x = 1", "policy.lua must return a table" },
    {
      "a misspelled function",
      "local p = {}\n\nfunction p.promot() return true end\nreturn p",
      "policy.lua:3: a policy has no `promot`: it has admit, promote, demote, evict, "
        .. "replace and prefer_leader",
    },
    {
      "an unknown field",
      "return {\n  admit = function() return 'voter' end,\n  voters = 3,\n}",
      "policy.lua:3: a policy has no `voters`",
    },
    { "a list", "return { 1 }", "policy.lua:1: a policy has no `1`" },
    {
      "a field that is not a function",
      "return {\n  evict = true }",
      "policy.lua:2: `evict` must be a function, it is a boolean",
    },
    {
      "a require of a missing module",
      "local x = require 'helpers'",
      "policy.lua:1: the app has no module 'helpers'",
    },
    {
      "an endless loop",
      "while true do end",
      "policy.lua:1: more than 500000 steps: is there an endless loop?",
    },
    {
      "a file that allocates too much memory",
      "local t = {} for i = 1, 1000 do t[i] = ('x'):rep(500000) end",
      "policy.lua:1: more than 500000 steps",
    },
    { "compiled code", string.dump(load "return {}"), "policy.lua is compiled code" },
  }
  for _, row in ipairs(rows) do
    it("rejects " .. row[1], function()
      local bytes = bundle { ["policy.lua"] = row[2] }
      local ok, code, text = policyvm.check(bytes)
      assert.are.same({ nil, "script_error" }, { ok, code })
      assert.is_truthy(text:find(row[3], 1, true), text)
      local vm = policyvm.new()
      assert.are.same({ nil, code, text }, { vm:load(bytes) })
      -- A policy that failed to load makes no decisions.
      assert.are.same({ nil, code, text }, { decided(vm, view_of "01* 02 03") })
      assert(vm:load(bundle {}))
      assert.are.equal("", (decided(vm, view_of "01* 02 03")))
    end)
  end

  it("accepts an empty policy, and an app without a policy", function()
    assert(policyvm.check(bundle {}))
    assert(policyvm.check(bundle { ["policy.lua"] = "return {}" }))
  end)
end)

describe("a policy", function()
  local view = view_of "01* 02 03 04?"
  local rows = {
    {
      "raises an error",
      "promote = function(s)\n return s.labels.x.y end",
      "policy.lua:2: attempt to index a nil value (field 'x')",
    },
    {
      "misspells a field of a member",
      "evict = function(member)\n return not member.helthy end",
      "policy.lua:2: a member has no field `helthy`",
    },
    {
      "misspells a field of the view",
      "prefer_leader = function(view) return view.leder end",
      "policy.lua:1: the view has no field `leder`",
    },
    {
      "misspells a setting",
      "evict = function(_, view) return view.settings.dead end",
      "policy.lua:1: view.settings has no field `dead`",
    },
    {
      "raises a table",
      "promote = function() error {} end",
      "it raised an error that is not a string",
    },
    {
      "loops for ever",
      "promote = function() while true do end end",
      "policy.lua:1: more than 500000 steps",
    },
    {
      "loops for ever behind pcall",
      "promote = function() while true do pcall(function() while true do end end) end end",
      "more than 500000 steps",
    },
    {
      "loops for ever in a pattern",
      "promote = function() return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40) .. 'b') end",
      "more than 500000 steps",
    },
    {
      "calls table.move with an endless range",
      "promote = function() table.move({}, 1, math.maxinteger - 1, 2) end",
      "more than 500000 steps",
    },
    {
      "calls table.remove on a table with a huge __len",
      "promote = function() table.remove(setmetatable({}, { __len = function() return 1 "
        .. "<< 60 end }), 1) end",
      "more than 500000 steps",
    },
    {
      "calls utf8.len on a long string in a loop",
      "promote = function() local s = ('x'):rep(3000000) for _ = 1, 1e5 do utf8.len(s) end end",
      "more than 500000 steps",
    },
    {
      "calls string.byte on a long string in a loop",
      "promote = function() local s = ('x'):rep(90000) for _ = 1, 1e5 do select('#', "
        .. "s:byte(1, -1)) end end",
      "more than 500000 steps",
    },
    {
      "sets a __gc that loops for ever",
      "promote = function() setmetatable({}, { __gc = function() while true do end end }) end",
      "__gc",
    },
    {
      "returns a number from promote",
      "promote = function() return 1 end",
      "policy.lua:1: promote must return true or false; it returned a number",
    },
    {
      "returns an id from evict",
      "evict = function() return '04' end",
      'evict must return true or false; it returned "04"',
    },
    {
      "returns a table from prefer_leader",
      "prefer_leader = function() return {} end",
      "prefer_leader must return a member's id or nil",
    },
    {
      "opens a file",
      "promote = function() return io.open 'x' end",
      "attempt to index a nil value (global 'io')",
    },
    { "reads the clock", "promote = function() return os.time() > 0 end", "global 'os'" },
    {
      "calls math.random",
      "promote = function() return math.random() > 0.5 end",
      "field 'random'",
    },
  }
  for _, row in ipairs(rows) do
    it("returns an error if it " .. row[1], function()
      local vm = vm_of("return { " .. row[2] .. " }")
      local actions, code, text = decided(vm, view)
      assert.are.same({ nil, "script_error" }, { actions, code })
      assert.is_truthy(text:find(row[3], 1, true), text)
    end)
  end

  it("returns an error if admit returns an invalid value", function()
    local asking = view_of "01* 02 03"
    asking.candidate = server("04", "learner")
    for source, text in pairs {
      ["return 'leader'"] = 'admit must return "learner", "voter", or nil and a reason; '
        .. 'it returned "leader"',
      ["return true"] = "it returned a boolean",
      ["return nil"] = "it returned nil",
      ["return false, 5"] = "it returned a number",
    } do
      local actions, code, why =
        decided(vm_of("return { admit = function() " .. source .. " end }"), asking)
      assert.are.same({ nil, "script_error" }, { actions, code })
      assert.is_truthy(why:find(text, 1, true), why)
    end
  end)

  it("gets its full step limit again after a call has exceeded it", function()
    local vm = vm_of [[
      local calls = 0
      return { promote = function()
        calls = calls + 1
        for _ = 1, calls == 1 and 1e9 or 300000 do end
        return calls > 1
      end }]]
    assert.is_nil(decided(vm, view))
    assert.are.equal("promote 04", (decided(vm, view)))
  end)

  it("returns an error for a malformed view", function()
    local vm = vm_of()
    for _, bytes in ipairs { "", "\xC1", base.pack(1), base.pack {}, base.pack { members = 5 } } do
      local actions, code = vm:decide(bytes)
      assert.are.same({ nil, "script_error" }, { actions, code })
    end
  end)
end)
