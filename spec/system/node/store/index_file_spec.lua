-- Named indexes in the file of the SQL tables (node/tables/indexes.h), without a state machine.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local depth = require "support.depth"
local formats = require "moonclave.rows"
local pages = require "support.faults.pages"
local shell = require "support.shell"
local sql_file = require "native.sql_file"

local NULL, PREFIX = channel.null, "t.x\0"
local NAMES = { "b", "f", "id", "n", "name", "s", "y" }
local TYPES = {
  b = "boolean",
  f = "number",
  id = "integer",
  n = "integer",
  name = "string",
  s = "string",
  y = "bytes",
}
local VALUES = {
  b = { NULL, false, true },
  f = { NULL, -1.7976931348623157e308, -0.5, 0.0, 5e-324, 2.0 },
  id = { math.mininteger, -3, -2, -1, 0, 1, 2, 3, 4, 5, 6, 7, 256, math.maxinteger },
  n = { NULL, math.mininteger, 0, 7 },
  name = { "", "a", "A", "B", "ä" },
  s = { NULL, "", "_", "A", "a", "it's", "Ä", "ä", "\u{212a}", "k" },
  y = { NULL, "", "\0", "\0\0", "\1", "\2", "A", "\xff" },
}

local function schema_of(key, index)
  local columns = {}
  for i, name in ipairs(NAMES) do
    columns[i] = { name = name, type = TYPES[name], optional = VALUES[name][1] == NULL }
  end
  index.name = "x"
  return { t = { columns = columns, key = key, named_indexes = { index } } }
end

local function bytes_of(row)
  local values = { 1, 1 }
  for i, name in ipairs(NAMES) do
    values[i + 2] = row[name] == nil and NULL or row[name]
  end
  return channel.pack(values)
end

local function put(row) return "\x9b\1\xa1t" .. bytes_of(row):sub(2) end

local function index_key(schema, row)
  return (sql_file.index_key(channel.pack(schema), bytes_of(row):sub(2)))
end

