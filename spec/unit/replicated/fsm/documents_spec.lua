-- Columns that are lists or maps: their declarations, limits and prices, imports, and rollbacks.
-- spec/unit/tools/kit/documents_spec.lua has the reads and writes, with SELECTs.
local channel = require "moonclave.channel"
local depth = require "support.depth"
local documents = require "support.documents"
local fsm = require "native.machine"
local generator = require "support.generator"
local json = require "moonclave.json"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local json, types = require "moonclave.json", require "moonclave.types"
local columns = { id = "integer" }
local t = { key = { "id" }, columns = columns }
fsm.sql = { tables = { t = t } }
function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) end
function fsm.commands.run(_, code, ctx)
  return assert(load("local sql, json = ... " .. code))(ctx.sql, json)
end
%s
return fsm]]
local DOC = 'columns.doc = "map?" '
local KEEP_DATA = { keeps_data = true }
local ROLLBACK = { keeps_data = true, is_rollback = true }

local machine, index

local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end
local function entry(flags)
  index = index + 1
  local made = { index = index, time = index }
  for name, value in pairs(flags or {}) do
    made[name] = value
  end
  return made
end
local function ok(code, result)
  assert.equal("ok", code, type(result) == "table" and result.message or tostring(result))
  return result
end
local function start(text, settings, level)
  machine, index = fsm.new(settings, level), 1
  ok(machine:load(app(text)))
