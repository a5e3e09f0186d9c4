-- The program's commands: moonclave.cli.command.NAME, one file each, and the operator's own in the folder
-- MOONCLAVE_COMMANDS.
--
-- A command is a table:
--   summary, usage      one line each: what it does; what follows its name
--   help                paragraphs; lines that begin with two blanks are examples
--   arguments           their names, in order; "ID..." may be repeated. `needs`: how many are required
--   flags               see flags.lua; settings = true: each setting is a flag as well
--   connects            true: the command talks to a cluster, and has --addr, --json and --timeout, too
--   check(options)      called before connecting. Raises if the options are wrong. If it returns an answer, `run` is
--                       not called
--   unreachable(err)    called instead of `run` if no node answers
--   run(options, cluster)  options: flags by name, arguments by number; cluster: see cluster.lua, if `connects`.
--                       Returns the answer for --json, and the text for people; then the exit code (default 0); then
--                       what C does after Lua's state is closed: { start = options of a node }.
--                       Raises errors: { code, message }
local errors = require "moonclave.client.errors"
local flags = require "moonclave.cli.shell.flags"
local program = require "moonclave.program"

local M = {}

-- In the order of the help.
local NAMES = {
  "new", "dev", "start", "cluster", "status", "top", "members", "add", "remove", "promote", "demote", "priority",
  "address", "label", "transfer", "snapshot", "deploy", "backup", "restore", "config", "health", "events", "monitor",
  "skip", "log", "replay", "doctor", "choose", "recover", "secret", "token", "repl", "check", "sim", "bench", "env",
  "help", "version",
}

local CONNECTS = {
  { "addr", "addresses of nodes; asks the first that answers (127.0.0.1:5001)", value = "HOST:PORT,...",
    default = "127.0.0.1:5001" },
  { "json", "the answer as JSON" },
  flags.SECRET, flags.CONFIG,
  { "timeout", "how long to wait (60)", value = "SECONDS", least = 1, most = 86400, default = 60 },
}

-- The flags of a command that connects. The command's own replace common ones of the same name.
local function with_common(rows)
  local all, known = {}, {}
  for _, row in ipairs(rows) do known[row[1]] = row end
  for i, row in ipairs(CONNECTS) do all[i], known[row[1]] = known[row[1]] or row, nil end
  for _, row in ipairs(rows) do
    if known[row[1]] then all[#all + 1] = row end
  end
  return all
end

local own

-- The operator's own commands: name -> file. They cannot replace the program's commands.
local function find_own()
  if own then return own end
  own = {}
  local folder = os.getenv "MOONCLAVE_COMMANDS"
  if not folder or folder == "" then return own end
  local files, why = program.folder(folder)
  if not files then error(errors.new("usage", ("MOONCLAVE_COMMANDS: %s: %s"):format(folder, why)), 0) end
  for _, file in ipairs(files) do
    local name = file:match "^(%a[%w-]*)%.lua$"
    if name then own[#own + 1], own[name] = name, folder .. "/" .. file end
  end
  for _, name in ipairs(NAMES) do own[name] = nil end
  return own
end

-- The names of all commands, in the order of the help.
function M.names()
  local names = { table.unpack(NAMES) }
  for _, name in ipairs(find_own()) do
    if own[name] then names[#names + 1] = name end
  end
  return names
end

-- Loads a command of the operator. If that fails, the help and the command itself show the error.
local function load_own(file)
  local done, command = pcall(dofile, file)
  local problem = not done and tostring(command) or nil
  if done and (type(command) ~= "table" or type(command.run) ~= "function") then
    problem = file .. ": it must return a table with a function `run`"
  end
  if problem then
    command = { summary = problem, run = function() error(errors.new("usage", problem), 0) end }
  end
  command.summary, command.usage = command.summary or file, command.usage or ""
  command.help = command.help or command.summary
  return command
end

local loaded = {}

-- The command's table; nil: there is no such command.
function M.load(name)
  if loaded[name] then return loaded[name] end
  local command
  for _, known in ipairs(NAMES) do
    if known == name then command = require("moonclave.cli.command." .. name) end
  end
  if not command then
    local file = find_own()[name]
    if not file then return nil end
    command = load_own(file)
  end
  if command.connects then
    command.flags = with_common(command.flags or {})
  end
  loaded[name] = command
  return command
end

return M
