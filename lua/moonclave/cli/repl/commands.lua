-- The commands that begin with a backslash. Each gets the console (of terminal.lua or batch.lua)
-- and the rest of its line, and raises { code = "usage", message } if that is wrong. It returns
-- false if it has run an input that has failed.
local collections = require "moonclave.base.collections"
local describe = require "moonclave.cli.repl.sql".describe
local help = require "moonclave.cli.repl.help"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"
local reader = require "moonclave.cli.repl.reader"
local shell = require "moonclave.cli.repl.shell"
local sql = require "moonclave.cli.sql"
local usage = require "moonclave.cli.shell.flags".usage

local M = {}

local commands = {}

function commands.help(console, rest)
  local app = console.session:app()
  local width = console.session.style.width
  if rest == "" then return console.print(help.overview(app, width)) end
  local text = help.topic(rest, app, width)
  if not text then usage('there is no help about "%s": see \\help and \\help repl', rest) end
  console.print(text)
end

commands["?"] = function(console) console.print(help.backslashes(console.session.style.width)) end

local function print_result(console, text)
  local session = console.session
  return (session.output and session.print_line or console.print)(text)
end

-- Returns a table's name as it may be written in SQL, without quotes and a final semicolon.
local function table_name(rest) return (rest:lower():gsub('[";]', "")) end

function commands.dt(console, rest)
  local session, wanted, rows = console.session, table_name(rest), {}
  local pattern = "^" .. wanted:gsub("[^%w*]", "%%%0"):gsub("%*", ".*") .. "$"
  for _, row in ipairs(sql.tables(session)) do
    if wanted == "" or row.table:find(pattern) then rows[#rows + 1] = row end
  end
  if not rows[1] then usage("no table matches %s: \\dt lists them all", wanted) end
  session:hint(rows, { columns = sql.TABLE_COLUMNS })
  print_result(console, session:render(rows))
end

function commands.d(console, rest)
  local session, name = console.session, table_name(rest)
  if name == "" or name:find "%*" then return commands.dt(console, rest) end
  local schema = sql.schema(session, name)
  local as_text = session.style.format == "table"
  print_result(console, as_text and describe(schema, name) or session:render(schema[name]))
end

function commands.e(console, rest)
  if rest ~= "" then usage "\\e takes no argument: it edits the last input" end
  for i = #console.inputs, 1, -1 do
    if not reader.command(console.inputs[i]) then return console.edit(console.inputs[i]) end
  end
  console.edit ""
end

-- Returns the new state of a switch that is now `current`.
local function switched(name, rest, current)
  local state = ({ on = true, off = false, [""] = not current })[rest]
  if state == nil then usage("\\%s takes on, off or nothing, not %q", name, rest) end
  return state
end

function commands.x(console, rest)
  local style = console.session.style
  style.expanded = switched("x", rest, style.expanded)
  if not style.whole then
    console.print("expanded display is " .. (style.expanded and "on" or "off"))
  end
end

function commands.timing(console, rest)
  console.shows_time = switched("timing", rest, console.shows_time)
  if not console.session.style.whole then
    console.print(console.shows_time and "times are shown" or "times are not shown")
  end
end

function commands.quit(console) console.over = true end

-- Returns the path that the rest of a line names. It may have quotes, or begin with ~/.
local function path_of(rest)
  local path = select(2, rest:match "^([\"'])(.*)%1$") or rest
  return (path:gsub("^~%f[/]", function() return os.getenv "HOME" end))
end

function commands.i(console, rest)
  if rest == "" then usage "\\i takes the name of a script, as in \\i repair.lua" end
  return console.include(path_of(rest))
end

function commands.o(console, rest)
  local session, output = console.session, nil
  if rest ~= "" then
    local file, why = program.open_private(path_of(rest), "a")
    if not file then usage("%s: %s", rest, why) end
    output = { file = file, path = path_of(rest) }
  end
  if session.output then session.output.file:close() end
  session.output = output
  if session.style.whole then return end
  session:print(
    output and ("results are appended to %s, until \\o"):format(output.path)
      or "results are shown here"
  )
end

commands["!"] = function(console, rest)
  shell.execute(console.session, rest ~= "" and rest or '"${SHELL:-sh}"')
end

function commands.format(console, rest)
  if not collections.contains(printer.formats, rest) and rest ~= "csv" then
    usage("\\format must be table, lua, json or csv, not %q", rest)
  end
  local session = console.session
  session.writes_csv, session.style.format = rest == "csv", rest == "csv" and "table" or rest
end

function commands.history(console, rest)
  local count = rest == "" and 20 or math.tointeger(tonumber(rest))
  if not count or count < 1 then
    usage("\\history takes a number of inputs, as in \\history 50")
  end
  local list = console.inputs
  for i = math.max(1, #list - count + 1), #list do
    console.print(("%4d  %s"):format(i, (list[i]:gsub("\n", "\n      "))))
  end
end

function commands.use(console, rest)
  local session = console.session
  if rest == "" then
    session.target, session.every = nil, false
    console.follow(nil)
    return console.print "everything goes to the leader"
  end
  local ids = {}
  for _, member in ipairs(session.client:members() or {}) do
    ids[#ids + 1] = member.id
    if member.id == rest then
      session.target, session.every = rest, false
      console.follow(rest)
      return console.print("everything goes to " .. rest)
    end
  end
  usage("\\use: there is no node %s; the members are %s", rest, table.concat(ids, ", "))
end

function commands.all(console, rest)
  if rest == "" then
    console.session.every = true
    return console.print "every input runs on every member; \\use ends that"
  end
  return console.run("all(" .. printer.quote(rest) .. ")")
end

function commands.attach(console, rest)
  if rest == "" then
    usage("\\attach takes an address or a data folder, as in \\attach 127.0.0.1:5001")
  end
  console.attach(rest)
end

function commands.detach(console)
  local session = console.session
  if not session.is_inside then usage("\\detach: no control socket is attached") end
  console.detach()
  console.print "Lua runs here again"
end

function commands.watch(console, rest)
  local seconds, text = rest:match "^(%d+%.?%d*)%s+(.+)$"
  text = text or rest
  seconds = tonumber(seconds) or 2
  if text == "" then
    usage("\\watch takes seconds and an expression, as in \\watch 1 members()")
  end
  if seconds < 0.05 then usage("\\watch: at least 0.05 seconds") end
  console.watch(seconds, text)
end

M.names = collections.keys(commands)

function M.run(console, name, rest)
  local command = commands[name]
  if not command then
    local near = {}
    for _, one in ipairs(M.names) do
      if name ~= "" and one:sub(1, #name) == name then near[#near + 1] = one end
    end
    if #near ~= 1 then
      usage("there is no command \\%s: there are \\%s", name, table.concat(M.names, ", \\"))
    end
    command = commands[near[1]]
  end
  return command(console, rest)
end

return M
