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
-- `assigned` lists the "assign" statements that change it. A scope describes a function as
-- { parent, line, parameters, is_vararg, name }, with the name as it is written. `parent` is nil
-- for the file itself.
local keywords = require "moonclave.base.printer".keywords
local set = require "moonclave.base.collections".set

local M = {}

-- ---- tokens ----

local ESCAPED = { n = "\n", t = "\t", r = "\r", a = "\a", b = "\b", f = "\f", v = "\v" }

-- Returns the value of a short string. Numeric escapes stay as they are: no rule needs them.
local function unescape(text)
  return (text:gsub("\\(.)", function(letter) return ESCAPED[letter] or letter end))
end

local function long_bracket(text, at)
  local level = text:match("^%[(=*)%[", at)
  if not level then return nil end
  local _, last = text:find("]" .. level .. "]", at, true)
  return last or #text, #level + 2
end

local LAST_DIGIT = ("9"):byte() -- Letters and the underscore come after it.
local PAIRS = set { "==", "~=", "<=", ">=", "<<", ">>", "//", "::", ".." }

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
    return "string", last, unescape(text:sub(at + 1, last - 1))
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

-- Returns the tokens as a list of { type, text, line, offset }. Its field `comments` has the
-- comments by line.
function M.tokens(text)
  local list, count = { comments = {} }, 0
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
      count = count + 1
      list[count] = { type = kind, text = value, line = line, offset = first }
    end
    at = last + 1
  end

  list[count + 1] = { type = "end of file", text = "", line = line }
  return list
end

-- ---- the grammar ----

local UNARY = { ["not"] = true, ["#"] = true, ["-"] = true, ["~"] = true }
-- The left and right priorities of the operators, as in Lua's manual.
local BINARY = {
  ["+"] = { 10, 10 },
  ["-"] = { 10, 10 },
  ["*"] = { 11, 11 },
  ["/"] = { 11, 11 },
  ["//"] = { 11, 11 },
  ["%"] = { 11, 11 },
  ["^"] = { 14, 13 },
  [".."] = { 9, 8 },
  ["<<"] = { 7, 7 },
  [">>"] = { 7, 7 },
  ["&"] = { 6, 6 },
  ["~"] = { 5, 5 },
  ["|"] = { 4, 4 },
  ["=="] = { 3, 3 },
  ["~="] = { 3, 3 },
  ["<"] = { 3, 3 },
  [">"] = { 3, 3 },
  ["<="] = { 3, 3 },
  [">="] = { 3, 3 },
  ["and"] = { 2, 2 },
  ["or"] = { 1, 1 },
}
local UNARY_PRIORITY = 12
local BLOCK_ENDS = set { "end", "else", "elseif", "until", "end of file" }

local function peek(self) return self.tokens[self.at].type end

local function take(self, wanted)
  local token = self.tokens[self.at]
  if wanted and token.type ~= wanted then
    error(("line %d: %s expected near %s"):format(token.line, wanted, token.text), 0)
  end
  self.at = self.at + 1
  return token
end

local function accept(self, kind)
  if peek(self) ~= kind then return nil end
  return take(self)
end

