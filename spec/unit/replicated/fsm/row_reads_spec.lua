-- ctx.sql.get, insert, update and range, and the defaults of columns. Most of these machines have
-- no file, so all their rows are among the unwritten changes.
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local problems = require "support.units.problems"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = %d }
fsm.sql = { tables = { t = { key = { "owner", "n" }, columns = {
  owner = "string", n = "integer", value = "integer", memo = "string?", %s } } } }
local function run(state, code, ctx)
  local head = "local state, sql, KEY, A = ... "
  return assert(load(head .. code))(state, ctx.sql, { owner = "a", n = 1 }, { owner = "a" })
end
fsm.commands.run, fsm.queries.ask = run, run
fsm.use("m", {
  sql = { tables = { t = { key = { "n" }, columns = { n = "integer", memo = "string?" } } } },
  commands = { run = run }, queries = { ask = run },
})
function fsm.init(_, ctx)
  for _, owner in ipairs { "ab", "a" } do
    for _, n in ipairs { 300, -1, 1 } do ctx.sql.put("t", { owner = owner, n = n, value = 5 }) end
  end
  return {}
end
function fsm.migrate(state, _, ctx)
  state.migrated = ctx.sql.get("t", { owner = "a", n = 1 })
  return state
end
return fsm]]

local function app(column, version)
  return fsm.bundle { ["fsm.lua"] = SOURCE:format(version or 1, column or "") }
end

