-- The limits of a call: steps, the size of a string, and the stack. Also what happens when the
-- system runs out of memory.
local support = require "unit.replicated.vm.sandbox.twice_support"
local fsm = require "native.machine"

local small = {
  command_steps_max = 1000000,
  value_bytes_max = 1024 * 1024,
}
local steps = "more than 1000000 steps %(command_steps_max%): is there an endless loop, "
  .. "or too much data for one call%? Do the work in "

local many_steps = {
  command_steps_max = 100000000,
  value_bytes_max = 1024 * 1024,
}

-- Asserts that the body fails with the same reply on two machines, and that each machine then
-- serves another command. Returns the message.
local function spent(body, settings)
  local options = { settings = settings or small }
  local fine = "return { commands = { fine = function() return 'fine' end,"
  local source = support.app(body):gsub("return { commands = {", fine)
  local replies = {}
  for i = 1, 2 do
    local machine = support.machine(source, options)
    local code, reply, bytes = machine:apply({ index = 1 }, "run")
    assert.equal("command_failed", code)
    assert.same(
      { "ok", "fine" },
      { table.unpack({ machine:apply({ index = 2 }, "fine") }, 1, 2) }
    )
    assert.same({}, machine:state())
    replies[i] = bytes
    if i == 2 then
      assert.equal(replies[1], replies[2])
      if settings ~= many_steps then -- Those take long.
        assert.equal("command_failed", (support.exec(machine, { code = body })))
        assert.same({}, machine:state())
      end
      return reply.message
    end
  end
end

describe("the step limit", function()
  it("ends an endless loop", function()
    assert.matches("^fsm.lua:3: " .. steps, spent "state.x = 1 while true do end")
    assert.matches("^fsm.lua:3: " .. steps, spent "local function f() return f() end f()")
  end)

  it("raises an error that a script cannot catch", function()
    assert.matches(steps, spent "while true do pcall(function() while true do end end) end")
    assert.matches(
      steps,
      spent [[
      while true do xpcall(function() while true do end end, function(m) while true do end end) end]]
    )
    assert.matches(
      steps,
      spent [[
      local t = setmetatable({}, { __close = function() while true do end end })
      while true do local x <close> = t end]]
    )
    assert.matches(
      steps,
      spent "pcall(table.sort, { 3, 2, 1 }, function() while true do end end) state.y = 1"
    )
    assert.matches(
      steps,
      spent "pcall(string.gsub, 'x', 'x', function() while true do end end) state.y = 1"
    )
    assert.matches(steps, spent "pcall(load, function() while true do end end) state.y = 1")
    assert.matches(
      steps,
      spent [[
      local t = setmetatable({}, { __index = function() while true do end end })
      pcall(function() return t.x end) state.y = 1]]
    )
  end)

  it("counts the work of C functions", function()
    for _, body in ipairs {
      "local s = ('a'):rep(30) .. 'b' ; return s:find('(a)%1' .. ('a*'):rep(20) .. 'c')",
      "local s = ('a'):rep(30) .. 'b' ; return s:find(('a?'):rep(30) .. 'c')",
      "local s = ('a'):rep(1000) ; for i = 1, 1e9 do local _ = s:find('b', 1, true) end",
      "local s = ('a'):rep(100000) ; for i = 1, 1e9 do local _ = s .. i end",
      "local s = ('a'):rep(100000) ; for i = 1, 1e9 do local _ = s:upper() end",
      "local s = ('a'):rep(100000) ; for i = 1, 1e9 do local _ = ('%s'):format(s) end",
      "for i = 1, 1e9 do local _ = ('a'):rep(100000) end",
      "for i = 1, 1e9 do local _ = (''):rep(1e15) end",
      "local s = ('a'):rep(100000) ; for i = 1, 1e9 do local _ = s:gsub('b', 'c') end",
      "local s = ('a'):rep(100000) ; for i = 1, 1e9 do for _ in s:gmatch('b') do end end",
      "local t = {} for i = 1, 1000 do t[i] = i end ; while true do table.concat(t) end",
      "local t = {} for i = 1, 1000 do t[i] = i end ; while true do for _ in pairs(t) "
        .. "do break end end",
      "local t = {} for i = 1, 1000 do t[i] = i end ; while true do table.insert(t, 1, "
        .. "0) table.remove(t, 1) end",
      "table.move({}, 1, math.maxinteger - 1, 2)",
      "local t = {} for i = 1, 1000 do t[i] = i end ; while true do table.sort(t) end",
      "local t = {} for i = 1, 1000 do t[i] = i end ; while true do state.t = t end",
      [[state.t = {} for i = 1, 1000 do state.t[i] = i end
        while true do table.insert(state.t, 1, 0) table.remove(state.t, 1) end]],
      "state.t = {} for i = 1, 1000 do state.t[i] = i end ; while true do state.t[1] = "
        .. "nil state.t[1] = 1 end",
      "state.t = {} for i = 1, 1000 do state.t[i] = i end ; while true do local _ = state.t[1] end",
      "local t = {} for i = 1, 26 do t = { t, t } end return t",
      "local t = {} for i = 1, 23 do t = { t, t } end state.t = t",
      "local s = ('a'):rep(1000) for i = 1, 1e9 do utf8.len(s) end",
      "local s = ('a '):rep(1000) for i = 1, 1e9 do load(s) end",
    } do
      local before = os.clock()
      local message = spent(body)
      if not message:match "steps" and not message:match "too" then
        error(body .. ": " .. message)
      end
      assert.is_true(os.clock() - before < 5, body)
    end
  end)

  it("counts the work of operations that fail", function()
    for _, case in ipairs {
      { "t.me = t", "copy(t)" },
      { "t.me = t", "state.t = t" },
      { "t[0] = log", "state.t = t" },
      { "t[0] = log", "ctx.after(1, 'run', t)" },
      { "state.t = t t.me = t", "copy(t)" },
      { "state.t = t", "state.u = { t, log }" },
      { "t = {} for _ = 1, 12 do t = { t, t } end", "state.t = { t, log }" },
      { "t[log] = 1", "assert(moonclave._limited(1 << 40, pairs, tostring, t))" },
      { "t[log] = 1", "assert(moonclave._limited(1 << 40, next, tostring, t))" },
    } do
      local body = "local t = {} for i = 1, 2000 do t[i] = i end %s "
        .. "for _ = 1, %d do assert(not pcall(function() %s end)) end state.t = nil"
      assert.matches(steps, spent(body:format(case[1], 300, case[2])), case[2])
      assert.equal(
        "ok",
        (support.run(body:format(case[1], 1, case[2]), { settings = small })),
        case[2]
      )
    end
  end)

  it("starts again for every command", function()
    local machine =
      support.machine(support.app "for i = 1, 200000 do end", { settings = small })
    for i = 1, 20 do
      assert.equal("ok", (machine:apply({ index = i }, "run")))
    end
  end)

  it("of a query is separate from that of a command", function()
    local machine = support.machine(
      support.app "for _ = 1, command do end",
      { settings = { command_steps_max = 10000, query_steps_max = 100000 } }
    )
    assert.equal("ok", (machine:query("run", 90000)))
    local code, reply = machine:query("run", 110000)
    assert.equal("command_failed", code)
    assert.matches("100000 steps %(query_steps_max%).*set query_steps_max=", reply.message)
    assert.matches("command_steps_max", select(2, machine:apply({}, "run", 90000)).message)
  end)

  it("follows changes of the replicated setting", function()
    local machine =
      support.machine(support.app "for i = 1, 200000 do end", { settings = small })
    machine:configure { command_steps_max = 100000 }
    assert.equal("command_failed", (machine:apply({ index = 1 }, "run")))
    machine:configure { command_steps_max = 1000000 }
    assert.equal("ok", (machine:apply({ index = 1 }, "run")))
  end)
end)

