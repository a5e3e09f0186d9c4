-- SQL tables as the machine sees them: the declaration, the changes of each entry, retention, and
-- other schemas.
local fsm = require "native.machine"

local null = fsm.null
local SCHEMA, PUT, DELETE, EXPIRE = 0, 1, 2, 3

local ENTRIES =
  [[entries = { key = { "account", "n" }, columns = { account = "string", n = "integer",
  data = "bytes?", memo = "string?", rate = "number?", seen = "boolean?" } }]]
local LOG = 'log = { key = { "id" }, columns = { id = "integer" }, keep_ms = %d }'

-- An app with these tables, whose command and query run the code that they are given.
local function app(tables, more)
  return fsm.bundle {
    ["fsm.lua"] = ([[
local function run(state, code, ctx)
  return assert(load("local state, ctx, put, delete = ... " .. code))(state, ctx, ctx.sql.put, ctx.sql.delete)
end
local fsm = { commands = { run = run }, queries = { run = run }, sql = %s }
%s
return fsm]]):format(tables and "{ tables = { " .. tables .. " } }" or "nil", more or ""),
  }
end

local function new(tables, settings, more)
  local machine = fsm.new(settings)
  assert.same(
    { "ok" },
    { machine:load(app(tables or ENTRIES, more), {}, { index = 1, time = 0 }) }
  )
  return machine
end

-- Applies code as the entry 2, or as `entry`. Returns its changes, its code and its reply.
local function run(machine, code, entry)
  entry = entry or { index = 2 }
  local outcome, reply = machine:apply(entry, "run", code)
  return machine:changes(entry.index), outcome, reply
end

local function entry_row(index, number, account, n)
  return { PUT, "entries", index, number, account, null, null, n, null, null }
end

local function restored(machine, bundle)
  local hash, copy = machine:snapshot_begin(), fsm.new()
  assert.equal("ok", copy:restore_begin(bundle))
  assert.equal("ok", copy:restore_feed((machine:snapshot_step(1 << 30))))
  machine:snapshot_end()
  assert.equal("ok", copy:restore_finish({}, hash))
  return copy
end

describe("fsm.sql", function()
  it("emits the schema as an app's first change, before the rows of init", function()
    local machine = new(
      't = { columns = { b = "string?", a = "integer" }, key = { "a" }, '
        .. 'indexes = { { "b", "a" } } }',
      nil,
      'function fsm.init(_, ctx) ctx.sql.put("t", { a = 7 }) return {} end'
    )
    local schema = {
      t = {
        key = { "a" },
        indexes = { { "b", "a" } },
        columns = {
          { name = "a", type = "integer", optional = false },
          { name = "b", type = "string", optional = true },
        },
      },
    }
    assert.same({ { SCHEMA, schema }, { PUT, "t", 1, 1, 7, null } }, (machine:changes(1)))
    assert.same({ tables = schema, queries = {} }, machine:sql())
  end)

  it("emits the same bytes, however the tables of the declaration are tagged", function()
    local plain = 't = { columns = { a = "integer" }, key = { "a" } }'
    local tagged = plain:gsub('{ "a" }', "moonclave.object %0, indexes = moonclave.object {}")
      .. " }, queries = {"
    assert.equal(select(2, new(plain):changes(1)), select(2, new(tagged):changes(1)))
  end)

  it("adds no changes and nothing to the hash if an app does not declare it", function()
    local plain = fsm.new()
    assert.equal("ok", plain:load(app(nil), {}))
    assert.same({ {}, "" }, { plain:changes(1) })
    assert.equal(fsm.new():hash(), plain:hash())
    assert.matches(
      "fsm.sql.tables has no table 't'",
      select(3, run(plain, "put('t', {})")).message
    )
  end)

  local T = 't = { columns = { id = "integer", x = "number", o = "string?" }, %s }'
  for tables, message in pairs {
    [""] = "sql.tables must have a table by name",
    ["T = {}"] = "sql.tables.T: a name has up to 63 lower-case letters",
    ["sqlite_x = {}"] = "sql.tables.sqlite_x: SQLite reserves this name",
    ["json_each = {}"] = "sql.tables.json_each: SQLite reserves this name",
    ["t = 1"] = "sql.tables.t must be a table with columns, key",
    ["t = {}"] = "sql.tables.t.columns must be a table of names and types",
    ['t = { columns = { _index = "integer" } }'] = "columns._index: a name has",
    ['t = { columns = { rowid = "integer" } }'] = "columns.rowid: SQLite reserves this name",
    ['t = { columns = { a = "text" } }'] = 'columns.a: a type is "boolean", "bytes"',
    [T:format ""] = "sql.tables.t.key must be a list of 1 to 16 columns",
    [T:format 'key = "id"'] = "sql.tables.t.key must be a list",
    [T:format 'key = { "di" }'] = "key: the table has no column `di`",
    [T:format 'key = { "id", "id" }'] = "key has the column `id` twice",
    [T:format 'key = { "x" }'] = 'the column `x` must be "integer" or "string"',
    [T:format 'key = { "o" }'] = 'the column `o` must be "integer" or "string", without ?',
    [T:format 'key = { "id" }, index = {}'] = "sql.tables.t has no option `index`",
    [T:format 'key = { "id" }, indexes = { { "_index" } }'] = "is allowed only in the index",
    [T:format 'key = { "id" }, indexes = { "x" }'] = "indexes[1] must be a list",
    [T:format 'key = { "id" }, indexes = { { "x", unique = true } }'] = "indexes[1] has options",
    [T:format 'key = { "id" }, indexes = { { "x" }, { "x" } }'] = "has the index on x twice",
    [T:format 'key = { "id" }, keep_ms = 0'] = "keep_ms must be a whole number",
    [T:format 'key = { "id" }' .. " }, queries = { q = 1"] = "sql.queries.q must be a string",
    [T:format 'key = { "id" }' .. " }, query = {"] = "sql has no option `query`",
  } do
    it("is rejected with the error: " .. message, function()
      local code, text = fsm.new():load(app(tables), {})
      assert.equal("script_error", code)
      assert.matches(message, text, 1, true)
    end)
  end
end)

