-- Finds in the source what the sandbox reports only when a call gets that far: a new table that is
-- stored in two places, and an element that is set to nil in a stored list. Made-up arguments often
-- fail a command's checks, and a first deploy has no real calls.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.cli.check.tree"

-- This is the text of src/replicated/fsm/handles/sharing.c, so that a line is reported only once.
local SHARED = "a table is stored in a second place in the state, so later commands see two "
  .. "independent copies: store its key instead, or copy(t) if you want a copy"
local HOLE = "this leaves a hole in a stored list, at which ipairs and # stop: use "
  .. "table.remove(list, i), or store false to keep the positions"
local EXITS = collections.set { "break", "goto", "return" }
local ORDERS = collections.set { "<", "<=", ">", ">=" }

-- ---- places in the state ----

local function is_parameter(variable, position)
  return variable and variable.scope.parameters[position] == variable
end

-- Returns a text such as "state.users.*" for an expression within the state, or nil.
local function place_of(node)
  local value = tree.value_of(node)
  if value.operator == "or" then return place_of(value.left) end
  if value.kind == "index" then
    local base = place_of(value.base)
    return base and base .. "." .. (value.key or "*")
  end

  return value.variable and value.variable.is_state and "state" or nil
end

-- Marks the first parameter of each command and query, and that of a helper if it is named `state`.
local function mark_state(file)
  local _, is_handler = tree.handlers(file.nodes)
  for _, node in ipairs(file.nodes) do
    local first = node.scope and node.scope.parameters[1]
    if first then first.is_state = is_handler[node] or first.name == "state" end
  end
end

local function calls(node, name)
  local target = node.kind == "call" and node.target
  return target and target.key == name and target.base.name == "table" and node.arguments[1]
end

