-- The state as a script sees it: reading, iterating, assigning, copying, null, and results.
local printer = require "moonclave.base.printer"
local support = require "support.units.fsm"
local value, failure = support.value, support.failure

describe("a table of the state", function()
  it(
    "supports type, length and indexing like a Lua table",
    function()
      assert.same(
        { "table", 3, "b", 10, 3, 3, true, 0 },
        value [[
      state.list = { "a", "b", "c" }
      state.map = { x = 1, [10] = 10 }
      return { type(state.list), #state.list, state.list[2], state.map[10.0], count(state.list), #state.list,
        state.map.missing == nil and state.list[true] == nil, #state.map }]]
      )
    end
  )

  it(
    "is iterated in key order by pairs, ipairs and next",
    function()
      assert.same(
        { { 1, 2, 9, "", "a", "b" }, { 1, 2 }, { 1, "one" }, "nil" },
        value [[
      state.t = { b = 1, a = 2, [""] = 3, [9] = 4, [2] = 5, "one" }
      local all, list = {}, {}
      for k in pairs(state.t) do all[#all + 1] = k end
      for i in ipairs(state.t) do list[#list + 1] = i end
      state.empty = {}
      return { all, list, { next(state.t) }, tostring(next(state.empty)) }]]
      )
    end
  )

  it("has a pairs iterator that follows its arguments, as a plain table does", function()
    for _, made in ipairs {
      "local t = { a = 1, b = 2 }",
      "state.t = { a = 1, b = 2 } local t = state.t",
    } do
      assert.same(
        { "a", "a", "b", "abab", "z" },
        value(made .. [[

        local step, subject, start = pairs(t)
        local first, again, after, seen = step(subject, start), step(subject, start), step(subject, "a"), ""
        for _ = 1, 2 do
          for key in step, subject, start do seen = seen .. key end
        end
        return { first, again, after, seen, (step { z = 1 }) }]])
      )
    end
    assert.equal(
      "z",
      value("return (step { z = 1 })", { before = "local step = pairs { a = 0 }" })
    )
  end)

  it(
    "may be changed while it is iterated",
    function()
      assert.same(
        { { "a", "c", "d", "x" }, {} },
        value [[
      state.t = { a = 1, b = 2, c = 3, d = 4 }
      local seen = {}
      for k in pairs(state.t) do
        seen[#seen + 1] = k
        state.t[k] = nil
        if k == "a" then state.t.b = nil state.t.x = 1 end
      end
      return { seen, state.t }]]
      )
    end
  )

  it("can be iterated by prefix, bounds and direction with range", function()
    assert.same(
      { { "ab", "ac" }, { "c", "b" }, { "a", "ab", "ac" }, { "ab", "ac", "b" } },
      value [[
      state.t = { a = 1, ab = 2, ac = 3, b = 4, c = 5, 6 }
      local function keys(options)
        local list = {}
        for k, v in range(state.t, options) do list[#list + 1] = k end
        return list
      end
      return { keys { prefix = "a", from = "ab" }, keys { reverse = true, limit = 2 }, keys { prefix = "a" },
        keys { from = "ab", to = "b" } }]]
    )
    assert.matches(
      "range: from is a string or an integer, not a boolean",
      (failure "range(state, { from = true })")
    )
    assert.matches("range: limit is an integer", (failure "range(state, { limit = 'x' })"))
  end)

  it("works with the table library", function()
    assert.same(
      { { 0, 1, 2, 3, 4 }, "0-1-2-3-4", { 1, 2 }, 4, 1, { 0, 2, 3 } },
      value [[
      state.t = { 1, 2, 3 }
      table.insert(state.t, 4)
      table.insert(state.t, 1, 0)
      local all = { table.unpack(state.t) }
      local text, some = table.concat(state.t, "-"), { table.unpack(state.t, 2, 3) }
      return { all, text, some, table.remove(state.t), table.remove(state.t, 2), state.t }]]
    )
    assert.same(
      { { "a", "b", "c" }, { 3, 2, 1 } },
      value [[
      state.t = { "c", "a", "b" }
      table.sort(state.t)
      state.n = { 1, 3, 2 }
      table.sort(state.n, function(a, b) return a > b end)
      return { state.t, state.n }]]
    )
    assert.same(
      { 1, 2, 3 },
      value "state.t = {} table.move({ 1, 2, 3 }, 1, 3, 1, state.t) return state.t"
    )
  end)

  it(
    "keeps the identity of its elements through sort, insert and remove",
    function()
      assert.same(
        { true, true, { "c", "b" }, "a", "table" },
        value [[
      state.t = { { n = "b" }, { n = "a" } }
      local b, a = state.t[1], state.t[2]
      table.sort(state.t, function(x, y) return x.n < y.n end)
      local sorted = state.t[1] == a and state.t[2] == b
      table.insert(state.t, 1, { n = "c" })
      local shifted = state.t[2] == a and state.t[3] == b
      local gone = table.remove(state.t, 2)
      local names = {}
      for i, item in ipairs(state.t) do names[i] = item.n end
      return { sorted, shifted, names, gone.n, type(gone) }]]
      )
    end
  )

  it(
    "compares equal to itself throughout a command",
    function()
      assert.same(
        { true, true, false },
        value [[
      state.a, state.b = { x = {} }, {}
      return { state.a == state.a, state.a.x == state["a"].x, state.a == state.b }]]
      )
    end
  )
end)

describe("an assignment to the state", function()
  it(
    "changes nothing if the same table is already at that key",
    function()
      assert.same(
        { true, 1 },
        value "state.a = { n = 1 } local a = state.a state.a = a return { state.a == a, a.n }"
      )
    end
  )

  it(
    "preserves every kind of plain value",
    function()
      assert.same(
        { true, "integer", "float", "-0.0", "inf", "nan", "", "\0\255" },
        value [[
      state.v = { true, 1, 1.0, -0.0, math.huge, 0/0, "", "\0\255" }
      local v = state.v
      return { v[1], math.type(v[2]), math.type(v[3]), tostring(v[4]), tostring(v[5]), tostring(v[6]), v[7], v[8] }]]
      )
    end
  )

  it("rejects other values, with the line, the path and the reason", function()
    local object = "a table with a metatable is not plain data: "
      .. "convert the object to text, or take its fields with copy(object)"
    for code, message in pairs {
      ["state.x = log"] = "a function is not plain data",
      ["state.x = { a = { log } }"] = ".a[1]: a function is not plain data",
      ["state.x = { { list = { 1, 2, pairs } } }"] = "[1].list[3]: a function is not plain data",
      ["state.x = setmetatable({}, { __index = {} })"] = object,
      ["state.x = { y = setmetatable({}, { __pairs = next }) }"] = ".y: " .. object,
      ["state.x = { [true] = 1 }"] = "a key is a string or an integer, nothing else",
      ["state.x = { [1.5] = 1 }"] = "a key is a string or an integer, nothing else",
      ["state[1.5] = 1"] = "a key of the state is a string or an integer, not a float",
      ["state[null] = 1"] = "a key of the state is a string or an integer, not a null",
      ["state[0/0] = 1"] = "a key of the state is a string or an integer, not a float",
      ["state[true] = 1"] = "a key of the state is a string or an integer, not a boolean",
      ["state[nil] = 1"] = "a key of the state is a string or an integer, not a nil",
      ["state[{}] = 1"] = "a key of the state is a string or an integer, not a table",
    } do
      assert.equal("fsm.lua:3: " .. message, (failure(code)))
    end
    assert.matches(
      "^fsm.lua:3: .*nested too deep, or within itself: a value has at most 128 levels .* by id$",
      (failure "local t = {} t.t = t state.x = t")
    )
    assert.matches(
      "nested too deep",
      (failure "local t = {} for i = 1, 128 do t = { t } end state.x = t")
    )
    assert.matches(
      "nested too deep",
      (failure "state.x = {} local t = state.x for i = 1, 127 do t[1] = {} t = t[1] end")
    )
  end)

  it("reports the same error in whatever order Lua stores a table's keys", function()
    local messages = {}
    for _ = 1, 20 do
      local message = failure(
        "local t = {} for i = 1, 100 do t['k' .. i] = i % 3 == 0 and log or {} "
          .. "end state.x = t"
      )
      messages[message] = true
    end
    assert.same({ ["fsm.lua:3: .k12: a function is not plain data"] = true }, messages)
  end)

  it(
    "changes nothing if it is rejected",
    function()
      assert.same(
        { x = 1 },
        value "state.x = 1 pcall(function() state.x = { a = 1, b = log } end) return state"
      )
    end
  )
end)

describe("the JSON type of a table", function()
  -- Runs each text as a command, and returns state.t as JSON after each.
  local function json_after(...)
    local machine =
      support.machine(support.app "load('local state = ... ' .. command)(state) return state.t")
    local texts = {}
    for i, code in ipairs { ... } do
      local _, reply = machine:apply({ index = i + 1 }, "run", code)
      texts[i] = printer.json(reply)
    end
    return table.concat(texts, " ")
  end

  it("is an object for a map, whatever keys it has", function()
    assert.equal(
      '{} {"1":true} {"1":true,"5":true} {"1":true} {}',
      json_after(
        "state.t = {}",
        "state.t[1] = true",
        "state.t[5] = true",
        "state.t[5] = nil",
        "state.t[1] = nil"
      )
    )
    assert.equal(
      '{"1":true} {"1":true}',
      json_after("state.t = moonclave.object { true }", "state.t = copy(state.t)")
    )
  end)

  it("is an array for a list, also when it is empty", function()
    assert.equal(
      "[] [1] [] []",
      json_after(
        "state.t = moonclave.array {}",
        "state.t[1] = 1",
        "state.t[1] = nil",
        "state.t = copy(state.t)"
      )
    )
    assert.equal(
      "[1,2] [3,2]",
      json_after("state.t = { 1, 2 }", "state.t[1] = nil state.t[1] = 3")
    )
    assert.equal("[]", json_after "state.t = setmetatable({}, { __jsontype = 'array' })")
  end)

  it("becomes an array at the first append", function()
    for _, append in ipairs { "table.insert(state.t, 7)", "state.t[#state.t + 1] = 7" } do
      assert.equal("{} [7] []", json_after("state.t = {}", append, "state.t[1] = nil"))
      assert.matches(" {}$", json_after("state.t = {}", append .. " error 'undone'", ""))
    end
  end)

  it("stays an object if the app has tagged it, or if it has had a key", function()
    assert.equal(
      '{} {"1":7}',
      json_after("state.t = moonclave.object {}", "state.t[#state.t + 1] = 7")
    )
    assert.equal(
      '{} {"1":7}',
      json_after("state.t = { a = 1 } state.t.a = nil", "table.insert(state.t, 7)")
    )
    assert.equal(
      '{} {"1":7}',
      json_after("state.t = {} state.t.a = 1 state.t.a = nil", "table.insert(state.t, 7)")
    )
  end)

  it("is still undecided in a copy of a plain {}", function()
    assert.equal(
      "[{}] [{}] [[7]]",
      json_after("state.t = { {} }", "state.t = copy(state.t)", "table.insert(state.t[1], 7)")
    )
    assert.equal("{}", printer.json(value "state.t = {} return copy(state.t)"))
  end)

  it("is the type that the client has sent", function()
    local object = require("moonclave.fsmcore").object
    local _, _, machine =
      support.run("state.t = command", { arguments = { {}, object {}, object { 1 } } })
    assert.equal("\x81\xa1t\x93\x90\x80\x81\1\1", machine:encode())
  end)

  it(
    "does not prevent a script from setting a metatable",
    function()
      assert.same(
        { "nil", 7 },
        value(
          [[
      return { tostring(getmetatable(command[1])), setmetatable(command[1], { __index = { n = 7 } }).n }]],
          { arguments = { {} } }
        )
      )
    end
  )
end)

describe("a handle to a table of the state", function()
  it(
    "cannot be kept for a later command",
    function()
      assert.matches(
        "outside the state",
        (failure("kept[1] = state", { before = "local kept = {}" }))
      )
    end
  )

  it(
    "works with a library's deep copy, and accepts tables with a JSON tag",
    function()
      assert.same(
        { a = { 1 } },
        value [[
      local function clone(t)
        if type(t) ~= "table" then return t end
        local made = {}
        for k, v in next, t do made[clone(k)] = clone(v) end
        return setmetatable(made, clone(getmetatable(t)))
      end
      state.list = setmetatable({ a = setmetatable({ 1 }, { __jsontype = "array" }) }, { __jsontype = "object" })
      return clone(state.list)]]
      )
    end
  )

  it("has no visible metatable, cannot be given one, and cannot be called", function()
    assert.equal("nil", value "return tostring(getmetatable(state))")
    assert.matches(
      "a table of the state has no metatable: give one to copy(t)",
      (failure "setmetatable(state, {})"),
      1,
      true
    )
    assert.matches("attempt to call a table value", (failure "state()"))
  end)

  it("is available for each of 3,000 tables in one command", function()
    local machine = support.machine(support.app [[
      for i = 1, 3000 do state["t" .. i] = { n = i } end
      local sum = 0
      for _, t in pairs(state) do sum = sum + t.n end
      return sum]])
    for i = 1, 5 do
      local code, sum = machine:apply({ index = i }, "run")
      assert.equal("ok", code)
      assert.equal(4501500, sum)
    end
  end)
end)

describe("a table that was removed from the state", function()
  it("can still be read, iterated, measured and returned", function()
    assert.same(
      { id = 7, tags = { "a", "b" } },
      value(
        "state.q = { a = { id = 7, tags = { 'a', 'b' } } } local job = state.q.a state.q.a "
          .. "= nil return job"
      )
    )
    assert.same(
      { 7, 2, "b", { "id", "tags" }, 2, "a-b", "a" },
      value [[
      state.q = { a = { id = 7, tags = { "a", "b" } } }
      local job, tags = state.q.a, state.q.a.tags
      state.q = nil
      local keys = {}
      for key in pairs(job) do keys[#keys + 1] = key end
      return { job.id, #tags, job.tags[2], keys, count(job), table.concat(tags, "-"), (table.unpack(tags)) }]]
    )
    assert.same(
      { { n = 1 }, { n = 2 } },
      value [[
      state.a = { n = 1 } local before = state.a state.a = { n = 2 } return { before, state.a }]]
    )
  end)

  it(
    "can be changed without affecting the state",
    function()
      assert.same(
        { job = { id = 7, done = true, log = { "y", "x" } }, state = { n = 1 } },
        value [[
      state.n, state.q = 1, { { id = 7, log = { "x" } } }
      local job = table.remove(state.q, 1)
      job.done = true
      table.insert(job.log, 1, "y")
      state.q = nil
      return { job = job, state = state }]]
      )
    end
  )

  it(
    "can be stored again, and existing references to it stay valid",
    function()
      assert.same(
        { running = { k = { id = 7, at = 5, tags = { 1, 2 } } }, waiting = {} },
        value [[
      state.waiting, state.running = { { id = 7, tags = { 1 } } }, {}
      local job = table.remove(state.waiting, 1)
      local tags = job.tags
      state.running.k = job
      job.at = 5
      tags[2] = 2
      assert(state.running.k == job and state.running.k.tags == tags)
      return state]]
      )
    end
  )

  it("keeps its identity in a swap or a rotation of three, as in Lua", function()
    assert.same(
      { { n = 2, at = 1 }, { n = 1, at = 2 } },
      value [[
      local t = {} state.t = { { n = 1 }, { n = 2 } } t = state.t
      local a, b = t[1], t[2]
      t[1], t[2] = t[2], t[1]
      assert(t[1] == b and t[2] == a)
      a.at, b.at = 2, 1
      return t]]
    )
    assert.same(
      { { "b" }, { "c" }, { "a" } },
      value [[
      state.t = { { "a" }, { "b" }, { "c" } }
      local t = state.t
      local a, b, c = t[1], t[2], t[3]
      t[1], t[2], t[3] = t[2], t[3], t[1]
      assert(t[1] == b and t[2] == c and t[3] == a)
      return t]]
    )
    assert.same(
      { { "b" }, { "a" } },
      value [[
      state.t = { { "a" }, { "b" } }
      local t = state.t
      local kept = t[1] t[1] = t[2] t[2] = kept
      return t]]
    )
  end)

  it(
    "is moved if it was assigned elsewhere first",
    function()
      assert.same(
        { to = { k = { n = 1, at = 3 } }, from = {} },
        value [[
      state.from, state.to = { k = { n = 1 } }, {}
      local job = state.from.k
      state.to.k = job
      state.from.k = nil
      job.at = 3
      return state]]
      )
    end
  )

  it(
    "is moved if it was first stored within a new table",
    function()
      assert.same(
        { from = {}, to = { k = { job = { n = 1, at = 3 } } } },
        value [[
      state.from, state.to = { k = { n = 1 } }, {}
      local job = state.from.k
      state.to.k = { job = job }
      state.from.k = nil
      job.at = 3
      return state]]
      )
    end
  )

  it("can hold a copy of itself, but cannot be nested too deep", function()
    assert.same(
      { a = { me = { n = 1 }, n = 1 } },
      value [[
      state.a = { n = 1 } local a = state.a state.a = nil
      a.me = copy(a)
      state.a = a
      return state]]
    )
    assert.matches("nested too deep", (failure [[
      state.x = {} local t = state.x state.x = nil
      for i = 1, 130 do t[1] = {} t = t[1] end]]))
    assert.matches("nested too deep", (failure [[
      state.x = {} local t = state.x for i = 1, 64 do t[1] = {} t = t[1] end
      local x = state.x state.x = nil
      state.y = {} t = state.y for i = 1, 64 do t[1] = {} t = t[1] end
      t[1] = x]]))
  end)

  it("is back where it was when the command fails", function()
    local machine = support.machine [[
      return { init = function() return { t = { { n = 1 }, { n = 2 }, { n = 3 } } } end, commands = {
        run = function(state)
          local t = state.t
          t[1], t[2] = t[2], t[1]
          local last = table.remove(t)
          last.n = 9
          last.more = { 1 }
          state.other = last
          state.other.more = nil
          state.t = nil
          t[1].n = 5
          error "no"
        end } }]]
    local hash, bytes = machine:hash(), machine:encode()
    assert.equal("command_failed", (machine:apply({ index = 2 }, "run")))
    assert.equal(bytes, machine:encode())
    assert.equal(hash, machine:hash())
  end)
end)

describe("the function copy", function()
  -- Each machine has its own seed for the hashes of strings, and so walks the original in another
  -- order.
  it("returns a table with the same length on every node, even with holes", function()
    local body = [[
      local lengths = {}
      for mask = 1, 255 do
        local t = { a = 1, b = 2, c = 3 }
        for i = 8, 1, -1 do t[i] = mask >> (i - 1) & 1 == 1 or nil end
        lengths[mask] = #copy(t)
      end
      return table.concat(lengths)]]
    local machines, first = {}, nil
    for i = 1, 8 do
      local code, lengths, machine = support.run(body)
      machines[i], first = machine, first or lengths
      assert.same({ "ok", first }, { code, lengths }, #machines)
    end
  end)

  it("returns a deep copy that is a plain Lua table", function()
    assert.same(
      { { a = { 2 } }, { a = { 1 } }, 5, "x" },
      value [[
      state.t = { a = { 1 } }
      local made = copy(state.t)
      made.a[1] = 2
      setmetatable(made, {})
      return { copy(made), state.t, copy(5), copy("x") }]]
    )
    assert.matches(
      "copy: the table is nested too deep, or within itself",
      (failure "local t = {} t.t = t copy(t)")
    )
  end)
end)

describe("null", function()
  local null = require("moonclave.fsmcore").null

  it("is preserved in arguments, in the state and in results", function()
    local _, reply, machine = support.run(
      "state.got = command.list return { command.list, #state.got, state.got }",
      { arguments = { list = { 1, null, 3, { a = null } } } }
    )
    local list = { 1, null, 3, { a = null } }
    assert.same({ list, 4, list }, reply)
    assert.equal("\x81\xa3got\x94\1\xc0\3\x81\xa1a\xc0", machine:encode())
    assert.same({ got = list }, machine:state())
  end)

  it('equals itself, is truthy, and has the type "null"', function()
    assert.same(
      { true, true, "null", "null", false, true, 1 },
      value [[
      state.x = null
      return { state.x == null, null and true, type(null), tostring(null), null == nil, null == moonclave.null,
        count(state) }]]
    )
    assert.matches("fsm.lua:3: null is a value without fields", (failure "return null.x"))
    assert.matches("fsm.lua:3: null is a value without fields", (failure "return null + 1"))
  end)

  it("counts as an omitted argument, and deletes nothing by itself", function()
    local arguments = { x = null, t = { x = null } }
    assert.same(
      { "nil", "null", 1 },
      value(
        "state.a = 1 return { tostring(command.x), tostring(command.t.x), state.a }",
        { arguments = arguments }
      )
    )
  end)

  it("hashes differently from false, 0, the empty string and {}", function()
    local hashes = {}
    for _, one in ipairs { "null", "false", "0", "''", "{}" } do
      local _, _, machine = support.run("state.x = " .. one)
      hashes[machine:hash()] = true
    end
    local count = 0
    for _ in pairs(hashes) do
      count = count + 1
    end
    assert.equal(5, count)
  end)
end)

describe("keys that JSON cannot tell apart", function()
  local twin =
    "the key 1 is there as an integer and as a string: in JSON both would have the same name"

  it("are rejected at the line that writes them", function()
    for code, where in pairs {
      ["state['1'] = 1 state[1] = 2"] = "",
      ["state[1] = 1 state['1'] = 2"] = "",
      ["state[1.0] = 1 state['1'] = 2"] = "",
      ["state.t = { [1] = 1, ['1'] = 2 }"] = "",
      ["state.t = { x = { 1, ['1'] = 2 } }"] = ".x: ",
      ["return { 1, ['1'] = 2 }"] = "",
    } do
      assert.matches(where .. twin, (failure(code)), 1, true)
    end
    assert.same(
      { ["01"] = 1, ["1.0"] = 1, ["+1"] = 1, [""] = 1, ["-"] = 1, [1] = 1, [-3] = 1, a = 1 },
      value(
        "return { ['01'] = 1, ['1.0'] = 1, ['+1'] = 1, [''] = 1, ['-'] = 1, [1] = 1, "
          .. "[-3] = 1, a = 1 }"
      )
    )
    assert.matches("the key -3 is there", (failure "state[-3] = 1 state['-3'] = 1"), 1, true)
    assert.matches(
      "the key 9223372036854775807 is",
      (failure "state[math.maxinteger] = 1 state['9223372036854775807'] = 1")
    )
    assert.same(
      { [5] = 1, ["9223372036854775808"] = 1 },
      value "state[5] = 1 state['9223372036854775808'] = 1 return state"
    )
  end)
end)

describe("queries", function()
  it("cannot change the state in any way", function()
    for _, body in ipairs {
      "state.x = 1",
      "state.t.x = nil",
      "table.insert(state.l, 1)",
      "table.remove(state.l)",
      "table.sort(state.l)",
      "table.move({ 1 }, 1, 1, 1, state.l)",
      "state.t = {}",
      "table.insert(state.l, 1, 1)",
      "table.remove(state.l, 1)",
    } do
      local machine = support.machine(([[
        return { commands = {}, init = function() return { t = { x = 1 }, l = { 2, 1 } } end,
          queries = { run = function(state) %s end } }]]):format(body))
      local hash = machine:hash()
      local code, reply = machine:query "run"
      assert.equal("command_failed", code)
      assert.equal("fsm.lua:2: a query cannot change the state", reply.message)
      assert.equal(hash, machine:hash())
      assert.same({ t = { x = 1 }, l = { 2, 1 } }, machine:state())
    end
  end)
end)

describe("the result of a command", function()
  it("has an integer status in a rejection, even if it was computed as a float", function()
    for _, body in ipairs {
      "error { code = 'busy', status = 858 / 2 }",
      "return nil, { status = 429.0 }",
    } do
      local code, reply = support.run(body)
      assert.same({ "rejected", "429" }, { code, tostring(reply.status) })
    end
  end)

  it("is a failure with advice for `false, err`, and for `nil, err` without a code", function()
    for _, results in ipairs { "false, { code = 'no' }", "nil, 'no'", "nil, {}", "nil, 5" } do
      local code, reply, machine = support.run("state.x = 1 return " .. results)
      assert.same({ "command_failed", {} }, { code, machine:state() })
      assert.matches(
        "returned %l+ and a %l+, which is not a rejection: to reject, write error { code",
        reply.message
      )
    end
    assert.is_false(value "return false")
  end)

  it("must be plain data, and may contain tables of the state", function()
    assert.same(
      { { n = 1 }, deep = { { n = 1 } } },
      value "state.a = { n = 1 } return { state.a, deep = { state.a } }"
    )
    assert.matches("%.f: a function is not plain data", (failure "return { f = log }"))
    assert.matches(
      "a table with a metatable",
      (failure "return setmetatable({}, { __index = {} })")
    )
  end)
end)
