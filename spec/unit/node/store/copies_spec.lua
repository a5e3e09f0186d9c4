-- Tests data folders in which some files were truncated, emptied, deleted, or replaced by an older
-- copy. The store must either fail to open or have everything that it acknowledged. It cannot
-- detect a folder in which all files were replaced by older copies together.
local support = require "support.units.store"

local SNAPSHOT = support.FOLDER .. "/snapshot-0"

-- Runs a store twice, and captures its files after a kill and after a graceful stop in each run.
-- Returns the files of the first run, those of the second, and the state after the second.
local function two_runs()
  local disk = support.disk(3)
  local s, state = assert(support.open(disk)), support.uninitialized()
  assert(s:bootstrap(support.CONFIGURATION_BYTES, 4711))
  state.cluster = 4711
  local function write(term)
    for i = 1, 12 do
      local hard_state = i == 12 and { term = term, vote = "n" .. term } or nil
      local writes =
        { { hard_state = hard_state, entries = support.entries(state, 1, { 30, 200 }) } }
      assert(s:persist(writes))
      assert(s:maintain())
      state = support.after(state, writes)
    end
    local last = state.log[#state.log]
    local meta = {
      index = last.index,
      term = 1,
      chain = last.chain,
      system_hash = 1,
      state_hash = 2,
      size = 0,
      configuration_index = 0,
      configuration = support.CONFIGURATION_BYTES,
    }
    assert(s:snapshot_begin(meta))
    assert(s:snapshot_write(("s"):rep(100 * term)))
    assert(s:adopt((assert(s:snapshot_finish(meta)))))
    assert(s:snapshots_forget(last.index))
    assert(s:persist { { hard_state = { term = term + 1, vote = "n1" } } })
    state.term, state.vote = term + 1, "n1"
  end
  write(2)
  local old = { killed = disk:image() }
  s:close()
  old.stopped = disk:image()
  s = assert(support.open(disk))
  write(5)
  local now = { killed = disk:image() }
  s:close()
  now.stopped = disk:image()
  return old, now, state
end

describe("a data folder", function()
  local old, now, state = two_runs()
  local disk = support.disk(1)

  -- Opens a store after `change` has replaced the contents of the named files (nil deletes a file).
  -- Returns true if the store opens with the whole state, and false if it reports corruption.
  local function try(image, names, change, context)
    local changed = {}
    for name, bytes in pairs(image) do
      changed[name] = bytes
    end
    for _, name in ipairs(names) do
      changed[name] = change(name, image[name] or "")
    end
    disk:restore(changed)
    local s, code, text = support.open(disk)
    if not s then
      assert.are.equal("corrupt", code, context .. ": " .. tostring(text))
      -- The error says where the problem is,
      assert.is_truthy(text:find(support.FOLDER, 1, true), text)
      assert.is_truthy(text:find("move", 1, true), text) -- and what to do.
      return false
    end
    local found = assert(support.found(s))
    disk:kill()
    s:close()
    assert.is_nil(support.difference(found, state), context)
    return true
  end

  local changes = {
    ["is cut to a tenth"] = function(_, bytes) return bytes:sub(1, #bytes // 10) end,
    ["is emptied"] = function() return "" end,
    ["is deleted"] = function() return nil end,
    ["is an older copy from a killed node"] = function(name) return old.killed[name] end,
    ["is an older copy from a stopped node"] = function(name) return old.stopped[name] end,
  }
  local groups = {
    { support.DATABASE },
    { support.WAL },
    { SNAPSHOT },
    { support.DATABASE, support.WAL },
    { support.DATABASE, SNAPSHOT },
    { support.WAL, SNAPSHOT },
    { support.DATABASE, support.WAL, SNAPSHOT },
  }

  for what, change in pairs(changes) do
    it("is rejected or complete if a file " .. what, function()
      for ending, image in pairs(now) do
        for _, names in ipairs(groups) do
          try(image, names, change, what .. ", " .. ending .. ": " .. table.concat(names, " "))
        end
        try(image, { support.WATERMARK }, change, what .. ", " .. ending .. ": the watermark")
      end
    end)
  end

  it("needs no WAL after a clean stop, but is rejected with an older WAL", function()
    assert.are.equal("", now.stopped[support.WAL])
    assert.is_true(try(now.stopped, { support.WAL }, changes["is deleted"], "deleted"))
    assert.is_false(
      try(
        now.stopped,
        { support.WAL },
        changes["is an older copy from a killed node"],
        "an older one"
      )
    )
  end)
end)
