-- `make explore-mutants`: searches all scenarios with each named mutant of src/raft switched on,
-- and prints the first violation. The arguments are the folder of the build with the mutants, and
-- optionally the most states of each search.
local shell = require "support.shell"

local build, states_max = arg[1], arg[2] or "2e5"
local source = shell.must("cat '%s'/src/raft/*.[ch]", build)

local function violation(mutant, states)
  local code, text = shell.run(
    "MOONCLAVE_MUTANT=%s lua5.4 spec/search/explore/run.lua --quick --states=%s",
    mutant,
    states
  )
  -- A mutant can make the start of a scenario impossible, which does not count as a violation.
  if text:find "this move is not possible" then return nil end
  return code ~= 0 and assert(text:match "VIOLATION in ([^\n]*)", text)
end

io.stdout:setvbuf "line"
local found, all = 0, 0
for _, mutant in ipairs(dofile "scripts/verify/mutants/named.lua") do
  local name = mutant[1]
  if source:find(('MUTANT("%s")'):format(name), 1, true) then
    -- Most mutants fail early in some scenario, so all scenarios are first searched briefly.
    local problem = violation(name, "1e4") or violation(name, states_max)
    found, all = found + (problem and 1 or 0), all + 1
    print(("%-32s %s"):format(name, problem or "NOT FOUND (" .. mutant[2] .. ")"))
  end
end
print(("%d of %d named mutants of src/raft were found"):format(found, all))
