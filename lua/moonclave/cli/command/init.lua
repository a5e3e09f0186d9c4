-- Finds and loads the program's commands. `moonclave NAME` is the module
-- moonclave.cli.command.NAME, and `moonclave GROUP NAME` is moonclave.cli.command.GROUP.NAME. A
-- command's full name is what users type: "status", "member add". Operators can add commands of
-- their own in the folder that MOONCLAVE_COMMANDS names.
--
-- A command is a table with these fields:
--   summary             one line that says what the command does
--   usage               one line that shows what follows the command's name
--   help                paragraphs; lines that begin with two spaces are examples
--   topic               the page of the guide that the help refers to; default: the command's name
--   arguments           the names of the arguments, in order; a last name like "ID..." may repeat
--   needs               how many arguments are required
--   flags               a list of flags, as ../shell/flags.lua describes them
--   excludes            for a flag, the flags and arguments that it would make pointless, and that
--                       are therefore rejected with it: { revoke = "days name role" }
--   requires            for a flag, the flag or argument without which it has no effect
--   unstable            true if any release may change the command, which its help then says
--   colours             true if its text has colours; otherwise control characters are escaped
--   settings            true if each setting of a node is a flag as well
--   connects            true if the command talks to a cluster, which adds the flags --addr, --json
--                       and --timeout; or a function(options) that decides for each run
--   check(options)      runs before connecting, and raises an error if the options are invalid. If
--                       it returns a report, `run` is not called.
--   unreachable(err)    runs instead of `run` if no node responds
--   run(options, cluster)
--                       executes the command, and raises errors as { code, message }
--
-- `options` has the flags by name and the arguments by number. `cluster` (../cluster.lua) is given
-- if the command connects. `run` returns the report for --json, the readable text, the exit code
-- (default 0), and what the program runs next: `{ start = the options of a node }`, which the C
-- code runs after the Lua state is closed, or `{ repl = the options of the REPL }`.
--
-- A group is a table with `summary` and `help`, to which `load` adds `subcommands`, the list of
-- their names. If a group is `unstable`, so are its subcommands.
local collections = require "moonclave.base.collections"
local flags = require "moonclave.cli.shell.flags"
local program = require "moonclave.program"

local M = {}

-- The exit code of a command that the REPL has started, if the user declines to confirm it.
M.DECLINED_EXIT = 77

-- The commands and groups as `moonclave help` lists them.
local SECTIONS = {
  { heading = "Write and test an app", "new", "dev", "repl", "check", "sim", "types" },
  {
    heading = "Run a cluster",
    "start",
    "deploy",
    "rollback",
    "versions",
    "member",
    "config",
    "secret",
    "token",
    "upgrade",
  },
  {
    heading = "Watch a cluster",
    "status",
    "top",
    "health",
    "errors",
    "source",
    "log",
    "events",
    "monitor",
    "bench",
  },
  { heading = "Manage the app's data", "sql", "exec", "failures", "dormant", "purge" },
  {
    heading = "Back up and repair",
    "backup",
    "restore",
    "export",
    "import",
    "snapshot",
    "inspect",
    "repair",
  },
  { heading = "Other commands", "help", "version", "env" },
}

-- The subcommands of each group. They are here, so that listing the names compiles no command.
local GROUPS = {
  member = {
    "list",
    "add",
    "remove",
    "promote",
    "demote",
    "set-voters",
    "unpin",
    "drain",
    "undrain",
    "transfer",
    "label",
    "address",
    "pause",
    "resume",
  },
  upgrade = { "check", "finalize" },
  inspect = { "log", "replay" },
  repair = { "doctor", "skip", "choose", "time", "salvage", "recover" },
}

local UNSTABLE = [[

Any release may change this command, its flags and its output, so scripts should not depend on it.
See `moonclave help stability`.
]]

-- Words that users try as commands, and the subcommands to suggest for them.
local LIKELY_MEANT = { members = "member list", voters = "member set-voters" }

local BUILT_IN = {}
for _, section in ipairs(SECTIONS) do
  collections.append(BUILT_IN, section)
end

local CONNECTION_FLAGS = {
  {
    "addr",
    "addresses of nodes; asks the first that responds (127.0.0.1:5001)",
    value = "HOST:PORT,...",
    default = "127.0.0.1:5001",
  },
  { "json", "print the result as JSON" },
  flags.SECRET,
  flags.CONFIG,
  { "timeout", "how long to wait (60)", value = "SECONDS", min = 1, max = 86400, default = 60 },
}

