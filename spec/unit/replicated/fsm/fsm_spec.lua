-- The basics of a state machine: loading an app, commands, queries, rejections, failures and
-- logging.
local fsm = require "native.machine"
local support = require "support.units.fsm"

local kv = [[
local fsm = { version = 1, commands = {}, queries = {} }

function fsm.init(config)
  return { items = {}, limit = config.limit or 3 }
end

function fsm.commands.put(state, command, ctx)
  local item = state.items[command.key]
  if command.revision and command.revision ~= (item and item.revision or 0) then
    error { code = "conflict", revision = item and item.revision or 0 }
  end
  if not item and count(state.items) >= state.limit then error { code = "full", message = "full" } end
  state.items[command.key] = { value = command.value, revision = ctx.index }
  return { revision = ctx.index }
end

function fsm.commands.half(state, command)
  state.items.a = nil
  state.items.b = { value = 1 }
  state.limit = 99
  if command.reject then error { code = "no", message = "no" } end
  error("boom")
end

function fsm.commands.nothing() end

function fsm.queries.get(state, query) return state.items[query.key] end
function fsm.queries.all(state) return state end
function fsm.queries.write(state) state.limit = 1 end

return fsm]]

describe("a state machine", function()
  local machine
  before_each(function() machine = support.machine(kv) end)

  it("applies commands and answers queries", function()
    local code, reply = machine:apply({ index = 7 }, "put", { key = "a", value = "x" })
    assert.equal("ok", code)
    assert.same({ revision = 7 }, reply)
    code, reply = machine:query("get", { key = "a" })
    assert.equal("ok", code)
    assert.same({ value = "x", revision = 7 }, reply)
    code, reply = machine:query("get", { key = "b" })
    assert.equal("ok", code)
    assert.is_nil(reply)
    assert.same({ items = { a = { value = "x", revision = 7 } }, limit = 3 }, machine:state())
  end)

  it(
    "creates its initial state from the config",
    function()
      assert.same(
        { items = {}, limit = 10 },
        support.machine(kv, { config = { limit = 10 } }):state()
      )
    end
  )

  it("rejects a command with the error that the app returns", function()
    machine:apply({ index = 7 }, "put", { key = "a", value = 1 })
    local code, reply = machine:apply(
      { index = 8 },
      "put",
      { key = "a", value = 2, revision = 3 }
    )
    assert.equal("rejected", code)
    assert.same(
      { code = "conflict", revision = 7, message = "the state machine rejected the command" },
      reply
    )
    machine:apply({ index = 9 }, "put", { key = "b" })
    machine:apply({ index = 10 }, "put", { key = "c" })
    code, reply = machine:apply({ index = 11 }, "put", { key = "d" })
    assert.equal("rejected", code)
    assert.same({ code = "full", message = "full" }, reply)
  end)

  it("treats a raised error with a code as a rejection, and any other as a failure", function()
    local raised = support.machine(support.app [[
      state.changed = true
      local function deep()
        error(command.own or { code = "sold_out", status = 410, message = "none left", of = state.list })
      end
      pcall(error, { code = "caught" })
      deep()]])
    local code, reply = raised:apply({ index = 7 }, "run")
    assert.equal("rejected", code)
    assert.same({ code = "sold_out", status = 410, message = "none left" }, reply)
    assert.same({}, raised:state())
    for _, own in ipairs { { message = "no code" }, { code = 7 }, "a text" } do
      code, reply = raised:apply({ index = 8 }, "run", { own = own })
      assert.same({ "command_failed", "command_failed" }, { code, reply.code })
    end
    assert.equal("rejected", (support.machine(support.app "error { code = 'x' }"):query "run"))
    code, reply = support.run "error { status = 404, message = 'no such job' }"
    assert.same(
      { "rejected", { code = "rejected", status = 404, message = "no such job" } },
      { code, reply }
    )
    code, reply = support.run "error { code = 'x', print = range }"
    assert.equal("command_failed", code)
    assert.truthy(reply.message:find("a function is not plain data", 1, true), reply.message)
    code, reply = support.run "state.t = { 1, 2 } error { code = 'x', of = state.t }"
    assert.same({ "rejected", { 1, 2 } }, { code, reply.of })
  end)

  it("rolls back a command that raises an error or is rejected", function()
    machine:apply({ index = 7 }, "put", { key = "a", value = 1 })
    local bytes, hash = machine:encode(), machine:hash()
    local code, reply = machine:apply({ index = 8 }, "half")
    assert.equal("command_failed", code)
    assert.equal("fsm.lua:22: boom", reply.message)
    assert.equal(
      "[C]: in function 'error'\nfsm.lua:22: in function <fsm.lua:17>",
      reply.traceback
    )
    assert.equal(bytes, machine:encode())
    assert.equal(hash, machine:hash())
    code = machine:apply({ index = 9 }, "half", { reject = true })
    assert.equal("rejected", code)
    assert.equal(bytes, machine:encode())
    assert.equal(hash, machine:hash())
  end)

  it("replies with nil for a command that returns nothing", function()
    local code, reply, bytes = machine:apply({ index = 7 }, "nothing")
    assert.equal("ok", code)
    assert.is_nil(reply)
    assert.equal("\xc0", bytes)
  end)

  it("fails a query that tries to change the state", function()
    local hash = machine:hash()
    local code, reply = machine:query("write")
    assert.equal("command_failed", code)
    assert.equal("fsm.lua:29: a query cannot change the state", reply.message)
    assert.equal(hash, machine:hash())
    assert.same({ items = {}, limit = 3 }, select(2, machine:query("all")))
  end)

  it("lists its commands and queries, and rejects unknown names", function()
    local code, reply = machine:apply({ index = 7 }, "get")
    assert.equal("no_such_command", code)
    assert.same({ code = "no_such_command", message = "the app has no command 'get'" }, reply)
    code, reply = machine:query("put")
    assert.equal("no_such_command", code)
    assert.equal("the app has no query 'put'", reply.message)
    assert.same(
      { commands = { "half", "nothing", "put" }, queries = { "all", "get", "write" } },
      machine:names()
    )
    assert.same({ true, false }, { machine:has "put" })
    assert.same({ false, true }, { machine:has "get" })
    assert.same({ false, false }, { machine:has "init" })
  end)

  it("rejects bodies that are not [name, arguments]", function()
    for _, body in ipairs {
      "",
      "\x01",
      "\x90",
      "\x91\x01",
      "\x94\xa1a\x01\x02\x03",
      "\x92\xa1a",
      "\x91\xa1a\x01",
      "\x92\xa3put\xdd\xff\xff\xff\xff",
      "\x92\xa7nothing\x80\x01",
      "\x92\xa7nothing\xc0\xc0",
      "\x92\xa7nothing\x81\xa1a",
      "\x92\xa7nothing\xc1",
    } do
      local code, reply = machine:apply_bytes({ index = 7 }, body)
      assert.equal("bad_request", code)
      assert.equal("bad_request", reply.code)
    end
    assert.equal("bad_request", (machine:apply_bytes({ index = 7 }, "\x92\xa3put\x81\x90\x01")))
    assert.equal(
      "bad_request",
      (machine:apply_bytes({ index = 7 }, "\x92\xa3put" .. ("\x91"):rep(129) .. "\x01"))
    )
    assert.equal("ok", (machine:apply_bytes({ index = 7 }, "\x91\xa7nothing")))
    assert.equal("ok", (machine:apply_bytes({ index = 7 }, "\x92\xa7nothing\xc0")))
  end)

  it("gives a command the entry's fields in ctx, and random numbers from its seed", function()
    local body = "return { ctx.index, ctx.term, ctx.time, math.random(1000000), "
      .. "math.random(1000000) }"
    local function run(entry) return support.value(body, { entry = entry }) end
    local entry = { index = 5, term = 3, time = 1700000000123, seed = 42 }
    local first = run(entry)
    assert.same({ 5, 3, 1700000000123 }, { table.unpack(first, 1, 3) })
    assert.same(first, run(entry))
    entry.seed = 43
    local other = run(entry)
    assert.is_true(first[4] ~= other[4] or first[5] ~= other[5])
    assert.equal("fsm.lua:3: ctx cannot be changed", (support.failure "ctx.index = 1"))
  end)

  it("returns random numbers within the requested range", function()
    assert.is_true(support.value [[
      for i = 1, 1000 do
        local a, b, c = math.random(), math.random(3), math.random(-2, 2)
        if a < 0 or a >= 1 or b < 1 or b > 3 or c < -2 or c > 2 then return false end
      end
      local whole = math.random(math.mininteger, math.maxinteger)
      return math.type(whole) == "integer" and math.type(math.random(0)) == "integer"]])
    assert.matches("interval is empty", (support.failure "return math.random(2, 1)"))
  end)

  it("sends the output of log and print to the node's log", function()
    local _, _, logged = support.run [[log("a", 1, nil, {}, 1.5) log() print("b", null, nil)]]
    assert.equal("a 1 nil {} 1.5\n\nb null nil\n", logged:logged())
  end)

  local function logged(body, options)
    local code, reply, other = support.run(body, options)
    assert(code == "ok", reply and reply.message)
    return other:logged():sub(1, -2)
  end

  it("logs a table in Lua syntax, whether or not the table is in the state", function()
    local value = [[{ 1, "a\n\"\255", { x = 0/0 }, [7] = null, name = "é", ["a b"] = false }]]
    local text = [[{ 1, "a\n\"\xff", { x = nan }, [7] = null, ["a b"] = false, name = "é" }]]
    assert.equal(text, (logged("log " .. value)))
    assert.equal("{ t = " .. text .. " }", (logged("state.t = " .. value .. " print(state)")))
  end)

  it("logs values that are not plain data without failing", function()
    for body, text in pairs {
      ["local t = { f = log } t.t = t log(t)"] = "{ f = function: 0x00000002, t = { a cycle } }",
      ["state.t = {} state.t.t = state.t log(state) state.t = nil"] = "{ t = { t = { a cycle } } }",
      ["log { a = 1, [{}] = 2 }"] = "{ ... }",
      ["log { setmetatable({}, { __tostring = function() return 'mine' end }) }"] = "{ mine }",
    } do
      assert.equal(text, (logged(body)))
    end
    assert.equal("{ 1 }", (logged("log { 1 }", { before = "pairs, tostring = nil, nil" })))
  end)

  it("logs only the start of a large value, at a cost independent of its size", function()
    assert.equal("{ { { { { { ... } } } } } }", (logged "log { { { { { { { 1 } } } } } } }"))
    assert.equal(
      '{ "x' .. ("é"):rep(49) .. '"... }',
      (logged "log { 'x' .. ('é'):rep(5000) }")
    )
    local function of_list(count)
      local other = support.machine(
        support.app "for i = 1, command.count do state[i] = { i } end log(state)"
      )
      other:apply({ index = 2 }, "run", { count = count })
      other:logged()
      other:steps() -- starts another peak
      other:apply({ index = 3 }, "run", { count = 0 })
      return { other:logged(), other:steps() }
    end
    assert.matches("^{ { 1 }, { 2 }, .*{ 25 }, %.%.%. }\n$", of_list(100)[1])
    assert.same(of_list(100), of_list(20000))
  end)
end)

