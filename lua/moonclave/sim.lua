-- The simulator: a whole cluster on a virtual clock, network and disk.
--
-- To drive a cluster step by step in a spec:
--   local sim = require "moonclave.sim"
--   local cluster <close> = sim.cluster { app = "examples/kv", nodes = 3, seed = 7 }
--   cluster:command("put", { key = "a", value = "1" })
--   cluster:isolate(cluster:leader())
--   assert.linearizable(cluster:history())
-- To run an app under random faults, which are derived from seeds:
--   sim.check("examples/kv", { seeds = 100 })
--
-- To run a single seed (the same options always give exactly the same run):
--   local result = sim.run { app = "examples/kv", seed = 7 }
--   assert(result.ok, sim.report(result))
--
-- If luassert is already loaded, as in a spec, requiring this module registers assert.linearizable.
-- Elsewhere call sim.busted().
local core = require "moonclave.simcore"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"

-- The files of some modules, such as moonclave.timezones, are not where Lua's own searchers look.
if package.searchers[#package.searchers] ~= fsm.library_search then
  table.insert(package.searchers, fsm.library_search)
end

local M = {}

---The functions `sha256`, `hmac` and `hex` of `moonclave.crypto`, which itself is available only
---in `api.lua`. A test uses them to sign a request.
M.crypto = require "moonclave.kit.sim.crypto"

---Unstable. The options of `sim.run`.
---@class moonclave.sim.options
---@field seed integer        the seed of all random numbers
---@field nodes? integer the size of the cluster, 1 to 7; default: random, 3 or 5
---@field duration? number    virtual seconds with faults; default: random
---@field steps? integer      ends the run after so many core steps, without checking progress
---@field app string          a folder or file; its sim.lua defines the clients' requests
---@field config? table       the app's config, which fsm.init and api.start get
---@field deploy? string      the app's next version, deployed at some moment of the run
---@field replay? string      what to leave out of the run, as printed after a failure
---@field trace? boolean|string true: result.trace has a line for each event; a path: write the
---  lines to that file; a path that ends in .html: write an HTML view of the run
---@field record? boolean     store the run in result.record, from which the HTML view is made
---@field record_rows? integer  how many of the last events to keep in the record (200,000)

---Unstable. The result of `sim.run`.
---@class moonclave.sim.result
---@field ok boolean
---@field cut boolean         ended by options.steps
---@field violation? { invariant: string, detail: string, time_us: integer, step: integer, index: integer? }
---  `index` is that of the command at fault, if it is known
---@field seed integer
---@field nodes integer
---@field steps integer       raft_step calls
---@field events integer
---@field virtual_us integer
---@field election_us integer the election timeout, which is random
---@field recovery_us integer the time from the healing of a majority to its first new commit
---@field trace_hash string   a hash of all events
---@field state_hash string   a hash of the final state, the same on all nodes
---@field coverage table<string, integer> which situations occurred, and how often
---@field record? string      the run as JSON, if options.record is true

---JSON's null in arguments, results and states.
M.null = core.null

local RUN_OPTIONS = {
  "app",
  "seed",
  "nodes",
  "duration",
  "steps",
  "config",
  "deploy",
  "replay",
  "trace",
  "record",
  "record_rows",
}

---Unstable. Runs one seed. A violated invariant is a result, not an error.
---@param options moonclave.sim.options
---@return moonclave.sim.result
function M.run(options)
  names.check("sim.run", options, RUN_OPTIONS, 2)
  if not (options and options.app) then
    error("sim.run needs an app: a folder with an fsm.lua, or a .lua file", 2)
  end
  return require("moonclave.kit.sim.run").app(options)
end

---Unstable. Describes a result in one or two lines.
---@param result moonclave.sim.result
function M.report(result)
  local text = ("seed %d: %d nodes, %.1f virtual s, %d steps, trace %s: "):format(
    result.seed,
    result.nodes,
    result.virtual_us / 1e6,
    result.steps,
    result.trace_hash
  )
  local violation = result.violation
  if not violation then return text .. (result.cut and "cut, no violation" or "ok") end
  return text
    .. ("VIOLATION of %s at %.6f s, step %d\n  %s"):format(
      violation.invariant,
      violation.time_us / 1e6,
      violation.step,
      violation.detail
    )
end

---Starts a simulated cluster, in which faults occur only when the test asks for them, and waits
---for a leader. Raises an error if the app does not load.
---@param options moonclave.sim.cluster_options
---@return moonclave.sim.cluster
function M.cluster(options) return require("moonclave.kit.sim.cluster").new(options) end

---The options of `sim.check`, most of which work like the flags of `moonclave sim`.
---@class moonclave.sim.check_options
---@field seeds? integer The number of seeds. The default is 20.
---@field first? integer The first seed. The default is 1.
---@field nodes? integer The number of nodes. By default, each run chooses 3 or 5.
---@field faults? string Only these faults, as in "crash,partition", or all but one, as in "-pause".
---@field config? table The app's config, which is passed to `fsm.init` and `api.start`.
---@field deploy? string Unstable. The folder or file of the app's next version, which each seed
---  deploys.
---@field jobs? integer The number of processes. The default is one for each core.
---@field shrink_seconds? number Unstable. How long to shrink a failure. The default is 10, and 0
---  disables shrinking.

---Runs the simulator from a test, once for each seed, in child processes. If a run finds a bug, it
---shrinks that run, and raises its report as an error.
---@param app string
---@param options? moonclave.sim.check_options
---@return { seeds: integer, steps: integer, requests: integer, virtual_us: integer }
function M.check(app, options) return require("moonclave.kit.sim.check").run(app, options or {}) end

---Unstable. Registers `assert.linearizable` with luassert. Only a test that runs outside of busted
---has to call this.
function M.busted() require("moonclave.kit.sim.assertions").register(require "luassert") end

if package.loaded.luassert then M.busted() end

return M
