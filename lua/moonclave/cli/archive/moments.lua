-- The moments that an archive can restore. A moment is the state after one entry: a snapshot, and
-- the log up to there.
--
-- Each entry has a hash of the whole log before it, and so has each snapshot. The archiver and the
-- restore both check that chain, so entries of another history are never applied. The replay is in
-- src/tools/bindings/replica.c.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local iso8601 = require "moonclave.base.iso8601"
local folders = require "moonclave.folders"
local plural = require "moonclave.base.format".plural
local program = require "moonclave.program"
local readers = require "moonclave.cli.backups.reader"
local replicas = require "moonclave.replica"
local storages = require "moonclave.cli.storage"
local temporary_rows = require "moonclave.cli.backups.rows"
local writer = require "moonclave.cli.backups.writer"

local M = {}

-- Small files are applied in batches, because the SQL rows are synced after each batch.
local BATCH_BYTES, BATCH_FILES = 8 << 20, 32
local LAST = math.maxinteger
local HALF_YEAR_S = 182 * 86400
local UNIX_S_MIN, UNIX_S_MAX = 1000000000, 4000000000 -- the years 2001 and 2096

local function text_of(moment)
  return "index "
    .. moment.index
    .. (moment.time_ms and (" (%s)"):format(iso8601.format(moment.time_ms)) or "")
end

-- A time without a zone could be local or in UTC, unless those are the same on this machine. They
-- must be so in both halves of the year, or a command would work in London only in winter.
local function check_zoneless(text, seconds)
  local function offset_at(time) return os.date("%z", time) end
  if offset_at(seconds) == "+0000" and offset_at(seconds + HALF_YEAR_S) == "+0000" then
    return
  end
  local fields = os.date("!*t", seconds)
  fields.isdst = nil
  fail(
    "usage",
    "--to %s needs a time zone, because this machine is not on UTC: append %s for its local time, "
      .. "or Z for UTC",
    text,
    offset_at(os.time(fields))
  )
end

