-- Compares the program with the records of a level, and updates them (README.md).
local channel = require "moonclave.channel"
local measure = require "rules.behaviour.measure"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local source = require "rules.behaviour.source"

local M = {}

local FOLDER = "spec/rules/behaviour/"
local FROZEN = [[
this change alters the replicated behaviour of level %d, which is frozen:
%s
Nodes of two releases would reach different states from the same log. Keep the old behaviour at this
level, and add a level for the new one.
See src/replicated/README.md, "Changing replicated behaviour".
Advice for an error belongs in src/base/advice.c, and needs no level. If a text, a constant or an edit
of a Lua file cannot affect any outcome, see spec/rules/behaviour/README.md.]]
local STALE = [[
the records of level %d are out of date:
%s
No release depends on these lines yet. If the change is intended, run `make behaviour`.
See src/replicated/README.md, "Changing replicated behaviour".]]

local function path_of(level) return ("%slevel-%d.txt"):format(FOLDER, level) end

local function read_set(path)
  local set = {}
  local file <close> = io.open(path)
  for _, line in ipairs(file and releases.read_lines(path) or {}) do
    set[line] = true
  end
  return set
end

---Returns true if a level can no longer change, given the newest level and the kept releases.
function M.is_frozen(level, level_max, kept)
  for _, release in ipairs(kept) do
    if release.level >= level then return true end
  end
  return level < level_max
end

---Returns { level, is_frozen, recorded, current }. The last two are sets of lines.
function M.survey(level)
  local recorded, current = read_set(path_of(level)), measure.records(level)
  -- The source also has the texts and constants of later levels.
  for line in pairs(source.records()) do
    current[line] = level == channel.level_max or recorded[line]
  end
  local exceptions = source.exceptions()
  for _, lines in ipairs { current, recorded } do
    for line in pairs(lines) do
      local key = line:match "^constant %S+" or line:match "^text .*"
      if exceptions[key] then current[line] = recorded[line] end
    end
  end
  local is_frozen = M.is_frozen(level, channel.level_max, releases.kept())
  return { level = level, is_frozen = is_frozen, recorded = recorded, current = current }
end

---Returns nil if a survey has no differences. Otherwise returns a message, and whether the records
---must not be updated. A frozen level can only gain new probes.
function M.compare(survey)
  local lines, alters = {}, false
  for line in pairs(survey.recorded) do
    if not survey.current[line] then
      lines[#lines + 1], alters = "  was: " .. line, true
    end
  end
  for line in pairs(survey.current) do
    if not survey.recorded[line] then
      lines[#lines + 1], alters = "  now: " .. line, alters or not line:find "^probe "
    end
  end
  if #lines == 0 then return nil end
  table.sort(lines, function(a, b) return a:sub(8) < b:sub(8) end)
  local is_forbidden = survey.is_frozen and alters
  local message = is_forbidden and FROZEN or STALE
  return message:format(survey.level, table.concat(lines, "\n")), is_forbidden
end

---Writes the records of each level that the program runs. Raises if a frozen level has changed.
function M.update()
  for level = channel.level_min, channel.level_max do
    local survey = M.survey(level)
    local message, is_forbidden = M.compare(survey)
    if is_forbidden then error(message, 0) end
    local lines = { "# Written by `make behaviour`. See README.md." }
    for line in pairs(survey.current) do
      lines[#lines + 1] = line
    end
    table.sort(lines)
    shell.write(path_of(level), table.concat(lines, "\n") .. "\n")
  end
end

return M
