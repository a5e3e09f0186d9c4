-- The policy VM. A policy takes a view of the cluster and returns a plan. An invalid policy is
-- rejected with its file and line.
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
    fitness = "fit",
    healthy = true,
    labels = {},
    lag = 0,
    leader = false,
    drained = false,
    load = 0,
    silent_ms = 0,
    unhealthy_ms = 0,
    stable_ms = 1000000,
  }, more)
  s.labels = base.object(s.labels)
  return s
end

-- Builds a view from a text such as "a1 b1 c1* a2?". The first character of an id is the server's
-- zone (0: none). The marks are: ? learner, * leader, ! dead, ~ not stable.
local function view_of(text)
  local servers, voters, heard, leader = {}, 0, 0, ""
  for id, marks in text:gmatch "(%w+)(%S*)" do
    local dead, shaky = marks:find("!", 1, true), marks:find("~", 1, true)
    local one = server(id, marks:find("?", 1, true) and "learner" or "voter", {
      labels = id:match "^0" and {} or { zone = id:sub(1, 1) },
      leader = marks:find("*", 1, true) ~= nil,
      healthy = not dead,
      silent_ms = dead and 100000000 or 0,
      stable_ms = (dead or shaky) and 0 or 1000000,
    })
    if one.role == "voter" then
      voters, heard = voters + 1, heard + (dead and 0 or 1)
    end
    if one.leader then leader = id end
    servers[#servers + 1] = one
  end
  return {
    leader = leader,
    quorum = voters // 2 + 1,
    members = servers,
    settings = { dead_ms = 86400000, stable_ms = 10000, voters_min = 3 },
    term = 3,
    time = 1700000000500,
    tolerance = heard - voters // 2 - 1,
  }
end

-- Returns the policy's answer. Of a plan, it returns the voters as a text, and then the plan.
local function decided(vm, view)
  local bytes, code, text = vm:decide(base.pack(view))
  if not bytes then return nil, code, text end
  local answer = base.unpack(bytes)
  if type(answer) ~= "table" then return answer end
  return table.concat(answer.voters, " "), answer
end

describe("an app's policy", function()
  it("is called with the view, and its plan is passed on", function()
    local lines = {}
    local vm = vm_of(
      [[
      return { plan = function(view)
        local spare = view.learners[1]
        log(spare.id, spare.zone, spare.labels.rack, spare.pin, spare.rtt_ms, #view.voters)
        return { voters = { "b1", "a1" }, leader = "b1", remove = { "b2" }, reasons = { b2 = "dead" } }
      end }]],
      function(text) lines[#lines + 1] = text end
    )
    local view = view_of "a1* b1 c1 a2? b2!?"
    view.members[4].labels.rack = "7"
    assert.are.same(
      { voters = { "b1", "a1" }, leader = "b1", remove = { "b2" }, reasons = { b2 = "dead" } },
      select(2, decided(vm, view))
    )
    assert.are.same({ "a2 a 7 nil nil 3" }, lines)
  end)

  it("may leave the optional fields of its plan empty", function()
    local vm = vm_of [[
      return { plan = function() return { voters = { "01" }, leader = false, remove = {}, reasons = {} } end }]]
    assert.are.same({ voters = { "01" } }, select(2, decided(vm, view_of "01* 02 03")))
  end)

  it("uses the default for functions that it lacks, and can call the default", function()
    local vm = vm_of [[
      local default = require "moonclave.policy" {}
      return { plan = function(view)
        local plan = default.plan(view)
        plan.leader = plan.voters[#plan.voters]
        return plan
      end }]]
    local view = view_of "01* 02 03 04?"
    assert.are.equal("04", select(2, decided(vm, view)).leader)
    view.candidate = server("05", "learner")
    assert.is_true(decided(vm, view))
  end)

  it("gets a length for a table with holes that depends only on its contents", function()
    local vm = vm_of [[
      local t, u = { 1, nil, 3 }, { 1 }
      u[3] = 3
      assert(#t == 3 and #u == 3 and rawlen(u) == 3 and select("#", table.unpack(u)) == 3)
      return {}]]
    assert.equal("01 02 03", (decided(vm, view_of "01* 02 03")))
  end)

  it("cannot make a table weak", function()
    local vm = vm_of [[
      local m = {}
      setmetatable({}, m)
      return { plan = function() m.__mode = "v" assert(m.__mode == nil) return { voters = { "01" } } end }]]
    assert.equal("01", (decided(vm, view_of "01* 02 03!")))
  end)

  it("may be spread over modules of the app", function()
    local vm = policyvm.new()
    assert(vm:load(bundle {
      ["policy.lua"] = [[return { plan = require "rules.voters" }]],
      ["rules/voters.lua"] = "return function() return { voters = { '04' } } end",
    }))
    assert.are.equal("04", (decided(vm, view_of "01* 02 03 04?~")))
  end)

  it("admits a node, or rejects it with a reason", function()
    local vm = vm_of [[
      return { admit = function(server, view)
        if not server.zone then return nil, server.id .. " has no zone, and " .. view.leader .. " leads" end
        return true
      end }]]
    local view = view_of "01* 02 03"
    view.candidate = server("04", "learner", { labels = { zone = "a" } })
    assert.is_true(decided(vm, view))
    view.candidate = server("04", "learner")
    assert.are.equal("04 has no zone, and 01 leads", (decided(vm, view)))
  end)

  it("is replaced at a deploy, by the default if the new app has no policy", function()
    local source = "return { plan = function() return { voters = { %q } } end }"
    local vm, view = vm_of(source:format "01"), view_of "01* 02 03 04?"
    assert.are.equal("01", (decided(vm, view)))
    assert(vm:load(bundle { ["policy.lua"] = source:format "02" }))
    assert.are.equal("02", (decided(vm, view)))
    assert(vm:load(bundle {}))
    assert.are.equal("01 02 03 04", (decided(vm, view)))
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
      "policy.lua must return a table with admit and plan",
    },
    {
      "a module that is not called",
      'return require "moonclave.policy"',
      "policy.lua returned a function: call it",
    },
    { "a file that returns nothing", "local x = 1", "policy.lua must return a table" },
    {
      "an unknown function",
      "local p = {}\n\nfunction p.promote() return true end\nreturn p",
      "policy.lua:3: a policy has no `promote`: it has admit and plan",
    },
    {
      "an unknown field",
      "return {\n  admit = function() return true end,\n  voters = 3,\n}",
      "policy.lua:3: a policy has no `voters`",
    },
    { "a list", "return { 1 }", "policy.lua:1: a policy has no `1`" },
    {
      "a field that is not a function",
      "return {\n  plan = true }",
      "policy.lua:2: `plan` must be a function, it is a boolean",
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
      assert.are.equal("01 02 03", (decided(vm, view_of "01* 02 03")))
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
      "plan = function(view)\n return view.members[1].labels.x.y end",
      "policy.lua:2: attempt to index a nil value (field 'x')",
    },
    {
      "misspells a field of a member",
      "plan = function(view)\n return view.members[1].helthy end",
      "policy.lua:2: a member has no field `helthy`",
    },
    {
      "misspells a field of the view",
      "plan = function(view) return view.leder end",
      "policy.lua:1: the view has no field `leder`",
    },
    {
      "misspells a setting",
      "plan = function(view) return view.settings.dead end",
      "policy.lua:1: view.settings has no field `dead`",
    },
    {
      "raises a table",
      "plan = function() error {} end",
      "it raised an error that is not a string",
    },
    {
      "loops for ever",
      "plan = function() while true do end end",
      "policy.lua:1: more than 500000 steps",
    },
    {
      "loops for ever behind pcall",
      "plan = function() while true do pcall(function() while true do end end) end end",
      "more than 500000 steps",
    },
    {
      "loops for ever in a pattern",
      "plan = function() return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40) .. 'b') end",
      "more than 500000 steps",
    },
    {
      "calls table.move with an endless range",
      "plan = function() table.move({}, 1, math.maxinteger - 1, 2) end",
      "more than 500000 steps",
    },
    {
      "calls table.remove on a table with a huge __len",
      "plan = function() table.remove(setmetatable({}, { __len = function() return 1 "
        .. "<< 60 end }), 1) end",
      "more than 500000 steps",
    },
    {
      "calls utf8.len on a long string in a loop",
      "plan = function() local s = ('x'):rep(3000000) for _ = 1, 1e5 do utf8.len(s) end end",
      "more than 500000 steps",
    },
    {
      "calls string.byte on a long string in a loop",
      "plan = function() local s = ('x'):rep(90000) for _ = 1, 1e5 do select('#', "
        .. "s:byte(1, -1)) end end",
      "more than 500000 steps",
    },
    {
      "sets a __gc that loops for ever",
      "plan = function() setmetatable({}, { __gc = function() while true do end end }) end",
      "__gc",
    },
    {
      "opens a file",
      "plan = function() return io.open 'x' end",
      "attempt to index a nil value (global 'io')",
    },
    { "reads the clock", "plan = function() return os.time() > 0 end", "global 'os'" },
    {
      "calls math.random",
      "plan = function() return math.random() > 0.5 end",
      "field 'random'",
    },
  }
  for _, row in ipairs(rows) do
    it("returns an error if it " .. row[1], function()
      local vm = vm_of("return { " .. row[2] .. " }")
      local answer, code, text = decided(vm, view)
      assert.are.same({ nil, "script_error" }, { answer, code })
      assert.is_truthy(text:find(row[3], 1, true), text)
    end)
  end

  for plan, text in pairs {
    ["nil"] = "plan must return a table with `voters`; it returned nil",
    ["{ '01' }"] = "a plan has no `1`: it has voters, leader, remove, replicas and reasons",
    ["{}"] = "the plan's `voters` must be a list of ids; it is nil",
    ["{ voters = {} }"] = "the plan's `voters` is empty",
    ["{ voters = { ['01'] = true } }"] = "the plan's `voters` must be a list of ids, not a map",
    ["{ voters = view.voters }"] = "the plan's `voters` must name members by their ids; it has a table",
    ["{ voters = { '09' } }"] = 'the plan\'s `voters` names "09", which is not a member',
    ["{ voters = { '01' }, remove = { '01' } }"] = "the plan's `remove` names 01, which is in `voters` already",
    ["{ voters = { '01' }, replicas = { '01' } }"] = "the plan's `replicas` names 01, which is in `voters` already",
    ["{ voters = { '01' }, leader = '02' }"] = "the plan's `leader` is 02, which is not one of its `voters`",
    ["{ voters = { '01' }, reasons = 'x' }"] = 'the plan\'s `reasons` must map ids to texts; it is "x"',
    ["{ voters = { '01' }, reasons = { ['01'] = 5 } }"] = "the plan's reason for 01 must be a string; it is a number",
  } do
    it("returns an error if its plan is " .. plan, function()
      local vm = vm_of("return { plan = function(view) return " .. plan .. " end }")
      assert.are.same({ nil, "script_error", "policy.lua:1: " .. text }, { decided(vm, view) })
    end)
  end

  it("returns an error if admit returns an invalid value", function()
    local asking = view_of "01* 02 03"
    asking.candidate = server("04", "learner")
    for source, text in pairs {
      ["return 'voter'"] = 'admit must return true, or nil and a reason; it returned "voter"',
      ["return nil"] = "it returned nil and nil",
      ["return false, 5"] = "it returned false and a number",
    } do
      local answer, code, why =
        decided(vm_of("return { admit = function() " .. source .. " end }"), asking)
      assert.are.same({ nil, "script_error" }, { answer, code })
      assert.is_truthy(why:find(text, 1, true), why)
    end
  end)

  it("gets its full step limit again after a call has exceeded it", function()
    local vm = vm_of [[
      local calls = 0
      return { plan = function()
        calls = calls + 1
        for _ = 1, calls == 1 and 1e9 or 300000 do end
        return { voters = { "04" } }
      end }]]
    assert.is_nil(decided(vm, view))
    assert.are.equal("04", (decided(vm, view)))
  end)

  it("returns an error for a malformed view", function()
    local vm = vm_of()
    for _, bytes in ipairs { "", "\xC1", base.pack(1), base.pack {}, base.pack { members = 5 } } do
      local answer, code = vm:decide(bytes)
      assert.are.same({ nil, "script_error" }, { answer, code })
    end
  end)
end)
