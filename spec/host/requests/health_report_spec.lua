-- The health of a cluster, evaluated from its servers and problems.
local base = require "native.base"
local evaluate = require "native.health_report"

local NOTE = { code = "joint", id = "", text = "changing", disables = false, note = true }
local SLOW = { code = "slow", id = "n1", text = "is slow", disables = false, note = false }
local SILENT = { code = "silent", id = "n2", text = "is silent", disables = true, note = false }
local LAG = { code = "lag", id = "n3", text = "lags", disables = true, note = false }

-- The report of the leader n1. A letter for each server: a good voter, a bad voter, a learner.
local function report(letters, changes)
  local input = { id = "n1", leader = "n1", leads = true, servers = {} }
  for i, letter in letters:gmatch "()(.)" do
    input.servers[i] =
      { id = "n" .. i, address = "a:" .. i, votes = letter ~= "l", good = letter ~= "b" }
  end
  for k, v in pairs(changes or {}) do
    input[k] = v
  end
  return input
end

local function judge(input, ...) return (base.unpack(evaluate(base.pack(input), ...))) end

local function disputed(id) return { code = "disputed", id = id, text = "differs" } end
local function halted(id)
  return { code = "apply_stopped", id = id, text = "has halted", disables = true }
end

describe("a health report", function()
  for text, case in pairs {
    ["healthy: 3 of 3 voters, survives the loss of 1"] = { report "gggl" },
    ["healthy: 3 of 3 voters, survives the loss of 1: changing"] = { report "ggg", NOTE },
    ["healthy: as far as n1 can tell; n2 leads and knows more"] = {
      report("gbb", { leader = "n2", leads = false }),
    },
    ["degraded: 4 of 5 voters, survives the loss of 1"] = { report "ggggb" },
    ["degraded: 3 of 3 voters, survives the loss of 1: n1 is slow (and 1 more)"] = {
      report "ggg",
      SLOW,
      NOTE,
    },
    ["degraded: 1 of 3 voters, no further failure can be survived: n3 lags"] = {
      report "gbg",
      LAG,
    },
    ["degraded: 2 of 2 voters, no failure can be survived: that takes at least three voters"] = {
      report "gg",
    },
    ["unavailable: the nodes disagree: n1 differs"] = { report "ggg", disputed "n1" },
    ["degraded: 3 of 3 voters, survives the loss of 1: n2 differs"] = {
      report "ggg",
      disputed "n2",
    },
    ["unavailable: the leader cannot serve commands: n1 is slow"] = { report "b", SLOW },
    ["unavailable: the leader cannot serve commands: n1 has halted"] = {
      report "ggg",
      halted "n1",
    },
    ["degraded: 2 of 3 voters, no further failure can be survived: n2 has halted"] = {
      report "ggg",
      halted "n2",
    },
    ["unavailable: no leader for 1.5 s"] = { { id = "n1", leaderless_ms = 1500 } },
    ["unavailable: no leader: n3 lags"] = { { id = "n1" }, LAG },
  } do
    it("says " .. text, function() assert.equal(text, judge(table.unpack(case)).text) end)
  end

  it("names the first of the most important problems", function()
    for why, problems in pairs {
      [""] = {},
      slow = { NOTE, SLOW, { code = "later" } },
      silent = { SLOW, SILENT, NOTE, SLOW },
      lag = { SILENT, LAG },
    } do
      assert.equal(why, judge(report "ggg", table.unpack(problems)).why)
    end
  end)

  it("reads what it has written", function()
    local input = report(
      "gbl",
      { problems = { NOTE, LAG }, wall_ms = 7, lua = ("5"):rep(15), leader_address = "a:1" }
    )
    local read = judge(judge(input))
    for k, v in pairs(input) do
      assert.same(v, read[k])
    end
  end)

  it(
    "keeps 128 servers and 64 problems; a further problem still disables its server",
    function()
      local input = report(("g"):rep(129), { problems = {} })
      for i = 1, 65 do
        input.problems[i] = NOTE
      end
      local read = judge(input, LAG)
      assert.same({ 128, false, 64 }, { #read.servers, read.servers[3].good, #read.problems })
    end
  )

  it("ignores fields that are too long or of another type, and needs an id", function()
    assert.same(
      judge { id = "n1" },
      judge { id = "n1", lua = ("5"):rep(16), leader = 1, leads = "yes", servers = 3 }
    )
    assert.equal(0, judge { id = "n1", servers = { { good = true } } }.voters)
    assert.is_nil((evaluate(base.pack { leader = "n1" })))
  end)
end)
