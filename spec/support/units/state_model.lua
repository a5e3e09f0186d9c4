-- A slow and obvious implementation of the state tree in plain Lua, which the specs compare with
-- the real one. A node is { values = {key -> scalar or node}, object = whether it is an object
-- rather than an array }.
local model = {}

function model.node(object) return { values = {}, object = object or false } end

local function is_node(value) return type(value) == "table" end

local function before(a, b)
  if math.type(a) ~= math.type(b) then return math.type(a) == "integer" end
  return a < b
end

function model.keys(node)
  local keys = {}
  for key in pairs(node.values) do
    keys[#keys + 1] = key
  end
  table.sort(keys, before)
  return keys
end

function model.length(node)
  local n = 0
  while node.values[n + 1] ~= nil do
    n = n + 1
  end
  return n
end

function model.is_object(node) return node.object or #model.keys(node) > model.length(node) end

-- Permanently turns arrays with keys other than 1..n into objects, as the tree does when a table is
-- built and at each commit.
function model.fix_kinds(node)
  node.object = model.is_object(node)
  for _, value in pairs(node.values) do
    if is_node(value) then model.fix_kinds(value) end
  end
  return node
end

function model.put(node, key, value) node.values[key] = value end

-- Of the `count` elements from `first` on, moves the first `by` to the end.
function model.rotate(node, first, count, by)
  local old = table.move(node.values, first, first + count - 1, 0, {})
  for i = 0, count - 1 do
    node.values[first + i] = old[(i + by) % count]
  end
end

function model.copy(value)
  if not is_node(value) then return value end
  local copy = model.node(model.is_object(value))
  for key, inner in pairs(value.values) do
    copy.values[key] = model.copy(inner)
  end
  return copy
end

-- Converts a node to the Lua table that can be put into a tree. `object` marks a table as an
-- object.
function model.plain(node, object)
  local plain = {}
  for key, value in pairs(node.values) do
    plain[key] = is_node(value) and model.plain(value, object) or value
    if not is_node(value) then plain[key] = value end
  end
  return node.object and object(plain) or plain
end

-- Returns the node and all its descendants, each as { node, path }.
function model.nodes(node, path, found)
  path, found = path or {}, found or {}
  found[#found + 1] = { node = node, path = path }
  for _, key in ipairs(model.keys(node)) do
    if is_node(node.values[key]) then
      local deeper = { table.unpack(path) }
      deeper[#deeper + 1] = key
      model.nodes(node.values[key], deeper, found)
    end
  end
  return found
end

-- Returns what a node counts in state_bytes, and whether it is a record.
function model.size(node)
  local count, strings, wide, bytes, nested, has_only_records = 0, 0, 0, 0, 0, true
  for key, value in pairs(node.values) do
    count = count + 1
    if not math.type(key) then
      strings, bytes = strings + 1, bytes + #key
    elseif key < 0 or key > 127 then
      wide = wide + 1
    end
    if type(value) == "string" then bytes = bytes + #value end
    if is_node(value) then
      local size, is_record = model.size(value)
      nested, has_only_records = nested + size, has_only_records and is_record
    end
  end
  local packed = 8 + 10 * count + 8 * wide + bytes + nested
  if has_only_records and count <= 40 and packed <= 1200 then return packed, true end
  local length = model.length(node)
  local trees = (strings > 0 and 1 or 0) + (count - length > strings and 1 or 0)
  local index = strings > 32 and 16 * strings or 0
  return 224 + 24 * length + 56 * (count - length) + 48 * trees + index + bytes + nested, false
end

model.is_node = is_node
return model
