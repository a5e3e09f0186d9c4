-- Finds in the source what the sandbox reports only when a call gets that far: a new table that is
-- stored in two places, and an element that is set to nil in a stored list. Made-up arguments often
-- fail a command's checks, and a first deploy has no real calls.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

-- This is the text of src/replicated/fsm/handles/sharing.c, so that a line is reported only once.
local SHARED = "a table is stored in a second place in the state, so later commands see two "
  .. "independent copies: store its key instead, or copy(t) if you want a copy"
local HOLE = "this leaves a hole in a stored list, at which ipairs and # stop: use "
  .. "table.remove(list, i), or store false to keep the positions"
local EXITS = collections.set { "break", "goto", "return" }
local ORDERS = collections.set { "<", "<=", ">", ">=" }

-- ---- places in the state ----

-- Returns a text such as "state.users.*" for an expression within the state, or nil.
local function place_of(program, node)
  local value = tree.value_of(node)
  if value.operator == "or" then return place_of(program, value.left) end
  local base = value.base and place_of(program, value.base)
  if base then return base .. "." .. (value.key or "*") end
  return program.roles[value.variable] == "state" and "state" or nil
end

-- Returns a list of { node, list, place, value, target, holder, siblings }: the statements that put
-- a value, or nil, into the table `list` of the state. `siblings` are those of the same function.
local function writes_of(program, file)
  local writes, by_function = {}, {}
  local function add(node, holder, value, target)
    local list = holder and place_of(program, holder)
    if not list then return end
    local write = { node = node, list = list, value = value, target = target, holder = holder }
    write.place = list .. "." .. (target and target.key or "*")
    write.siblings = collections.append(by_function[node.within] or {}, { write })
    writes[#writes + 1], by_function[node.within] = write, write.siblings
  end

  for _, node in ipairs(file.nodes) do
    local call = program.calls[node] or {}
    if call.name == "table.insert" then
      add(node, call.arguments[1], call.arguments[#call.arguments])
    end
    if call.name == "table.remove" then add(node, call.arguments[1]) end
    if node.new_value then add(node.parent, node.base, node.new_value, node) end
  end
  return writes
end

-- Returns true if the function has another write that may replace or remove what `write` has done.
local function is_revised(write, is_revision)
  for _, other in ipairs(write.siblings) do
    local covers = (write.place .. "."):sub(1, #other.place + 1) == other.place .. "."
    if other ~= write and covers and is_revision(other) then return true end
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
  return collections.map(value.items, new_table_in)[1]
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
  return tree.has(write.target or write.holder, function(node) return own[node.variable] end)
end

-- Returns the new table that a write stores: its variable, or else its constructor. The write may
-- also read the table from where an earlier one has stored it, as in `b[mail] = a[id]`.
local function table_of(write)
  local read = write.value and tree.value_of(write.value)
  if not (read and read.base) then
    return new_table_in(write.value) or read == write.value and read and read.items and read
  end

  -- If the function writes to that place twice, the table may have moved.
  local only
  for _, other in ipairs(write.siblings) do
    if is_same(other.target, read) then
      if only then return nil end
      only = other
    end
  end
  local is_before = only
    and only.node ~= write.node
    and (read == write.value or only.node.line < read.line)
  return is_before and only.stored
end

local function check_sharing(writes, report)
  local stores = {}
  for _, write in ipairs(writes) do
    local variable = table_of(write)
    write.stored = variable
    local function removes(other)
      local is_later = other.node.line >= write.node.line
      return is_later
        and (other.place ~= write.place or not other.value or other.value.word == "nil")
    end

    if variable and not is_revised(write, removes) then
      local is_shared = is_repeated(write, variable)
      for _, earlier in ipairs(stores[variable] or {}) do
        local is_again = write.target and is_same(write.target, earlier.target)
        is_shared = is_shared or not is_again and follows(earlier.node, write.node)
      end
      if is_shared then report(write.node, "shared", SHARED) end
      collections.add_to(stores, variable, write)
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
  local function orders(part) return part.variable == variable and ORDERS[part.parent.operator] end
  return not tree.has(node, orders)
end

local function check_holes(program, file, writes, report)
  local is_list = {}
  for _, node in ipairs(file.nodes) do
    local call = program.calls[node]
    local walked = call and call.name == "ipairs" and call.arguments[1]
    is_list[walked and place_of(program, walked) or ""] = true
  end

  for _, write in ipairs(writes) do
    local subscript = write.target and write.target.subscript
    local key = subscript and tree.value_of(subscript)
    if key and is_list[write.list] and write.value and write.value.word == "nil" then
      local arguments = key.base and key.base.variable
      local is_inner = arguments and arguments.scope.parameters[2] == arguments
        or key.variable and picks_elements(write, key.variable)
      local function refills(other) return not other.value or other.value.word ~= "nil" end
      if is_inner and not is_revised(write, refills) then report(write.node, "holes", HOLE) end
    end
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  for _, file in ipairs(app.program.fsm.files) do
    local writes = writes_of(app.program, file)
    check_sharing(writes, report)
    check_holes(app.program, file, writes, report)
  end
end
