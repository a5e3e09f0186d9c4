-- Tests what goes into the journal, how it stays small, and that damage is never mistaken for a
-- torn write. Crashes, I/O errors and full disks at every call are tested in crash_spec.lua,
-- random_spec.lua and snapshot_spec.lua.
local cluster = require "support.cluster"
local expect = require "support.expect"
local store = require "native.store"
local support = require "support.units.store"
local uv = require "luv"

local SEGMENT = support.JOURNAL.segment_bytes
local CLOSED, OPEN = support.FOLDER .. "/journal-0", support.FOLDER .. "/journal-1"

local function open(disk, changes) return support.open(disk, changes or support.JOURNAL) end

local function append(s, state, sizes)
  local entries = support.entries(state, 1, sizes)
  assert(s:persist { { entries = entries, committed = #state.log } })
  table.move(entries, 1, #entries, #state.log + 1, state.log)
  repeat
    assert(s:maintain())
  until s:is_maintained()
end

-- Appends `batches` batches to a new store. Returns the disk, the open store and its state.
local function filled(batches, sizes, changes)
  local disk, state = support.disk(1), support.uninitialized()
  local s = assert(open(disk, changes))
  for _ = 1, batches do
    append(s, state, sizes)
  end
  return disk, s, state
end

local function files_of(disk)
  local count, bytes = 0, 0
  for name, content in pairs(disk:image()) do
    if name:find "/journal%-" then
      count, bytes = count + 1, bytes + #content
    end
  end
  return count, bytes
end

local function flip(bytes, at)
  return bytes:sub(1, at) .. string.char(bytes:byte(at + 1) ~ 1 << at % 8) .. bytes:sub(at + 2)
end

local with = support.with

-- Opens a store on these files and returns its last index, or nil, an error code and a message.
local function last_of(image)
  local disk = support.disk(2)
  disk:restore(image)
  local s, code, text = open(disk)
  if not s then return nil, code, text end
  local last = #assert(support.found(s)).log
  disk:kill()
  s:close()
  return last
end

describe("the journal", function()
  it("is not created for the first few appends, and starts with small files", function()
    local disk, s, state = filled(31, { 100 }, { page_size = 4096, journal_after_bytes = 0 })
    assert.are.equal(0, (files_of(disk)))
    for _ = 1, 30 do
      append(s, state, { 100 })
    end
    assert.are.same({ 2, 512 * 1024 }, { files_of(disk) })
    assert.are.equal(32, s:counters().inserted)
    s:close()
  end)

  it("preallocates its next file gradually, and finishes before it is needed", function()
    local disk, s, state = filled(
      1,
      { 300 },
      { segment_bytes = 256 * 1024, journal_after_bytes = 1 }
    )
    local _, before = files_of(disk)
    for _ = 1, 300 do
      append(s, state, { 300 })
      local _, bytes = files_of(disk)
      assert.is_true(bytes - before <= 16 * 512)
      before = bytes
    end
    assert.are.same({ 8, 1 }, { (files_of(disk)), s:counters().inserted })
    s:close()
  end)

  it("writes a batch with one sync, in its own sectors, in the frozen format", function()
    local disk, s, state = filled(2, { 10 })
    local before, _, _, syncs = disk:image(), disk:counts()
    append(s, state, { 400, 20 })
    local after = disk:image()
    assert.are.equal(syncs + 1, (select(3, disk:counts())))
    assert.are.equal(before[support.WAL], after[support.WAL])
    assert.are.equal(before[CLOSED]:sub(1, 512), after[CLOSED]:sub(1, 512))
    assert.are.equal(
      string.pack("<c4I4I4I4I8I8I8I8", "mcJ1", 512, 1024, 2, 564, 3, 2, 1),
      after[CLOSED]:sub(513, 560)
    )
    assert.are.equal(after[CLOSED]:sub(513, 512 + 56), after[CLOSED]:sub(1536 - 63, 1536 - 8))
    assert.are.equal(
      state.log[3].payload,
      after[CLOSED]:sub(512 + 56 + 72 + 1, 512 + 56 + 72 + 400)
    )
    assert.are.equal(1536, (string.unpack("<I4", after[support.WATERMARK], 73)))
    disk:power_cut "all"
    s:close()
    s = assert(open(disk))
    assert.are.same({ 4, 2 }, { s:durable().last_index, s:durable().committed })
    s:close()
  end)

  it("syncs a batch that a killed process left unsynced before using it", function()
    local disk, s, state = filled(2, { 10 })
    disk:fail("crash", 2)
    expect.failure("io_error", s:persist { { entries = support.entries(state, 1, { 10 }) } })
    disk:kill()
    s:close()
    s = assert(open(disk))
    assert.are.equal(3, s:durable().last_index)
    disk:power_cut "all"
    s:close()
    assert.are.equal(3, last_of(disk:image()))
  end)

  it("is shortened by a truncation, unless a full disk rejects the truncation", function()
    local disk, s = filled(3, { 10, 10 })
    disk:fail("full", 1)
    expect.failure("disk_full", s:persist { { truncate_from = 6 } })
    assert.are.equal(6, #s:read(1, 9))
    assert(s:persist { { truncate_from = 6 } })
    disk:power_cut "all"
    s:close()
    assert.are.equal(5, last_of(disk:image()))
  end)

  it("deletes its spare file when the database runs out of space", function()
    local disk, s = filled(3, { 10, 10 })
    assert.are.equal(2, (files_of(disk)))
    disk:fail("full", 1)
    expect.failure("disk_full", s:persist { { truncate_from = 6 } })
    assert.are.equal(1, (files_of(disk)))
    s:close()
  end)

  it("rejects an entry that does not continue the log", function()
    local _, s, state = filled(2, { 10 })
    local entries = support.entries(state, 1, { 10 })
    entries[1].chain = 1
    assert.matches(
      "does not continue",
      expect.failure("internal", s:persist { { entries = entries } })
    )
    s:close()
  end)

  it("reuses its files, and copies no entries, while snapshots keep the log short", function()
    local disk, s, state = filled(
      1,
      { 300 },
      { segment_bytes = 16384, journal_after_bytes = 1 }
    )
    for _ = 1, 20 do
      for _ = 1, 50 do
        append(s, state, { 300, 300, 300 })
      end
      local last = state.log[#state.log]
      assert(s:adopt { index = last.index, term = 1, chain = last.chain, configuration = "c" })
      assert(s:compact(last.index - 20))
      assert.are.equal(20, #assert(s:read(last.index - 19, last.index)))
    end
    assert.are.equal(1, s:counters().inserted)
    assert.are.equal(#state.log - 20, s:counters().trimmed)
    assert.is_true(files_of(disk) <= 10)
    s:close()
  end)

  for why, case in pairs {
    ["it is mostly padding"] = { 1, 9 },
    ["its files run out"] = { 900, 64 },
  } do
    it("moves entries into the database when " .. why, function()
      local disk, s, state = filled(200, { case[1] })
      assert.is_true(files_of(disk) <= case[2] and files_of(disk) >= case[2] - 3)
      assert.is_true(s:counters().inserted > 50)
      for first = 1, 198 do
        assert.are.same(
          { table.unpack(state.log, first, first + 2) },
          s:read(first, 200, 3 * (72 + case[1]))
        )
      end
      disk:power_cut "all"
      s:close()
      assert.are.equal(200, last_of(disk:image()))
    end)
  end

  it("is emptied by a clean stop if it is short, and kept if it is long", function()
    for batches, wanted in pairs { [4] = 0, [12] = 3 } do
      local disk, s = filled(batches, { 50 })
      s:close()
      assert.are.equal(wanted, (files_of(disk)))
      assert.are.equal(batches, last_of(disk:image()))
    end
  end)

  it("does not hide the loss of a vote that was followed by appends", function()
    local disk, s, state = filled(2, { 10 }, with(support.JOURNAL, "checkpoint_pages", 100))
    assert(s:persist { { hard_state = { term = 2, vote = "n2" } } })
    append(s, state, { 10 })
    disk:power_cut "all"
    s:close()
    local image = disk:image()
    expect.failure(
      "corrupt",
      last_of(with(image, support.WAL, flip(image[support.WAL], #image[support.WAL] - 1)))
    )
  end)
end)

describe("a damaged journal", function()
  -- Entry 1 is a row of the database, entries 2 to 5 fill a closed segment, and entries 6 to 8 are
  -- in the open segment.
  local disk, s, state = filled(0)
  local images = {}
  for i = 1, 8 do
    append(s, state, { 200 })
    images[i] = disk:image()
  end
  disk:kill()
  s:close()
  local image = images[8]

  it(
    "is rejected, with file and offset, only if an acknowledged byte is flipped #extra",
    function()
      for name, used in pairs { [CLOSED] = SEGMENT, [OPEN] = 1536 } do
        for at = 0, SEGMENT - 1 do
          local last, code, text = last_of(with(image, name, flip(image[name], at)))
          if at < used then
            assert.are.equal("corrupt", code, name .. " " .. at)
            assert(
              text:find(name, 1, true) and text:find("offset " .. at - at % 512 .. ":", 1, true),
              text
            )
          else
            assert.are.equal(8, last, text)
          end
        end
      end
    end
  )

  it("is rejected without a watermark too, except in its last batch #extra", function()
    for at = 0, 1535 do
      local last, code =
        last_of(with(with(image, support.WATERMARK, nil), OPEN, flip(image[OPEN], at)))
      assert.are.equal(at < 1024 and "corrupt" or 7, last or code, at)
    end
  end)

  it("is rejected if a file is missing, truncated, outdated or swapped", function()
    for name, older in pairs { [CLOSED] = images[4], [OPEN] = images[7] } do
      for _, content in ipairs {
        false,
        "",
        image[name]:sub(1, 1024),
        older[name],
        image[name == OPEN and CLOSED or OPEN],
      } do
        local text = expect.failure("corrupt", last_of(with(image, name, content or nil)))
        assert(text:find(name, 1, true) and text:find("move", 1, true), text)
      end
    end
    expect.failure(
      "corrupt",
      last_of(with(with(image, support.WATERMARK, nil), OPEN, image[OPEN]:sub(1, 1024)))
    )
    for i = 1, 5 do
      local older = with(image, support.DATABASE, images[i][support.DATABASE])
      expect.failure("corrupt", last_of(with(older, support.WAL, images[i][support.WAL])))
    end
  end)

  it("stops the store if the damage is found by a later read", function()
    local its_disk, running = filled(8, { 200 })
    its_disk:write(CLOSED, flip(its_disk:image()[CLOSED], 700))
    assert.matches(
      "journal-0: entry 3: offset 512",
      expect.failure("corrupt", running:read(1, 8)),
      1,
      true
    )
    expect.failure("corrupt", running:maintain())
    running:close()
  end)

  it("is reported by an inspection, which names each damaged entry", function()
    cluster.in_folder(function(folder)
      local function inspect(files)
        for name, bytes in pairs(files) do
          cluster.write_file(folder .. name:match "/[^/]+$", bytes)
        end
        local indexes = {}
        for i, finding in ipairs(assert(store.inspect(folder))) do
          indexes[i] = finding.index
        end
        return indexes
      end
      for at = 0, SEGMENT - 1, 128 do
        local batch = at // 512
        assert.are.same({ 2 + batch }, inspect(with(image, CLOSED, flip(image[CLOSED], at))))
        assert.are.same(
          { batch < 3 and 6 + batch or nil },
          inspect(with(image, OPEN, flip(image[OPEN], at)))
        )
      end
      assert.are.same(
        { 2, 4 },
        inspect(with(image, CLOSED, flip(flip(image[CLOSED], 0), 1100)))
      )
      assert.are.same({ 2, 3, 4, 5 }, inspect(with(image, CLOSED, "")))
    end)
  end)
end)

describe("a journal on a real disk", function()
  local function open_in(folder)
    return assert(store.open {
      folder = folder,
      id = "n1",
      incarnation = 1,
      segment_bytes = 65536,
      journal_after_bytes = 1,
    })
  end

  for what, harm in pairs {
    deleted = os.remove,
    truncated = function(path) cluster.write_file(path, "") end,
  } do
    it("stops before it uses a spare file that was " .. what .. ", and starts again", function()
      cluster.in_folder(function(folder)
        local s, state = open_in(folder), support.uninitialized()
        for _ = 1, 5 do
          append(s, state, { 10 })
        end -- journal-0 is full
        harm(folder .. "/journal-1")
        local text = expect.failure(
          "io_error",
          s:persist { { entries = support.entries(state, 1, { 10 }) } }
        )
        assert.matches("journal-1: the file was " .. what, text, 1, true)
        s:close()
        s = open_in(folder)
        support.assert_one_of(s, "again", state)
        s:close()
      end)
    end)
  end

  it("keeps working if a closed segment has lost only its unused end", function()
    cluster.in_folder(function(folder)
      local s, state = open_in(folder), support.uninitialized()
      for _ = 1, 2 do
        append(s, state, { 20000 })
      end
      s:close()
      cluster.write_file(
        folder .. "/journal-0",
        cluster.read_file(folder .. "/journal-0"):sub(1, 30000)
      )
      s = open_in(folder)
      for _ = 1, 2 do
        append(s, state, { 20000 })
      end
      s:close()
    end)
  end)

  it("writes large batches once, without first filling the file with zeros", function()
    local function written()
      return tonumber(cluster.read_file("/proc/self/io"):match "wchar: (%d+)")
    end
    cluster.in_folder(function(folder)
      local options = {
        folder = folder,
        id = "n1",
        incarnation = 1,
        segment_bytes = 1 << 20,
        journal_after_bytes = 1,
      }
      local s, state = assert(store.open(options)), support.uninitialized()
      append(s, state, { 200000 })
      local before = written()
      for _ = 1, 20 do
        append(s, state, { 200000 })
      end
      assert.is_true(written() - before < 21 * 200000)
      s:close()
      s = assert(store.open(options))
      support.assert_one_of(s, "again", state)
      s:close()
    end)
  end)

  it("has files that only their owner can access, and is read after a restart", function()
    cluster.in_folder(function(folder)
      local s, state = open_in(folder), support.uninitialized()
      for _ = 1, 20 do
        append(s, state, { 5000, 10 })
      end
      s:close()
      local file = assert(uv.fs_stat(folder .. "/journal-0"))
      assert.are.equal(tonumber("600", 8), file.mode & 511)
      s = open_in(folder)
      support.assert_one_of(s, "again", state)
      s:close()
    end)
  end)
end)
