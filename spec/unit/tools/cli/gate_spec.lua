-- Which apps the findings about shared tables, holes and failing functions stop, and which not.
local bounded = require "moonclave.cli.check.bounded"
local fields = require "moonclave.kit.sim.fields"
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local replay = require "moonclave.cli.check.calls.replay"

package.loaded["moonclave.library"] = {
  read = function(path)
    local file <close> = assert(io.open("lua/" .. path))
    return file:read "a"
  end,
}

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local commands, queries, helpers = fsm.commands, fsm.queries, {}
fsm.sql.tables.rates = { key = { "id" }, columns = { id = "integer", value = "integer?" } }
function fsm.init()
  return { a = {}, b = {}, list = { { id = 1 }, { id = 2 }, { id = 3 } }, n = 0 }
end
%s
return fsm]]
-- Made-up arguments never reach `%s`, so only the source can show a mistake.
local GUARDED = 'function commands.run(s, a) if a.code ~= "secret" then return end\n%s end\n'
  .. "function queries.all(s) local n = 0 for _ in ipairs(s.list) do n = n + 1 end return n end"

local function objections(code, config)
  local bundle = assert(fsm.bundle { ["fsm.lua"] = APP:format(code) })
  local app = gate.load { bundle = bundle, config = config }
  assert(app.machine, "the app does not load")
  return gate.objections(app)
end

