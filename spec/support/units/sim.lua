-- moonclave.sim with the options that only Moonclave's own specs have. A run may also have no app:
-- its state machine and its clients are then those of spec/support/native/sim.
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local fsm = require "moonclave.fsmcore"
local sim = require "moonclave.sim"
local pages = require "moonclave.kit.sim.page"
local records = require "moonclave.kit.sim.record"
local runs = require "moonclave.kit.sim.run"

local M = setmetatable({}, { __index = sim })

---@class support.sim.options: moonclave.sim.options
---@field machine? "c"|"lua" "lua": the app follows the contract of spec/support/native/sim/workload.c
---@field outcome_only? boolean check only the effects that are visible to clients and on disk
---@field crash_loop? boolean a command crashes every node that applies it, until it is skipped (only
---  without an app)
---@field restores? boolean operators restore backups through the log, too
---@field lost_writes? boolean a minority of the disks lose and misplace writes to the SQL file
---@field levels? boolean nodes change between two releases, and operators finalize
---@field clock_jumps? boolean wall clocks are set often, so that leaders hold the time
---@field purges? boolean operators ask for purges instead of snapshots
---@field copies? boolean the data folders of a majority are replaced by older copies, which ends
---  the run
---@field divergence? boolean nodes compare their states, and some diverge; default: in a fifth of
---  the seeds
---@field late? boolean half of the messages between nodes are late
---@field frequent? string kinds of faults that occur more often than all others, as in
---  "transfer,crash"
---@field slow_links? boolean some links have little bandwidth; default: in one of eight seeds
---@field long_calls? boolean some commands and queries take many election timeouts; default:
---  random
---@field long_queries? boolean many queries do so, but no command, and leaders hand them over;
---  default: in a third of the seeds with long calls
---@field small_disks? boolean the disks fill up, and are enlarged when a node reports that
---@field deploys? boolean operators deploy other versions of the app: always or never; default:
---  random
---@field disk? "model"|"sqlite" a model of the store (default, fast), or the real store on the
---  lossy VFS
---@field policy? "none"|"script"|"random" the membership policy: none, the script's (the app's own
---  or the default one), or one with random answers; default: random

---@class support.sim.result: moonclave.sim.result
---@field states? table<string, integer> how often each state of Raft occurred
---@field reachable? table<string, boolean> whether the code can reach each of those states

-- The options that a replay command repeats.
local REPEATED = "seed nodes duration steps machine app outcome_only crash_loop "
  .. "restores purges copies late frequent small_disks slow_links long_calls divergence "
  .. "long_queries lost_writes levels clock_jumps deploys disk policy"
local KNOWN = collections.set { "config", "deploy", "replay", "trace", "record", "record_rows" }
for name in REPEATED:gmatch "%S+" do
  KNOWN[name] = true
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

---@param options support.sim.options
---@return support.sim.result
function M.run(options)
  for name in pairs(options) do
    if not KNOWN[name] then error("sim.run has no option '" .. tostring(name) .. "'", 2) end
  end
  if options.app and not options.machine then return runs.app(options) end
  local disk = options.disk or "model"
  if disk ~= "model" and disk ~= "sqlite" then
    error("disk is 'model' or 'sqlite', not '" .. tostring(disk) .. "'", 2)
  end
  local policies = { none = true, script = true, random = true }
  if options.policy and not policies[options.policy] then
    error("policy is 'none', 'script' or 'random', not '" .. tostring(options.policy) .. "'", 2)
  end
  local machine = options.machine or "c"
  if machine ~= "c" and machine ~= "lua" then error("machine is 'c' or 'lua'", 2) end
  if (machine == "lua") ~= (options.app ~= nil) then
    error("machine 'lua' and an app belong together", 2)
  end
  if options.replay then error("replay belongs to an app without a machine", 2) end
  if options.config then error("config belongs to an app without a machine", 2) end
  if options.deploy then error("deploy belongs to an app without a machine", 2) end
  local page = runs.page_of(options)
  local result = records.run({
    seed = options.seed,
    nodes = options.nodes,
    duration_us = options.duration and math.floor(options.duration * 1000000),
    steps = options.steps,
    disk = options.disk,
    policy = options.policy,
    outcome_only = options.outcome_only,
    crash_loop = options.crash_loop,
    restores = options.restores,
    purges = options.purges,
    copies = options.copies,
    late = options.late,
    frequent = options.frequent and faults_mask(options.frequent),
    slow_links = options.slow_links,
    long_calls = options.long_calls,
    long_queries = options.long_queries,
    small_disks = options.small_disks,
    divergence = options.divergence,
    lost_writes = options.lost_writes,
    levels = options.levels,
    clock_jumps = options.clock_jumps,
    deploys = options.deploys,
    bundle = options.app and bundle_of(options.app),
    trace = not page and options.trace or nil,
  }, { record = options.record or page, record_rows = options.record_rows })
  if page then pages.write(page, result, { replay = M.replay_command(options) }) end
  return result
end

-- Returns the shell command that repeats the seed and writes its trace.
---@param options support.sim.options
function M.replay_command(options)
  local fields = {}
  for name in REPEATED:gmatch "%S+" do
    if options[name] ~= nil then
      fields[#fields + 1] = ("%s = %q"):format(name, options[name])
    end
  end
  fields[#fields + 1] = 'trace = "trace.txt"'
  return (
    [[LUA_PATH_5_4=%q LUA_CPATH_5_4=%q lua5.4 -e ]]
    .. [['require("support.units.sim").main { %s }']]
  ):format(
    os.getenv "LUA_PATH_5_4" or os.getenv "LUA_PATH" or package.path,
    os.getenv "LUA_CPATH_5_4" or os.getenv "LUA_CPATH" or package.cpath,
    table.concat(fields, ", ")
  )
end

-- Runs one seed from a shell, prints its report, and exits with 1 on a violation.
---@param options support.sim.options
function M.main(options)
  local result = M.run(options)
  print(M.report(result))
  if type(options.trace) == "string" then print("the trace is in " .. options.trace) end
  os.exit(result.ok and 0 or 1)
end

return M
