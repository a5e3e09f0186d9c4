-- Finds the mistakes in the code of a one-off transaction that a node would not notice. A node
-- reads an unknown name as nil, so storing it deletes a value. It also ignores a surplus argument,
-- so `ctx.sql.delete` with a table of options such as `limit` deletes the whole range.
local analyser = require "moonclave.cli.check.analyser"
local collections = require "moonclave.base.collections"
local parser = require "moonclave.kit.source.parser"
local tree = require "moonclave.kit.source.tree"

-- The locals that sandbox/exec.lua gives to all code.
local GIVEN = { state = true, ctx = true, command = true, query = true, print = true }

local HOW_TO_PASS = "The code runs on the cluster, without the variables of the REPL or the shell. "
  .. "Define NAME in it with `local`. The REPL can pass a value as in "
  .. 'exec(("local NAME = %q; ..."):format(NAME))'

---@class moonclave.cli.check.transaction_scope
---@field each? string  the table or map that the code walks
---@field is_nil fun(path: string): boolean  asks the cluster, since an app may add globals
---@field variables? table<string, string>  the types of the REPL's variables, by name

---@param text string
---@param name string
---@return string
local function with_advice(text, name) return text .. ". " .. HOW_TO_PASS:gsub("NAME", name) end

---@param name string
---@param code string
---@param each? string
---@return string
local function describe_unknown(name, code, each)
  local text = "there is no name " .. name
  local function is_given_table(node)
    return node.target
      and tree.text_of(node.target) == name
      and (node.arguments[1] or {}).fields
  end
  if tree.has(assert(tree.parse("fsm.lua", code)).root, is_given_table) then
    return text
      .. (": call the app as in command.%s{ ... }, or define it with `local`"):format(name)
  end
  if name == "row" or name == "item" or name == "item_key" then
    text = text .. (each and " for " .. each or " without --each")
  end
  return name:find "%." and text or with_advice(text, name)
end

---@param text string  the code as a file that compiles
---@param scope moonclave.cli.check.transaction_scope
---@return integer? line
---@return string? problem
local function find_unknown(text, scope)
  local is_of_app = {}
  for _, one in ipairs(analyser.apply({ files = { ["fsm.lua"] = text } }, "globals")) do
    local name = one.unknown
    if one.rule == "global" then return one.line, one.text end
    if name and one.text:find "only the function" then
      return one.line, with_advice(name .. " is a function here, and not a variable", name)
    end
    -- The node itself rejects a function that it lacks on purpose, such as os.getenv.
    if name and one.text:find "does not exist" and not is_of_app[name] then
      if scope.is_nil(name) then return one.line, describe_unknown(name, text, scope.each) end
      is_of_app[name] = true
    end
  end
end

---Returns true if a name could mean the REPL's variable of this type. The ordinary uses of the
---node's own names cannot: `count(state.items)` does not call a number, and `pairs(state)` is not
---about a copy of the state.
---@param node table
---@param parent table
---@param kind string
---@return boolean
local function may_mean_variable(node, parent, kind)
  if parent.target == node and not parent.method then return kind == "function" end
  return parent.base ~= node and not (GIVEN[node.name] and kind == "table")
end

---@param text string  code that compiles, and whose globals all exist on a node
---@param variables table<string, string>
---@return integer? line
---@return string? problem
local function find_hidden(text, variables)
  local first = tree.has(assert(tree.parse("fsm.lua", text)).root, function(node)
    local kind = variables[tree.global_of(node)]
    return kind and may_mean_variable(node, node.parent, kind) and node
  end)
  if not first then return nil end
  local problem = "NAME is a built-in name in a transaction, so it does not mean your variable "
    .. "NAME. Rename the variable, for example to my_NAME"
  return first.line, with_advice(problem:gsub("NAME", first.name), "my_" .. first.name)
end

---Returns the line and the description of the first mistake, or nil. The node reports code that
---does not compile.
---@param code string
---@param scope moonclave.cli.check.transaction_scope
---@return integer? line
---@return string? problem
return function(code, scope)
  local walked = scope.each and (scope.each:find "^state%." and "item_key, item" or "row")
  local body = (walked and "local " .. walked .. " = ...; " or "") .. code
  local text = "return function(state, ctx, command, query, ...) " .. body .. "\nend"
  if not (load(body, "=", "t") and load(text, "=", "t")) then return nil end

  local surplus = analyser.apply({ files = { ["fsm.lua"] = text } }, "arguments")[1]
  if surplus then return surplus.line, surplus.text end
  local words = collections.pluck(parser.tokens(code), "text")
  if collections.contains(words, "_ENV") then return nil end -- The code chooses its own globals.

  local line, problem = find_unknown(text, scope)
  if line then return line, problem end
  return find_hidden(body, scope.variables or {})
end
