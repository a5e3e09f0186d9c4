-- The checksums of the pages of the SQL tables, on real files. To get the files that a killed
-- process leaves, a test copies them while the writer has them open. Another process makes these
-- copies, because closing a file would release the locks that this process has on it.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local databases = require "moonclave.cli.rows.database"
local pages = require "support.faults.pages"
local sql_file = require "native.sql_file"

local PAGE, FRAME, WAL_HEADER, ROWS = pages.BYTES, 24 + pages.BYTES, 32, 300
local SCHEMA = channel.pack {
  0,
  {
    t = {
      columns = { { name = "n", type = "integer" }, { name = "text", type = "string" } },
      key = { "n" },
      indexes = { { "_index", "_number" } },
    },
  },
}
local ALL = channel.pack { sql = "SELECT n, text FROM t" }

local function puts(first, last, letter)
  local changes = {}
  for n = first, last do
    changes[#changes + 1] = channel.pack { 1, "t", 1, n, n, letter:rep(100) .. n }
  end
  return table.concat(changes)
end

local function shell(format, ...)
  local pipe = assert(io.popen(format:format(...) .. " 2>&1"))
  local text = pipe:read "a"
  assert(pipe:close(), text)
  return (text:gsub("\n$", ""))
end

local function assert_damage(pattern, result, code, text)
  assert.same({ nil, "corrupt" }, { result, code })
  assert.matches(pattern, text)
end

describe("the file of the SQL tables", function()
  local folder, other, path, sound

  local function opened(at)
    local writer = sql_file.new(at or folder)
    assert(writer:run "open")
    return writer
  end
  local function copy_to_other() shell("cp %s %s-wal %s", path, path, other) end
  local function with_page(number, bytes)
    return sound:sub(1, (number - 1) * PAGE) .. bytes .. sound:sub(number * PAGE + 1)
  end
  local function page_with(text) return sound:find(text, 1, true) // PAGE + 1 end
  -- Inverts a bit without releasing the locks of this process.
  local function flip(file, bit)
    shell("lua5.4 -e 'require(\"support.faults.pages\").flip(%q, %d)'", file, bit)
  end

  -- The file has two levels of pages, an index and free pages.
  before_each(function()
    folder, other = cluster.folder(), cluster.folder()
    path = folder .. "/tables.db"
    do
      local writer <close> = opened()
      assert(writer:run("write", { index = 1, bytes = SCHEMA .. puts(1, 2 * ROWS, "a") }))
      assert(writer:run("write", { index = 2, bytes = channel.pack { 2, "t", ROWS + 1, 999 } }))
    end
    sound = cluster.read_file(path)
  end)
  after_each(function()
    cluster.remove(folder)
    cluster.remove(other)
  end)

  -- SQLite 3.40.1 reports SQLITE_IOERR_FSTAT then, and an I/O error would stop the node.
  describe("does not blame the disk if it is deleted while it is opened", function()
    it("for a hash of rows", function()
      local writer <close> = opened()
      sql_file.delete_when_opened()
      assert.equal("unavailable", (select(2, writer:run("hash_range", { size = 1 }))))
      assert_damage("deleted or moved", writer:run("write", { index = 3 }))
    end)

    it("for a lookup", function()
      local writer <close> = opened()
      sql_file.delete_when_opened()
      assert.equal("corrupt", (select(2, writer:look_up(2, "", "\255", true))))
    end)
  end)

  describe("has ranges of rows", function()
    local function range(writer, cursor, size)
      return channel.unpack(assert(writer:run("hash_range", { bytes = cursor, size = size })))[1]
    end

    it("that end although the table grows faster than they are read", function()
      local writer <close>, cursor = opened(), ""
      for i = 1, 4 do
        cursor = range(writer, cursor, 100).next
        assert.equal(i == 4, cursor == "")
        local bytes = puts(i * ROWS + 1, (i + 1) * ROWS, "b")
        assert(writer:run("write", { index = 2 + i, bytes = bytes }))
      end
    end)

    it("whose hashes change only with their own rows", function()
      local writer <close> = opened()
      local first = range(writer, "", 100)
      local second = range(writer, first.next, 100)
      assert(writer:run("write", { index = 3, bytes = puts(101, 101, "b") }))
      assert.same(first, range(writer, "", 100))
      assert.not_equal(second.hash, range(writer, first.next, 100).hash)
      assert.same({ 101 }, range(writer, first.next, 1).key)
    end)

    it("that continue with the next table if the cursor's table is gone", function()
      local writer <close> = opened()
      local cursor, schema = range(writer, "", 100).next, channel.unpack(SCHEMA)[1][2]
      local bytes = channel.pack { 0, { a = schema.t, u = schema.t } }
      assert(writer:run("write", { index = 3, bytes = bytes }))
      assert.equal("u", range(writer, cursor, 100).table)
      assert.equal("a", range(writer, "\255 no cursor", 100).table)
    end)
  end)

  it("is kept as tables.damaged when its empty replacement is set aside too", function()
    local writer <close> = opened()
    assert.equal(0, writer:run "discard")
    local aside = cluster.read_file(folder .. "/tables.damaged")
    assert.equal(#sound, #aside)
    assert.equal(0, writer:run "discard")
    assert.is_true(aside == cluster.read_file(folder .. "/tables.damaged"))
  end)

  it("is kept as tables.damaged until a verified copy replaces it", function()
    local writer <close> = opened()
    assert(writer:run "discard")
    assert(writer:run("receive", { bytes = sound }))
    assert.equal(2, writer:run "check")
    assert.matches("tables.damaged", shell("ls %s", folder))
    assert.equal(2, writer:run "adopt")
    assert.is_nil(shell("ls %s", folder):find "tables.damaged")
  end)

  it("has a checksum in every page, and sqlite3 can read it", function()
    assert.same({}, pages.damaged(sound))
    assert.equal(ROWS, sql_file.inspect(folder))
    assert.equal(
      "ok\n" .. ROWS .. "\n1",
      shell(
        "sqlite3 %s 'PRAGMA integrity_check' 'SELECT count(*) FROM t' "
          .. "'SELECT freelist_count > 1 FROM pragma_freelist_count'",
        path
      )
    )
  end)

  it("shrinks after many rows are deleted, and keeps the rows that were at its end", function()
    local function megabytes() return tonumber(shell("stat -c %%s %s", path)) >> 20 end
    do
      local writer <close> = opened()
      assert(writer:run("write", { index = 3, bytes = puts(1001, 1200, ("b"):rep(1000)) }))
      local changes = puts(2001, 2300, "c") .. channel.pack { 2, "t", 1001, 1200 }
      assert(writer:run("write", { index = 4, bytes = changes, copy = 1 }))
      assert(writer:run "scan")
      assert.equal(19, megabytes()) -- A frozen file must not change.
      assert.equal(4, writer:run "open")
      for _ = 1, 20 do
        assert(writer:run "scan")
      end
      assert.equal(8, megabytes())
    end
    assert.equal(2 * ROWS, sql_file.inspect(folder))
  end)

  it("gets its checkpoint after 32 MiB although a reader has kept it from shrinking", function()
    local writer <close>, twenty_megabytes = opened(), puts(1001, 1200, ("b"):rep(1000))
    assert(writer:run("write", { index = 3, bytes = twenty_megabytes }))
    assert(writer:run "open")
    do
      local reader <close> = assert(io.popen(("sqlite3 %s >/dev/null"):format(path), "w"))
      reader:write(("BEGIN; SELECT 1 FROM _moonclave;\n.shell touch %s/held\n"):format(other))
      reader:flush()
      shell("timeout 60 sh -c 'until test -e %s/held; do sleep 0.01; done'", other)
      assert(writer:run("write", { index = 4, bytes = channel.pack { 2, "t", 1001, 1200 } }))
      assert.equal("unavailable", select(2, writer:run "scan"))
    end
    assert(writer:run("write", { index = 5, bytes = twenty_megabytes }))
    shell("cp %s %s", path, other)
    assert.equal("5", shell("sqlite3 %s/tables.db 'SELECT log_index FROM _moonclave'", other))
  end)

  -- With auto-vacuum, SQLite 3.40.1 then reads a page beyond the end of the file.
  it("gets a new table in the same write as the first rows of another", function()
    local change = channel.unpack(SCHEMA)[1]
    change[2].u = change[2].t
    do
      local writer <close> = opened(other)
      local bytes = SCHEMA .. puts(1, ROWS, "a") .. channel.pack(change)
      assert(writer:run("write", { index = 1, bytes = bytes }))
    end
    assert.equal(ROWS, sql_file.inspect(other))
  end)

  it("is found damaged by an inspection whichever page has a flipped bit", function()
    for number = 1, #sound // PAGE do
      for _, at in ipairs { 200, PAGE - 32, PAGE - 24, PAGE - 16, PAGE - 1 } do
        cluster.write_file(path, sound)
        pages.flip(path, ((number - 1) * PAGE + at) * 8 + number % 8)
        assert_damage(
          ("tables.db: page %d has a wrong"):format(number),
          sql_file.inspect(folder)
        )
      end
    end
  end)

  it("is not opened if any bit of its header is flipped", function()
    for bit = 0, 100 * 8 - 1 do
      cluster.write_file(path, sound)
      pages.flip(path, bit)
      local writer <close> = sql_file.new(folder)
      assert_damage("tables.db: page 1 has a wrong checksum", writer:run "open")
    end
  end)

  it("gives no result from a page that is changed, zeroed, misplaced or cut off", function()
    local number = page_with "a150"
    local neighbor = page_with "a10"
    for _, bytes in ipairs {
      (sound:gsub("a150", "a151")),
      with_page(number, ("\0"):rep(PAGE)),
      with_page(number, sound:sub((neighbor - 1) * PAGE + 1, neighbor * PAGE)),
      sound:sub(1, (number - 1) * PAGE + 100),
    } do
      cluster.write_file(path, bytes)
      cluster.write_file(path .. "-wal", "")
      assert_damage("tables.db: ", sql_file.select(folder, ALL))
    end
  end)

  it("counts as damaged once another program has written to it", function()
    local _ <close> = opened()
    shell("sqlite3 %s \"UPDATE t SET text = 'b' WHERE n = 7\"", path)
    assert_damage("in its WAL .* another program has written it", sql_file.select(folder, ALL))
  end)

  it("rejects a SELECT whose own text would fill the memory", function()
    local _ <close> = opened()
    local select = channel.pack { sql = "SELECT " .. ("("):rep(4000000) }
    assert.matches(
      "too_large.*split it",
      (table.concat({ sql_file.select(folder, select) }, " ", 2, 3))
    )
  end)

  it("rejects a write to a damaged page", function()
    cluster.write_file(path, (sound:gsub("a150", "a151")))
    local writer <close> = opened()
    assert_damage(
      ("page %d has"):format(page_with "a150"),
      writer:run("write", { index = 3, bytes = puts(150, 150, "b") })
    )
  end)

  it("is not read for a copy beyond a page that is damaged while it is frozen", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, copy = 1 }))
    local function read(offset)
      return writer:run("read", { copy = 1, offset = offset, size = 5000 })
    end
    assert.equal(sound:sub(14001, 19000), read(14000))
    flip(path, 19500 * 8)
    assert_damage("page 5 has", read(14000))
    assert_damage("page 5 has", read(24000))
  end)

  it("is not accepted as a copy if a page is damaged, or the end is missing", function()
    local writer <close> = sql_file.new(other)
    local function check(bytes)
      assert(writer:run("receive", { bytes = bytes }))
      return writer:run "check"
    end
    assert.equal(2, check(sound))
    for number = 1, #sound // PAGE do -- SQLite's own check reads no free pages.
      local at = number * PAGE - 100
      local bytes = sound:sub(1, at - 1) .. string.char(sound:byte(at) ~ 1) .. sound:sub(at + 1)
      assert_damage(("tables.incoming: page %d has"):format(number), check(bytes))
    end
    assert_damage("tables.incoming: ", check(sound:sub(1, -PAGE - 1)))
  end)

  it("is not restored from an upload that a crash has interrupted", function()
    local function restore_after_restart(bytes)
      do
        local writer <close> = opened(other)
        assert(writer:run("receive_backup", { bytes = bytes }))
      end
      local writer <close> = opened(other)
      return writer:run("restore", { from = 2, index = 9, bytes = SCHEMA })
    end
    assert_damage(
      "tables.restore: page %d+ is missing",
      restore_after_restart(sound:sub(1, -100))
    )
    assert.equal(9, restore_after_restart(sound))
  end)

  it("is scanned to its end again and again, which finds damage that nothing reads", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(1000, 20000, "c"), copy = 1 }))
    local size = tonumber(shell("wc -c <%s", path))
    local scans = (size - 1) // (1 << 20) + 1
    assert.is_true(scans > 1)
    for _ = 1, scans do
      assert(writer:run "scan")
    end
    flip(path, (size - 2000) * 8)
    for _ = 1, scans - 1 do
      assert(writer:run "scan")
    end
    assert_damage(("page %d has"):format(size // PAGE), writer:run "scan")
  end)

  it("is not found damaged by a scan in a page that the WAL replaces", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(150, 150, "b") }))
    flip(path, sound:find "a150" * 8)
    assert(writer:run "scan")
    assert.equal(ROWS, #channel.unpack(assert(sql_file.select(folder, ALL)))[1])
  end)

  it("gives no result and makes no checkpoint from a damaged page of its WAL", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(150, 150, "b") }))
    copy_to_other()
    flip(path .. "-wal", cluster.read_file(other .. "/tables.db-wal"):find "b150" * 8)
    assert_damage("in its WAL has a wrong checksum", sql_file.select(folder, ALL))
    assert_damage(
      "in its WAL has a wrong checksum",
      writer:run("write", { index = 4, copy = 1 })
    )
  end)

  -- The checksum VFS of SQLite 3.40.1 changes a page after the checksum of its WAL frame has been
  -- computed, so recovery drops the commits in the WAL.
  it("keeps its commits and checksums when sqlite3 recovers and checkpoints its WAL", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(1, 1000, "b") }))
    copy_to_other()
    assert.equal("1000", shell("sqlite3 %s/tables.db 'SELECT count(*) FROM t'", other))
    assert.same({}, pages.damaged(cluster.read_file(other .. "/tables.db")))
    assert.equal(1000, sql_file.inspect(other))
  end)

  -- Rows of many sizes arrive in random order, so that SQLite often moves cells between pages.
  it("has no remains of deleted rows after sqlite3 has made the checkpoint", function()
    local writer <close> = opened()
    local inserts, deletes = {}, {}
    for i = 1, 3000 do
      local n, word = 1000 + i * 7919 % 3001, i % 2 == 0 and "deleted" or "in use"
      inserts[i] = channel.pack { 1, "t", 1, i, n, word:rep(1 + i % 13) }
      if i % 2 == 0 then deletes[#deletes + 1] = channel.pack { 2, "t", n, n } end
    end
    assert(writer:run("write", { index = 3, bytes = table.concat(inserts) }))
    assert(writer:run("write", { index = 4, bytes = table.concat(deletes) }))
    copy_to_other()
    assert.equal(
      "0",
      shell("sqlite3 %s/tables.db 'SELECT count(*) FROM t WHERE text GLOB \"d*\"'", other)
    )
    local bytes = cluster.read_file(other .. "/tables.db")
    assert.equal(0, select(2, bytes:gsub("deleted", "")))
    assert.same({}, pages.damaged(bytes))
    assert.equal(ROWS + 1500, sql_file.inspect(other))
  end)

  it("drops a last commit that a power cut has torn only in a page's trailer", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(1, 1, "b") }))
    assert(writer:run("write", { index = 4, bytes = puts(2, 2, "b") }))
    copy_to_other()
    local wal = cluster.read_file(other .. "/tables.db-wal")
    cluster.write_file(other .. "/tables.db-wal", wal:sub(1, -25) .. ("\0"):rep(24))
    local next_writer <close> = sql_file.new(other)
    assert.same({ 3 }, { next_writer:run "open" })
  end)

  it("is not opened if its WAL has lost commits that a checkpoint had copied", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(1, 1, "b") }))
    local frames = (tonumber(shell("wc -c <%s-wal", path)) - WAL_HEADER) // FRAME
    assert(writer:run("write", { index = 4, bytes = puts(1, ROWS, "c") }))
    local function open_with_flip()
      copy_to_other()
      pages.flip(other .. "/tables.db-wal", (WAL_HEADER + frames * FRAME + 1000) * 8)
      local rows = sql_file.inspect(other)
      local next_writer <close> = sql_file.new(other)
      return rows, next_writer:run "open"
    end
    assert.same({ ROWS, 3 }, { open_with_flip() })
    shell("sqlite3 %s 'PRAGMA wal_checkpoint(FULL)'", path)
    local rows, index, code, text = open_with_flip()
    assert.is_nil(rows)
    assert_damage("is newer than the WAL", index, code, text)
  end)

  it("is not opened if its WAL has lost a commit that was copied in part #extra", function()
    local writer <close> = opened()
    assert(writer:run("write", { index = 3, bytes = puts(150, 150, "b") }))
    shell("sqlite3 %s 'PRAGMA wal_checkpoint(FULL)'", path)
    -- The checkpoint has copied the log position, but not the page with the row.
    local function open_interrupted(flipped_byte)
      copy_to_other()
      local file = other .. "/tables.db"
      cluster.write_file(
        file,
        pages.with_stale(cluster.read_file(file), sound, page_with "a150")
      )
      if flipped_byte then pages.flip(file .. "-wal", flipped_byte * 8) end
      local next_writer <close> = sql_file.new(other)
      return next_writer:run "open"
    end
    assert.same({ 3 }, { open_interrupted() })
    for _, byte in ipairs { 20, WAL_HEADER + 14, WAL_HEADER + 1000 } do
      assert_damage("the file has a wrong checksum", open_interrupted(byte))
    end
  end)

  describe("after a lost write", function()
    local LOST = "the file has a wrong checksum: the disk has lost a write"
    local WHOLE = { copy = 1, size = 1 << 24 }
    local newer, stale

    -- These two do not release the locks of this process.
    local function contents(file)
      shell("cp %s %s/bytes", file, other)
      return cluster.read_file(other .. "/bytes")
    end
    local function overwrite(file, bytes)
      cluster.write_file(other .. "/bytes", bytes)
      shell("dd if=%s/bytes of=%s bs=1M conv=notrunc", other, file)
    end

    before_each(function()
      do
        local writer <close> = opened()
        assert(writer:run("write", { index = 3, bytes = puts(150, 150, "b") }))
      end
      newer = cluster.read_file(path)
      stale = pages.with_stale(newer, sound, page_with "a150")
    end)

    it("is rejected as a copy, by a restore and by an inspection, for any page", function()
      local count = 0
      for number = 1, #sound // PAGE do
        local bytes = pages.with_stale(newer, sound, number)
        local from, to = (number - 1) * PAGE + 1, number * PAGE - 32
        if bytes:sub(from, to) ~= newer:sub(from, to) then
          count = count + 1
          assert.same({}, pages.damaged(bytes))
          cluster.write_file(path, bytes)
          assert_damage(LOST, sql_file.inspect(folder))
          local writer <close> = opened(other)
          assert(writer:run("receive", { bytes = bytes }))
          assert_damage(LOST, writer:run "check")
          assert(writer:run("receive_backup", { bytes = bytes }))
          assert_damage(LOST, writer:run("restore", { from = 3, index = 9 }))
        end
      end
      assert.is_true(count >= 3, "the header, the position and the row")
    end)

    it("fails a scan, a copy and a backup, even if the stale page was changed since", function()
      for _, changes in ipairs { "", puts(151, 151, "c"), channel.pack { 2, "t", 1, ROWS } } do
        cluster.write_file(path, stale)
        local writer <close> = opened()
        assert(writer:run("write", { index = 4, bytes = changes }))
        assert_damage(LOST, writer:run "scan")
        copy_to_other()
        assert_damage(LOST, sql_file.inspect(other))
        assert(writer:run("write", { index = 4, copy = 1 }))
        assert_damage(LOST, writer:run("read", WHOLE))
        assert_damage(LOST, writer:run("read_packed", WHOLE))
      end
    end)

    it("fails a backup although an earlier one of the same frozen file was sound", function()
      local writer <close> = opened()
      assert(writer:run("write", { index = 4, copy = 1 }))
      assert(writer:run("read_packed", WHOLE))
      overwrite(path, pages.with_stale(contents(path), sound, page_with "a150"))
      assert_damage(LOST, writer:run("read_packed", WHOLE))
    end)

    it("is found damaged if all its pages have gone back together", function()
      local writer <close> = opened()
      assert(writer:run("write", { index = 4, copy = 1 }))
      overwrite(path, sound)
      assert_damage(LOST, writer:run "scan")
      assert_damage(LOST, writer:run("read", WHOLE))
      assert_damage(LOST, writer:run("read_packed", WHOLE))
    end)

    it("is found stale by a salvage, also if the write has landed on another page", function()
      local function is_stale(bytes)
        cluster.write_file(path, bytes)
        local file <close> = assert(databases.open(path))
        file:verify()
        return file.is_stale
      end
      local written = newer:sub((page_with "a150" - 1) * PAGE + 1, page_with "a150" * PAGE)
      assert.is_false(is_stale(newer))
      assert.is_true(is_stale(stale))
      assert.is_true(is_stale(stale:sub(1, -PAGE - 1) .. written))
    end)

    it("gives a salvage no records of another b-tree as rows", function()
      do
        local writer <close> = opened()
        local changes = channel.pack { 2, "t", 1, ROWS } .. puts(1000, 4000, "")
        assert(writer:run("write", { index = 4, bytes = changes }))
      end
      local reused = cluster.read_file(path)
      for number = 4, #sound // PAGE do
        cluster.write_file(path, pages.with_stale(reused, sound, number))
        local file <close> = assert(databases.open(path))
        file:verify()
        file:rows("t", function(row) assert(not row or row.text:find(row.n .. "$")) end)
        file:keys("t", function(row) assert(not row or row._number == row.n) end)
      end
    end)

    it("makes no checkpoint from a stale frame of its WAL", function()
      local writer <close> = opened()
      assert(writer:run("write", { index = 4, bytes = puts(150, 150, "c") }))
      assert(writer:run("write", { index = 5, bytes = puts(150, 150, "d") }))
      local wal = contents(path .. "-wal")
      local function frame_with(text)
        return WAL_HEADER + (wal:find(text) - WAL_HEADER) // FRAME * FRAME
      end
      local old, new = frame_with "c150", frame_with "d150"
      overwrite(path .. "-wal", wal:sub(1, new) .. wal:sub(old + 1, old + FRAME))
      assert_damage(LOST, writer:run "scan")
      assert_damage(LOST, writer:run("write", { index = 6, copy = 1 }))
    end)
  end)

  it("passes its scans while it grows and shrinks, and sqlite3 empties its WAL", function()
    local writer <close> = opened()
    for round = 1, 12 do
      local changes = round == 6 and channel.pack { 2, "t", 1000, 9999 }
        or puts(round * 1000, round * 1000 + 200, ("x"):rep(round < 6 and 120 or 1))
      assert(
        writer:run("write", { index = 2 + round, bytes = changes .. puts(round, round, "b") })
      )
      if round % 4 == 0 then shell("sqlite3 %s 'PRAGMA wal_checkpoint(TRUNCATE)'", path) end
      for _ = 1, 4 do
        assert(writer:run "scan")
      end
    end
    copy_to_other()
    assert(sql_file.inspect(other))
  end)
end)