describe("loading an app", function()
  local function check(source, config, settings)
    local files = type(source) == "table" and source or { ["fsm.lua"] = source }
    return fsm.check(fsm.bundle(files), config, settings)
  end

  it("reports each mistake with its cause and position", function()
    local cases = {
      ["return 1"] = "fsm.lua must return a table with `commands`",
      ["return {}"] = "fsm.lua must return a table with `commands`",
      ["return { commands = {}, version = '1' }"] = "fsm.lua: `version` must be an "
        .. "integer, it is a string",
      ["return { commands = 1 }"] = "fsm.lua: `commands` must be a table of "
        .. "functions, it is a number",
      ["return { commands = { 1 } }"] = "fsm.lua: `commands` must hold functions by name "
        .. "and nothing else",
      ["return { commands = {}, queries = { a = 1 } }"] = "fsm.lua: `queries` must hold functions by name "
        .. "and nothing else",
      ["return { commands = {}, init = 1 }"] = "fsm.lua: `init` must be a function, it is a number",
      ["return { commands = {}, init = function() end }"] = "fsm.init must return a table, the first state; "
        .. "it returned nil",
      ["return { commands = {}, init = function() return { f = warn } end }"] = "fsm.lua:1: warn is not available in a state machine: use log(...)",
      ["return { commands = {}, init = function() return { f = log } end }"] = ".f: a function is not plain data",
      ["\nlocal x = = 1"] = "fsm.lua:2: unexpected symbol near '='",
      ["\n\nerror 'at load'"] = "fsm.lua:3: at load",
      ["require 'missing'"] = "fsm.lua:1: the app has no module 'missing': add its file, "
        .. "in the same letter case, "
        .. "or run `luarocks "
        .. "--lua-version 5.4 --tree lua_modules install ROCK` in the app's folder. "
        .. "Only api.lua can use a module in C",
      ["\27Lua"] = "fsm.lua is compiled code: an app's files are text",
      ["while true do end"] = "fsm.lua:1: more than 100000 steps (command_steps_max): "
        .. "is there an endless loop, or too much data for one call? "
        .. "Do the work in several calls, or raise the limit with "
        .. "`moonclave config set command_steps_max=...`",
    }
    for source, expected in pairs(cases) do
      local code, text = check(source, nil, { command_steps_max = 100000 })
      assert.equal("script_error", code)
      assert.equal(expected, text)
    end
    assert.equal("ok", (check "return { commands = {} }"))
  end)

  it("runs each required module of the app once", function()
    local machine = support.machine {
      ["fsm.lua"] = [[
        local a, b = require "lib.a", require "b"
        assert(require "lib.a" == a and require "moonclave" == moonclave)
        return { commands = { run = function() return { a.n, b.n, require("b").n } end } }]],
      ["lib/a.lua"] = "runs = (runs or 0) + 1 return { n = runs }",
      ["b/init.lua"] = "return { n = require('lib.a').n + 10 }",
    }
    assert.same({ 1, 11, 11 }, select(2, machine:apply({ index = 1 }, "run")))
    local code, text = check { ["fsm.lua"] = "require 'a'", ["a.lua"] = "require 'a'" }
    assert.equal("script_error", code)
    assert.equal("a.lua:1: module 'a' requires itself, or has failed to load before", text)
    code, text = check { ["fsm.lua"] = "require 'a'", ["a.lua"] = "\nlocal" }
    assert.equal("script_error", code)
    assert.matches("^a.lua:2: ", text)
  end)

  it("is the only time when a module can run", function()
    local machine = support.machine {
      ["fsm.lua"] = "return { commands = { run = function() return require('la' .. 'te') end } }",
      ["late.lua"] = "return 1",
    }
    local _, reply = machine:apply({ index = 1 }, "run")
    assert.equal(
      "fsm.lua:1: module 'late' was not loaded with the app: require it at the top of fsm.lua",
      reply.message
    )
  end)

  it("fails without an fsm.lua", function()
    local code, text = check { ["api.lua"] = "return {}" }
    assert.equal("script_error", code)
    assert.equal("the app has no fsm.lua", text)
  end)
end)

