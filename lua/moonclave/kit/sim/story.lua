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
  local text = trims.text(trim)
  if text ~= "" then parts[#parts + 1] = "--replay " .. format.shell_word(text) end
  return table.concat(parts, " ")
end

local function indent(text) return "  " .. text:gsub("\n", "\n  ") end

local function heading(seed, violation)
  local at = violation.time_us
      and violation.time_us > 0
      and " at " .. words.time(violation.time_us)
    or ""
  return ("seed %d: %s does not hold%s"):format(seed, violation.invariant, at)
end

---Returns the lines of the report.
---@param failing { seed: integer, result: table }
---@param found { trim: moonclave.sim.trim, result: table, runs: integer, seconds: number, whole: table?, not_again: boolean? }
---@param options { app: string }
---@return string[]
function M.lines(failing, found, options)
  local violation = failing.result.violation
  local lines = { heading(failing.seed, violation), indent(violation.detail) }
  local also = failing.result.also
  if also then
    lines[#lines + 1] = heading(failing.seed, also)
    lines[#lines + 1] = indent(also.detail)
  end

  local whole = found.whole or failing.result
  local strikes, asks = whole.strikes or {}, whole.asks or {}
  if found.not_again then
    lines[#lines + 1] =
      "a second run did not fail: does sim.lua use random numbers or data from elsewhere?"
  elseif found.runs > 0 and whole.happened then
    lines[#lines + 1] = ("shrunk in %.1f s, %s: %s to %d"):format(
      found.seconds,
      format.plural(found.runs, "run"),
      format.plural(#whole.happened, "event"),
      #found.result.happened
    )
  elseif found.runs > 0 then
    lines[#lines + 1] = ("shrunk in %.1f s, %s: %s to %d, %s to %d"):format(
      found.seconds,
      format.plural(found.runs, "run"),
      format.plural(#strikes, "fault"),
      #(found.result.strikes or {}),
      format.plural(#asks, "request"),
      #(found.result.asks or {})
    )
  end

  lines[#lines + 1] = "schedule:"
  collections.append(lines, words.schedule(found.result))
  if found.result.violation.detail ~= violation.detail then
    lines[#lines + 1] = indent(found.result.violation.detail)
  end
  lines[#lines + 1] = "replay: " .. M.replay_command(options, failing.seed, found.trim)
  return lines
end

return M
