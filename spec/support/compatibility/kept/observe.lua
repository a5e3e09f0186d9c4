-- Describes what this program makes of the `data`, `backup` and `archive` in a folder. Each public
-- function returns a list of lines, which a release records and later programs must reproduce.
-- No line may depend on the machine, the date, or the releases of Lua and SQLite.
local formats = require "native.formats"
local json = require "moonclave.json"
local must = require "support.compatibility.kept.nodes".must
local sha256 = require "moonclave.sha256"
local shell = require "support.shell"

local M = {}

local ROWS_SHOWN = 120

local function json_lines(...)
  local values = shell.lines(must(...))
  for i, line in ipairs(values) do
    values[i] = json.decode(line)
  end
  return values
end

local function add(lines, format, ...) lines[#lines + 1] = format:format(...) end

local function digest(bytes) return sha256.hex(bytes):sub(1, 16) end

local function about(backup) return json.decode(must("restore", "--verify", backup, "--json")) end

---Replaces the further rows of each large table by their digest, which keeps a record small. Lines
---that are already shortened stay as they are.
---@param lines string[]
---@return string[]
function M.shorten(lines)
  local short, counts, further = {}, {}, {}
  for _, line in ipairs(lines) do
    local name = line:match '^{"table":"([^"]*)","row":'
    if name then counts[name] = (counts[name] or 0) + 1 end
    table.insert(name and counts[name] > ROWS_SHOWN and further or short, line)
  end
  if further[1] then
    add(short, "%d further rows have the digest %s", #further, digest(table.concat(further)))
  end
  return short
end

---The position and the hash of the backup, and its values and rows.
function M.backup(folder)
  local found = about(folder .. "/backup")
  local lines = {}
  for _, field in ipairs { "index", "time_ms", "state_hash", "app", "sessions", "keys" } do
    add(lines, "%s %s", field, assert(found[field], field))
  end
  local exported = shell.lines(must("export", "--backup", folder .. "/backup"))
  table.move(exported, 2, #exported - 1, #lines + 1, lines) -- without its head and its end
  return M.shorten(lines)
end

local function add_replay(lines, name, path, from)
  for _, entry in ipairs(json_lines("inspect", "replay", path, "--json", "--from=" .. from)) do
    local prefix = ("%s: entry %d"):format(name, entry.index)
    for _, timer in ipairs(entry.timers or {}) do
      add(lines, "%s fires timer %d: %s", prefix, timer.timer, timer.code)
    end
    if entry.command then
      add(
        lines,
        "%s replies to %s: %s",
        prefix,
        entry.command,
        json.encode { entry.code, entry.answer }
      )
    end
    add(lines, "%s gives the hash %s", prefix, entry.state_hash)
  end
  local profile = must("inspect", "replay", path, "--json", "--profile", "--from=" .. from)
  for _, call in ipairs(json.decode(profile).calls) do
    add(lines, "%s: %s takes %d steps in %d calls", name, call.name, call.steps, call.calls)
  end
end

-- Returns the first part of a backup (src/node/store/snapshot/backup.h). The SQL tables that follow
-- it are pages of SQLite, which differ between its releases.
local function snapshot_in(backup)
  local block_size, meta_size = string.unpack("<I4I4", backup, 9)
  local size = assert(formats.meta_decode(backup:sub(49, 48 + meta_size))).size
  return backup:sub(1, 48 + meta_size + size + 8 * math.ceil(size / block_size))
end

---The replies, hashes and step counts in replays of the data folder, from its first entry and from
---its snapshot. Also the bytes of the snapshot that a replay of the archive writes.
function M.replay(folder)
  local lines, latest = {}, folder .. "/latest"
  add_replay(lines, "log", folder .. "/data", 1)
  add_replay(lines, "tail", folder .. "/data", about(folder .. "/backup").index + 1)
  must("restore", folder .. "/archive", "--to=latest", "--output", latest)
  add(lines, "archive: gives the hash %s", about(latest).state_hash)
  add(
    lines,
    "archive: gives a snapshot with the digest %s",
    digest(snapshot_in(shell.read(latest)))
  )
  os.remove(latest)
  return lines
end

-- The table _unfinished and the journal's row of `meta` exist only at times. FTS5 defines the
-- tables behind a search index itself.
local SCHEMA = "SELECT sql FROM sqlite_master WHERE name NOT LIKE 'sqlite%' "
  .. "AND name <> '_unfinished' AND name NOT GLOB '*_search_*'"
local VERSIONS = "SELECT 'version', * FROM pragma_user_version; "
  .. "SELECT 'meta', key, hex(substr(bytes, 1, 1)) FROM meta WHERE key <> 6"

---The versions of the files, the schemas of the databases, and the fields of the entries. These
---are the same for each run of a scenario.
function M.formats(folder)
  local lines = {}
  for _, path in ipairs(shell.tree(folder)) do
    if path:find "backup$" or path:find "^data/snapshot%-%d$" then
      add(
        lines,
        "file: %s, version %d",
        string.unpack("c4B", shell.read(folder .. "/" .. path))
      )
    elseif path:find "%.log$" or path:find "/acknowledged$" then
      add(lines, "file: %s", shell.read(folder .. "/" .. path):sub(1, 4))
    end
  end
  local copy <close> = shell.folder() -- sqlite3 may write to the files that it opens.
  shell.must("cp '%s'/data/*.db* '%s'", folder, copy.path)
  local queries = { ["moonclave.db"] = SCHEMA .. "; " .. VERSIONS, ["tables.db"] = SCHEMA }
  for name, sql in pairs(queries) do
    local rows =
      shell.must("sqlite3 -batch -init /dev/null '%s/%s' %s", copy.path, name, shell.quote(sql))
    for _, row in ipairs(shell.lines(rows)) do
      add(lines, "%s: %s", name, row)
    end
  end
  for _, entry in ipairs(json_lines("inspect", "log", folder .. "/data", "--json")) do
    -- The leader's own entries depend on timing.
    if entry.type ~= "noop" then
      for field, value in
        pairs(type(entry.payload) == "table" and entry.payload or { entry.payload })
      do
        add(lines, "%s entry: %s is a %s", entry.type, field, type(value))
      end
    end
  end
  table.sort(lines)
  for i = #lines, 2, -1 do
    if lines[i] == lines[i - 1] then table.remove(lines, i) end
  end
  return lines
end

return M
