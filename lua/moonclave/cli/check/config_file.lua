-- Finds the mistakes in the source of a node's config file that the table which it returns cannot
-- reveal: values that Lua drops without a trace, and text in another encoding.
local collections = require "moonclave.base.collections"
local reader = require "moonclave.cli.check.reader"
local tree = require "moonclave.cli.check.tree"

local M = {}

---Returns the name of the variable if an expression is `os.getenv "NAME"`, or a local with that
---value, and the variable is not set.
---@param node table
---@return string?
local function unset_variable(node)
  local variable = node.variable
  if variable and not (variable.assigned or {})[1] then node = variable.value or node end
  if node.kind ~= "call" or node.target.key ~= "getenv" or node.target.base.name ~= "os" then
    return nil
  end
  local argument = node.arguments[1]
  local name = argument and argument.type == "string" and argument.value
  return name and not os.getenv(name) and name or nil
end

---Returns the line and the description of the first mistake, or nil.
---@param text string  source that compiles
---@param is_option fun(name: string?): boolean  whether a name is a key of a config file
---@return integer? line
---@return string? problem
function M.find_mistake(text, is_option)
  local keys, is_read, globals = {}, {}, {}
  local line, problem = reader.find_other_encoding(text)
  local function found(node, format, ...)
    if not line then
      line, problem = node.line, format:format(...)
    end
  end

  local _, root = reader.read(text, { field = function(_, key, _, item) keys[item] = key end })
  tree.walk(root, function(node, parent)
    if node.kind == "name" and not node.variable then
      if parent and collections.contains(parent.targets, node) then
        globals[#globals + 1] = node
      else
        is_read[node.name] = true
      end
    end

    for _, item in ipairs(node.kind == "table" and node.items or {}) do
      local key = keys[item]
      if key and node.fields[key] ~= item then
        found(node.fields[key], "%s is given twice, so its first value would be lost", key)
      end
      local unset = not key and is_option(keys[node]) and unset_variable(item)
      if unset then
        found(item, "%s lacks an item, because the variable %s is not set", keys[node], unset)
      end
    end
  end)

  for _, node in ipairs(globals) do
    if is_option(node.name) and not is_read[node.name] then
      found(
        node,
        "%s has no effect here: move it into the table that the file returns",
        node.name
      )
    end
  end
  return line, problem
end

return M
