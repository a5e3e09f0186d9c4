-- Parses Lua source. The source must compile, so this parser reports no syntax errors of its own.
--
-- An expression is a table with `kind` and `line`. Its other fields depend on the kind:
--   "name"      name, variable (nil for a global)
--   "index"     base, key (the text of a constant key, or nil), subscript (the expression in [ ])
--   "call"      target, arguments, method
--   "table"     items, fields (the items with a constant key, by key), subscripts. Each item
--               has that key as its `field`, and the table as its `owner`
--   "function"  scope, body
--   "value"     value (the text of a constant), type ("number" or "string")
--   "other"     operator, with left and right or with operand; or word ("nil", "true", "false" or
--               "...") and offset (of its first byte); or only operand, for a call in parentheses
--
-- A body is a list of statements. A statement is a call, or else has one of these kinds:
--   "local"     variables, values
--   "assign"    targets, values
--   "return"    values
--   "if"        branches, each of the kind "branch" with a body and, except for `else`,
--               a condition
--   "for"       variables, values, body
--   "while", "repeat"  condition, body
--   "do"        body
--   "break", "goto"
--
-- A variable is { name, line, scope, value, assigned }, where `value` is its initial value, and
-- `assigned` lists the "assign" statements that change it. The value of a loop's variable has the
-- kind "walked", and the loop's first expression as `of`. A scope describes a function as
-- { node, parent, parameters, is_vararg, name }, with the name as it is written. `parent` is nil
-- for the file itself.
local collections = require "moonclave.base.collections"
local keywords = require "moonclave.base.printer".keywords

local M = {}

-- ---- tokens ----

-- Returns the value of a string in quotes. A malformed one keeps its escapes.
local function unquote(literal)
  local chunk = literal:find("\\", 1, true) and load("return " .. literal, "=", "t", {})
  return chunk and chunk() or literal:sub(2, -2)
end

local function long_bracket(text, at)
  local level = text:match("^%[(=*)%[", at)
  if not level then return nil end
  local _, last = text:find("]" .. level .. "]", at, true)
  return last or #text, #level + 2
end

local LAST_DIGIT = ("9"):byte() -- Letters and the underscore come after it.
local PAIRS = collections.set { "==", "~=", "<=", ">=", "<<", ">>", "//", "::", ".." }

