-- The program's entry in Lua: finds the command, parses its flags and runs it. An error is one line: `moonclave:
-- COMMAND: what happened: what to do`.
local channel = require "moonclave.channel"
local commands = require "moonclave.cli.shell.commands"
local flags = require "moonclave.cli.shell.flags"
local help = require "moonclave.cli.shell.help"
local proof = require "moonclave.client.credentials"

local M = {}

local STATUS = { usage = 2, corrupt = 70, internal = 70, io_error = 74 } -- exit codes of errors; of all others 1

local function write(text) io.stdout:write(text, "\n") end

-- The command of that name. The error for an unknown name suggests a similar one.
function M.find(name)
  local command = commands.load(name)
  if command then return command end
  local meant = require "moonclave.program".nearest(name, commands.names())
  if meant then flags.usage('there is no command "%s": did you mean %s?', name:sub(1, 64), meant) end
  flags.usage('there is no command "%s": `%s help` lists them', name:sub(1, 64), arg[0])
end

-- Prints an error in one line, and returns the exit code. Unexpected errors are raised again, with their traceback.
local function say(err, name)
  if type(err) ~= "table" or not err.code then error(err, 0) end
  io.stdout:flush()
  io.stderr:write("moonclave: ", name and name .. ": " or "", proof.redact(tostring(err.message or err.code)), "\n")
  return STATUS[err.code] or 1
end

local function asks_for_help(words)
  for _, word in ipairs(words) do
    if word == "--" then return false end
    if word == "--help" or word == "-h" then return true end
  end
end

local function connect(command, options)
  return command.connects and require "moonclave.cli.shell.terminal".connect(options) or nil
end

local function answer_of(command, options)
  local answer, text
  if command.check then answer, text = command.check(options) end
  if answer ~= nil then return answer, text end
  local connected, cluster = pcall(connect, command, options)
  if connected then
    local _ <close> = cluster
    return command.run(options, cluster)
  elseif command.unreachable and cluster.code == "unavailable" then
    return command.unreachable(cluster)
  end
  error(cluster, 0)
end

local function run(name, command, words)
  for _, word in ipairs(words) do
    if proof.holds_secret(word) then
      flags.usage("the command line holds a secret or a private key, where other users of this machine can see it: "
        .. "give the name of its file instead")
    end
  end
  local options = flags.parse(name, command, words)
  if options.secret_file then proof.use(options.secret_file) end
  local answer, text, status, next = answer_of(command, options)
  if options.json and answer ~= nil then
    write(require "moonclave.cli.printer".json(answer))
  elseif text and text ~= "" then
    write(text)
  end
  return status or 0, next
end

-- options: { words = all arguments }. Returns the exit code, and what C does next, packed: { start = ... }.
function M.main(options)
  local words = options.words
  local name = table.remove(words, 1)
  if not name then
    io.stderr:write(help.list(), "\n")
    return 2
  end
  if name == "--help" or name == "-h" then name = "help" end
  if name == "--version" then name = "version" end
  local known, command = pcall(M.find, name)
  if not known then return say(command) end
  if asks_for_help(words) then
    write(help.command(name))
    return 0
  end
  local done, result, next = pcall(run, name, command, words)
  if not done then return say(result, name) end
  return result, next and channel.pack(next)
end

return M
