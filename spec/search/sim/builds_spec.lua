-- A seed plays the same run in every build: by gcc and by clang, at different optimisation levels,
-- with and without sanitizers. At the deep depth, scripts/test makes the builds and names their
-- folders in MOONCLAVE_VARIANTS.
local depth = require "support.depth"
local sim = require "support.units.sim"

local SEEDS = depth(6, 12)
local variants = os.getenv "MOONCLAVE_VARIANTS"
-- There are no other builds in a shorter run, or under sanitizers.
if not variants then return end

local function hashes_here(options)
  local lines = {}
  for seed = 1, SEEDS do
    options.seed = seed
    local result = sim.run(options)
    lines[seed] = ("%s %s %d"):format(result.ok, result.trace_hash, result.steps)
  end
  return lines
end

-- Returns the results of another build's simulator. The libraries of the sanitizers must be loaded
-- first.
local function hashes_of(build, options)
  local code = ([[
    local sim = require "support.units.sim"
    for seed = 1, %d do
      local r = sim.run { seed = seed, machine = %q, app = %s, disk = %q }
      print(r.ok, r.trace_hash, r.steps)
    end]]):format(
    SEEDS,
    options.machine or "c",
    options.app and ("%q"):format(options.app) or "nil",
    options.disk or "model"
  )
  local preload = ""
  if build:find "sanitized" then
    preload = "ASAN_OPTIONS=detect_leaks=0 "
      .. 'LD_PRELOAD="$(gcc -print-file-name=libasan.so) $(gcc -print-file-name=libubsan.so)"'
  end
  local pipe = assert(
    io.popen(
      ("%s LUA_CPATH='%s/spec/?.so;%s' lua5.4 -e '%s' 2>&1"):format(
        preload,
        build,
        package.cpath,
        code
      )
    )
  )
  local lines = {}
  for line in pipe:lines() do
    lines[#lines + 1] = line:gsub("\t", " ")
  end
  pipe:close()
  return lines
end

describe("a seed #extra", function()
  for setting, options in pairs {
    ["with a state machine in C"] = {},
    ["with a state machine in Lua"] = { machine = "lua", app = "spec/search/sim/app" },
    ["on the real store"] = { disk = "sqlite" },
  } do
    it("gives the same run in every build, " .. setting, function()
      local expected = hashes_here(options)
      for build in variants:gmatch "%S+" do
        assert.are.same(expected, hashes_of(build, options), build)
      end
    end)
  end
end)
