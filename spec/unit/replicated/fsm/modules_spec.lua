-- fsm.use in one state machine: names, calls, timers, tables, and deploys.
local fsm = require "native.machine"
local support = require "support.units.fsm"

local TALLY = [[
local M = { version = 1, commands = {}, queries = {} }
M.declare = { add = { arguments = { n = { type = "integer", default = 1 } } } }
M.sql = { tables = { log = { key = { "n" }, columns = { n = "integer" } } }, queries = { all = "SELECT n FROM {log}" } }
function M.init(options) return { sum = options.from or 0 } end
-- Adds to the sum.
function M.commands.add(state, command, ctx)
  state.sum = state.sum + command.n
  if M.sql then ctx.sql.put("log", { n = state.sum }) end
  if command.n == 0 then error { code = "nothing", message = "nothing" } end
  if command.n < 0 then error { code = "negative", sum = state.sum } end
  return command.n == 13 and state.unlucky.field or state.sum
end
function M.commands.later(_, n, ctx) ctx.after(10, "add", { n = n }) return ctx.name end
function M.queries.sum(state) return state.sum end
function M.queries.writes(state) state.sum = 0 end
]]

-- An app that begins with `uses`, and whose command `run` runs the code that it is given.
local function app(uses, tally)
  return fsm.bundle {
    ["tally.lua"] = TALLY .. (tally or "") .. "\nreturn M",
    ["fsm.lua"] = [[
    local fsm, tally, a = require "moonclave.fsm" { version = 1 }, require "tally"
    ]]
      .. uses
      .. [[

    function fsm.commands.run(state, code) return load("local state, fsm, a = ... " .. code)(state, fsm, a) end
    return fsm]],
  }
end

local A = 'a = fsm.use("a", tally) '
local B = 'fsm.use("b", tally, { from = 100 }) '
-- Removing a module that has SQL tables needs keeps_data, which also makes its state dormant.
local NO_TABLES = "tally.sql = nil "

local function new(uses)
  local machine = fsm.new()
  assert.same({ "ok" }, { machine:load(app(uses), {}, { index = 1, time = 0 }) })
  return machine
end

local function reply(machine, name, arguments)
  return (select(2, machine:apply({ index = 2, time = 0 }, name, arguments)))
end

local function deploy(machine, uses, tally)
  local code, text = machine:upgrade(app(uses, tally), { index = 3, time = 0 })
  return code == "ok" or text
end

it("fsm.query explains that it cannot run a SELECT", function()
  local err = reply(new(A), "run", "fsm.query 'a.all'")
  assert.matches("`a.all` is a SELECT.*cluster.query", err.message)
end)

describe("a nested call", function()
  local machine
  local function run(code) return reply(machine, "run", code) end
  before_each(
    function()
      machine = new(A .. [[
      function fsm.commands.echo(_, args) return args[1] end
      function fsm.queries.echoed(_, args) return args[1] end]])
    end
  )

  it("returns exactly its result, which may be nil or false", function()
    for _, call in ipairs { "fsm.command('echo', ", "fsm.query('echoed', " } do
      assert.same(
        { 1, "nil" },
        run(("local r = table.pack(%s{})) return { r.n, type(r[1]) }"):format(call))
      )
      assert.is_false(run("return " .. call .. "{ false })"))
    end
  end)

  it("rejects the whole command if nobody looks at its result", function()
    assert.equal("nothing", run "a.add() a.add { n = 0 } return true".code)
    assert.equal("bad_request", run "a.add() a.add { n = 'x' } return true".code)
    assert.equal("bad_request", run "a.add() fsm.check('a.add', { n = 'x' }) return true".code)
    assert.equal("no_such_command", run "a.add() fsm.check 'a.ad' return true".code)
    assert.equal(0, machine:state().a.sum)
  end)

  it("is rolled back alone if pcall or moonclave.try catches its rejection", function()
    for sum, catch in ipairs { "pcall", "moonclave.try" } do
      local code = "local a1, r = %s(a.add) local a2, err = %s(a.add, { n = -1 }) "
        .. "return { a1, r, a2, err.code, a.sum() }"
      assert.same({ true, sum, false, "negative", sum }, run(code:format(catch, catch)))
    end
    assert.equal("bad_request", run "return { moonclave.try(a.add, { n = 'x' }) }".code)
    assert.same(
      { false, { code = "kept" } },
      run "state.err = { code = 'kept' } return { moonclave.try(error, state.err) }"
    )
  end)

  for code, expected in pairs {
    ["a.add { n = 13 }"] = "^tally.lua:11: attempt to index",
    ["a.add { m = 1 }"] = "^%[string .*:1: a.add has no argument 'm'",
    ["fsm.command 'a.sum'"] = "^%[string .*:1: the app has no command 'a.sum'",
    ["error { message = 'no code' }"] = "^no code",
    ["moonclave.try(a.add())"] = "takes a function",
    ["while true do end"] = "steps",
  } do
    it("has a bug that moonclave.try does not catch: " .. code, function()
      local err = run("moonclave.try(function() " .. code .. " end) return true")
      assert.equal("command_failed", err.code)
      assert.matches(expected, err.message)
    end)
  end
end)