-- Returns a list of { node, body, list, place, value, target }: the statements that put a value,
-- or nil, into the table `list` of the state.
local function writes_of(file)
  local writes = {}
  local function add(node, list, value, target)
    local owner = place_of(list)
    if not owner then return end
    local write = { node = node, list = owner, value = value, target = target }
    write.place, write.body =
      owner .. "." .. (target and target.key or "*"), tree.function_of(node)
    writes[#writes + 1] = write
  end

  for _, node in ipairs(file.nodes) do
    if calls(node, "insert") then
      add(node, node.arguments[1], node.arguments[#node.arguments])
    end
    if calls(node, "remove") then add(node, node.arguments[1]) end
    for i, target in ipairs(node.targets or {}) do
      if target.base then add(node, target.base, node.values[i], target) end
    end
  end
  return writes
end

-- Returns true if the function has another write that may replace or remove what `write` has done.
local function is_revised(write, writes, is_revision)
  for _, other in ipairs(writes) do
    if other ~= write and other.body == write.body then
      local covers = (write.place .. "."):sub(1, #other.place + 1) == other.place .. "."
      if covers and is_revision(other) then return true end
    end
  end
  return false
end

-- ---- a table in two places ----

-- Returns true for a constructor, or a call of a local function that only returns one.
local function is_new_table(node)
  local body = node.kind == "call" and not node.method and tree.value_of(node.target).body
  local only = body and not body[2] and body[1]
  if only and only.kind == "return" then node = only.values[1] or node end
  return node.kind == "table"
end

-- Returns the variable of a new table that a value is, or has as an item.
local function new_table_in(value)
  if not value then return nil end
  if value.variable and is_new_table(tree.value_of(value)) then
    return value.variable.scope.parent and value.variable or nil -- A constant is always copied.
  end
  for _, item in ipairs(value.items or {}) do
    if new_table_in(item) then return new_table_in(item) end
  end
end

local function may_exit(node)
  return tree.has(node, function(part) return EXITS[part.kind] or part.name == "error" end)
end

-- Returns the statement that contains `node` and is in the same block as `other`, or nil.
local function beside(node, other)
  while node.kind ~= "function" and node.parent ~= other.parent do
    node = node.parent
  end
  return node.kind ~= "function" and node or nil
end

-- One of two statements must be unconditional, since two conditions may exclude each other.
local function follows(first, second)
  local outer = beside(first, second)
  if outer then return outer == first or not may_exit(outer) end
  return beside(second, first) ~= nil
end

local function is_same(one, other)
  if not (one and other) then return one == other end
  one, other = tree.value_of(one), tree.value_of(other)
  if one.kind == "index" and other.kind == "index" and one.key == other.key then
    return is_same(one.base, other.base)
      and (one.key or is_same(one.subscript, other.subscript))
  end
  return one == other or one.variable ~= nil and one.variable == other.variable
end

-- Returns true if each round of a loop stores the table, in a place that depends on the round.
local function is_repeated(write, variable)
  local loop = write.node.parent
  if loop.kind ~= "for" or variable.line >= loop.line or may_exit(loop) then return false end
  local own = collections.set(loop.variables)
  local target = write.target or write.node.arguments[1]
  return tree.has(target, function(node) return own[node.variable] end)
end

-- Returns the new table that a write stores: its variable, or else its constructor. The write may
-- also read the table from where an earlier one has stored it, as in `b[mail] = a[id]`.
local function table_of(write, writes)
  local read = write.value and tree.value_of(write.value)
  if not (read and read.base) then
    return new_table_in(write.value) or read == write.value and read and read.items and read
  end

  -- If the function writes to that place twice, the table may have moved.
  local only
  for _, other in ipairs(writes) do
    if other.body == write.body and is_same(other.target, read) then
      if only then return nil end
      only = other
    end
  end
  local is_before = only
    and only.node ~= write.node
    and (read == write.value or only.node.line < read.line)
  return is_before and only.stored
end

local function check_sharing(file, writes, findings)
  local stores = {}
  for _, write in ipairs(writes) do
    local variable = table_of(write, writes)
    write.stored = variable
    local function removes(other)
      local is_later = other.node.line >= write.node.line
      return is_later
        and (other.place ~= write.place or not other.value or other.value.word == "nil")
    end

    if variable and not is_revised(write, writes, removes) then
      local is_shared = is_repeated(write, variable)
      for _, earlier in ipairs(stores[variable] or {}) do
        local is_again = write.target and is_same(write.target, earlier.target)
        is_shared = is_shared or not is_again and follows(earlier.node, write.node)
      end
      if is_shared then tree.report(findings, file, write.node.line, "shared", SHARED) end
      stores[variable] = collections.append(stores[variable] or {}, { write })
    end
  end
end

-- ---- holes ----

-- Returns true if a loop's position decides nothing but equality, and some condition guards the
-- write. Other loops clear the whole list, or its end.
local function picks_elements(write, variable)
  local node, is_guarded = write.node.parent, false
  while node.kind ~= "function" and (node.variables or {})[1] ~= variable do
    is_guarded, node = is_guarded or node.kind == "if", node.parent
  end
  if node.kind ~= "for" or not is_guarded or node.values[3] then return false end
  return not tree.has(
    node,
    function(part) return part.variable == variable and ORDERS[part.parent.operator] end
  )
end

local function check_holes(file, writes, findings)
  local is_list = {}
  for _, node in ipairs(file.nodes) do
    local is_walked = node.kind == "call" and node.target.name == "ipairs" and node.arguments[1]
    is_list[is_walked and place_of(is_walked) or ""] = true
  end

  for _, write in ipairs(writes) do
    local subscript = write.target and write.target.subscript
    local key = subscript and tree.value_of(subscript)
    if key and is_list[write.list] and write.value and write.value.word == "nil" then
      local is_inner = key.base and is_parameter(key.base.variable, 2)
        or key.variable and picks_elements(write, key.variable)
      local function refills(other) return not other.value or other.value.word ~= "nil" end
      if is_inner and not is_revised(write, writes, refills) then
        tree.report(findings, file, write.node.line, "holes", HOLE)
      end
    end
  end
end

---Returns the findings in a file of the state machine.
---@param path string
---@param text string
---@return moonclave.cli.check.finding[]
return function(path, text)
  local file, findings = tree.parse(path, text), {}
  if not file then return findings end
  mark_state(file)
  local writes = writes_of(file)
  check_sharing(file, writes, findings)
  check_holes(file, writes, findings)
  return findings
end
