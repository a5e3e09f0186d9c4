-- Texts that several commands show: the table of members, how long commits take, and the
-- idempotency keys.
local format = require "moonclave.cli.base.format"
local printer = require "moonclave.cli.printer"

local M = {}

M.MEMBER_COLUMNS = { "id", "address", "role", "state", "match", "lag", "contact" }

local SILENT_MS = 3000 -- a busy member may pause for less

local function labels_of(member)
  local labels = {}
  for name, text in pairs(member.labels or {}) do
    labels[#labels + 1] = name .. "=" .. text
  end
  table.sort(labels)
  return labels[1] and table.concat(labels, ",")
end

-- Returns the rows and columns of the table of members. There is a column for labels only if a
-- member has labels.
function M.member_rows(members)
  local rows, columns = {}, { table.unpack(M.MEMBER_COLUMNS) }
  for i, member in ipairs(members) do
    local row = setmetatable({
      labels = labels_of(member),
      contact = member.contact_ms and ("%d ms"):format(member.contact_ms),
    }, { __index = member })
    if member.heard == false and (member.contact_ms or math.huge) >= SILENT_MS then
      row.state = "silent"
    end
    if row.labels then columns[#M.MEMBER_COLUMNS + 1] = "labels" end
    rows[i] = row
  end
  return rows, columns
end

function M.members(members)
  local rows, columns = M.member_rows(members)
  return printer.columns(rows, { columns = columns })
end

--- Returns a line for each group of members that run the same releases. `servers` is the list of a
--- health report. Members whose releases are not known are left out.
function M.releases(servers)
  local lines, ids = {}, {}
  for _, one in ipairs(servers) do
    if one.version then
      local text = ("Moonclave %s, %s, Lua %s, SQLite %s"):format(
        one.version,
        one.level_min == one.level_max and "level " .. one.level_max
          or ("levels %d to %d"):format(one.level_min, one.level_max),
        one.lua,
        one.sqlite
      )
      if not ids[text] then
        lines[#lines + 1], ids[text] = text, {}
      end
      table.insert(ids[text], one.id)
    end
  end
  for i, text in ipairs(lines) do
    lines[i] = table.concat(ids[text], ", ") .. ": " .. text
  end
  return lines
end

-- Says how long commits took in the last seconds, as in "p50 1.2 ms, p99 4.1 ms". `status` is the
-- leader's. Returns nil if there were no commits.
function M.latency(status)
  local latency = status.commit_latency
  return latency
    and ("p50 %s, p99 %s"):format(
      format.duration(latency.p50_us / 1e6),
      format.duration(latency.p99_us / 1e6)
    )
end

-- Describes how long idempotency keys are retained. Returns nil if no key is stored.
function M.keys(figures)
  if (figures.keys or 0) == 0 then return nil end
  return ("idempotency keys: %d, reaching back %s"):format(
    figures.keys,
    format.duration(figures.key_reach_ms / 1000)
  )
end

return M
