-- Formats the REPL's help, from the rows of its functions (functions/init.lua) and commands. Help
-- for the app's commands and queries comes from the node.
local LUA_FUNCTIONS = require "moonclave.base.names".LUA_FUNCTIONS
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"
local types = require "moonclave.sandbox.types"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

M.functions = require "moonclave.cli.repl.functions".rows

-- These rows have the same help fields as those of the functions.
M.commands = {
  {
    "!",
    "\\! [COMMAND]",
    "run a line of the shell, or open a shell",
    examples = { "\\! df -h" },
  },
  { "?", "\\?", "list the commands that begin with a backslash" },
  {
    "all",
    "\\all [EXPR]",
    "run an expression against every member; without one, every input until `\\use`",
    examples = { "\\all status().applied_index" },
  },
  {
    "attach",
    "\\attach ADDR | PATH",
    "connect to another cluster, or to the control socket in a data folder",
    examples = { "\\attach 127.0.0.1:5001", "\\attach data/n1" },
  },
  { "d", "\\d [TABLE]", "show an SQL table's columns, key, indexes and references" },
  { "detach", "\\detach", "stop running Lua on the node" },
  { "dt", "\\dt [PATTERN]", "list the SQL tables", examples = { "\\dt order*" } },
  { "e", "\\e", "edit the unfinished or the last input in $EDITOR" },
  {
    "format",
    "\\format table|lua|json|csv",
    "set how results are shown; csv is for SELECT statements, with any number of rows",
    examples = { "\\format json" },
  },
  { "help", "\\help", "show the same text as help()" },
  { "history", "\\history [N]", "list the last inputs" },
  {
    "i",
    "\\i FILE",
    "run a script, and show the value of each expression",
    details = "A script is Lua, and may also have any other input of the REPL. It ends at its "
      .. "first error. dofile runs a file of plain Lua, and returns its results.",
  },
  {
    "o",
    "\\o [FILE]",
    "append results to a file, in full; without a file, show them again",
    details = "Errors, previews and questions stay on the screen, and so does the output of the "
      .. "program's commands. Redirect those as in a shell.",
    examples = { "\\o report.txt", "moonclave failures >failures.txt" },
  },
  { "quit", "\\quit", "end the session, as Ctrl-D, exit and quit do" },
  { "timing", "\\timing [on|off]", "show how long each input takes" },
  {
    "use",
    "\\use [ID]",
    "send all requests to this node, or to the leader if there is no id",
    examples = { "\\use n2" },
  },
  {
    "watch",
    "\\watch [SECONDS] EXPR",
    "repeat an expression until Enter or Ctrl-C",
    examples = { "\\watch 1 members()" },
  },
  { "x", "\\x [on|off]", "show each column of a row on its own line, in full" },
}

-- These are the globals of Lua on a node (lua/moonclave/node/console.lua).
M.INSIDE = {
  "state",
  "ctx",
  "count",
  "range",
  "status",
  "members",
  "print",
  "load",
  "string",
  "table",
  "math",
  "utf8",
  "copy",
  "expires",
  "os",
  "at",
  "rank",
  "key",
  "unkey",
}
collections.append(M.INSIDE, LUA_FUNCTIONS)

function M.row(rows, name)
  for _, row in ipairs(rows) do
    if row[1] == name then return row end
  end
end

local CALLS = 24 -- the width of the column that shows how to call something

-- Wraps text to lines of at most `width`; all but the first begin with `margin`. A command in
-- backquotes stays on one line, so that it can be pasted.
function M.wrap(text, width, margin)
  local joined = text:gsub(
    "`moonclave [^`]*`",
    function(line) return (line:gsub(" ", "\0")) end
  )
  return (table.concat(format.wrap(joined, width), "\n" .. (margin or "")):gsub("\0", " "))
end

local wrap = M.wrap

-- Formats "  call   text", with the text in its own column.
local function entry(call, text, width, column)
  local head, margin = "  " .. call, (" "):rep(column)
  local gap = #head < column and margin:sub(#head + 1) or "\n" .. margin
  return head .. gap .. wrap(text, width - column, margin)
end

