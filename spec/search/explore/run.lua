-- `make explore`: searches the scenarios, and prints a table. Exits with 1 after a violation.
local explorer = require "search.explore.explorer"
local merged = require "support.merged"
local scenarios = require "search.explore.scenarios"

local USAGE = [[
usage: make explore ARGS='[--quick] [--states=N] [SCENARIO...] [BOUND=N...]'
  --quick     use the bounds of the specs
  --states=N  stop each search after N states, which take up to 80 bytes each (default 1e8)
  BOUND=N     replace a bound of the scenarios, such as terms=3 (spec/search/explore/scenarios.lua)
]]

local chosen, replaced, states_max, is_quick = {}, {}, 100000000, false
for _, word in ipairs(arg) do
  local name, text = word:match "^(.-)=(.*)"
  local number = math.tointeger(tonumber(text))
  if word == "--quick" then
    is_quick = true
  elseif name == "--states" and number then
    states_max = number
  elseif explorer.BOUNDS[name] and number then
    replaced[name] = number
  elseif scenarios[word] then
    chosen[#chosen + 1] = scenarios[word]
  else
    io.stderr:write(word, " is not an option, a scenario or a bound\n", USAGE)
    os.exit(2)
  end
end

local function bounds_of(scenario)
  local words = {}
  for name, value in pairs(scenario) do
    if explorer.BOUNDS[name] then
      words[#words + 1] = value == true and name or name .. "=" .. value
    end
  end
  table.sort(words)
  return scenario.members .. " " .. table.concat(words, " ")
end

local function with_commas(number)
  return (tostring(number):reverse():gsub("%d%d%d", "%0,"):reverse():gsub("^,", ""))
end

local function print_row(name, bounds, result, extent)
  print(
    ("| %s | %s | %s | %s | %.0f | %s |"):format(
      name,
      bounds,
      with_commas(result.states),
      with_commas(result.recoveries),
      result.seconds,
      extent
    )
  )
end

io.stdout:setvbuf "line"
print "| scenario | bounds | distinct states | recoveries | seconds | complete |"
print "|---|---|--:|--:|--:|---|"
local total = { states = 0, recoveries = 0, seconds = 0 }
for _, scenario in ipairs(chosen[1] and chosen or scenarios) do
  scenario = merged(merged(scenario, not is_quick and scenario.long), replaced)
  local result = explorer.search(scenario, states_max)
  if result.problem then
    print(("\n-- %s: %s\n%s\n"):format(scenario.name, bounds_of(scenario), result.story))
    print(("VIOLATION in %s: %s"):format(scenario.name, result.problem))
    os.exit(1)
  end
  print_row(
    scenario.name,
    bounds_of(scenario),
    result,
    result.is_complete and "yes" or ("no: up to %d moves"):format(result.depth)
  )
  for name, sum in pairs(total) do
    total[name] = sum + result[name]
  end
end
print_row("total", "", total, "")
