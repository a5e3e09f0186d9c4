-- Runs the program's commands from the REPL. The input `moonclave member label n1 zone=a` and the
-- call shell.member.label("n1", "zone=a") both run that command, so advice that names a command is
-- valid in a shell and in the REPL. Each command runs in a separate process, which takes over the
-- terminal and connects to the REPL's cluster.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.command"
local credentials = require "moonclave.client.credentials"
local errors = require "moonclave.base.errors"
local fail = errors.fail
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local names = require "moonclave.base.names"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"
local reader = require "moonclave.cli.repl.reader"

local M = {}

-- These commands are only in the table `shell`, because their names would be misleading as globals.
local NOT_GLOBAL = { start = true, dev = true, repl = true }
local OF_CONNECTION = collections.set { "--addr", "--config", "--secret-file" }

-- Returns the addresses for --addr: the node chosen with \use; or all nodes, the leader first.
local function addresses_of(session)
  local list, leader = {}, session.client:leader()
  for _, node in ipairs(session.client:nodes()) do
    if not session.target or node.id == session.target then
      table.insert(list, node.id == leader and 1 or #list + 1, node.address)
    end
  end
  return table.concat(list[1] and list or session.addresses, ",")
end

-- Returns the shell code that gives commands the REPL's cluster and credentials as their defaults.
local function exports_of(session)
  local code = "export MOONCLAVE_REPL_ADDR="
    .. format.shell_word(addresses_of(session))
    .. " MOONCLAVE_REPL_CLUSTER="
    .. format.shell_word(session.client.cluster or "")
  if credentials.secret_file then
    code = code .. " MOONCLAVE_SECRET_FILE=" .. format.shell_word(credentials.secret_file)
  end
  return code .. (credentials.token and "\n" or "; unset MOONCLAVE_TOKEN\n")
end

-- Returns the flags that the REPL passes to a command, by name.
local function implied_flags(session, command)
  return {
    yes = flags.kind(command, "yes") and session.yes or nil,
    json = flags.kind(command, "json") and session.style.format == "json" or nil,
  }
end

-- Returns the words of the command line, and whether the caller wants the report as a value.
local function words_of(name, options, ...)
  local words, wants_value = {}, false
  local function add(value)
    if type(value) ~= "string" and type(value) ~= "number" then
      fail("usage", "%s takes texts, numbers and a table of flags: see help %q", name, name)
    end
    words[#words + 1] = tostring(math.type(value) and math.tointeger(value) or value)
  end

  for i = 1, select("#", ...) do
    local given = select(i, ...)
    for _, key in ipairs(type(given) == "table" and printer.sorted_keys(given) or {}) do
      if type(key) == "string" then
        options[key:gsub("-", "_")] = given[key]
      else
        add(given[key])
      end
    end
    if type(given) == "table" then
      wants_value = wants_value or given.json
    else
      add(given)
    end
  end

  for _, flag in ipairs(printer.sorted_keys(options)) do
    local value, dashed = options[flag], flag:gsub("_", "-")
    local kind = flags.kind(commands.load(name), flag)
    if not kind then
      local known = {}
      for i, row in ipairs(commands.load(name).flags or {}) do
        known[i] = row[1]:gsub("-", "_")
      end
      fail("usage", "%s has no option %s%s", name, flag, names.hint(flag, known))
    end
    for _, one in ipairs(type(value) == "table" and value or { value }) do
      if kind == "boolean" then
        add("--" .. dashed .. (one == true and "" or "=" .. tostring(one)))
      else
        add("--" .. dashed)
        add(one)
      end
    end
  end
  return words, wants_value
end

-- Returns what follows `moonclave` in the command line.
local function line_of(name, words)
  local parts = { name }
  for i, word in ipairs(words) do
    parts[i + 1] = format.argument(word)
  end
  return table.concat(parts, " ")
end

-- Runs shell code, which an error calls `title`. With `wants_value`, returns the lines of JSON that
-- it has printed.
local function execute(session, code, title, wants_value)
  if not session.ask_person then
    code = "exec </dev/null\n" .. code -- The REPL's own input may be a pipe.
  elseif not wants_value then
    code = "exec <&1\n" .. code -- The command reads from the terminal, instead of the pipe below.
  end
  io.stdout:flush()
  session.app_at, session.app_known = nil, nil -- The command may replace the app.
  session.may_be_recovered = session.may_be_recovered or code:find "repair%s+recover" ~= nil

  -- os.execute would ignore Ctrl-C while it waits. The input would then go on after a command that
  -- handles the signal itself, as `import` does.
  local pipe <close> = assert(io.popen(exports_of(session) .. code, wants_value and "r" or "w"))
  local values = {}
  if wants_value then
    for text in pipe:lines() do
      local bytes = archive.from_json(text)
      values[#values + 1] = bytes and channel.unpack(bytes)[1] or text
    end
  end

  local done, how, number = pipe:close()
  if done and wants_value then return values[2] ~= nil and values or values[1] end
  if done then return end
  if how == "exit" and number == commands.DECLINED_EXIT then fail("unconfirmed", "not done") end
  local ending = how == "exit" and "exit code" or how
  local err =
    errors.new("command_failed", ("`%s` ended with %s %d"):format(title, ending, number))
  err.exit_code = how == "exit" and number or nil
  error(err, 0)
end

local function run(session, name, ...)
  local words, wants_value = words_of(name, implied_flags(session, commands.load(name)), ...)
  local line = line_of(name, words)
  local code = ("exec %s %s"):format(format.shell_word(program.path()), line)
  return execute(session, code, "moonclave " .. line, wants_value)
end

-- Returns true if this process gets the signals of a terminal. The fields are those of proc(5).
local function is_in_foreground()
  local file <close> = assert(io.open "/proc/self/stat")
  local group, of_terminal = file:read("a"):match ".*%) %S+ %S+ (%S+) %S+ %S+ (%S+)"
  return group == of_terminal
end

-- Job control takes the terminal from the REPL, so the shell gives it back and passes Ctrl-C on.
local JOB_CONTROL = "trap 'set +m; trap - INT; kill -INT 0' INT QUIT; set -m; "

-- Returns a line of the shell whose background jobs get neither Ctrl-C nor the terminal's hang-up.
-- Other lines go without job control, because it hides a Ctrl-C that a command handles itself.
function M.with_job_control(line)
  return reader.has_background_job(line) and is_in_foreground() and JOB_CONTROL .. line or line
end

-- Runs a line of the shell, in which `moonclave` is this program. The shell outlasts Ctrl-C, so
-- that the prompt returns only after its commands have ended.
function M.execute(session, line, title)
  local alias = format.shell_word(format.shell_word(program.path()))
  local code = ('trap "exit 130" INT; alias moonclave=%s\n'):format(alias)
  execute(session, code .. M.with_job_control(line), title or line)
end

-- Runs `moonclave` with the rest of a command line, in the syntax of the shell.
local function run_line(session, line)
  if type(line) ~= "string" then
    fail("usage", 'shell takes a text, as in shell "member list"')
  end
  local name, rest = line:match "^%s*([%w-]+ [%w-]+)(.*)"
  if not (name and commands.load(name)) then
    name, rest = line:match "^%s*([%w-]*)(.*)"
  end
  local words = words_of(name, implied_flags(session, commands.load(name) or {}))
  M.execute(session, "moonclave " .. line_of(name, words) .. rest, "moonclave " .. line)
end

-- Prepares a command for running in this process, on the REPL's own connection. Takes the arguments
-- of its function in `shell`. Returns the options, and a function that runs the command and returns
-- its report and its text.
function M.prepare(session, name, ...)
  local command, words = commands.load(name), words_of(name, {}, ...)
  local options, line = flags.parse(name, command, words), "moonclave " .. line_of(name, words)
  options.yes = options.yes or session.yes
  for _, word in ipairs(words) do
    if OF_CONNECTION[word] then
      fail("usage", "%s uses the REPL's connection: for another one, run `%s`", name, line)
    end
  end

  return options,
    function()
      local is_done, report, text = pcall(function()
        if command.check then command.check(options) end
        return command.run(options, session)
      end)
      if is_done then return report, text end
      if
        type(report) == "table" and tostring(report.message):gsub("%b``", ""):find " %-%-%l"
      then
        report.message = ("%s\nTo give a flag, add it to `%s`"):format(report.message, line)
      end
      error(report, 0)
    end
end

-- Returns a function for each command, and a table of functions for each group. The second result
-- has the entries that also become globals, unless the REPL or the app has the name.
function M.functions(session)
  local all, globals = {}, {}
  for _, name in ipairs(commands.names()) do
    local group, word = name:match "^(%S+) (%S+)$"
    if group and type(all[group]) ~= "table" then all[group] = {} end
    local into = group and all[group] or all
    into[(word or name):gsub("-", "_")] = function(...) return run(session, name, ...) end
  end
  for name, value in pairs(all) do
    globals[name] = not NOT_GLOBAL[name] and value or nil
  end
  return setmetatable(all, { __call = function(_, line) run_line(session, line) end }), globals
end

-- Returns a row of help for each command that has none among `others` (functions/init.lua).
function M.rows(others)
  local rows, is_listed = {}, collections.set(collections.pluck(others, 1))
  for _, name in ipairs(commands.names()) do
    local command = commands.load(name)
    local call = (NOT_GLOBAL[name] and "shell." or "") .. name:gsub(" ", "."):gsub("-", "_")
    if not (is_listed[call] or command.subcommands) then
      rows[#rows + 1] =
        { call, call .. (command.arguments and "(...)" or "()"), command.summary }
    end
  end
  return rows
end

-- Returns the help of the command that a text such as "export" or "shell.member.label" names, or
-- nil.
function M.help(text)
  local name = text:gsub("^shell%.", ""):gsub("%.", " "):gsub("_", "-")
  if not commands.load(name) then return nil end
  local call = name:gsub(" ", "."):gsub("-", "_")
    .. (commands.load(name).subcommands and ".COMMAND" or "")
  return string.format(
    "Type this command as in a shell, or call shell.%s(ARGUMENT, ..., { FLAG = value }).\n\n%s",
    call,
    require "moonclave.cli.command.help.text".command(name)
  )
end

return M
