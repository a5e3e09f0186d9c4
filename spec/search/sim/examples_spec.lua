-- Each example's sim.lua accepts the app, and catches copies with one mistake.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- Each row has the app, the mistake, the right text, the wrong text, what the simulator says, and
-- the file (default: fsm.lua, or else the module that the example uses).
local MODULES = {
  locks = "leasing",
  queue = "queue/init",
  quota = "limiter/init",
  scheduler = "scheduler/init",
}
local MISTAKES = {
  {
    "locks",
    "never expires",
    'expire(lease, "fresh", ends)\n  lease.timer = ctx.at(ends, "end_lease", lease_key)',
    "",
    "model",
  },
  { "locks", "expires early", "ctx.at(ends,", "ctx.after(1,", "model" },
  { "locks", "repeats tokens", "= ctx.new_id(),", "= 1,", "model" },
  {
    "bank",
    "ignores a failed credit",
    "book(state, command.to,",
    "pcall(book, state, command.to,",
    "conserved",
  },
  {
    "chat",
    "lets everybody into a room",
    "room.members[me(state, ctx)] and ",
    "state.people[me(state, ctx)] and ",
    "model",
  },
  { "chat", "keeps empty rooms", "state.rooms[room.id] = nil", "", "listed" },
  {
    "chat",
    "shows messages to everybody",
    "my_room(state, a.room, ctx) ~= nil",
    "true",
    "model",
  },
  {
    "chat",
    "shows messages to former members",
    "check = function(state, a, ctx)",
    [[check = function(state, a, ctx)
      for row in ctx.sql.range("messages", { room = a.room }) do
        if row.author == me(state, ctx) then return true end
      end]],
    "model",
  },
  {
    "leaderboard",
    "leaves old index entries",
    "state.order[index_key(state, command.player)] = nil",
    "",
    "indexed",
  },
  {
    "queue",
    "leaves a retried job dead",
    "state.dead[id] = nil\n    calls.add",
    "calls.add",
    "accounted",
    first = 2, -- In seed 1, one_place catches the mistake first.
  },
  {
    "queue",
    "forgets a dead letter",
    "state.dead[job.id] = job",
    "",
    "accounted",
  },
  {
    "consul",
    "steals locks",
    "if entry and entry.session then",
    "if false then",
    "one_holder",
  },
  { "consul", "never releases", "pairs(state.locks[id])", "pairs {}", "live_holder" },
  { "consul", "ignores cas", "op.index ~= (entry and entry.modified or 0)", "false", "model" },
  { "quota", "allows one more", "used >= limit", "used > limit", "limited" },
  {
    "scheduler",
    "sets no timer for a new schedule",
    "  set_timer(name, schedule, ctx)\n  if old.time",
    "  if old.time",
    "alive",
  },
}

-- Without `--all`, only these apps are simulated.
local QUICK = { bank = true, locks = true }
local SLOW = { billing = true, warehouse = true }

describe("under the simulator's faults", function()
  for _, app in ipairs {
    "locks",
    "bank",
    "billing",
    "chat",
    "leaderboard",
    "queue",
    "quota",
    "scheduler",
    "warehouse",
    "consul",
  } do
    it(app .. " passes `sim` and `check`" .. (QUICK[app] and "" or " #extra"), function()
      sim.check("examples/" .. app, { seeds = SLOW[app] and depth(1, 1) or depth(1, 5) })
      local entries = "--entries=" .. depth(300, 500)
      local code, findings = shell.moonclave { "check", "examples/" .. app, entries }
      assert.equal(0, code, findings)
    end)
  end

  for _, row in ipairs(MISTAKES) do
    local app, mistake, right, wrong, expected, file = table.unpack(row)
    it(("a copy of %s that %s is caught #deep #plain"):format(app, mistake), function()
      local temporary <close> = shell.folder()
      local folder = temporary.path
      local path = folder .. "/" .. (file or "fsm.lua")
      shell.must("cp -r examples/%s/. %s", app, shell.quote(folder))
      if MODULES[app] then
        path = ("%s/moonclave/%s.lua"):format(folder, MODULES[app])
        shell.must("cp -r lua/moonclave/modules %s/moonclave", shell.quote(folder))
      end
      local text, found = shell.read(path):gsub(right:gsub("%p", "%%%0"), wrong)
      assert.equal(1, found)
      shell.write(path, text)
      -- The chat's mistakes need no fault, and its model takes seconds to rule out all orders of
      -- unknown outcomes.
      local options = {
        first = row.first,
        seeds = 100,
        shrink_seconds = 0,
        faults = app == "chat" and "none" or nil,
      }
      assert.error_matches(
        function() sim.check(folder, options) end,
        expected .. " does not hold"
      )
    end)
  end
end)