describe("an app without modules", function()
  it("has state._modules only from its first module until its last is removed", function()
    local machine = new "function fsm.init() return { own = 1 } end"
    assert.same({ own = 1 }, machine:state())
    assert.is_true(deploy(machine, NO_TABLES .. A))
    assert.same({ a = 1 }, machine:state()._modules)
    assert.matches("no longer uses the module a", deploy(machine, ""))
    assert.is_true(
      deploy(machine, "fsm.version = 2 function fsm.migrate(s) s.a = nil return s end")
    )
    assert.same({ own = 1 }, machine:state())
  end)

  it("runs on_deploy on the table that migrate or rollback has returned", function()
    local HOOK = " function fsm.on_deploy(state) state.deploys = (state.deploys or 0) + 1 end"
    local SECOND = [[fsm.version = 2
      function fsm.migrate(state) return { old = state } end
      fsm.rollback = { [2] = function(state) return state.old end }]]
    local machine = new(HOOK)
    assert.is_true(deploy(machine, SECOND .. HOOK))
    assert.same({ old = { deploys = 1 }, deploys = 1 }, machine:state())
    assert.is_true(deploy(machine, HOOK))
    assert.same({ deploys = 2 }, machine:state())
  end)

  it("reports a failed migration and a mistyped field", function()
    local FAILS = "fsm.version = 2 function fsm.migrate() error('no', 0) end"
    assert.equal("migrate from version 1: no", deploy(new "", FAILS))
    assert.matches("nothing reads `querys`", deploy(new "", "fsm.querys = { get = log }"))
    assert.matches("nothing reads `argument`", deploy(new "", "fsm.argument = { run = {} }"))
  end)
end)

