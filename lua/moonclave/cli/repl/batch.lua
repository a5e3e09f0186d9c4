-- The REPL without a terminal: runs expressions from the command line or from a pipe. Results go to
-- standard output, errors to standard error. It stops at the first error.
local commands = require "moonclave.cli.repl.commands"
local errors = require "moonclave.base.errors"
local hints = require "moonclave.cli.repl.hints"
local lines = require "moonclave.cli.repl.lines"
local printable = require "moonclave.base.format".printable
local reader = require "moonclave.cli.repl.reader"
local without_header = require "moonclave.base.format".without_header

local M = {}

local function write(text) io.stdout:write(text, "\n") end

-- Prints an error to standard error.
function M.report_error(session, problem)
  io.stdout:flush()
  if session.style.format == "json" then
    local json = require "moonclave.base.printer".json
    io.stderr:write(json({ error = session:error_fields(problem) }), "\n")
    return
  end
  local message, position = session:explain(problem)
  io.stderr:write("moonclave: repl: ", message, "\n")
  if position then io.stderr:write(("  %d | %s\n"):format(position.number, position.text)) end
end

local function show(session, results)
  if session.style.format == "json" and results.n > 1 then
    local list = {}
    for i = 1, results.n do
      list[i] = session:render(results[i])
    end
    return write("[" .. table.concat(list, ",") .. "]")
  end
  for i = 1, results.n do
    local value = results[i]
    local as_is = type(value) == "string"
      and session.style.format ~= "json"
      and session.style.format ~= "lua"
    write(as_is and printable(value) or session:render(value))
  end
end

local function new_console(session)
  local console = { session = session, print = write, inputs = {} }
  function console.follow() end
  function console.run(text) return M.run(console, text) end
  local function terminal_only(what)
    return function() errors.fail("usage", "%s needs a terminal", what) end
  end
  function console.detach() session.is_inside = false end
  console.watch, console.attach = terminal_only "\\watch", terminal_only "\\attach"
  console.edit = terminal_only "\\e"
  return console
end

-- Runs one input. Returns false if it failed; the error is then printed.
function M.run(console, text)
  local session = console.session
  if reader.is_empty(text) then return true end
  console.inputs[#console.inputs + 1] = text

  local name, rest = reader.command(text)
  if name then
    local ok, err = pcall(commands.run, console, name, rest)
    if not ok then M.report_error(session, { err = err }) end
    return ok and not console.failed
  end

  if hints.ends(session.environment, text) then
    console.over = true
    return true
  end

  if session.every and not reader.transaction(text) then
    text = "all(" .. require "moonclave.base.printer".quote(text) .. ")"
  end
  local ok, results = session:evaluate(text)
  local problem = results
  if ok then
    ok, problem = pcall(show, session, results)
  end
  if ok then return true end

  M.report_error(
    session,
    type(problem) == "table" and problem.err ~= nil and problem or { err = problem }
  )
  console.failed = true
  return false
end

-- Runs the expressions of the command line. Returns the exit code.
function M.expressions(session, texts)
  local console = new_console(session)
  for _, text in ipairs(texts) do
    if not M.run(console, without_header(text)) then return 1 end
    if console.over then break end
  end
  return 0
end

-- Runs inputs from a pipe, each as soon as it is complete. Returns the exit code.
function M.lines(session, file)
  local console = new_console(session)
  local read_line, is_first = file:lines(), true
  local function next_line()
    local line = read_line()
    if line and is_first then line = without_header(line) end
    is_first = false
    return line
  end

  for text in lines.inputs(next_line) do
    if not M.run(console, text) then return 1 end
    io.stdout:flush()
    if console.over then break end
  end
  return 0
end

return M