describe("two nodes", function()
  -- Their Lua states have different seeds and addresses; one of them also answers queries in
  -- between.
  it("produce identical bytes for their states and replies", function()
    local source = [[
      local fsm = { commands = {}, queries = {} }
      function fsm.init() return { list = {}, map = {} } end
      local function shuffle(t)
        local keys = {}
        for k in pairs(t) do keys[#keys + 1] = k end
        return keys
      end
      function fsm.commands.mix(state, command, ctx)
        local bag = {}
        for i = 1, command.n do bag["k" .. math.random(1000)] = math.random(100) end
        for k, v in pairs(bag) do
          table.insert(state.list, k)
          state.map[k] = { v, ctx.time, nested = bag }
        end
        table.sort(state.list, function(a, b) return a:sub(-1) < b:sub(-1) end)
        while #state.list > 20 do table.remove(state.list, math.random(#state.list)) end
        if command.n % 7 == 0 then error({ message = tostring(bag) .. tostring(shuffle) }) end
        if command.n % 5 == 0 then error { code = "five", keys = shuffle(bag), next = next(bag) } end
        return { shuffle(bag), bag, state.list, tostring(state), ("%s"):format(bag), select(2, pcall(error,
          bag)) == bag }
      end
      function fsm.queries.look(state) local n = {} for k, v in pairs(state.map) do n[k] = v[1] end return n end
      return fsm]]
    local a, b = support.machine(source), support.machine(source)
    for i = 1, 150 do
      local entry = { index = i, term = 1, time = 1000 * i, seed = i * 7919 }
      local code_a, _, reply_a = a:apply(entry, "mix", { n = i % 40 })
      if i % 3 == 0 then b:query("look") end
      local code_b, _, reply_b = b:apply(entry, "mix", { n = i % 40 })
      assert.equal(code_a, code_b)
      assert.equal(reply_a, reply_b)
      assert.equal(a:hash(), b:hash())
    end
    assert.equal(a:encode(), b:encode())
  end)
end)

describe("null in arguments", function()
  it("is preserved in maps and in lists", function()
    local machine =
      support.machine "return { commands = { put = function(_, c) return c.doc end } }"
    for i, doc in ipairs {
      "\x82\xa1a\xc0\xa1b\x02",
      "\x93\x01\xc0\x03",
      "\x81\xa1a\xc0",
      "\x91\xc0",
      "\x80",
    } do
      local _, _, bytes =
        machine:apply_bytes({ index = i + 1 }, "\x92\xa3put\x81\xa3doc" .. doc)
      assert.equal(doc, bytes)
    end
  end)
end)
