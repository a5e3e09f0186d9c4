-- Tests damage that follows a power loss. The store must either fail to open, have all its data, or
-- report that it has dropped entries.
local cluster = require "support.cluster"
local expect = require "support.expect"
local store = require "native.store"
local support = require "support.units.store"

local with = support.with
local SEGMENT = support.FOLDER .. "/journal-0"
-- segments of 8 KiB
local OPTIONS = { segment_bytes = 512 * 1024, journal_after_bytes = 1, checkpoint_pages = 1000 }
local UNKNOWN = -1 -- RAFT_INDEX_UNKNOWN

local function flip(bytes, at)
  return bytes:sub(1, at) .. string.char(bytes:byte(at + 1) ~ 1 << at % 8) .. bytes:sub(at + 2)
end

local function append(s, state, term, sizes)
  local entries = support.entries(state, term, sizes)
  assert(s:persist { { entries = entries } })
  table.move(entries, 1, #entries, #state.log + 1, state.log)
  repeat
    assert(s:maintain())
  until s:is_maintained()
end

-- Calls `act(s, state)` on a store in term 3, cuts the power, and returns the files and the state.
local function after_power_loss(act)
  local disk, state = support.disk(1), support.uninitialized()
  local s = assert(support.open(disk, OPTIONS))
  assert(s:persist { { hard_state = { term = 3, vote = "n2" } } })
  act(s, state)
  disk:power_cut "all"
  s:close()
  return disk:image(), state
end

-- Appends entry 1, which becomes a row of the database, and three batches in the journal: entry 2,
-- entry 3, and entries 4 and 5 (at offsets 1024 to 2047).
local function batches(s, state)
  for _ = 1, 3 do
    append(s, state, 1, { 10 })
  end
  append(s, state, 2, { 300, 300 })
end

local disk = support.disk(2)

-- Opens a store on these files, calls `act(s)`, and cuts the power. Returns { last index, dropped
-- term, dropped index } as of the opening, and the files afterwards. Returns nil, an error code and
-- a message if the store does not open.
local function start(image, act)
  disk:restore(image)
  local s, code, text = support.open(disk, OPTIONS)
  if not s then return nil, code, text end
  local durable = s:durable()
  if act then act(s) end
  disk:power_cut "all"
  s:close()
  return { durable.last_index, durable.dropped_term, durable.dropped_index }, disk:image()
end

local function zeroed(image) return with(image, SEGMENT, ("\0"):rep(#image[SEGMENT])) end

describe("after a power loss, batches that the synced watermark covers", function()
  local image = after_power_loss(function(s, state)
    batches(s, state)
    assert(s:sync_watermark())
  end)

  it(
    "are rejected if any byte of a header, an entry or the padding is flipped #extra",
    function()
      assert.are.same({ 5, 0, 0 }, (start(image)))
      for at = 0, 2047 do
        expect.failure("corrupt", start(with(image, SEGMENT, flip(image[SEGMENT], at))))
      end
    end
  )

  it("are rejected if their segment is zeroed, truncated or deleted", function()
    assert.matches("was acknowledged", expect.failure("corrupt", start(zeroed(image))))
    expect.failure("corrupt", start(with(image, SEGMENT, image[SEGMENT]:sub(1, 1024))))
    expect.failure("corrupt", start(with(image, SEGMENT, nil)))
  end)

  it(
    "are rejected if their segment is zeroed and the seal is also lost",
    function()
      expect.failure(
        "corrupt",
        start(with(zeroed(image), support.WATERMARK, image[support.WATERMARK]:sub(1, 72)))
      )
    end
  )

  it("need only one sync of the watermark, however often it is requested", function()
    local its_disk, state = support.disk(1), support.uninitialized()
    local s = assert(support.open(its_disk, OPTIONS))
    batches(s, state)
    local before = select(3, its_disk:counts())
    for _ = 1, 3 do
      assert(s:sync_watermark(5))
    end
    assert.are.equal(before + 1, (select(3, its_disk:counts())))
    its_disk:power_cut "all"
    s:close()
    s = assert(support.open(its_disk, OPTIONS))
    assert.are.equal(5, s:durable().committed)
    s:close()
  end)
end)

describe("after a power loss, a last batch that is newer than the watermark", function()
  local image, state = after_power_loss(batches)
  local damaged = with(image, SEGMENT, flip(image[SEGMENT], 1500))
  local function left() return support.after(state, { { truncate_from = 4 } }) end

  it("is kept if it is intact", function() assert.are.same({ 5, 0, 0 }, (start(image))) end)

  it("is dropped and reported if any of its bytes is flipped", function()
    for at = 1024, 2047 do
      assert.are.same({ 3, 2, 5 }, start(with(image, SEGMENT, flip(image[SEGMENT], at))), at)
    end
  end)

  it(
    "does not hide that the whole segment was zeroed",
    function() expect.failure("corrupt", start(zeroed(image))) end
  )

  it("is reported as dropped by every start until its entries are replaced", function()
    local now = left()
    local _, files = start(damaged, function(s) append(s, now, 2, { 300 }) end)
    for _, act in ipairs {
      function() end,
      function(s) s:close() end,
      function(s) append(s, now, 2, { 300 }) end,
    } do
      local found
      found, files = start(files, act)
      assert.are.same({ 4, 2, 5 }, found)
    end
    assert.are.same({ 5, 0, 0 }, (start(files)))
  end)

  it("is reported as dropped until an entry of a later term is appended", function()
    local _, files = start(damaged, function(s) append(s, left(), 3, { 1 }) end)
    assert.are.same({ 4, 0, 0 }, (start(files)))
    _, files = start(damaged, function(s) append(s, left(), 1, { 1, 1, 1 }) end)
    assert.are.same({ 6, 2, 5 }, (start(files)))
  end)

  it("is still reported as dropped after a start that crashes at any call", function()
    local call = 0
    repeat
      call = call + 1
      disk:restore(damaged)
      disk:fail("crash", call)
      local s = support.open(disk, OPTIONS)
      local done = s and s:persist { { entries = support.entries(left(), 2, { 300 }) } }
      disk:power_cut "some"
      if s then s:close() end
      assert.are.same({ 2, 5 }, { table.unpack(assert(start(disk:image())), 2) }, call)
    until done
    assert.is_true(call > 5)
  end)

  it("is reported as dropped by an inspection, before and after a start", function()
    local _, later = start(damaged, function(s) append(s, left(), 2, { 300 }) end)
    for text, files in pairs { ["entries 4 to 5"] = damaged, ["ended with entry 5"] = later } do
      cluster.in_folder(function(folder)
        for name, bytes in pairs(files) do
          cluster.write_file(folder .. name:match "/[^/]+$", bytes)
        end
        local findings = assert(store.inspect(folder))
        assert.are.same({ 1, "dropped" }, { #findings, findings[1].part })
        assert.matches(text, findings[1].text)
      end)
    end
  end)
end)

describe("after a power loss, the WAL's last transaction", function()
  for what, act in pairs {
    ["a configuration, which never goes to the journal"] = function(s, state)
      batches(s, state)
      assert(s:persist { { entries = support.entries(state, 3, { 10 }, 1) } })
      assert.are.equal(2, s:counters().inserted)
    end,
    ["a vote"] = function(s) assert(s:persist { { hard_state = { term = 4, vote = "n3" } } }) end,
    ["an entry"] = function(s, state) append(s, state, 3, { 10 }) end,
    ["a snapshot"] = function(s)
      local meta = { index = 9, term = 3, chain = 1, configuration = "c" }
      assert(s:snapshot_begin(meta))
      assert(s:install((assert(s:snapshot_finish(meta)))))
    end,
  } do
    it("is rejected if it is damaged or cut off, when it holds " .. what, function()
      local image = after_power_loss(act)
      local wal = image[support.WAL]
      assert(start(image))
      expect.failure("corrupt", start(with(image, support.WAL, flip(wal, #wal - 1))))
      expect.failure("corrupt", start(with(image, support.WAL, wal:sub(1, #wal - 24 - 512))))
    end)
  end
end)

describe("a lost watermark", function()
  local image, state = after_power_loss(batches)
  local watermark = image[support.WATERMARK]:sub(1, 72) -- without the seal

  local losses =
    { deleted = false, emptied = "", cut = watermark:sub(1, 40), damaged = flip(watermark, 30) }
  for what, bytes in pairs(losses) do
    it(
      "(" .. what .. ") is reported as an unknown loss, until an entry of a later term",
      function()
        local found, files = start(with(zeroed(image), support.WATERMARK, bytes or nil))
        assert.are.same({ 1, 3, UNKNOWN }, found)
        local now = support.after(state, { { truncate_from = 2 } })
        files = select(
          2,
          start(files, function(s)
            assert(s:persist { { hard_state = { term = 4, vote = "n1" } } })
            append(s, now, 3, { 10 })
          end)
        )
        found, files = start(files, function(s) append(s, now, 4, { 10 }) end)
        assert.are.same({ 2, 3, UNKNOWN }, found)
        assert.are.same({ 3, 0, 0 }, (start(files)))
      end
    )
  end
end)
