-- Tests that store_purge removes the bytes of compacted entries from all files, and that a crash or
-- a full disk in the middle loses nothing.
local formats = require "native.formats"
local support = require "support.units.store"
local both = support.both(describe, setup, teardown)

local MARKER, PURGED, LAST = "MARKER", 30, 36

local function maintain(s)
  for _ = 1, 1000 do
    local ok, code = s:maintain()
    if not ok or s:is_maintained() then return ok, code end
  end
  return nil, "stuck"
end

-- Returns a store whose entries up to PURGED had the marker and are compacted, and its state.
local function compacted(disk)
  local s, state = assert(support.open(disk)), support.uninitialized()
  for index = 1, LAST do
    local entry = support.entries(state, 1, { 0 })[1]
    entry.payload = (index <= PURGED and MARKER or "in use"):rep(index % 4 == 0 and 150 or 3)
    entry.chain = formats.entry_chain(entry, index > 1 and state.log[index - 1].chain or 0)
    state.log[index] = entry
    assert(s:persist { { entries = { entry } } })
    assert(maintain(s))
  end
  local meta = {
    index = PURGED,
    term = 1,
    chain = state.log[PURGED].chain,
    system_hash = 1,
    state_hash = 1,
    size = 5,
    configuration_index = 0,
    configuration = "c",
  }
  assert(s:snapshot_begin(meta))
  assert(s:snapshot_write "state")
  assert(s:snapshot_finish(meta))
  assert(s:adopt(meta))
  assert.is_false(s:purge(PURGED))
  assert(s:compact(PURGED))
  return s, state
end

local function marked_files(disk)
  local names = {}
  for name, bytes in pairs(disk:image()) do
    if bytes:find(MARKER, 1, true) then names[#names + 1] = name end
  end
  return names
end

local function expect_purge(disk, s, state)
  s:purge(PURGED)
  assert(maintain(s))
  assert.is_true(s:purge(PURGED))
  assert.same({}, marked_files(disk))
  local entries = assert(s:read(PURGED + 1, math.maxinteger))
  assert.equal(#state.log - PURGED, #entries)
  for _, entry in ipairs(entries) do
    assert.equal(state.log[entry.index].payload, entry.payload)
  end
end

both("a purge of the store", function()
  it("removes the entries that a compaction leaves in the files", function()
    local disk = support.disk(1)
    local s, state = compacted(disk)
    assert(maintain(s))
    assert.is_not_nil(marked_files(disk)[1])
    expect_purge(disk, s, state)
    s:close()
  end)

  it("ends although an entry is appended after each of its steps", function()
    local disk = support.disk(1)
    local s, state = compacted(disk)
    while not s:purge(PURGED) do
      assert.is_true(#state.log < 200)
      local entries = support.entries(state, 1, { 20 })
      state.log[#state.log + 1] = entries[1]
      assert(s:persist { { entries = entries } })
      assert(s:maintain())
    end
    expect_purge(disk, s, state)
    s:close()
  end)

  for _, fault in ipairs { "crash", "full" } do
    it(
      ("loses nothing after the fault '%s' at any call, and can be repeated"):format(fault),
      function()
        local call = 0
        repeat
          call = call + 1
          local disk = support.disk(call)
          local s, state = compacted(disk)
          local before = disk:counts()
          disk:fail(fault, call)
          s:purge(PURGED)
          local _, code = maintain(s)
          assert(fault == "crash" or code == nil or code == "stuck", code)
          if s:purge(PURGED) and not code then assert.same({}, marked_files(disk)) end
          local unharmed = disk:counts() - before < call
          disk:power_cut "some"
          s:close()
          disk:fail(fault, 0)
          s = assert(support.open(disk))
          expect_purge(disk, s, state)
          s:close()
        until unharmed
        assert.is_true(call > 10)
      end
    )
  end
end)
