-- The kept backup of 1.0.0-rc1 is restored into a new cluster with `restore --app`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"
local nodes = require "support.compatibility.kept.nodes"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local RELEASE = releases.open(releases.FOLDER .. "/1.0.0-rc1")

-- Makes the scenario's app count how often each piece of work reports its end.
local COUNTING = [[
for name, name_of in pairs {
  finish = function(args) return args.name end,
  finish_if_large = function() return "Retried timer" end,
  finish_if_stocked = function(args) return args.name end,
  finish_or_refuse = function(args) return args.name end,
  flow_ended = function(run) return run.id end,
  lease_ended = function(lease) return (next(lease.values)) end,
} do
  local original = fsm.commands[name]
  fsm.commands[name] = function(state, args, ctx)
    local work = name_of(args)
    state.times = state.times or {}
    state.times[work] = (state.times[work] or 0) + 1
    return original(state, args, ctx)
  end
end
function fsm.queries.times(state) return state.times end
return fsm
]]

-- The names under which the backup's workflows, jobs, timers and leases report their end.
local OPEN_WORK = {
  "Agent",
  "Cancelled",
  "Cancelled compensated",
  "Faulty",
  "Fragile",
  "Late mail",
  "Late timer",
  "Orphan",
  "Parent",
  "Parent/1-0fc29072.1",
  "Parent/1-0fc29072.2",
  "Parent/1-0fc29072.3",
  "Postponed",
  "Refused",
  "Refused compensation",
  "Refused timer",
  "Report",
  "Retried timer",
  "Retrying",
  "Signalled",
  "Signalled/6-e9a4fd89",
  "Stocked",
  "Unlocked step",
  "Unlocked timer",
  "Waiting",
}

-- The scenario itself leaves two calls unanswered.
local LAST_STEPS = {
  { "answer", { result = 5 }, repeats = true },
  { "answer", { result = 5 }, repeats = true },
  { query = "finished", arguments = { name = "Retrying" }, gives = 5 },
  { query = "finished", arguments = { name = "Postponed" }, gives = 5 },
}

describe("the kept backup of 1.0.0-rc1", function()
  cluster.it(
    "needs --app for the worker halves, and its workflows, jobs and timers finish once each #deep",
    function()
      local kept <close> = releases.unpack(RELEASE)
      local scenario = kept.path .. "/scenario"
      local app = scenario .. "/app"
      local source = shell.read(app .. "/fsm.lua"):gsub("return fsm\n$", COUNTING)
      -- A kept workflow has failed after this call, so the restore would also stop for that.
      local declared = '"manual", 1, { attempts = 1, compensation = false }'
      shell.write(app .. "/fsm.lua", (source:gsub('"manual", 1, { attempts = 1 }', declared)))
      local _ <close> = nodes.use_zones(kept.path .. "/zones")
      local c <close> = cluster.new { nodes = 3, wrap = shim.wrap }
      nodes.set_clocks_back(c)
      c:start()
      local function run(command, ...)
        return cluster.moonclave(command, "--yes", "--addr=" .. c:address "n1", ...)
      end

      assert.matches(
        "the app lacks moonclave.workflows.api, .* restore with %-%-app",
        expect.exit(1, run("restore", kept.path .. "/backup"))
      )

      -- A deploy with --keep-data had left this timer without its command.
      assert.matches(
        "nothing has changed: 1 pending timer of wake cannot run[^;]*; %-%-force",
        expect.exit(1, run("restore", kept.path .. "/backup", "--app", app))
      )
      assert.matches(
        "does not tell the kinds of cron, flows, jobs,",
        expect.exit(
          0,
          run("restore", kept.path .. "/backup", "--app", app, "--force", "--release")
        )
      )

      local client <close> =
        assert(moonclave.connect { addresses = { c:address "n1" }, timeout = 60 })
      assert.equal(1, client:command("add", { amount = 1 }, { key = "Once" }))
      local _, err = client:command("add", { amount = 2 }, { key = "Once" })
      assert.equal("idempotency_conflict", err.code)

      local steps = dofile(scenario .. "/steps.lua")
      nodes.run_steps(c, client, scenario, steps.before_upgrade)
      nodes.run_steps(c, client, scenario, steps.after_upgrade)
      nodes.jump_to_present(c)
      nodes.run_steps(c, client, scenario, steps.after_jump)
      nodes.run_steps(c, client, scenario, LAST_STEPS)
      local times, once = assert(client:query "times"), {}
      times.Repeated, times.Scheduled = nil, nil -- These run every day.
      for _, name in ipairs(OPEN_WORK) do
        once[name] = 1
      end
      assert.same(once, times)
    end
  )
end)
