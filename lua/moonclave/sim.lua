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
local fsm = require "moonclave.fsm"

-- The files of some modules, such as moonclave.timezones, are not where Lua's own searchers look.
if package.searchers[#package.searchers] ~= fsm.library_search then
  table.insert(package.searchers, fsm.library_search)
end

local M = {}

---The functions `sha256`, `hmac` and `hex` of moonclave.crypto, with which a test signs a request.
M.crypto = require "moonclave.kit.sim.crypto"

---@class moonclave.sim.options
---@field seed integer        the seed of all random numbers
---@field nodes? integer the size of the cluster, 1 to 7; default: random, 3 or 5
---@field duration? number    virtual seconds with faults; default: random
---@field steps? integer      ends the run after so many core steps, without checking progress
---@field app? string a folder or file; its sim.lua defines the clients' requests. Only Moonclave's
---  own specs run without an app (spec/support/native/sim); the fields marked * are for those specs
---@field config? table       the app's config, which fsm.init and api.start get
---@field deploy? string      the app's next version, deployed at some moment of the run
---@field replay? string      what to leave out of the run, as printed after a failure
---@field machine? "c"|"lua"  * "lua": the app follows the contract of spec/support/native/sim/workload.c
---@field outcome_only? boolean  * check only the effects that are visible to clients and on disk
---@field poison? boolean * a command crashes every node that applies it, until it is skipped (only
---  without an app)
---@field restores? boolean  * operators restore backups through the log, too
---@field lost_writes? boolean  * a minority of the disks lose and misplace writes to the SQL file
---@field levels? boolean  * nodes change between two releases, and operators finalize
---@field holds? boolean  * wall clocks are set often, so that leaders hold the time
---@field purges? boolean  * operators ask for purges instead of snapshots
---@field copies? boolean * the data folders of a majority are replaced by older copies, which ends
---  the run
---@field divergence? boolean * nodes compare their states, and some diverge; default: in a fifth of
---  the seeds
---@field late? boolean      * half of the messages between nodes are late
---@field frequent? string * kinds of faults that occur more often than all others, as in
---  "transfer,crash"
---@field slow_links? boolean  * some links have little bandwidth; default: in one of eight seeds
---@field long_calls? boolean * some commands and queries take many election timeouts; default:
---  random
---@field small_disks? boolean  * the disks fill up, and are enlarged when a node reports that
---@field deploys? boolean * operators deploy other versions of the app: always or never; default:
---  random
---@field disk? "model"|"sqlite" * a model of the store (default, fast), or the real store on the
---  lossy VFS
---@field policy? "none"|"script"|"dice" * the membership policy: none, the script's (the app's own
---  or the default one), or one with random answers; default: random
---@field trace? boolean|string true: result.trace has a line for each event; a path: write the
---  lines to that file; a path that ends in .html: write an HTML view of the run
---  (moonclave.kit.sim.page)
---@field record? boolean     store the run in result.record, for moonclave.kit.sim.page
---@field record_rows? integer  how many of the last events to keep in the record (200,000)

---@class moonclave.sim.result
---@field ok boolean
---@field cut boolean         ended by options.steps
---@field violation? { invariant: string, detail: string, time_us: integer, step: integer }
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
---@field states? table<string, integer> * how often each state of Raft occurred
---@field reachable? table<string, boolean> * whether the code can reach each of those states
---@field record? string      JSON: lua/moonclave/kit/sim/record.lua

---JSON's null in arguments, results and states.
M.null = core.null

local known = {}
for name in
  (
    "seed nodes duration steps machine app config deploy replay disk policy outcome_only poison "
    .. "restores purges copies late frequent small_disks slow_links long_calls divergence "
    .. "lost_writes levels holds deploys trace record "
    .. "record_rows"
  ):gmatch "%S+"
do
  known[name] = true
end

-- Returns options.trace if it is the path of an HTML file, and otherwise nil.
local function page_of(options)
  return type(options.trace) == "string" and options.trace:find "%.html$" and options.trace
    or nil
end

local function bundle_of(path)
  local bundle, _, problem = fsm.bundle(path)
  return bundle or error(problem, 0)
end

-- Converts a comma-separated list of fault names to the simulator's bit mask.
local function faults_mask(list)
  local bits, mask = {}, 0
  for i, name in ipairs(core.faults()) do
    bits[name] = 1 << i - 1
  end
  for name in list:gmatch "[^,]+" do
    mask = mask | (bits[name] or error("there is no fault " .. name, 3))
  end
  return mask
end

