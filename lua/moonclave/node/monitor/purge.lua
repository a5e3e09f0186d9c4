-- Reads the progress of a purge (src/node/host/entries/purge.c) from a node's status, for
-- `moonclave purge` and the health rules.
local M = {}

-- From this size on, src/node/tables/integrity/checksums.c no longer scrubs all pages.
local SCRUBBED_BYTES = 64 << 30

--- Returns what the node is waiting for, as far as its status shows that, or nil if it has finished
-- the purge at `index` and every later one.
function M.obstacle(status, index)
  if status.purge_index < index then
    return ("it has applied the log only up to index %d"):format(status.applied_index)
  elseif status.purged_index == status.purge_index then
    return nil
  elseif (status.snapshot.staged or 0) > 0 then
    return "a restore is in progress: wait for it, or run `moonclave restore --abort`"
  elseif status.snapshot.index < index then
    return status.snapshot.lacks_space and "its disk has no space for a snapshot"
      or "it has not finished a snapshot"
  elseif status.first_index <= index then
    return "it keeps its log for a follower that is behind"
  elseif status.archive.expected and status.archive.index < status.first_index - 1 then
    return "it keeps its log for the archiver: start that, or run `moonclave backup --unfollow`"
  end

  local may_lack_space = (status.disk_free_bytes or math.huge) < 3 * status.tables_file.bytes
  return "it is rewriting its files, or a backup, a restore, a copy for another node or a long "
    .. "SQL read still uses them, or its log says that it cannot empty DATA.removed"
    .. (
      may_lack_space and ", or it needs more disk space to rebuild a search index or a table"
      or ""
    )
end

--- Returns why the node may have deleted data although it has finished a purge, or nil.
function M.remains(status)
  if status.work_held == nil then -- The field is as new as the deletion of these remains.
    return "its older release keeps DATA.removed and some integer keys of deleted rows: "
      .. "upgrade it, and purge again"
  end
  if type(status.recovery_copy) == "string" then
    return ("`repair recover` has saved its old data in %s: delete that folder"):format(
      status.recovery_copy
    ) .. " once you no longer need to undo the recovery, and purge again"
  end
  if status.tables_file.bytes < SCRUBBED_BYTES then return nil end
  return "its tables.db has 64 GiB or more, so some pages may keep parts of deleted rows"
end

return M
