-- Checks the whole file before anything is sent or asked. Then sends it piece by piece. Lost pieces are sent again, to
-- any member that answers, also after a change of leader: the same piece twice is harmless
-- (src/host/replica/restore_log.c).
local archive = require "moonclave.archive"
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local fail = require "moonclave.cli.cluster".fail
local flags = require "moonclave.cli.shell.flags"
local printer = require "moonclave.cli.printer"
local terminal = require "moonclave.cli.shell.terminal"
local workers = require "moonclave.workers"

local ATTEMPT_S, PAUSE_S = 10.0, 0.2
local PIECE_BYTES, PIECE_BYTES_MIN = 131072, 512 -- a piece takes some milliseconds to apply

-- A retry may succeed after these errors. The value is true if the step may have been done.
local RETRYABLE = { timeout = true, commit_unknown = true, unavailable = false, shutting_down = false,
  not_leader = false, overloaded = false, disk_full = false }

-- Sends one step until there is a final answer. Returns the answer; or nil, err. An interrupt is checked only between
-- attempts, so an answer that has arrived counts.
local function ask(job, ...)
  while true do
    if workers.take_signal() then
      return nil, { code = "unavailable", message = "interrupted: the cluster is as it was" }
    end
    local left = job.answered_at + job.timeout - channel.clock()
    local answer, err = job.client:admin("restore", { ... },
      { again = true, timeout = math.max(0.1, math.min(left, ATTEMPT_S)) })
    if answer then job.answered_at = channel.clock() end
    if err and RETRYABLE[err.code] then job.unsure = true end
    local timed_out = channel.clock() > job.answered_at + job.timeout
    if answer or RETRYABLE[err.code] == nil or timed_out then return answer, err end
    terminal.sleep(PAUSE_S)
  end
end

local function must(answer, err) return answer or error(err, 0) end