local function run_app(options)
  local app = assert(require("moonclave.kit.sim.app").load(options.app, options.config))
  if options.deploy then app = assert(app:followed_by(options.deploy)) end
  local trim = require("moonclave.kit.sim.trim").parse(options.replay or "")
  trim.nodes = options.nodes or trim.nodes
  if options.duration then trim.us = math.floor(options.duration * 1000000) end
  local page = page_of(options)
  local result = require("moonclave.kit.sim.seed").run(app, {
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
    local replay = require("moonclave.kit.sim.story").replay_command(options, result.seed, trim)
    local schedule = not result.ok and require("moonclave.kit.sim.words").steps(result) or nil
    require("moonclave.kit.sim.page").write(
      page,
      result,
      { replay = replay, schedule = schedule }
    )
  end
  return result
end

-- Runs one seed. A violated invariant is a result, not an error.
---@param options moonclave.sim.options
---@return moonclave.sim.result
function M.run(options)
  for name in pairs(options) do
    if not known[name] then error("sim.run has no option '" .. tostring(name) .. "'", 2) end
  end
  if options.app and not options.machine then return run_app(options) end
  local disk = options.disk or "model"
  if disk ~= "model" and disk ~= "sqlite" then
    error("disk is 'model' or 'sqlite', not '" .. tostring(disk) .. "'", 2)
  end
  local policies = { none = true, script = true, dice = true }
  if options.policy and not policies[options.policy] then
    error("policy is 'none', 'script' or 'dice', not '" .. tostring(options.policy) .. "'", 2)
  end
  local machine = options.machine or "c"
  if machine ~= "c" and machine ~= "lua" then error("machine is 'c' or 'lua'", 2) end
  if (machine == "lua") ~= (options.app ~= nil) then
    error("machine 'lua' and an app belong together", 2)
  end
  if options.replay then error("replay belongs to an app without a machine", 2) end
  if options.config then error("config belongs to an app without a machine", 2) end
  if options.deploy then error("deploy belongs to an app without a machine", 2) end
  local page = page_of(options)
  local result = require("moonclave.kit.sim.record").run({
    seed = options.seed,
    nodes = options.nodes,
    duration_us = options.duration and math.floor(options.duration * 1000000),
    steps = options.steps,
    disk = options.disk,
    policy = options.policy,
    outcome_only = options.outcome_only,
    poison = options.poison,
    restores = options.restores,
    purges = options.purges,
    copies = options.copies,
    late = options.late,
    frequent = options.frequent and faults_mask(options.frequent),
    slow_links = options.slow_links,
    long_calls = options.long_calls,
    small_disks = options.small_disks,
    divergence = options.divergence,
    lost_writes = options.lost_writes,
    levels = options.levels,
    holds = options.holds,
    deploys = options.deploys,
    bundle = options.app and bundle_of(options.app),
    trace = not page and options.trace or nil,
  }, { record = options.record or page, record_rows = options.record_rows })
  if page then
    require("moonclave.kit.sim.page").write(
      page,
      result,
      { replay = M.replay_command(options) }
    )
  end
  return result
end

-- Returns the shell command that repeats the seed and writes its trace.
---@param options moonclave.sim.options
function M.replay_command(options)
  local fields = {}
  local names = "seed nodes duration steps machine app outcome_only poison "
    .. "restores purges copies late frequent small_disks slow_links long_calls divergence "
    .. "lost_writes levels holds deploys disk policy"
  for name in names:gmatch "%S+" do
    if options[name] ~= nil then
      fields[#fields + 1] = ("%s = %q"):format(name, options[name])
    end
  end
  fields[#fields + 1] = 'trace = "trace.txt"'
  return (
    [[LUA_PATH_5_4=%q LUA_CPATH_5_4=%q lua5.4 -e ]]
    .. [['require("moonclave.sim").main { %s }']]
  ):format(
    os.getenv "LUA_PATH_5_4" or os.getenv "LUA_PATH" or package.path,
    os.getenv "LUA_CPATH_5_4" or os.getenv "LUA_CPATH" or package.cpath,
    table.concat(fields, ", ")
  )
end

-- Describes a result in one or two lines.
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

-- Starts a cluster that the caller drives step by step. See lua/moonclave/kit/sim/cluster.lua.
---@param options moonclave.sim.cluster_options
---@return moonclave.sim.cluster
function M.cluster(options) return require("moonclave.kit.sim.cluster").new(options) end

---@class moonclave.sim.check_options
---@field seeds? integer  number of seeds; default 20
---@field first? integer  the first seed; default 1
---@field nodes? integer
---@field faults? string  "crash,partition", "-pause": see the flag of `moonclave sim`
---@field config? table   the app's config, which fsm.init and api.start get
---@field deploy? string the folder or file of the app's next version, which each seed deploys
---@field jobs? integer   number of processes; default: one for each core
---@field shrink_seconds? number  how long to shrink a failure; default 10; 0 disables shrinking

-- Runs seeds of an app in child processes. Shrinks the first failure, and raises its report.
---@param app string
---@param options? moonclave.sim.check_options
---@return { seeds: integer, steps: integer, requests: integer, virtual_us: integer }
function M.check(app, options) return require("moonclave.kit.sim.check").run(app, options or {}) end

-- Registers assert.linearizable(history [, model]) with luassert.
function M.busted() require("moonclave.kit.sim.assertions").register(require "luassert") end

-- Runs one seed from a shell, prints its report, and exits with 1 on a violation.
---@param options moonclave.sim.options
function M.main(options)
  local result = M.run(options)
  print(M.report(result))
  if type(options.trace) == "string" then print("the trace is in " .. options.trace) end
  os.exit(result.ok and 0 or 1)
end

if package.loaded.luassert then M.busted() end

return M
