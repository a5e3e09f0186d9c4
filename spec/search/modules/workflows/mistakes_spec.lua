-- The simulator's workers (lua/moonclave/modules/runner/sim) accept the runner, and find each of
-- the mistakes that are put into a copy of it.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = "spec/search/modules/workflows/busy"

-- Each row has the mistake, the file in runner/, the right text, the wrong text, and a pattern for
-- the simulator's report.
local MISTAKES = {
  {
    "rejects a late success",
    "calls",
    "not is_current and not counts_late(world, call, answer)",
    "not is_current",
    "repeats a call whose success was reported",
  },
  {
    "does not renew leases",
    "worker",
    "now_ms >= running.renew_ms and not is_ending",
    "false and not is_ending",
    "was healthy, but was stopped",
    or_else = "overlaps",
  },
  {
    "ignores renewals",
    "calls",
    "  world.ctx.cancel(call.timer)\n  lease(world, call_key, call, lease_ms or call.granted_ms)\n",
    "",
    "overlaps",
  },
  {
    "lets an attempt with a concurrency limit outlive its lease",
    "worker",
    "return running.call.limited and",
    "return false and",
    "of limited .* overlaps",
  },
  {
    "has one limit for all actions",
    "worker",
    "capacity[action] = M.held_max - held",
    "local all = self.held.first + self.held.second + self.held.limited "
      .. "capacity[action] = math.max(M.held_max - all, 0)",
    "starves: its worker offers only",
    in_every_seed = true,
  },
  {
    "never asks for one of its actions",
    "worker",
    "self.names, self:capacity(reports)",
    "{ table.unpack(self.names, 2) }, self:capacity(reports)",
    "starves, although its worker has no other call",
  },
  {
    "has no timeout",
    "worker",
    "timeout_ms = call.timeout_ms,",
    "",
    "still hangs after its timeout",
  },
  {
    "does not drain at a deploy",
    "worker",
    "attempts.hold(is_busy)",
    "",
    "was neither answered nor handed back",
  },
  {
    "stops its attempts as soon as a deploy begins",
    "worker",
    "worker.is_leading = false",
    "worker.is_leading = false for _, one in pairs(worker.running) do "
      .. "if one.attempt then one.attempt:stop() end end",
    "was healthy, but was stopped",
  },
  {
    "counts an attempt that a deploy has cut off",
    "worker",
    "may_repeat = has_not_begun or not call.once",
    "may_repeat = false",
    "counted as failed",
  },
  {
    "counts the attempts of a node that has died",
    "worker",
    "supervised = true,",
    "",
    "counted as failed",
  },
}

local function run(app, seed, nodes, replay)
  return sim.run { app = app, seed = seed, nodes = nodes, duration = 20, replay = replay }
end

-- Returns a temporary copy of an app, with its own modules, in which a file of the runner is
-- changed.
local function with_mistake(app, file, right, wrong)
  local copy = shell.folder()
  local folder = shell.quote(copy.path)
  shell.must("cp -r %s/. %s && cp -r lua/moonclave/modules %s/moonclave", app, folder, folder)
  local name = ("/moonclave/runner/%s.lua"):format(file)
  local text, found = shell.read(copy.path .. name):gsub(right:gsub("%p", "%%%0"), wrong)
  assert.equal(1, found)
  shell.write(copy.path .. name, text)
  return copy
end

-- The cluster has no faults here, because most checks demand a runner that is connected.
local function violation_of(app, seed)
  local result = run(app, seed, 1, "disabled=all faults=none")
  return not result.ok and result.violation.detail or nil
end

local function first_violation(app)
  for seed = 1, 100 do
    local detail = violation_of(app, seed)
    if detail then return detail end
  end
  return "no seed has found the mistake"
end

describe("with workers that are slow, hang and die,", function()
  it("healthy work finishes, and a seed can be repeated #extra", function()
    for seed = 1, depth(1, 3) do
      local result = run(APP, seed, 3)
      assert(result.ok, sim.report(result))
      assert.equal(assert(result.trace_hash), run(APP, seed, 3).trace_hash)
    end
  end)

  for _, row in ipairs(MISTAKES) do
    local mistake, file, right, wrong, expected = table.unpack(row)
    it(("a runner that %s is caught #deep #plain"):format(mistake), function()
      local copy <close> = with_mistake(APP, file, right, wrong)
      local detail = first_violation(copy.path)
      if not (row.or_else and detail:find(row.or_else)) then
        assert.matches(expected, detail)
      end
      for seed = 1, row.in_every_seed and depth(3, 20) or 0 do
        assert.matches(expected, violation_of(copy.path, seed) or "this seed has found nothing")
      end
    end)
  end
end)

describe("a compensation that no simulated worker takes for a minute #extra", function()
  local function violation(action)
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.main(flow) flow:add_compensation("tidy", {}) error { code = "no" } end
      function fsm.commands.begin() flows.start { id = "w", name = "main" } end
      return fsm]]
    )
    shell.write(
      folder.path .. "/sim.lua",
      ([[return { weights = { ["flows.work"] = 0 }, settings = { clients = 1 },
        modules = { flows = { actions = { %s = function() end } } } }]]):format(action)
    )
    return sim.run({ app = folder.path, seed = 1, nodes = 1, duration = 70 }).violation
  end

  it("fails the run only if the app has no such action", function()
    assert.matches('compensation "tidy" is not a command', violation("other").detail)
    assert.is_nil(violation "tidy")
  end)
end)