describe("ctx.sql.put", function()
  it("gives each row ctx.index and its number in the entry", function()
    local changes = run(
      new(),
      "for n = 1, 2 do put('entries', { account = 'a', n = n }) end",
      { index = 5, fence_offset = 1000 }
    )
    assert.same({ entry_row(1005, 1, "a", 1), entry_row(1005, 2, "a", 2) }, changes)
  end)

  it(
    "accepts a table of the state, and null for a missing value",
    function()
      assert.same(
        { entry_row(2, 1, "a", 1) },
        (
          run(
            new(),
            "state.row = { account = 'a', n = 1, memo = null } put('entries', state.row)"
          )
        )
      )
    end
  )

  it("converts numbers itself, so that SQLite never does", function()
    local function bytes(n, rate)
      local machine = new()
      local code =
        "put('entries', { account = '', n = %s, rate = %s, data = '\\255\\0', seen = false })"
      run(machine, code:format(n, rate))
      return select(2, machine:changes(2))
    end
    assert.equal(
      "\x9a\x01\xa7entries\2\1\xa0\xc4\2\255\0\xc0\1\xcb\0\0\0\0\0\0\0\0\xc2",
      bytes("1", "0.0")
    )
    assert.equal(bytes("1", "0.0"), bytes("1.0", "-0.0"))
    assert.equal(bytes("1", "3.0"), bytes("1", "3"))
  end)

  it("suggests an optional type for a missing column, unless it is in the key", function()
    local tables = 't = { columns = { id = "integer", name = "string" }, key = { "id" } }'
    local function message_of(code) return select(3, run(new(tables), code)).message end
    assert.matches('t.name .* is missing: .* as "string%?"', message_of "put('t', { id = 1 })")
    assert.not_matches('%?"', message_of "put('t', { name = 'a' })")
  end)

  for row, message in pairs {
    ["{ account = 'a' }"] = "entries.n must be an integer, but it is missing",
    ["{ account = 'a', n = '1' }"] = "entries.n must be an integer, but it is a string",
    ["{ account = 'a', n = 1.5 }"] = "entries.n must be an integer, but it is 1.5",
    ["{ account = 'a', n = 4.35 * 100 }"] = "but it is 435.0: round it",
    ["{ account = 'a', n = 2^63 }"] = "entries.n must be an integer, but it is 9.2",
    ["{ account = 'a', n = 2^53 }"] = "a larger one may have been rounded",
    ["{ account = 'a', n = -1e18 }"] = "but it is -1e+18: a float must be whole and below 2^53",
    ["{ account = 0.1 + 0.2, n = 1 }"] = "entries.account must be a string of UTF-8 without a "
      .. "zero byte, but it is 0.3",
    ["{ account = '\\255', n = 1 }"] = "but it is a binary string",
    ["{ account = 'a\\0b', n = 1 }"] = "but it is a binary string",
    ["{ account = 'a', n = 1, memo = {} }"] = "but it is a table",
    ["{ account = 'a', n = 1, seen = 1 }"] = "entries.seen must be true or false, but it is 1",
    ["{ account = 'a', n = 1, rate = 0/0 }"] = "must be a finite number that a float holds "
      .. "exactly, but it is NaN",
    ["{ account = 'a', n = 1, rate = 1/0 }"] = "but it is inf",
    ["{ account = 'a', n = 1, rate = (1 << 53) + 1 }"] = "but it is 9007199254740993",
    ["{ account = 'a', n = 1, zz = 1, mm = 2, yy = 3 }"] = "entries has no column 'mm'",
    ["{ account = 'a', n = 1, _other = 1 }"] = "entries has no column '_other'",
    ["{ account = 'a', n = 1, memo = type }"] = "a function is not plain data",
    ["{ 'a', 1 }"] = "a table of names and values expected",
    ["{ 'a', n = 1 }"] = "a table of names and values expected",
    ["nil"] = "a table such as { account = ... } expected, got nil",
  } do
    it("fails the whole command for " .. row, function()
      local machine = new()
      local hash = machine:hash()
      local changes, code, reply = run(
        machine,
        "state.x = 1 put('entries', { account = 'a', n = 1 }) put('entries', " .. row .. ")"
      )
      assert.same({ {}, "command_failed", hash }, { changes, code, machine:hash() })
      assert.matches(message, reply.message, 1, true)
    end)
  end

  it("rejects a row above 16 MiB, even if the other limits allow it", function()
    local machine = new(nil, {
      value_bytes_max = 64 << 20,
      command_steps_max = 1 << 30,
    })
    local _, _, reply = run(
      machine,
      "put('entries', { account = 'a', n = 1, data = ('x'):rep(1024):rep(16384) })"
    )
    assert.matches("entries: a row has at most 16 MiB", reply.message)
  end)

  it(
    "writes nothing of an invalid row whose error is caught",
    function()
      assert.same(
        { entry_row(2, 1, "a", 2) },
        (
          run(
            new(),
            "pcall(put, 'entries', { account = 'a', n = 1, seen = 0 }) put('entries', "
              .. "{ account = 'a', n = 2 })"
          )
        )
      )
    end
  )

  it("is rolled back if the command is rejected, and fails in a query", function()
    local machine, code =
      new(), "put('entries', { account = 'a', n = 1 }) error { code = 'no' }"
    assert.same({ {}, "rejected" }, { table.unpack({ run(machine, code) }, 1, 2) })
    assert.matches("a query cannot write rows", select(2, machine:query("run", code)).message)
  end)

  it(
    "is rejected while disk space is low, unless it calls ctx.exceed_limit; a delete works",
    function()
      local machine, entry = new(), { index = 2, no_growth = true }
      local changes, code, reply =
        run(machine, "put('entries', { account = 'a', n = 1 })", entry)
      assert.same({ {}, "state_full" }, { changes, code })
      assert.matches("no space for more rows", reply.message)
      assert.equal(1, #run(machine, "delete('entries', { account = 'a', n = 1 })", entry))
      local exceeds = "ctx.exceed_limit(1) put('entries', { account = 'a', n = 1 })"
      assert.equal(1, #run(machine, exceeds, { index = 3, no_growth = true }))
    end
  )

  it("counts against the step limit", function()
    local code =
      "local row = { account = ('x'):rep(1000), n = 1 } for _ = 1, 2000 do put('entries', row) end"
    assert.equal(2000, #run(new(), code))
    assert.matches(
      "command_steps_max",
      select(3, run(new(nil, { command_steps_max = 200000 }), code)).message
    )
  end)

  it("changes the state's hash, also after a snapshot, but not the state's size", function()
    local a, b = new(), new()
    local bytes = a:bytes()
    run(a, "put('entries', { account = 'a', n = 1 })")
    run(b, "put('entries', { account = 'a', n = 2 })")
    local copy = restored(a, app(ENTRIES))
    assert.same({}, (copy:changes(1)))
    for _, machine in ipairs { a, b, copy } do
      run(machine, "put('entries', { account = 'a', n = 3 })", { index = 3 })
    end
    assert.not_equal(a:hash(), b:hash())
    assert.same({ a:hash(), bytes }, { copy:hash(), a:bytes() })
  end)

  it(
    "numbers the rows of timers and a command consecutively, skipping failed commands",
    function()
      local machine, put = new(), "put('entries', { account = 'a', n = %d }) %s"
      run(
        machine,
        ("ctx.at(10, 'run', %q) ctx.at(10, 'run', %q)"):format(
          put:format(1, ""),
          put:format(2, "error 'x'")
        )
      )
      machine:advance { index = 3, time = 10 }
      run(machine, put:format(3, "") .. put:format(5, ""), { index = 3, time = 10 })
      assert.same(
        { entry_row(3, 1, "a", 1), entry_row(3, 2, "a", 3), entry_row(3, 3, "a", 5) },
        (machine:changes(3))
      )
      assert.same({}, (machine:changes(4)))
    end
  )

  it("writes each row once when the command is repeated in the background", function()
    local whole, limited, code =
      new(), new(), "for n = 1, 300 do put('entries', { account = 'a', n = n }) end"
    limited:set_run_limits(2500)
    assert.same({ run(whole, code) }, { run(limited, code) })
    assert.same({ 1, whole:hash() }, { limited:set_run_limits(2500), limited:hash() })
  end)
end)

describe("ctx.sql.delete", function()
  for arguments, change in pairs {
    ["{ account = 'a', n = 1.0 }"] = { DELETE, "entries", null, null, "a", 1 },
    ["{ account = 'a' }, 'all'"] = { DELETE, "entries", null, null, "a" },
    ["{ account = 'a' }, { from = 2, to = 9 }"] = { DELETE, "entries", 2, 9, "a" },
    ["'all', { from = -math.huge, to = 'm' }"] = { DELETE, "entries", null, "m" },
    ["'all'"] = { DELETE, "entries", null, null },
  } do
    it(
      "accepts " .. arguments,
      function() assert.same({ change }, (run(new(), "delete('entries', " .. arguments .. ")"))) end
    )
  end

  for arguments, message in pairs {
    ["{ account = 'a' }"] = "entries.n is missing from the key: give the whole key, "
      .. "or its first columns and a range",
    ["{}, {}"] = 'entries.account is missing from the prefix: for the whole table, pass "all"',
    ["{ account = nil }, 'all'"] = "entries.account is missing from the prefix",
    ["{ account = 'a' }, { n = 'all' }"] = 'the option `n` is not valid: a range is "all" or',
    ["{ account = 'a' }, {}"] = "both `from` and `to`",
    ["{ account = 'a' }, { from = 1, to = nil }"] = "both `from` and `to`",
    ["{ account = 'a' }, { from = nil, to = 1 }"] = "both `from` and `to`",
    ["{ account = 'a' }, { from = math.huge, to = 1 }"] = "must be an integer",
    ["{ n = 1 }, { to = 'z' }"] = "entries.account is missing",
    ["{ account = 'a', memo = 'x' }, {}"] = "entries.n is missing, and other columns are given: "
      .. "ctx.sql finds rows only by",
    ["{ account = 'a', n = 1, memo = 'x' }"] = "rows are found by their key",
    ["{ account = 'a', n = 1 }, {}"] = "a whole key is one row",
    ["{ account = 'a', n = { to = 5 } }"] = "entries.n must be an integer, but it is a table",
    ["{ account = 'a' }, { from = 1, to = 'x' }"] = "an integer, but it is a string",
    ["{ account = 'a' }, { limit = 1 }"] = "the option `limit` is not valid",
  } do
    it("rejects " .. arguments, function()
      local changes, _, reply =
        run(new(), "return select(2, pcall(delete, 'entries', " .. arguments .. "))")
      assert.same({}, changes)
      local _, _, failure = run(new(), ("error(%q)"):format(reply))
      assert.matches(message, failure.message, 1, true)
    end)
  end

  it("needs the range's column if a longer prefix could have lost a value", function()
    local machine = new [[t = { key = { "a", "b", "c" },
      columns = { a = "integer", b = "integer", c = "integer" } }]]
    local function failure(code) return select(3, run(machine, code)).message end
    assert.matches(
      "t.b needs a value in the prefix",
      failure "delete('t', { a = 1, b = nil }, 'all')"
    )
    for _, call in ipairs { "delete", "ctx.sql.range" } do
      assert.matches(
        "the column after this prefix is 'b'",
        failure(call .. "('t', { a = 1, b = nil }, { column = 'c', from = 2, to = 3 })")
      )
    end
    local range = "('t', { a = 1 }, { column = 'b', from = 2, to = 3 })"
    assert.same(
      { { DELETE, "t", 2, 3, 1 } },
      (
        run(
          machine,
          "ctx.sql.range" .. range .. " ctx.sql.range('t', 'all', 'all') delete" .. range
        )
      )
    )
  end)
end)

describe("keep_ms", function()
  local function expired(machine, index, time)
    machine:advance { index = index, time = time }
    return (machine:changes(index))
  end
  local function put(machine, index, time)
    run(machine, "put('log', { id = 1 })", { index = index, time = time })
  end

  it("deletes rows once they are that old and never earlier, also after a snapshot", function()
    local original = new(LOG:format(1000000))
    put(original, 2, 1)
    put(original, 3, 1000)
    put(original, 4, 1001)
    for _, machine in ipairs { restored(original, app(LOG:format(1000000))), original } do
      assert.same({ { EXPIRE, "log", 1 } }, expired(machine, 5, 1000999))
      assert.same({ { EXPIRE, "log", 3 } }, expired(machine, 6, 1001000))
      assert.same({ { EXPIRE, "log", 4 } }, expired(machine, 7, 1002000))
      assert.same({}, expired(machine, 8, 1 << 50))
    end
  end)

  it("needs a bounded amount of state, however many rows are written", function()
    local machine, bytes = new(LOG:format(1000)), {}
    for index = 2, 4001 do
      expired(machine, index, index * 10)
      put(machine, index, index * 10)
      bytes[index] = machine:bytes()
    end
    assert.equal(bytes[1001], bytes[4001])
  end)

  it("applies to existing rows when a deploy changes it", function()
    local machine = new(LOG:format(1000))
    put(machine, 2, 0)
    assert.equal("ok", machine:upgrade(app(LOG:format(5000)), { index = 3, time = 500 }))
    assert.same({}, expired(machine, 4, 4999))
    assert.same({ { EXPIRE, "log", 2 } }, expired(machine, 5, 5000))
    assert.equal(
      "ok",
      machine:upgrade(app((LOG:gsub(", keep_ms = %%d", ""))), { index = 6, time = 5000 })
    )
    assert.same({}, expired(machine, 7, 20000))
    assert.equal(
      "ok",
      machine:upgrade(
        app(LOG:format(1000)),
        { index = 8, time = 20000, shortens_retention = true }
      )
    )
    assert.same({}, expired(machine, 9, 20999))
    assert.same({ { EXPIRE, "log", 8 } }, expired(machine, 10, 21000))
  end)
end)

describe("a new version of an app with SQL tables", function()
  local function changed(from, to) return (ENTRIES:gsub(from, to)) end
  local MIGRATE =
    "fsm.version = 2 function fsm.migrate(s, _, ctx) ctx.sql.put('log', { id = 1 }) %s return s end"

  it("emits no changes if its schema is the same", function()
    local machine = new()
    local hash = machine:hash()
    assert.equal("ok", machine:upgrade(app(ENTRIES, "-- another"), { index = 2 }))
    assert.same({ {}, hash }, { machine:changes(2), machine:hash() })
  end)

  it("changes the schema after the entry's timers, and before the rows of migrate", function()
    local machine = new()
    run(machine, "ctx.at(10, 'run', [[put('entries', { account = 'a', n = 1 })]])")
    machine:advance { index = 3, time = 10 }
    local both, entry = ENTRIES .. "," .. LOG:format(1000), { index = 3, time = 10 }
    local hash = machine:hash()
    assert.equal("script_error", machine:upgrade(app(both, MIGRATE:format "error 'no'"), entry))
    assert.same({ { entry_row(3, 1, "a", 1) }, hash }, { machine:changes(3), machine:hash() })
    assert.equal("ok", machine:upgrade(app(both, MIGRATE:format ""), entry))
    assert.same(
      { entry_row(3, 1, "a", 1), { SCHEMA, machine:sql().tables }, { PUT, "log", 3, 2, 1 } },
      (machine:changes(3))
    )
  end)

  local ROLLBACK = "fsm.version = 1 "
    .. "fsm.rollback = { function(s, ctx) ctx.sql.put('log', { id = 1 }) %s return s end }"

  it("cannot remove a table in a rollback unless that is allowed", function()
    local machine = new()
    local newer = app(ENTRIES .. "," .. LOG:format(1000), ROLLBACK:format "")
    assert.equal("ok", machine:upgrade(newer, { index = 2 }))
    local _, text = machine:upgrade(app(ENTRIES), { index = 3 })
    assert.matches("lacks the table log", text, 1, true)
    assert.equal("ok", machine:upgrade(app(ENTRIES), { index = 4, keeps_data = true }))
    assert.same(
      { { PUT, "log", 4, 1, 1 }, { SCHEMA, machine:sql().tables } },
      (machine:changes(4))
    )
  end)

  it("applies keep_ms to the rows of a rollback", function()
    local tables = LOG:format(1000)
    local machine = new(tables)
    assert.equal(
      "ok",
      machine:upgrade(app(tables, ROLLBACK:format ""), { index = 2, time = 0 })
    )
    machine:advance { index = 3, time = 5000 }
    assert.equal("ok", machine:upgrade(app(tables), { index = 4, time = 5000 }))
    machine:advance { index = 5, time = 6000 }
    assert.same({ { EXPIRE, "log", 4 } }, (machine:changes(5)))
  end)

  it("continues like a restored node after a rollback has written a row and failed", function()
    local both = ENTRIES .. "," .. LOG:format(1000)
    local machine, newer = new(both), app(both, ROLLBACK:format "error 'no'")
    assert.equal("ok", machine:upgrade(newer, { index = 2, time = 0 }))
    assert.equal("script_error", machine:upgrade(app(both), { index = 3, time = 0 }))
    assert.same({}, (machine:changes(3)))
    local other = restored(machine, newer)
    for _, one in ipairs { machine, other } do
      run(one, "put('entries', { account = 'a', n = 1 })", { index = 4, time = 500 })
    end
    assert.equal(other:hash(), machine:hash())
  end)

  for title, tables in pairs {
    ["an optional column"] = changed("data =", 'extra = "integer?", data ='),
    ["an index"] = changed("key =", 'indexes = { { "memo" } }, key ='),
    ["a table"] = ENTRIES .. "," .. LOG:format(1),
  } do
    it("may add " .. title, function()
      local machine = new()
      assert.equal("ok", machine:upgrade(app(tables), { index = 2 }))
      assert.same({ { SCHEMA, new(tables):sql().tables } }, (machine:changes(2)))
    end)
  end

  for message, tables in pairs {
    ['new column entries.extra: declare it as "integer?"'] = changed(
      "data =",
      'extra = "integer", data ='
    ),
    ['entries.memo cannot change from "string?" to "bytes?"'] = changed(
      '"string%?"',
      '"bytes?"'
    ),
    ['entries.memo cannot change from "string?" to "string"'] = changed(
      '"string%?"',
      '"string"'
    ),
    ["the key of the table entries cannot change"] = changed(
      '"account", "n"',
      '"n", "account"'
    ),
  } do
    it("is rejected with any flag: " .. message, function()
      local code, text =
        new():upgrade(app(tables), { index = 2, keeps_data = true, shortens_retention = true })
      assert.equal("script_error", code)
      assert.matches(message, text, 1, true)
    end)
  end

  for lost, tables in pairs {
    ["the column entries.memo"] = changed('memo = "string%?",', ""),
    ["the rows of entries after 5 ms"] = changed("key =", "keep_ms = 5, key ="),
    ["the table entries"] = false,
  } do
    it("removes " .. lost .. " only if the operator allows it", function()
      local machine = new()
      local hash, code, text = machine:hash(), machine:upgrade(app(tables), { index = 2 })
      assert.same({ "script_error", {}, hash }, { code, machine:changes(2), machine:hash() })
      assert.matches(lost, text, 1, true)
      local shortens = lost:find "rows" ~= nil
      assert.matches(shortens and "--shorten-retention" or "--keep-data", text, 1, true)
      local entry = { index = 3, keeps_data = shortens, shortens_retention = not shortens }
      assert.same(
        { code, text },
        { table.unpack({ machine:upgrade(app(tables), entry) }, 1, 2) }
      )
      if shortens then
        local _, why = machine:upgrade(app(tables), { index = 3, is_rollback = true })
        assert.matches("the previous version deletes .* `moonclave rollback ", why)
      end
      entry = { index = 3, keeps_data = not shortens, shortens_retention = shortens }
      assert.equal("ok", machine:upgrade(app(tables), entry))
      assert.same({ { SCHEMA, machine:sql().tables } }, (machine:changes(3)))
    end)
  end
end)
