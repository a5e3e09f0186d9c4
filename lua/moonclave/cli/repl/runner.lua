-- Runs inputs, one by one or as a script, for the console of terminal.lua or batch.lua.
--
-- A script is Lua, between whose statements any other input may stand. Each expression shows its
-- value. The inputs run one by one, up to the first statement that affects the following ones, as
-- `local` does. From there on, the script is compiled as one chunk.
local channel = require "moonclave.channel"
local commands = require "moonclave.cli.repl.commands"
local format = require "moonclave.base.format"
local hints = require "moonclave.cli.repl.hints"
local lines = require "moonclave.cli.repl.lines"
local printer = require "moonclave.base.printer"
local reader = require "moonclave.cli.repl.reader"
local usage = require "moonclave.cli.shell.flags".usage

local M = {}

local NESTING_MAX = 20 -- of scripts that run other scripts
local CHECKED_MAX = 10000 -- how many inputs of a pipe are checked before the first of them runs

---@class repl.Console
---@field session table
---@field report fun(problem: table) prints an error
---@field show? fun(results: table, seconds: number) shows results at a terminal
---@field shows_time? boolean
---@field over? boolean true once the user has asked to end the session
---@field depth? integer how many scripts are running

---Writes results for a program or a file: in full, and strings without quotes.
---@param session table
---@param results table  packed
local function write_results(session, results)
  local style = session.style.format
  if style == "json" and results.n > 1 then
    local list = {}
    for i = 1, results.n do
      list[i] = session:render(results[i])
    end
    session.print_line("[" .. table.concat(list, ",") .. "]")
    return
  end
  for i = 1, results.n do
    local value = results[i]
    local as_is = type(value) == "string" and style ~= "json" and style ~= "lua"
    session.print_line(as_is and format.printable(value) or session:render(value))
  end
end

---@param console repl.Console
---@param results table  packed
---@param began number  by channel.clock
local function show(console, results, began)
  local seconds = channel.clock() - began
  if console.show and not console.session.output then
    console.show(results, seconds)
  else
    write_results(console.session, results)
    if console.shows_time then
      io.stdout:flush()
      io.stderr:write("-- ", format.duration(seconds), "\n")
    end
  end
end

---Runs Lua, and shows its results. Returns false after reporting an error.
---@param console repl.Console
---@param input repl.Input
---@param code string  the input's text, or what was made of it
---@param ... any  the code's arguments
---@return boolean
local function evaluate(console, input, code, ...)
  local session, began = console.session, channel.clock()
  if session.every and not reader.transaction(code) then
    code = "all(" .. printer.quote(code) .. ")"
  end
  local is_done, results = session:evaluate(code, input, ...)
  if not is_done then
    console.report(results)
    return false
  end

  local is_shown, err = pcall(show, console, results, began)
  if not is_shown then console.report { err = err } end
  return is_shown
end

---Runs one input. Returns false after reporting an error.
---@param console repl.Console
---@param input repl.Input
---@return boolean
function M.run(console, input)
  local name, rest = reader.command(input.text)
  if name then
    local is_done, result = pcall(commands.run, console, name, rest)
    if not is_done then console.report { err = result } end
    return is_done and result ~= false
  end

  if reader.is_empty(input.text) then return true end
  if hints.ends(console.session.environment, input.text) then
    console.over = true
    return true
  end
  return evaluate(console, input, input.text)
end

-- ---- scripts ----

---Returns the code that stands for an input in a chunk, and the code that ends it. That end goes on
---the next line, because the input may end with a comment.
---@param session table
---@param texts string[]  of the inputs up to this one
---@param i integer
---@return string, string
local function code_of(session, texts, i)
  local text = texts[i]
  local ends = hints.ends(session.environment, text)
  if ends and text:find "^%s*%a" then -- The script may have a function of that name.
    ends =
      not table.concat(texts, "\n", 1, i - 1):find("%f[%w_]" .. text:match "%a+" .. "%f[^%w_]")
  end
  local kind = not ends and reader.kind(text)
  if kind == "statements" then return text, "" end
  if not kind then
    return ("if not _run(%d) then return end;"):format(i) .. text:gsub("[^\n]+", ""), ""
  end
  if kind == "expression" and not text:find ";" then
    return ("_show(%d, "):format(i) .. text, ");"
  end
  local head = ("_show(%d, (function(...) %s"):format(
    i,
    kind == "expression" and "return " or ""
  )
  return head .. text, "end)(...));"
