-- Tests lists that lose and gain elements at both ends and in the middle
-- (src/replicated/state/array.c). A caller must not be able to observe the ring buffer, its holes,
-- or which keys are stored in it.
local depth = require "support.depth"
local state = require "native.state"
local model = require "support.units.state_model"

local random = math.random
local function chance(percent) return random(100) <= percent end
local function pick(list) return list[random(#list)] end

local function tree_of(plain)
  local tree = state.new()
  tree:begin()
  assert(tree:put_root(plain))
  tree:commit()
  return tree
end

local function numbers(count)
  local list = {}
  for i = 1, count do
    list[i] = i
  end
  return list
end

local function assert_alike(expected, tree)
  assert(expected:encode() == tree:encode(), "the bytes differ")
  assert(expected:hash() == tree:hash(), "the hashes differ")
  assert(expected:bytes() == tree:bytes(), "the weights differ")
end

local function assert_keys(list, keys)
  assert(list:count() == #keys, "the counts differ")
  for _, reverse in ipairs { false, true } do
    local seen = 0
    for key in list:scan { reverse = reverse } do
      assert(key == keys[reverse and #keys - seen or seen + 1], "a key differs")
      seen = seen + 1
    end
    assert(seen == #keys, "a key is missing")
  end
  for i, key in ipairs(keys) do
    assert(
      list:key_at(i) == key and list:below(key) == i - 1 and list:below(key, true) == i,
      "a rank differs"
    )
    if math.type(key) and key > math.mininteger and keys[i - 1] ~= key - 1 then
      assert(
        list:get(key - 1) == nil and list:below(key - 1, true) == i - 1,
        "a gap has a value"
      )
      assert(
        list:scan { from = key - 1 }() == key
          and list:scan { to = key - 1, reverse = true }() == keys[i - 1]
      )
    end
  end
end

-- ---- a random history of one list, and of the lists in it ----

local OTHER_KEYS =
  { 0, -1, "name", math.mininteger, math.mininteger + 1, math.maxinteger - 1, math.maxinteger }

local function random_element()
  if chance(50) then return chance(70) and random(1000) or ("v"):rep(random(0, 30)) end
  local node = model.node(false)
  if chance(50) then
    node.values.n = random(1000)
  else
    node.values = numbers(random(0, 4))
  end
  if chance(15) then node.values[1] = random_element() end
  return model.fix_kinds(node)
end

local History = {}
History.__index = History

function History:hold(table)
  self.handles[#self.handles + 1] = table
  return table
end

function History.put(_, list, node, key, value)
  local is_record = model.is_node(value) and not model.is_node(value.values[1])
  local put = is_record and list.put_record or list.put
  assert(put(list, key, model.is_node(value) and model.plain(value, state.object) or value))
  node.values[key] = value
end

local function rotate(list, node, first, count, by)
  if by < 1 or by >= count then return end
  list:rotate(first, count, by)
  model.rotate(node, first, count, by)
end

-- Each change gets the history, the list, its node and its length.
local CHANGES = {
  function(self, list, node, length) -- table.insert(list, 1, x)
    self:put(list, node, length + 1, random_element())
    rotate(list, node, 1, length + 1, length)
  end,
  function(self, list, node, length) -- table.remove(list, 1)
    rotate(list, node, 1, length, 1)
    self:put(list, node, length, nil)
  end,
  function(self, list, node, length) self:put(list, node, length + 1, random_element()) end,
  function(_, list, node, length) rotate(list, node, 1, length, random(0, length)) end,
  function(_, list, node, length)
    local first = random(length + 1)
    rotate(list, node, first, random(0, length + 1 - first), random(3))
  end,
  function(self, list, node, length) -- makes a gap, and mostly fills it
    local first = chance(50) and 1 or random(length + 1)
    local last = first + random(0, pick { 0, 3, length })
    for key = first, last do
      self:put(list, node, key, nil)
    end
    if chance(20) then return end
    for key = last, first, -1 do
      self:put(list, node, key, random_element())
    end
  end,
  function(self, list, node, length) -- removes the integer keys outside the run
    for _, key in ipairs(model.keys(node)) do
      if math.type(key) and (key < 1 or key > length) then self:put(list, node, key, nil) end
    end
  end,
  function(self, list, node)
    local key = pick(OTHER_KEYS)
    self:put(list, node, key, not node.values[key] and random_element() or nil)
  end,
  function(self, list, node, length) -- keeps a table of the list, to use it after it has moved
    local key = random(length + 1)
    if not model.is_node(node.values[key]) then return end
    self.kept = { table = self:hold(list:get(key)), node = node.values[key], parent = node }
  end,
}

function History:change(list, node)
  local kept = self.kept
  if kept and chance(30) then
    local key = kept.table:own_key()
    assert(key == nil or kept.parent.values[key] == kept.node, "a table has a wrong key")
    if kept.table:depth() < 6 then
      list, node = kept.table, kept.node
    end
  end
  pick(CHANGES)(self, list, node, model.length(node))
  assert(list:length() == model.length(node), "the lengths differ")
end

-- Releases the handles, which packs the unused records even within a transaction.
function History:release()
  for _, handle in ipairs(self.handles) do
    handle:release(true)
  end
  self.handles, self.kept = {}, nil
end

-- Runs a random transaction. In some, the list is removed from the tree while it changes.
function History:transaction()
  local tree, before = self.tree, chance(25) and model.copy(self.world)
  local list, node, is_out = tree:root():get "list", self.world.values.list, chance(10)
  tree:begin()
  if is_out then tree:root():put("list", nil) end
  for _ = 1, random(8) do
    self:change(list, node)
    if chance(15) then self:release() end
  end
  if is_out then tree:root():put("list", list) end
  self:release()
  if before then
    tree:rollback()
  else
    tree:commit()
  end
  self.world = before or model.fix_kinds(self.world)
  if chance(20) then assert_keys(list, model.keys(self.world.values.list)) end
  list:release()
  if chance(50) then tree:pack() end
end

function History:snapshot(length)
  local expected = tree_of(model.plain(self.world, state.object))
  assert_alike(expected, self.tree)
  local snapshot, pieces = self.tree:snapshot(), {}
  for i = 1, 12 do
    self:transaction()
    pieces[i] = snapshot:step(random(length * 20))
  end
  assert(
    table.concat(pieces) .. snapshot:step(1 << 40) == expected:encode(),
    "the snapshot differs"
  )
  assert(snapshot:saved() == 0)
  snapshot:finish()
end

local function play(seed)
  math.randomseed(seed)
  local world, list, length = model.node(true), model.node(false), pick { 2, 4, 16, 16, 60 }
  for i = 1, length do
    list.values[i] = random_element()
  end
  world.values.list = list
  local tree = tree_of(model.plain(world, state.object))
  local history = setmetatable({ tree = tree, world = world, handles = {} }, History)
  for _ = 1, 3 do
    history:snapshot(length)
  end
  assert_alike(tree_of(model.plain(history.world, state.object)), tree)
end

describe("a list", function()
  it(
    "matches the model through random changes, rollbacks and snapshots",
    function() depth.each_seed(depth(30, 100), play) end
  )

  it("has the right keys and length while thousands of gaps open and close", function()
    math.randomseed(1)
    local node = { values = numbers(6000) }
    local tree = tree_of(node.values)
    local list = tree:root()
    tree:begin()
    for _, value in ipairs { false, false, false, false, true, true } do
      for _ = 1, 150 do
        local first = random(6000)
        for key = first, first + random(0, 30) do
          list:put(key, value or nil)
          node.values[key] = value or nil
        end
      end
      assert_keys(list, model.keys(node))
      assert.equal(model.length(node), list:length())
    end
    for key = 6100, 1, -1 do
      list:put(key, key)
    end
    assert.equal(6100, list:length())
    assert_alike(tree_of(numbers(6100)), tree)
    tree:rollback()
    assert_alike(tree_of(numbers(6000)), tree)
  end)

  it("shrinks its array as its elements are removed, in any order", function()
    for _, stride in ipairs { 1, -1, 7, 1237 } do
      local tree = tree_of(numbers(3000))
      local list = tree:root()
      tree:begin()
      for i = 0, 2999 do
        list:put(i * stride % 3000 + 1, nil)
        assert(list:slots() <= 16 * list:count(), stride)
      end
      tree:rollback()
      assert_alike(tree_of(numbers(3000)), tree)
    end
  end)

  it(
    "is charged the same for a gap, and saves as little for a snapshot, at any length",
    function()
      for _, length in ipairs { 50, 70000 } do
        local tree = tree_of(numbers(length))
        local list, snapshot = tree:root(), tree:snapshot()
        tree:begin()
        assert.same({ 1, 1 }, { list:rotate(1, length, 1), list:rotate(1, length, length - 1) })
        for _, key in ipairs { 1, 2 } do
          list:put(key, nil)
          list:put(key, key)
        end
        assert.same(
          { 4 * 32, 0, 3 },
          { tree:written(), select(2, tree:bytes()), snapshot:saved() }
        )
        list:rotate(1, length, 1)
        tree:commit()
        local turned = table.move(numbers(length), 2, length, 1, { [length] = 1 })
        assert_alike(tree_of(turned), tree)
        snapshot:finish()
      end
    end
  )

  -- A polynomial modulo 2^64 has the same value for a Thue-Morse sequence and its complement, for
  -- every odd base.
  it("has a different hash if its elements are in a different order", function()
    local sequence, complement = { true }, { false }
    for i = 1, 2047 do
      sequence[i + 1] = sequence[i // 2 + 1] ~= (i % 2 == 1)
      complement[i + 1] = not sequence[i + 1]
    end
    assert.not_equal(tree_of(sequence):hash(), tree_of(complement):hash())
    assert.not_equal(
      tree_of { { 0, 1 }, { 2, 0 } }:hash(),
      tree_of { { 0, 2 }, { 1, 0 } }:hash()
    )
    assert.not_equal(
      tree_of { a = { b = 1 }, b = { a = 2 } }:hash(),
      tree_of { a = { b = 2 }, b = { a = 1 } }:hash()
    )
  end)

  it(
    "of tables has a different hash for each position of a value, even with similar keys",
    function()
      for _, format in ipairs { "%d", "k%02d", "key%05d", "key%013d" } do
        local rows, seen = {}, {}
        for row = 0, 15 do
          rows[format:format(row)] = { n = 0 }
        end
        for row in pairs(rows) do
          for column in pairs(rows) do
            rows[row] = { n = 0, [column] = true }
            local hash = tree_of(rows):hash()
            assert.is_nil(seen[hash], row .. "." .. column)
            seen[hash], rows[row] = row .. "." .. column, { n = 0 }
          end
        end
      end
    end
  )
end)
