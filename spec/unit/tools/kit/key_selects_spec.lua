-- SELECTs of one row by its key, which the machine answers from the applied rows. Each has a twin
-- that begins with SELECT ALL, which means the same, but always goes to SQLite.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
local columns = { id = "integer", name = "string?", on_sale = "boolean?", price = "number?",
  raw = "bytes?", tags = types.optional(types.list "number") }
fsm.sql.tables.items = { key = { "id" }, columns = columns }
fsm.sql.tables.notes = { key = { "owner", "n" }, columns = { owner = "string", n = "integer",
  order = "integer?", null = "integer?", current_date = "integer?" } }
local function select(name, sql, declaration, check)
  for name, sql in pairs { [name] = sql, ["twin_" .. name] = "SELECT ALL" .. sql:sub(7) } do
    fsm.sql.queries[name] = check and { sql = sql, check = check } or sql
    fsm.declare[name] = declaration
  end
end
local BY_ID = { arguments = { id = "integer" } }
select("item", "SELECT * FROM items WHERE id = :id", BY_ID)
function fsm.commands.run(state, a, ctx)
  load("local sql, state, a = ... " .. a.code)(ctx.sql, state, a)
end
%s
return fsm]]

describe("a SELECT by key", function()
  local c
  after_each(function() c:close() end)

  local function run(code, row) assert(c:command("run", { code = code, row = row })) end
  local function start(text, options)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format(text or ""))
    options = options or {}
    options.app, options.nodes = folder.path, options.nodes or 1
    c = sim.cluster(options)
    run [[sql.put('items', { id = 1, name = '7', on_sale = true, price = 2, raw = '\255' })
      sql.put('notes', { owner = 'ann', n = 1, order = 2, null = 3, current_date = 4 })
      sql.put('notes', { owner = '7', n = 1 })]]
  end

  local function answer(name, arguments, options)
    local rows, err = c:query(name, arguments, options)
    for column, value in pairs(rows and rows[1] or {}) do
      if math.type(value) == "float" then rows[1][column] = { float = value } end
    end
    return rows or { code = err.code, message = (err.message:gsub("twin_", "")) }
  end

  -- Compares a call with its twin. Returns the answer, and whether it was given without SQLite.
  local function compare(name, arguments, options)
    options = options or {}
    options.node = options.node or "n1"
    local before = c:status(options.node).counters.selects_by_key
    local found = answer(name, arguments, options)
    assert.same(answer("twin_" .. name, arguments, options), found)
    return found, c:status(options.node).counters.selects_by_key == before + 1
  end

  -- The first call of a statement always goes to SQLite.
  local function is_by_key(...)
    compare(...)
    return (select(2, compare(...)))
  end

  it("is recognized in its usual spellings, and in no other statement", function()
    local statements = {
      ["SELECT n FROM notes WHERE owner = :owner AND n = :n"] = true,
      ['SELECT "order",N from [NOTES] where n==:n and `owner`=:owner limit 1; -- OR 1'] = true,
      ['SELECT * FROM notes WHERE owner = :owner AND n = :n AND "order" = :n'] = true,
      ["SELECT n FROM notes WHERE owner = :owner AND n = :n LIMIT 0"] = false,
      ["SELECT n FROM notes WHERE owner = :owner AND n = :n AND n = :n + 1"] = false,
      ["SELECT n FROM notes WHERE owner = :owner AND n = :n OR 1"] = false,
      ['SELECT n FROM notes WHERE owner = :owner AND "order" = :n'] = false,
      ["SELECT n AS owner FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT n owner FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT 'n' FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT n, n FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT order FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT null FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT n FROM notes WHERE owner = :owner AND n = :n AND current_date = :n"] = false,
      ["SELECT _number FROM notes WHERE owner = :owner AND n = :n"] = false,
      ["SELECT * FROM notes WHERE owner = :owner AND n = :n -- _number"] = false,
    }
    local lines, names, found = {}, {}, {}
    for sql in pairs(statements) do
      names[sql] = "q" .. #lines
      local line = "select(%q, %q, { arguments = { owner = 'string', n = 'integer' } })"
      table.insert(lines, line:format(names[sql], sql))
    end
    start(table.concat(lines, "\n"))
    for sql, name in pairs(names) do
      found[sql] = is_by_key(name, { owner = "ann", n = 1 })
    end
    assert.same(statements, found)
  end)

  it("leaves the values that SQLite converts or rejects to SQLite", function()
    start [[select("note", "SELECT n FROM notes WHERE owner = :owner AND n = :n",
      { arguments = { owner = "any?", n = "any?" } })]]
    assert.is_true(is_by_key("note", { owner = "7", n = 1 }))
    assert.is_true(is_by_key("note", { owner = "ANN", n = math.mininteger }))
    for _, arguments in ipairs {
      { owner = 7, n = 1 },
      { owner = "ann", n = "1" },
      { owner = "ann", n = 1.5 },
      { owner = "ann", n = true },
      { owner = "ann", n = { 1 } },
      { owner = "ann" },
      { owner = "ann\0", n = 1 },
      { owner = "\255", n = 1 },
    } do
      assert.is_false(is_by_key("note", arguments))
    end
  end)

  it("takes :user only from the caller, also without declared arguments", function()
    start [[fsm.sql.tables.users = { key = { "id" }, columns = { id = "string" } }
      select("me", "SELECT * FROM users WHERE id = :user")
      select("user", "SELECT * FROM users WHERE id = :id")]]
    run "sql.put('users', { id = 'ann' }) sql.put('users', { id = 'bob' })"
    local ann = { user = { id = "ann" } }
    compare("me", {}, ann)
    assert.same({ { { id = "ann" } }, true }, { compare("me", {}, ann) })
    assert.same({ { { id = "bob" } }, true }, { compare("me", {}, { user = { id = "bob" } }) })
    assert.same({}, (compare("me", {})))
    assert.equal("bad_request", compare("me", { user = "bob" }, ann).code)
    assert.equal("bad_request", compare("me", { user = "bob" }).code)
    assert.is_true(is_by_key("user", { id = "ann" }))
    assert.equal("bad_request", compare("user", {}).code)
  end)

  it("obeys its check and its declared result", function()
    start [[select("checked", "SELECT id, name FROM items WHERE id = :id",
      { arguments = BY_ID.arguments, result = types.list { name = "string" } },
      function(state) return not state.is_closed end)]]
    compare("checked", { id = 1 })
    assert.same({ { { name = "7" } }, true }, { compare("checked", { id = 1 }) })
    run "sql.put('items', { id = 1 })"
    local found, by_key = compare("checked", { id = 1 })
    assert.same({ "command_failed", true }, { found.code, by_key })
    run "state.is_closed = true"
    assert.equal("not_allowed", compare("checked", { id = 1 }).code)
  end)

  it("has the limits of any SELECT", function()
    start 'select("large", "SELECT name, raw FROM items WHERE id = :id", BY_ID)'
    run "sql.put('items', { id = 2, name = ('x'):rep(40000), raw = ('x'):rep(40000) })"
    run [[local tags = {} for i = 1, 8000 do tags[i] = 0.5 end
      sql.put('items', { id = 3, tags = tags }) -- Its text has 32 kB, and its msgpack 72 kB.]]
    assert(c.box:operate(0, { "config", { value_bytes_max = 65536 } }))
    c:run(1)
    assert.is_true(is_by_key("large", { id = 1 }) and is_by_key("item", { id = 1 }))
    assert.equal("too_large", compare("large", { id = 2 }).code)
    assert.equal("too_large", compare("item", { id = 3 }).code)
  end)

  it("goes to SQLite for a while after a read that was too slow for the event loop", function()
    start()
    compare("item", { id = 1 })
    local command =
      c:start_command("run", { code = "for id = 2, 9000 do sql.put('items', { id = id }) end" })
    assert(c:wait(command))
    assert.same({ { { id = 9000 } }, false }, { compare("item", { id = 9000 }) })
    for _ = 1, 100 do
      assert.is_false((select(2, compare("item", { id = 1 }))))
    end
    assert.is_true((select(2, compare("item", { id = 1 }))))
  end)

  it("can be live, for each user", function()
    start 'select("mine", [[SELECT "order" FROM notes WHERE owner = :user AND n = :id]], BY_ID)'
    local ann = c:live("mine", { id = 1 }, { user = { id = "ann" } })
    local bob = c:live("mine", { id = 1 }, { user = { id = "bob" } })
    assert.same({ { { order = 2 } }, {} }, { ann(), (bob()) })
    local before = c:status("n1").counters.selects_by_key
    run "sql.put('notes', { owner = 'bob', n = 1, order = 5 })"
    assert.same({ { order = 5 } }, bob())
    run "sql.delete('notes', { owner = 'ann' }, 'all')"
    assert.same({}, ann())
    assert.is_nil(bob())
    assert.is_true(c:status("n1").counters.selects_by_key >= before + 2)
  end)

  it(
    "agrees with SQLite on every node, right after random writes, deploys and crashes",
    function()
      local VERSIONS = {
        "",
        [[columns.cost = { type = 'number', default = 3 }
          columns.a = { type = 'bytes', default = 'é' }]],
        [[columns.flag = { type = 'boolean', default = false }
          columns.more = types.map('any', { default = {} })]],
        "columns.name, columns.title = nil, { type = 'string?', renamed_from = 'name' }",
        "columns.price, columns.tags = nil fsm.sql.tables.items.indexes = { by_raw = { 'raw' } }",
        "columns.twice = { type = 'integer?', computed = function(row) return 2 * row.id end }",
      }
      local VALUES = {
        name = { "", "zoë", "[1]" },
        on_sale = { true, false },
        price = { 1, -0.0, 0.1, 1e300 },
        raw = { "", "text", "\0\255" },
        tags = { {}, { 1, 2.5, 1e20 } },
      }
      local PUT = [[local row = { id = a.row.id }
      for name, value in pairs(a.row) do
        if pcall(sql.put, 'items', { id = row.id, [name] = value }) then row[name] = value end
      end
      sql.put('items', row)]]

      depth.each_seed(depth(1, 20), function(seed)
        math.randomseed(seed)
        if seed > 1 then c:close() end
        start(nil, { nodes = 3, seed = seed, disk = "sqlite" })
        local by_key = 0
        for _ = 1, 200 do
          local row, node, action =
            { id = math.random(5) }, "n" .. math.random(3), math.random(40)
          for _, name in ipairs { "name", "on_sale", "price", "raw", "tags" } do
            row[name] = VALUES[name][math.random(#VALUES[name] + 1)]
          end
          if action <= 3 then
            local source = SOURCE:format(VERSIONS[math.random(#VERSIONS)])
            c:deploy({ ["fsm.lua"] = source }, { keep_data = true })
            c:settle()
          elseif action == 4 then
            c:crash(node)
            c:restart(node)
            c:settle()
          elseif action == 5 then
            run("sql.delete('items', 'all')")
          elseif action <= 12 then
            run("sql.delete('items', { id = a.row.id })", row)
          elseif action <= 30 then
            run(PUT, row)
          end
          if select(2, compare("item", { id = row.id }, { node = node })) then
            by_key = by_key + 1
          end
        end
        assert.is_true(by_key > 100, by_key)
      end)
    end
  )
end)