describe("a command", function()
  it("fails if it builds a string larger than value_bytes_max", function()
    local message = "a string of more than 1048576 bytes (value_bytes_max). "
      .. "Handle the data in smaller pieces, "
      .. "or raise the limit with `moonclave config set value_bytes_max=...`"
    assert.equal(message, spent("local s = 'x' while true do s = s .. s end", many_steps))
    assert.equal(
      message,
      spent(
        [[
      pcall(function() local s = 'x' while true do s = s .. s end end) state.x = 1]],
        many_steps
      )
    )
    for _, use in ipairs {
      "('x'):rep(9000):gsub('x', { x = s })",
      "s:gsub('.+', ('%0'):rep(9000))",
      "s:gsub('(.+)', ('%1'):rep(9000))",
      "('%s'):rep(9000):format(table.unpack(all))",
      "table.concat(all)",
      "('z'):rep(9000):pack(table.unpack(all))",
      "('c2000000000'):pack ''",
      "load(function() return s end)",
    } do -- each would take gigabytes before it made its string
      local body = "local s, all = ('x'):rep(900000), {} for i = 1, 9000 do all[i] = s end return "
        .. use
      assert.equal(message, spent(body, many_steps), use)
    end
    assert.equal(
      message,
      spent("return table.concat({ ('x'):rep(600000), ('y'):rep(600000) })", many_steps)
    )
    assert.matches("resulting string too large", spent("return ('x'):rep(1 << 40)", many_steps))
  end)

  it(
    "cannot write more to the state than its steps allow",
    function()
      assert.matches(
        steps,
        spent "local s = ('x'):rep(100000) for i = 1, 1e9 do state[i] = s end"
      )
    end
  )

  it("is charged for its arguments before they are unpacked", function()
    local tables = {}
    for i = 1, 20000 do
      tables[i] = {}
    end
    local options = { settings = { command_steps_max = 20000 }, arguments = tables }
    assert.matches("command_steps_max", (support.failure("return 1", options)))
  end)

  it(
    'that raises "not enough memory" itself fails like any other',
    function() assert.equal("not enough memory", spent "error('not enough memory', 0)") end
  )

  it("fails if its result is larger than value_bytes_max", function()
    local message = spent(
      "local s, t = ('x'):rep(100000), {} for i = 1, 20 do t[i] = s end return t",
      many_steps
    )
    assert.matches("the value is too large", message)
  end)
end)

