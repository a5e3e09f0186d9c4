-- Runs one seed of an app for sim.run, and writes its HTML page.
local apps = require "moonclave.kit.sim.app"
local pages = require "moonclave.kit.sim.page"
local seeds = require "moonclave.kit.sim.seed"
local stories = require "moonclave.kit.sim.story"
local trims = require "moonclave.kit.sim.trim"
local words = require "moonclave.kit.sim.words"

local M = {}

---Returns options.trace if it is the path of an HTML file, and otherwise nil.
function M.page_of(options)
  return type(options.trace) == "string" and options.trace:find "%.html$" and options.trace
    or nil
end

---Takes a moonclave.sim.options that was checked. Moonclave's own specs pass further fields.
function M.app(options)
  local app = assert(apps.load(options.app, options.config, options.deploy))

  local trim = trims.parse(options.replay or "")
  trim.nodes = options.nodes or trim.nodes
  if options.duration then trim.us = math.floor(options.duration * 1000000) end

  local page = M.page_of(options)
  local result = seeds.run(app, {
    seed = options.seed or 1,
    trim = trim,
    disk = options.disk,
    steps = options.steps,
    long_calls = options.long_calls,
    divergence = options.divergence,
    lost_writes = options.lost_writes,
    levels = options.levels,
    trace = not page and options.trace or nil,
    record = options.record or page and true,
    record_rows = options.record_rows,
  })

  if page then
    local replay = stories.replay_command(options, result.seed, trim)
    local schedule = not result.ok and words.steps(result) or nil
    pages.write(page, result, { replay = replay, schedule = schedule })
  end
  return result
end

return M
