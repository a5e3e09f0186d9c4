-- The report of `upgrade check`, which is also its JSON:
--   passed                         true if there are no problems
--   release, level_min, level_max  of this program
--   level                          of the cluster
--   replay                         if it has matched: { node, first, last, commands, timers }
--   app                            if it was tried: { hash, levels = those at which it loads }
--   problems, warnings, not_covered   lists of { kind, text }
--   hidden                         true if labels stand for data in those texts
local masks = require "moonclave.cli.deploy.report.mask"
local plural = require "moonclave.base.format".plural

local M = {}

local LISTS =
  { { "not_covered", "not covered" }, { "warnings", "warning" }, { "problems", "problem" } }

---Appends a finding to one of the report's lists. The last arguments are those of string.format.
function M.add(list, kind, format, ...)
  list[#list + 1] = { kind = kind, text = format:format(...) }
end

-- Formats a range of levels, as "level 5" or "levels 5 to 6".
local function range_of(min, max)
  return min == max and "level " .. min or ("levels %d to %d"):format(min, max)
end

---Returns the report as text. The most important lines come last.
function M.text(report)
  local lines, replay, app = {}, report.replay, report.app
  local function line(label, format, ...)
    lines[#lines + 1] = ("%-13s"):format(label .. ":") .. format:format(...)
  end

  local levels = range_of(report.level_min, report.level_max)
  line("program", "release %s, which runs %s", report.release, levels)
  line("cluster", "level %d", report.level)
  if replay then
    line(
      "replay",
      "entries %d to %d, with %s and %s, give the same results as on %s",
      replay.first,
      replay.last,
      plural(replay.commands, "command"),
      plural(replay.timers, "timer"),
      replay.node
    )
  end
  if app and app.levels[1] then
    line(
      "app",
      "fsm.lua of %s loads at level %s",
      app.hash,
      (table.concat(app.levels, ", "):gsub(", (%d+)$", " and %1"))
    )
  end

  if report.hidden then line("hidden", "%s", masks.NOTE) end
  for _, list in ipairs(LISTS) do
    for _, finding in ipairs(report[list[1]]) do
      line(list[2], "%s", finding.text)
    end
  end

  lines[#lines + 1] = report.passed and "passed: you can upgrade the nodes, one at a time"
    or ("failed with %s: do not upgrade the nodes to this program"):format(
      plural(#report.problems, "problem")
    )
  return table.concat(lines, "\n")
end

return M