local function pick(list) return list[math.random(#list)] end

local function random_row()
  local row = {}
  for _, name in ipairs(NAMES) do
    row[name] = pick(VALUES[name])
  end
  return row
end

-- Returns the first columns of an index key.
local function shorten(key, count)
  local at = #PREFIX + 1
  for _ = 1, count do
    at = key:match("^[\1\3]........()", at) or key:match("\0()", at) or at
  end
  return key:sub(1, at - 1)
end

describe("case folding", function()
  it("has the 1,454 simple mappings of Unicode 14.0.0, and must never change", function()
    local schema = schema_of({ "id" }, { columns = { "s" }, ignore_case = true })
    local function fold(text) return index_key(schema, { s = text }):sub(#PREFIX + 2, -2) end
    local points, characters, count, sum, at = {}, {}, 0, 0, 0
    for point = 1, 0x1ffff do
      if point < 0xd800 or point > 0xdfff then
        points[#points + 1], characters[#points + 1] = point, utf8.char(point)
      end
    end
    local folded = fold(table.concat(characters))
    for _, point in utf8.codes(folded) do
      at = at + 1
      if point ~= points[at] then
        count, sum = count + 1, (sum * 31 + points[at] * 7 + point) % 1000000007
      end
    end
    assert.same({ #points, 1454, 507614651 }, { at, count, sum })
    assert.is_true(folded == fold(folded))
    assert.equal("ärger σσ ß İı \xc3a\xe2\x84", fold "ÄRGER Σς ẞ İı \xc3A\xe2\x84")
  end)
end)

describe("a named index in the file", function()
  local folder, path, writer, index

  local function write(bytes)
    index = index + 1
    assert(writer:run("write", { index = index, bytes = bytes }))
  end
  local function declare(schema)
    write(channel.pack { 0, schema })
    return schema
  end
  local function fill(count, row_at)
    local changes = {}
    for id = 1, count do
      changes[id] = put(row_at(id))
    end
    write(table.concat(changes))
  end
  local function look_up(low, high, limit, reverse)
    return assert(writer:look_up(index, low, high, true, limit, reverse))
  end
  local function select(sql, arguments)
    local bytes, _, problem =
      sql_file.select(folder, channel.pack { sql = sql, arguments = arguments })
    return channel.unpack((assert(bytes, problem)))[1]
  end
  local function pages_read_by(body)
    local function total() return cluster.read_file("/proc/self/io"):match "rchar: (%d+)" end
    assert(writer:run "open")
    local before = total()
    body()
    return (total() - before) // pages.BYTES
  end

  before_each(function()
    folder, index = cluster.folder(), 0
    path, writer = folder .. "/tables.db", sql_file.new(folder)
    assert(writer:run "open")
  end)
  after_each(function()
    writer:__close()
    cluster.remove(folder)
  end)

  local function check_lookup(schema, sorted, lookup)
    local rows, bytes = {}, {}
    for i = 1, #sorted do
      local row = sorted[lookup.reverse and #sorted + 1 - i or i]
      if row.key >= lookup.low and row.key < lookup.high and #rows < lookup.limit then
        rows[#rows + 1], bytes[#rows + 1] = row.id .. row.name, bytes_of(row)
      end
    end
    local statement, arguments = formats.lookup_select(schema, lookup)
    local found = look_up(lookup.low, lookup.high, lookup.limit, lookup.reverse)
    assert.equal(table.concat(bytes), found, statement)
    local selected = {}
    for i, row in ipairs(select(statement .. " LIMIT " .. lookup.limit, arguments)) do
      selected[i] = row.id .. row.name
    end
    assert.same(rows, selected, statement)
  end

  local WHERES = {
    false,
    false,
    { b = { true } },
    { n = "null" },
    { b = "null", name = { "", "a" } },
    { s = { "A", "it's", "k", "ä" }, n = { math.mininteger, 7 } },
    { y = { "", "\0", "\xff" }, f = { 0.0, 2.0 } },
    { name = { "A", "a" } },
  }

  it("returns the rows between any bounds in the order of their index keys", function()
    for seed = 1, depth(25, 200) do
      math.randomseed(seed)
      local key, unused, columns =
        pick { { "id" }, { "name", "id" } }, { table.unpack(NAMES) }, {}
      for i = 1, math.random(3) do
        columns[i] = table.remove(unused, math.random(#unused))
      end
      local full = schema_of(key, { columns = columns, ignore_case = seed % 2 == 0 })
      local where, rows, sorted = pick(WHERES) or nil, {}, {}
      declare { other = full.t }
      local schema = declare(
        schema_of(key, { columns = columns, ignore_case = seed % 2 == 0, where = where })
      )
      fill(150, function()
        local row = random_row()
        row.key, rows[row.id .. (key[2] and row.name or "")] = index_key(schema, row), row
        return row
      end)
      assert(writer:run "scan")
      for _, row in pairs(rows) do
        sorted[#sorted + 1] = row.key and row
      end
      table.sort(sorted, function(a, b) return a.key < b.key end)
      for _ = 1, 30 do
        local near, bounds = sorted[1] and pick(sorted).key or PREFIX, {}
        for i = 1, 2 do
          local other, shared =
            index_key(full, random_row()), sorted[1] and math.random(0, 4) or 0
          local mixed = shorten(near, shared) .. other:sub(#shorten(other, shared) + 1)
          bounds[i] = shorten(mixed, math.random(0, 5)) .. pick { "", formats.ABOVE }
        end
        if math.random(10) > 1 then table.sort(bounds) end
        local lookup = { low = bounds[1], high = bounds[2], limit = pick { 2, 99 } }
        lookup.reverse = pick { true, false }
        check_lookup(schema, sorted, lookup)
      end
    end
  end)

  for _, key in ipairs { { "id" }, { "name", "id" } } do
    it("seeks among many equal values, with the key " .. table.concat(key, ", "), function()
      local function row_at(id)
        return { id = id, name = ("N"):rep(100), n = id // 3000, s = id > 3000 and "S" or nil }
      end
      declare(schema_of(key, { columns = { "n" } }))
      fill(5999, row_at)
      for case, declared in ipairs {
        { columns = { "name" } },
        { columns = { "s", "name" }, ignore_case = true },
        { columns = { "name", "f", "id" } },
        { columns = { "n", "name" }, where = { n = { 0, 1 } } },
        { columns = { "f", "name" }, where = { f = "null" } },
        { columns = { "n", "name" }, where = { n = { except = "null" } } },
        { columns = { "name" }, where = { name = { except = { "" } } } },
      } do
        local schema = declare(schema_of(key, declared))
        for _ = 1, 2 do -- without and with statistics
          for _, id in ipairs { 1500, 3000, 4500 } do
            local bound = index_key(schema, row_at(id))
            local count = pages_read_by(function()
              assert.equal(
                bytes_of(row_at(id + 1)),
                look_up(bound .. "\xff", PREFIX .. "\xff", 1)
              )
              assert.equal(bytes_of(row_at(id - 1)), look_up(PREFIX, bound, 1, true))
            end)
            assert.is_true(
              count < 25,
              ("%d pages in case %d at row %d"):format(count, case, id)
            )
          end
          assert(writer:run "scan")
        end
      end
    end)
  end

  local function declare_partial()
    local where = { n = { 1, 2 }, b = { true } }
    local schema =
      declare(schema_of({ "id" }, { columns = { "s" }, ignore_case = true, where = where }))
    fill(500, function(id) return { id = id, n = id % 50, b = true, s = "Ärger" .. id } end)
    return schema
  end

  it(
    "is kept when it is renamed with its table and columns, and dropped with a column",
    function()
      local t = declare_partial().t
      local before, named = look_up(PREFIX, PREFIX .. "\xff", 99), t.named_indexes[1]
      local INDEXES = "SELECT name FROM sqlite_schema WHERE name GLOB '*:[0-9]' "
        .. "OR name = '_indexes' ORDER BY name"
      t.renamed_from, t.indexes = { "t" }, { { "text" } }
      t.columns[4].name, t.columns[4].renamed_from = "m", { "n" }
      t.columns[6].name, t.columns[6].renamed_from = "text", { "s" }
      named.name, named.columns, named.where = "z", { "text" }, { m = { 1, 2 }, b = { true } }
      declare { u = t }
      t.indexes = nil
      declare { u = t }
      assert.equal(before, look_up("u.z\0", "u.z\0\xff", 99))
      assert.same({ { name = "_indexes" }, { name = "t.x:1" } }, select(INDEXES))
      t.named_indexes = nil
      table.remove(t.columns, 4)
      declare { u = t }
      assert.same({}, select(INDEXES))
    end
  )

  it("has the rows that are older than its column, with the column's default", function()
    local t = declare_partial().t
    t.columns[#t.columns + 1] = { name = "z", type = "number", default = 2.0 }
    t.named_indexes = { { name = "x", columns = { "z" }, where = { z = { 2.0 } } } }
    declare { t = t }
    write(formats.delete_change("t", t, { id = 1 }))
    local two = PREFIX .. "\3" .. (">d"):pack(-2)
    local row = channel.unpack(look_up(two, two .. "\xff", 1))[1]
    assert.same({ 2, "2.0" }, { row[5], tostring(row[10]) })
    writer:__close()
    assert.equal(499, sql_file.inspect(folder))
  end)

  it("serves the SELECTs whose condition implies its `except`, and no others", function()
    declare(schema_of({ "id" }, { columns = { "s" } }))
    fill(
      400,
      function(id) return { id = id, s = "s" .. id // 4, n = ({ 1, 2, 3 })[id % 4] } end
    )
    for _, case in ipairs {
      { { 1 }, "n != 1", rows = 2, plan = "SEARCH" },
      { { 1 }, "n IS NOT NULL AND n <> 1", rows = 2, plan = "SEARCH" },
      { { 1 }, "n NOT IN (1)", rows = 2, plan = "SEARCH" },
      { { 1 }, "n IS NOT 1", rows = 3, plan = "SCAN" },
      { { 1, 2 }, "n NOT IN (1, 2)", rows = 1, plan = "SEARCH" },
      { { 1, 2 }, "n != 1", rows = 2, plan = "SCAN" },
      { "null", "n IS NOT NULL", rows = 3, plan = "SEARCH" },
      { "null", "n = 2", rows = 1, plan = "SEARCH" },
    } do
      declare(schema_of({ "id" }, { columns = { "s" }, where = { n = { except = case[1] } } }))
      assert(writer:run "scan")
      local sql = "SELECT id FROM t WHERE s = 's7' AND " .. case[2]
      assert.equal(case.rows, #select(sql), sql)
      assert.equal(case.plan, select("EXPLAIN QUERY PLAN " .. sql)[1].detail:match "%u+", sql)
    end
  end)

  it("with `except` is scanned instead of its table, but not instead of a search", function()
    local schema = schema_of(
      { "id" },
      { columns = { "s" }, where = { s = { except = { "" } } } }
    )
    schema.t.indexes = { { "n" } }
    declare(schema)
    fill(2000, function(id) return { id = id, s = "s" .. id, n = id // 1990 } end)
    assert(writer:run "scan")
    local sql = "EXPLAIN QUERY PLAN SELECT * FROM t WHERE s != ''"
    assert.matches("^SCAN.*t.x:", select(sql)[1].detail)
    assert.matches("^SEARCH.*id>", select(sql .. " AND id > 1990")[1].detail)
    assert.matches("^SEARCH.*id>", select(sql:gsub("%*", "id") .. " AND id > 1990")[1].detail)
    assert.matches("^SEARCH.*n>", select(sql .. " AND n > 0")[1].detail)
    assert.matches("^SEARCH.*t.x:", select(sql .. " AND s = 's7'")[1].detail)
  end)

  it("serves IS NULL for a column that is newer than the rows", function()
    local t = declare_partial().t
    write(put { id = 501, s = "old" })
    t.columns[#t.columns + 1] = { name = "z", type = "integer", optional = true }
    t.named_indexes = { { name = "x", columns = { "s" }, where = { n = "null", z = "null" } } }
    declare { t = t }
    assert(writer:run "scan")
    local sql = "SELECT id FROM t WHERE s = 'old' AND n IS NULL AND z IS NULL"
    assert.same({ { id = 501 } }, select(sql))
    assert.matches("SEARCH.*t.x:", select("EXPLAIN QUERY PLAN " .. sql)[1].detail)
    local outer =
      "SELECT a.id FROM t AS a LEFT JOIN t USING (s) WHERE t.n IS NULL AND t.z IS NULL"
    assert.same({ { id = 501 } }, select(outer))
    writer:__close()
    assert.equal(501, sql_file.inspect(folder))
  end)

  it("serves a SELECT that has its collation and its conditions", function()
    declare_partial()
    assert(writer:run "scan")
    assert.matches(
      "^62 1[ 1]* noskipscan$", -- With large_rows, the index also has the key.
      select("SELECT stat FROM sqlite_stat1 WHERE idx = 't.x:1'")[1].stat
    )
    for _, condition in ipairs { "n = 2", "n IN (1, 2)" } do
      local sql = "SELECT id FROM t WHERE s = 'äRGER52' COLLATE ignore_case AND b = 1 AND "
        .. condition
      assert.same({ { id = 52 } }, select(sql))
      assert.matches("SEARCH.*t.x:1", select("EXPLAIN QUERY PLAN " .. sql)[1].detail)
    end
  end)

  it("is not read by a put that leaves its columns unchanged", function()
    declare_partial()
    local function pages_for(id, s)
      return pages_read_by(
        function() write(put { id = id, n = id, b = true, s = s, f = 1.0 }) end
      )
    end
    assert.is_true(pages_for(1, "Ärger1") < pages_for(2, "ärger2"))
  end)

  it("keeps no deleted value", function()
    declare_partial()
    write(put { id = 52 })
    writer:__close()
    local bytes = cluster.read_file(path)
    assert.truthy(bytes:find "Ärger51")
    assert.is_nil(bytes:find "Ärger52")
  end)

  it(
    "is reported by doctor if it disagrees with its table, although all checksums match",
    function()
      declare_partial()
      writer:__close()
      assert.equal(500, sql_file.inspect(folder))
      assert.is_true(formats.is_well_formed(path))
      cluster.write_file(path, (cluster.read_file(path):gsub("Ärger451", "Ärgex451", 1)))
      pages.seal(path)
      assert.equal("corrupt", ({ sql_file.inspect(folder) })[2])
    end
  )

  it("lets sqlite3 read and copy the file without the collation", function()
    declare(schema_of({ "name" }, { columns = { "s" }, ignore_case = true }))
    write(put { id = 1, name = "a", s = "Ä" })
    local copy = folder .. "/copy"
    shell.must("sqlite3 -readonly %s '.backup %s'", path, copy)
    assert.matches("Ä", (shell.must("sqlite3 %s 'SELECT s FROM t'", copy)))
    assert.equal("1\n", (shell.must("sqlite3 %s 'SELECT count(_index) FROM t'", copy)))
  end)
end)