-- Returns all flags of a command that connects. The command's own flags replace common ones of the
-- same name.
local function with_connection_flags(rows)
  local all, known = {}, {}
  for _, row in ipairs(rows) do
    known[row[1]] = row
  end
  for i, row in ipairs(CONNECTION_FLAGS) do
    all[i], known[row[1]] = known[row[1]] or row, nil
  end
  for _, row in ipairs(rows) do
    if known[row[1]] then all[#all + 1] = row end
  end
  return all
end

-- ---- the operator's own commands ----

local custom

-- Returns the names of the operator's commands as a list, and their files by name. They cannot
-- replace built-in ones.
local function find_custom()
  if custom then return custom end
  custom = {}
  local folder = os.getenv "MOONCLAVE_COMMANDS"
  if not folder or folder == "" then return custom end
  local files, why = program.folder(folder)
  if not files then flags.usage("MOONCLAVE_COMMANDS: %s: %s", folder, why) end
  for _, file in ipairs(files) do
    local name = file:match "^(%a[%w-]*)%.lua$"
    if name and not collections.contains(BUILT_IN, name) then
      custom[#custom + 1], custom[name] = name, folder .. "/" .. file
    end
  end
  return custom
end

-- Loads a command of the operator. If that fails, the help and the command itself show the error.
local function load_custom(file)
  local done, command = pcall(dofile, file)
  local problem = not done and tostring(command) or nil
  if done and (type(command) ~= "table" or type(command.run) ~= "function") then
    problem = file .. ": it must return a table with a function `run`"
  end
  if problem then
    command = { summary = problem, run = function() flags.usage("%s", problem) end }
  end
  command.summary, command.usage = command.summary or file, command.usage or ""
  command.help = command.help or command.summary
  return command
end

-- ---- loading ----

local function is_built_in(name)
  local first, second = name:match "^(%S+) (%S+)$"
  if not first then return collections.contains(BUILT_IN, name) end
  return collections.contains(GROUPS[first] or {}, second)
end

local loaded = {}

-- Returns the table of the command or group with that full name, or nil if there is none.
function M.load(name)
  if loaded[name] then return loaded[name] end
  local command
  if is_built_in(name) then
    command = require("moonclave.cli.command." .. name:gsub(" ", "."))
  elseif find_custom()[name] then
    command = load_custom(custom[name])
  else
    return nil
  end
  if command.connects then command.flags = with_connection_flags(command.flags or {}) end
  command.subcommands = GROUPS[name]
  if command.subcommands then command.usage = "COMMAND [flags]" end
  local group = name:match "^(%S+) "
  command.unstable = command.unstable or group and M.load(group).unstable
  if command.unstable then command.help = command.help .. UNSTABLE end
  loaded[name] = command
  return command
end

-- ---- names ----

-- Returns the sections of the help. Each is a list of names with a `heading`.
function M.sections()
  local sections = collections.append({}, SECTIONS)
  if find_custom()[1] then
    sections[#sections + 1] = collections.append({ heading = "Your own commands" }, custom)
  end
  return sections
end

-- Returns the words that can follow `moonclave`, in the order of the help.
function M.first_words()
  return collections.append(collections.append({}, BUILT_IN), find_custom())
end

-- Returns the full names of all commands and groups. Each group is followed by its subcommands.
function M.names()
  local names = {}
  for _, name in ipairs(M.first_words()) do
    names[#names + 1] = name
    for _, subcommand in ipairs(GROUPS[name] or {}) do
      names[#names + 1] = name .. " " .. subcommand
    end
  end
  return names
end

-- Returns the full name of the subcommand that `word` stands for, as "member add" for "add", or
-- nil.
function M.full_name(word)
  for _, name in ipairs(M.names()) do
    if name:match " (.*)" == word then return name end
  end
  return LIKELY_MEANT[word]
end

-- Returns the full name of the command that a user may have meant by an unknown `word`, or nil.
-- `group` is the name of the group that was typed before the word, if any.
function M.suggest(word, group)
  local near = program.nearest(word, GROUPS[group] or M.first_words())
  local meant = M.full_name(word) or near and (group and group .. " " .. near or near)
  if meant or group then return meant end
  local subcommands = {}
  for _, name in ipairs(M.names()) do
    subcommands[#subcommands + 1] = name:match " (.*)"
  end
  near = program.nearest(word, subcommands)
  return near and M.full_name(near)
end

return M
