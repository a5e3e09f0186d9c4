-- range, count, at, rank, key and unkey. spec/unit/replicated/state has positions in large tables,
-- after rollbacks and restores.
local ranges = require("moonclave.fsmcore").ranges
local support = require "support.units.fsm"
local value, failure = support.value, support.failure
local key, unkey, random = ranges.key, ranges.unkey, math.random

describe("range, count, at and rank", function()
  it("agree with a filter over all keys, for the state and for plain tables", function()
    local machine = support.machine(support.app [[
      local all = { math.mininteger, -1, 0, 1, 2, 3, 4, 9, math.maxinteger, "", "a", "a\0", "ab", "a\255", "a\255b",
        "b", "\255", "\255\255" }
      local function maybe(low, high) return math.random(3) == 1 and math.random(low, high) or nil end
      local from, to, after, prefix = maybe(1, #all), maybe(1, #all), maybe(1, #all), all[maybe(11, #all)]
      local options = { from = all[from], to = all[to], after = all[after], prefix = prefix, limit = maybe(-1, 4),
        reverse = math.random(2) == 1 }
      local plain, keys, expected, lowest = {}, {}, {}, maybe(10, 10) or 1
      for i, k in ipairs(all) do
        if i >= lowest and math.random(4) > 1 then
          keys[#keys + 1], plain[k] = k, #keys + 1
          if i >= (from or i) and i <= (to or i) and (not after or i ~= after and (i < after) == options.reverse)
            and (not prefix or i >= 10 and k:sub(1, #prefix) == prefix) then
            table.insert(expected, options.reverse and 1 or #expected + 1, k)
          end
        end
      end
      state.t = plain
      for _, t in ipairs { state.t, plain } do
        local n = 0
        for k, v in range(t, options) do
          n = n + 1
          assert(k == expected[n] and v == plain[k] and rank(t, k) == v)
        end
        assert(n == math.max(0, math.min(#expected, options.limit or 99)) and count(t, options) == n)
        for i = 0, #keys + 1 do
          local k, v = at(t, i)
          assert(k == keys[i] and v == plain[k] and at(t, i - #keys - 1) == k)
        end
        for _, k in ipairs(all) do assert(rank(t, k) == plain[k]) end
        assert(count(t) == #keys and not (rank(t, 0.5) or rank(t, nil) or at(t, math.mininteger)))
      end
      return true]])
    for index = 2, 2000 do
      local code, reply = machine:apply({ index = index, term = 1 }, "run")
      assert.same({ "ok", true }, { code, reply })
    end
  end)

  it(
    "return the state's own tables, and skip keys that are deleted meanwhile",
    function()
      assert.same(
        { 2, "ac" },
        value [[
      state.t = { a = { n = 1 } }
      select(2, at(state.t, 1)).n = 2
      local t, seen = { a = 1, b = 2, c = 3 }, ""
      for k in range(t) do seen, t.b = seen .. k, nil end
      return { state.t.a.n, seen }]]
      )
    end
  )

  it("cost steps for each key of a plain table, but not of the state", function()
    for _, call in ipairs { "at(%s, 7)", "rank(%s, 7)", "count(%s, { to = 7 })", "range(%s)" } do
      local body = "local t = {} for i = 1, 500 do t[-i] = i end state.t = copy(t) "
        .. "for _ = 1, 100 do "
        .. call
        .. " end"
      local options = { settings = { command_steps_max = 100000 } }
      value(body:format "state.t", options)
      assert.matches("command_steps_max", (failure(body:format "t", options)))
    end
  end)

  it("raise errors that name the invalid argument, as do key and unkey", function()
    for body, text in pairs {
      ["range(state, { limt = 1, zzz = 2 })"] = "range: there is no option 'limt': "
        .. "there are from, to, after, prefix, limit, fields and reverse",
      ["count({}, { 'a' })"] = "count: there is no option 'without a name'",
      ["count(state, { after = true })"] = "count: after is a string or an integer, not a boolean",
      ["range(state, { fields = 'a' })"] = "range: fields is a list of 1 to 15 keys",
      ["range({}, { fields = { a = true } })"] = "range: fields is a list of 1 to 15 keys",
      ["range(state, { fields = { 'a', true } })"] = "range: fields is a list of 1 to 15 keys",
      ["range(state, { fields = { ('a'):rep(16):byte(1, -1) } })"] = "range: fields is a list of",
      ["range({ a = 'x' }, { fields = { 'len' } })()"] = "range: the value of the key 'a' is not a",
      ["state.t = { null } range(state.t, { fields = { 1 } })()"] = "range: the value of the key '1'",
      ["range(state.none)"] = "bad argument #1 to 'range' (table expected, got nil)",
      ["at({ [0.5] = 1 }, 1)"] = "at: the table has a key that is not a string or an integer",
      ["at(state, 1, { reverse = true })"] = "at: there are no options",
      ["rank(state, 1, { reverse = true })"] = "rank: there are no options",
      ["key(1, nil)"] = "key: part 2 must be a number or a string, got nil",
      ["key(state)"] = "key: part 1 must be a number or a string, got table",
      ["key(0 / 0)"] = "key: part 1 is NaN",
      ["unkey 'a01!'"] = "unkey: this string was not made by key(...)",
    } do
      assert.matches("fsm.lua:3: " .. text, failure(body), 1, true)
    end
    assert.matches(
      "outside the state",
      (failure("step()", { before = "local step = range { 1 }" }))
    )
  end)

  it(
    "can be replaced by the app's own globals",
    function()
      assert.equal(
        3,
        value("return key + range()", { before = "key = 1 function range() return 2 end" })
      )
    end
  )
end)

describe("range with fields", function()
  it("agrees with indexing each value, while the loop changes and links the records", function()
    local machine = support.machine(support.app [[
      local NAMES, random = { "a", "b", "c", 1, 2 }, math.random
      local function record()
        return ({ { a = random(1000), b = "x" }, { 1.5, false }, { a = null, c = { 1 } }, {} })[random(4)]
      end
      state.t = state.t or {}
      local t, fields = state.t, {}
      for i = #t + 1, 300 do t[i] = record() end
      for i = 1, random(15) do fields[i] = NAMES[random(#NAMES)] end
      if random(4) == 1 then state.fields = fields end
      if random(4) == 1 then t = random(2) == 1 and copy(t) or { table.unpack(t, 1, 100) } end
      local options = { after = random(0, 300), limit = random(200), reverse = random(2) == 1 }
      local whole = range(t, options)
      options.fields = fields
      local step, names = range(t, options), copy(fields)
      fields[1] = "changed later"
      repeat
        local row, k, v = table.pack(step()), whole()
        assert(row[1] == k and row.n == (k and #names + 1 or 1))
        for i = 2, row.n do assert(row[i] == v[names[i - 1] ]) end
        local other, change = random(#t), random(20)
        if change == 1 then t[other] = record() end
        if change == 2 then t[other].a = random(9) end
        if change == 3 then t[other] = t[random(#t)] end
      until not k
      return true]])
    for index = 2, 400 do
      local code, reply = machine:apply({ index = index, term = 1 }, "run")
      assert.same({ "ok", true }, { code, reply })
    end
  end)

  it("costs a step for each field", function()
    local body = "local t = {} for i = 1, 100 do t[i] = { i } end state.t = copy(t) "
      .. "local options = { fields = { ('a'):rep(%d):byte(1, -1) } } "
      .. "for _ = 1, 100 do for _ in range(%s, options) do end end"
    for name, steps in pairs { ["state.t"] = 100000, t = 220000 } do
      local options = { settings = { command_steps_max = steps } }
      value(body:format(1, name), options)
      assert.matches("command_steps_max", (failure(body:format(15, name), options)))
    end
  end)
end)

describe("the function key", function()
  local EDGES = {
    0,
    1,
    10,
    0.1,
    5e-324,
    1 << 53,
    math.maxinteger,
    math.mininteger,
    1e24,
    1e25,
    1e308,
    math.huge,
  }
  local PIECES = { "\0", " ", "!", "%", "&", "20", "_", "~", "é", "\255" }
  local function piece() return PIECES[random(#PIECES)] end

  local function part()
    local kind, edge = random(6), EDGES[random(#EDGES)] * (random(2) * 2 - 3)
    if kind == 1 then return (("."):rep(random(0, 3)):gsub(".", piece)) end
    if kind == 2 then return edge + random(-2, 2) end
    if kind == 3 then return random(-1200, 1200) / 100 end
    if kind == 4 then return random(0) // (1 << random(0, 62)) end
    local bits = kind == 5 and random(0)
      or string.unpack("j", string.pack("d", edge)) + random(-2, 2)
    local number = string.unpack("d", string.pack("j", bits))
    return number == number and number or 0
  end

  local function less(a, b)
    local i = a[1] == b[1] and 2 or 1
    if type(a[i]) ~= type(b[i]) then return type(a[i]) == "number" end
    return a[i] < b[i]
  end

  it(
    "returns bytes that must never change, because apps have stored them",
    function()
      assert.equal(
        "b42!a0.25!Y57_a0!a2!a0.30000000000000004!z999!A000_~a%20b!~é%00!~!z0261"
          .. ("0"):rep(25)
          .. "!",
        value(
          [[return key(42, 0.25, -42, -0.0, 2.0, 0.1 + 0.2, 1 / 0, -1 / 0, "a b", ]]
            .. [["é\0", "", 1e25)]]
        )
      )
    end
  )

  it("returns strings that sort as their parts do, and unkey returns the parts", function()
    math.randomseed(1)
    local rows = {}
    for i = 1, 10000 do
      rows[i] = { part(), part() }
    end
    table.sort(rows, less)
    for i, row in ipairs(rows) do
      row.key = key(row[1], row[2])
      local a, b, more = unkey(row.key)
      assert(
        a == row[1] and b == row[2] and more == nil and row.key == key(a) .. key(b),
        row.key
      )
      assert(utf8.len(row.key) or not utf8.len(a .. b), row.key)
      local last = rows[i - 1] or row
      assert(last.key <= row.key and less(last, row) == (last.key < row.key), row.key)
    end
  end)

  it("is the only source of strings that unkey accepts", function()
    for _, text in ipairs {
      "bob",
      "!",
      "a1",
      "b1!",
      "a1.0!",
      "z!",
      "~a",
      "~%!",
      "~%41!",
      "~ !",
      "a1!\0",
      "Z9_",
      ("9"):rep(999),
    } do
      assert.error_matches(function() unkey(text) end, "was not made by key")
    end
  end)
end)
