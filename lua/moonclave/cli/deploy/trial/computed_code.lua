-- Summarizes the code of a computed column, so that two versions of an app can be compared. Layout,
-- comments and the names of variables do not count. Fields of the app's own tables are followed by
-- their name alone, so the summary can include an unrelated function. Of a rock, it includes only
-- the file that the app requires.
local collections = require "moonclave.base.collections"
local programs = require "moonclave.kit.source.program"
local tree = require "moonclave.kit.source.tree"

-- Returns the column's function, or those of all columns if the source does not show which it is.
local function functions_of(stored, column)
  for _, value in ipairs(stored.computed) do
    if tree.name_of(value.owner) == column then return { value } end
  end
  return stored.computed
end

-- Returns true if `a.b.c` begins with a variable that is declared outside all functions.
local function is_shared(node)
  while node.key do
    node = node.base
  end
  return node.variable and not node.variable.scope.parent
end

---Returns a text that changes with the column's function, and with its helpers and constants.
---@param files table<string, string>  the app's files
---@param column string
---@param old_names table<string, string>  the former names of renamed columns, by their new names
---@return string
return function(files, column, old_names)
  local stored, words, numbers, count = programs.of(files).fsm.named, {}, {}, 0
  local texts = {}
  for path, text in pairs(files) do
    local is_shipped = path:find "/moonclave/" -- These change with every release.
    texts[path:gsub("^lua_modules/share/lua/5%.4/", "")] = not is_shipped and text or nil
  end

  local function visit(node)
    if numbers[node] then return false end
    numbers[node] = 0
    local text = node.key or node.value or node.operator or node.word or node.method or ""
    collections.append(words, { node.kind, old_names[text] or text })
    table.insert(words, select(2, tree.required_by(node, texts)) or "")
    collections.append(words, collections.keys(node.fields or {}))

    local variable, used = node.variable, {}
    if node.key and is_shared(node) then
      local field = (tree.value_of(node.base).fields or {})[node.key]
      used = field and { field } or stored[node.key]
    elseif variable and not variable.scope.parent then
      used = collections.append({ variable.value }, variable.assigned)
    end
    if variable and not numbers[variable] then
      numbers[variable], count = count + 1, count + 1
    end
    table.insert(words, numbers[variable] or node.name or "")

    for _, value in ipairs(used) do
      tree.walk(value, visit)
    end
    return not (node.key and used[1])
  end

  for _, value in ipairs(functions_of(stored, column)) do
    tree.walk(value, visit)
  end
  return table.concat(words, " ")
end