-- Returns the type and the last position of the token or comment at `at`, which is not a word, and
-- the value of a string.
local function scan(text, at)
  local first, pair = text:sub(at, at), text:sub(at, at + 1)
  if pair == "--" then
    local last = long_bracket(text, at + 2) or (text:find("\n", at, true) or #text + 1) - 1
    return "comment", last
  elseif first == '"' or first == "'" then
    local last = at + 1
    while last <= #text and text:sub(last, last) ~= first do
      last = text:find("[\"'\\]", last + (text:sub(last, last) == "\\" and 2 or 1)) or #text + 1
    end
    return "string", last, unquote(text:sub(at, last))
  elseif first == "[" and long_bracket(text, at) then
    local last, opening = long_bracket(text, at)
    return "string", last, (text:sub(at + opening, last - opening):gsub("^\n", ""))
  elseif pair:find "^%.?%d" then
    local hexadecimal = text:match("^0[xX]", at)
    local _, last = text:find(hexadecimal and "^0[xX][%x.]*" or "^[%d.]*", at)
    local exponent = text:match(hexadecimal and "^[pP][+-]?%d+" or "^[eE][+-]?%d+", last + 1)
    return "number", last + #(exponent or "")
  end
  local symbol = PAIRS[pair] and (text:match("^%.%.%.", at) or pair) or first
  return symbol, at + #symbol - 1
end

---Returns the tokens as a list of { type, text, line, offset }. Its field `comments` has the
---comments by line.
---@param text string
---@return table
function M.tokens(text)
  text = text:gsub("\r\n?", { ["\r"] = "\n" }) -- A carriage return alone also ends a line.
  local list = { comments = {} }
  local at = text:find "^#" and (text:find("\n", 1, true) or #text + 1) or 1
  local line, line_end = 1, text:find("\n", 1, true)

  while true do
    local first, word, after = text:match("^%s*()([%w_]*)()", at)
    while line_end and line_end < first do
      line, line_end = line + 1, text:find("\n", line_end + 1, true)
    end
    if first > #text then break end

    local kind, last, value = keywords[word] and word or "name", after - 1, word
    if word == "" or word:byte() <= LAST_DIGIT then
      kind, last, value = scan(text, first)
      value = value or text:sub(first, last)
    end
    if kind == "comment" then
      list.comments[line] = value
    else
      list[#list + 1] = { type = kind, text = value, line = line, offset = first }
    end
    at = last + 1
  end

  list[#list + 1] = { type = "end of file", text = "", line = line }
  return list
end

-- ---- the grammar ----

local UNARY = collections.set { "not", "#", "-", "~" }
-- The binary operators in the order of Lua's manual. Only `^` binds more tightly than a unary one.
local LEVELS =
  { "or", "and", "< > <= >= ~= ==", "|", "~", "&", "<< >>", "..", "+ -", "* / // %", "^" }
local RIGHT_ASSOCIATIVE = collections.set { "..", "^" }
local WORDS = collections.set { "nil", "true", "false", "..." }
local BLOCK_ENDS = collections.set { "end", "else", "elseif", "until", "end of file" }

local PRIORITIES = {}
for priority, operators in ipairs(LEVELS) do
  for operator in operators:gmatch "%S+" do
    PRIORITIES[operator] = priority
  end
end

-- The state of M.parse. `visible` has the variables by name, and `naming` is the key of the field
-- that is being read, after which a function in it is named.
local tokens, at, scope, visible, naming

local function peek() return tokens[at].type end

local function take(wanted)
  local token = tokens[at]
  assert(not wanted or token.type == wanted, wanted)
  at = at + 1
  return token
end

local function accept(kind) return peek() == kind and take() end

-- Reads items that commas separate.
local function list_of(read)
  local list = { (read()) }
  while accept "," do
    list[#list + 1] = read()
  end
  return list
end

-- Returns the result of `read`, whose variables are visible only within it.
local function in_block(read)
  local outer = visible
  visible = setmetatable({}, { __index = outer })
  local result = read()
  visible = outer
  return result
end

local function declare(token, value)
  local name = token.text
  visible[name] =
    { name = name, line = token.line, scope = scope, value = value, assigned = {} }
  return visible[name]
end

-- ---- expressions ----

local expression, statements

local function name_expression()
  local token = take "name"
  return { kind = "name", name = token.text, line = token.line, variable = visible[token.text] }
end

-- Reads a function's parameters and body, after `function` and its name.
local function body(line, name, is_method)
  local node, parameters = { kind = "function", line = line }, {}
  scope, naming = { node = node, parent = scope, name = name, parameters = parameters }, nil
  node.body = in_block(function()
    parameters[1] = is_method and declare { text = "self", line = line } or nil
    take "("
    repeat
      if peek() == "name" then table.insert(parameters, declare(take())) end
      scope.is_vararg = accept "..."
    until not accept ","
    take ")"
    return statements()
  end)
  take "end"
  node.scope, scope = scope, scope.parent
  return node
end

-- Reads an expression and the token that ends it.
local function expression_until(ending)
  local node = expression()
  take(ending)
  return node
end

local function constructor()
  local node =
    { kind = "table", line = take("{").line, items = {}, fields = {}, subscripts = {} }
  while not accept "}" do
    local subscript = accept "[" and expression_until "]"
    local key = subscript and subscript.value
      or peek() == "name" and tokens[at + 1].type == "=" and take().text
      or nil
    accept "="

    naming = key
    local item = expression()
    naming, item.field, item.owner = nil, key, node
    table.insert(node.items, item)
    if subscript then table.insert(node.subscripts, subscript) end
    if key then node.fields[key] = item end
    if not accept "," then accept ";" end
  end
  return node
end

local function constant()
  local token = take()
  return { kind = "value", value = token.text, type = token.type, line = token.line }
end

local function arguments()
  if not accept "(" then return { peek() == "{" and constructor() or constant() } end
  local list = peek() == ")" and {} or list_of(expression)
  take ")"
  return list
end

local function suffixed()
  local inner = accept "(" and expression_until ")"
  local node = inner or name_expression()
  if node.kind == "call" then node = { kind = "other", line = node.line, operand = node } end

  while true do
    local kind, line = peek(), tokens[at].line
    if accept "." then
      node = { kind = "index", base = node, key = take("name").text, line = line }
    elseif accept "[" then
      local key = expression_until "]"
      node = { kind = "index", base = node, key = key.value, subscript = key, line = line }
    elseif kind == ":" or kind == "(" or kind == "string" or kind == "{" then
      local method = accept ":" and take("name").text or nil
      node =
        { kind = "call", target = node, method = method, arguments = arguments(), line = line }
    else
      return node
    end
  end
end

local function operand()
  local token = tokens[at]
  local kind, line = token.type, token.line
  if kind == "number" or kind == "string" then return constant() end
  if kind == "{" then return constructor() end
  if accept "function" then return body(line, naming) end
  if WORDS[kind] then
    return { kind = "other", word = kind, line = line, offset = take().offset }
  end
  if not UNARY[kind] then return suffixed() end
  return { kind = "other", line = line, operator = take().type, operand = expression(#LEVELS) }
end

-- Reads an expression whose operators have at least the priority `min`.
function expression(min)
  local line, node = tokens[at].line, operand()
  while (PRIORITIES[peek()] or 0) >= (min or 1) do
    local operator = take().type
    local right = expression(PRIORITIES[operator] + (RIGHT_ASSOCIATIVE[operator] and 0 or 1))
    node = { kind = "other", line = line, left = node, right = right, operator = operator }
  end
  return node
end

-- ---- statements ----

local function block()
  local list = in_block(statements)
  take "end"
  return list
end

-- Reads the name of a new variable, and skips an attribute such as <const>.
local function new_name()
  local token = take "name"
  if accept "<" then at = at + 2 end
  return token
end

local function assignment(targets, values)
  local node = { targets = targets, values = values, kind = "assign" }
  for _, target in ipairs(targets) do
    if target.variable then table.insert(target.variable.assigned, node) end
  end
  return node
end

-- Each function reads the rest of a statement after its first token, which it gets. That token is
-- also the kind of the result, unless the function gives it another.
local statement = {}

statement["if"] = function(token)
  local branches = {}
  repeat
    local condition = token.type ~= "else" and expression_until "then" or nil
    local list = in_block(statements)
    table.insert(
      branches,
      { kind = "branch", line = token.line, condition = condition, body = list }
    )
    token = take()
  until token.type == "end"
  return { branches = branches }
end

statement["while"] = function() return { condition = expression_until "do", body = block() } end
statement["do"] = function() return { body = block() } end

statement["repeat"] = function()
  return in_block(function()
    local list = statements()
    take "until"
    return { body = list, condition = expression() }
  end)
end

statement["for"] = function()
  local names = list_of(new_name)
  take() -- `=` or `in`
  local values, variables = list_of(expression), {}
  take "do"
  return in_block(function()
    for i, token in ipairs(names) do
      variables[i] = declare(token, { kind = "walked", of = values[1] })
    end
    return { variables = variables, values = values, body = block() }
  end)
end

-- Reads a statement like `function a.b:c()`.
statement["function"] = function(token)
  local node = name_expression()
  local text, is_method = node.name, false
  while peek() ~= "(" do
    is_method = take().type == ":"
    node = { kind = "index", base = node, key = take("name").text, line = token.line }
    text = text .. "." .. node.key
  end
  return assignment({ node }, { body(token.line, text, is_method) })
end

statement["local"] = function(token)
  if accept "function" then
    local variable = declare(take "name")
    variable.value = body(token.line, variable.name)
    return { variables = { variable }, values = { variable.value } }
  end

  local names, variables = list_of(new_name), {}
  local values = accept "=" and list_of(expression) or {}
  for i, name in ipairs(names) do
    variables[i] = declare(name, values[i])
  end
  return { variables = variables, values = values }
end

statement["return"] = function()
  return { values = not BLOCK_ENDS[peek()] and peek() ~= ";" and list_of(expression) or {} }
end

statement["goto"] = function() return { label = take("name").text } end
statement["break"] = function() return {} end
statement["::"] = function() at = at + 2 end
statement[";"] = function() end

local function call_or_assignment()
  local targets = list_of(suffixed)
  return accept "=" and assignment(targets, list_of(expression)) or targets[1]
end

function statements()
  local list = {}
  while not BLOCK_ENDS[peek()] do
    local token, read = tokens[at], statement[peek()]
    local node = read and read(take()) or not read and call_or_assignment()
    if node then
      node.kind, node.line = node.kind or token.type, node.line or token.line
      table.insert(list, node)
    end
  end
  return list
end

---@param text string
---@return table root  the file as an expression of the kind "function"; tree.lua walks it
---@return table<integer, string> comments  by line
function M.parse(text)
  local root = { kind = "function", line = 1 }
  tokens, at, scope, visible, naming =
    M.tokens(text), 1, { node = root, parameters = {} }, {}, nil
  root.scope, root.body = scope, statements()
  take "end of file"
  return root, tokens.comments
end

---Returns the first line on which a string has bytes that are not UTF-8, and the advice. Clients
---would get such a string as bytes. Comments do no harm, and an escape such as "\xe9" is intended.
---@param text string
---@return integer? line
---@return string? problem
function M.find_other_encoding(text)
  for _, token in ipairs(utf8.len(text) and {} or M.tokens(text)) do
    local last = token.type == "string" and select(2, scan(text, token.offset))
    if last and not utf8.len(text:sub(token.offset, last)) then
      return token.line, "this string is not UTF-8: save the file as UTF-8"
    end
  end
end

return M
