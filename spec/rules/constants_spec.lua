-- Lua's copies of constants in C have the same values. Most originals are private to one file of
-- C, and the sandbox is frozen, so a row here is less code than a binding.
local shell = require "support.shell"

-- A file in lua/moonclave and its constant, then the file in src and the name there, if it differs.
local COPIES = [[
cli/archive/preview.lua  JUMP_MS_MAX     replicated/replica/clock.c
cli/import/plan.lua      FENCE_MARGIN    replicated/replica/offsets.c MARGIN
cli/import/summary.lua   ID_LEAD_MAX     replicated/replica/import.c
kit/sim/record.lua       NODES           tools/sim/moment.h SIM_NODES_MAX
node/monitor/rules.lua   CLOCK_OFF_MS    node/host/host.h HOST_CLOCK_OFF_MS
node/monitor/rules.lua   LONG_WAL_BYTES  node/tables/control/rows_file/freeze.c
sandbox/access.lua       NAME_MAX        replicated/request/access.h ACCESS_NAME_MAX
sandbox/schema.lua       DORMANT_PREFIX  replicated/rows/schema.h ROWS_DORMANT_PREFIX
worker/authenticate.lua  USER_BYTES_MAX  replicated/request/access.h ACCESS_USER_MAX
worker/load.lua          SEGMENTS_MAX    node/script/api/internal.h ROUTE_SEGMENTS_MAX
worker/load.lua          TOKEN_HEADER_BYTES_MAX node/script/api/routes.c
worker/retries.lua       KEY_CHECK       replicated/replica/sessions/sessions.h KEY_CHECK_NAME
worker/retries.lua       PATHS_MAX       node/script/api/retries.c
worker/routes/checks.lua FIELDS_MAX      replicated/vm/type_rules.c MISTAKES_MAX
worker/routes/errors.lua HEADERS_MAX     node/server/http/web.h ERROR_HEADERS_MAX
]]

local function in_lua(path, name)
  local code = ""
  for line in shell.read("lua/moonclave/" .. path):gmatch '\nlocal [%u_, ]+ = [%d"][^\n]*' do
    code = code .. line
  end
  return assert(load(code .. "\nreturn " .. name, path, "t", {})(), name)
end

local function in_c(path, name)
  local text = assert(shell.read("src/" .. path):match("#define " .. name .. " ([^\n]*)"), name)
  return load("return " .. text:gsub("/%*.*", ""):gsub("UINT64_C", ""):gsub("(%d)u", "%1"))()
end

describe("Lua has the same value as C for", function()
  for copy, name, original, c_name in COPIES:gmatch "(%S+) +(%S+) +(%S+) ?(%S*)\n" do
    it(
      name .. " in " .. copy,
      function()
        assert.equal(in_c(original, c_name == "" and name or c_name), in_lua(copy, name))
      end
    )
  end

  it("the first bound of a histogram", function()
    local bound_us = 1 << in_c("base/histogram.c", "FIRST_BITS")
    assert.equal(bound_us, in_lua("node/monitor/traffic.lua", "FIRST_BOUND_US"))
  end)

  it("the number of fields in a simulated node's state", function()
    local rows =
      shell.read "src/tools/bindings/sim/moments.c":match "moment_states%[%] = (%b{})"
    assert.equal(select(2, rows:gsub("ROW", "")), in_lua("kit/sim/record.lua", "STATE_FIELDS"))
  end)

  it("the parts of the system root", function()
    local enum = shell.read "src/replicated/fsm/core/system_root.h":match "PART_QUEUE = 1,[^}]*"
    for name in ("PART_TIMERS PART_EXPIRIES PART_FAILURES PART_DORMANT"):gmatch "%S+" do
      local _, number = enum:match(".-" .. name):gsub("PART_", "")
      assert.equal(number, in_lua("sandbox/exec.lua", name))
    end
  end)
end)
