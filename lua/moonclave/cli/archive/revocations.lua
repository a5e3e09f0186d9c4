-- Finds the tokens that an archive revokes after a given moment. A backup of that moment gets them
-- too, because a new cluster with the same secret would otherwise accept those tokens again.
local folders = require "moonclave.folders"
local fsm = require "moonclave.fsmcore"
local readers = require "moonclave.cli.backups.reader"
local tree = require "moonclave.cli.stored.tree"

local M = {}

-- A later file may be damaged, or of a later release. That must not prevent the restore.
local UNREADABLE = { corrupt = true, io_error = true, not_found = true, version = true }

---Calls action(...), and returns its result, or nil if it has met an unreadable file.
---@param action function
---@param ... any
---@return any
local function if_readable(action, ...)
  local done, result = pcall(action, ...)
  if done then return result end
  if type(result) ~= "table" or not UNREADABLE[result.code] then error(result, 0) end
  return nil
end

---Calls take(name) for each name that a snapshot has revoked. Returns the snapshot's index.
---@param terminal table
---@param kept table
---@param file table
---@param take fun(name: string)
---@return integer
local function read_snapshot(terminal, kept, file, take)
  local reader <close> = readers.new()
  kept:read_snapshot(terminal, file, reader)
  local _, system = reader:roots()
  for name in tree.entries(fsm.new(), system, "revoked") do
    take(name)
  end
  return file.index
end

---Calls take(name) for each name that the log revokes after an index. Returns the first entry that
---is missing or unreadable, if there is one.
---@param kept table
---@param index integer
---@param take fun(name: string)
---@return integer?
local function read_log(kept, index, take)
  local missing
  for at, file in ipairs(kept.logs) do
    local following = kept.logs[at + 1]
    if not following or following.index > index + 1 then
      if file.index > index + 1 then missing = missing or index + 1 end
      index = math.max(index, file.index - 1)

      local log = if_readable(kept.read_log, kept, file, index)
      for _, bytes in ipairs(log and log.unusual or {}) do
        local entry = folders.entry(bytes)
        if entry.type == "settings" and entry.payload.revoked then
          take(entry.payload.revoked)
        end
      end
      index = log and log.index or index
      if not following and (not log or log.problem) then missing = missing or index + 1 end
    end
  end
  return missing or (index < kept.snapshots[#kept.snapshots].index and index + 1 or nil)
end

---Calls take(name) for at least each name that the archive revokes after the entry at `index`.
---Prints a warning if a part of the archive cannot be searched.
---@param terminal table
---@param kept table  an open archive (files.lua)
---@param index integer
---@param take fun(name: string)
function M.each_after(terminal, kept, index, take)
  -- A revocation is never undone, so the newest snapshot has all earlier ones, even those in a gap.
  for at = #kept.snapshots, 1, -1 do
    local file = kept.snapshots[at]
    if file.index <= index then break end
    index = if_readable(read_snapshot, terminal, kept, file, take) or index
  end

  local missing = read_log(kept, index, take)
  if not missing then return end
  terminal:warn(
    (
      "the archive cannot be read completely after entry %d. If you have revoked tokens "
      .. "since then, and restore into a new cluster, revoke them again"
    ):format(missing - 1)
  )
end

return M