-- Each row has a description and code. The code of `wrong` causes one finding.
local function cases(rule, format, wrong, right)
  for _, row in ipairs(wrong) do
    it("stops " .. row[1], function()
      local found = objections(format:format(row[2]))
      assert.equal(1, #found, table.concat(found, "\n"))
      assert.matches("[" .. rule .. "]", found[1], 1, true)
    end)
  end
  for _, row in ipairs(right) do
    it("passes " .. row[1], function() assert.same({}, objections(format:format(row[2]))) end)
  end
end

-- stylua: ignore start
describe("the rule about a table in two places", function()
  cases("shared", GUARDED, {
    { "a record under two keys", "local u = {} s.a[a.id] = u s.b[a.mail] = u" },
    { "a record in a map and a list", "local u = {} s.a[a.id] = u table.insert(s.b, u)" },
    { "a record within another", "local u = {} s.a[a.id] = u s.b[a.x] = { user = u }" },
    { "an optional second key", "local u = {} s.a[a.id] = u if a.mail then s.b[a.mail] = u end" },
    { "an optional first key", "local u = {} if a.mail then s.b[a.mail] = u end s.a[a.id] = u" },
    { "places behind locals", "local x, y, u = s.a, s.b, {} x[a.id] = u y[a.id] = u" },
    { "two keys of one map", "local u = {} s.a[a.id] = u s.a[a.mail] = u" },
    { "one assignment to two places", "local u = {} s.a.x, s.b.x = u, u" },
    { "a message for each reader", "local m = {}\nfor _, to in ipairs(a.to) do s.a[to] = m end" },
    { "a record from a constructor function",
      "local function new() return {} end local u = new() s.a[a.id] = u s.b[a.mail] = u" },
    { "a record in a helper",
      "local function add(state) local u = {} state.a.u = u state.b.u = u end add(s)" },
    { "a record that is read back", "s.a[a.id] = { n = 1 } s.b[a.mail] = s.a[a.id]" },
    { "a record that is read into a local", "s.a[a.id] = {}\nlocal u = s.a[a.id] s.b.u = u" },
    { "a record as the latest one", "local u = {} table.insert(s.b, u) s.last = u" },
  }, {
    { "a copy", "local u = {} s.a[a.id] = u s.b[a.mail] = copy(u)" },
    { "a key", "local u = { id = a.id } s.a[a.id] = u s.b[a.mail] = u.id" },
    { "two branches", "local u = {} if a.x then s.a.u = u else s.b.u = u end" },
    { "two conditions", "local u = {} if a.x then s.a.u = u end if not a.x then s.b.u = u end" },
    { "an early return", "local u = {} if a.x then s.a.u = u return end s.b.u = u" },
    { "a move", "local u = {} s.a[a.id] = u if a.x then s.a[a.id] = nil s.b[a.id] = u end" },
    { "a move from a list", "local u = {} table.insert(s.a, u) table.remove(s.a) s.b.u = u" },
    { "a table that is stored again", "local u = {} s.a[a.id] = u u.n = 1 s.a[a.id] = u" },
    { "a new table in each round", "for _, to in ipairs(a.to) do\nlocal m = {} s.a[to] = m end" },
    { "the first free place",
      "local m = {}\nfor i = 1, 9 do if not s.a[i] then s.a[i] = m break end end" },
    { "a record that was replaced", "local old = s.a[a.id]\ns.a[a.id] = {} s.b[a.id] = old" },
    { "a record that is read back and moved", "s.a.u = {} s.b.u = s.a.u s.a.u = nil" },
    { "a field that is read back", "s.a.u = { n = 1 } s.b.n = s.a.u.n" },
    { "a record that makes room", "s.a.u = {} s.b.u = s.a.u s.a.u = {}" },
    { "a result", "local u, out = {}, {} s.a[a.id] = u out[1] = u return out" },
    { "a new value of the local", "local u = {} s.a.u = u u = {} s.b.u = u" },
  })
  cases("shared", "function commands.run(s, a) %s end", {
    { "a stored record under a second key", "s.b[a.id] = s.list[1]" },
  }, {
    { "a record that changes its key", "s.a.x = s.a.x or {} s.b.x, s.a.x = s.a.x, nil" },
  })
end)

describe("the rule about holes", function()
  cases("holes", GUARDED, {
    { "a removal in ipairs",
      "for i, x in ipairs(s.list) do if x.id == a.id then s.list[i] = nil end end" },
    { "a removal with break",
      "for i, x in ipairs(s.list) do if x.id == a.id then s.list[i] = nil break end end" },
    { "a removal in a numeric loop",
      "for i = 1, #s.list do if s.list[i].done then s.list[i] = nil end end" },
    { "a removal in pairs", "for i, x in pairs(s.list) do if x.done then s.list[i] = nil end end" },
    { "a removal at a given position", "s.list[a.at] = nil" },
    { "a removal through locals", "local list, i = s.list, a.at list[i] = nil" },
  }, {
    { "table.remove",
      "for i, x in ipairs(s.list) do if x.id == a.id then table.remove(s.list, i) end end" },
    { "a removal of the last element", "s.list[#s.list] = nil" },
    { "a swap with the last element",
      "local n = #s.list s.list[a.at] = s.list[n] s.list[n] = nil" },
    { "a loop that clears the list", "for i in ipairs(s.list) do s.list[i] = nil end" },
    { "a loop that cuts the list",
      "for i in ipairs(s.list) do if i > a.max then s.list[i] = nil end end" },
    { "a loop from the end",
      "for i = #s.list, 1, -1 do if s.list[i].done then s.list[i] = nil else break end "
        .. "end" },
    { "a removal from a map", "s.a[a.id] = nil" },
    { "a stack with a count", "s.list[s.n] = nil s.n = s.n - 1" },
    { "an element that is false", "s.list[a.at] = false" },
    { "a list that is compacted",
      "local n = 0 for i, x in ipairs(s.list) do if x.done then s.list[i] = nil else n = "
        .. "n + 1 s.list[i] = nil s.list[n] = x end end" },
  })
  cases("holes", "function commands.run(s, a) %s end", {
    { "a hole that a later call meets", "table.insert(s.list, 1) s.list[1] = nil" },
  }, {
    { "arguments in a list", "return #{ a.x, a.y, a.z, a.u, a.v, a.w, a.k, a.l }" },
  })
  cases("holes", "local c = fsm.commands " .. GUARDED:gsub("commands", "c"), {
    { "a removal in a command of a renamed table", "s.list[a.at] = nil" },
  }, {})
end)

describe("the rule about functions that always fail", function()
  cases("never done", "%s", {
    { "a misspelled field of the state", "function queries.q(s, a) return s.typo[a.user] end" },
    { "a query of a renamed table", "local q = fsm.queries function q.q(s) return #s.typo end" },
    { "a field that init lacks",
      "function commands.c(s, a) s.total = s.total + 1 s.a.x = a.x end" },
    { "a missing list", "function commands.c(s, a) table.insert(s.log, a.x) end" },
    { "a missing table behind a local",
      "function queries.q(s, a) local t = s.typo\nreturn t[a.k] end" },
    { "a missing function", "function commands.c(s, a) s.a.x = helpers.clean(a.x) end" },
    { "a query that writes", "function queries.q(s, a) s.n = s.n + 1 return a.x end" },
    { "a misspelled SQL table",
      "function queries.q(_, a, ctx) return ctx.sql.get('rate', { id = a.id }) end" },
    { "a misspelled column",
      "function commands.c(_, a, ctx) ctx.sql.put('rates', { id = 1, valeu = a.v or 1 }) "
        .. "end" },
    { "a wrong type in the state", "function queries.q(s) return s.a + 1 end" },
    { "an unconditional error", "function commands.c(_, a) error('to do: ' .. tostring(a.x)) end" },
    { "a result that cannot be sent", "function queries.q(s, a) return { a.x, pairs(s.a) } end" },
  }, {
    { "a lookup of a made-up key", "function queries.q(s, a) return s.a[a.id].name end" },
    { "nested arguments", "function commands.c(s, a) s.n = a.order.lines.count end" },
    { "an assertion about arguments",
      "function commands.c(_, a) assert(a.mail:find '@x.org') end" },
    { "a field of the user", "function queries.q(s, _, ctx) return s.a[ctx.user.org.id] end" },
    { "a row that is imported",
      "function queries.q(_, _, ctx) return ctx.sql.get('rates', { id = 1 }).value end" },
    { "an assertion about the state", "function commands.c(s) assert(s.n > 0, 'empty') end" },
    { "a rejection", "function commands.c() error { code = 'retired' } end" },
    { "a rejection with a given code", "function commands.c(_, a) error { code = a.code } end" },
    { "a function that an argument chooses", "function commands.c(_, a) helpers[a.kind]() end" },
    { "a state that another command prepares",
      "function commands.setup(s, a) assert(a.key == 'secret') s.cfg = { rate = 1 } end "
        .. "function queries.q(s) return s.cfg.rate end" },
    { "a state that a guarded command prepares",
      "function commands.setup(s, a) if a.key == 'secret' then s.cfg = { rate = 1 } end "
        .. "end function queries.q(s) return s.cfg.rate end" },
    { "a state from an unknown config",
      "function fsm.init(c) return { rate = c.rate } end function queries.q(s) return "
        .. "s.rate * 2 end" },
    { "a state that is the config",
      "function fsm.init(c) return c end function queries.q(s, a) return s.rates[a.k] end" },
    { "an optional flag in the failing line",
      "function queries.q(s, a) return s.closed or s.a[a.id].name end" },
    { "seconds that become a time",
      "fsm.declare.c = { arguments = { ttl = 'integer' } } function commands.c(_, a, ctx) "
        .. "ctx.at(ctx.time + a.ttl * 1000, 'd') end function commands.d() end" },
  })
end)

describe("the rule about times", function()
  cases("time", "function commands.c(_, _, ctx) ctx.at(%s, 'd') end function commands.d() end", {
    { "microseconds", "ctx.time * 1000" },
  }, {
    { "a power of two that means never", "1 << 50" },
  })
end)

describe("the rule about the prefix of a delete", function()
  local TABLE = "fsm.sql.tables.t = { key = { 'a', 'b', 'c' }, columns = { a = 'integer', "
    .. "b = 'integer', c = 'integer' } } "
  cases("argument", TABLE .. GUARDED:gsub("s, a", "s, a, ctx"), {
    { "all rows with two columns open", "ctx.sql.delete('t', { a = a.x }, 'all')" },
    { "bounds without their column", "ctx.sql.delete('t', { a = 1 }, { from = 1, to = 2 })" },
  }, {
    { "one open column", "ctx.sql.delete('t', { a = 1, b = 2 }, 'all')" },
    { "a named column", "ctx.sql.delete('t', { a = 1 }, { column = 'b', from = 1, to = 2 })" },
    { "a prefix that grows", "local key = { a = 1 } key.b = 2 ctx.sql.delete('t', key, 'all')" },
    { "the whole table", "ctx.sql.delete('t', 'all', { from = 1, to = 2 })" },
  })
end)

describe("the rule about patterns on bytes", function()
  local QUERY = "fsm.sql.tables.t = { key = { 'id' }, columns = { id = 'string', b = 'bytes' } } "
    .. "fsm.sql.queries.q = [[SELECT id FROM t WHERE %s]]"
  cases("select", QUERY, {
    { "LIKE on bytes", "b LIKE 'a%'" },
    { "NOT GLOB on bytes", "t.b NOT GLOB 'a*'" },
  }, {
    { "LIKE on a string", "id LIKE 'b%'" },
    { "LIKE on bytes that are cast", "CAST(b AS TEXT) LIKE 'a%'" },
  })
end)
-- stylua: ignore end

describe("a rule that takes too long", function()
  local limit = bounded.instructions_max
  before_each(function() bounded.instructions_max = 100 end)
  after_each(function() bounded.instructions_max = limit end)

  it("stops the app, and hides no other finding", function()
    local found = table.concat(objections "function queries.q() return os.time() end", "\n")
    assert.matches(
      "fsm.lua:1: the rules about keys [^\n]* take too long[^\n]*%[unchecked%]",
      found
    )
    assert.matches("[not there]", found, 1, true)
  end)

  it("blocks no hotfix, and no app whose first line is ignored", function()
    local function app(text) return gate.load { bundle = fsm.bundle { ["fsm.lua"] = text } } end
    local old = APP:format ""
    assert.same({}, gate.objections(app(APP:format "function commands.c() end"), app(old)))
    assert.same({}, gate.objections(app("-- check: ignore\n" .. old)))
  end)
end)

it("a hotfix may edit the line of a finding although another line looks the same", function()
  local function app(value)
    local code = "function commands.c(s, a) local u = {} s.a.u = u\ns.b.u = %s\nend\n"
      .. "function commands.d(s) local u = {}\ns.b.u = u\nend"
    return gate.load { bundle = fsm.bundle { ["fsm.lua"] = APP:format(code:format(value)) } }
  end
  assert.matches("[shared]", gate.objections(app "{ u }")[1], 1, true)
  assert.same({}, gate.objections(app "{ u }", app "u"))
end)

it("a timer that each deploy would set again is found in the first app too", function()
  local code =
    "function commands.tick() end function fsm.on_deploy(_, ctx) ctx.every(1000, 'tick') end"
  assert.matches("`tick`.*%[timer%]$", objections(code)[1])
end)

it("the made-up calls are the same however slow the computer is", function()
  local code = "function commands.c() end function commands.slow() for _ = 1, 6e5 do end end"
  local play, clock, hours = spy.on(replay, "play"), os.clock, 0
  function os.clock() -- luacheck: ignore
    hours = hours + 1
    return hours * 3600
  end
  finally(function()
    play:revert()
    os.clock = clock -- luacheck: ignore
  end)
  assert.same({}, objections(code))
  local tally = play.calls[1].refs[1].tally
  assert.same({ 196, 4 }, { tally["command c"].tried, tally["command slow"].tried })
end)

it("the replay soon stops sending arguments that use up all steps", function()
  local code = "function commands.c(_, a) for _ = 1, a.n do end assert(a.at > 1 << 40) end "
    .. "function queries.q() while true do end end"
  local settings = { command_steps_max = 100000, query_steps_max = 100000 }
  local app = { bundle = fsm.bundle { ["fsm.lua"] = APP:format(code) }, settings = settings }
  local integer, overruns = { type = "integer" }, 0
  local draw = fields.generator(nil, { arguments = { n = integer, at = integer } })
  function app.scenario()
    return {
      settings = {},
      list = {
        { kind = "command", name = "c", weight = 1, draw = draw, is_guessed = true },
        { kind = "query", name = "q", weight = 1, draw = function() return {} end },
      },
      answered = function(one) overruns = overruns + ((one.arguments.n or 0) > 10 and 1 or 0) end,
    }
  end
  local tally = replay.new(app):play(app.scenario(), 300).tally
  assert.same({ 2, 300, 5 }, { overruns, tally["command c"].tried, tally["query q"].tried })
  assert.is_true(tally["command c"].done > 0)
end)

it("the replay takes few steps for a query that loops up to a made-up time", function()
  local code = "function queries.q(_, a) for _ = a.from, a.to do end end"
  local draw = fields.generator(
    nil,
    { arguments = { from = { type = "integer" }, to = { type = "integer" } } }
  )
  local query = { kind = "query", name = "q", weight = 1, draw = draw, is_guessed = true }
  local run, longest = replay.new { bundle = fsm.bundle { ["fsm.lua"] = APP:format(code) } }, 0
  local function answered() longest = math.max(longest, run.asked:worked()) end
  run:play({ settings = {}, list = { query }, answered = answered }, 200)
  assert.equal(1, longest // 1000000)
  assert.is_true(run.tally["query q"].done >= 197)
end)

describe("the running version", function()
  local function app(code)
    return gate.load { bundle = fsm.bundle { ["fsm.lua"] = APP:format(code) } }
  end

  -- Checks an edit of this code. Returns "three" or "one" for the machines of each series of calls.
  local function machines_for_edit(code, divergence)
    local series, play = {}, replay.play
    function replay.play(run, ...)
      table.insert(series, run.asked == run.plain and "one" or "three")
      play(run, ...).divergence = divergence
      return run
    end
    finally(function() replay.play = play end)
    assert.same({}, gate.objections(app(code .. "\nfunction commands.added() end"), app(code)))
    assert.is_string(gate.objections(app(code))[1])
    return { table.unpack(series, 1, #series - 1) }
  end

  it("is not called if its source excuses all findings", function()
    local code = GUARDED:format "local u = {} s.a[a.id] = u s.b[a.mail] = u"
    assert.same({ "three" }, machines_for_edit(code))
  end)

  it("has its keys followed only to excuse a finding about keys", function()
    local run = spy.on(bounded, "run")
    finally(function() run:revert() end)
    local function follows(code)
      run:clear()
      assert.same({}, gate.objections(app(code .. " -- edited"), app(code)))
      local count = 0
      for _, call in ipairs(run.calls) do
        count = count + (call.refs[1] == "keys" and 1 or 0)
      end
      return count
    end
    assert.equal(1, follows(GUARDED:format "local u = {} s.a[a.id] = u s.b[a.mail] = u"))
    assert.equal(
      2,
      follows [[
function commands.open(s, a, ctx) s.a[a.id] = {} expire(s.a, a.id, ctx.time + 9000) end
function commands.theme(s, a) s.a[a.id] = { theme = a.theme } end]]
    )
  end)

  it("gets three times as many calls only if the first series excuses too little", function()
    local run, broken = spy.on(replay, "play"), "function queries.q(s) return s.typo.x end"
    finally(function() run:revert() end)
    local function entries(old)
      run:clear()
      gate.objections(app(broken), app(old))
      local list = {}
      for i, call in ipairs(run.calls) do
        list[i] = call.refs[3]
      end
      return list
    end
    assert.same({ 200, 200 }, entries(broken))
    assert.same({ 200, 200, 600 }, entries "function queries.q() end")
  end)

  it("is called on one machine to excuse a function that always fails", function()
    local code = "function queries.q(s, a) return s.typo[a.user] end"
    assert.same({ "three", "one" }, machines_for_edit(code))
  end)

  it(
    "is called on three machines to excuse a divergence",
    function() assert.same({ "three", "three" }, machines_for_edit("", "its state differs")) end
  )
end)

it("the same source gives the same findings again, although its tree is shared", function()
  local code = "local function later(state, a, ctx) state.a[a.id] = 1 "
    .. "expire(state.a, a.other, ctx.time + 1000) end helpers.later = later\n"
    .. GUARDED:format "local u = {} s.a[a.id] = u s.b[a.mail] = u"
  local first = objections(code)
  assert.is_string(first[1])
  assert.same(first, objections(code))
end)

it("the replay frees each machine that it has replaced by a restored one", function()
  local machines, new = {}, fsm.new
  function fsm.new(...)
    table.insert(machines, new(...))
    return machines[#machines]
  end
  finally(function() fsm.new = new end)
  local app = { bundle = fsm.bundle { ["fsm.lua"] = APP:format "function commands.c() end" } }
  local command = { kind = "command", name = "c", weight = 1, draw = function() return {} end }
  assert.is_nil(replay.new(app):play({ settings = {}, list = { command } }, 120).divergence)

  local open = 0
  for _, machine in ipairs(machines) do
    local is_open, problem = pcall(machine.hash, machine)
    assert(is_open or problem:find "the machine is closed", problem)
    open = open + (is_open and 1 or 0)
  end
  assert.is_true(#machines > 6)
  assert.equal(3, open)
end)
