-- sim.check: runs seeds of an app, in a spec.
local apps = require "moonclave.kit.sim.app"
local names = require "moonclave.base.names"
local pool = require "moonclave.kit.sim.pool"
local shrink = require "moonclave.kit.sim.shrink"
local story = require "moonclave.kit.sim.story"
local trims = require "moonclave.kit.sim.trim"
local process = require "moonclave.process"

local M = {}

local OPTIONS = {
  seeds = true,
  first = true,
  nodes = true,
  faults = true,
  jobs = true,
  deploy = true,
  config = true,
  shrink_seconds = true,
}

---@param path string
---@param options moonclave.sim.check_options
function M.run(path, options)
  names.check("sim.check", options, names.of(OPTIONS), 3)
  local app, problem = apps.load(path, options.config, options.deploy)
  if not app then error(problem, 3) end

  local first, jobs = options.first or 1, options.jobs or process.cores()
  local run = { trim = { nodes = options.nodes } }
  if options.faults then run.trim.kinds = trims.kinds_left_out(options.faults) end
  local search =
    { first = first, last = first + (options.seeds or 20) - 1, jobs = jobs, options = run }
  local state = pool.search(app, search)
  if state.problem then error(state.problem, 0) end

  local failing = state.violations[1]
  if not failing then return state.sums end
  local found = shrink.shrink(
    app,
    failing,
    { seconds = options.shrink_seconds or 10, jobs = jobs, run = run }
  )

  local lines = story.lines(
    failing,
    found,
    { app = path, deploy = options.deploy, config = options.config }
  )
  error(table.concat(lines, "\n"), 0)
end

return M