describe("ctx.sql", function()
  local machine, index

  local function apply(code, name)
    index = index + 1
    return machine:apply({ index = index }, name or "run", code)
  end
  local function result(outcome, reply)
    assert.equal("ok", outcome, type(reply) == "table" and reply.message or nil)
    return reply
  end
  local function run(code, name) return result(apply(code, name)) end
  local function get() return result(machine:query("ask", "return sql.get('t', KEY)")) end
  local function deploy(column)
    index = index + 1
    return machine:upgrade(app(column, index), { index = index })
  end

  before_each(function()
    machine, index = fsm.new(), 1
    assert.same({ "ok" }, { machine:load(app(), {}, { index = 1, time = 0 }) })
  end)

  it("get returns a copy of the declared columns, or nil", function()
    run "sql.get('t', KEY).value = 6"
    assert.same({ owner = "a", n = 1, value = 5 }, get())
    assert.is_true(run "return sql.get('t', { owner = 'a', n = 2 }) == nil")
    assert.is_true(run "sql.delete('t', KEY) return sql.get('t', KEY) == nil")
  end)

  it("put and update accept a row that was read", function()
    run "sql.put('t', sql.get('t', KEY)) sql.update('t', KEY, sql.get('t', KEY))"
    assert.same({ owner = "a", n = 1, value = 5 }, get())
  end)

  it("insert rejects the command if the key exists, and accepts a deleted key", function()
    local INSERT, hash = "sql.insert('t', { owner = 'a', n = 1, value = 6 })", machine:hash()
    local _, reply = apply("state.x = 1 " .. INSERT)
    assert.same(
      { code = "duplicate", message = "t already has a row with this key", table = "t" },
      reply
    )
    assert.same({ hash, 5 }, { machine:hash(), get().value })
    run("sql.delete('t', KEY) " .. INSERT)
    assert.equal(6, get().value)
  end)

  it("insert sees the command's own rows, and a module can catch its error", function()
    local twice =
      "sql.insert('t', { n = 1 }) return select(2, pcall(sql.insert, 't', { n = 1 }))"
    assert.equal("duplicate", run(twice, "m.run").code)
  end)

  it("update keeps the other columns, and clears a column that is null", function()
    run "sql.update('t', KEY, { memo = 'x' }) sql.update('t', KEY, { value = 6 })"
    assert.same({ 6, "x" }, { get().value, get().memo })
    run "sql.update('t', KEY, { memo = null })"
    assert.same({ 6 }, { get().value, get().memo })
  end)

  for arguments, expected in pairs {
    ["'all'"] = "a-1 a1 a300 ab-1 ab1 ab300",
    ["A"] = "a-1 a1 a300",
    ["A, { from = 1, to = 300 }"] = "a1 a300",
    ["A, { from = -math.huge, to = math.huge }"] = "a-1 a1 a300",
    ["A, { from = 2, to = 1 }"] = "",
    ["A, { limit = 0 }"] = "",
    ["A, { reverse = true, limit = 2 }"] = "a300 a1",
    ["A, { after = 1 }"] = "a300",
    ["A, { after = null }"] = "a-1 a1 a300",
    ["A, { after = -5, from = 1 }"] = "a1 a300",
    ["A, { after = KEY, reverse = true }"] = "a-1",
    ["{ owner = 'ab' }, { after = KEY }"] = "ab-1 ab1 ab300",
    ["'all', { after = sql.get('t', KEY), limit = 2 }"] = "a300 ab-1",
    ["'all', { after = 'a' }"] = "ab-1 ab1 ab300",
    ["'all', { to = 'a', reverse = true }"] = "a300 a1 a-1",
  } do
    it(("range(%s) returns the rows [%s]"):format(arguments, expected), function()
      local code = "local keys = {} for row in sql.range('t', %s) do "
        .. "keys[#keys + 1] = row.owner .. row.n end return table.concat(keys, ' ')"
      assert.equal(expected, run(code:format(arguments)))
    end)
  end

  it(
    "range sees the writes of its own loop",
    function()
      assert.same(
        { -1, 2, 300 },
        run [[
      local seen = {}
      for row in sql.range('t', A) do
        seen[#seen + 1] = row.n
        sql.delete('t', KEY)
        sql.put('t', { owner = 'a', n = 2, value = 0 })
      end
      return seen]]
      )
    end
  )

  for call, message in pairs {
    ["get('u', KEY)"] = "fsm.sql.tables has no table 'u'",
    ["get('t', 1)"] = "a table such as { owner = ... } expected, got number",
    ["range('t')"] = 'the first columns of a key, or "all" expected, got nil',
    ["get('t', A)"] = "t.n is missing",
    ["get('t', { owner = 'a', n = '1' })"] = "t.n must be an integer, but it is a string",
    ["get('t', { owner = 'a', m = 1 })"] = "t has no column 'm'",
    ["get('t', { owner = 'a', n = 1, value = 5 })"] = "rows are found by their key",
    ["insert('t', A)"] = "t.n must be an integer, but it is missing",
    ["insert('t', { owner = 'z', n = 1 })"] = "t.value must be an integer",
    ["update('t', KEY)"] = "table expected",
    ["update('t', { owner = 'z', n = 1 }, {})"] = "t has no row with this key",
    ["update('t', KEY, { n = 2 })"] = "an update cannot change the key",
    ["update('t', KEY, { memo = 'x', other = 1 })"] = "t has no column 'other'",
    ["update('t', KEY, { memo = 'x', value = null })"] = "t.value must be an integer",
    ["range('t', {})"] = 't.owner is missing from the prefix: for the whole table, pass "all"',
    ["range('t', { n = 1 })"] = "t.owner is missing",
    ["range('t', KEY)"] = "a whole key is one row: use ctx.sql.get",
    ["range('t', A, { limit = -1 })"] = "the option `limit` is not valid",
    ["range('t', A, { offset = 1 })"] = "the option `offset` is not valid",
    ["range('t', A, { from = 'x' })"] = "t.n must be an integer",
    ["range('t', A, { from = math.huge })"] = "t.n must be an integer",
    ["range('t', A, { after = {} })"] = "t.n must be an integer",
    ["range('t', 'all', { after = A })"] = "t.n must be an integer, but it is missing",
  } do
    it(call .. " raises an error and changes nothing, even if it is caught", function()
      local hash, row = machine:hash(), get()
      local outcome, reply =
        apply("state.x = 1 sql.update('t', KEY, { value = 6 }) sql." .. call)
      assert.same({ "command_failed", {} }, { outcome, (machine:changes(index)) })
      assert.matches(message, reply.message, 1, true)
      run("pcall(function() sql." .. call .. " end)")
      assert.same({ {}, hash, row }, { machine:changes(index), machine:hash(), get() })
    end)
  end

  it("treats a read record with a malformed row like a missing record", function()
    local READ = "return sql.range('t', A)().n"
    assert.equal(-1, run(READ))
    local record = machine:reads(index)
    local function replay(stored)
      machine:follow_rows(function(lookup) return lookup.applied + 1, stored end, index)
      return (apply(READ))
    end
    assert.equal("ok", replay(record))
    for _, ending in ipairs { "\xc1", "\x91" } do
      assert.equal("timeout", replay(record:sub(1, -2) .. ending))
    end
  end)

  for _, reverse in ipairs { false, true } do
    describe(reverse and "a reverse range over a file" or "a range over a file", function()
      local ROWS = 500
      local loaded
      -- Returns the key of the row at this position of the range.
      local function nth(position) return reverse and ROWS + 1 - position or position end
      local function with_first(code, ...)
        local head =
          "local function first() return sql.range('m_t', 'all', { reverse = %s })().n end "
        return head:format(reverse) .. code:format(...)
      end

      before_each(function()
        loaded = 0
        machine:follow_rows(function(lookup)
          local rows = {}
          for position = 1, ROWS do
            local key = (">zBi8"):pack("m_t", 1, nth(position) ~ math.mininteger)
            if key >= lookup.low and key < lookup.high then
              rows[#rows + 1] = channel.pack { 1, position, "memo", nth(position) }
            end
            if #rows == lookup.limit then break end
          end
          loaded = loaded + #rows
          return lookup.base, table.concat(rows), #rows == lookup.limit
        end, index)
      end)

      for limit, wanted in pairs { [0] = 0, [1] = 2, [5] = 5, [20] = 20, [100] = 100 } do
        it(("loads %d rows for a limit of %d"):format(wanted, limit), function()
          local code = "local n = 0 for _ in sql.range('m_t', 'all', { reverse = %s, limit = %d }) "
            .. "do n = n + 1 end return n"
          assert.equal(limit, run(code:format(reverse, limit)))
          assert.equal(wanted, loaded)
        end)
      end

      local TAKE = "for _ = 1, 100 do sql.delete('m_t', { n = first() }) end "

      it("does not load the rows again that were taken from a queue", function()
        run(with_first(TAKE))
        assert.equal(nth(201), run(with_first(TAKE .. "return first()")))
        assert.is_true(loaded <= 201 * 16, loaded)
      end)

      it("finds rows that return to a queue by a rollback or a put", function()
        assert.equal("command_failed", (apply(with_first(TAKE .. "error 'no'"))))
        assert.equal(nth(1), run(with_first "return first()"))
        assert.equal(
          nth(7),
          run(with_first(TAKE .. "sql.put('m_t', { n = %d }) return first()", nth(7)))
        )
      end)

      it("skips a deleted range, but finds a row that was put there later", function()
        run "sql.delete('m_t', 'all') sql.put('m_t', { n = 250 })"
        assert.equal(250, run(with_first "return first()"))
        assert.is_true(loaded <= 16, loaded)
      end)
    end)
  end

  it("update fails in a query", function()
    local _, reply = machine:query("ask", "sql.update('t', KEY, {})")
    assert.matches("a query cannot write rows", reply.message)
  end)

  it("reads a module's own tables in its commands and queries", function()
    run("sql.put('t', { n = 1 }) sql.update('t', { n = 1 }, { memo = 'own' })", "m.run")
    assert.equal("own", run("return sql.get('t', { n = 1 }).memo", "m.run"))
    assert.equal("own", result(machine:query("m.ask", "return sql.range('t', 'all')().memo")))
    assert.equal("own", run "return sql.get('m_t', { n = 1 }).memo")
  end)

  it("cannot read in a health function", function()
    local c <close> = problems.start [[
      fsm.sql = { tables = { t = { key = { "n" }, columns = { n = "integer" } } } }
      function fsm.commands.nothing() end
      function fsm.health(_, ctx) ctx.sql.get("t", { n = 1 }) end]]
    local _, problem = problems.of(c)
    assert.matches("a health function cannot read rows", problem.detail)
  end)

  for kind, default in pairs {
    boolean = false,
    bytes = "\0\255",
    integer = math.mininteger,
    number = 2,
    string = "it's",
  } do
    it(
      "gives the default of a new " .. kind .. " column to old rows and missing values",
      function()
        assert.equal("ok", (deploy(("x = { type = %q, default = %q }"):format(kind, default))))
        assert.same({ default, default }, { get().x, run "return state.migrated.x" })
        run "sql.put('t', { owner = 'a', n = 1, value = 0 })"
        assert.equal(default, get().x)
      end
    )
  end

  it(
    "keeps the values of old rows when a default changes, until they are set to null",
    function()
      assert.equal("ok", (deploy 'x = { type = "integer", default = 1 }'))
      assert.equal("ok", (deploy 'x = { type = "integer", default = 2 }'))
      assert.equal(1, get().x)
      run "sql.update('t', KEY, { x = null })"
      assert.equal(2, get().x)
    end
  )

  for column, message in pairs {
    ['x = { type = "integer", default = "1" }'] = 'x.default must fit the type "integer"',
    ['x = { type = "number", default = 0.5 }'] = "Numbers must be whole",
    ['x = { type = "string", default = ("x"):rep(1025) }'] = "at most 1024 bytes",
    ['x = { type = "string?", default = "" }'] = "cannot have a ?",
    ['x = { type = "integer", initial = 1 }'] = "has no option `initial`",
    ['x = { type = "integer" }'] = "or give it a default",
    ['n = { type = "integer", default = 1 }'] = "the column `n` cannot have a default",
  } do
    it("keeps its tables if a deploy declares " .. column, function()
      local hash, row = machine:hash(), get()
      assert.matches(message, select(2, deploy(column)), 1, true)
      assert.same({ hash, row }, { machine:hash(), get() })
    end)
  end
end)

describe("the unwritten rows of a table", function()
  local COUNT = 70 -- so that some tables share a bit (table_bit in rows/overlay/map.c)
  local APP = [[
local tables = {}
local function declare(name, from)
  tables[name] = { key = { "id" }, columns = { id = "integer" }, renamed_from = from }
end
for i = 11, %d do declare("t" .. i) end
%s
local function run(_, code, ctx) return assert(load("local sql = ... " .. code))(ctx.sql) end
return { sql = { tables = tables }, commands = { run = run } }]]
  local machine, index

  local function with(text) return fsm.bundle { ["fsm.lua"] = APP:format(COUNT + 10, text) } end
  local function entry()
    index = index + 1
    return { index = index }
  end
  local function run(code, ...) return machine:apply(entry(), "run", code:format(...)) end
  local function assert_row(name, id)
    local code, row = run("return sql.get(%q, { id = %d })", name, id)
    assert.same({ "ok", { id = id } }, { code, row })
  end

  before_each(function()
    machine, index = fsm.new(), 0
    assert.equal("ok", machine:load(with "", {}, entry()))
    local FILL = "for i = 11, %d do sql.put('t' .. i, { id = i }) end"
    assert.equal("ok", (run(FILL, COUNT + 10)))
    assert_row("t12", 12)
  end)

  it("are found after other tables were read", function()
    for i = COUNT + 10, 11, -1 do
      assert_row("t" .. i, i)
    end
  end)

  it("are found after a deploy has changed the order of the tables", function()
    local RENAME = "tables.t40 = nil declare('b', 't40') declare 'a'"
    assert.equal("ok", (machine:upgrade(with(RENAME), entry())))
    assert_row("b", 40)
    assert_row("t12", 12)
    assert_row("t11", 11)
  end)

  it("are found after a command that has deleted them fails", function()
    local FAIL = "sql.delete('t20', 'all') assert(not sql.get('t20', { id = 20 })) error 'no'"
    assert.matches(": no$", select(2, run(FAIL)).message)
    assert_row("t20", 20)
  end)
end)
