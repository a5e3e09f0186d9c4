-- What every scenario begins and ends with: its options, its testbed, and the verdict.
local cluster = require "support.cluster"
local testbed = require "support.workloads.testbed"
local uv = require "luv"

local M = {}

local seed = math.random(999999)

---Returns the options of a scenario: its defaults and a random `seed`, overridden by the arguments
---NAME=VALUE of the command line. Ends the process if an argument is not valid.
---@param defaults table<string, number|string>
---@return table<string, any>
function M.options(defaults)
  defaults.seed = seed
  for _, argument in ipairs(arg) do
    local name, value = argument:match "^([%w_]+)=(.*)$"
    if type(defaults[name]) == "number" then value = tonumber(value) end
    if not (defaults[name] and value) then
      io.stderr:write(argument, " is not valid: see `options` in ", arg[0], "\n")
      os.exit(2)
    end
    defaults[name] = value
  end
  seed = defaults.seed --[[@as integer]]
  return defaults
end

---@param counts table<string, integer>
local function print_counts(counts)
  local names = {}
  for name in pairs(counts) do
    table.insert(names, name)
  end
  table.sort(names)
  for _, name in ipairs(names) do
    print(("%8d  %s"):format(counts[name], name))
  end
end

---Records each error in the nodes' logs as a failure. Faults cause warnings, so those are only
---listed, with one line for all that differ only in numbers.
---@param t table the testbed
function M.read_logs(t)
  local warnings = {}
  for _, name in ipairs(t.cluster.names) do
    for line in t.cluster:log(name):gmatch "[^\n]+" do
      if line:find " ERROR " then t:fail("%s has logged: %s", name, line) end
      local shape = line:match "^%S+ WARN +(.*)"
      if shape then
        shape = shape:gsub("%x*%d%x*", "#")
        warnings[shape] = (warnings[shape] or 0) + 1
      end
    end
  end
  print "warnings in the logs:"
  print_counts(warnings)
end

---Calls `body` with a testbed whose nodes are not yet started, prints the counts and the verdict,
---and ends the process. After a failure, it keeps the logs and the data.
---@param settings table the options of testbed.new
---@param body fun(t: table)
function M.run(settings, body)
  io.stdout:setvbuf "line"
  local failures, folder
  cluster.run(function()
    local t <close> = testbed.new(settings)
    math.randomseed(seed)
    t:say("seed=%d, in %s", seed, t.cluster.folder)
    t:try(body, t)

    print "counts:"
    print_counts(t.counts)
    failures, folder = t.failures, t.cluster.folder
    if failures > 0 then uv.os_setenv("MOONCLAVE_KEEP", "1") end
  end)
  local verdict = "FAILED with seed=%d: %d failures; the logs and the data are in %s"
  print(failures == 0 and "passed" or verdict:format(seed, failures, folder))
  os.exit(failures == 0)
end

return M
