-- Tests the basic contract of the store: persisted data is there after a restart, and a data folder
-- belongs to one node.
--
-- In the specs of the store, crashes and failures run twice: on the database alone, and with a
-- journal.
local expect = require "support.expect"
local hex = require("support.bytes").hex
local shell = require "support.shell"
local store = require "native.store"
local support = require "support.units.store"

-- Calls `body` with an unused path in the real file system, and removes the path afterwards.
local function in_fresh_folder(body)
  local folder = os.tmpname()
  os.remove(folder)
  local ok, problem = pcall(body, folder)
  shell.remove(folder)
  if not ok then error(problem, 0) end
end

local function read_file(name) return shell.read(name) end

describe("a store on the real disk", function()
  it("creates its folder, and has all its data after it is reopened", function()
    in_fresh_folder(function(folder)
      local data = folder .. "/a" -- The parent folder is missing too.
      local options = { folder = data, id = "n1", incarnation = 99 }
      local s = assert(store.open(options))
      assert.are.same({ id = "n1", incarnation = 99, cluster = 0 }, s:identity())
      local uninitialized = s:durable()
      assert.are.equal(0, uninitialized.term)
      assert.are.equal("", uninitialized.vote)
      assert.are.equal(0, uninitialized.last_index)
      assert.are.same({}, uninitialized.runs)
      assert.are.equal("", uninitialized.snapshot.configuration)
      assert.are.equal("", uninitialized.first_configuration)

      assert(s:bootstrap("the first configuration", 1234))
      assert.are.equal(1234, s:identity().cluster)
      local entries = support.entries(support.uninitialized(), 3, { 100, 0, 70000 })
      assert(s:persist { { hard_state = { term = 3, vote = "n2" }, entries = entries } })
      s:close()

      options.incarnation = 100
      s = assert(store.open(options))
      assert.are.same({ id = "n1", incarnation = 99, cluster = 1234 }, s:identity())
      local durable = s:durable()
      assert.are.equal("the first configuration", durable.first_configuration)
      assert.are.equal(3, durable.term)
      assert.are.equal("n2", durable.vote)
      assert.are.equal(3, durable.last_index)
      assert.are.equal(entries[3].chain, durable.last_chain)
      assert.are.equal(entries[3].time_ms, durable.last_time_ms)
      assert.are.same({ { first = 1, term = 3 } }, durable.runs)
      assert.are.equal("the first configuration", durable.snapshot.configuration)
      assert.are.same(entries, s:read(1, 3))
      s:close()
    end)
  end)

  it("has the expected state after a series of writes, truncations and restarts", function()
    in_fresh_folder(function(folder)
      local story = support.story()
      local done, s, _, text = support.play(nil, story, nil, nil, { folder = folder })
      assert.are.equal(#story, done, text)
      s:close()
      s = assert(support.open(nil, { folder = folder }))
      support.assert_one_of(s, "the end", story[#story].state)
      s:close()
    end)
  end)

  it("moves everything into the database file when closed, and then needs no WAL", function()
    in_fresh_folder(function(folder)
      local options = { folder = folder, id = "n1", incarnation = 1 }
      local s = assert(store.open(options))
      local entries = support.entries(support.uninitialized(), 1, { 10, 20 })
      assert(s:persist { { entries = entries } })
      s:close()
      assert(os.remove(folder .. "/moonclave.db-wal"))
      s = assert(store.open(options))
      assert.are.same(entries, s:read(1, 2))
      s:close()
    end)
  end)

  it("reports in one line that its folder cannot be created", function()
    in_fresh_folder(function(folder)
      local file = assert(io.open(folder, "w"))
      file:close()
      for parent, expected in pairs { [folder] = "usage", ["/proc/none"] = "io_error" } do
        local _, code, text =
          store.open { folder = parent .. "/n1", id = "n1", incarnation = 1 }
        assert.are.equal(expected, code)
        assert.is_truthy(text:find(parent, 1, true))
        assert.is_nil(text:find("\n", 1, true))
      end
    end)
  end)

  it("has a database header with the documented page size, mode and format", function()
    in_fresh_folder(function(folder)
      local s = assert(store.open { folder = folder, id = "n1", incarnation = 1 })
      s:close()
      local header = read_file(folder .. "/moonclave.db"):sub(1, 100)
      assert.are.equal("SQLite format 3\0", header:sub(1, 16))
      assert.are.equal(4096, (string.unpack(">I2", header, 17)))
      assert.are.equal("\2\2", header:sub(19, 20)) -- WAL mode
      assert.are.equal(3, (string.unpack(">I4", header, 61)))
      assert.are.equal("MCLV", header:sub(69, 72))
    end)
  end)
end)

describe("a store rejects", function()
  local function closed_image()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    assert(s:persist { { hard_state = { term = 1, vote = "n1" } } })
    s:close()
    local image = disk:image()
    image[support.WAL] = nil
    return disk, image
  end

  local function patched(image, at, bytes)
    local database = image[support.DATABASE]
    image[support.DATABASE] = database:sub(1, at) .. bytes .. database:sub(at + #bytes + 1)
    return image
  end

  it("the folder of another node, and names both nodes and the folder", function()
    local disk = closed_image()
    local _, code, text = support.open(disk, { id = "n2" })
    assert.are.equal("id_mismatch", code)
    for _, part in ipairs { "'n1'", "'n2'", support.FOLDER } do
      assert.is_truthy(text:find(part, 1, true), text)
    end
    assert(support.open(disk)):close()
  end)

  it("a file of a lower or higher format version, and names both versions", function()
    for _, level in ipairs { 0, 4 } do
      local disk, image = closed_image()
      disk:restore(patched(image, 60, string.pack(">I4", level)))
      local _, code, text = support.open(disk)
      assert.are.equal("version", code)
      assert.matches(
        "moonclave.db: format version " .. level .. ", but this program .* reads only version 3",
        text
      )
    end
  end)

  it("a folder of an older format without changing it", function()
    local disk, image = closed_image()
    disk:restore(patched(image, 60, string.pack(">I4", 2)))
    assert.matches(
      "an earlier release wrote this .* take a backup with that release",
      expect.failure("version", support.open(disk))
    )
    local after = disk:image()
    for name, bytes in pairs(image) do
      assert.equal(bytes, after[name], name)
    end
  end)

  it("a database without the row of the journal's map", function()
    local disk, image = closed_image()
    -- SQLite's cell begins with its size, the key 6 and the types of its columns.
    local at = assert(image[support.DATABASE]:find("\x0c\x06\x03\x00\x1e", 1, true))
    disk:restore(patched(image, at, "\x07"))
    assert.matches(
      "the journal's map: its row is missing",
      expect.failure("corrupt", support.open(disk)),
      1,
      true
    )
  end)

  it("a database of another program", function()
    local disk, image = closed_image()
    disk:restore(patched(image, 68, string.pack(">I4", 0x12345678)))
    local _, code, text = support.open(disk)
    assert.are.equal("version", code)
    assert.is_truthy(text:find("0x12345678", 1, true), text)
  end)

  it("a file that is not a database", function()
    local disk = support.disk(1)
    disk:write(support.DATABASE, string.rep("not a database\n", 100))
    local _, code, text = support.open(disk)
    assert.are.equal("corrupt", code)
    assert.is_truthy(text:find(support.DATABASE, 1, true), text)
  end)

  it("a request to create it without a node id, and writes no files", function()
    local disk = support.disk(1)
    local _, code = store.open { folder = "/nobody", disk = disk }
    assert.are.equal("not_found", code)
    local files = disk:image()
    assert.are.same({}, files)
  end)

  it("entries that do not continue the log, and all later writes", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    local entries = support.entries(support.uninitialized(), 1, { 1, 2, 3 })
    assert(s:persist { { entries = { entries[1] } } })
    local text = expect.failure("internal", s:persist { { entries = { entries[3] } } })
    assert.is_truthy(text:find("entry 3", 1, true))
    assert.is_nil((s:persist { { entries = { entries[2] } } }))
    s:close()
    s = assert(support.open(disk))
    assert.are.same({ entries[1] }, s:read(1, 9))
    s:close()
  end)
end)

describe("a store", function()
  it("persists many writes in one commit", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    local writes, state = {}, support.uninitialized()
    for term = 1, 50 do
      local write = {
        hard_state = { term = term, vote = "n1" },
        entries = support.entries(state, term, { 20, 20 }),
      }
      writes[term] = write
      state = support.after(state, { write })
    end
    local _, _, before = disk:counts()
    assert(s:persist(writes))
    local _, _, after = disk:counts()
    -- the WAL and the watermark; the WAL's header too, the first time
    assert.is_true(after - before <= 3)
    local counters = s:counters()
    assert.are.equal(1, counters.commits)
    assert.are.equal(50, counters.writes)
    assert.are.equal(100, counters.entries)
    assert.are.equal(100 * (72 + 20), counters.bytes)
    disk:power_cut("all")
    s:close()
    s = assert(support.open(disk))
    support.assert_one_of(s, "after one commit", state)
    assert.are.equal(50, #s:durable().runs)
    s:close()
  end)

  it("syncs the WAL and the watermark once per commit, and never for a read", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk, { checkpoint_pages = 1000 }))
    local state = support.uninitialized()
    local function syncs()
      local _, _, count = disk:counts()
      return count
    end
    assert(s:persist { { hard_state = { term = 1, vote = "" } } })
    for _ = 1, 20 do
      local before = syncs()
      local write = { entries = support.entries(state, 1, { 30 }) }
      assert(s:persist { write })
      state = support.after(state, { write })
      assert.are.equal(before + 2, syncs())
      assert(s:read(1, 100))
      assert.are.equal(before + 2, syncs())
    end
    s:close()
  end)

  it("accepts an empty write, both when it is new and after a checkpoint", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    assert(s:persist { {} })
    assert(s:persist {})
    local write = { entries = support.entries(support.uninitialized(), 1, { 5000 }) }
    assert(s:persist { write })
    assert(s:maintain())
    assert.are.equal(1, s:counters().checkpoints)
    assert(s:persist { { truncate_from = 2 } }) -- there is no entry 2
    disk:power_cut("all")
    s:close()
    s = assert(support.open(disk))
    support.assert_one_of(s, "after nothing", support.after(support.uninitialized(), { write }))
    s:close()
  end)

  it("reads the existing entries of a range up to a byte limit, but at least one", function()
    local s = assert(support.open(support.disk(1)))
    local entries = support.entries(support.uninitialized(), 1, { 28, 28, 28, 28, 428 })
    assert(s:persist { { entries = entries } })
    local function indices(...)
      local found = {}
      for i, entry in ipairs(assert(s:read(...))) do
        found[i] = entry.index
      end
      return table.concat(found, " ")
    end
    assert.are.equal("1 2 3 4 5", indices(1, 5))
    assert.are.equal("2 3", indices(2, 3))
    assert.are.equal("1 2", indices(1, 5, 299)) -- 100 bytes each
    assert.are.equal("1 2 3", indices(1, 5, 300))
    assert.are.equal("5", indices(5, 5, 1))
    assert.are.equal("4 5", indices(4, 100))
    assert.are.equal("", indices(6, 9))
    assert.are.equal("", indices(0, 3))
    assert.are.equal("", indices(3, 2))
    s:close()
  end)

  it("gives Raft every configuration and the first index of every term", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    local state = support.uninitialized()
    local function append(term, kind)
      local write = { entries = support.entries(state, term, { 50 }, kind) }
      assert(s:persist { write })
      state = support.after(state, { write })
    end
    append(1)
    append(1, 1)
    append(4)
    append(4)
    append(5, 1)
    s:close()
    s = assert(support.open(disk))
    local durable = s:durable()
    assert.are.same(
      { { first = 1, term = 1 }, { first = 3, term = 4 }, { first = 5, term = 5 } },
      durable.runs
    )
    assert.are.same({ state.log[2], state.log[5] }, durable.configurations)
    s:close()
  end)

  it("keeps its WAL short over 1,000 commits, with or without maintenance", function()
    for _, maintain in ipairs { true, false } do
      local disk = support.disk(1)
      local s = assert(support.open(disk))
      local state, longest = support.uninitialized(), 0
      for _ = 1, 1000 do
        local write = { entries = support.entries(state, 1, { 30 }) }
        assert(s:persist { write })
        state = support.after(state, { write })
        if maintain then assert(s:maintain()) end
        longest = math.max(longest, #disk:image()[support.WAL])
      end
      assert.is_true(longest < (maintain and 20 or 50) * 536, "the WAL grew to " .. longest)
      assert.is_true(s:counters().checkpoints >= (maintain and 50 or 20))
      s:close()
    end
  end)
end)

describe("a WAL that has grown because of one large commit", function()
  it("shrinks at the first commit after a checkpoint", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    local state = support.uninitialized()
    local function persist(size)
      local write = { entries = support.entries(state, 1, { size }) }
      assert(s:persist { write })
      state = support.after(state, { write })
      return #disk:image()[support.WAL]
    end
    assert.is_true(persist(100000) > 100000)
    assert(s:maintain())
    assert.is_true(persist(10) < 30000)
    disk:power_cut("some")
    s:close()
    s = assert(support.open(disk))
    support.assert_one_of(s, "after the cut", state)
    s:close()
  end)
end)

describe("the byte format", function()
  it("of an initial watermark is frozen", function()
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    local function watermark(stopped, checksum)
      return "6d634131"
        .. ("00"):rep(16)
        .. stopped
        .. ("00"):rep(19)
        .. "b0c8ea12102128eb"
        .. ("00"):rep(16)
        .. checksum
    end
    assert.are.equal(watermark("00", "d38ac1eccace2202"), hex(disk:image()[support.WATERMARK]))
    s:close()
    assert.are.equal(watermark("01", "bc3eecfe9d3a7912"), hex(disk:image()[support.WATERMARK]))
  end)

  it("of the identity row is frozen", function()
    local identity =
      { id = "n1", incarnation = 0x1122334455667788, cluster = 0x0102030405060708 }
    local bytes = store.meta_bytes("identity", identity)
    assert.are.equal("01026e3188776655443322110807060504030201", hex(bytes:sub(1, -9)))
    assert.are.equal("18c44bf840c33918", hex(bytes:sub(-8)))
  end)

  it("of the hard state row is frozen, and the row survives a restart", function()
    local bytes =
      store.meta_bytes("hard_state", { term = 258, vote = "n2", promise_us = 1000000 })
    assert.are.equal("01026e32020100000000000040420f0000000000", hex(bytes:sub(1, -9)))
    local disk = support.disk(1)
    local s = assert(support.open(disk))
    assert.are.equal(0, s:durable().promise_us)
    assert(s:persist { { hard_state = { term = 3, vote = "n2", promise_us = 1000000 } } })
    s:close()
    s = assert(support.open(disk))
    assert.are.same(
      { 3, "n2", 1000000 },
      { s:durable().term, s:durable().vote, s:durable().promise_us }
    )
    s:close()
  end)
end)
