-- Columns that are lists or maps: every way to write and to read them, and the deploys that follow.
local depth = require "support.depth"
local documents = require "support.documents"
local generator = require "support.generator"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local function app(more)
  return {
    ["fsm.lua"] = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local json, types = require "moonclave.json", require "moonclave.types"
      local columns = { id = "integer", name = "string?", doc = types.optional(types.map "any") }
      local queries = { all = "SELECT * FROM t ORDER BY id" }
      fsm.sql = { queries = queries,
        tables = { t = { key = { "id" }, columns = columns, indexes = { by_name = { "name" } } } } }
      function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) return true end
      function fsm.commands.run(state, code, ctx)
        return assert(load("local state, sql, json = ... " .. code))(state, ctx.sql, json) or true
      end
      ]]
      .. (more or "")
      .. " return fsm",
  }
end

describe("a document column", function()
  local c
  after_each(function() c:close() end)

  local function start(more)
    local folder <close> = shell.folder()
    shell.write_files(folder.path, app(more))
    c = sim.cluster { app = folder.path, nodes = 1 }
  end
  local function ok(result, err) return result or error(err.message, 2) end
  local function run(code, ...) return ok(c:command("run", code:format(...))) end
  local function failure(code) return select(2, c:command("run", code)).message end
  local function request(path, body)
    return c:request { method = "POST", path = path, body = body }
  end
  local function body_of(query) return c:request({ path = "/v1/query/" .. query }).body end
  local function stored(column, id)
    local statement = ("SELECT %s || '' AS text FROM t WHERE id = %d"):format(column, id or 1)
    return ok(c:sql(statement))[1].text
  end
  local function has(part, text) assert.matches(part, text, 1, true) end

  it("returns random documents unchanged, however they are written and read", function()
    start [[columns.copy = { type = "string?",
        computed = function(row) return json.encode(row.doc) end }
      fsm.declare.shaped = { result = types.list { doc = types.map "any" } }
      queries.shaped = "SELECT doc || '' AS doc FROM t ORDER BY id"
      function fsm.queries.read(_, _, ctx)
        local found = { ctx.sql.get("t", { id = 1 }).doc }
        for row in ctx.sql.range("t", "all", { after = ctx.sql.get("t", { id = 1 }) }) do
          table.insert(found, row.doc)
        end
        return { found, ctx.sql.range("t.by_name", { name = "x" })().doc }
      end]]
    local random = generator(1)
    for _ = 1, depth(30, 1000) do
      local text = documents.random(random)
      assert.equal(200, request("/v1/command/put", ('{"id":1,"doc":%s}'):format(text)).status)
      run [[local doc = sql.get("t", { id = 1 }).doc
        sql.delete("t", { id = 2 }) sql.insert("t", { id = 2, doc = doc })
        state.doc = doc sql.put("t", { id = 3 }) sql.update("t", { id = 3 }, { doc = state.doc })
        sql.update("t", { id = 3 }, { name = "x" })]]
      ok(c:exec 'ctx.sql.put("t", { id = 4, doc = copy(ctx.sql.get("t", { id = 3 }).doc) })')

      local function four(format)
        return "[" .. format:rep(4, ","):gsub("@", { ["@"] = text }) .. "]"
      end
      assert.same({ text, text }, { stored("doc", 4), stored("copy", 4) })
      assert.equal(("[%s,%s]"):format(four "@", text), body_of "read")
      assert.equal(four '{"doc":@}', body_of "shaped")
      local selected = request("/v1/sql", '{"sql":"SELECT doc FROM t","columns":true}').body
      assert.equal(('{"columns":["doc"],"rows":%s}'):format(four "[@]"), selected)
    end
  end)

  it("stores keys that look like tags as they are, so that SQL finds them", function()
    start()
    run 'sql.put("t", { id = 1, doc = { ["$bytes"] = "YQ==" } })'
    assert.equal('{"$bytes":"YQ=="}', stored "doc")
    assert.same({ { b = "YQ==" } }, c:sql [[SELECT doc ->> '$."$bytes"' AS b FROM t]])
    assert.same({ ["$bytes"] = "YQ==" }, run 'return sql.get("t", { id = 1 }).doc')
  end)

  it("keeps the JSON type of a table that was read and then emptied", function()
    start()
    run [[sql.put("t", { id = 1, doc = { list = { 1 }, map = { a = 1 } } })
      local row = sql.get("t", { id = 1 })
      table.remove(row.doc.list) row.doc.map.a = nil
      state.doc = row.doc
      sql.put("t", row) sql.put("t", { id = 2, doc = state.doc })]]
    assert.equal('{"list":[],"map":{}}', stored "doc")
    assert.equal('{"list":[],"map":{}}', stored("doc", 2))
  end)

  it("gives empty tables and whole floats their declared types", function()
    start 'columns.a, columns.b = types.list(types.map "integer"), types.map(types.list "number")'
    run [[sql.put("t", { id = 1, a = { {}, { n = 2.0 } },
      b = { x = moonclave.object {}, y = { 1, 2.0 } } })]]
    assert.same({ '[{},{"n":2}]', '{"x":[],"y":[1,2.0]}' }, { stored "a", stored "b" })
  end)

  it("is replaced as a whole by an update, and is NULL if that clears it", function()
    start()
    run 'sql.put("t", { id = 1, doc = { a = 1 } }) sql.update("t", { id = 1 }, { doc = { b = 2 } })'
    assert.equal('{"b":2}', stored "doc")
    run 'sql.get("t", { id = 1 }).doc.b = 3'
    assert.equal('{"b":2}', stored "doc")
    run 'sql.update("t", { id = 1 }, { doc = {} })'
    assert.equal("{}", stored "doc")
    run 'sql.update("t", { id = 1 }, { doc = null })'
    assert.same({ { id = 1 } }, c:query "all")
    assert.same({ id = 1 }, run 'return sql.get("t", { id = 1 })')
  end)

  it("rejects a value that does not fit, and names its path", function()
    start 'columns.list = types.list(types.map "integer")'
    run 'sql.put("t", { id = 1, list = {} })'
    for fields, message in pairs {
      ['list = "[]"'] = "t.list must be a list, but it is a string",
      ["list = null"] = "t.list must be a list of map of integer, but it is missing",
      ['list = { {}, { n = "10" } }'] = "t.list[2].n must be an integer, but it is a string",
      ["list = { { n = 0.5 } }"] = "t.list[1].n must be an integer, but it is a float",
      ["list = { { n = null } }"] = "t.list[1].n must be an integer, but it is null",
      ["list = { { 1 } }"] = "t.list[1] must be a map, but it is a list",
      ["list = { [2] = {} }"] = "t.list must be a list, but it is a table whose keys are not",
      ["doc = { a = { 1, nil, 3 } }"] = "t.doc.a cannot be stored as JSON: it has integer keys",
      ["doc = { a = { 0 / 0 } }"] = "t.doc.a[1] cannot be stored as JSON: it is infinite or NaN",
      ['doc = { a = "\\255" }'] = "t.doc.a cannot be stored as JSON: it has a zero byte or invalid",
      ['doc = { a = { ["\\0"] = 1 } }'] = "t.doc.a cannot be stored as JSON: it has a key with",
      ["doc = { a = print }"] = ".doc.a: a function is not plain data",
    } do
      has(message, failure(('sql.update("t", { id = 1 }, { %s })'):format(fields)))
      for _, write in ipairs { "put", "insert" } do
        local code = 'local row = { %s } row.id, row.list = 2, row.list or {} sql.%s("t", row)'
        has(message, failure(code:format(fields, write)))
      end
    end
    assert.equal('[{"id":1,"list":[]}]', body_of "all")
  end)

  it("rejects a client's argument that JSON cannot hold with the status 400", function()
    start [[function fsm.commands.spoil(_, _, ctx)
      ctx.sql.put("t", { id = 1, doc = { a = 1 / 0 } })
    end]]
    local response = request("/v1/command/put", '{"id":1,"doc":{"a":[1,{"$float":"inf"}]}}')
    assert.equal(400, response.status)
    has("the argument doc.a[2] cannot be stored as JSON: it is infinite or NaN", response.body)
    assert.equal(400, request("/v1/command/put", '{"id":1,"doc":{"a":"\\u0000"}}').status)
    assert.equal(500, request("/v1/command/spoil", '{"a":"\\u0000"}').status)
  end)

  it("is not checked in the row after which a range begins", function()
    start()
    run 'sql.put("t", { id = 2, doc = {} })'
    assert.equal(
      2,
      run 'return sql.range("t", "all", { after = { id = 1, doc = 0 / 0 } })().id'
    )
  end)

  it("is text in an expression, unless the declared result has a table there", function()
    start [[queries.text = "SELECT doc -> 'a' AS a FROM t"
      queries.list, queries.wrong = queries.text, queries.text
      queries.record = "SELECT doc FROM t"
      queries.united = "SELECT doc FROM t UNION ALL SELECT '[oops' UNION ALL SELECT '7'"
      fsm.declare.list = { result = types.list { a = types.list "string" } }
      fsm.declare.wrong = { result = types.list { a = types.list(types.list "any") } }
      fsm.declare.record = { result = types.list { doc = { b = "integer" } } }]]
    run 'sql.put("t", { id = 1, doc = { a = { "[1]" }, b = 2 } })'
    assert.same({ { a = '["[1]"]' } }, c:query "text")
    assert.same({ { a = { "[1]" } } }, c:query "list")
    has("'[1].a[1]' must be a list, not a string", select(2, c:query "wrong").message)
    assert.same({ { doc = { b = 2 } } }, c:query "record")
    assert.same({ { doc = "[oops" }, { doc = "7" } }, { table.unpack(c:query "united", 2) })
  end)

  it("says why the JSON of an expression cannot become the declared table", function()
    start [[queries.pairs = "SELECT json_group_object(name, id) AS v FROM t"
      queries.deep = "SELECT json_group_array(json(doc)) AS v FROM t"
      queries.word = "SELECT name AS v FROM t"
      for _, name in ipairs { "pairs", "deep", "word" } do
        fsm.declare[name] = { result = types.list { v = types.map "any" } }
      end]]
    local row = ('{"id":1,"name":"secret","doc":%s}'):format(documents.nested(100))
    assert.equal(200, request("/v1/command/put", row).status)
    run 'sql.put("t", { id = 2, name = "secret" })'

    local function message(query) return select(2, c:query(query)).message end
    assert.matches("v' must be a map, not a string .*duplicate object key", message "pairs")
    assert.not_matches("secret", message "pairs")
    assert.matches("v' must be a map, not a string .*too deep.*100", message "deep")
    assert.matches("v' must be a map, not a string$", message "word")
  end)

  it("reaches the clients of a live SELECT", function()
    start()
    local stream = c:request { path = "/v1/query/all?live" }
    assert.same({}, stream:next_event():json())
    run 'sql.put("t", { id = 1, doc = { a = { 1 } } })'
    assert.same({ { id = 1, doc = { a = { 1 } } } }, stream:next_event():json())
  end)

  it("shows its changed fields in the preview of a one-off transaction", function()
    start()
    run 'sql.put("t", { id = 1, doc = { a = { 1, 2 }, b = 1 } })'
    local code = 'ctx.sql.update("t", { id = 1 }, { doc = { a = { 1, 3 }, b = 1 } })'
    assert.same(
      { { change = "changed", path = { "t", 1, "doc", "a", 2 }, before = 2, after = 3 } },
      ok(c:exec(code, { dry_run = true, differences = 5 })).rows.t.first
    )
  end)

  it("is an input for the pass of a new filled column", function()
    start()
    run 'sql.put("t", { id = 1, doc = { a = { 7 } } })'
    ok(c:deploy(app [[columns.first = { type = "integer?", fill_from = { "doc" },
      fill = function(row) return row.doc.a[1] end }]]))
    c:settle()
    assert.same({ { id = 1, doc = { a = { 7 } }, first = 7 } }, c:query "all")
  end)

  it("keeps its values while it is dormant, and under another name", function()
    local TAGS = 'columns.tags = types.optional(types.list "string")'
    start()
    ok(c:deploy(app(TAGS)))
    run 'for id = 1, 2 do sql.put("t", { id = id, tags = { "a" } }) end'
    ok(c:deploy(app(), { keep_data = true }))
    run 'sql.put("t", sql.get("t", { id = 1 })) sql.update("t", { id = 2 }, { name = "x" })'
    assert.same({ { id = 1 }, { id = 2, name = "x" } }, c:query "all")

    local _, err = c:deploy(app 'columns.tags = "string?"')
    has('the dormant column t.tags has the type types.list("string")', err.message)
    ok(
      c:deploy(
        app 'columns.labels = types.optional(types.list("string", { renamed_from = "tags" }))'
      )
    )
    assert.same(
      { { id = 1, labels = { "a" } }, { id = 2, name = "x", labels = { "a" } } },
      c:query "all"
    )
  end)
end)
