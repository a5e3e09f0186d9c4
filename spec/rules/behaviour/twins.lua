-- Runs a probe at two levels at once, to check that the higher one only adds, accepts more and
-- charges less. The records cannot show that, because their digests also cover stored formats and
-- step counts. So each machine of the probe gets a twin at the next level, which repeats its calls.
local fsm = require "native.machine"
local measure = require "rules.behaviour.measure"

local M = {}

-- For each method that changes a machine, a function that takes its results, and returns whether it
-- has succeeded, its reply, and whether machine:steps() describes it.
local function verdict(code) return code == "ok", "", false end
local function command(code, reply, bytes)
  local is_caught = type(reply) == "table" and reply[1] == false -- by the app of measure.lua
  return code == "ok" and not is_caught, bytes, true
end
local function timers(fired)
  for _, timer in ipairs(fired) do
    if timer.code ~= "ok" then return false end
  end
  return true, #fired, fired[1] ~= nil
end
local CALLS = {
  advance = timers,
  apply = command,
  apply_bytes = command,
  build = verdict,
  load = verdict,
  upgrade = verdict,
}

-- Returns how the twin's call breaks the promise, or nil. The last two arguments are their results.
local function broken_promise(old, new, method, old_results, new_results)
  local old_steps, new_steps = old:steps(), new:steps() -- This also resets the counts.
  local succeeded, reply, has_steps = CALLS[method](table.unpack(old_results, 1, 3))
  if not succeeded then return nil end
  local new_succeeded, new_reply = CALLS[method](table.unpack(new_results, 1, 3))
  if not new_succeeded then return "fails" end
  if new_reply ~= reply then return "has another reply" end
  if new:hash() ~= old:hash() then return "leaves another state" end
  if new:bytes() > old:bytes() then return "leaves a larger state" end
  if has_steps and new_steps > old_steps then
    return ("needs %d steps instead of %d"):format(new_steps, old_steps)
  end
end

-- Returns an object that acts as the machine `old`, and calls report(text) for each difference.
local function pair(old, new, report)
  local function call(method, ...)
    local results = table.pack(old[method](old, ...))
    if new and CALLS[method] then
      local new_results = { new[method](new, ...) }
      local why = broken_promise(old, new, method, results, new_results)
      if why then report(method .. " " .. why) end
      -- Once the new level has accepted more, later calls may differ.
      local code = type(results[1]) == "string" and results[1]
      if code and code ~= new_results[1] or new:hash() ~= old:hash() then new = nil end
    end
    return table.unpack(results, 1, results.n)
  end

  return setmetatable({}, {
    __index = function(_, method)
      return function(_, ...) return call(method, ...) end
    end,
  })
end

---Returns nil if each call of a probe that succeeds at `level` has the same result at the next
---level, and needs no more steps. Otherwise returns a text about the first difference.
function M.difference(probe, level)
  local new_machine, found = fsm.new, nil
  local _ <close> = setmetatable({}, { __close = function() fsm.new = new_machine end })
  function fsm.new(settings)
    local old, new = new_machine(settings, level), new_machine(settings, level + 1)
    return pair(old, new, function(text) found = found or text end)
  end
  measure.run(probe, level)
  return found
end

return M