local function declare(self, name, line, value)
  local variable =
    { name = name, line = line, scope = self.scope, value = value, assigned = {} }
  local block = self.block
  block[#block + 1] = variable
  return variable
end

local function find(self, name)
  local block = self.block
  while block do
    for i = #block, 1, -1 do
      if block[i].name == name then return block[i] end
    end
    block = block.outer
  end
  return nil
end

local function open(self) self.block = { outer = self.block } end
local function close(self) self.block = self.block.outer end

local expression, statements

local function name_expression(self, token)
  local name = token.text
  return { kind = "name", name = name, line = token.line, variable = find(self, name) }
end

-- Reads a function's parameters and body, after `function` and its name.
local function body(self, line, name, is_method)
  local scope = { parent = self.scope, line = line, name = name, parameters = {} }
  local node = { kind = "function", line = line, scope = scope }
  self.scope = scope
  open(self)

  if is_method then scope.parameters[1] = declare(self, "self", line) end
  take(self, "(")
  while peek(self) ~= ")" do
    scope.is_vararg = accept(self, "...") ~= nil
    if not scope.is_vararg then
      local token = take(self, "name")
      scope.parameters[#scope.parameters + 1] = declare(self, token.text, token.line)
    end
    if not accept(self, ",") then break end
  end
  take(self, ")")

  node.body = statements(self)
  take(self, "end")
  close(self)
  self.scope = scope.parent
  return node
end

-- Reads a table constructor. Functions in its fields are named after their key.
local function constructor(self)
  local node = { kind = "table", line = take(self, "{").line, items = {} }
  node.fields, node.subscripts = {}, {}
  while peek(self) ~= "}" do
    local key
    if peek(self) == "name" and self.tokens[self.at + 1].type == "=" then
      key = take(self).text
      take(self, "=")
    elseif accept(self, "[") then
      local node_key = expression(self)
      node.subscripts[#node.subscripts + 1] = node_key
      key = node_key.kind == "value" and tostring(node_key.value) or nil
      take(self, "]")
      take(self, "=")
    end

    self.naming = key
    local item = expression(self)
    self.naming, item.field, item.owner = nil, key, node
    node.items[#node.items + 1] = item
    if key then node.fields[key] = item end
    if not (accept(self, ",") or accept(self, ";")) then break end
  end

  take(self, "}")
  return node
end

local function arguments(self)
  local token = self.tokens[self.at]
  if token.type == "string" then
    return { { kind = "value", value = take(self).text, type = "string", line = token.line } }
  end
  if token.type == "{" then return { constructor(self) } end
  take(self, "(")
  local list = {}
  while peek(self) ~= ")" do
    list[#list + 1] = expression(self)
    if not accept(self, ",") then break end
  end
  take(self, ")")
  return list
end

local function suffixed(self)
  local node
  if accept(self, "(") then
    local inner = expression(self)
    take(self, ")")
    node = inner.kind == "call" and { kind = "other", line = inner.line, operand = inner }
      or inner
  else
    node = name_expression(self, take(self, "name"))
  end

  while true do
    local kind, line = peek(self), self.tokens[self.at].line
    if kind == "." then
      take(self)
      node = { kind = "index", base = node, key = take(self, "name").text, line = line }
    elseif kind == "[" then
      take(self)
      local key = expression(self)
      take(self, "]")
      node = {
        kind = "index",
        base = node,
        key = key.kind == "value" and tostring(key.value) or nil,
        subscript = key,
        line = line,
      }
    elseif kind == ":" then
      take(self)
      local method = take(self, "name").text
      node = {
        kind = "call",
        target = node,
        method = method,
        arguments = arguments(self),
        line = line,
      }
    elseif kind == "(" or kind == "string" or kind == "{" then
      node = { kind = "call", target = node, arguments = arguments(self), line = line }
    else
      return node
    end
  end
end

local function simple(self)
  local token = self.tokens[self.at]
  local kind = token.type
  if kind == "number" or kind == "string" then
    take(self)
    return { kind = "value", value = token.text, type = kind, line = token.line }
  elseif kind == "nil" or kind == "true" or kind == "false" or kind == "..." then
    take(self)
    return { kind = "other", word = kind, line = token.line, offset = token.offset }
  elseif kind == "{" then
    return constructor(self)
  elseif kind == "function" then
    take(self)
    local name = self.naming
    self.naming = nil
    return body(self, token.line, name)
  end
  return suffixed(self)
end

function expression(self, limit)
  limit = limit or 0
  local token, node = self.tokens[self.at]
  if UNARY[token.type] then
    take(self)
    node = {
      kind = "other",
      line = token.line,
      operator = token.type,
      operand = expression(self, UNARY_PRIORITY),
    }
  else
    node = simple(self)
  end

  local operator = self.tokens[self.at]
  while BINARY[operator.type] and BINARY[operator.type][1] > limit do
    take(self)
    local right = expression(self, BINARY[operator.type][2])
    -- The value of `a or {}` may be either operand.
    node = {
      kind = "other",
      line = token.line,
      left = node,
      right = right,
      operator = operator.type,
    }
    operator = self.tokens[self.at]
  end
  return node
end

local function expressions(self)
  local list = { expression(self) }
  while accept(self, ",") do
    list[#list + 1] = expression(self)
  end
  return list
end

local function block_until(self, ...)
  open(self)
  local list = statements(self)
  close(self)
  for _, word in ipairs { ... } do
    take(self, word)
  end
  return list
end

local statement = {}

statement["if"] = function(self)
  local branches = {}
  repeat
    local branch = { kind = "branch", line = self.tokens[self.at].line }
    if take(self).type ~= "else" then
      branch.condition = expression(self)
      take(self, "then")
    end
    branch.body = block_until(self)
    branches[#branches + 1] = branch
  until accept(self, "end")
  return { kind = "if", branches = branches }
end

statement["while"] = function(self)
  take(self)
  local condition = expression(self)
  take(self, "do")
  return { kind = "while", condition = condition, body = block_until(self, "end") }
end

statement["do"] = function(self)
  take(self)
  return { kind = "do", body = block_until(self, "end") }
end

statement["repeat"] = function(self)
  take(self)
  open(self)
  local node = { kind = "repeat", body = statements(self) }
  take(self, "until")
  node.condition = expression(self)
  close(self)
  return node
end

statement["for"] = function(self)
  take(self)
  local names = { take(self, "name") }
  while accept(self, ",") do
    names[#names + 1] = take(self, "name")
  end
  take(self) -- `=` or `in`
  local values = expressions(self)
  take(self, "do")
  open(self)
  local node = { kind = "for", variables = {}, values = values }
  for i, token in ipairs(names) do
    local value = { kind = "walked", of = values[1], position = i }
    node.variables[i] = declare(self, token.text, token.line, value)
  end
  node.body = statements(self)
  close(self)
  take(self, "end")
  return node
end

local function assignment(targets, values)
  local node = { kind = "assign", targets = targets, values = values }
  for _, target in ipairs(targets) do
    if target.variable then table.insert(target.variable.assigned, node) end
  end
  return node
end

-- Reads a statement like `function a.b:c()`.
statement["function"] = function(self)
  local line = take(self).line
  local node = name_expression(self, take(self, "name"))
  local text, is_method = node.name, false
  while peek(self) == "." or peek(self) == ":" do
    is_method = take(self).type == ":"
    local key = take(self, "name").text
    node = { kind = "index", base = node, key = key, line = line }
    text = text .. "." .. key
  end
  return assignment({ node }, { body(self, line, text, is_method) })
end

statement["local"] = function(self)
  local line = take(self).line
  if accept(self, "function") then
    local name = take(self, "name")
    local variable = declare(self, name.text, line)
    variable.value = body(self, line, name.text)
    return { kind = "local", variables = { variable }, values = { variable.value } }
  end

  local names = {}
  repeat
    names[#names + 1] = take(self, "name")
    if accept(self, "<") then
      take(self, "name")
      take(self, ">")
    end
  until not accept(self, ",")

  local values = accept(self, "=") and expressions(self) or {}
  local node = { kind = "local", variables = {}, values = values }
  for i, token in ipairs(names) do
    node.variables[i] = declare(self, token.text, token.line, values[i])
  end
  return node
end

statement["return"] = function(self)
  take(self)
  local values = not BLOCK_ENDS[peek(self)] and peek(self) ~= ";" and expressions(self) or {}
  accept(self, ";")
  return { kind = "return", values = values }
end

statement["goto"] = function(self)
  take(self)
  take(self, "name")
  return { kind = "goto" }
end

statement["break"] = function(self) return { kind = take(self).type } end
statement[";"] = function(self) take(self) end

statement["::"] = function(self)
  take(self)
  take(self, "name")
  take(self, "::")
end

-- Reads a call or an assignment.
local function expression_statement(self)
  local targets = { suffixed(self) }
  while accept(self, ",") do
    targets[#targets + 1] = suffixed(self)
  end
  if not accept(self, "=") then return targets[1] end
  return assignment(targets, expressions(self))
end

function statements(self)
  local list = {}
  while not BLOCK_ENDS[peek(self)] do
    local line = self.tokens[self.at].line
    local node = (statement[peek(self)] or expression_statement)(self)
    if node then node.line = node.line or line end
    list[#list + 1] = node
  end
  return list
end

---@param text string
---@return table root  the file as an expression of the kind "function"; tree.lua walks it
---@return table<integer, string> comments  by line
function M.parse(text)
  local file = { parameters = {}, line = 1 }
  local self = { tokens = M.tokens(text), at = 1, scope = file }
  open(self)
  local root = { kind = "function", line = 1, scope = file, body = statements(self) }
  take(self, "end of file")
  return root, self.tokens.comments
end

---Returns the first line on which a string has bytes that are not UTF-8, and the advice. Clients
---would get such a string as bytes. Comments do no harm, and an escape such as "\xe9" is intended.
---@param text string
---@return integer? line
---@return string? problem
function M.find_other_encoding(text)
  for _, token in ipairs(utf8.len(text) and {} or M.tokens(text)) do
    if not utf8.len(token.text) then
      return token.line, "this string is not UTF-8: save the file as UTF-8"
    end
  end
end

return M
