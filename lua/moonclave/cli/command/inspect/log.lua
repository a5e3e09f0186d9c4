local channel = require "moonclave.channel"
local core = require "moonclave.simcore"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local folders = require "moonclave.folders"
local fsm = require "moonclave.fsmcore"
local plural = require "moonclave.base.format".plural
local printable = require "moonclave.base.format".printable
local printer = require "moonclave.base.printer"
local tty = require "moonclave.tty"

local TYPES = "noop, configuration, init, deploy, command, session, settings, skip, restore, "
  .. "rewind, purge, level"
local LISTED_MAX = 20 -- lines of a one-off transaction at a terminal

local function time_of(ms)
  return os.date("!%Y-%m-%d %H:%M:%S", ms // 1000) .. (".%03d"):format(ms % 1000)
end

-- Returns the hash and the files of the app in a payload, or nil if the payload has no app.
local function open_app(payload)
  local bytes = type(payload) == "table" and payload.bundle
  if type(bytes) ~= "string" or fsm.verify(bytes) ~= "ok" then return nil end
  local sources, hash = fsm.files(bytes)
  return { hash = ("%016x"):format(hash), files = sources }
end

-- Gives the entry of an import the form of other commands, with its writes as the arguments
-- (src/replicated/request/import.h).
local function open_import(entry)
  local bytes = entry.type == "command"
    and type(entry.payload) == "table"
    and entry.payload["$import"]
  if not bytes then return end
  local fine, writes = pcall(core.unpack, bytes)
  entry.payload = { command = "$import", arguments = fine and writes or bytes }
end

-- Returns the code of a one-off transaction and its other arguments, or nil for any other entry.
local function open_exec(entry)
  local payload = entry.type == "command" and entry.payload
  local arguments = type(payload) == "table"
    and payload.command == "$exec"
    and payload.arguments
  if type(arguments) ~= "table" or type(arguments.code) ~= "string" then return nil end
  local others = {}
  for name, value in pairs(arguments) do
    if name ~= "code" then others[name] = value end
  end
  return arguments.code, others
end

-- Returns the numbered lines of a one-off transaction, each after a newline, or "" for any other
-- entry. A line with control characters is quoted, so that it cannot hide code from the reader.
local function listing_of(entry, all)
  local code, lines = open_exec(entry), {}
  if not code then return "" end
  for line in code:gsub("\r\n?", "\n"):gsub("[^\n]$", "%0\n"):gmatch "(.-)\n" do
    local is_plain = utf8.len(line) and not line:find "[^\t%C]"
    lines[#lines + 1] = ("\n%6d | %s"):format(
      #lines + 1,
      is_plain and line or printer.quote(line)
    )
  end
  if all or #lines <= LISTED_MAX then return table.concat(lines) end
  return table.concat(lines, "", 1, LISTED_MAX)
    .. ("\n    and %d more (--all)"):format(#lines - LISTED_MAX)
end

local function json_of(entry)
  if entry.damaged then return printer.json(entry) end
  open_import(entry)
  local app = open_app(entry.payload)
  if app then entry.payload.bundle = app end
  entry.payload = entry.payload == nil and channel.null or entry.payload
  entry.time = time_of(entry.time_ms)
  entry.servers, entry.outgoing, entry.raw = nil, nil, nil
  return printer.json(entry)
end

-- The files of libraries are only counted, and Moonclave's own are left out. The JSON form has all.
local function text_of_app(app)
  local paths, counted = {}, 0
  for _, path in ipairs(printer.sorted_keys(app.files)) do
    if not path:find "^lua_modules/" then
      paths[#paths + 1] = ("%s (%d bytes)"):format(path, #app.files[path])
    elseif not path:find "^lua_modules/share/lua/5%.4/moonclave/" then
      counted = counted + 1
    end
  end
  if counted > 0 then paths[#paths + 1] = plural(counted, "file") .. " in lua_modules" end
  return ("app %s { %s }"):format(app.hash, table.concat(paths, ", "))
end

local function text_of_servers(entry)
  local texts = {}
  for i, server in ipairs(entry.servers) do
    local words = { server.id, server.role, server.address or "-", table.unpack(server.labels) }
    texts[i] = table.concat(words, " ")
  end
  local also = entry.outgoing[1]
      and "; also needed: a majority of " .. table.concat(entry.outgoing, " ")
    or ""
  return table.concat(texts, ", ") .. also
end

-- `caller` is "ROLE.NAME". An admin without a name is not shown, because on a cluster without a
-- secret that is every client.
local function text_of_caller(caller)
  if not caller or caller == "admin." then return "" end
  return " by " .. printer.quote((caller:gsub("^(%a+)%.$", "%1")))
end

local function text_of_payload(entry, all)
  open_import(entry)
  local payload = entry.payload
  if payload == nil then return "" end
  if entry.raw then return ("(%d bytes that are not a value)"):format(#payload) end
  if entry.servers then return text_of_servers(entry) end

  if entry.type == "command" and payload.command then
    return payload.command
      .. " "
      .. printer.line(select(2, open_exec(entry)) or payload.arguments, all)
      .. (payload.user and " as " .. printer.line(payload.user, all) or "")
      .. text_of_caller(payload.caller)
  end

  if type(payload) ~= "table" or #payload > 0 then return printer.line(payload, all) end
  local app, parts = open_app(payload), printer.sorted_keys(payload)
  for i, key in ipairs(parts) do
    parts[i] = ("%s = %s"):format(
      key,
      key == "bundle" and app and text_of_app(app)
        or key == "replaces" and math.type(payload[key]) and ("app %016x"):format(payload[key])
        or printer.line(payload[key], all or key == "settings")
    )
  end
  return table.concat(parts, ", ")
end

-- Describes the content of an entry, without its index, term, time and type.
local function text_of(entry, all)
  local text = text_of_payload(entry, all)
  if entry.key then return ("%s  (key %s)"):format(text, entry.key) end
  if entry.sequence ~= 0 then
    return ("%s  (session %d #%d)"):format(text, entry.session, entry.sequence)
  end
  return entry.session ~= 0 and ("%s  (session %d)"):format(text, entry.session) or text
end

-- Returns true if the flags select the entry. A damaged entry is always selected, since it might
-- match.
local function is_wanted(entry, options)
  return entry.damaged
    or (not options.type or entry.type == options.type)
      and (not options.term or entry.term == options.term)
      and (not options.grep or (entry.type .. " " .. text_of(entry, true) .. listing_of(
        entry,
        true
      )):find(options.grep, 1, true) ~= nil)
end

local function print_head(about)
  local owner, log, snapshot = "a node whose identity is damaged", "the log is empty", ""
  if about.id then owner = ("node %s, cluster %s"):format(about.id, about.cluster) end
  if about.is_archive then
    owner = ("archive of cluster %s"):format(about.cluster or "unknown")
  end
  if about.last_entry then
    log = ("entries %d to %d"):format(about.first_entry, about.last_entry)
  end
  if about.snapshot then
    snapshot = ("; snapshot at %d, term %d"):format(about.snapshot.index, about.snapshot.term)
  end
  io.write("-- ", owner, ": ", log, snapshot, "\n")
end

local function line_of(entry, width, all)
  local index = (" "):rep(width - #tostring(entry.index)) .. entry.index
  if entry.damaged then return ("%s  damaged: %s"):format(index, entry.damaged) end
  local time = entry.time_ms > 0 and time_of(entry.time_ms) or "-" .. (" "):rep(22)
  return ("%s  t%d  %s  %-13s  %s")
    :format(index, entry.term, time, entry.type, text_of(entry, all))
    :match "^.*[^ ]"
end

return {
  summary = "print the log of a stopped node, or of an archive",
  usage = "DATA [--last N] [--type command] [--term T] [--grep TEXT] [flags]",
  help = [[
Prints the log of a stopped node. Each line has an entry's index, term, time (UTC, by the leader's
clock), type and content. DATA is the node's data folder, which is not changed. Entries that are
older than the node's snapshot may have been deleted, and the newest entries may not be committed.
DATA can also be an archive of `moonclave backup --follow`, which has only committed entries.
Damaged entries are reported, and the others are printed.

After a command, `as` shows the user who sent it, and `by` shows the role and name of the token. An
unnamed administrator, such as any client of a cluster without a secret, appears only with --json.
The code of a one-off transaction follows its entry, with line numbers.

  moonclave inspect log data/n1 --last 20
  moonclave inspect log data/n1 --type command --grep '"greeting"' --json
  moonclave inspect log /mnt/archive/kv --grep delete --last 5
]],
  arguments = { "DATA" },
  needs = 1,
  flags = {
    {
      "first",
      "only the first N of them",
      value = "N",
      min = 1,
      default = math.maxinteger,
    },
    { "last", "only the last N of them", value = "N", min = 1 },
    {
      "from",
      "entries from this index on",
      value = "INDEX",
      min = 1,
      default = 1,
    },
    {
      "to",
      "entries up to this index",
      value = "INDEX",
      min = 1,
      default = math.maxinteger,
    },
    { "type", "entries of this type: command, configuration, session ...", value = "TYPE" },
    { "term", "entries of this term", value = "T", min = 1 },
    { "grep", "entries that contain this text, as --all prints them", value = "TEXT" },
    { "all", "print long values in full at a terminal, too" },
    { "json", "one JSON object a line" },
    files.VIA,
  },
  line_of = line_of,
  listing_of = listing_of,
  open_exec = open_exec,
  open_import = open_import, -- replay.lua uses them, too
  run = function(options)
    if options.last and options.first < math.maxinteger then
      fail("usage", "--first and --last cannot be combined: --from and --to give a range")
    end
    if
      options.type and not (", " .. TYPES .. ", "):find(", " .. options.type .. ", ", 1, true)
    then
      fail("usage", "--type %s: the types are %s", options.type:sub(1, 40), TYPES)
    end

    local is_archive = options.via or files.is_archive(options[1])
    local folder <close> = is_archive and files.open(options[1], options)
      or folders.open(options[1])
    local about, from, shown, damaged = folder:about(), options.from, 0, 0

    if options.last then
      folder:entries(from, options.to, function(entry)
        if is_wanted(entry, options) then
          from, shown = entry.index, shown + 1
        end
        return shown == options.last
      end, true)
      shown = 0
    end

    local all = options.all or not tty.isatty(1)
    if not options.json then print_head(about) end
    folder:entries(from, options.to, function(entry)
      if not is_wanted(entry, options) then return false end
      shown, damaged = shown + 1, damaged + (entry.damaged and 1 or 0)
      io.write(
        options.json and json_of(entry)
          or printable(
            line_of(entry, #tostring(about.last_entry), all) .. listing_of(entry, all)
          ),
        "\n"
      )
      return shown == options.first
    end)

    if damaged > 0 and is_archive then
      fail(
        "corrupt",
        "some of these entries are missing or damaged: see `%s restore --verify %s`",
        arg[0],
        options[1]
      )
    elseif damaged > 0 then
      fail(
        "corrupt",
        "%d of these entries are damaged: see `%s repair doctor %s`",
        damaged,
        arg[0],
        options[1]
      )
    end
  end,
}
