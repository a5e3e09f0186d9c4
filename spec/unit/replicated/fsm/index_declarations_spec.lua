-- Declaring named indexes, references and searched columns, and what the tools say about them.
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"
local repl_sql = require "moonclave.cli.repl.sql"
local schema = require "moonclave.sandbox.schema"
local space = require "moonclave.cli.deploy.cluster.space"
local sql = require "moonclave.cli.sql"

local APP = [[
local p = { key = { "id" }, columns = { id = "integer", name = "string" } }
local t = {
  key = { "id" },
  columns = { id = "integer", p = { type = "integer?" }, s = "string", x = "number", b = "boolean" },
}
local tables = { p = p, t = t }
local app = { commands = {}, sql = { tables = tables } }
%s
return app]]
local REFERS = 't.columns.p.references = "p" '
local SET_NULL = REFERS .. 't.columns.p.on_delete = "set_null" '
local UNIQUE =
  't.indexes = { i = { "s", unique = true, ignore_case = true, where = { x = { 2, 1 } } } } '
local WHERE = 't.indexes = { i = { "s", where = { %s } } }'
local SEARCH = 't.search = { "s" } '
local ACCENTS = SEARCH .. "t.search.ignore_accents = true "
local ALL = REFERS .. UNIQUE .. SEARCH
local RENAMED = [[
  tables.p, tables.q, p.renamed_from, t.columns.p.references = nil, p, "p", "q"
  t.columns.s, t.columns.r = nil, { type = "string", renamed_from = "s" }
  t.columns.x, t.columns.a = nil, { type = "number", renamed_from = "x" }
  t.indexes = { j = { "r", unique = true, ignore_case = true, where = { a = { 1, 2 } } } }
  t.search = { "r" }]]

-- Returns the schema of APP with the statements `edit`, or the text of its error.
local function declare(edit, level)
  local machine = fsm.new(nil, level)
  local code, text = machine:restore_begin(fsm.bundle { ["fsm.lua"] = APP:format(edit) })
  return code == "ok" and machine:sql().tables or text
end

