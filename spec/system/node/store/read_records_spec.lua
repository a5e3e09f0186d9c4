-- What read records cost in the file of the SQL tables, and in its packed form for a backup.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local lookups = require "moonclave.cli.rows.lookups"
local record_sets = require "moonclave.cli.rows.records"
local shell = require "support.shell"
local sql_file = require "native.sql_file"
local unpackers = require "moonclave.cli.backups.tables"

local ROWS, TABLE_BYTES, EXPIRE = 1000, 500000, 3
local APP = fsm.bundle {
  ["fsm.lua"] = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { id = "integer", text = "string" }, key = { "id" } } } }
function fsm.commands.put(_, a, ctx)
  for id = a.from, a.to do ctx.sql.put("t", { id = id, text = a.text:rep(100) }) end
end
function fsm.commands.delete(_, a, ctx)
  for id = a.from, a.to do ctx.sql.delete("t", { id = id }) end
end
function fsm.commands.read(_, range, ctx)
  for _ in ctx.sql.range("t", "all", range) do end
end
return fsm]],
}

describe("large read records", function()
  local folder, file, machine, index, records

  local function write(bytes, copy)
    assert(file:run("write", { index = index, bytes = bytes, copy = copy }))
  end
  local function apply(...)
    index = index + 1
    assert.same({ "ok" }, { (machine:apply({ index = index }, ...)) })
    records[index] = machine:reads(index)
    write(machine:batch(index))
  end
  local function select(sql, arguments)
    local request = channel.pack { sql = sql, arguments = arguments, columns = true }
    return channel.unpack(assert(sql_file.select(folder, request)))[1].rows
  end
  local function frozen(kind)
    write("", 1)
    return assert(file:run(kind, { copy = 1, size = 1 << 30 }))
  end
  local function assert_kept(first)
    local set = record_sets.new()
    set:fetch(select, 0, index)
    set = record_sets.decode(set:encode())
    for at = 2, index do
      assert.is_true((set:get(at) or "") == (at >= first and records[at] or ""), "entry " .. at)
    end
  end

  before_each(function()
    folder, machine, index, records = shell.folder().path, fsm.new(), 1, {}
    file = sql_file.new(folder)
    assert.equal("ok", machine:load(APP, {}, { index = 1 }))
    assert(file:run "open")
    write(machine:batch(1))
    apply("put", { from = 1, to = ROWS, text = "first" })
    apply("read", {})
  end)
  after_each(function()
    getmetatable(file).__close(file)
    shell.remove(folder)
  end)

  it("share their rows, although the ranges differ and other rows change", function()
    local before = #frozen "read"
    for i = 1, 10 do
      apply("put", { from = 90 * i, to = 90 * i, text = "other" })
      apply("read", { from = i, to = ROWS - i })
    end
    local growth = #frozen "read" - before
    assert.is_true(growth < TABLE_BYTES, growth .. " bytes")
    assert_kept(1)
  end)

  it("keep a shared row until the last record that has it is deleted", function()
    apply("read", {})
    apply("put", { from = 1, to = ROWS, text = "other" })
    apply("read", {})
    write(channel.pack { EXPIRE, "_reads", 3 })
    assert_kept(4)
    write(channel.pack { EXPIRE, "_reads", 4 })
    assert_kept(5)
    assert.is_nil((frozen("read"):find "firstfirst"))
  end)

  it("are omitted from the packed file, like deleted rows and free pages", function()
    for _, text in ipairs { "again", "first" } do
      apply("put", { from = 1, to = ROWS, text = text })
      apply("read", { reverse = true })
    end
    apply("read", { limit = 1 })
    apply("put", { from = 1, to = ROWS, text = "other" })
    local packed = frozen "read_packed"
    assert.is_nil((packed:find "firstfirst" or packed:find "againagain"))
    apply("delete", { from = 11, to = ROWS })
    packed = frozen "read_packed"
    assert.is_true(#packed < TABLE_BYTES / 8, #packed .. " bytes")
    assert_kept(1)
  end)

  it("are omitted also if their list of free pages takes several pages #extra", function()
    for round = 1, 3 do
      apply("put", { from = 1, to = ROWS, text = ("gone" .. round):rep(8) })
      apply("read", {})
    end
    apply("put", { from = 1, to = ROWS, text = "other" })
    local packed, other <close> = frozen "read_packed", shell.folder()
    assert.is_nil((packed:find "gone%dgone"))
    local out = assert(io.open(other.path .. "/tables.db", "wb"))
    assert.is_true(unpackers.new(#packed):feed(packed, function(piece) out:write(piece) end))
    assert.is_true(out:seek "end" - #packed > 3000 * 4096)
    out:close()
    assert(archive.check_tables(other.path))
    assert.equal(
      "ok\n",
      (shell.must("sqlite3 '%s/tables.db' 'PRAGMA integrity_check'", other.path))
    )
    assert.same(select "SELECT * FROM t", lookups.in_folder(other.path) "SELECT * FROM t")
  end)

  it("are the only loss of a file that is packed and unpacked in pieces of any size", function()
    apply("delete", { from = 20, to = 980 })
    local rows, size = select "SELECT * FROM t", #frozen "read_packed"
    apply("delete", { from = 1, to = 10 }) -- The frozen file does not change.
    for _, step in ipairs { 7, 5000, size } do
      local other <close>, unpacker = shell.folder(), unpackers.new(size)
      local out = assert(io.open(other.path .. "/tables.db", "wb"))
      for offset = 0, size - 1, step do
        local bytes =
          assert(file:run("read_packed", { copy = 1, offset = offset, size = step }))
        assert.is_true(unpacker:feed(bytes, function(piece) out:write(piece) end))
      end
      assert.equal(unpacker.file_bytes, out:seek "end")
      out:close()
      assert(archive.check_tables(other.path))
      assert.equal(#rows, assert(sql_file.inspect(other.path)))
      assert.same(rows, lookups.in_folder(other.path) "SELECT * FROM t")
    end
    assert.is_false(unpackers.new(size):feed(("<I4I4I4"):pack(1, 1, 0)))
    assert.is_false(unpackers.new(size):feed(("<I4"):pack(size)))
  end)
end)

describe("a packed file", function()
  it("is rejected if it omits more pages than its own pages could list as free", function()
    local function is_accepted(omitted)
      return unpackers.new(12 + 2 * 4096):feed(("<I4I4I4"):pack(1, 2, omitted))
    end
    assert.same({ true, false }, { is_accepted(1000), is_accepted(0xffffffff) })
  end)
end)
