-- Reads backups for the program's commands, from a running node or from a file. All data is
-- verified while it is read (backups/reader.lua).
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local check_release = require "moonclave.cli.cluster".check_release
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local fsm = require "moonclave.fsmcore"
local history = require "moonclave.cli.history"
local program = require "moonclave.program"
local readers = require "moonclave.cli.backups.reader"
local replay_state = require "moonclave.cli.backups.replayed"
local storages = require "moonclave.cli.storage"
local system_root = require "moonclave.cli.stored.system_root"
local temporary_rows = require "moonclave.cli.backups.rows"
local tty = require "moonclave.tty"
local windows = require "moonclave.cli.window"

local M = {}

-- Where the input begins, if stdin is a file. Another program may have read what precedes it.
local stdin_start

local PIECE_BYTES = 262144
local DISK_FULL = { [27] = "EFBIG", [28] = "ENOSPC", [122] = "EDQUOT" }
local DRAWN_S, BAR = 0.1, 24

-- Returns a progress bar, which is shown through cluster:wait_text. Call the bar with the number of
-- bytes processed so far. Closing it clears its line. For a unit other than bytes, `show`
-- converts an amount to a string.
function M.progress(cluster, what, total, show)
  show = show or format.bytes
  local began, drawn = channel.clock(), -math.huge
  return setmetatable({}, {
    __call = function(_, done)
      local now = channel.clock()
      if now - drawn < DRAWN_S then return end
      drawn = now

      local part = total > 0 and math.min(done / total, 1) or 0
      local bar = ("#"):rep(math.floor(part * BAR))
      bar = bar .. ("."):rep(BAR - #bar)
      cluster:wait_text(
        ("%s %s %3.0f%%  %s of %s  %s/s"):format(
          what,
          bar,
          part * 100,
          show(done),
          show(total),
          show(math.floor(done / math.max(now - began, 0.001)))
        )
      )
    end,
    __close = function() cluster:wait_text(nil) end,
  })
end

-- Returns the path to which a finished file is renamed. Links are resolved, and devices and pipes
-- are rejected, because a rename would replace them instead of writing to them.
local function destination(path)
  if program.is_special(path) then
    fail("usage", "%s is not a regular file: name one, or give - to write to stdout", path)
  end
  return program.path(path) or path
end

-- Raises a usage error if the path that `flag` names exists. A recovery must not replace a file,
-- which may be the only other copy of the data.
function M.check_is_new(flag, path)
  if path == "-" or not program.path(destination(path)) then return end
  fail("usage", "--%s %s exists already: choose another name, or remove it", flag, path)
end

-- Returns the paths that a signal should remove if a backup is made in a temporary folder.
function M.temporary_paths(folder)
  local tables = folder .. "/tables.db"
  return { folder .. "/backup", tables, tables .. "-wal", tables .. "-shm", folder }
end

-- Two commands that shared a partial file would damage it, and one of them would report success.
local function open_partial(partial)
  local file, why, number = program.open_locked(partial)
  if number == program.EWOULDBLOCK then
    fail(
      "conflict",
      "another command is writing %s: wait for it, or choose another name",
      partial
    )
  elseif number == program.ELOOP then
    fail("io_error", "%s is a symbolic link: remove it, or choose another name", partial)
  end
  return file, why, number
end

-- Opens a backup file for writing; "-" is standard output. The file is called PATH.partial until
-- keep() has made it durable. It is removed if it is closed before that, or if a signal ends the
-- program. Until then, a signal also removes the optional list of paths `others`.
function M.create(path, others)
  path = path == "-" and path or destination(path)
  local partial, file = path ~= "-" and path .. ".partial" or nil, io.stdout
  local function check(name, done, why, number)
    if done then return done end
    fail(
      DISK_FULL[number] and "disk_full" or "io_error",
      "%s cannot be written: %s%s",
      name or "stdout",
      why,
      partial
          and DISK_FULL[number]
          and ": the partial file is removed; free some space, or choose another folder"
        or ""
    )
  end

  if partial then
    file = check(partial, open_partial(partial))
  else
    program.make_stdout_private()
  end
  program.protect_output(partial, table.unpack(others or {}))
  file:setvbuf "no"

  local function keep()
    if not partial then return end
    check(partial, program.sync(file))
    check(path, os.rename(partial, path))
    partial = nil
    program.protect_output(nil)
    file:close()
    check(path, program.sync_parent(path))
  end

  local function discard()
    if not partial then return end
    program.protect_output(nil)
    os.remove(partial) -- Once the file is closed, the name may belong to another command.
    file:close()
  end

  return setmetatable(
    { keep = keep, write = function(_, bytes) check(partial, file:write(bytes)) end },
    { __close = discard }
  )
end

-- Returns a cluster object whose calls all go to one node, because a backup in progress
-- belongs to one connection.
function M.one_node(cluster)
  if cluster.address or cluster.target then return cluster end
  local _, address = cluster.client:leader()
  return setmetatable({ address = address or cluster.addresses[1] }, { __index = cluster })
end

-- Begins a backup of a node. Returns { index, bytes }, and a function that returns the next piece,
-- or "" at the end. `scratch` is a temporary folder if the node lacks rows of its SQL tables.
local function open_backup(node, options, scratch)
  local consistency, timeout = options.consistency or "linearizable", options.timeout or 60
  if scratch then
    local path, index = replay_state(node, consistency, timeout, scratch.path)
    local file = assert(io.open(path, "rb"))
    local opened = { index = index, bytes = file:seek "end" }
    file:seek "set"
    return opened, function() return file:read(PIECE_BYTES) or "" end
  end

  local opened = node:rpc("backup/open", {
    { tables = options.tables or false, level_max = channel.level_max },
    { consistency = consistency, timeout = timeout },
  }, timeout + 2)
  return opened, windows.reader(node)
end

-- Fetches a node's current state. Returns the reader that holds the state, a description of it, and
-- its size in bytes. `options` has these fields:
--   what           the label of the progress bar
--   consistency    the consistency of the read
--   timeout        the seconds to wait until the node begins
--   begin(index)   is called before the first piece
--   keep(bytes)    is called for each verified piece
--   stream(data)   receives the data of each piece instead of the reader, which then holds nothing;
--                  the description has only the index
--   tables         true to include the rows of the SQL tables
--   rows(bytes)    receives the pieces of the file of SQL tables
function M.fetch(cluster, options)
  local node = M.one_node(cluster)
  local status = node:rpc("status", nil, options.timeout or 60)
  check_release(status)
  node.require_app(status)

  local lacks_rows = status.tables == "lacking"
  if lacks_rows and options.tables then
    fail(
      "unavailable",
      "this node lacks rows of the SQL tables: use another node. If none has them, --without-rows "
        .. "saves the state, and `%s repair salvage` saves the rows",
      arg[0]
    )
  end

  local scratch <close> = lacks_rows and storages.temporary()
  local opened, read = open_backup(node, options, scratch)
  local reader, done = readers.new(options.stream), 0
  if options.begin then options.begin(opened.index) end

  local progress <close> = M.progress(cluster, options.what, opened.bytes)
  while true do
    local received, bytes = pcall(read)
    if not received and type(bytes) == "table" and bytes.code == "internal" then
      fail("corrupt", "the node cannot read its data (%s): use another node", bytes.message)
    end
    if not received then error(bytes, 0) end

    local valid, code, text = reader:feed(bytes, options.rows)
    if valid and bytes == "" then
      valid, code, text = reader:finish(not options.tables)
    end
    if code == "version" then fail(code, "the node's backup cannot be read: %s", text) end
    if not valid then fail(code, "what the node sent is damaged: %s", text) end
    if bytes == "" then return reader, options.stream and opened or valid, done end

    if options.stream then options.stream(valid) end
    if options.keep then options.keep(bytes) end
    done = done + #bytes
    progress(done)
  end
end

-- Calls take(bytes) for each piece of a file, and take(nil) at the end. The path "-" is standard
-- input. `take` returns nil, an error code and a message if a piece is invalid. `what` is the label
-- of the progress bar.
function M.each_piece(cluster, what, path, take)
  local file, problem, number
  if path == "-" then
    file = tty.stdin()
  else
    file, problem, number = io.open(path, "rb")
  end
  if not file then fail(number == 2 and "not_found" or "io_error", "%s", problem) end

  -- Standard input is not rewound, because a script may have skipped its first lines.
  if path == "-" then stdin_start = stdin_start or file:seek() end
  local done = path == "-" and stdin_start or 0
  local progress <close> = M.progress(cluster, what, file:seek "end" or 0)
  file:seek("set", done)

  repeat
    local bytes, why = file:read(PIECE_BYTES)
    if why then fail("io_error", "%s: cannot read: %s", path, why) end
    local valid, code, text = take(bytes)
    if not valid then
      fail(
        code,
        "%s: %s%s",
        path == "-" and "stdin" or path,
        code == "corrupt" and "damaged: " or "",
        text
      )
    end

    done = done + #(bytes or "")
    progress(done)
  until not bytes

  if path ~= "-" then file:close() end
end

-- Reads a backup from a file. Returns the reader that holds it, and a description of it.
-- `take_rows` is nil, or is called with each piece of the SQL tables. With `without_rows`, the file
-- need not have them. With `checksums_only`, the state is not decoded (reader.lua).
function M.read(cluster, path, take_rows, without_rows, checksums_only)
  local reader, about, is_first = readers.new(checksums_only), nil, true
  M.each_piece(cluster, "checking", path, function(bytes)
    if is_first and bytes and readers.is_other_file(bytes) then
      local text = "%s: this is not a backup of Moonclave, or its beginning was overwritten: "
        .. "check the name of the file"
      fail("corrupt", text, path == "-" and "stdin" or path)
    end
    is_first = false
    if bytes then return reader:feed(bytes, take_rows) end
    local code, text
    about, code, text = reader:finish(without_rows or reader:ends_before_rows())
    return about, code, text
  end)
  if reader:ends_before_rows() and not without_rows then
    fail(
      "corrupt",
      "%s: its state is intact, but it ends before the rows of its SQL tables. If it was made with "
        .. "--without-rows, give that flag here too",
      path
    )
  end
  return reader, about
end

-- ---- describing a backup ----

-- Prints a warning to stderr if the backup in `reader` was made during an import.
function M.warn_of_import(reader)
  local _, _, root = reader:roots()
  if root and system_root.is_importing(fsm.new(), root) then
    io.stderr:write "warning: an import was unfinished, so the backup's data may be incomplete\n"
  end
end

-- Lists the settings that differ from their defaults.
local function changed_settings(settings)
  local list = {}
  for _, row in ipairs(program.settings()) do
    local value = settings[row.name]
    if value and value ~= row.initial then list[#list + 1] = row.name .. "=" .. value end
  end
  return list[1] and table.concat(list, ", ") or "the defaults"
end

-- Reads a backup file as M.read does, and describes it as a table and as text.
function M.describe(cluster, path, take_rows, without_rows)
  local reader <close>, about = M.read(cluster, path, take_rows, without_rows)
  M.warn_of_import(reader)
  local kind = "a complete backup"
  if about.tables and not reader:has_rows() then
    kind, about.tables = "a backup without the rows of its SQL tables", nil
  end

  local app, files, members = reader:system(), 0, {}
  for _ in pairs((fsm.files(app.bundle))) do
    files = files + 1
  end
  for i, member in ipairs(about.members) do
    members[i] = ("%s %s%s"):format(
      member.id,
      member.address,
      member.role == "learner" and " (learner)" or ""
    )
  end

  local past = reader.history
  about.history = past and history.decode(past):range(about.index)
  return about,
    table.concat({
      ("%s: %s, all checksums and hashes match"):format(path, kind),
      ("index     %d, term %d, %s"):format(about.index, about.term, format.utc(about.time_ms)),
      ("cluster   %s, level %d"):format(about.cluster, about.level),
      ("app       %s, version %d, %s%s"):format(
        about.app,
        about.version,
        format.plural(files, "file"),
        app.error and ", which does not load: " .. app.error or ""
      ),
      ("state     %s, hash %s"):format(format.plural(about.items, "item"), about.state_hash),
      "data      "
        .. format.bytes(about.bytes)
        .. (about.tables and ", and SQL tables of " .. format.bytes(about.tables) or ""),
      ("sessions  %d open, %d idempotency keys"):format(about.sessions, about.keys),
      "settings  " .. changed_settings(about.settings),
      "members   " .. table.concat(members, ", "),
      past and "history   " .. about.history,
    }, "\n  ")
end

-- Verifies the pages and the structure of the tables of the backup `name`, which are in `folder`.
-- The backup's own checksums cover only what has happened since the node has read the file.
function M.check_tables(name, folder)
  local sound, code, why = archive.check_tables(folder)
  if code == "corrupt" then
    fail(
      code,
      "%s: the SQL tables were already damaged on the node that has made this backup (%s): %s",
      name,
      why:match "tables%.db: (.*)" or why,
      "back up another node, and see `moonclave help guide/failures`"
    )
  end
  if not sound then fail(code, "%s: the SQL tables cannot be checked: %s", name, why) end
end

-- Implements `--verify`. With `tables_path`, also writes the SQL tables there, even if they are
-- damaged. With `without_rows`, the file need not have them.
function M.verify(cluster, path, tables_path, without_rows)
  local tables <close> = tables_path and M.create(tables_path)
  local copy <close> = temporary_rows.new(tables_path or "-")
  local about, text = M.describe(
    cluster,
    path,
    function(bytes) copy:feed(bytes) end,
    without_rows
  )

  if tables and not about.tables then
    fail("not_found", "%s: %s has no SQL tables", path, without_rows and "it" or "its app")
  end
  if not about.tables then return about, text end

  -- The tables are written even if they are damaged, so the error is raised afterwards.
  local sound, err = pcall(M.check_tables, path, copy.folder)
  if tables then
    if sound then copy:complete { portable = true } end
    copy:copy_to(tables)
    tables:keep()
  end
  if not sound then error(err, 0) end
  return about, text .. (tables and "\n  tables    written to " .. tables_path or "")
end

return M