describe("the declaration of a table", function()
  it("has named indexes in sorted order, beside unnamed ones", function()
    local t = declare([[t.indexes = { { "x" }, z = { "x", "s", unique = false },
      a = { "s", unique = true, where = { b = false, s = { "y", "x", "y" } } } }]]).t
    assert.same({ { "x" } }, t.indexes)
    assert.same({
      {
        name = "a",
        columns = { "s" },
        unique = true,
        where = { b = { false }, s = { "x", "y" } },
      },
      { name = "z", columns = { "x", "s" } },
    }, t.named_indexes)
  end)

  it("gets an index for a reference, unless the key or a full index begins with it", function()
    local function first(index)
      return declare(REFERS .. "t.indexes = " .. index).t.named_indexes[1]
    end
    for _, unfit in ipairs {
      '{ { "p" } }',
      '{ i = { "s", "p" } }',
      '{ i = { "p", where = { b = true } } }',
      '{ i = { "p", "s", ignore_case = true } }',
    } do
      assert.same({ name = "_p", columns = { "p" } }, first(unfit))
    end
    assert.equal("i", first('{ i = { "p", "s" } }').name)
    assert.is_nil(
      declare('t.columns.id = { type = "integer", references = "p" }').t.named_indexes
    )
  end)

  it("is rejected with the place of a mistake", function()
    for edit, text in pairs {
      ["t.indexes = false"] = "t.indexes must be a list",
      ['t.indexes = { { "s", unique = true } }'] = "indexes[1] has options, so it needs a name",
      ['t.indexes = { _p = { "s" } }'] = "indexes._p: a name has",
      ['t.indexes = { i = "s" }'] = "indexes.i must be a list of 1 to 16 columns",
      ['t.indexes = { i = { "_index", "_number" } }'] = "`_index` is allowed only",
      ['t.indexes = { i = { "s", uniq = true } }'] = "indexes.i has no option `uniq`",
      ['t.indexes = { i = { "s", unique = 1 } }'] = "unique must be true or false",
      ['t.indexes = { i = { "x", ignore_case = true } }'] = "ignore_case has no effect",
      ['t.indexes = { i = { "s", where = "b" } }'] = "where must have the values of",
      ['t.indexes = { i = { "s", where = { c = 1 } } }'] = "where: the table has no column `c`",
      ['t.indexes = { i = { "s", where = { s = {} } } }'] = "where.s must be a value, or a list",
      ['t.indexes = { i = { "s", where = { x = 0.5 } } }'] = "Numbers must be whole",
      ['t.indexes = { i = { "s", where = { x = null } } }'] = "the column is not optional",
      ['t.indexes = { i = { "s", where = { p = { 1, null } } } }'] = "write `p = null`",
      [WHERE:format "s = { except = {} }"] = "where.s.except must be a value, or a list",
      [WHERE:format "x = { except = { except = 1 } }"] = "where.x.except must be a value",
      [WHERE:format "s = { except = 1 }"] = 'where.s.except must fit the type "string"',
      [WHERE:format "s = { except = null }"] = "the column is not optional",
      [WHERE:format "x = { except = 1, 2 }"] = "nothing beside `except`",
      [WHERE:format "p = { except = { 1, null } }"] = "always leaves out NULL",
      ['t.indexes = { i = { "s DESC" } }'] = "can be read in both directions",
      ["t.columns.p.unique = true"] = "Declare a unique index",
      ['t.unique = { "s" }'] = "Declare a unique index",
      ['t.columns.p.references = "p.id"'] = "name only the table",
      ['t.indexes = { i = { "s" }, j = { "s", unique = true } }'] = "`i` and `j` have the same",
      [REFERS .. [[t.indexes = {}
        for i = 1, 32 do t.indexes["i" .. i] = { "s", where = { x = i } } end]]] = "more than 32",
      ['t.columns.p.references = "q"'] = "p.references: there is no table `q`",
      ['t.columns.p.on_delete = "cascade"'] = "p.references must be the name of a table",
      [REFERS .. 't.columns.p.on_delete = "null"'] = 'must be "reject", "cascade" or "set_null"',
      [SET_NULL .. 't.columns.p.type = "integer"'] = 'declare its type as "integer?"',
      [SET_NULL .. "t.columns.p.fill = function() end"] = "cannot be used with a fill",
      [REFERS .. 't.columns[("c"):rep(63)] = t.columns.p'] = "at most 62 characters",
      [REFERS .. "p.keep_ms = 1"] = "`p` has keep_ms",
      [REFERS .. 'p.key = { "name" }'] = 'the key of `p` is "string"',
      [REFERS .. 'p.key = { "id", "name" }'] = "the key of `p` has 2 columns",
      [SEARCH .. "t.search.ignore_accents = 1"] = "ignore_accents must be true or false",
      [SEARCH .. "t.search.accents = true"] = "search has no option `accents`",
      ['t.search = { "x" }'] = 'search: the column `x` must have the type "string"',
    } do
      assert.matches(text, declare(edit), 1, true)
    end
  end)

  it("is the same at the next level, or `finalize` would reject the app", function()
    for _, edit in ipairs { REFERS, UNIQUE, SEARCH, 't.indexes, t.keep_ms = { { "s" } }, 5' } do
      assert.same(
        assert(declare(edit, channel.level_min).t),
        declare(edit, channel.level_min + 1).t
      )
    end
  end)

  it("can have set_null, which the tools show", function()
    local tables = declare(SET_NULL)
    assert.matches("references p (set_null),", sql.describe(tables)[2].columns, 1, true)
    assert.matches("t.p -> p (set_null)", repl_sql.describe(tables, "p"), 1, true)
    assert.equal(
      'a reference from t.p to p, with on_delete = "set_null"',
      schema.compare(declare "", tables).adds[2]
    )
  end)

  it("can leave values out of an index, which the tools show", function()
    local edit =
      WHERE:format "b = { except = false }, p = { except = null }, x = { except = { 2, 1, 2 } }"
    assert.equal(
      "i: (s) where b is not false, p is not null, x is not 1 or 2",
      sql.describe(declare(edit))[2].indexes
    )
  end)

  it("in a module is rejected below the level that the module needs", function()
    local edit = ([[
      local module = { version = 1, level = %d, sql = app.sql }
      app = require "moonclave.fsm" { version = 1 }
      app.use("one", module)]]):format(channel.level_max + 1)
    assert.matches("one needs level %d+, .*`moonclave upgrade finalize`", declare(edit))
    assert.is_table(declare(edit, channel.level_max + 1))
  end)

  it("in a module refers to the tables of each use of that module", function()
    local tables = declare(REFERS .. [[
      local module = { version = 1, sql = app.sql }
      app = require "moonclave.fsm" { version = 1 }
      app.use("one", module)
      app.use("two", module)]])
    assert.is_table(tables)
    assert.equal("one_p", tables.one_t.columns[3].references)
    assert.equal("two_p", tables.two_t.columns[3].references)
  end)

  it("keeps its named indexes when it gets a feed", function()
    local tables = declare(UNIQUE .. [[
      app = require "moonclave.fsm" { version = 1 }
      app.sql = { tables = tables }
      app.feed("news", { table = "t" })]])
    assert.is_table(tables)
    assert.same({ { "_index", "_number" } }, tables.t.indexes)
    assert.same(declare(UNIQUE).t.named_indexes, tables.t.named_indexes)
  end)

  it("is listed by `moonclave sql`", function()
    local listed = sql.describe(declare(ALL .. 't.columns.p.on_delete = "cascade"'))[2]
    assert.matches("p integer? references p (cascade),", listed.columns, 1, true)
    assert.equal(
      "_p: (p); i: unique (s) ignoring case where x = 1 or 2; search (s)",
      listed.indexes
    )
    assert.equal("search (s) ignoring accents", sql.describe(declare(ACCENTS))[2].indexes)
    local binary =
      't.columns.b = "bytes" t.indexes = { i = { "s", where = { b = "\\xFF\\n" } } }'
    assert.equal('i: (s) where b = "\\xFF\\x0A"', sql.describe(declare(binary))[2].indexes)
    local nulls = 't.indexes = { i = { "s", where = { p = null, s = "null" } } }'
    assert.equal('i: (s) where p = null, s = "null"', sql.describe(declare(nulls))[2].indexes)
  end)
end)

