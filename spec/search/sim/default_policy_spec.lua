-- The default membership policy in simulated clusters with the real host, judged by an oracle that
-- tries all sets of voters. The events are those of `moonclave sim`. This command runs 2,000 seeds:
--
--   MOONCLAVE_DEPTH=20 ./scripts/test spec/search/sim/default_policy_spec.lua
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local MINUTE_US, HALF_DAY_US = 60 * 1000000, 12 * 3600 * 1000000

-- The oracle is the only invariant, so it is asked a minute after an event, and days later.
local SCENARIO = [[
local oracle = require "support.units.policy_oracle"
local function labels_of(zone) return { zone = zone ~= "-" and zone or nil } end
local founders, zones = {}, { (%q):byte(1, -1) }
for zone in (%q):gmatch "." do table.insert(founders, labels_of(zone)) end
return { membership = {
  labels = founders,
  join = function(random)
    local labels = labels_of(string.char(random:choice(zones)))
    labels.role = random:boolean(0.2) and random:choice { "replica", "tiebreaker" } or nil
    return labels
  end,
  invariants = { oracle = function(view)
    local ids = {}
    for i, voter in ipairs(view.voters) do ids[i] = voter.id end
    return oracle.judge(view, ids, %s)
  end },
} }]]

local function app_with(policy, founders, joiners, options)
  local folder = shell.folder()
  shell.write(folder.path .. "/fsm.lua", "return { commands = { ping = function() end } }")
  shell.write(folder.path .. "/policy.lua", policy)
  local scenario = SCENARIO:format(joiners, founders, options)
  shell.write(folder.path .. "/sim.lua", scenario)
  return folder
end

-- The zones of the first members, and those of later ones. "-" stands for no zone.
local LAYOUTS = {
  { "abc", "abc" },
  { "aabbc", "abc" },
  { "abc", "aabcd-" },
  { "aab", "abc" },
  { "ab--", "abc-" },
  { "aaab", "ab" },
  { "---", "-" },
}
local ROLES = 'replicas = "role=replica", tiebreakers = "role=tiebreaker"'
local OPTIONS = {
  "{}",
  "{ voters = 3 }",
  "{ voters = 3, replace_wiped = true, leader_zone = 'b', " .. ROLES .. " }",
  "{ voters = 5, replace_wiped = true }",
  "{ leader_zone = 'c', " .. ROLES .. " }",
}

-- Returns a change of the members that came more than a minute after the last event. A node that
-- went down before that event may count as dead from half a day later on, so later changes are
-- fine.
local function late_change(story)
  local event_us = 0
  for _, step in ipairs(story) do
    local waited_us = step.time_us - event_us
    if not (step.text:find "^%S+ becomes " or step.text:find "^%S+ is removed$") then
      event_us = step.time_us
    elseif waited_us > MINUTE_US and waited_us < HALF_DAY_US then
      return ("%s, %.0f s after the last event"):format(step.text, waited_us / 1e6)
    end
  end
end

describe("an oracle that tries all sets of voters", function()
  it(
    "agrees with the default policy a minute after an event, and nothing changes then",
    function()
      depth.each_seed(depth(7, 100), function(seed)
        local layout, options = LAYOUTS[seed % #LAYOUTS + 1], OPTIONS[seed % #OPTIONS + 1]
        local policy = 'return require "moonclave.policy" ' .. options
        local app <close> = app_with(policy, layout[1], layout[2], options)
        local events = "events=1-" .. 5 + seed % 6
        local result = sim.run { app = app.path, seed = seed, replay = events }
        if not result.ok then error(options .. "\n" .. sim.report(result), 0) end
        assert.is_nil(late_change(result.story))
      end)
    end
  )

  -- If a silent voter counts as working until it is dead, a new node in its zone gets no vote for
  -- a day, and the next failure stops the cluster.
  it(
    "rejects a policy that lets a silent voter keep its zone's vote until it is dead",
    function()
      local policy = [[
      local default = require "moonclave.policy" {}
      return { plan = function(view)
        for _, voter in ipairs(view.voters) do
          if voter.silent_ms < view.settings.dead_ms then
            voter.silent_ms, voter.unhealthy_ms = 0, 0
          end
        end
        return default.plan(view)
      end }]]
      local app <close> = app_with(policy, "abc", "c", "{}")
      local result
      for seed = 1, 50 do
        result = sim.run { app = app.path, seed = seed, replay = "events=1-4" }
        if not result.ok then break end
      end
      assert.equal("policy_invariant oracle", result.violation.invariant)
      local members = "%(zone=c%): voter, silent for %d%d s.*%(zone=c%): learner"
      assert.matches("would be better.*" .. members, result.violation.detail)
    end
  )
end)
