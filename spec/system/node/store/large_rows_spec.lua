-- The option large_rows, on a state machine with a real SQL file.
local channel = require "moonclave.channel"
local databases = require "moonclave.cli.rows.database"
local fsm = require "native.machine"
local new_node = require "search.script.rows_model.node"
local shell = require "support.shell"
local sql_file = require "native.sql_file"

local APP = [[
local types = require "moonclave.types"
local t = { key = { "a", "n" }, keep_ms = 1 << 40, search = { "text" },
  columns = { a = "string", n = "integer", group = "integer", text = "string" },
  indexes = { { "group" }, { "group", "a", "n" }, by_group = { "group" },
    folded = { "a", ignore_case = true, where = { group = 1 } } } }
local tables = { t = t }
%s
local function run(_, code, ctx) return load("local sql = ... " .. code)(ctx.sql) end
return { sql = { tables = tables }, commands = { run = run } }]]
local LARGE, SMALL = "t.large_rows = true", "t.large_rows = false"
-- The rows are not written in the order of their keys.
local FILL = [[for i = 1, 40 do
  local a = ({ "b", "A", "a" })[i % 3 + 1]
  sql.put("t", { a = a, n = i * 7 % 41, group = i % 2, text = "w" .. i })
end]]
local READ = [[local found = {}
for _, name in ipairs { "t", "t.by_group", "t.folded" } do
  for row in sql.range(name, "all") do found[#found + 1] = row end
end
return found]]
local SELECTS = {
  "SELECT *, _index AS i, _number AS j FROM t ORDER BY a, n",
  'SELECT a, n FROM t WHERE "group" = 1',
  "SELECT a, n FROM t_search('w7')",
}

local function app(code) return fsm.bundle { ["fsm.lua"] = APP:format(code) } end

describe("large_rows", function()
  local folder, node, running

  local function entry() return { index = node.applied + 1, time = 1000 } end
  local function apply(step)
    local at, results = entry(), nil
    node:apply(function(machine) results = { step(machine, at) } end)
    assert.equal("ok", results[1], results[2])
    return results[2]
  end
  local function run(code)
    return apply(function(machine, at) return machine:apply(at, "run", code) end)
  end
  local function deploy(code, is_rollback)
    running = app(code)
    apply(function(machine, at)
      at.keeps_data, at.is_rollback = true, is_rollback
      return machine:upgrade(running, at)
    end)
  end
  local function try(statement)
    node:write(node.applied)
    return sql_file.select(folder, channel.pack { sql = statement })
  end
  local function query(statement) return channel.unpack(assert(try(statement)))[1] end
  local function definition(name)
    return query(("SELECT sql FROM sqlite_schema WHERE name = '%s'"):format(name or "t"))[1].sql
  end
  local function is_large(name) return not definition(name):find "WITHOUT ROWID" end
  local function contents()
    local all = { run(READ) }
    for i, statement in ipairs(SELECTS) do
      all[i + 1] = query(statement)
    end
    return all
  end

  local function start(code)
    local machine = fsm.new()
    running = app(code)
    assert.equal("ok", machine:load(running, {}, { index = 1, time = 0 }))
    node = new_node(folder, machine, {})
    function node.lag() end
    node.base = 1
    node:write(1)
    node:follow()
    run(FILL)
  end

  before_each(function()
    math.randomseed(1)
    folder = shell.must("mktemp -d"):match "%S+"
  end)
  after_each(function()
    if node then node:__close() end
    node = nil
    shell.must("rm -r '%s'", folder)
  end)

  it("rewrites a table in both directions, and changes no result", function()
    start ""
    local before = contents()
    for _, code in ipairs { LARGE, SMALL, LARGE } do
      deploy(code)
      assert.same(before, contents())
      assert.equal(code == LARGE, is_large())
      assert.same(before, contents())
      assert.equal(40, sql_file.inspect(folder))
    end
    run 'sql.put("t", { a = "c", n = 0, group = 0, text = "new" })'
    run 'sql.delete("t", { a = "A" }, "all")'
    assert.same({ { a = "c" } }, query "SELECT a FROM t_search('new OR w7')")
  end)

  it("gives the same results in a new table as the other layout does", function()
    start(LARGE)
    local large = contents()
    deploy(SMALL)
    assert.same(large, contents())
  end)

  it("keeps the layout without the option, after a rollback, and in a snapshot", function()
    start ""
    local before = contents()
    deploy(LARGE)
    deploy("", true)
    assert.is_true(is_large())
    local hash = node.machine:hash()
    node:take_snapshot(running, { index = node.applied, time = 1000 })
    node:restart()
    assert.equal(hash, node.machine:hash())
    assert.is_true(node.machine:sql().tables.t.large_rows)
    deploy 't.columns.more = "string?"'
    assert.is_true(is_large())
    deploy "tables.t, tables.u = nil, t"
    deploy "tables.u = t"
    assert.is_true(is_large())
    assert.same(before, contents())
  end)

  it("is the default for a new table with a document column, which comes last", function()
    start 't.columns.doc = types.optional(types.map "any")'
    assert.is_true(is_large())
    assert.matches('_number INTEGER, "doc" JSON TEXT, PRIMARY KEY', definition())
    deploy [[local columns = { k = "string", n = "integer", doc = types.list "any" }
      tables.new = { key = { "k" }, columns = columns }
      tables.small = { key = { "k" }, columns = columns, large_rows = false }
      tables.numbered = { key = { "n" }, columns = columns }]]
    assert.same({ true, true, false }, { is_large(), is_large "new", is_large "small" })
    assert.is_nil(node.machine:sql().tables.numbered.large_rows)
  end)

  it("is not implied by a document column that an existing table gains", function()
    start ""
    deploy 't.columns.doc = types.optional(types.map "any")'
    assert.is_false(is_large())
    node:take_snapshot(running, { index = node.applied, time = 1000 })
    node:restart()
    assert.is_nil(node.machine:sql().tables.t.large_rows)
    assert.equal(40, #query "SELECT a FROM t")
  end)

  it("rewrites a table while the deploy renames it and changes its columns", function()
    start ""
    deploy(LARGE .. [[ tables.t, tables.u, t.renamed_from = nil, t, "t"
      t.key[2], t.columns.n, t.columns.m = "m", nil, { type = "integer", renamed_from = "n" }
      t.indexes[2], t.columns.added = nil, { type = "integer", default = 5 }]])
    assert.is_true(is_large "u")
    assert.same(
      { { m = 8, added = 5 } },
      query "SELECT m, added FROM u_search('w7') JOIN u USING (a, m)"
    )
    assert.equal(40, sql_file.inspect(folder))
  end)

  it("ends each index with the key, so that no read of an index sorts", function()
    start(LARGE)
    node:write(node.applied)
    local ends = {}
    local list =
      "SELECT sql FROM sqlite_schema WHERE tbl_name = 't' AND sql GLOB 'CREATE INDEX*'"
    for i, row in ipairs(query(list)) do
      ends[i] = row.sql:match "%b()":gsub('[" ]', "")
    end
    table.sort(ends)
    assert.same({
      "(_index,_number,a,n)",
      "(aCOLLATEignore_case,a,n)",
      "(group,a,n)",
      "(group,a,n)",
      "(group,a,n)",
    }, ends)
  end)

  it("drops two indexes that have the same columns once the key completes them", function()
    start(LARGE)
    deploy "t.indexes = nil"
    local count = "SELECT count(*) AS n FROM sqlite_schema WHERE name GLOB 'index:*'"
    assert.same({ { n = 1 } }, query(count)) -- the one for keep_ms
  end)

  it("does not show the rowid to a SELECT", function()
    start(LARGE)
    for _, name in ipairs { "rowid", "t.OID", '"_rowid_"' } do
      local result, _, text = try(("SELECT a FROM t ORDER BY %s"):format(name))
      assert.is_nil(result)
      assert.matches("no such column", text)
    end
    assert.equal(1, #query "SELECT rowid FROM t_search('w7')")
  end)

  it("lets the reader of damaged files find the rows and both indexes of their keys", function()
    start(LARGE)
    local expected = query "SELECT * FROM t ORDER BY a, n"
    local file <close>, by_rowid = assert(databases.open(folder .. "/tables.db")), {}
    local found, keys = {}, 0
    file:rows("t", function(row, rowid) by_rowid[rowid] = row end)
    file:rowids("t", function(_, rowid) table.insert(found, by_rowid[rowid]) end)
    file:keys("t", function(row) keys = keys + (row and 1 or 0) end)
    assert.equal(40, keys)
    for i, row in ipairs(expected) do
      assert.same({ row.a, row.n, row.text }, { found[i].a, found[i].n, found[i].text })
    end
  end)

  for code, message in pairs {
    ["t.large_rows = 1"] = "t.large_rows must be true or false",
    [LARGE .. ' t.key = { "n" }'] = "t.large_rows has no effect, because a table whose key is one",
    [SMALL .. ' t.key = { "n" }'] = "t.large_rows has no effect, because a table whose key is one",
  } do
    it(
      "rejects " .. code,
      function() assert.matches(message, select(2, fsm.new():load(app(code))), 1, true) end
    )
  end

  it("needs level 6, and advises the upgrade at level 5", function()
    local code, text = fsm.new({}, 5):load(app(LARGE))
    assert.equal("script_error", code)
    assert.matches("has no option `large_rows`.*moonclave upgrade finalize", text)
  end)
end)
