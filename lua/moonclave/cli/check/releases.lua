-- Finds source text whose outcome depends on the release or the build of Lua
-- (src/script/sandbox/README.md lists them). It listens to the reader after rules.lua, which calls
-- `store` for each value that goes into the state.
local reader = require "moonclave.cli.check.reader"

local M = {}
M.__index = M

local WORDING = "Lua's own error texts differ between its releases"
local ITERATORS = {
  pairs = true,
  ipairs = true,
  range = true,
  ["string.gmatch"] = true,
  ["utf8.codes"] = true,
}

---@param find fun(line: integer, rule: string, text: string)
function M.new(listener, find)
  return setmetatable(
    { listener = listener, find = find, fields = {}, closers = {}, tails = {} },
    M
  )
end

-- The global function that an expression calls: "pcall", "table.insert"; "" for any other
-- expression.
local function called(node)
  local target = node and node.kind == "call" and not node.method and node.target or {}
  local name = target.base or target
  if name.kind ~= "name" or name.variable then return "" end
  return target.base and name.name .. "." .. (target.key or "") or name.name
end

local function value_of(node)
  return node and node.variable and node.variable.value or node or {}
end

-- ---- caught errors ----

-- What a condition with this outcome shows about the variable of a caught error: "failed"; "other"
-- if the variable holds a result or a table; or nil.
local function shown(node, outcome, variable)
  if node.variable and node.variable == variable.status then
    return outcome and "other" or "failed"
  end
  if node.operator == "not" then return shown(node.operand, not outcome, variable) end
  if node.operator == (outcome and "and" or "or") then
    local left, right =
      shown(node.left, outcome, variable), shown(node.right, outcome, variable)
    return right == "other" and right or left or right
  end
  if called(node.left) == "type" and (node.left.arguments[1] or {}).variable == variable then
    return ((node.operator == "==") == outcome) ~= (node.right.value == "string") and "other"
      or nil
  end
end

-- Does an expression contain a caught error text? `facts` are the conditions that hold there. The
-- second result of pcall counts where the call has failed, and where nothing has tested the first.
local function has_text(node, facts)
  local variable = node.variable
  if variable and variable.status then
    local failed = not variable.status.tested
    for condition, outcome in pairs(facts) do
      local known = shown(condition, outcome, variable)
      if known == "other" then return false end
      failed = failed or known == "failed"
    end
    return failed
  elseif variable then
    return variable.has_text
  elseif node.operator == "and" or node.operator == "or" then
    local is_and = node.operator == "and"
    -- a and b or c
    local condition = not is_and and node.left.operator == "and" and node.left.left or node.left
    facts[condition] = is_and
    local found = has_text(node.right, facts)
    facts[condition] = nil
    return found or not is_and and has_text(node.left, facts)
  end
  local name, parts =
    called(node), node.items or node.operator == ".." and { node.left, node.right } or {}
  if name == "tostring" or name:find "^string%." or string[node.method] then
    parts = { node.target, table.unpack(node.arguments) }
  end
  for _, part in ipairs(parts) do
    if has_text(part, facts) then return true end
  end
  return false
end

function M:has_text(node) return node and has_text(node, reader.facts(self.listener)) end

-- The handler of xpcall decides what the second result is. One without parameters cannot pass the
-- text on.
local function catches(call)
  local name = called(call)
  if name ~= "xpcall" then return name == "pcall" or name == "load" end
  local handler = value_of(call.arguments[2]).scope
  return not handler or #handler.parameters > 0
end

-- Called for each variable of a declaration or an assignment, in order. Those beyond the last value
-- have none.
function M:set(variable, value, line)
  local status = not value and self.status_line == line and self.status or nil
  variable.has_text = self:has_text(value)
  variable.status, variable.tested = status, nil
  self.status, self.status_line = catches(value) and variable, line
end

function M:test(node)
  if node.variable then node.variable.tested = true end
  for _, part in pairs { node.left, node.right, node.operand } do
    self:test(part)
  end
end

function M:store(value, line)
  if not self:has_text(value) then return end
  self.find(
    line,
    "release",
    "this puts the text of a caught error into the state. "
      .. WORDING
      .. ": store a text of your own, or raise a table and store its fields"
  )
end

-- ---- the other differences ----

function M:declare(variable)
  self:set(variable, variable.value, variable.line)
  if
    variable.name == "_ENV"
    and variable.attribute == "const"
    and value_of(variable.value).kind ~= "table"
  then
    self.find(
      variable.line,
      "release",
      "Lua up to 5.4.4 may compile `_ENV <const>` wrongly: leave out `<const>`"
    )
  end
end

function M:field(key, line, value)
  self.fields[key] = line
  if key == "__close" then self.closers[#self.closers + 1] = value_of(value).scope end
end

function M:assign(target, value)
  if target.variable then self:set(target.variable, value, target.line) end
  if target.base and target.key then self:field(target.key, target.line, value) end
end

function M:call(node)
  local name, first, scope = called(node), node.arguments[1], reader.scope(self.listener)
  if name == "error" or name == "assert" then scope.raises = scope.raises or node.line end
  if first then self:test(first) end -- assert(ok), or the app's own function of that kind
  local pattern = (node.method == "find" or node.method == "match") and first and first.value
    or ""
  if
    (pattern:find "attempt to" or pattern:find "bad argument") and self:has_text(node.target)
  then
    self.find(
      node.line,
      "release",
      "this searches a caught error. " .. WORDING .. ": test the values before the call"
    )
  end
end

-- A fourth value of a generic `for` is closed when the loop ends. An iterator of the app may return
-- one.
function M:tail_call(node, loop)
  local last = loop[#loop]
  if
    #loop > 3
    or last.kind == "call" and not (ITERATORS[called(last)] or last.method == "gmatch")
  then
    self.tails[#self.tails + 1] = { line = node.line, certain = #loop > 3 }
  end
end

function M:finish()
  if self.fields.__lt and not self.fields.__le then
    self.find(
      self.fields.__lt,
      "order",
      "only some builds of Lua use __lt for `<=` and `>=`: define __le too"
    )
  end
  for _, scope in ipairs(self.closers) do
    if scope.raises then
      self.find(
        scope.raises,
        "release",
        "this raises in a __close. After another error, Lua up to 5.4.2 reports "
          .. "the first and later releases the second: raise before the block ends"
      )
    end
  end
  for _, tail in ipairs(self.tails) do
    if tail.certain or self.fields.__close then
      self.find(
        tail.line,
        "release",
        "Lua up to 5.4.2 does not close the value of this `for` at `return f()`: "
          .. "put the results into locals, and return those"
      )
    end
  end
end

return M
