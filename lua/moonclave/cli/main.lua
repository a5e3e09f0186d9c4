-- The program's entry point in Lua: finds the command, parses its flags and runs it. An error is
-- printed as one line: `moonclave: COMMAND: what happened: what to do`.
local channel = require "moonclave.channel"
local commands = require "moonclave.cli.command"
local flags = require "moonclave.cli.shell.flags"
local credentials = require "moonclave.client.credentials"
local format = require "moonclave.base.format"

local M = {}

local BROKEN_PIPE_EXIT = 141 -- what a shell reports if SIGPIPE ends a program
local IS_IN_REPL = os.getenv "MOONCLAVE_REPL_ADDR" ~= nil -- See repl/shell.lua.

-- Every other error exits with 1.
local EXIT_CODES = { usage = 2, corrupt = 70, internal = 70, io_error = 74 }

local function write(text) io.stdout:write(text, "\n") end

-- Every command pays for compiling the files that it requires, so the help is loaded on demand.
local function help() return require "moonclave.cli.command.help.text" end

local function reject_unknown(word, group)
  local typed, meant =
    (group and group .. " " or "") .. word:sub(1, 64), commands.suggest(word, group)
  if meant then flags.usage('there is no command "%s": did you mean %s?', typed, meant) end
  flags.usage(
    'there is no command "%s": `%s help%s` lists them',
    typed,
    arg[0],
    group and " " .. group or ""
  )
end

-- Removes the command's name from the front of `words`, and returns the full name. That is the name
-- of a group if no subcommand follows it. Raises a usage error for an unknown name.
local function take_name(words)
  local first = table.remove(words, 1)
  first = ({ ["--help"] = "help", ["-h"] = "help", ["--version"] = "version" })[first] or first
  local command = not first:find " " and commands.load(first)
  if not command then reject_unknown(first) end
  if not command.subcommands or not words[1] then return first end

  if words[1]:find "^%-" then
    for _, word in ipairs(words) do
      if commands.load(first .. " " .. word) then
        flags.usage("flags go after the command: %s %s %s [flags]", arg[0], first, word)
      end
    end
    return first
  elseif words[1] == "help" then -- `member help add` is `help member add`
    words[1] = first
    return "help"
  end

  local second = table.remove(words, 1)
  if not commands.load(first .. " " .. second) then reject_unknown(second, first) end
  return first .. " " .. second
end

-- Prints an error in one line, and returns the exit code. Unexpected errors are raised again, with
-- their traceback.
local function report(err, name)
  if type(err) == "string" then err = format.printable(err) end
  if type(err) ~= "table" or not err.code then error(err, 0) end
  if err.code == "broken_pipe" then return BROKEN_PIPE_EXIT end -- as after `| head`
  if err.code == "unconfirmed" and IS_IN_REPL then return commands.DECLINED_EXIT end
  io.stdout:flush()
  local message = credentials.redact(tostring(err.message or err.code))
  io.stderr:write("moonclave: ", name and name .. ": " or "", format.printable(message), "\n")
  return EXIT_CODES[err.code] or 1
end

local function asks_for_help(words)
  for _, word in ipairs(words) do
    if word == "--" then return false end
    if word == "--help" or word == "-h" then return true end
  end
end

local function connect(command, options)
  if type(command.connects) == "function" and not command.connects(options) then return nil end
  return command.connects and require "moonclave.cli.shell.terminal".connect(options) or nil
end

local function result_of(command, options)
  local result, text
  if command.check then
    result, text = command.check(options)
  end
  if result ~= nil then return result, text end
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
    if credentials.contains_secret(word) then
      flags.usage(
        "the command line holds a secret or a private key, where other users of this "
          .. "machine can see it: "
          .. "give the name of its file instead"
      )
    end
  end

  local options = flags.parse(name, command, words)
  if options.secret_file then credentials.use(options.secret_file) end
  local result, text, status, next = result_of(command, options)
  if next and next.repl then return require "moonclave.cli.repl.main".main(next.repl) end

  if options.json and result ~= nil then
    write(require "moonclave.base.printer".json(result))
  elseif text and text ~= "" then
    write(command.colours and text or format.printable(text))
  end
  return status or 0, next
end

-- Runs the command line in `options.words`. Returns the exit code, and what C does next as msgpack:
-- { start = ... }.
function M.main(options)
  local words = options.words
  if IS_IN_REPL then _G.arg[0] = "moonclave" end
  if not words[1] then
    io.stderr:write(help().overview(), "\n")
    return EXIT_CODES.usage
  end

  local known, name = pcall(take_name, words)
  if not known then return report(name) end
  if asks_for_help(words) then
    write(help().command(name))
    return 0
  end

  local command = commands.load(name)
  if command.subcommands then
    io.stderr:write(help().command(name), "\n")
    return EXIT_CODES.usage
  end

  local done, result, next = pcall(run, name, command, words)
  if not done then return report(result, name) end
  return result, next and channel.pack(next)
end

return M
