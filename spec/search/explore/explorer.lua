-- Searches a scenario, and plays stories. README.md describes both.
local native = require "native.explore"

local M = {}

---The names of the numeric and boolean fields of a scenario, as a set.
M.BOUNDS = native.open { members = "" }
local OTHER_FIELDS =
  { name = true, members = true, start = true, configurations = true, long = true }

local RECOVER = "the faults stop"

-- Makes the move of one line. Returns a violation or nil, and an error if the move is not possible.
local function play_line(line)
  if line == RECOVER then return native.recover() end
  if line:find " exchanges? all messages$" then
    local servers = 0
    for number in line:gmatch "n(%d)" do
      servers = servers | 1 << number - 1
    end
    return native.exchange(servers)
  end
  local move = native.moves()[line]
  if not move then return nil, "this move is not possible: " .. line end
  local problem, is_rejected = native.play(move)
  return problem,
    is_rejected and "this move is not possible, because it is rejected: " .. line or nil
end

---Plays a story on a new cluster of cores that are never saved or loaded. It ends early at a
---violation, or at a move that is not possible, such as receiving a message that was never sent.
---@param scenario table see scenarios.lua; its `start` is not played
---@param story string one move on each line; comments begin with "-- "
---@return { problem: string?, impossible: string?, story: string } result `story` has the moves
---  that were made, with a comment for each change of a server
function M.play(scenario, story)
  for name in pairs(scenario) do
    assert(M.BOUNDS[name] or OTHER_FIELDS[name], "a scenario has no field " .. name)
  end
  native.open(scenario)
  local result, told, shown = {}, {}, {}
  for n = 1, #scenario.members do
    shown[n] = native.describe(n)
  end
  for line in story:gsub("%-%- [^\n]*", ""):gmatch "%S[^\n]*%S" do
    result.problem, result.impossible = play_line(line)
    if result.impossible then break end
    told[#told + 1] = line
    for n, before in ipairs(shown) do
      shown[n] = native.describe(n)
      if shown[n] ~= before then told[#told + 1] = ("    -- n%d: %s"):format(n, shown[n]) end
    end
    if result.problem then break end
  end
  result.story = table.concat(told, "\n")
  return result
end

---Searches the states that can be reached from a scenario's start. Then it plays the schedule of a
---violation, or else a sample of the schedules, to confirm them on cores that were never loaded.
---@param scenario table see scenarios.lua
---@param states_max integer the search stops after about so many states, of up to 80 bytes each
---@return table result `states`, `depth`, `recoveries`, `is_complete` and `seconds` of processor
---  time; after a violation `problem` and `story`; `unused` names a budget that had no effect
function M.search(scenario, states_max)
  local start, began = scenario.start or "", os.clock()
  local played = M.play(scenario, start)
  assert(not played.impossible, played.impossible)
  if played.problem then return played end
  local result, ending = native.search(states_max), scenario.rollbacks and "" or RECOVER
  for _, schedule in ipairs(result.schedules) do
    played =
      M.play(scenario, ("%s\n%s\n%s"):format(start, table.concat(schedule, "\n"), ending))
    assert(not played.impossible, played.impossible)
    if played.problem or result.problem then
      result.problem, result.story = played.problem or result.problem, played.story
      break
    end
  end
  result.seconds = os.clock() - began
  return result
end

return M
