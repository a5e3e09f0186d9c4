-- Opens a backup, or a moment of an archive, for the commands that take --backup. No node is
-- involved, and none of the app's commands runs after that moment. So its time stands still: no
-- timer fires, nothing expires, and no task or action reaches the outside world.
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsmcore"
local iso8601 = require "moonclave.base.iso8601"
local program = require "moonclave.program"
local storages = require "moonclave.cli.storage"

local M = {}
M.__index = M

-- The flags of a command that can read a backup. It also takes files.VIA.
M.BACKUP = { "backup", "read this backup or archive instead of a cluster", value = "FILE|DIR" }
M.TO = { "to", "the moment of the archive: a time, an index, or latest", value = "MOMENT" }
M.IGNORE_HASHES = { "ignore-hashes", "with --to: accept a replay that gives a different state" }

-- Checks --to for the archive at `place`, and sets options.moment.
function M.check_moment(options, place)
  if not options.to then
    flags.usage("say which moment of the archive %s: --to TIME, INDEX or latest", place)
  end
  options.moment = require "moonclave.cli.archive.moments".parse(options.to)
    or flags.usage(
      "--to %s: give an index, latest, or a time such as 2026-12-26T14:30:05Z",
      options.to
    )
  options.moment.ignores_hashes = options.ignore_hashes
end

-- Checks the flags --backup, --to and --via.
function M.check(options)
  local place = options.backup
  if place and (options.via or program.folder(place)) then
    return M.check_moment(options, place)
  end
  if options.to or options.via then
    flags.usage("--%s needs --backup with an archive", options.to and "to" or "via")
  end
end

-- Loads the app of a backup's reader in the sandbox, without its state. Returns the state machine.
function M.load_app(reader, about)
  local app, machine = reader:system(), fsm.new(about.settings, about.level)
  local code, text = "script_error", app.error
  if not app.error then
    code, text = machine:restore_begin(app.bundle, app.init)
  end
  if code ~= "ok" then fail(code, "the app of the backup does not load: %s", text) end
  return machine
end

local function read(self, terminal, options, output)
  -- Compiling these takes longer than a small SELECT on a cluster, which does not need them.
  local backups = require "moonclave.cli.backups"
  local moments = require "moonclave.cli.archive.moments"
  local temporary_rows = require "moonclave.cli.backups.rows"

  local temporary <close> = options.moment and storages.temporary()
  local path = options.backup
  if temporary then
    local kept <close> = files.open(path, options)
    path = moments.make_backup(terminal, kept, options.moment, temporary.path)
  end

  self.rows = temporary_rows.new(output, temporary and { path, temporary.path })
  self.reader, self.about = backups.read(
    terminal,
    path,
    function(bytes) self.rows:feed(bytes) end,
    true
  )
  self.machine = M.load_app(self.reader, self.about)
  self.sql_tables = (self.machine:sql() or {}).tables or {}

  terminal:print(
    ("%s: as of index %d, %s"):format(
      options.backup,
      self.about.index,
      iso8601.format(self.about.time_ms)
    )
  )
end

-- Opens what the checked flags name. A copy of the SQL tables is put beside the file `output`, or
-- into TMPDIR for "-". The caller must close the result, which has these fields:
--   reader, about   the results of backups.read
--   machine         the result of M.load_app
--   sql_tables      the declarations of the app's SQL tables, by name
--   rows            the copy of the SQL tables (backups/rows.lua); see M:check_rows
function M.open(terminal, options, output)
  local self = setmetatable({ name = options.backup }, M)
  local done, err = pcall(read, self, terminal, options, output)
  if done then return self end
  self:__close()
  error(err, 0)
end

-- Raises an error unless the backup has all of its SQL tables. The state can be read without them.
function M:check_rows()
  if self.reader:has_rows() then return end
  fail(
    "corrupt",
    "%s lacks the rows of its SQL tables, or some of them: `moonclave export --without-rows` "
      .. "can still "
      .. "read its state",
    self.name
  )
end

function M:__close()
  local _ <close> = self.rows
  local _ <close> = self.reader
end

return M
