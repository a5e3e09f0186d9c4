-- Interprets inputs from new users who do not yet know that the REPL is Lua, such as `exit`,
-- `status`, `?` and `put a 1`. If the meaning is clear, the input is executed. Otherwise the error
-- says how to write it.
local commands = require "moonclave.cli.command"
local flags = require "moonclave.cli.shell.flags"
local help = require "moonclave.cli.repl.help"
local reader = require "moonclave.cli.repl.reader"
local schema_of = require "moonclave.cli.sql".schema
local sql = require "moonclave.cli.repl.sql"
local statements = require "moonclave.cli.statements"
local usage = flags.usage

local M = {}

local ENDS = { exit = true, quit = true, q = true }

-- Returns the value of a global without the environment's metamethod, which would ask the cluster
-- about an unknown name and then raise an error.
local function lookup(environment, name)
  local fallbacks = getmetatable(environment)
  return rawget(environment, name) or fallbacks and rawget(fallbacks.__index, name)
end

-- Returns true if this input ends the session. A variable or app command of the same name takes
-- precedence.
function M.ends(environment, text)
  local before, word, call = text:match "^%s*([.:]?)(%a+)%s*([()]*)%s*;?%s*$"
  return word ~= nil
    and ENDS[word]
    and (call == "" or call == "()")
    and (before ~= "" or not lookup(environment, word))
end

local function needs_nothing(row) return row[2] == row[1] .. "()" or row[1] == "help" end

-- Returns a Lua expression that runs each statement of an SQL input.
local function calls_of(session, text)
  local calls = {}
  for i, statement in ipairs((statements.split(text))) do
    calls[i] = ("repl.%s(%q)"):format(session.writes_csv and "csv" or "sql", statement)
  end
  return table.concat(calls, ", ")
end

-- Returns the name and the flag, if a line calls a command's function and goes on with its flag.
local function find_flag(session, line)
  local call, flag = line:match "^(.-)%s%-%-(%l[%w_-]*)"
  if not call or call:find "%-%-" or (select(2, load(call)) or ""):find "unfinished string" then
    return
  end
  for name, after in call:gmatch "([%a_][%w_.]*)%s*()" do
    local words = name:gsub("^shell%.", ""):gsub("^repl%.", ""):gsub("%.", " "):gsub("_", "-")
    local is_called = call:find("^[({\"']", after) or call:match "^%s*(.-)%s*$" == name
    local command = is_called and not session.app_names[name] and commands.load(words)
    if command and flags.kind(command, flag) then return words, flag end
  end
end

local function reject_flag_as_comment(session, line)
  local words, flag = find_flag(session, line)
  if not words then return end
  usage(
    "--%s begins a comment in Lua, so nothing was run. Pass the option { %s = %s }, or type the "
      .. "whole command as in a shell, beginning with `moonclave %s`",
    flag,
    flag:gsub("-", "_"),
    flags.kind(commands.load(words), flag) == "boolean" and "true" or "VALUE",
    words
  )
end

---Raises an error for a line such as `deploy "app" --dry-run`. To Lua, that flag is a comment, so
---the call would run without it.
---@param session table
---@param text string  Lua code
function M.reject_flags_as_comments(session, text)
  for line in text:gmatch "[^\n]+" do
    if line:find "%s%-%-%l" then reject_flag_as_comment(session, line) end
  end
end

-- Returns the Lua text to run. If that cannot be guessed, raises an error that says how to write
-- it.
function M.meant(session, text)
  local environment, asked = session.environment, text:match "^%s*%?%s*(.-)%s*$"
  if asked then return asked == "" and "help()" or ("help(%q)"):format(asked) end

  local line = reader.shell_line(text)
  if line then return ("repl.shell(%q)"):format(line) end

  local body, reason = reader.transaction(text)
  if body and (body ~= "" or not lookup(environment, "transaction")) then
    local code = body:match "^(.*)%f[%w_]end[%s;]*$"
    if not code then usage "the last word of a transaction must be `end`" end
    return ("repl.exec(%q, { reason = %q })"):format(code, reason)
  end

  if sql.is_select(text) then return calls_of(session, text) end
  local word = text:lower():match "^%s*(%a+)%s*;%s*$"
  if word == "begin" or word == "commit" or word == "rollback" then
    usage 'write a block `transaction ... end`, which asks before it is applied: see help "exec"'
  end
  local verb, written = sql.write_of(text)
  if verb then
    usage(
      "SQL can only read. To %s rows, write a transaction:\n%s",
      verb,
      sql.transaction_for(text, schema_of(session, written)[written])
    )
  end

  M.reject_flags_as_comments(session, text)

  local name, rest = text:match "^%s*([%a_][%w_.]*)%s*(.-)%s*$"
  if not name or session.is_inside then return text end
  local row = help.row(help.functions, name)
  local known = type(lookup(environment, name)) == "function" or row and name:find "%."
  if rest == "" and known and (row or session.app_names[name]) then
    if row and needs_nothing(row) then return name .. "()" end
    return ("help(%q)"):format(name)
  end
  if rest == "" and known and session.shell[name] and not rawget(environment, name) then
    return ("help(%q)"):format(name)
  end

  if not rest:find "^[%w%?]" or reader.compile(text, environment) then return text end
  local query, arguments = rest:match "^([%a_][%w_.]*)%s*(.*)$"
  if name == "live" and query then
    arguments = arguments:match "^%((.*)%)$" or arguments
    return ("live(%q, %s)"):format(query, arguments == "" and "nil" or arguments)
  end
  if name == "help" then return ("help(%q)"):format(rest) end

  local command = help.row(help.commands, name)
  if command and not known then
    usage("%s is a command that begins with a backslash: %s", name, command[2])
  end
  if known and (row or session.app_names[name]) then
    local own = session.app_names[name] and help.call(session:app(), name)
    usage("write %s", own and row and own .. " or " .. row[2] or own or row[2])
  end
  local grouped = help.row(help.functions, "member." .. name)
  if grouped then usage("write %s", grouped[2]) end
  if session.shell[name] and not session.app_names[name] then
    usage("begin a command line with the program's name: `moonclave %s %s`", name, rest)
  end
  return text
end

return M
