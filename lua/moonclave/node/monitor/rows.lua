-- Describes the comparison of SQL rows between the members (src/node/host/sql/compare_rows.h), for
-- health and the metrics.
local M = {}

local MINUTE_US = 60000000
local STALLED_US = 10 * MINUTE_US

---Returns the sorted ids of the members whose rows differ from this node's.
function M.differing(status)
  local ids = {}
  for id in pairs(status.tables_comparison.differing) do
    ids[#ids + 1] = id
  end
  table.sort(ids)
  return ids
end

---Returns the text of the problem if rows differ, or nil. It names only one table.
function M.difference(status)
  local tables, ids = status.tables_comparison.differing, {}
  for _, id in ipairs(M.differing(status)) do
    if not ids[1] or tables[id] == tables[ids[1]] then ids[#ids + 1] = id end
  end
  if not ids[1] then return nil end
  return ("has other rows in the table %s than %s: "):format(
    tables[ids[1]],
    table.concat(ids, ", ")
  ) .. "`moonclave repair doctor --rows` shows the difference, and how to repair it"
end

---Returns the text of the problem if the comparison makes no progress, or nil.
function M.stall(status)
  local age_us = status.tables_comparison.age_us
  if age_us < STALLED_US then return nil end
  return ("has not compared its SQL rows with another member for %d minutes: "):format(
    age_us // MINUTE_US
  ) .. "check that the members keep up, and that the leader has compare_states on"
end

return M