-- Running out of system memory happens on one node only, so it must never decide an outcome. These
-- tests make each allocation fail, one run at a time, together with all later allocations. A
-- machine without failures stands for the other nodes.
describe("running out of system memory", function()
  local app = support.app(
    [[
    state.list = state.list or {}
    local t = {}
    for i = 1, 40 do t[i] = { name = ("entry %d of a list"):format(i) } end
    local fine, problem = pcall(function() t.more = table.concat({ t[1].name, t[2].name }, ", ") end)
    state.list[#state.list + 1] = fine and t.more or "failed: " .. tostring(problem)
    return { count = #state.list, last = state.list[#state.list] }]],
    "local big = ('x'):rep(2000)"
  )

  it("in a command is an internal error, as is every later call", function()
    local healthy = support.machine(app)
    local _, expected = healthy:apply({ index = 2 }, "run")
    local failures, nth = 0, 0
    repeat
      nth = nth + 1
      local machine = support.machine(app)
      local before = machine:hash()
      machine:fail_allocation(nth)
      local code, reply = machine:apply({ index = 2 }, "run")
      if code == "ok" then
        assert.same(expected, reply)
      else
        assert.equal("internal", code, "allocation " .. nth)
        assert.matches("no memory", reply.message)
        assert.equal(before, machine:hash()) -- rolled back
        assert.equal("internal", (machine:apply({ index = 3 }, "run")))
        assert.equal("internal", (machine:query "run"))
        failures = failures + 1
      end
    until code == "ok"
    assert.is_true(failures > 40, failures)
  end)

  it("in a query fails only that query", function()
    local source = [[
      local fsm = { commands = {}, queries = {} }
      function fsm.commands.add(state) state[#state + 1] = { n = #state } return #state end
      function fsm.queries.report(state)
        local t = {}
        for i = 1, 20 do t[i] = { name = ("entry %d of a list"):format(i), item = state[1] } end
        local fine = pcall(function() t[21] = { t[1].name:rep(100) } end)
        return { fine, t }
      end
      return fsm]]
    local function new_machine()
      local machine = support.machine(source)
      machine:apply({ index = 2 }, "add")
      return machine
    end
    local healthy = new_machine()
    local expected = { healthy:query "report" }
    healthy:apply({ index = 3 }, "add")
    local nth = 0
    repeat
      nth = nth + 1
      local machine = new_machine()
      machine:fail_allocation(nth)
      local code, reply = machine:query "report"
      if code == "ok" then
        assert.same(expected[2], reply)
      else
        assert.equal("command_failed", code, "allocation " .. nth)
        assert.matches("^more memory than this node has free%. Hold fewer", reply.message)
      end
      machine:fail_allocation(0)
      assert.same(expected, { machine:query "report" })
      assert.equal("ok", (machine:apply({ index = 3 }, "add")))
      assert.equal(healthy:hash(), machine:hash())
    until code == "ok"
    assert.is_true(nth > 40, nth)
  end)

  it("while loading an app is an internal error, not a script error", function()
    local nth, bundle = 0, fsm.bundle { ["fsm.lua"] = app }
    repeat
      nth = nth + 1
      local machine = fsm.new()
      machine:fail_allocation(nth)
      local code, text = machine:load(bundle)
      assert.is_true(code == "ok" or code == "internal", code)
      if code == "internal" then assert.matches("no memory", text) end
    until code == "ok"
    assert.is_true(nth > 40, nth)
  end)
end)

describe("recursion", function()
  it("that is too deep fails with the same reply on every node", function()
    local default = {
      command_steps_max = 50000000,
      value_bytes_max = 16 * 1024 * 1024,
    }
    assert.matches(
      "^fsm.lua:3: stack overflow",
      spent("local function f() return 1 + f() end return f()", default)
    )
    assert.matches(
      "C stack overflow",
      spent(
        [[
      local function f() return string.gsub('x', 'x', f) end return f()]],
        default
      )
    )
    assert.matches(
      "stack overflow",
      spent("local function f() return 1 + f() end pcall(f) state.x = 1", default)
    )
    assert.matches("stack overflow", spent "local function f() return 1 + f() end return f()")
    assert.matches(
      "stack overflow",
      spent("local function f(...) return 1 + f(1, ...) end return f()", default)
    )
  end)
end)