-- Reads the value of --to. Returns the limits { index, before_ms }, or nil if it is not valid.
-- Raises a usage error for an ambiguous time.
function M.parse(text)
  local index = text == "latest" and LAST
    or text:find "^%d+$" and math.tointeger(tonumber(text))
  if index then return { index = index, before_ms = LAST } end
  local before_ms, has_zone = iso8601.parse(text)
  if before_ms and not has_zone then check_zoneless(text, before_ms // 1000) end
  return before_ms and { index = LAST, before_ms = before_ms }
end

-- Calls action(...). Returns its result; or nil and the message, if it finds damage.
local function unless_damaged(action, ...)
  local done, result = pcall(action, ...)
  if done then return result end
  if type(result) ~= "table" or result.code ~= "corrupt" then error(result, 0) end
  return nil, result.message
end

-- ---- times that occur twice ----

---Returns the snapshot from which to search the times that a rewind repeats, or nil.
---@param kept table
---@param rewind table  its file
---@return table?
local function snapshot_before(kept, rewind)
  local base
  for _, file in ipairs(kept.snapshots) do
    if file.index >= rewind.index then break end
    if not base or file.time_ms <= rewind.time_ms then base = file end
  end
  return base
end

---Raises an error if the log has passed a time before `repair time` went back to an earlier one.
---A clock that has only jumped over that time does not count.
---@param terminal table
---@param kept table
---@param rewind table  its file
---@param before_ms integer
local function check_once(terminal, kept, rewind, before_ms)
  -- No earlier entry has a time above the timestamp of the rewind, which spares the search.
  local base, stamp_ms = snapshot_before(kept, rewind), nil
  kept:entries(rewind.index, rewind.index, function(entry) stamp_ms = entry.time_ms end)
  if not base or before_ms > (stamp_ms or LAST) then return end
  local reader <close> = readers.new()
  if not unless_damaged(kept.read_snapshot, kept, terminal, base, reader) then return end

  local rewind_ms, previous_ms, earlier, later =
    reader:system().rewind_ms, base.time_ms, nil, nil
  kept:entries(base.index + 1, LAST, function(entry)
    if entry.damaged then return false end
    if entry.index > rewind.index and not earlier then return true end
    local time_ms = entry.time_ms - rewind_ms
    if previous_ms < before_ms and before_ms <= time_ms then
      if entry.index > rewind.index then
        later = entry.index - 1
      elseif previous_ms > rewind.time_ms or time_ms // 1000 == before_ms // 1000 then
        earlier = entry.index - 1
      end
    end
    if entry.type == "rewind" then rewind_ms = math.max(rewind_ms, entry.payload.total_ms) end
    previous_ms = entry.time_ms - rewind_ms
    return later ~= nil
  end)

  if not earlier then return end
  fail(
    "conflict",
    "%s occurs twice, because entry %d has set the time back: use --to %d for the moment before "
      .. "that entry, or --to %s for the moment after it",
    iso8601.format(before_ms),
    rewind.index,
    earlier,
    later or "latest"
  )
end

---Returns the index of the last entry that set the time back to before the given time, or 0. All
---entries up to that index count as earlier, whatever their own times are.
---@param terminal table
---@param kept table
---@param before_ms integer
---@return integer
local function last_rewind(terminal, kept, before_ms)
  local index = 0
  for _, file in ipairs(kept.rewinds) do
    if file.time_ms < before_ms then
      if before_ms ~= LAST then check_once(terminal, kept, file, before_ms) end
      index = file.index
    end
  end
  return index
end

-- ---- one moment ----

-- Returns a snapshot as read_snapshot does, with a `replica` that has its state. Writes its SQL
-- tables to a file.
local function load(terminal, kept, file, tables_path)
  local reader <close>, pieces = readers.new(true), {}
  local tables <close> = storages.create(tables_path)
  local base = kept:read_snapshot(
    terminal,
    file,
    reader,
    function(data) pieces[#pieces + 1] = data end,
    function(rows) storages.written(tables_path, tables:write(rows)) end
  )
  storages.written(tables_path, tables:flush())
  base.replica, base.time_ms, base.checked = replicas.new(), file.time_ms, base.index
  base.replica:restore(base.meta, pieces)
  return base
end

-- Loads the newest snapshot within the limits that is not damaged.
local function load_base(terminal, kept, to, tables_path)
  local damage
  for at = #kept.snapshots, 1, -1 do
    local file = kept.snapshots[at]
    local is_earlier = to.before_ms == LAST or not file.is_held and file.time_ms < to.before_ms
    if file.index <= to.index and (file.index < to.rewind or is_earlier) then
      local base, why = unless_damaged(load, terminal, kept, file, tables_path)
      if base then return base end
      if at > 1 then terminal:print(why .. "; trying an older snapshot") end
      damage = damage or { why = why, after = kept.snapshots[at + 1] }
    end
  end

  if not damage then
    fail(
      "not_found",
      "the archive begins later: its oldest moment is %s",
      text_of(kept.snapshots[1])
    )
  end
  fail(
    "corrupt",
    "%s, and there is no older snapshot to begin with%s",
    damage.why,
    damage.after
        and (". The next snapshot is at %s: --to %d"):format(
          text_of(damage.after),
          damage.after.index
        )
      or ""
  )
end

local function snapshot_after(kept, index)
  for _, file in ipairs(kept.snapshots) do
    if file.index > index then return file end
  end
end

-- Announces the SKIP entries of a piece whose files are missing. That is too late, and raises an
-- error, if the skipped entry is already applied.
local function announce_skips(kept, base, log, applied)
  for _, bytes in ipairs(log.unusual) do
    local entry = folders.entry(bytes)
    local missing = entry.type == "skip" and kept:missing_file_of(entry)
    if missing and entry.payload.index > applied then
      base.replica:skip(bytes)
    elseif missing and entry.payload.index > base.index then
      fail(
        "corrupt",
        "%s. The last restorable moment is --to %d",
        missing,
        entry.payload.index - 1
      )
    end
  end
end

-- Explains a limit that lies after the last entry. A number may not have been meant as an index of
-- the log. The possible meanings overlap, so the message offers one instead of choosing it.
local function why_beyond(number, last_index, epoch)
  if number == LAST or number < UNIX_S_MIN then return "the archive ends before that moment" end
  local text = ("%d is not an index of the archived log"):format(number)
  if number > epoch and number - epoch <= last_index then
    return ("%s. If it is a ctx.index, use --to %d"):format(text, number - epoch)
  end
  local time_ms = number < UNIX_S_MAX and number * 1000 or number
  if time_ms >= UNIX_S_MIN * 1000 and time_ms < UNIX_S_MAX * 1000 then
    return ("%s. If it is a Unix time, use --to %s"):format(text, iso8601.format(time_ms))
  end
  return text
    .. ". After a restore, ctx.index is ahead of the log's index by ctx.epoch: give a time, or "
    .. "find the entry with `moonclave inspect log`"
end

-- Applies the log after the moment `from`, within the limits. Returns the last moment, and an error
-- if that is too early. Raises base.checked to the last index at which a file's hash has matched.
local function replay(terminal, kept, base, from, to, folder)
  local moment, batch, hashes, size = from, {}, {}, 0
  local function apply()
    if batch[1] then
      moment =
        base.replica:advance(table.concat(batch), to.index, to.before_ms, to.rewind, folder)
    end
    for _, recorded in ipairs(hashes) do
      if base.replica:check_hash(recorded.index, recorded.hash) then
        base.checked = recorded.index
      end
    end
    batch, hashes, size = {}, {}, 0
    terminal:wait_text("replaying: " .. text_of(moment))
    return moment.stopped or moment.restored or moment.index == to.index
  end

  if base.index == to.index then return base end
  for _, bytes in ipairs(from == base and kept:skips_after(base.index) or {}) do
    base.replica:skip(bytes)
  end

  local err = kept:walk(from.index, from.chain, function(log)
    announce_skips(kept, base, log, moment.index)
    batch[#batch + 1], size = log.bytes, size + log.size
    hashes[#hashes + 1] = log.recorded
    return (size >= BATCH_BYTES or #batch == BATCH_FILES or log.index >= to.index) and apply()
  end)
  local arrived, later = apply(), snapshot_after(kept, moment.index)
  terminal:wait_text(nil)

  if moment.restored then
    return { index = moment.index - 1 }, {
      code = "not_found",
      message = ("entry %d restores a backup, whose SQL tables are not in the log"):format(
        moment.index
      ),
    }
  end

  if arrived or not err and not later and to.index == LAST and to.before_ms == LAST then
    return moment
  end
  return moment,
    err or {
      code = "not_found",
      message = later and files.gap(moment.index + 1, later.index)
        or why_beyond(to.index, moment.index, base.replica:epoch()),
    }
end

-- Returns true if a piece of the log raises the level beyond those that this program runs.
local function has_later_level(log)
  for _, bytes in ipairs(log.unusual) do
    local entry = folders.entry(bytes)
    if entry.type == "level" and entry.payload.level > channel.level_max then return true end
  end
  return false
end

-- Checks a moment that lies between two hashes, by continuing the replay up to the next one.
-- Entries that no hash follows are not applied, because they may have crashed the nodes.
local function replay_to_next_hash(terminal, kept, base, moment, folder)
  local recorded
  kept:walk(moment.index, nil, function(log)
    if has_later_level(log) then return true end
    recorded = log.recorded
    return recorded
  end)
  if not recorded then return end
  local to = { index = recorded.index, before_ms = LAST, rewind = 0 }
  replay(terminal, kept, base, { index = moment.index }, to, folder)
end

local function has_bytes(path)
  local file <close> = io.open(path, "rb")
  return file and file:read(0) ~= nil
end

-- Writes the backup of a moment into a temporary folder, and returns its path. If the archive lacks
-- that moment, the error says why, and which moments it has instead.
-- With `verifies`, SQLite checks the tables. A replay that differs from a recorded hash is an
-- error, unless to.ignores_hashes is set. The second result is the number of entries that no
-- hash confirms. amend(replica, index), if given, is called before the backup is written.
function M.make_backup(terminal, kept, to, folder, verifies, amend)
  local path, tables = folder .. "/backup", folder .. "/tables.db"
  program.protect_output(
    kept.storage.via and kept.storage.scratch .. "/fetched",
    kept.storage.via and kept.storage.scratch,
    table.unpack(backups.temporary_paths(folder))
  )

  local ignores_hashes = to.ignores_hashes
  local rewind = last_rewind(terminal, kept, to.before_ms)
  to = { index = to.index, before_ms = to.before_ms, rewind = rewind }
  local base = load_base(terminal, kept, to, tables)
  collectgarbage()
  if ignores_hashes then base.replica:ignore_hashes() end

  local moment, err = replay(terminal, kept, base, base, to, folder)
  if err then
    local later = snapshot_after(kept, moment.index)
    fail(
      err.code,
      "%s. The last restorable moment is %s: --to %d%s",
      err.message,
      text_of(moment),
      moment.index,
      later and (". The next snapshot is at %s"):format(text_of(later)) or ""
    )
  end

  if amend then amend(base.replica, moment.index) end
  writer.write(path, base.replica, base.cluster, folder)
  if verifies and has_bytes(tables) then backups.check_tables(kept.storage.place, folder) end

  if base.checked < moment.index and not ignores_hashes then
    unless_damaged(replay_to_next_hash, terminal, kept, base, moment, folder)
  end
  if base.checked < moment.index then
    terminal:print(
      (
        "warning: no hash confirms the replay of entries %d to %d: another release than the "
        .. "cluster's may give them a different outcome"
      ):format(base.checked + 1, moment.index)
    )
  end

  os.remove(tables)
  base.replica = nil
  collectgarbage()
  return path, math.max(moment.index - base.checked, 0)
end

-- ---- all moments ----

-- The results of a verification: the lists `problems` and `notes`, and the exit code `status`.
local Findings = {}
Findings.__index = Findings

function Findings:add(code, message)
  if message ~= self.problems[#self.problems] then table.insert(self.problems, message) end
  self.status = math.max(self.status, code == "corrupt" and 70 or 1)
end

function Findings:note(format, ...) table.insert(self.notes, format:format(...)) end

local function check_snapshot(terminal, kept, file)
  local reader <close> = readers.new()
  local copy <close> = temporary_rows.new "-"
  local base = kept:read_snapshot(
    terminal,
    file,
    reader,
    nil,
    function(rows) copy:feed(rows) end
  )
  if copy.folder then backups.check_tables(kept.storage:path(file.name), copy.folder) end
  base.time_ms, base.rewind_ms = file.time_ms, reader:system().rewind_ms
  return base
end

-- Reports an entry that restores a backup. The moments from there to the next snapshot are missing.
local function check_restore(kept, entry, findings)
  local later = snapshot_after(kept, entry.index - 1)
  if not later then
    findings:add(
      "not_found",
      ("entry %d restores a backup, and no snapshot follows it"):format(entry.index)
    )
  elseif later.index > entry.index then
    findings:note(
      "entry %d restores a backup, so the moments %d to %d cannot be restored",
      entry.index,
      entry.index,
      later.index - 1
    )
  end
end

-- Returns the moments that follow from a snapshot, as { from, to }, and the error that ends them,
-- if any.
local function check_range(kept, base, findings)
  local last, rewind_ms = nil, base.rewind_ms
  local function check_piece(log)
    last = log
    for _, bytes in ipairs(log.unusual) do
      local entry = folders.entry(bytes)
      local missing = kept:missing_file_of(entry)
      if missing then findings:add("corrupt", missing) end
      if entry.type == "rewind" then
        rewind_ms = math.max(rewind_ms, entry.payload.total_ms)
      elseif files.needs_snapshot(entry) then
        check_restore(kept, entry, findings)
      end
    end
  end

  local err = kept:walk(
    base.index,
    base.chain,
    check_piece,
    function(problem) findings:add("corrupt", problem) end
  )

  local from, final = { index = base.index, time_ms = base.time_ms }, nil
  if not last then return { from = from, to = from }, err end
  for bytes in files.each(last) do
    final = bytes
  end
  return {
    from = from,
    to = { index = last.index, time_ms = folders.entry(final).time_ms - rewind_ms },
  },
    err
end

-- Checks each snapshot, and the log after it. Returns the ranges of moments, oldest first.
local function check_ranges(terminal, kept, findings)
  local ranges, err = {}, nil
  for _, file in ipairs(kept.snapshots) do
    local base, damage = unless_damaged(check_snapshot, terminal, kept, file)
    local last = ranges[1] and ranges[#ranges].to.index

    if not base then
      findings:add("corrupt", damage)
    elseif last and base.index <= last then
      -- The log is already checked, but it must also continue this snapshot.
      local foreign = base.index < last
        and kept:walk(base.index, base.chain, function() return true end)
      if foreign then
        findings:add(
          "corrupt",
          ("the log does not continue %s"):format(kept.storage:path(file.name))
        )
      end
    else
      if last and not err then findings:add("not_found", files.gap(last + 1, base.index)) end
      ranges[#ranges + 1], err = check_range(kept, base, findings)
      if err then findings:add(err.code, err.message) end
    end
  end
  return ranges
end

-- Reads all snapshots, and the log after them. Returns { cluster, snapshots, ranges, problems },
-- the same as text, and the exit code: 70 for damage, and 1 for a gap.
function M.verify(terminal, kept)
  local findings = setmetatable({ problems = {}, notes = {}, status = 0 }, Findings)
  local ranges, problems, notes =
    check_ranges(terminal, kept, findings), findings.problems, findings.notes

  local skips, damage = unless_damaged(kept.skips_after, kept, 0)
  if not skips then findings:add("corrupt", damage) end
  if not kept.cluster then findings:add("corrupt", "the file cluster-ID is missing") end
  if not kept.logs[1] then findings:add("not_found", "the archive has no log file") end

  -- The first log file normally begins before the oldest snapshot, but does not end there.
  local oldest = kept.snapshots[1].index
  if kept.logs[2] and kept.logs[2].index <= oldest + 1 and kept.logs[1].index < oldest then
    findings:note(
      "the moments %d to %d precede the oldest snapshot, and cannot be restored",
      kept.logs[1].index,
      oldest - 1
    )
  end

  local lines = {
    ("%s: an archive of cluster %s, with %s%s"):format(
      kept.storage.place,
      kept.cluster or "unknown",
      plural(#kept.snapshots, "snapshot"),
      problems[1] and "" or "; all checksums match"
    ),
  }
  for _, range in ipairs(ranges) do
    lines[#lines + 1] = ("restores  %s to %s"):format(text_of(range.from), text_of(range.to))
  end
  for _, note in ipairs(notes) do
    lines[#lines + 1] = "note      " .. note
  end
  for _, problem in ipairs(problems) do
    lines[#lines + 1] = "problem   " .. problem
  end

  return {
    cluster = kept.cluster,
    snapshots = #kept.snapshots,
    ranges = ranges,
    problems = problems,
  },
    table.concat(lines, "\n  "),
    findings.status
end

return M
