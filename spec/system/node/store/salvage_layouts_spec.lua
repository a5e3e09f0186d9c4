-- `repair salvage` reads the pages of a file itself, so it must know how SQLite stores each table.
local databases = require "moonclave.cli.rows.database"

describe("the reader of damaged files", function()
  for layout, definition in pairs {
    ["is the rowid"] = '("n" INTEGER PRIMARY KEY, _index INTEGER, _number INTEGER)',
    ["is in the record"] = '("n" INTEGER, _index INTEGER, _number INTEGER, PRIMARY KEY ("n")) '
      .. "WITHOUT ROWID",
  } do
    it("reads the rows and the index of a table whose key " .. layout, function()
      local path = os.tmpname()
      finally(function() os.remove(path) end)
      local script = [[CREATE TABLE "t" %s; CREATE INDEX i ON "t" ("_index","_number");
        INSERT INTO t VALUES (-5, 7, 2); ALTER TABLE "t" ADD COLUMN "v" INTEGER DEFAULT 3]]
      assert(os.execute(("sqlite3 %s '%s'"):format(path, script:format(definition))))
      local file <close>, found = assert(databases.open(path)), {}
      local function take(row) table.insert(found, row or false) end
      file:rows("t", take)
      file:keys("t", take)
      assert.same(
        { { n = -5, _index = 7, _number = 2, v = 3 }, { n = -5, _index = 7, _number = 2 } },
        found
      )
    end)
  end

  it("takes a document for a text when it tests the rows of a stale file", function()
    local path = os.tmpname()
    finally(function() os.remove(path) end)
    local script = [[CREATE TABLE t ("n" INTEGER PRIMARY KEY, "doc" JSON TEXT);
      INSERT INTO t VALUES (1, json_array())]]
    assert(os.execute(("sqlite3 %s '%s'"):format(path, script)))
    local file <close>, found = assert(databases.open(path)), {}
    file.is_stale = true
    file:rows("t", function(row) table.insert(found, row or false) end)
    assert.same({ { n = 1, doc = "[]" } }, found)
  end)

  it("ignores a foreign record in the list of tables, which a stale page can have", function()
    local path = os.tmpname()
    local check = stub(require "moonclave.rows", "is_well_formed", true) -- in place of checksums
    finally(function()
      check:revert()
      os.remove(path)
    end)
    local script = [[CREATE TABLE t ("n" INTEGER PRIMARY KEY); PRAGMA writable_schema = ON;
      INSERT INTO sqlite_schema (type, name) VALUES (1, 2)]]
    assert(os.execute(("sqlite3 %s '%s'"):format(path, script)))
    local file <close> = assert(databases.open(path))
    assert.same({ "n" }, file.tables.t.columns)
  end)

  it("does not take a page of the pointer map for a part of a table", function()
    local path = os.tmpname()
    finally(function() os.remove(path) end)
    local script = [[PRAGMA auto_vacuum = INCREMENTAL; CREATE TABLE t (v BLOB);
      INSERT INTO t SELECT zeroblob(3000) FROM generate_series(1, 1700)]]
    assert(os.execute(("sqlite3 %s '%s'"):format(path, script)))
    local file <close> = assert(databases.open(path))
    assert.same({ roots = {}, is_whole = true }, file:orphans())
  end)
end)
