local depth = require "support.depth"
local state = require "native.state"
local model = require "support.units.state_model"

local function in_transaction(tree, change)
  tree:begin()
  change(tree:root())
  tree:commit()
end

local function tree_of(plain)
  local tree = state.new()
  tree:begin()
  assert(tree:put_root(plain))
  tree:commit()
  return tree
end

local function keys_of(table, range)
  local keys = {}
  for key in table:scan(range) do
    keys[#keys + 1] = key
  end
  return keys
end

local function walk(table, path)
  for _, key in ipairs(path) do
    table = table:get(key)
  end
  return table
end

local function same_scalar(expected, value)
  if expected ~= expected then return value ~= value end
  return expected == value and math.type(expected) == math.type(value)
end

-- Asserts that a table matches its model node in order, count, length and every value.
local function assert_same(table, node)
  local keys = model.keys(node)
  assert.equal(#keys, table:count())
  assert.equal(model.length(node), table:length())
  local at = 0
  for key, value in table:scan() do
    at = at + 1
    local expected = node.values[key]
    if keys[at] ~= key then error(("key %d is %s, not %s"):format(at, key, keys[at])) end
    assert(
      table:key_at(at) == key and table:below(key) == at - 1 and table:below(key, true) == at,
      "a rank differs"
    )
    if model.is_node(expected) then
      assert_same(value, expected)
    elseif not same_scalar(expected, value) then
      error(("%s is %s, not %s"):format(key, value, expected))
    end
  end
  assert.equal(#keys, at)
end

describe("the state tree", function()
  it("returns every kind of scalar exactly as it was stored", function()
    local tree = state.new()
    local values = {
      true,
      false,
      0,
      -1,
      math.maxinteger,
      math.mininteger,
      1.0,
      -0.0,
      1e300,
      "",
      "text",
      "\0\255",
      ("x"):rep(70000),
    }
    in_transaction(tree, function(root)
      for i, value in ipairs(values) do
        root:put("k" .. i, value)
      end
    end)
    for i, value in ipairs(values) do
      local got = tree:root():get("k" .. i)
      assert.equal(value, got)
      assert.equal(math.type(value), math.type(got))
    end
    assert.equal("-0.0", tostring(tree:root():get "k8"))
    assert.is_nil(tree:root():get "k0")
  end)

  it("orders integers ascending, then strings bytewise", function()
    local tree = state.new()
    local keys = {
      math.mininteger,
      -5,
      0,
      1,
      2,
      3,
      7,
      math.maxinteger,
      "",
      "\0",
      "A",
      "a",
      "a\0",
      "aa",
      "b",
      "\255",
    }
    in_transaction(tree, function(root)
      for i = #keys, 1, -1 do
        root:put(keys[i], i)
      end
    end)
    assert.same(keys, keys_of(tree:root()))
    local backward = {}
    for i = #keys, 1, -1 do
      backward[#backward + 1] = keys[i]
    end
    assert.same(backward, keys_of(tree:root(), { reverse = true }))
  end)

  it("gives as a table's length the number of consecutive keys from 1", function()
    local tree = state.new()
    in_transaction(tree, function(root)
      for _, key in ipairs { 3, 2, 5, 4, 10 } do
        root:put(key, true)
      end
      assert.equal(0, root:length())
      root:put(1, true)
      assert.equal(5, root:length())
      root:put(3, nil)
      assert.equal(2, root:length())
      assert.equal(5, root:count())
      root:put(3, true)
      assert.equal(5, root:length())
      root:put(5, nil)
      assert.equal(4, root:length())
    end)
  end)

  it("rolls back any number of appends, and the changes between them", function()
    local tree = tree_of { list = { 1 }, other = { 1 } }
    local bytes, hash = tree:encode(), tree:hash()
    tree:begin()
    local list, other = tree:root():get "list", tree:root():get "other"
    for i = 2, 70000 do
      list:put(i, i % 1000 == 0 and { i } or i)
    end
    other:put(70001, true)
    for _, key in ipairs { 70001, 70001, 70002, 70004, math.maxinteger, math.mininteger, 0, 1 } do
      list:put(key, "x")
    end
    tree:rollback()
    assert.same({ bytes, hash }, { tree:encode(), tree:hash() })
  end)

  it("scans inclusive ranges and prefixes in both directions", function()
    local tree = state.new()
    in_transaction(tree, function(root)
      for i = -2, 4 do
        root:put(i, true)
      end
      for _, key in ipairs {
        "a",
        "ab",
        "ab\255",
        "abc",
        "ac",
        "b",
        "\255",
        "\255\255",
        "\255\255x",
      } do
        root:put(key, true)
      end
    end)
    local root = tree:root()
    assert.same({ 0, 1, 2 }, keys_of(root, { from = 0, to = 2 }))
    assert.same({ 2, 1, 0 }, keys_of(root, { from = 0, to = 2, reverse = true }))
    assert.same({ 4, "a", "ab" }, keys_of(root, { from = 4, to = "ab" }))
    assert.same({ "ab", "abc", "ab\255" }, keys_of(root, { prefix = "ab" }))
    assert.same({ "ab\255", "abc", "ab" }, keys_of(root, { prefix = "ab", reverse = true }))
    assert.same({ "abc", "ab\255" }, keys_of(root, { prefix = "ab", from = "abb" }))
    assert.same({ "abc", "ab" }, keys_of(root, { prefix = "ab", to = "abc", reverse = true }))
    assert.same({ "\255", "\255\255", "\255\255x" }, keys_of(root, { prefix = "\255" }))
    assert.same(
      { "\255\255x", "\255\255" },
      keys_of(root, { prefix = "\255\255", reverse = true })
    )
    assert.same({}, keys_of(root, { prefix = "abd" }))
    assert.same({}, keys_of(root, { from = "x", to = "y" }))
    assert.same({ "a" }, keys_of(root, { from = 5, to = "a", reverse = true }))
    assert.same({ -2 }, keys_of(root, { to = -2 }))
  end)

  it("lets a table change during a scan, which sees the changes ahead of it", function()
    local tree = state.new()
    local seen = {}
    in_transaction(tree, function(root)
      for i = 1, 200 do
        root:put(("k%03d"):format(i), i)
      end
      for key, value in root:scan() do
        seen[#seen + 1] = value
        root:put(key, nil)
        if value % 10 == 0 then root:put(("k%03d"):format(value + 1), nil) end
        if value == 100 then root:put("k150x", 1000) end
      end
      assert.equal(0, root:count())
    end)
    local expected = {}
    for i = 1, 200 do
      if i == 1 or (i - 1) % 10 ~= 0 then expected[#expected + 1] = i end
      if i == 150 then expected[#expected + 1] = 1000 end
    end
    assert.same(expected, seen)
  end)

  it("invalidates the handles of a deleted table and of the tables inside it", function()
    local tree = tree_of { a = { b = { c = 1 } }, d = { 1 } }
    local a = tree:root():get "a"
    local b = a:get "b"
    tree:begin()
    tree:root():put("a", 1)
    assert.is_false(a:alive())
    assert.is_false(b:alive())
    assert.is_true(tree:root():get("d"):alive())
    tree:rollback()
    assert.is_true(a:alive())
    assert.is_true(b:alive())
    assert.equal(1, b:get "c")
    in_transaction(tree, function(root) root:put("a", nil) end)
    assert.is_false(a:alive())
    assert.is_false(b:alive())
    assert.equal(0, b:count())
    assert.has_error(function() b:put("c", 1) end)
  end)

  it("does not confuse a table with another that replaces it", function()
    local tree = tree_of { a = { n = 1 } }
    local old = tree:root():get "a"
    in_transaction(tree, function(root) root:put("a", { n = 2 }) end)
    assert.is_false(old:alive())
    assert.equal(2, tree:root():get("a"):get "n")
  end)

  it("rejects an assignment that would nest tables deeper than the limit", function()
    local function nest(levels)
      local value = {}
      for _ = 2, levels do
        value = { value }
      end
      return value
    end
    local tree = state.new()
    tree:begin()
    assert.is_true(tree:root():put("x", nest(state.depth_max - 1)))
    local hash = tree:hash()
    assert.is_false(tree:root():put("y", nest(state.depth_max)))
    assert.is_nil(tree:root():get "y")
    assert.equal(hash, tree:hash())
    local deep = tree:root():get "x"
    while deep:get(1) do
      deep = deep:get(1)
    end
    assert.equal(state.depth_max, deep:depth())
    assert.is_false(deep:put(1, {}))
    assert.is_nil(deep:make(1))
    assert.is_true(deep:put(1, "a scalar"))
    tree:commit()
  end)

  it("encodes arrays, maps and both kinds of empty table canonically", function()
    local function bytes(plain) return tree_of(plain):encode() end
    assert.equal("\x90", bytes {})
    assert.equal("\x80", bytes(state.object {}))
    assert.equal("\x93\x01\x02\x03", bytes { 1, 2, 3 })
    assert.equal("\x82\x01\xc3\x03\xc2", bytes { [1] = true, [3] = false })
    assert.equal("\x83\xff\x01\x05\x02\xa1a\x03", bytes { [-1] = 1, [5] = 2, a = 3 })
    assert.equal("\x81\xa1f\xcb\x3f\xf0\0\0\0\0\0\0", bytes { f = 1.0 })
    assert.equal("\x81\xa1n\xcb\x7f\xf8\0\0\0\0\0\0", bytes { n = -(0 / 0) })
    assert.equal("\x81\xa1b\xc4\x01\xff", bytes { b = "\255" })
  end)

  it("remembers whether an emptied table was an array or a map", function()
    local tree = tree_of { map = { a = 1 }, list = { 1 } }
    in_transaction(tree, function(root)
      root:get("map"):put("a", nil)
      root:get("list"):put(1, nil)
    end)
    assert.equal("\x82\xa4list\x90\xa3map\x80", tree:encode())
    local again = state.new()
    again:begin()
    again:decode(tree:encode())
    again:commit()
    assert.equal(tree:hash(), again:hash())
  end)

  it("turns an array into an object only if it has keys other than 1..n at a commit", function()
    local tree = tree_of { 1, 2 }
    in_transaction(tree, function(root)
      root:put(1, nil)
      root:put(1, 1)
    end)
    assert.equal("\x92\1\2", tree:encode())
    in_transaction(tree, function(root) root:put(1, nil) end)
    in_transaction(tree, function(root) root:put(1, 1) end)
    assert.equal("\x82\1\1\2\2", tree:encode())
  end)

  it("restores the kind of an empty table in a rollback", function()
    local tree = tree_of { map = {} }
    local hash, bytes = tree:hash(), tree:encode()
    tree:begin()
    tree:root():get("map"):put("a", 1)
    tree:rollback()
    assert.equal(bytes, tree:encode())
    assert.equal(hash, tree:hash())
  end)

  it("has different hashes for different contents, and one hash for every NaN", function()
    local seen = {}
    local different = {
      {},
      state.object {},
      { 1 },
      { 1.0 },
      { "1" },
      { true },
      { false },
      { a = 1 },
      { b = 1 },
      { a = { 1 } },
      { a = {} },
      state.object { 1 },
      { a = state.object {} },
      { a = { a = 1 } },
      { a = 1, b = 2 },
      { a = 2, b = 1 },
      { [0] = 1 },
      { [-1] = 1 },
      { ["1"] = 1 },
      { { 1 }, { 2 } },
      { { 2 }, { 1 } },
      { "" },
      { a = { b = { c = 1 } } },
      { a = { c = { b = 1 } } },
      { 0.0 },
      { -0.0 },
    }
    for i, plain in ipairs(different) do
      local hash = tree_of(plain):hash()
      assert.is_nil(seen[hash], ("%d and %d hash alike"):format(i, seen[hash] or 0))
      seen[hash] = i
    end
    assert.equal(tree_of({ 0 / 0 }):hash(), tree_of({ -(0 / 0) }):hash())
  end)

  it("counts the bytes that each transaction writes", function()
    local tree = state.new()
    tree:begin()
    tree:root():put("key", "value")
    assert.equal(32 + 3 + 5, tree:written())
    tree:root():put("t", { a = "bc" })
    assert.equal(40 + 32 + 1 + 32 + 1 + 2, tree:written())
    tree:commit()
    tree:begin()
    assert.equal(0, tree:written())
    tree:commit()
  end)

  -- These numbers are frozen, because every node uses them to decide whether the state may grow.
  it("computes the size of its contents by a frozen formula", function()
    local function weight(plain) return (tree_of(plain):bytes()) end
    local function filled(count, prefix, value)
      local plain = {}
      for i = 1, count do
        plain[prefix and prefix .. i or i] = value
      end
      return plain
    end
    local LONG = ("x"):rep(1200)
    for _, row in ipairs {
      { 8, {} },
      { 8 + 3 * 10, { 1, 2.5, false } },
      { 8 + 40 * 10, filled(40, nil, math.maxinteger) },
      { 8 + 10 + 3, { a = "bc" } },
      { 8 + 4 * 10 + 2 * 8, { [-1] = 1, [0] = 1, [127] = 1, [128] = 1 } },
      { 8 + 10 + 8 + 10, { { 1 } } },
      { 1200, { ("x"):rep(1182) } },
      { 224 + 24 + 1183, { ("x"):rep(1183) } },
      { 1200, { { ("x"):rep(1164) } } },
      { 224 + 24 + 8 + 10 + 1165, { { ("x"):rep(1165) } } },
      { 224 + 41 * 24, filled(41, nil, 0) },
      { 224 + 24 + 224 + 41 * 24, { filled(41, nil, 0) } },
      { 224 + 48 + 2 * 56 + 1200, { [0] = 1, [7] = LONG } },
      { 224 + 2 * 48 + 24 + 2 * 56 + 1 + 1200, { 1, [3] = 1, a = LONG } },
      { 224 + 48 + 32 * (56 + 1200) + 87, filled(32, "k", LONG) },
      { 224 + 48 + 33 * (56 + 16 + 1200) + 90, filled(33, "k", LONG) },
    } do
      assert.equal(row[1], weight(row[2]))
    end
  end)

  it("counts the bytes that a transaction adds, even if it removes them again", function()
    local tree = tree_of { list = {} }
    tree:begin()
    for _ = 1, 10 do
      tree:root():put("list", { 1, 2 })
      tree:root():put("list", nil)
    end
    local bytes, grown = tree:bytes()
    assert.equal(8, bytes)
    assert.is_true(grown >= 10 * (8 + 2 * 10))
    tree:rollback()
    tree:begin()
    assert.same({ 8 + 10 + 4 + 8, 0 }, { tree:bytes() })
    tree:commit()
  end)

  it("preserves the identity of a list's tables when the list is permuted", function()
    local tree = tree_of { list = { { n = 1 }, { n = 2 }, { n = 3 }, "x" } }
    local hash = tree:hash()
    local second = tree:root():get("list"):get(2)
    tree:begin()
    tree:root():get("list"):permute { 2, 3, 1 }
    assert.is_true(second:alive())
    assert.equal(2, tree:root():get("list"):get(1):get "n")
    assert.equal(
      tree_of({ list = { { n = 2 }, { n = 3 }, { n = 1 }, "x" } }):hash(),
      tree:hash()
    )
    second:put("n", 20)
    tree:rollback()
    assert.equal(hash, tree:hash())
    assert.equal(2, second:get "n")
    in_transaction(tree, function(root) root:get("list"):permute { 2, 3, 1 } end)
    assert.equal(
      tree_of({ list = { { n = 2 }, { n = 3 }, { n = 1 }, "x" } }):hash(),
      tree:hash()
    )
  end)

  it("rejects bytes that do not encode a plain table", function()
    local tree = state.new()
    tree:begin()
    for bytes, reason in pairs {
      ["\x01"] = "bad_request: not a msgpack array or map",
      ["\x91"] = "bad_request: malformed msgpack",
      ["\x90\x90"] = "bad_request: bytes after the value",
      ["\x81\x90\x01"] = "bad_request: a key is neither a string nor an integer",
      ["\x91\xcf\xff\xff\xff\xff\xff\xff\xff\xff"] = "bad_request: an integer above 2^63 - 1",
      [("\x91"):rep(129) .. "\x01"] = "too_large: tables within tables deeper than 128",
      ["\xdd\xff\xff\xff\xff"] = "bad_request: malformed msgpack",
    } do
      local done, why = tree:decode(bytes)
      assert.is_nil(done)
      assert.equal(reason, why)
    end
    assert.is_true(tree:decode(("\x91"):rep(128) .. "\x01"))
    tree:rollback()
    assert.equal("\x80", tree:encode())
  end)
end)

describe("the state tree, under random changes,", function()
  local function random_key(few)
    local kind = math.random(4)
    if kind == 1 then return math.random(-3, 12) end
    if kind == 2 then return math.random(few) end
    if kind == 3 then return ("user/%05d"):format(math.random(few)) end
    return string.char(math.random(97, 122)):rep(math.random(0, 3))
      .. (math.random(3) == 1 and "\0" or "")
  end

  local scalars = {
    function() return math.random(1000) end,
    function() return math.random() end,
    function() return ("v"):rep(math.random(0, 40)) end,
    function() return math.random(2) == 1 end,
    function() return 0 / 0 end,
    function() return math.random(0) end,
    function() return state.null end,
  }

  local function random_value(level)
    if level < 4 and math.random(6) == 1 then
      local node = model.node(math.random(2) == 1)
      for _ = 1, math.random(0, 5) do
        node.values[random_key(20)] = random_value(level + 1)
      end
      return model.fix_kinds(node)
    end
    return scalars[math.random(#scalars)]()
  end

  -- Changes one of the removed tables, or puts it back into the tree. `taken` lists the tables that
  -- this transaction has removed, each as { table, node }.
  local function take_or_return(tree, target, table, taken, few)
    local at = math.random(#taken)
    local out, key = taken[at], random_key(few)
    if math.random(3) == 1 then
      local value = scalars[math.random(#scalars)]()
      out.table:put(key, value)
      model.put(out.node, key, value)
    elseif table:put(key, out.table) then
      assert.is_true(table:get(key):alive())
      model.put(target.node, key, out.node)
      _G.table.remove(taken, at)
    end
    return tree
  end

  local function random_change(tree, world, few, taken)
    local targets = model.nodes(world)
    local target = targets[math.random(#targets)]
    local table = walk(tree:root(), target.path)
    if #taken > 0 and math.random(4) == 1 then
      return take_or_return(tree, target, table, taken, few)
    end
    local length = model.length(target.node)
    if length > 1 and math.random(8) == 1 then
      local from, moved = {}, {}
      for i = 1, length do
        from[i] = i
      end
      for i = length, 2, -1 do
        local j = math.random(i)
        from[i], from[j] = from[j], from[i]
      end
      for i = 1, length do
        moved[i] = target.node.values[from[i]]
      end
      for i = 1, length do
        target.node.values[i] = moved[i]
      end
      table:permute(from)
      return
    end
    if length > 1 and math.random(8) == 1 then
      local by = math.random(length - 1)
      table:rotate(1, length, by)
      return model.rotate(target.node, 1, length, by)
    end
    local key = random_key(few)
    if model.is_node(target.node.values[key]) then
      taken[#taken + 1] = { table = table:get(key), node = target.node.values[key] }
    end
    if math.random(3) == 1 then
      table:put(key, nil)
      model.put(target.node, key, nil)
      return
    end
    local value = random_value(#target.path + 1)
    if model.is_node(value) then
      assert(table:put(key, model.plain(value, state.object)))
    else
      table:put(key, value)
    end
    model.put(target.node, key, value)
  end

  local function check(tree, world)
    assert_same(tree:root(), world)
    local fresh = tree_of(model.plain(world, state.object))
    assert.equal(fresh:encode(), tree:encode())
    assert.equal(fresh:hash(), tree:hash())
    assert.equal((fresh:bytes()), (tree:bytes()))
    local restore, read = state.restore(), state.new()
    for at = 1, #tree:encode(), 1000 do
      assert(restore:feed(tree:encode():sub(at, at + 999)))
    end
    assert.equal((tree:bytes()), restore:bytes())
    assert(restore:finish(tree:hash(), read))
    assert.equal((tree:bytes()), (read:bytes()))
    local restored = state.new()
    restored:begin()
    assert(restored:decode(tree:encode()))
    restored:commit()
    assert.equal(tree:hash(), restored:hash())
    assert.equal((tree:bytes()), (restored:bytes()))
    assert.equal(tree:encode(), restored:encode())
  end

  it("matches the model through commits and rollbacks", function()
    for seed = 1, depth(9, 40) do
      math.randomseed(seed)
      local few = ({ 5, 30, 300 })[seed % 3 + 1]
      local tree, world = state.new(), model.node(true)
      for _ = 1, 30 do
        local before, bytes, hash, weight =
          model.copy(world), tree:encode(), tree:hash(), tree:bytes()
        tree:begin()
        local taken = {}
        for _ = 1, math.random(1, 20) do
          random_change(tree, world, few, taken)
        end
        if math.random(3) == 1 then
          tree:rollback()
          world = before
          assert.equal(bytes, tree:encode())
          assert.equal(hash, tree:hash())
          assert.equal(weight, (tree:bytes()))
        else
          tree:commit()
          model.fix_kinds(world)
        end
      end
      check(tree, world)
    end
  end)

  it("has clones that match the model, and change independently of it", function()
    for seed = 1, depth(6, 40) do
      math.randomseed(seed)
      local few = ({ 5, 30, 300 })[seed % 3 + 1]
      local tree, world = state.new(), model.node(true)
      for round = 1, 10 do
        local original, bytes = tree, tree:encode()
        if round % 3 == 0 then original:pack() end
        tree = original:clone()
        tree:begin()
        for _ = 1, 20 do
          random_change(tree, world, few, {})
        end
        tree:commit()
        model.fix_kinds(world)
        assert.equal(bytes, original:encode())
      end
      collectgarbage() -- The last clone must not need the memory of the others.
      check(tree, world)
    end
  end)

  it("keeps its keys in order while a large table grows and shrinks #extra", function()
    for seed, shape in ipairs { "user/account/%06d", "%06d", "%d" } do
      math.randomseed(seed)
      local tree, world = state.new(), model.node(true)
      for round = 1, 6 do
        tree:begin()
        local root = tree:root()
        for _ = 1, 3000 do
          local key = shape:format(math.random(4000))
          if shape == "%d" then key = math.tointeger(key) * 1000003 end
          local value = round % 2 == 0 and math.random(4) > 1 and nil or math.random(100)
          if round % 2 == 0 and math.random(4) > 1 then value = nil end
          root:put(key, value)
          model.put(world, key, value)
        end
        tree:commit()
        check(tree, world)
      end
      in_transaction(tree, function(root)
        for _, key in ipairs(model.keys(world)) do
          root:put(key, nil)
        end
        assert.equal(0, root:count())
      end)
      assert.equal("\x80", tree:encode())
    end
  end)

  it("finds every present key, and no removed key, while a large table grows", function()
    math.randomseed(5)
    local tree, there, names = state.new(), {}, {}
    tree:begin()
    local root = tree:root()
    for i = 1, 20000 do
      local name = "key " .. i
      root:put(name, i)
      there[name], names[#names + 1] = i, name
      if i % 3 == 0 then -- This also removes keys that the incremental resize has not moved yet.
        local at = math.random(#names)
        local gone = names[at]
        names[at], names[#names] = names[#names], nil
        root:put(gone, nil)
        there[gone] = nil
        if root:get(gone) ~= nil then error(gone .. " is still there") end
        if math.random(4) == 1 then
          root:put(gone, -i)
          there[gone], names[#names + 1] = -i, gone
        end
      end
      for _ = 1, 2 do
        local name_now = "key " .. math.random(i)
        if root:get(name_now) ~= there[name_now] then
          error(name_now .. " is not as it was put")
        end
      end
    end
    for i = 1, 20000 do
      assert.equal(there["key " .. i], root:get("key " .. i))
    end
    tree:commit()
  end)

  it(
    "knows the rank of every key of a large table, also after rollback and restore #extra",
    function()
      math.randomseed(3)
      local tree, node = state.new(), { values = {} }
      for round, puts in ipairs { 50, 90, 5, 60, 10, 1, 70 } do -- percent
        local kept = round % 3 ~= 0
        tree:begin()
        local root = tree:root()
        for _ = 1, 20000 do
          local n, value = math.random(-2000, 2000), math.random(100) <= puts or nil
          local key = math.random(2) == 1 and n or "k" .. n
          root:put(key, value)
          if kept then node.values[key] = value end
        end
        if kept then
          tree:commit()
        else
          tree:rollback()
        end
        assert_same(root, node)
        local restore = state.restore()
        assert(restore:feed(root:encode()))
        assert(restore:finish(tree:hash(), tree))
        assert_same(tree:root(), node)
      end
    end
  )

  it("has the same hash regardless of the order of the changes", function()
    local keys = {}
    for i = 1, 500 do
      keys[i] = i % 2 == 0 and i or "k" .. i
    end
    local hash
    for seed = 1, 5 do
      math.randomseed(seed)
      for i = #keys, 2, -1 do
        local j = math.random(i)
        keys[i], keys[j] = keys[j], keys[i]
      end
      local tree = state.new()
      in_transaction(tree, function(root)
        for _, key in ipairs(keys) do
          root:put(key, "first")
          root:put(key, { key })
        end
        root:put("gone", 1)
        root:put("gone", nil)
      end)
      hash = hash or tree:hash()
      assert.equal(hash, tree:hash())
    end
  end)
end)
