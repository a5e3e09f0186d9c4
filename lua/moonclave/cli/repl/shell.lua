-- Makes the program's commands available as functions of the REPL. For example,
-- shell.member.label("n1", "zone=a") runs `moonclave member label n1 zone=a`. Each command runs in
-- a separate process, which takes over the terminal and connects to the REPL's cluster.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local commands = require "moonclave.cli.command"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"

local M = {}

-- These commands are only in the table `shell`, because their names would be misleading as globals.
local NOT_GLOBAL = { start = true, dev = true, repl = true }

-- Returns the addresses for --addr: the node chosen with \use; or all nodes, the leader first.
local function addresses_of(session)
  local list, leader = {}, session.client:leader()
  for _, node in ipairs(session.client:nodes()) do
    if not session.target or node.id == session.target then
      table.insert(list, node.id == leader and 1 or #list + 1, node.address)
    end
  end
  return table.concat(list, ",")
end

-- Returns the flags that the REPL passes to a command, by name.
local function implied_flags(session, command)
  local has = {}
  for _, row in ipairs(command.flags or {}) do
    has[row[1]], has[row] = true, true
  end
  local connects = has[flags.SECRET]
  return {
    addr = connects and has.addr and addresses_of(session) or nil,
    secret_file = connects and credentials.secret_file or nil,
    yes = has.yes and session.yes or nil,
    json = has.json and session.style.format == "json" or nil,
  }
end

-- Returns the words of the command line, and whether the caller wants the report as a value.
local function words_of(session, name, ...)
  local words, options, wants_value = {}, implied_flags(session, commands.load(name)), false
  local function add(value, prefix)
    if
      type(value) ~= "string"
      and type(value) ~= "number"
      and not (prefix and type(value) == "boolean")
    then
      fail("usage", "%s takes texts, numbers and a table of flags: see help %q", name, name)
    end
    words[#words + 1] = (prefix or "")
      .. tostring(math.type(value) and math.tointeger(value) or value)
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
    local value = options[flag]
    for _, one in ipairs(type(value) == "table" and value or { value }) do
      add(one, "--" .. flag .. "=")
    end
  end
  return words, wants_value
end

local function run(session, name, ...)
  local words, wants_value = words_of(session, name, ...)
  for i, word in ipairs(words) do
    words[i] = format.shell_word(word)
  end
  local line = ("exec %s %s %s"):format(
    format.shell_word(program.path()),
    name,
    table.concat(words, " ")
  )
  if not session.ask_person then
    line = line .. " </dev/null" -- The REPL's own input may be a pipe.
  elseif not wants_value then
    line = line .. " <&1" -- The command reads from the terminal, instead of the pipe below.
  end
  io.stdout:flush()
  session.app_at, session.app_known = nil, nil -- The command may replace the app.

  -- os.execute would ignore Ctrl-C while it waits. The input would then go on after a command that
  -- handles the signal itself, as `import` does.
  local pipe <close>, values = assert(io.popen(line, wants_value and "r" or "w")), {}
  if wants_value then
    for text in pipe:lines() do
      local bytes = archive.from_json(text)
      values[#values + 1] = bytes and channel.unpack(bytes)[1] or text
    end
  end
  local done, how, number = pipe:close()
  if not done then
    fail(
      "command_failed",
      "%s ended with %s %d",
      name,
      how == "exit" and "exit code" or how,
      number
    )
  end
  if wants_value then return values[2] ~= nil and values or values[1] end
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
  return all, globals
end

-- Returns the help of the command that a text such as "export" or "shell.member.label" names, or
-- nil.
function M.help(text)
  local name = text:gsub("^shell%.", ""):gsub("%.", " "):gsub("_", "-")
  if not commands.load(name) then return nil end
  local call = name:gsub(" ", "."):gsub("-", "_")
    .. (commands.load(name).subcommands and ".COMMAND" or "")
  return string.format(
    "shell.%s(ARGUMENT, ..., { FLAG = value })    runs this command of the shell:\n\n%s",
    call,
    require "moonclave.cli.command.help.text".command(name)
  )
end

return M