end
local function deploy(text, flags) return machine:upgrade(app(text), entry(flags)) end
local function apply(code, ...) return machine:apply(entry(), "run", code:format(...)) end
local function run(...) return ok(apply(...)) end
local function failure(...) return select(2, apply(...)).message end
local function all_rows()
  return run [[local rows = {}
    for row in sql.range("t", "all") do rows[#rows + 1] = row end return json.encode(rows)]]
end
local function has(part, text) assert.matches(part, text, 1, true) end
local function objection(text, level) return (select(2, fsm.new({}, level):load(app(text)))) end

describe("the declaration of a document column", function()
  it("is stored as a string column, whose type 1.0.0 can parse", function()
    start 'columns.doc = types.optional(types.list(types.map "integer"))'
    assert.same(
      { name = "doc", type = "string", optional = true, json = "list of map of integer" },
      machine:sql().tables.t.columns[1]
    )
  end)

  it("has no records, bytes or options, and is in no key, index or search", function()
    for text, message in pairs {
      ['columns.doc = { a = "string" }'] = 'hold a record: declare types.map "any"',
      ['columns.doc = types.optional { a = "string" }'] = "doc: a column cannot hold a record",
      ['columns.doc = types.list { a = "string" }'] = "doc.items: a column cannot hold a record",
      ['columns.doc = types.list "bytes"'] = 'doc.items: JSON cannot hold "bytes"',
      ['columns.doc = { "string" }'] = 'or a list or a map, as in types.map "any"',
      ["columns.doc = { default = 0 }"] = 'doc: a type is "boolean"',
      ['columns.doc = { type = types.map "any", default = 0 }'] = "doc: a list or a map cannot be",
      ['columns.doc = types.list "text"'] = 'doc.items: a type is "any"',
      ['columns.doc = "any"'] = 'or a list or a map, as in types.map "any"',
      ['columns.doc = types.list "string?"'] = "doc.items: an item cannot be missing",
      ['columns.doc = types.list(types.list("any", { default = {} }))'] = "items: remove `default`",
      ['columns.doc = types.list("any", { max = 5 })'] = "doc: remove `max`",
      ['columns.doc = types.list("any", { computed = print })'] = "doc: remove `computed`",
      ['columns.doc = types.list("any", { references = "t" })'] = "doc: remove `references`",
      ['columns.doc = types.map { type = "integer", min = 1 }'] = "doc.items: remove `min`",
      ['columns.id = "list"'] = "t.key: the column `id` is a list or a map",
      [DOC .. 't.search = { "doc" }'] = "t.search: the column `doc` is a list or a map",
      [DOC .. 't.indexes = { { "doc" } }'] = "t.indexes: the column `doc` is a list or a map",
      [DOC .. 't.indexes = { i = { "doc" } }'] = "indexes.i: the column `doc` is a list or a map",
      [DOC .. 't.indexes = { i = { "id", where = { doc = "{}" } } }'] = "the column `doc` is a",
    } do
      has(message, objection(text))
    end
  end)

  it("can be a field of declared arguments, also with renamed_from", function()
    start [[columns.doc = types.list("integer", { renamed_from = "old" })
      fsm.declare.put = { arguments = columns }]]
    ok(machine:apply(entry(), "put", { id = 1, doc = { "10" } }))
    assert.equal('[{"doc":[10],"id":1}]', all_rows())
  end)

  it(
    "is rejected at level 5, with the advice to finalize the upgrade",
    function() has("only after `moonclave upgrade finalize`", objection(DOC, 5)) end
  )
end)

describe("a deploy", function()
  it("cannot change the type of a document column, or of its items", function()
    local BEFORE = 'columns.text, columns.doc = "string?", types.list "integer"'
    start(BEFORE)
    for text, message in pairs {
      ['columns.text, columns.doc = "map?", types.list "integer"'] = 'from "string?" to '
        .. 'types.optional(types.map("any")): add a column with another name, and copy',
      ['columns.text, columns.doc = "string?", "string"'] = 'list("integer") to "string"',
      ['columns.text, columns.doc = "string?", "list"'] = 'to types.list("any")',
      [BEFORE .. ' columns.new = "map"'] = "declare it "
        .. 'as types.optional(types.map("any")), or give it a default, or renamed_from',
    } do
      has(message, select(2, deploy(text)))
    end
  end)

  it("finds the documents that old code has left alone after a rollback", function()
    start ""
    ok(deploy(DOC))
    run 'for id = 1, 2 do sql.put("t", { id = id, doc = { a = { id } } }) end'
    ok(deploy("", ROLLBACK))
    run 'sql.put("t", { id = 1 }) sql.update("t", { id = 2 }, {}) sql.put("t", { id = 3 })'
    ok(deploy(DOC))
    assert.equal('[{"doc":{"a":[1]},"id":1},{"doc":{"a":[2]},"id":2},{"id":3}]', all_rows())
  end)

  it("or a rollback that is allowed leaves only rows that can be written back", function()
    -- A column, and a value that most of the others do not accept.
    local VERSIONS = {
      { "x", '"string?"', '"text"' },
      { "x", '"map?"', "{ a = { null } }" },
      { "x", '"list?"', '{ 1, "a" }' },
      { "x", 'types.list "integer"', "{ 1 }" },
      { "x", 'types.optional(types.list "integer")', "{ 1 }" },
      { "x", 'types.optional(types.list "number")', "{ 0.5 }" },
      { "y", '{ type = "list?", renamed_from = "x" }', "{ true }" },
      { "y", '{ type = "string?", renamed_from = "x" }', '"text"' },
      { "z", '"map?"', "{}" },
    }
    local function text_of(version) return ("columns.%s = %s"):format(version[1], version[2]) end

    local random, changes = generator(1), 0
    for _ = 1, depth(20, 500) do
      local version = VERSIONS[random(#VERSIONS)]
      start(text_of(version))
      for id = 1, 8 do
        run('sql.put("t", { id = %d, %s = %s })', id, version[1], version[3])
        local other = VERSIONS[random(#VERSIONS)]
        if deploy(text_of(other), random(2) == 1 and ROLLBACK or KEEP_DATA) == "ok" then
          version, changes = other, changes + (other ~= version and 1 or 0)
        end
        local before = all_rows()
        run 'for row in sql.range("t", "all") do sql.put("t", row) end'
        assert.equal(before, all_rows())
      end
    end
    assert.is_true(changes > 10)
  end)
end)

describe("the default of a document column", function()
  local function column(kind, default)
    return ("columns.doc = types.%s, { default = %s }) "):format(kind, default)
  end
  local TAGS = column('list("string"', '{ "new" }')

  it("is stored as the text that a write of the same value has", function()
    for text, expected in pairs {
      [column('list("any"', "{}")] = "[]",
      [column('map("any"', "{}")] = "{}",
      [column('map(types.list "integer"', "{ b = { 2.0 }, a = {} }")] = '{"a":[],"b":[2]}',
      [column('list("any"', "{ 0.5, moonclave.object {} }")] = "[0.5,{}]",
    } do
      start(text)
      assert.equal(expected, machine:sql().tables.t.columns[1].default)
    end
  end)

  it("must fit the type, be small, and belong to a required column", function()
    for text, message in pairs {
      [column('list("string"', "{ 1 }")] = "doc.default[1] must be a string",
      [column('list("string"', '"[]"')] = "doc.default must be a list, but it is a string",
      [column('list("string"', "false")] = "doc.default must be a list",
      [column('map("any"', "{ 1 }")] = "doc.default must be a map",
      [column('list("any"', "{ 0 / 0 }")] = "infinite or NaN",
      [column('list("any"', "{ null }")] = "plain data without null",
      [column('list("any"', '{ ("x"):rep(1024) }')] = "at most 1024 bytes",
      ['columns.doc = { type = "list?", default = {} }'] = "doc has a default, so it is never NULL",
    } do
      has(message, objection(text))
    end
  end)

  it(
    "needs level 7",
    function() has("a default only after `moonclave upgrade finalize`", objection(TAGS, 6)) end
  )

  it(
    "goes to existing rows and to writes without the column, and is no shared table",
    function()
      start ""
      run 'sql.put("t", { id = 1 })'
      ok(deploy(TAGS))
      run [[sql.put("t", { id = 2, doc = { "a" } }) sql.update("t", { id = 2 }, { doc = null })
      table.insert(sql.get("t", { id = 1 }).doc, "b") sql.insert("t", { id = 3 })]]
      ok(deploy(column('list("string"', "{}")))
      run 'sql.put("t", { id = 4 })'
      assert.equal(
        '[{"doc":["new"],"id":1},{"doc":["new"],"id":2},{"doc":["new"],"id":3},{"doc":[],"id":4}]',
        all_rows()
      )
    end
  )

  it("goes to the rows that were added after a rollback", function()
    start ""
    ok(deploy(TAGS))
    run 'sql.put("t", { id = 1, doc = { "own" } })'
    ok(deploy("", ROLLBACK))
    run 'sql.put("t", { id = 1 }) sql.put("t", { id = 2 })'
    ok(deploy(TAGS))
    assert.equal('[{"doc":["own"],"id":1},{"doc":["new"],"id":2}]', all_rows())
  end)
end)

describe("a document", function()
  local PUT = 'sql.put("t", { id = 1, doc = json.decode %q })'

  it("has at most 100 levels, and a deeper argument is the client's mistake", function()
    start(DOC)
    run(PUT, documents.nested(100))
    assert.equal(('[{"doc":%s,"id":1}]'):format(documents.nested(100)), all_rows())
    has(
      "t.doc cannot be stored as JSON: it is nested too deep",
      failure(PUT, documents.nested(101))
    )
    local _, err =
      machine:apply(entry(), "put", { id = 1, doc = json.decode(documents.nested(101)) })
    assert.equal("bad_request", err.code)
    has(
      "the argument doc cannot be stored as JSON: it is nested too deep, over 100",
      err.message
    )
  end)

  it("has no more lists and maps than can be read again", function()
    start(DOC, { command_steps_max = 100000000 })
    local code = [[local a, empty = {}, {} for i = 1, %d do a[i] = empty end
      sql.put("t", { id = 1, doc = { a = a } }) return #sql.get("t", { id = 1 }).doc.a]]
    assert.equal(262142, run(code, 262142))
    has("more than 262144 lists and maps", failure(code, 262143))
  end)

  it("has no longer text than a SELECT can read", function()
    start(DOC, { value_bytes_max = 1 << 20 })
    local code = 'sql.put("t", { id = 1, doc = { a = ("\\1"):rep(%d) } })'
    run(code, 170000)
    has("t.doc: as JSON, the value is too large: value_bytes_max", failure(code, 180000))
  end)

  it("has its reason in an error, however long the path is", function()
    start(DOC)
    local message = failure [[local doc = { 0 / 0 }
      for _ = 1, 90 do doc = { [("é"):rep(50)] = doc } end sql.put("t", { id = 1, doc = doc })]]
    has("é... cannot be stored as JSON: it is infinite or NaN", message)
  end)

  it("is read in less than a fifth of the steps of json.decode", function()
    start(DOC)
    local text = ('{"a":[%s]}'):format(
      ('{"id":12345,"name":"a field","required":true}'):rep(170, ",")
    )
    run(PUT, text)
    machine:steps() -- It returns the peak since its last call.
    run 'sql.get("t", { id = 1 })'
    local steps = machine:steps()
    run("local text = %q", text)
    local compiling = machine:steps()
    run("json.decode %q", text)
    assert.is_true(5 * steps < machine:steps() - compiling)
  end)

  it("is checked by an import, as by any write", function()
    start 'columns.doc = types.list "integer"'
    local function import(doc)
      local writes = channel.pack { { table = "t", row = { id = 1, doc = doc } } }
      return machine:apply_bytes(entry(), channel.pack { ["$import"] = writes })
    end
    local function complete(doc)
      return machine:complete_line({}, "t", channel.pack { row = { id = 1, doc = doc } })
    end

    ok(import { 1, 2 })
    assert.same({ row = { id = 1, doc = { 1, 2 } } }, ok(complete { 1, 2 }))
    for _, write in ipairs { import, complete } do
      has(
        "t.doc[2] must be an integer, but it is a string",
        select(2, write { 1, "10" }).message
      )
      has("t.doc must be a list, but it is a string", select(2, write "[1]").message)
    end
    assert.equal('[{"doc":[1,2],"id":1}]', all_rows())
  end)
end)

describe("a machine that was loaded from a snapshot", function()
  for _, level in ipairs { 5, 6 } do
    it("treats documents and plain JSON like a fresh one at level " .. level, function()
      local text = level == 6 and DOC or 'columns.doc = "string?"'
      start(text, {}, level)
      local hash, bytes = machine:snapshot_begin(), machine:snapshot_step(1 << 30)
      machine:snapshot_end()
      local restored = fsm.new({}, level)
      ok(restored:restore_begin(app(text), {}))
      ok(restored:restore_feed(bytes))
      ok(restored:restore_finish({}, hash))

      local code = [[sql.put("t", { id = 1, doc = json.decode_plain '{"$bytes":"YQ=="}' })
        return sql.get("t", { id = 1 })]]
      local function outcome(of)
        return { of:apply({ index = 2 }, "run", code), of:steps(), of:hash() }
      end
      local fresh = outcome(machine)
      assert.equal(level == 6, fresh[1] == "ok")
      assert.same(fresh, outcome(restored))
    end)
  end
end)
