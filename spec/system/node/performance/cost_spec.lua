-- The instructions and allocations that a put and a linearizable get of examples/kv cost on the
-- leader and on a follower (see support/measure/cost.lua). The instructions are compared with those
-- of a release that is built and measured in the same way, so that small losses cannot add up
-- unseen.
local cluster = require "support.cluster"
local cost = require "support.measure.cost"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"

-- The tolerated growth since the last release, and since the first one. The second limit keeps
-- losses from adding up from release to release. It needs another build, so it is checked only
-- while a release is being made, when the version has no recorded commit yet.
local SINCE_LAST, SINCE_FIRST = 0.02, 0.05
local ALLOCATIONS_MAX = 0.15

-- A single cluster differs by up to 1% from the mean of its program. Unless all figures are below
-- their limit by that margin, more clusters are measured, and their means decide.
local MARGIN, RUNS_MAX = 0.01, 6

local METHODS = { "put", "get" }
-- A follower has almost no work for a get.
local FIGURES = { { "put", "leader" }, { "put", "follower" }, { "get", "leader" } }

if (os.getenv "SANITIZE" or "") ~= "" then
  return pending "the cost of requests (valgrind cannot run a program with sanitizers)"
end

-- Returns the costs on the program's cluster with this number. Each is measured only once.
local measured = {}
local function costs_of(program, run)
  local key = run .. " " .. program
  measured[key] = measured[key] or cost.of_program(program, METHODS)
  return measured[key]
end

local function mean_instructions(program, runs, method, role)
  local sum = 0
  for run = 1, runs do
    sum = sum + costs_of(program, run)[method][role].instructions
  end
  return sum / runs
end

-- Returns the largest growth of any figure since the program `old`, and a report of all figures.
local function growth_since(old, runs)
  local largest, lines = -1, {}
  for i, figure in ipairs(FIGURES) do
    local method, role = table.unpack(figure)
    local before = mean_instructions(old, runs, method, role)
    local now = mean_instructions(cluster.program, runs, method, role)
    local growth = now / before - 1
    largest = math.max(largest, growth)
    local line = "%s, %s: %.0f instructions, and %.0f in the release (%+.1f%%)"
    lines[i] = line:format(method, role, now, before, 100 * growth)
  end
  return largest, ("clusters of each program: %d\n%s"):format(runs, table.concat(lines, "\n"))
end

local function compare_with(release, limit)
  local title = ("is at most %g%% more instructions than in release %s #deep"):format(
    100 * limit,
    release.version
  )
  if not programs.has_commit(release.commit) then
    return pending(title .. ": git lacks the commit " .. release.commit .. "; use a full clone")
  end
  it(title, function()
    local old = programs.of_commit(release.commit)
    local growth, report
    for runs = 1, RUNS_MAX do
      cluster.run(function()
        growth, report = growth_since(old, runs)
      end)
      if growth <= limit - MARGIN then break end
    end
    print(report)
    assert(growth <= limit, report)
  end)
end

describe("the cost of a request #deep", function()
  cluster.it("includes almost no allocations", function()
    for method, roles in pairs(costs_of(cluster.program, 1)) do
      for role, used in pairs(roles) do
        local report = ("%s, %s: %.2f allocations"):format(method, role, used.allocations)
        assert(used.allocations <= ALLOCATIONS_MAX, report)
      end
    end
  end)

  local list = releases.list(true)
  compare_with(list[#list], SINCE_LAST)
  if #list > 1 and releases.version() ~= list[#list].version then
    compare_with(list[1], SINCE_FIRST)
  end
end)
