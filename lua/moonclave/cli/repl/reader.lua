-- Reads inputs: says whether one is complete, and compiles it. An expression needs no `return`.
local sql = require "moonclave.cli.repl.sql"
local statements = require "moonclave.cli.statements"

local M = {}

-- Returns the name and the rest of a backslash command (`\watch 1 members()`), or nil if the line
-- is Lua.
function M.command(text)
  local name, rest = text:match "^%s*\\(!)%s*(.-)%s*$"
  if name then return name, rest end
  return text:match "^%s*\\([%a?]*)%+?%s*(.-)%s*$"
end

-- If the input is a command line of this program, returns what follows the program's name. The line
-- may have the backquotes of a message, or the prompt of an example. No such line is valid Lua.
function M.shell_line(text)
  local line = text:match "^%s*`([^`]+)`%p?%s*$" or text:match "^%s*%$? *(.*)"
  if arg and line:sub(1, #arg[0] + 1) == arg[0] .. " " then
    line = "moonclave" .. line:sub(#arg[0] + 1)
  end
  local rest = ("/" .. line):match "^[%w_./~+-]*/moonclave +(%a.-)%s*$"
  if not rest then return nil end
  local word = rest:match "^[%w_]+"
  return word ~= "and" and word ~= "or" and rest or nil
end

-- A quoted string goes on in the next line only after `\` or `\z`.
local function is_cut_off(problem, text)
  return problem ~= nil
    and problem:find "near <eof>$" ~= nil
    and (not problem:find "unfinished string" or text:find "\\z?%s*$" ~= nil)
end

-- Returns "whole" if the text is an expression or statements, "begun" if further lines could
-- complete it, and nil if it is not Lua.
function M.lua_state(text)
  local as_expression, expression_problem = load("return " .. text, "=input", "t")
  if as_expression then return "whole" end
  local as_statement, problem = load(text, "=input", "t")
  if as_statement then return "whole" end
  return (is_cut_off(expression_problem, text) or is_cut_off(problem, text)) and "begun" or nil
end

-- If the input begins a block `transaction ["REASON"] ... end`, returns the text after that
-- beginning, and the reason if there is one. Otherwise `transaction` is a name like any other.
function M.transaction(text)
  local rest = sql.after_comments(text):match "^%s*transaction%f[^%w_] *(.*)"
  if not rest then return nil end
  local _, reason, body = rest:match "^([\"'])([^\n]-)%1(.*)"
  if body then return body, reason end
  if rest == "" or rest:find "^[\n%a_]" or rest:find "^%-%-" then return rest end
end

-- A block goes on after an empty line or a syntax error. Otherwise its remaining lines would run by
-- themselves, outside the transaction.
local function is_block_finished(body)
  local chunk, problem = load("do " .. body, "=input", "t")
  if chunk or is_cut_off(problem, body) then return chunk ~= nil end
  return (body:find "\nend%s*$" or body:find "^[^\n]* end%s*$") ~= nil
end

-- Returns what a command line has outside its quotes and comments, and the quote that is left open.
local function unquoted(text)
  local kept, quote, in_comment = {}, nil, false
  for character in text:gsub("\\[^']", ""):gsub("(%S)#+", "%1"):gmatch "." do
    if character == quote or character == "\n" and in_comment then
      quote, in_comment = nil, false
    elseif not quote and not in_comment then
      in_comment, quote = character == "#", character:match "[\"']"
      kept[#kept + 1] = character
    end
  end
  return table.concat(kept), quote
end

-- A command line goes on within quotes, and after a backslash.
local function is_shell_finished(text)
  return not select(2, unquoted(text)) and not text:find "\\$"
end

-- Returns true if a command line runs something in the background.
function M.has_background_job(text) return unquoted(text):gsub("[&<>]&", ""):find "&" ~= nil end

-- Returns true if the input is complete. At a terminal an empty line ends any input but a
-- transaction, so that the user can leave an input that cannot be completed.
function M.finished(text, from_file)
  local body = M.transaction(text)
  if body then return is_block_finished(body) end
  if text:find "^%s*$" or M.command(text) or (not from_file and text:find "\n%s*$") then
    return true
  end
  if sql.is_select(text) then return (select(2, statements.split(text))) end
  if M.shell_line(text) then return is_shell_finished(text) end
  return M.lua_state(text) ~= "begun"
end

-- Returns "expression", "statements", or "result" for statements that end with `return`. Returns
-- nil if the input is not Lua. A label may be in another input of the same script.
function M.kind(text)
  if sql.is_select(text) or M.transaction(text) then return nil end
  local chunk, problem = load(text .. "\ndo end", "=input", "t")
  if load("return " .. text, "=input", "t") and not (chunk and M.is_empty(text)) then
    return "expression"
  end
  if chunk or problem:find "no visible label" then return "statements" end
  return load(text, "=input", "t") and "result" or nil
end

-- Compiles an input to a function, or returns nil and the reason. `number` is the input's number,
-- for error messages.
function M.compile(text, environment, number)
  local name = "=input " .. (number or 0)
  local chunk, as_expression = load("return " .. text, name, "t", environment)
  if chunk then return chunk end
  local problem
  chunk, problem = load(text, name, "t", environment)
  if chunk then return chunk end
  -- If the input does not begin like a statement, report the error of the expression.
  local token = problem:match "unexpected symbol near '(.*)'$"
  if token and text:match "^%s*(.*)":sub(1, #token) == token then problem = as_expression end
  return nil, problem
end

-- Returns true if the text has only comments and white space.
function M.is_empty(text)
  local chunk = load(text, "=input", "t")
  return chunk ~= nil
    and text:gsub("%-%-%[(=*)%[.-%]%1%]", ""):gsub("%-%-[^\n]*", ""):find "^%s*$" ~= nil
end

function M.line(text, number)
  local at = 0
  for line in (text .. "\n"):gmatch "(.-)\n" do
    at = at + 1
    if at == number then return line end
  end
end

-- Splits an error "input 3:2: text" into the text, the input's number and the line.
function M.split_position(message)
  local input, line, rest = message:match "^input (%d+):(%d+): (.*)$"
  if not input then return message end
  return rest, math.tointeger(tonumber(input)), math.tointeger(tonumber(line))
end

return M
