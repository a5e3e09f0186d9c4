-- Finds the shape of the data that the current shipped modules store: the paths and types of their
-- values, and of the arguments of their timers. The scenario runs in a state machine without
-- workers, so that the result does not depend on timing.
local fsm = require "native.machine"
local json = require "moonclave.json"
local nodes = require "support.compatibility.kept.nodes"
local shell = require "support.shell"

local DAY_MS = 86400000

-- Adds the shape of a value to a set. Keys that are not field names become `*`, and a string that
-- holds a table as JSON is opened.
local function add_shape(set, path, value)
  if type(value) == "string" and value:find "^[[{]" then
    local is_json, decoded = pcall(json.decode, value)
    if is_json and decoded then return add_shape(set, path .. "(JSON)", decoded) end
  end
  set[path .. " " .. (math.type(value) or type(value))] = true
  for key, item in pairs(type(value) == "table" and value or {}) do
    add_shape(set, path .. "." .. (tostring(key):match "^[%l_]+$" or "*"), item)
  end
end

---Runs `folder`/scenario. Returns sorted lines such as "locks 1: state.*.owner string", which begin
---with the module's name in the app and its version.
return function(folder)
  local zones <close> = shell.folder()
  local _ <close> = nodes.use_zones(zones.path)
  local machine, steps = fsm.new(), dofile(folder .. "/scenario/steps.lua")
  local set, index, time = {}, 0, nodes.MADE_AT_MS
  local function entry(ms)
    index, time = index + 1, time + ms
    return { index = index, term = 1, time = time, seed = index }
  end
  local function note_shapes(timers)
    local state = machine:state()
    for name, version in pairs(state._modules) do
      local prefix = ("%s %d: "):format(name, version)
      add_shape(set, prefix .. "state", state[name])
      for _, timer in ipairs(timers) do
        local command = timer.command:match("^" .. name .. "%.(.*)")
        if command then add_shape(set, prefix .. "timer " .. command, timer.body[2]) end
      end
    end
  end
  -- Also fires the timers that other timers set.
  local function pass(ms)
    repeat
      local timers = machine:advance(entry(ms))
      note_shapes(timers)
      ms = 1
    until not timers[1]
  end

  local code, text = machine:load(assert(fsm.bundle(folder .. "/scenario/app")), {}, entry(0))
  assert(code == "ok", text)
  for _, stage in ipairs { steps.before_backup, steps.after_backup, steps.after_upgrade } do
    for _, step in ipairs(stage) do
      if step.takes_ms then pass(step.takes_ms) end
      if step[1] then
        machine:apply(entry(0), step[1], step[2], step.user)
        note_shapes {}
        pass(1)
      end
    end
  end
  -- The state shows a schedule between its two timers only if the first of them is on time.
  local _, schedule = next(machine:state().cron.schedules)
  pass(schedule.time - time)
  pass(DAY_MS)
  pass(DAY_MS)

  local lines = {}
  for line in pairs(set) do
    lines[#lines + 1] = line
  end
  table.sort(lines)
  return lines
end
