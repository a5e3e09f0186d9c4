-- The REPL without a terminal: runs expressions from the command line, or a script from a file or a
-- pipe. Results go to standard output, errors to standard error. It stops at the first error.
local errors = require "moonclave.base.errors"
local format = require "moonclave.base.format"
local lines = require "moonclave.cli.repl.lines"
local runner = require "moonclave.cli.repl.runner"

local M = {}

-- Prints an error to standard error.
local function report_error(session, problem)
  io.stdout:flush()
  if session.style.format == "json" then
    local json = require "moonclave.base.printer".json
    io.stderr:write(json({ error = session:error_fields(problem) }), "\n")
    return
  end
  local message, position = session:explain(problem)
  io.stderr:write("moonclave: repl: ", message, "\n")
  if position then io.stderr:write(("  %s | %s\n"):format(position.place, position.text)) end
end

local function new_console(session)
  local console = { session = session, print = session.print_message, inputs = {} }
  function console.follow() end
  function console.report(problem) report_error(session, problem) end
  function console.run(text) return runner.enter(console, text) end
  function console.include(path) return runner.file(console, path) end
  local function terminal_only(what)
    return function() errors.fail("usage", "%s needs a terminal", what) end
  end
  function console.detach() session.is_inside = false end
  console.watch, console.attach = terminal_only "\\watch", terminal_only "\\attach"
  console.edit = terminal_only "\\e"
  return console
end

local function run_all(console, options)
  if not (options.expressions or options.file) then
    return runner.script(console, lines.of_stdin())
  end
  for _, text in ipairs(options.expressions or {}) do
    format.require_utf8(text)
  end
  for _, given in ipairs(options.expressions or options.file) do
    local is_done = options.file and console.include(given)
      or not options.file and console.run(format.without_header(given))
    if not is_done or console.over then return is_done end
  end
  return true
end

-- Runs the list options.expressions, the scripts in the list options.file, or else standard input.
-- Returns the exit code.
function M.run(session, options)
  local console = new_console(session)
  local is_read, result = pcall(run_all, console, options)
  if not is_read then console.report { err = result } end
  return is_read and result and 0 or 1
end

return M