describe("a deploy", function()
  local function changes(before, after)
    local found = schema.compare(declare(before), declare(after))
    for kind, list in pairs(found) do
      found[kind] = list[1] and list
    end
    return found
  end

  it("lists new indexes and references, and its rollback loses no data", function()
    local unique = "the unique index t.i on (s) ignoring case where x = 1 or 2"
    assert.same({
      adds = {
        "the index t._p on (p)",
        unique,
        "a reference from t.p to p",
        "a search index on t (s)",
      },
    }, changes("", ALL))
    assert.same({
      changes = {
        "drops the index t._p on (p)",
        "drops " .. unique,
        "drops the reference from t.p to p",
        "drops the search index on t (s)",
      },
    }, changes(ALL, ""))
  end)

  it("lists changed rules", function()
    local lax = ALL .. 't.indexes.i.unique, t.columns.p.on_delete = false, "cascade"'
    assert.same({
      changes = { "allows duplicates in the index t.i", 'sets on_delete of t.p to "cascade"' },
    }, changes(ALL, lax))
    assert.same(
      { changes = { "makes the index t.i unique", 'sets on_delete of t.p to "reject"' } },
      changes(lax, ALL)
    )
  end)

  it(
    "keeps indexes and references through renames",
    function()
      assert.same({
        renames = {
          "the table p to q",
          "the column t.s to r",
          "the column t.x to a",
          "the index t.i to j",
        },
      }, changes(ALL, RENAMED))
    end
  )

  it("measures a table only if it gets an index with new contents", function()
    local function measured(before, after)
      local cluster = { rpc = function() return { sql = { tables = declare(before) } } end }
      local select = stub(sql, "select", { { count = 0 } })
      space.check(cluster, declare(after), { warnings = {} })
      select:revert()
      return select.calls[1] and select.calls[1].vals[2]
    end
    assert.matches('length%("p"%).* FROM "t"', measured("", REFERS))
    assert.matches('"s" AS BLOB.* FROM "t"', measured("", UNIQUE))
    assert.matches('"s" AS BLOB.* FROM "t"', measured("", SEARCH))
    assert.matches('"s" AS BLOB.* FROM "t"', measured(SEARCH, ACCENTS))
    assert.is_nil(measured(ALL, ALL))
    assert.is_nil(measured(ALL, RENAMED .. " t.search = nil"))
    assert.matches('"s" AS BLOB.* FROM "t"', measured(ALL, RENAMED))
  end)
end)
