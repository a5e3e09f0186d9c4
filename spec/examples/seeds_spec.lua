-- Each example's sim.lua accepts the app, and catches copies with one mistake.
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- Each row has the app, the mistake, the right text, the wrong text, what the simulator says, and the file (default:
-- fsm.lua).
local MISTAKES = {
  { "locks", "never expires", "expire(state.leases, name, lease.ends)", "", "model" },
  { "locks", "expires early", "name, lease.ends)", "name, ctx.time + 1)", "model" },
  { "locks", "repeats tokens", "token = ctx.index", "token = 1", "model" },
  { "bank", "ignores a failed credit", "book(state, command.to,", "pcall(book, state, command.to,", "conserved" },
  { "leaderboard", "leaves old index entries", "state.order[index_key(state, command.player)] = nil", "", "indexed" },
  { "queue", "leaves a taken job ready", "state.ready[id] = nil", "", "one_place" },
  { "queue", "accepts a late ack", ' or job.status ~= "taken"', "", "one_place" },
  { "scheduler", "calls a removed schedule", "  state.due[key(schedule.time, command.name)] = nil", "", "alive" },
  { "redis", "hides writes from WATCH", "watched[key(database, name)] = nil", "", "model", "keyspace.lua" },
  { "redis", "leaves old scores", "order[key(old, member)], updated = nil,", "updated =", "scores_ordered",
    "commands/sorted_sets.lua" },
}

describe("under the simulator's faults", function()
  for _, app in ipairs { "locks", "bank", "leaderboard", "queue", "scheduler", "redis" } do
    it(app .. " is sound", function()
      sim.check("examples/" .. app, { seeds = app == "redis" and 2 or 5 })
      local code, findings = shell.moonclave { "check", "examples/" .. app, "--entries=500" }
      assert.equal(0, code, findings)
    end)
  end

  for _, row in ipairs(MISTAKES) do
    local app, mistake, right, wrong, expected, file = table.unpack(row)
    it(("a copy of %s that %s is caught"):format(app, mistake), function()
      local temporary <close> = shell.folder()
      local folder = temporary.path
      local path = folder .. "/" .. (file or "fsm.lua")
      shell.must("cp -r examples/%s/. %s", app, shell.quote(folder))
      local text, found = shell.read(path):gsub(right:gsub("%p", "%%%0"), wrong)
      assert.equal(1, found)
      shell.write(path, text)
      assert.error_matches(function() sim.check(folder, { seeds = 100, shrink_seconds = 0 }) end,
        expected .. " does not hold")
    end)
  end
end)