end

---Runs the inputs as one chunk, whose lines have the numbers that they have in the script.
---@param console repl.Console
---@param inputs repl.Input[]
---@return boolean
local function run_together(console, inputs)
  local session, texts, parts, closer = console.session, {}, {}, ""
  for i, input in ipairs(inputs) do
    texts[i] = input.text
    local code, next_closer = code_of(session, texts, i)
    parts[i], closer = closer .. code, next_closer
  end
  local whole =
    { text = table.concat(texts, "\n"), line = inputs[1].line, file = inputs[1].file }
  local body = table.concat(parts, "\n") .. "\n" .. closer
  if session.is_inside or session.every then
    local head = 'local function _show(_, ...) if select("#", ...) > 0 then print(...) end end '
    return evaluate(console, whole, head .. body)
  end

  local has_failed, began = false, channel.clock()
  local function run_other(i)
    has_failed = not M.run(console, inputs[i])
    if session.every or session.is_inside then
      usage "a script's local variables cannot reach the nodes: move this line before them"
    end
    return not (has_failed or console.over)
  end
  local function show_values(i, ...)
    -- A function's name alone, such as `status`, is short for a call or for its help.
    if type((...)) == "function" and inputs[i].text:find "^[%w_.%s]+$" then
      return run_other(i)
    end
    show(console, session:keep_results(...), began)
    began = channel.clock()
  end
  local code = ("local _show, _run = ...; return (function(...) %s end)()"):format(body)
  return evaluate(console, whole, code, show_values, run_other) and not has_failed
end

---Returns the first input that is certain to fail for its syntax, or for a flag in a comment.
---@param session table
---@param inputs repl.Input[]
---@return repl.Input?
local function find_invalid(session, inputs)
  for _, input in ipairs(inputs) do
    local text = input.text
    local command = reader.command(text)
    if command and ("quit"):find(command, 1, true) == 1 then return nil end
    if hints.ends(session.environment, text) then return nil end
    if not command and (not reader.kind(text) or text:find "%s%-%-%l") then
      local is_known, code = pcall(hints.meant, session, text)
      if not (is_known and (reader.kind(text) or reader.compile(code, {}))) then
        return input
      end
    end
  end
end

---Runs a script up to its first error. What has arrived of it is checked first, so that a script
---with a syntax error is not run in part. Returns false after reporting an error of an input, and
---raises the errors of the source.
---@param console repl.Console
---@param source repl.Source
---@return boolean
function M.script(console, source)
  local next_input = lines.inputs(source)
  repeat
    local inputs, first_joined = {}, nil
    for input, has_more in next_input do
      inputs[#inputs + 1] = input
      first_joined = first_joined or lines.affects_later(input.text) and #inputs or nil
      local is_enough = not has_more or #inputs >= CHECKED_MAX and not source.file
      if is_enough and not first_joined then break end
    end

    local invalid = find_invalid(console.session, inputs)
    if invalid then
      M.run(console, invalid) -- This only reports its error.
      return false
    end

    for i, input in ipairs(inputs) do
      if i == first_joined then
        return run_together(console, table.move(inputs, i, #inputs, 1, {}))
      end
      if not M.run(console, input) then return false end
      io.stdout:flush()
      if console.over then return true end
    end
  until not inputs[1]
  return true
end

---Runs a text that was typed, pasted or given with -e. It is one input, unless it has several
---lines, of which one is a command line or a backslash command. Then it is a script.
---@param console repl.Console
---@param text string
---@return boolean
function M.enter(console, text)
  if text:find "\n" then
    for input in lines.inputs(lines.of_text(text)) do
      if reader.command(input.text) or reader.shell_line(input.text) then
        return M.script(console, lines.of_text(text))
      end
    end
  end
  return M.run(console, { text = text })
end

---Runs the script in a file, as M.script does. Raises an error if the file cannot be read.
---@param console repl.Console
---@param path string
---@return boolean
function M.file(console, path)
  local depth = console.depth or 0
  if depth == NESTING_MAX then usage("%s: scripts keep running each other with \\i", path) end
  local source = lines.of_file(path)
  local _ <close> = setmetatable({}, { __close = function() console.depth = depth end })
  console.depth = depth + 1
  return M.script(console, source)
end

return M
