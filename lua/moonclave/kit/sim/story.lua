-- The report of a failing seed: the invariant, the schedule, and the command that repeats exactly
-- this run.
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local trims = require "moonclave.kit.sim.trim"
local words = require "moonclave.kit.sim.words"

local M = {}

local function plain(text)
  return text:find "^[%w_./@%%+=:,-]+$" and text or format.shell_word(text)
end

---@param options { app: string, deploy?: string, config?: string|table, program?: string }
---   config: the path of a config file, or the table of a test, for which the command has FILE
---   program: the name of the executable in the returned command
---@param seed integer
---@param trim moonclave.sim.trim
function M.replay_command(options, seed, trim)
  local parts =
    { options.program or "moonclave", "sim", plain(options.app), "--seed", tostring(seed) }
  if options.deploy then parts[#parts + 1] = "--deploy " .. plain(options.deploy) end
  if options.config then
    local path = type(options.config) == "string" and options.config or "FILE"
    parts[#parts + 1] = "--config " .. plain(path)
  end
  -- Even an empty replay is needed, because the command would otherwise shrink the run.
  parts[#parts + 1] = "--replay " .. format.shell_word(trims.text(trim))
  return table.concat(parts, " ")
end

local function indent(text) return "  " .. text:gsub("\n", "\n  ") end

local function heading(seed, violation)
  local at = violation.time_us > 0 and " at " .. words.time(violation.time_us) or ""
  return ("seed %d: %s does not hold%s"):format(seed, violation.invariant, at)
end

---Returns the lines of the report, all of which describe the run that was found.
---@param failing { seed: integer, result: table }
---@param found table  a result of shrink.shrink
---@param options { app: string }
---@return string[]
function M.lines(failing, found, options)
  local violation = found.result.violation
  local lines = { heading(failing.seed, violation), indent(violation.detail) }
  local also = found.result.also
  if also then
    lines[#lines + 1] = heading(failing.seed, also)
    lines[#lines + 1] = indent(also.detail)
  end

  if found.not_again then
    lines[#lines + 1] =
      "a second run did not fail: does sim.lua use random numbers or data from elsewhere?"
  elseif found.runs > 0 then
    local faults, requests = words.length(found.whole)
    local faults_left, requests_left = words.length(found.result)
    lines[#lines + 1] = ("shrunk in %.1f s, %s: %s to %d%s%s"):format(
      found.seconds,
      format.plural(found.runs, "run"),
      format.plural(faults, found.whole.happened and "event" or "fault"),
      faults_left,
      found.whole.happened and ""
        or (", %s to %d"):format(format.plural(requests, "request"), requests_left),
      found.is_cut and "; the time ran out, so more of it may find a shorter run" or ""
    )
  end

  lines[#lines + 1] = "schedule:"
  collections.append(lines, words.schedule(found.result))
  lines[#lines + 1] = "replay: " .. M.replay_command(options, failing.seed, found.trim)
  return lines
end

return M
