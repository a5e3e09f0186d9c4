-- Describes the data folder of a stopped node, for `repair doctor` and `repair recover`. `about` is
-- the folder's description from moonclave.folders.
local channel = require "moonclave.channel"

local M = {}

M.NO_CLUSTER = ("0"):rep(16) -- the cluster id of a node that was never a member
-- A node can still start if problems are found in these parts.
M.TOLERATED = { watermark = true, dropped = true }

-- Adds a finding if a node would stop in the log, at a level that this program does not support.
local function check_levels(folder, about, findings)
  if not about.last_entry then return end
  local first = math.max(about.first_entry, about.snapshot and about.snapshot.index + 1 or 0)
  folder:entries(first, about.last_entry, function(entry)
    local level = (entry.type == "init" or entry.type == "level")
      and not entry.raw
      and (entry.payload or {}).level
    if not level or level >= channel.level_min and level <= channel.level_max then
      return false
    end

    local text = ("it sets level %d, which this program does not support"):format(level)
    if level < channel.level_min then text = text .. ": " .. channel.upgrade_steps(level) end
    table.insert(findings, {
      part = "log",
      offset = 0,
      code = "version",
      file = about.folder,
      index = entry.index,
      other_release = true,
      text = text,
    })
    return true
  end)
end

-- Returns the findings of folder:check(progress), and one for an unsupported level in the log.
function M.check(folder, progress)
  local findings = folder:check(progress)
  check_levels(folder, folder:about(), findings)
  return findings
end

-- Returns the folder's node among the members, or nil if it is not a member or its identity cannot
-- be read.
function M.own(about)
  for _, server in ipairs(about.servers) do
    if server.id == about.id and server.incarnation == about.incarnation then return server end
  end
end

function M.voters(about)
  local voters = 0
  for _, server in ipairs(about.servers) do
    voters = voters + (server.role == "voter" and 1 or 0)
  end
  return voters
end

-- Returns true if the log of one folder ends with a more recent entry than that of the other.
function M.is_ahead(one, other)
  if one.last_term ~= other.last_term then return one.last_term > other.last_term end
  return one.last_index > other.last_index
end

local function owner(about)
  if not about.id then return "a node whose identity cannot be read" end
  if about.cluster == M.NO_CLUSTER then
    return ("node %s, which was never a member"):format(about.id)
  end
  return ("node %s, cluster %s"):format(about.id, about.cluster)
end

-- Describes the node, its term, log, snapshot and members, as far as they are known.
function M.describe(about)
  local lines = { ("%s: %s"):format(about.folder, owner(about)) }
  local function add(text, ...) lines[#lines + 1] = "  " .. text:format(...) end

  if about.term then
    add(
      "term %d, %s",
      about.term,
      about.voted_for ~= "" and "voted for " .. about.voted_for or "no vote"
    )
  end
  if about.last_entry then
    add(
      "log: entries %d to %d, the last of term %d",
      about.first_entry,
      about.last_entry,
      about.last_term
    )
  end
  local snapshot = about.snapshot
  if snapshot then
    add("snapshot: at %d of term %d, %d bytes", snapshot.index, snapshot.term, snapshot.size)
  end

  local members = {}
  for i, server in ipairs(about.servers) do
    members[i] = ("%s %s%s"):format(
      server.id,
      server.address or "-",
      server.role == "voter" and "" or " (learner)"
    )
  end
  if members[1] then
    add("members, as of entry %d: %s", about.servers_index, table.concat(members, ", "))
  end
  return table.concat(lines, "\n")
end

-- Checks the SQL tables as folder:tables() does. A file that is older than the snapshot counts as
-- damaged too.
function M.tables(folder)
  local tables = folder:tables()
  if tables and not tables.damage and tables.index < tables.needed then
    tables.damage = string.format(
      "tables.db: it has the rows up to index %d, and the snapshot needs them up to %d",
      tables.index,
      tables.needed
    )
  end
  return tables
end

-- Returns true if the node's state had diverged, and was not repaired before the node stopped.
function M.diverged(about)
  local file <close> = io.open(about.folder .. "/diverged")
  return file ~= nil
end

return M