-- Sends data in pieces, until less than `bytes_min` bytes are left. If a node refuses a piece as too large, all further
-- pieces are smaller. Returns the rest, and its offset.
local function send(job, data, offset, bytes_min)
  while #data >= bytes_min do
    local piece = data:sub(1, job.piece)
    local answer, err = ask(job, "chunk", job.id, offset, piece)
    if answer then
      data, offset = data:sub(#piece + 1), offset + #piece
    elseif err.code == "too_large" and job.piece > PIECE_BYTES_MIN then
      job.piece = job.piece // 2
    else
      error(err, 0)
    end
  end
  return data, offset
end

-- Reads the file again and sends it. If the file has changed since the check, that is reported as damage.
local function send_file(job, cluster, path)
  local reader <close>, data, offset = archive.reader(), "", 0
  backups.each_piece(cluster, "restore", path, function(bytes)
    if not bytes then
      send(job, data, offset, 1)
      return true
    end
    local more, code, text = reader:feed(bytes)
    if not more then return nil, code, text end
    data, offset = send(job, data .. more, offset, PIECE_BYTES)
    return true
  end)
end

local function commit(job)
  job.unsure = false
  local answer, err = ask(job, "commit", job.id)
  if answer or not job.unsure then return must(answer, err) end
  fail(err.code, "%s; the cluster may or may not have switched: check with `%s status`",
    err.message:match "^interrupted" or err.message, arg[0])
end

-- Restores the backup. After a failure, tries once to cancel it; if that fails too, the cluster gives up by itself.
local function restore(job, cluster, path, reader)
  local origin, meta = reader:origin()
  job.id = must(ask(job, "begin", math.floor(channel.random() * 2 ^ 53), origin, meta, job.settings)).id
  reader:close()
  local done, result = pcall(function()
    send_file(job, cluster, path)
    return commit(job)
  end)
  if done then return result end
  job.client:admin("restore", { "abort", job.id }, { timeout = ATTEMPT_S })
  error(result, 0)
end

-- Prints what the cluster has now, and what replaces it. A backup is about as large as the last snapshot.
local function print_what_is_replaced(cluster, status, about)
  local app, snapshot = (status.app or {}).hash or "", (status.snapshot or {}).size or 0
  cluster:print(("replaces: cluster %s at index %s, app %s%s"):format(status.cluster, status.applied_index,
    app:find "^0*$" and "none" or app, snapshot > 0 and ", last snapshot " .. backups.bytes(snapshot) or ""))
  cluster:print(("with:     cluster %s at index %d, app %s%s, %s, %s"):format(about.cluster, about.index,
    about.app, about.app == app and " (the same)" or "", backups.items(about), backups.bytes(about.bytes)))
end

-- Does the backup's value of a setting replace the cluster's? A memory limit that suited the old servers may be too
-- high for these, so state_bytes_max is never raised. Its value 0 means no limit.
local function is_taken(name, value, present)
  return name ~= "state_bytes_max" or value ~= 0 and (present == 0 or value < present)
end

-- Compares the backup's settings with the cluster's, and prints each that differs. `from` says whose settings hold
-- afterwards: "backup" or "cluster". Returns { taken, dropped }, each a map of the backup's values.
local function plan_settings(cluster, status, about, from)
  local settings, present = { taken = channel.object {}, dropped = channel.object {} }, cluster:call "config".settings
  local has_app = not ((status.app or {}).hash or ""):find "^0*$" -- a cluster without an app takes all settings
  for _, name in ipairs(printer.sorted_keys(about.settings)) do
    local value, own = about.settings[name], present[name] and present[name].value
    if own and own ~= value then
      local taken = not has_app or from == "backup" and is_taken(name, value, own)
      settings[taken and "taken" or "dropped"][name] = value
      cluster:print(taken and ("setting:  %s becomes %d as in the backup; it is %d"):format(name, value, own) or
        ("setting:  %s stays %d; the backup has %d"):format(name, own, value))
    end
  end
  return settings
end

return {
  summary = "replace the cluster's state with a backup",
  usage = "FILE [--addr HOST:PORT] [--yes] [flags]",
  help = [[
The cluster must be running. It may be new, and have any app. All nodes switch at the same log index. The state, the app
with its config, and the idempotency keys come from the backup. A backup of another cluster also brings its settings,
but does not raise state_bytes_max. The members and the log stay the cluster's own. Sessions end: a command that is sent
again in one is refused (session_expired), not done twice. ctx.index and ctx.term go on far above the backup's.

FILE is checked first. Then this prints what will be replaced, and asks. Until the switch the cluster works as before.
If anything fails before it, nothing changes.

  moonclave restore kv.backup --addr 127.0.0.1:5001
  moonclave restore --verify kv.backup

Exit code 70: FILE is damaged.
]],
  connects = true,
  arguments = { "FILE" },
  flags = {
    { "abort", "cancel the restore in progress, no matter who began it; takes no FILE" },
    { "json", "print the answer as JSON; needs --yes" },
    { "settings", "whose settings hold afterwards: backup or cluster (default: backup, if it is of another cluster)",
      value = "WORD", one_of = { "backup", "cluster" } },
    { "timeout", "give up after this long without an answer (60)", value = "SECONDS", min = 1, max = 86400,
      default = 60 },
    { "verify", "only check FILE and print what is in it; asks no node" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    local path = options[1]
    if options.abort and path then flags.usage "--abort takes no FILE" end
    if options.abort then return end
    if not path then flags.usage("FILE is missing: %s restore FILE", arg[0]) end
    if options.verify then return backups.verify(terminal.alone(options), path) end
    if path == "-" then flags.usage "FILE is read twice, so it cannot be stdin" end
    options.reader, options.about = backups.read(terminal.alone(options), path)
    local wrong = options.reader:system().error
    if wrong then fail("script_error", "%s: the app in it does not load: %s", path, wrong) end
  end,
  run = function(options, cluster)
    local path, about = options[1], options.about
    local job = { client = cluster.client, timeout = options.timeout, piece = PIECE_BYTES,
      answered_at = channel.clock() }
    if options.abort then
      local given_up = must(ask(job, "abort", 0))
      return given_up, ("the restore that began at index %d is cancelled: nothing has changed"):format(given_up.id)
    end
    local status = cluster:call "status"
    print_what_is_replaced(cluster, status, about)
    local settings = plan_settings(cluster, status, about,
      options.settings or status.cluster == about.cluster and "cluster" or "backup")
    job.settings = next(settings.taken) and settings.taken
    if not options.yes then cluster:confirm "this replaces all data of the cluster" end
    job.answered_at = channel.clock()
    local index = restore(job, cluster, path, options.reader).index
    return { from_index = about.index, index = index, items = about.items, settings = settings },
      ("restored at index %d: %s, as of index %d of the backup"):format(index, backups.items(about), about.index)
  end,
}
