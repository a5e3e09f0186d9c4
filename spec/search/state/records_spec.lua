-- A record is stored in one of three forms: packed, as a record proxy, or as an ordinary table.
-- These tests check that a caller cannot observe which form it has.
local depth = require "support.depth"
local state = require "native.state"
local model = require "support.units.state_model"

local random = math.random
local function chance(percent) return random(100) <= percent end
local function pick(list) return list[random(#list)] end

local function in_transaction(tree, change)
  tree:begin()
  change(tree:root())
  tree:commit()
end

-- Builds a tree that contains only ordinary tables.
local function tree_of(plain)
  local tree = state.new()
  in_transaction(tree, function() assert(tree:put_root(plain)) end)
  return tree
end

local function restore_into(tree, bytes, hash, piece)
  local restore = state.restore()
  for at = 1, #bytes, piece do
    assert(restore:feed(bytes:sub(at, at + piece - 1)))
  end
  assert(restore:finish(hash, tree))
  restore:free()
  return tree
end

local function assert_alike(expected, tree)
  assert(expected:encode() == tree:encode(), "the bytes differ")
  assert(expected:hash() == tree:hash(), "the hashes differ")
  assert(expected:bytes() == tree:bytes(), "the weights differ")
end

-- ---- a random history ----

local NUMBERS = {
  0,
  127,
  128,
  255,
  256,
  65535,
  65536,
  (1 << 32) - 1,
  1 << 32,
  -1,
  -33,
  math.mininteger,
  0.5,
  0 / 0,
}

local function random_scalar()
  if chance(40) then return pick(NUMBERS) end
  if chance(20) then return pick { true, false, state.null } end
  return ("v"):rep(random(0, pick { 8, 40, 40, 400, 1000 })) .. pick { "", "", "é", "\xff" }
end

local function random_name()
  return chance(70) and pick { "", "a", "value", "revision", ("long"):rep(9) }
    or "f" .. random(1 << 30)
end

-- Returns a random node. Most are records; the others are slightly too large for one.
local function random_node(level)
  local node, list, nests = model.node(chance(50)), chance(30), level < 5 and chance(45)
  for i = 1, chance(90) and random(0, 4) or pick { 15, 16, 39, 40, 41 } do
    local key = chance(3) and pick { random(-1, 20), 127, 128, math.mininteger }
      or list and i
      or i > 4 and "n" .. i
      or random_name()
    node.values[key] = nests and i < 5 and chance(70) and random_node(level + 1)
      or i > 4 and chance(90) and i
      or random_scalar()
  end
  return model.fix_kinds(node)
end

local History = {}
History.__index = History

function History:hold(table)
  self.handles[#self.handles + 1] = table
  return table
end

function History:key_in(node, level)
  if level == 1 then return chance(80) and "key" .. random(self.keys) or random(8) end
  if next(node.values) and chance(70) then return pick(model.keys(node)) end
  return chance(40) and model.length(node) + 1 or random_name()
end

-- Returns a random table and its model node, from the tree or from a table that this transaction
-- has removed.
function History:pick_table()
  local from = #self.taken > 0 and chance(20) and pick(self.taken)
    or #self.inner > 0 and chance(20) and pick(self.inner)
  local table, node =
    from and from.table or self:hold(self.tree:root()), from and from.node or self.world
  while chance(60) do
    local key = self:key_in(node, table:depth())
    if not model.is_node(node.values[key]) then break end
    table, node = self:hold(table:get(key)), node.values[key]
  end
  return table, node
end

-- Keeps a reference to a table in a record until the transaction ends, but none to those around it.
function History:hold_inner()
  local table, node = self.tree:root(), self.world
  for _ = 1, random(2, 4) do
    local key = self:key_in(node, table:depth())
    if not model.is_node(node.values[key]) then break end
    table, node = self:hold(table):get(key), node.values[key]
  end
  self.inner[#self.inner + 1] = { table = self:hold(table), node = node }
end

function History:compare(value, expected)
  if model.is_node(expected) then
    return assert(self:hold(value):count() == #model.keys(expected))
  end
  assert(value == expected or value ~= value and expected ~= expected, "a value differs")
end

function History:read(table, node, may_write)
  local keys, reverse = model.keys(node), chance(20)
  assert(table:count() == #keys and table:length() == model.length(node))
  assert(table:is_object() == model.is_object(node))
  if #keys == 0 then return assert(table:scan()() == nil) end
  local first = random(#keys)
  local last, seen = math.min(first + random(0, 16), #keys), 0
  for key, value in table:scan { from = keys[first], to = keys[last], reverse = reverse } do
    assert(key == keys[reverse and last - seen or first + seen], "a key differs")
    seen = seen + 1
    if seen == 1 and first % 8 == 2 then assert(table:key_at(last) == keys[last]) end
    if seen == 1 and first % 8 == 3 then assert(table:below(keys[last], true) == last) end
    self:compare(value, node.values[key])
    self:compare(table:get(key), node.values[key])
    if may_write and chance(10) then
      local new = chance(70) and seen or nil
      table:put(key, new)
      model.put(node, key, new)
    end
  end
  assert(seen == last - first + 1 and table:get "absent" == nil and table:get(99) == nil)
end

function History:change()
  local at, node = self:pick_table()
  local key, length, value = self:key_in(node, at:depth()), model.length(node), nil
  if chance(10) then return self:read(at, node, true) end
  if length > 1 and chance(10) then
    local from, old = {}, table.move(node.values, 1, length, 1, {})
    for i = 1, length do
      from[i], node.values[i] = i % length + 1, old[i % length + 1]
    end
    return at:permute(from)
  end
  local old = model.is_node(node.values[key]) and chance(40) and self:hold(at:get(key))
  local leaves = old and { table = old, node = node.values[key] }
  if #self.taken > 0 and at:alive() and chance(25) then
    local back = table.remove(self.taken, random(#self.taken))
    value = back.node
    assert(at:put(key, back.table) and back.table:alive())
  elseif chance(10) then
    local other, its = self:pick_table()
    if other:depth() == 1 or not other:alive() then return end
    value = model.copy(its)
    assert(at:put(key, other))
  elseif chance(at:depth() == 1 and 75 or 15) then
    value = random_node(at:depth())
    assert((chance(75) and at.put_record or at.put)(at, key, model.plain(value, state.object)))
  else
    if chance(60) then value = random_scalar() end
    at:put(key, value)
  end
  model.put(node, key, value)
  self.taken[#self.taken + 1] = leaves or nil
end

-- Packs the records that are no longer in use, within the transaction.
function History:release(also_kept)
  local handles, kept = self.handles, {}
  for _, taken in ipairs(also_kept or {}) do
    kept[taken.table] = true
  end
  for _, taken in ipairs(self.taken) do
    kept[taken.table] = true
  end
  for _, inner in ipairs(self.inner) do
    kept[inner.table] = true
  end
  self.handles = {}
  for _, handle in ipairs(handles) do
    if kept[handle] then
      self:hold(handle)
    else
      handle:release(true)
    end
  end
end

-- Makes changes in a savepoint and undoes them. The nodes of the model keep their identity, as the
-- tables do.
function History:undone_changes()
  local saved, taken = {}, table.move(self.taken, 1, #self.taken, 1, {})
  local roots = table.move(self.inner, 1, #self.inner, 2, { { node = self.world } })
  for _, root in ipairs(table.move(taken, 1, #taken, #roots + 1, roots)) do
    for _, found in ipairs(model.nodes(root.node)) do
      saved[found.node] = {}
      for key, value in pairs(found.node.values) do
        saved[found.node][key] = value
      end
    end
  end
  local savepoint = self.tree:savepoint()
  for _ = 1, random(4) do
    self:change()
    if chance(30) then self:release(taken) end
  end
  self.tree:end_savepoint(savepoint, false)
  for node, values in pairs(saved) do
    node.values = values
  end
  self.taken = taken
end

function History:transaction()
  local tree, before = self.tree, chance(20) and model.copy(self.world)
  tree:begin()
  for _ = 1, random(0, 2) do
    self:hold_inner()
  end
  for i = 1, random(10) do
    if chance(3) then self:undone_changes() end
    self:change()
    if (self.digest + i) % 3 == 0 then self:release() end
  end
  for _, inner in ipairs(self.inner) do
    self:read(inner.table, inner.node)
  end
  assert(tree:bytes() == model.size(self.world), "the size differs from the formula")
  for _, number in ipairs { tree:hash(), tree:written(), tree:bytes() } do
    self.digest = self.digest * 31 + number
  end
  if before then
    tree:rollback()
  else
    tree:commit()
  end
  self.world, self.taken, self.inner = before or model.fix_kinds(self.world), {}, {}
end

-- Packs the tree while one table is still referenced, and checks that this table stays usable.
function History:pack()
  local kept, node = self:pick_table()
  for _, handle in ipairs(self.handles) do
    if handle ~= kept then handle:release() end
  end
  self.handles = { kept }
  self.tree:pack()
  assert(kept:alive())
  self:read(kept, node)
end

function History:turn()
  self:transaction()
  if chance(30) then self:read(self:pick_table()) end
  if chance(70) then self:pack() end
end

function History:snapshot()
  local expected = tree_of(model.plain(self.world, state.object))
  assert_alike(expected, self.tree)
  local snapshot, pieces = self.tree:snapshot(), {}
  for i = 1, 20 do
    self:turn()
    pieces[i] = snapshot:step(random(self.keys * 30))
  end
  if chance(80) then
    local bytes = table.concat(pieces) .. snapshot:step(1 << 40)
    assert(bytes == expected:encode() and snapshot:saved() == 0, "the snapshot differs")
    assert_alike(expected, restore_into(state.new(), bytes, snapshot:hash(), random(20, 2000)))
  end
  snapshot:finish()
end

-- Plays a random history. Returns a digest of the hash and the byte counts after every transaction.
local function play(seed)
  math.randomseed(seed)
  local tree = state.new()
  local history = setmetatable({
    tree = tree,
    world = model.node(true),
    keys = pick { 3, 15, 150 },
    handles = {},
    taken = {},
    inner = {},
    digest = 0,
  }, History)
  for _ = 1, 4 do
    for _ = 1, 10 do
      history:turn()
    end
    history:snapshot()
    if chance(30) then restore_into(tree, tree:encode(), tree:hash(), 500) end
  end
  assert_alike(tree_of(model.plain(history.world, state.object)), tree)
  return history.digest
end

describe("records", function()
  it(
    "match the model in every form, through savepoints, rollbacks, moves, snapshots and restores",
    function()
      local digest = 0
      depth.each_seed(depth(12, 60), function(seed)
        local result = play(seed)
        if seed <= 60 then digest = digest * 31 + result end
      end)
      if depth.is_replay then return end
      -- Nodes compare these hashes and reject commands by these counts, so a change of the digest
      -- is a change of the format.
      assert.equal(
        depth.is_deep and "-3241968477757627589" or "-4417530416250584735",
        tostring(digest)
      )
    end
  )

  it("are packed again after a change, once a snapshot no longer needs them", function()
    local tree = tree_of { record = { n = 1 }, nested = { {} }, large = { ("x"):rep(2000) } }
    local function was_packed(key)
      local table = tree:root():get(key)
      local tag = table:tag(1)
      in_transaction(tree, function() table:put("n", 2) end)
      table:release()
      tree:pack()
      return tag == 0
    end
    was_packed "nested"
    was_packed "record"
    was_packed "large"
    assert.same({ true, false }, { was_packed "nested", was_packed "large" })
    local record = tree:root():get "record"
    in_transaction(tree, function() record:put("n", "no longer a proxy") end)
    record:release()
    local snapshot = tree:snapshot()
    was_packed "record"
    assert.is_false(was_packed "record")
    snapshot:finish()
    tree:pack()
    assert.is_true(was_packed "record")
    snapshot = tree:snapshot()
    was_packed "record"
    assert.is_true(
      was_packed "record",
      "a number is overwritten in the proxy, which no snapshot refers to"
    )
    snapshot:finish()
  end)

  it("are packed within a transaction after a change deep inside, and rolled back", function()
    local function order(n) return { order = { id = 1, lines = { { n = n }, { n = 2 } } } } end
    for _, new in ipairs { 3, "three", { 3 } } do
      local tree = tree_of(order(1))
      collectgarbage()
      tree:pack()
      tree:begin()
      local outer = tree:root():get "order"
      local lines = outer:get "lines"
      local line = lines:get(1)
      outer:tag(1)
      if type(new) == "table" then
        line:put_record("n", new)
      else
        line:put("n", new)
      end
      line:release()
      lines:release()
      outer:release(true)
      assert.equal(0, tree:root():get("order"):tag(0))
      assert_alike(tree_of(order(new)), tree)
      tree:rollback()
      assert_alike(tree_of(order(1)), tree)
    end
  end)

  it("stay expanded after a change only while they are among the latest 2 MiB", function()
    local COUNT, WEIGHT = 4000, 224 + 24 * 40
    local tree = state.new()
    local function each_list(visit)
      in_transaction(tree, function(root)
        for i = 1, COUNT do
          local list = root:make(i)
          visit(list, i)
          list:release()
        end
      end)
      tree:pack(true)
    end
    each_list(function() end)
    each_list(function(list)
      for i = 1, 40 do
        list:put(i, i)
      end
      list:tag(1)
    end)
    local expanded = 0
    each_list(function(list, i)
      expanded = expanded + list:tag(0)
      if i == COUNT then assert.equal((2 << 20) // WEIGHT, expanded) end
    end)
  end)

  it("roll back two changes of a field to any value, even after being packed again", function()
    local values = { true, false, state.null, "", "v", table.unpack(NUMBERS) }
    for _, old in ipairs(values) do
      for _, new in ipairs(values) do
        for key, make in pairs {
          n = function(value) return { a = "x", n = value, z = 1 } end,
          [2] = function(value) return { "x", value, 1 } end,
        } do
          local tree = state.new()
          in_transaction(tree, function(root) root:put_record("r", make(old)) end)
          for _, releases in ipairs { true, false } do
            tree:begin()
            local record = tree:root():get "r"
            record:put(key, 1)
            record:put(key, new)
            if releases then record:release(true) end
            assert_alike(tree_of { r = make(new) }, tree)
            tree:rollback()
            assert_alike(tree_of { r = make(old) }, tree)
          end
        end
      end
    end
  end)

  it("encode short strings as ordinary tables do, with a non-ASCII byte anywhere", function()
    for size = 0, 33 do
      for at = 1, size + 1 do
        local letters = "abcdefghijklmnopqrstuvwxyz0123456789"
        local text, tree =
          (letters:sub(1, at - 1) .. "\x80" .. letters):sub(1, size), state.new()
        in_transaction(tree, function(root) root:put_record(1, { [text] = text }) end)
        assert_alike(tree_of(state.object { { [text] = text } }), tree)
      end
    end
  end)

  it("are restored in canonical form, and rejected if out of order or too deep", function()
    local expected = tree_of { { a = 1, b = 0 / 0, c = "x" } }
    local bytes = "\x91\x83\xd9\1a\xcd\0\1\xa1b\xca\xff\xc0\0\1\xa1c\xc4\1x"
    assert_alike(expected, restore_into(state.new(), bytes, expected:hash(), #bytes))
    for wrong, why in pairs {
      ["\x91\x82\xa1b\1\xa1a\1"] = "out of order",
      ["\x91\x82\xa1a\1\xa1a\1"] = "out of order",
      ["\x83\xa1a\x90\xa1c\x90\xa1b\x90"] = "out of order",
      ["\x82\xa1a\x90\xa1a\x90"] = "out of order",
      [("\x91"):rep(state.depth_max) .. "\x90"] = "too deep",
    } do
      assert.matches(why, select(2, state.restore():feed(wrong)), 1, true)
    end
  end)

  it(
    "with unique field names are found in a large table while their sizes change #extra",
    function()
      math.randomseed(1)
      local tree, plain = state.new(), {}
      for round = 1, 300 do
        in_transaction(tree, function(root)
          for _ = 1, 200 do
            local key = ("key/%08d"):format(random(round * 60))
            local there = root:get(key)
            assert((there and there:scan()()) == (plain[key] and next(plain[key])), key)
            if there then there:release() end
            plain[key] = chance(80) and { ["f" .. random(1 << 40)] = ("v"):rep(random(500)) }
              or nil
            if plain[key] then
              root:put_record(key, plain[key])
            else
              root:put(key, nil)
            end
          end
        end)
        tree:pack()
        if round == 150 then restore_into(tree, tree:encode(), tree:hash(), 65536) end
      end
      assert_alike(tree_of(plain), tree)
    end
  )
end)
