-- How the writer of the SQL tables stores rows, and which pages it writes for them.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local pages = require "support.faults.pages"
local sql_file = require "native.sql_file"

local ROWS, ROWID_INTERIOR_PAGE = 2400, 5

local function schema(key_type, indexes)
  local columns = {
    { name = "a", type = "string", optional = true },
    { name = "b", type = "bytes", optional = true },
    { name = "c", type = "integer" },
    { name = "id", type = key_type },
  }
  return channel.pack { 0, { t = { columns = columns, key = { "id" }, indexes = indexes } } }
end

-- Returns the change that puts a row. `a` and `b` may be nil.
local function put(id, a, b, c)
  local pack = channel.pack
  return "\x98\1\xa1t\1\1" .. pack(a) .. pack(b) .. pack(c) .. pack(id)
end

local function many_rows()
  local changes = {}
  for id = 1, ROWS do
    changes[id] = put(id, ("a"):rep(1000), "b", 0)
  end
  return table.concat(changes)
end

-- Does a write, and returns the number of its system calls that read (syscr) or write (syscw).
local function count_calls(writer, counter, job)
  local function read() return cluster.read_file("/proc/self/io"):match(counter .. ": (%d+)") end
  local before = read()
  assert(writer:run("write", job))
  return read() - before
end

describe("the writer of the SQL tables", function()
  local folder
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  -- Makes the changes and a checkpoint, and returns the bytes of the file.
  local function write(changes)
    do
      local writer <close> = sql_file.new(folder)
      assert(writer:run("write", { index = assert(writer:run "open") + 1, bytes = changes }))
    end
    return cluster.read_file(folder .. "/tables.db")
  end
  local function query(sql)
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    return channel.unpack(assert(sql_file.select(folder, channel.pack { sql = sql })))[1]
  end

  it(
    "makes a key of one integer the rowid, over the whole range of integers #layout",
    function()
      local min, max = math.mininteger, math.maxinteger
      write(schema "integer" .. put(max, "", "", 1) .. put(0, "", "", 2) .. put(min, "", "", 3))
      assert.same(
        { { n = min, c = 3 }, { n = 0, c = 2 }, { n = max, c = 1 } },
        query "SELECT rowid AS n, c FROM t ORDER BY id"
      )
    end
  )

  it("stores a large row once, however many reads have recorded it", function()
    local row, changes = ("r"):rep(100000), { schema "integer" }
    for index = 1, 5 do
      local record =
        string.pack("<I4s4I4s4I4s4", index, row, 100 + index, row, 0, "a small row")
      changes[#changes + 1] = channel.pack { 5, "_reads", index, record }
    end
    assert.is_true(#write(table.concat(changes)) < 2 * #row)
  end)

  for key_type, id in pairs { integer = 7, string = "seven" } do
    it(
      "writes only the indexes whose columns change, with a key of type " .. key_type,
      function()
        local before =
          write(schema(key_type, { { "a" }, { "b", "id" } }) .. put(id, "x", "x", 0))
        local indexes = query [[SELECT rootpage, substr(sql, instr(sql, '("') + 2, 1) AS name
        FROM sqlite_master WHERE type = 'index' AND sql LIKE '%("_"%' ORDER BY 2]]
        for c, case in ipairs {
          { a = "x", b = "x", written = "" },
          { a = "X", b = "x", written = "a" },
          { a = "X", written = "b" },
          { a = "X", written = "" },
          { b = "", written = "ab" },
          { a = "", b = "", written = "a" },
        } do
          local after, written = write(put(id, case.a, case.b, c)), ""
          for _, index in ipairs(indexes) do -- A page that is written gets a new stamp.
            if pages.with_stale(after, before, index.rootpage) ~= after then
              written = written .. index.name
            end
          end
          assert.equal(case.written, written)
          assert.same({ { id = id, a = case.a, b = case.b, c = c } }, query "SELECT * FROM t")
          assert.equal(1, sql_file.inspect(folder))
          before = after
        end
      end
    )
  end

  it("updates each column of a table that has more indexed columns than statements", function()
    local t, row = { columns = {}, key = { "c100" }, indexes = {} }, { 1, "t", 1, 1 }
    for i = 1, 70 do
      local name = "c" .. 99 + i
      t.columns[i], t.indexes[i] = { name = name, type = "integer" }, { name }
      row[4 + i] = 1
    end
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    assert(writer:run("write", { index = 1, bytes = channel.pack { 0, { t = t } } }))
    for i, column in ipairs(t.columns) do
      row[4 + i] = i
      assert(writer:run("write", { index = 1 + i, bytes = channel.pack(row) }))
      local request = channel.pack { sql = ("SELECT %s AS n FROM t"):format(column.name) }
      assert.equal(channel.pack { { n = i } }, sql_file.select(folder, request))
    end
  end)

  it("writes many pages to the WAL with each system call, and reads each with one", function()
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    local writes =
      count_calls(writer, "syscw", { index = 1, bytes = schema "integer" .. many_rows() })
    local reads = count_calls(writer, "syscr", { index = 2, copy = 1 })
    local count = #cluster.read_file(folder .. "/tables.db") // pages.BYTES
    assert.is_true(writes < count / 10, writes .. " writes")
    assert.is_true(reads < count * 1.1, reads .. " reads")
  end)

  it("reads a page only once to change it and the file's checksum", function()
    local count = #write(schema "integer" .. many_rows()) // pages.BYTES
    local writer <close> = sql_file.new(folder)
    assert(writer:run "open")
    local reads =
      count_calls(writer, "syscr", { index = 2, bytes = many_rows():gsub("aaaa", "bbbb") })
    assert.is_true(reads < count * 1.1, reads .. " reads")
  end)

  it("leaves no keys in the unallocated region of interior pages", function()
    local bytes, count = write(schema "integer" .. many_rows()), 0
    for at = 2 * pages.BYTES + 1, #bytes, pages.BYTES do
      local kind, cells, content = (">BxxI2I2"):unpack(bytes, at)
      if kind == ROWID_INTERIOR_PAGE then
        count = count + 1
        assert.is_nil(bytes:sub(at + 12 + 2 * cells, at + content - 1):find "[^\0]")
      end
    end
    assert.is_true(count >= 3, "an interior page has been split")
  end)
end)

describe("the status of the SQL tables", function()
  cluster.it("shows an empty WAL after an idle node has shrunk the file", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(
      c.app,
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
      function fsm.commands.put(_, row, ctx)
        ctx.sql.put("t", { n = row.n, text = ("x"):rep(500000) })
      end
      function fsm.commands.clear(_, _, ctx)
        for n = 1, 20 do ctx.sql.delete("t", { n = n }) end
      end
      return fsm]]
    )
    c:start()
    local function post(path, body)
      local answer = c:http("n1", "POST", "/v1/" .. path, body)
      assert.equal(200, answer.status, answer.body)
    end
    local function is_empty() return json.decode(c:status "n1").tables_file.wal_bytes == 0 end
    for n = 1, 20 do
      post("command/put", ('{"n":%d}'):format(n))
    end
    post("sql", '{"sql":"SELECT n FROM t"}') -- This waits until the rows are written.
    assert.falsy(is_empty())
    post("command/clear", "{}")
    cluster.eventually("the WAL is empty", is_empty)
  end)
end)