describe("a module", function()
  it(
    "fails with advice if a nested call or on_deploy returns an error of its own form",
    function()
      for _, results in ipairs { "false, { code = 'no' }", "nil, 'no'", "nil, {}" } do
        local machine, body = new(A), "() return " .. results .. " end"
        assert.matches(
          "^a.on_deploy returned .* write error {",
          deploy(machine, A, "function M.on_deploy" .. body)
        )
        assert.is_true(deploy(machine, A, "function M.queries.odd" .. body))
        assert.matches(
          "^a.odd returned .* write error {",
          reply(machine, "run", "a.odd()").message
        )
      end
    end
  )

  it("gets errors of its timers with its own file and line", function()
    local machine = new(A)
    local wrong = "function M.commands.wrong(_, name, ctx) ctx[name](1000, 'ad') end"
    assert.is_true(deploy(machine, A, wrong))
    for _, name in ipairs { "at", "after", "every" } do
      assert.matches("^tally.lua:16: .*a%.ad", reply(machine, "a.wrong", name).message)
    end
  end)

  it("gets errors of ctx.sql with its own file and line", function()
    local machine = new(A)
    local wrong =
      "function M.commands.wrong(_, name, ctx) ctx.sql[name]('log', { m = 1 }, {}) end"
    assert.is_true(deploy(machine, A, wrong))
    for _, name in ipairs { "get", "insert", "put", "update", "delete", "range" } do
      assert.matches(
        "^tally.lua:16: a_log has no column 'm'",
        reply(machine, "a.wrong", name).message
      )
    end
  end)

  it(
    "has its own state, names, arguments, timers and tables, also if it is used twice",
    function()
      local machine = new(A .. B)
      assert.same({ "a.add", "a.later", "b.add", "b.later", "run" }, machine:names().commands)
      assert.same({ 1, 105, "b" }, {
        reply(machine, "a.add"),
        reply(machine, "b.add", { n = "5" }),
        reply(machine, "b.later", 2),
      })
      assert.same({ "a_log", "b_log" }, { machine:changes(2)[1][2], machine:changes(2)[2][2] })
      assert.equal("SELECT n FROM b_log", machine:sql().queries["b.all"])
      assert.equal("b.add", machine:advance { index = 3, time = 10 }[1].command)
      assert.same(
        { a = { sum = 1 }, b = { sum = 107 }, _modules = { a = 1, b = 1 } },
        machine:state()
      )
    end
  )

  it("can be called within a command, and a rejection rolls back only that call", function()
    local machine = new(A)
    local function run(code) return reply(machine, "run", code) end
    assert.same({ 1, 3, 3 }, run "return { a.add(), fsm.command('a.add', { n = 2 }), a.sum() }")
    assert.same(
      { { code = "nothing", from_module = "a", message = "nothing" }, 3 },
      run "return { select(2, pcall(a.add, { n = 0 })), a.sum() }"
    )
    assert.same(
      { "negative", 2, 3 },
      run "local _, err = pcall(a.add, { n = -1 }) return { err.code, err.sum, a.sum() }"
    )
    assert.matches(
      "a.add: the argument 'n' must be an integer",
      run "return a.add { n = 'x' }".message
    )
    assert.matches("a query cannot change the state", run "a.writes()".message)
    assert.matches("^tally.lua:11: attempt to index", run "a.add(); a.add { n = 13 }".message)
    assert.same({ { sum = 3 }, 2 }, { machine:state().a, #machine:changes(2) })
  end)

  it("is restored from a snapshot", function()
    local machine, restored = new(A), fsm.new()
    local hash = machine:snapshot_begin()
    assert.same({ "ok" }, { restored:restore_begin(app(A)) })
    restored:restore_feed((machine:snapshot_step(1 << 30)))
    assert.same({ "ok", 1 }, { restored:restore_finish({}, hash), reply(restored, "a.add") })
  end)

  it(
    "can be called from the app's init",
    function()
      assert.same(
        { a = { sum = 7 }, own = 7, _modules = { a = 1 } },
        new(A .. "function fsm.init() return { own = a.add { n = 7 } } end"):state()
      )
    end
  )

  for uses, expected in pairs {
    ["fsm = {} " .. A] = "fsm.lua:2: attempt to call .* begin with: "
      .. 'local fsm = require "moonclave.fsm"',
    [A .. A] = "fsm.lua:2: fsm.use: the name a is in use",
    ['fsm.use("A.b", tally)'] = "a name has lower%-case letters",
    ['fsm.use("a", "tally")'] = "a module is a table",
    ['fsm.use("a", true)'] = "the module's file returns nothing: end it with `return`",
    ['fsm.use("a", { comands = {} })'] = "the module a has a field `comands`, which nothing reads",
    ['fsm.use("a", { version = "1" })'] = "`version` must be of the type integer",
    ['fsm.use("a", { commands = { x = log }, queries = { x = log } })'] = "both a command and a query `x`",
    ['fsm.use("a", { init = log })'] = "a.init must return a table",
    [A .. 'fsm.expected_errors = { "b.held" }'] = "the app uses no module b",
    [A .. 'fsm.commands["a.add"] = log'] = "`commands` has `a.add` twice",
    [A .. "fsm.sql = { tables = { a_log = {} } }"] = "`tables` has `a_log` twice",
    [A .. "function fsm.init() return { a = 1 } end"] = "the key `a`, which belongs to the module",
    ['fsm.use("a", { checks = { x = log } })'] = "`checks` names `x`",
    ['fsm.use("a", { sql = { query = {} } })'] = "`sql` has no option `query`",
    [A .. 'fsm.queries["a.all"] = log'] = "`a.all` is both a query in Lua and a SELECT",
    ['fsm.use("f", require "moonclave.workflows").versions = { claim = 2 }'] = "replaces f.versions",
    ['fsm.use("f", require "moonclave.workflows").define = { claim = log }'] = "replaces f.define",
    ['fsm.use("f", require "moonclave.workflows").version = { claim = 2 }'] = "sets f.version, which",
    ['fsm.use("l", require "moonclave.limiter", { refund = "no" })'] = "`refund` must be true or false",
    ['fsm.use("a", tally, {}, { step = 2 })'] = "fsm.lua:2: fsm.use: put all options into one table",
    ['fsm.feed("f", { table = "t" }, { where = "0" })'] = "fsm.feed: put all options into one table",
    [A .. "a.add()"] = "calls `a.add` while it loads",
    [A .. "fsm.on_deploi = log"] = "nothing reads `on_deploi`: write `on_deploy`",
  } do
    it(
      "is rejected with the error: " .. expected,
      function()
        assert.matches(expected, (select(2, fsm.new():load(app(uses), {}, { index = 1 }))))
      end
    )
  end
end)

describe("a deploy of an app with modules", function()
  it("migrates each module by its own version", function()
    local machine = new(A)
    local V2 =
      "M.version = 2 function M.migrate(state, from) return { sum = state.sum + 10 * from } end"
    assert.same({ true, true }, { deploy(machine, A .. B, V2), deploy(machine, A .. B, V2) })
    assert.same(
      { a = { sum = 10 }, b = { sum = 100 }, _modules = { a = 2, b = 2 } },
      machine:state()
    )
    assert.matches(
      "of the module a from version 2: .* no rollback%[2%]",
      deploy(machine, A .. B)
    )
    assert.matches("no fsm.rollback%[1%]", deploy(machine, A .. B .. "fsm.version = 0", V2))
  end)

  it("rolls each module back with the code that runs, so that no migration repeats", function()
    local machine = new(B)
    local MIGRATE = "function M.migrate(state) return { sum = state.sum * 100 } end "
    local V2 = MIGRATE
      .. "M.version, M.rollback = 2, { [2] = function(s) return { sum = s.sum // 100 } end }"
    for _, row in ipairs { { V2, 10000, 2 }, { MIGRATE, 100, 1 }, { V2, 10000, 2 } } do
      assert.is_true(deploy(machine, B, row[1]))
      assert.same({ b = { sum = row[2] }, _modules = { b = row[3] } }, machine:state())
    end
  end)

  it("rolls the app back before its modules, and lets it remove a module", function()
    local machine = new(NO_TABLES .. A)
    local V2 = "M.version, M.rollback = 2, { [2] = function(s) s.sum = -s.sum return s end }"
    local UNDO =
      "fsm.version, fsm.rollback = 2, { [2] = function() return { own = a.add() } end } "
    assert.is_true(deploy(machine, NO_TABLES .. A .. UNDO, V2))
    assert.is_true(
      deploy(machine, NO_TABLES .. A .. "function fsm.migrate() error 'not called' end")
    )
    assert.same({ a = { sum = -1 }, own = 1, _modules = { a = 1 } }, machine:state())
    local REMOVE = "fsm.version, fsm.rollback = 2, { [2] = function(s) s.b = nil return s end }"
    assert.is_true(deploy(machine, NO_TABLES .. A .. B .. REMOVE))
    assert.is_true(deploy(machine, NO_TABLES .. A))
    assert.same({ a = { sum = -1 }, own = 1, _modules = { a = 1 } }, machine:state())
  end)

  it("removes a module only if the app's migrate deletes its data", function()
    local machine = new(NO_TABLES .. A .. B)
    assert.matches(
      "no longer uses the module b, whose data is still there",
      deploy(machine, NO_TABLES .. A)
    )
    assert.is_true(
      deploy(
        machine,
        NO_TABLES .. A .. "fsm.version = 2 function fsm.migrate() return { own = a.add() } end"
      )
    )
    assert.same({ a = { sum = 1 }, own = 1, _modules = { a = 1 } }, machine:state())
  end)

  it(
    "returns to a plain app only if no module is left, or migrate takes over the data",
    function()
      local function to_plain(machine, fields)
        local plain = fsm.bundle { ["fsm.lua"] = "return { commands = {}, " .. fields .. " }" }
        local code, text = machine:upgrade(plain, { index = 3, time = 0 })
        return code == "ok" or text
      end
      local machine = new(NO_TABLES .. A)
      assert.matches("no longer uses moonclave.fsm", to_plain(machine, "version = 1"))
      assert.matches(
        "no longer uses moonclave.fsm",
        to_plain(machine, "version = 2, migrate = copy")
      )
      assert.equal(1, reply(machine, "a.add"))
      assert.is_true(
        to_plain(
          machine,
          "version = 2, migrate = function(state) state._modules = nil return state end"
        )
      )
      assert.same({ a = { sum = 1 } }, machine:state())
      assert.is_true(to_plain(new "", "version = 1"))
    end
  )

  it("adds a module to a plain app, unless its name clashes with the app's data", function()
    local machine =
      support.machine "return { commands = {}, init = function() return { a = { 5 } } end }"
    assert.matches("the new module a needs state.a", deploy(machine, A))
    assert.is_true(
      deploy(
        machine,
        A .. "function fsm.migrate(state) state.c, state.a = state.a, nil return state end"
      )
    )
    assert.same({ a = { sum = 0 }, c = { 5 }, _modules = { a = 1 } }, machine:state())
  end)

  it("runs on_deploy each time, which may change the state or reject the deploy", function()
    local machine = new(A)
    local HOOK = "function M.on_deploy(s) s.sum = s.sum + 1 "
      .. 'if s.sum > 2 then error { code = "enough", message = "enough" } end end'
    assert.same(
      { true, true, "enough" },
      { deploy(machine, A, HOOK), deploy(machine, A, HOOK), deploy(machine, A, HOOK) }
    )
    assert.equal(
      "mine",
      deploy(machine, A .. 'function fsm.on_deploy() a.add() error("mine", 0) end')
    )
    assert.equal(2, machine:state().a.sum)
    assert.error_matches(
      function() support.machine "return { commands = {}, on_deploy = log }" end,
      "moonclave.fsm"
    )
  end)
end)

describe("a timer of a module", function()
  it(
    "has its arguments checked when it is set",
    function()
      assert.matches(
        "tally.lua:%d+: the command 'a.add' would reject this timer",
        reply(new(A), "a.later", "many").message
      )
    end
  )
end)

describe("fsm.sql of moonclave.fsm", function()
  local T = '{ key = { "n" }, columns = { n = "integer" } } '

  it("takes tables and queries without a line that creates it", function()
    local sql =
      new("fsm.sql.tables.t = " .. T .. 'fsm.sql.queries.all = "SELECT n FROM t"'):sql()
    assert.same({ "n" }, sql.tables.t.key)
    assert.same({ all = "SELECT n FROM t" }, sql.queries)
  end)

  it("gives an app without tables no schema", function()
    local machine = new ""
    assert.is_nil(machine:sql())
    assert.same({ {}, "" }, { machine:changes(1) })
  end)

  it("can be assigned whole, unless that discards an entry", function()
    local whole = "fsm.sql = { tables = { u = " .. T .. "} } "
    assert.is_table(new(whole):sql().tables.u)
    for earlier, entry in pairs {
      ["fsm.sql.tables.t = " .. T] = "tables.t",
      ["fsm.sql = { tables = { t = " .. T .. "} } "] = "tables.t",
      ['fsm.sql.queries.one = "SELECT 1" '] = "queries.one",
    } do
      local _, message = fsm.new():load(app(earlier .. whole), {}, { index = 1, time = 0 })
      assert.matches(
        "fsm.lua:2: this assignment to fsm.sql would discard fsm.sql." .. entry,
        message
      )
    end
  end)
end)