local function list(lines, rows, width)
  for _, row in ipairs(rows) do
    lines[#lines + 1] = entry(row[2], row[3], width, CALLS + 3)
  end
end

local BASICS = { "state", "live", "health", "kill", "reset", "help" }
local CALLS_SHOWN = 12 -- if an app has more functions than this, only their names are listed

-- Adds lines for the commands and queries of a module, or for the app's own if `module` is nil.
local function list_app(lines, app, module, width)
  local names = { commands = {}, queries = {} }
  for kind, found in pairs(names) do
    for _, name in ipairs(app[kind]) do
      local owner = name:match "^(.-)%."
      if ((app.modules or {})[owner] and owner) == module then found[#found + 1] = name end
    end
  end
  for _, kind in ipairs { "commands", "queries" } do
    if #names.commands + #names.queries <= CALLS_SHOWN then
      for i, name in ipairs(names[kind]) do
        lines[#lines + 1] = entry(i == 1 and kind .. ":" or "", M.call(app, name), width, 12)
      end
    elseif names[kind][1] then
      lines[#lines + 1] = entry(kind .. ":", table.concat(names[kind], ", "), width, 12)
    end
  end
end

-- Returns the text of help(). `app` is the result of the RPC method `app`, or nil. `width` is the
-- width of the screen.
function M.overview(app, width)
  width = width or 100
  local lines, rows = {}, {}
  if app then
    lines[1] = "The app's functions:"
    list_app(lines, app, nil, width)
    local modules = printer.sorted_keys(app.modules or {})
    if modules[1] then
      local text = ('%s (see help "%s")'):format(table.concat(modules, ", "), modules[1])
      lines[#lines + 1] = entry("modules:", text, width, 12)
    end
    local routes = printer.sorted_keys(app.access and app.access.routes or {})
    for i = 1, math.min(#routes, CALLS_SHOWN) do
      lines[#lines + 1] =
        entry(i == 1 and "routes:" or "", ("route %q"):format(routes[i]), width, 12)
    end
    if #routes > CALLS_SHOWN then
      lines[#lines + 1] = entry("", 'and more (see help "route")', width, 12)
    end
    lines[#lines + 1] = ""
  end

  lines[#lines + 1] = "You can type any Lua expression or statement, and:"
  for _, name in ipairs(BASICS) do
    rows[#rows + 1] = M.row(M.functions, name)
  end
  if app and app.sql then
    rows[#rows + 1] = { "sql", "SELECT ...;", "read the SQL tables, which \\dt lists" }
  end
  rows[#rows + 1] = { "repl", 'help "repl"', "list all functions of the REPL" }
  list(lines, rows, width)

  lines[#lines + 1] = "\nTab completes names, Ctrl-C cancels, and Ctrl-D exits."
  return table.concat(lines, "\n")
end

-- Returns the text of `\?`.
function M.backslashes(width)
  local lines = {}
  list(lines, M.commands, width or 100)
  return table.concat(lines, "\n")
end

local function repl_topic(width)
  local lines = {}
  list(lines, M.functions, width)
  lines[#lines + 1] = ""
  list(lines, M.commands, width)
  lines[#lines + 1] = ""
  list(lines, require "moonclave.cli.repl.shell".rows(M.functions), width)
  lines[#lines + 1] = "\n"
    .. wrap(
      "If the app has a function with one of these names, NAME{ ... } calls the app, "
        .. "and repl.NAME is the REPL's own. The variable _ holds the last result, and _1, "
        .. "_2 and so on hold the earlier ones. Up finds the inputs that begin with what you "
        .. "have typed, and Ctrl-R searches the history.",
      width
    )
  return table.concat(lines, "\n")
end

local function module_topic(app, name, width)
  if not (app and app.modules and app.modules[name]) then return nil end
  local lines = { name .. "    a module of the app" }
  list_app(lines, app, name, width)
  return table.concat(lines, "\n")
end

-- Returns the fields that a command or query of the app takes, as far as its source shows them.
function M.fields(app, kind, name)
  return app.arguments and app.arguments[kind] and app.arguments[kind][name] or {}
end

-- Returns the declared arguments of a command or query, as a record that may have no fields.
function M.record(app, name)
  return types.arguments_of(app and app.declare and app.declare[name]) or { fields = {} }
end

-- Returns how to call the app's command or query `name`, with the types that fsm.declare
-- declares, and its kind: "command" or "query". Returns nil if the app has neither. If there is
-- only one field, `value` is shown as its value.
function M.call(app, name, value)
  for _, kind in ipairs { "command", "query" } do
    for _, one in ipairs(app and (kind == "command" and app.commands or app.queries) or {}) do
      if one == name then
        local fields = M.fields(app, kind, name)
        if #fields == 0 then return name .. "{}", kind end
        local declared, parts = M.record(app, name).fields, {}
        for i, field in ipairs(fields) do
          local kind_of_field = declared[field] and declared[field].type or "..."
          parts[i] = ("%s = %s"):format(field, #fields == 1 and value or kind_of_field)
        end
        return ("%s{ %s }"):format(name, table.concat(parts, ", ")), kind
      end
    end
  end
end

-- Adds a line for each declared argument, and for the fields and items within it.
local function add_declared(lines, prefix, record)
  local fields = record.fields or {}
  for _, name in ipairs(printer.sorted_keys(fields)) do
    local field, path = fields[name], prefix .. name
    local default = field.default ~= nil and "; default " .. printer.line(field.default) or ""
    lines[#lines + 1] = ("  %s: %s%s"):format(
      path,
      field.text,
      name ~= "[]" and types.is_required(record, field) and "; required" or default
    )
    add_declared(lines, path .. ".", field)
    add_declared(lines, path, { fields = { ["[]"] = field.items } })
  end
end

local function app_topic(app, name)
  local call, kind = M.call(app, name)
  if not call then return nil end
  local lines = { ("%s    a %s of the app"):format(call, kind) }
  local about = app.about and app.about[kind] and app.about[kind][name]
  if about and about ~= "" then lines[#lines + 1] = about end
  add_declared(lines, "", M.record(app, name))
  return format.printable(table.concat(lines, "\n"))
end

local WORKFLOWS = {
  {
    "list{}",
    "list workflows, and the lines at which they wait; takes status, name, min_age_ms, "
      .. "max_age_ms, failing, order, parent, prefix, after and limit",
  },
  { 'get{ id = "w1" }', "show a workflow's steps, and its result or traceback" },
  { "counts{}", "count the workflows of each status" },
  { 'start{ id = "w1", name = "join" }', "start a workflow; takes input" },
  { 'signal{ id = "w1", name = "paid" }', "end a flow:wait of that name; takes value" },
  {
    'cancel{ id = "w1" }',
    "stop a workflow and run its compensations; force = true does not wait for its calls",
  },
  {
    'retry{ id = "w1" }',
    "resume a suspended workflow; skip = true skips a compensation that has failed",
  },
  {
    'rerun{ id = "w1" }',
    "start a failed or cancelled workflow again with new idempotency keys, once its listed calls "
      .. "are dismissed",
  },
}

-- Returns the help for the name of a module whose kind is "workflows", or nil for any other
-- name.
local function workflows_topic(app, name, width)
  for _, module in ipairs(workflows.modules(app or {})) do
    if module == name then
      local lines = { name .. "    the app's workflows" }
      for _, row in ipairs(WORKFLOWS) do
        lines[#lines + 1] = entry(name .. "." .. row[1], row[2], width, CALLS + 3)
      end
      lines[#lines + 1] = "\n"
        .. wrap(("Tab completes ids. \\watch %s.list{} repeats the list."):format(name), width)
      return table.concat(lines, "\n")
    end
  end
end

-- Returns the help for a shell command, a topic of the guide, or an entry of the reference, or else
-- the results of a search.
local function from_guide(name, width)
  local guide = require "moonclave.cli.docs.guide"
  local blocks = guide.blocks(name) or guide.entries(name)
  return require "moonclave.cli.repl.shell".help(name)
    or blocks and require "moonclave.cli.docs.text".render(blocks, width or 100)
    or require "moonclave.cli.command.help.text".search(
      name,
      width or 100,
      false,
      function(found) return ("help %q"):format(found) end
    )
end

-- Returns the help for one topic, or nil if there is none. The backslash of a command may be left
-- out.
function M.topic(name, app, width)
  if name == "repl" then return repl_topic(width or 100) end
  local row = name:sub(1, 1) ~= "\\" and M.row(M.functions, name)
  local own = app_topic(app, name)
    or workflows_topic(app, name, width or 100)
    or module_topic(app, name, width or 100)
  if own and not row then return own end
  row = row
    or M.row(M.functions, "member." .. name)
    or M.row(M.commands, (name:gsub("^\\", "")))
  if not row then return from_guide(name, width) end
  local lines = { (own and own .. "\n\nrepl." or "") .. row[2] .. "    " .. row[3] }
  if row.details then lines[#lines + 1] = wrap(row.details, width or 100) end
  for i, example in ipairs(row.examples or {}) do
    lines[#lines + 1] = (i == 1 and "\n" or "") .. "  " .. example
  end
  local routes = name == "route" and app and app.access and app.access.routes or {}
  for i, pattern in ipairs(printer.sorted_keys(routes)) do
    lines[#lines + 1] = (i == 1 and "\nThe app's routes:\n" or "")
      .. ("  route %q"):format(pattern)
  end
  return table.concat(lines, "\n")
end

return M
