-- Tests the store on a simulated disk that loses unsynced writes, by injecting a crash, an I/O
-- error or a full disk at every file system call, one call per run.
local depth = require "support.depth"
local expect = require "support.expect"
local support = require "support.units.store"
local both = support.both(describe, setup, teardown)

-- Plays the story once for each file system call, with a fault at that call, and calls `after` to
-- check the result. Returns the number of runs.
local function at_every_call(kind, seed, after)
  local story = support.story()
  local call = 0
  repeat
    call = call + 1
    local disk = support.disk(seed * 100000 + call)
    disk:fail(kind, call)
    local done, s, code = support.play(disk, story)
    local context =
      string.format("seed %d, %s at call %d, %d steps acknowledged", seed, kind, call, done)
    after(disk, story, done, s, code, context)
  until done == #story and disk:counts() < call
  return call
end

both("a power cut at every write, sync, truncate and delete call", function()
  local function check(loss)
    return function(disk, story, done, s, _, context)
      disk:power_cut(loss)
      if s then s:close() end
      local again, code, text = support.open(disk)
      assert(again, context .. ": " .. tostring(code) .. " " .. tostring(text))
      local found = support.assert_one_of(again, context, support.states(story, done))

      -- The store reports the recovered state as durable, so a second power cut must not lose it.
      disk:power_cut("all")
      again:close()
      local third = assert(support.open(disk))
      support.assert_one_of(third, context .. ", second cut", found)

      -- The store must also accept new writes.
      local writes = {
        {
          hard_state = { term = 9, vote = "n1" },
          entries = support.entries(found, 9, { 10, 600 }),
        },
      }
      assert(third:persist(writes))
      disk:power_cut("all")
      third:close()
      local fourth = assert(support.open(disk))
      support.assert_one_of(fourth, context .. ", went on", support.after(found, writes))
      fourth:close()
    end
  end

  it(
    "loses nothing that was acknowledged if all unsynced writes are lost",
    function() assert.is_true(at_every_call("crash", 1, check "all") > 100) end
  )

  it("loses nothing that was acknowledged if random unsynced sectors survive #extra", function()
    for seed = 2, 1 + depth(1, 8) do
      assert.is_true(at_every_call("crash", seed, check "some") > 100)
    end
  end)

  it(
    "loses nothing if only the process dies, and recovery syncs what it finds #extra",
    function()
      at_every_call("crash", 10, function(disk, story, done, s, _, context)
        disk:kill()
        if s then s:close() end
        local again, code, text = support.open(disk)
        assert(again, context .. ": " .. tostring(code) .. " " .. tostring(text))
        local found = support.assert_one_of(again, context, support.states(story, done))
        disk:power_cut("all")
        again:close()
        local third = assert(support.open(disk))
        support.assert_one_of(third, context .. ", then a cut", found)
        third:close()
      end)
    end
  )

  it("opens after a killed process, a clean stop and then a power cut #extra", function()
    at_every_call("crash", 11, function(disk, story, done, s, _, context)
      disk:kill()
      if s then s:close() end
      assert(support.open(disk)):close()
      disk:power_cut("all")
      local again, _, text = support.open(disk)
      assert(again, context .. ": " .. tostring(text))
      support.assert_one_of(again, context, support.states(story, done))
      again:close()
    end)
  end)

  it("loses nothing if the recovery also crashes, at any of its calls #extra", function()
    local story = support.story()
    for call = 5, 6 * #story, 7 do
      local recovery = 0
      repeat
        recovery = recovery + 1
        local disk = support.disk(call * 1000 + recovery)
        disk:fail("crash", call)
        local done, s = support.play(disk, story)
        disk:power_cut("some")
        if s then s:close() end
        local before = disk:counts()
        disk:fail("crash", recovery)
        local again = support.open(disk)
        local finished = disk:counts() - before < recovery
        disk:power_cut("some")
        if again then again:close() end
        local third, code, text = support.open(disk)
        local context = string.format("call %d, recovery call %d", call, recovery)
        assert(third, context .. ": " .. tostring(code) .. " " .. tostring(text))
        support.assert_one_of(third, context, support.states(story, done))
        third:close()
      until finished
    end
  end)

  it("keeps the incarnation that the first open reported", function()
    for call = 1, 40 do
      local disk = support.disk(call)
      disk:fail("crash", call)
      local s = support.open(disk)
      local reported = s and s:identity().incarnation
      disk:power_cut("some")
      if s then s:close() end
      local again = assert(support.open(disk, { incarnation = 88 }))
      local incarnation = again:identity().incarnation
      if reported then assert.are.equal(reported, incarnation) end
      assert.is_true(incarnation == 77 or incarnation == 88)
      again:close()
    end
  end)
end)

both("an I/O error at every call", function()
  local function check(loss)
    return function(disk, story, done, s, code, context)
      if s and code then
        assert.are.equal("io_error", code, context)
        -- The store has stopped. Every later call returns the same error, and no call, not even
        -- close, touches the disk.
        local calls, _, syncs = disk:counts()
        for _, try in ipairs {
          function() return s:persist { { hard_state = { term = 99, vote = "" } } } end,
          function() return s:maintain() end,
          function() return s:read(1, 5) end,
        } do
          local ok, again = try()
          assert.is_nil(ok, context)
          assert.are.equal("io_error", again, context)
        end
        s:close()
        local calls_after, _, syncs_after = disk:counts()
        assert.are.equal(calls, calls_after, context)
        assert.are.equal(syncs, syncs_after, context)
      elseif s then
        s:close()
      end
      if loss == "kill" then
        disk:kill()
      else
        disk:power_cut(loss)
      end
      local again, why, text = support.open(disk)
      assert(again, context .. ": " .. tostring(why) .. " " .. tostring(text))
      local found = support.assert_one_of(again, context, support.states(story, done))
      disk:power_cut("all")
      again:close()
      local third, why_not, what = support.open(disk)
      assert(third, context .. ", then a cut: " .. tostring(why_not) .. " " .. tostring(what))
      support.assert_one_of(third, context .. ", then a cut", found)
      third:close()
    end
  end

  it(
    "stops the store, and a restart without a power cut has all acknowledged writes #extra",
    function() assert.is_true(at_every_call("error", 20, check "kill") > 100) end
  )

  it("stops the store, and all acknowledged writes survive a power cut", function()
    at_every_call("error", 21, check "all")
    for seed = 22, 21 + depth(0, 4) do
      at_every_call("error", seed, check "some")
    end
  end)

  it("is reported and loses nothing if the failing call is a read #extra", function()
    local story = support.story()
    local read = 0
    repeat
      read = read + 1
      local disk = support.disk(read)
      disk:fail("read_error", read)
      local done, s, code, text = support.play(disk, story)
      local _, reads = disk:counts()
      if done < #story then
        assert.are.equal("io_error", code, "read " .. read .. ": " .. text)
      end
      disk:power_cut("all")
      if s then s:close() end
      local again = assert(support.open(disk))
      support.assert_one_of(again, "read error " .. read, support.states(story, done))
      again:close()
    until reads < read
    assert.is_true(read > 20)
  end)
end)

describe("after a commit is durable,", function()
  -- Returns a disk, a store whose WAL is due for a checkpoint, and the acknowledged state.
  local function prepared(seed)
    local disk = support.disk(seed)
    local s = assert(support.open(disk, { checkpoint_pages = 12 }))
    local state = support.uninitialized()
    for _, size in ipairs { 2000, 3000, 600 } do
      local write = { entries = support.entries(state, 1, { size }) }
      assert(s:persist { write })
      state = support.after(state, { write })
    end
    return disk, s, state
  end

  local function check_durable(disk, s, state, context)
    disk:power_cut("all")
    s:close()
    local again, code, text = support.open(disk)
    assert(again, context .. ": " .. tostring(code) .. " " .. tostring(text))
    support.assert_one_of(again, context, state)
    again:close()
  end

  it("an I/O error in a checkpoint is reported by maintenance and loses nothing", function()
    local disk, s = prepared(1)
    local before = disk:counts()
    assert(s:maintain())
    assert.are.equal(1, s:counters().checkpoints)
    local calls = disk:counts() - before
    assert.is_true(calls >= 10)
    s:close()
    for call = 1, calls do
      local state
      disk, s, state = prepared(call)
      disk:fail("error", call)
      local ok, code = s:maintain()
      assert.is_nil(ok, "call " .. call)
      assert.are.equal("io_error", code)
      check_durable(disk, s, state, "checkpoint call " .. call)
    end
  end)

  it(
    "an I/O error in a forced checkpoint is reported by the next call and loses nothing",
    function()
      local function persist_much(s, state)
        local write = { entries = support.entries(state, 1, { 24000 }) }
        local ok = s:persist { write }
        return ok, ok and support.after(state, { write }) or state
      end
      local disk, s, state = prepared(1)
      local before = disk:counts()
      assert(persist_much(s, state))
      assert.are.equal(1, s:counters().checkpoints)
      local calls, late = disk:counts() - before, 0
      s:close()
      for call = 1, calls do
        disk, s, state = prepared(call)
        disk:fail("error", call)
        local ok
        ok, state = persist_much(s, state)
        if ok then
          late = late + 1
          local maintained, code = s:maintain()
          assert.is_nil(maintained, "call " .. call)
          assert.are.equal("io_error", code)
          check_durable(disk, s, state, "persist call " .. call)
        else
          s:close()
        end
      end
      assert.is_true(late >= 10 and late < calls)
    end
  )

  it("an I/O error in the watermark is reported at once and loses nothing", function()
    local disk, s = prepared(1)
    local before = disk:counts()
    assert(s:persist { { hard_state = { term = 2, vote = "n1" } } })
    local calls = disk:counts() - before
    s:close()
    local state
    disk, s, state = prepared(2)
    disk:fail("error", calls) -- The watermark is written last.
    local write = { hard_state = { term = 2, vote = "n1" } }
    local text = expect.failure("io_error", s:persist { write })
    assert.is_truthy(text:find(support.WATERMARK, 1, true))
    check_durable(disk, s, support.after(state, { write }), "watermark")
  end)

  it("a full disk only postpones the checkpoint, and is not an error", function()
    local disk, s = prepared(1)
    local before = disk:counts()
    assert(s:maintain())
    local calls = disk:counts() - before
    s:close()
    for call = 1, calls do
      local state
      disk, s, state = prepared(call)
      disk:fail("full", call)
      assert(s:maintain())
      local write = { entries = support.entries(state, 1, { 100 }) }
      assert(s:persist { write })
      assert(s:maintain())
      assert.are.equal(1, s:counters().checkpoints, "call " .. call)
      check_durable(disk, s, support.after(state, { write }), "full checkpoint call " .. call)
    end
  end)
end)

both("a full disk at every write", function()
  it("rejects the write, which succeeds when it is retried with free space #extra", function()
    local story = support.story()
    local call, rejected = 0, 0
    repeat
      call = call + 1
      local disk = support.disk(call)
      disk:fail("full", call)
      local done, s, code = support.play(disk, story, function()
        rejected = rejected + 1
        return true
      end)
      local context = "full at call " .. call
      assert.are.equal(#story, done, context .. ": " .. tostring(code))
      disk:power_cut("all")
      s:close()
      local again = assert(support.open(disk))
      support.assert_one_of(again, context, story[#story].state)
      again:close()
    until disk:counts() < call
    assert.is_true(rejected > 30)
  end)

  it(
    "leaves no trace of the rejected write, even if the process dies at once #extra",
    function()
      local story = support.story()
      for _, ending in ipairs { "kill", "all", "some" } do
        local call, rejected = 0, 0
        repeat
          call = call + 1
          local disk = support.disk(call)
          disk:fail("full", call)
          local done, s, code = support.play(disk, story)
          if code == "disk_full" and s then
            rejected = rejected + 1
            if ending == "kill" then
              disk:kill()
            else
              disk:power_cut(ending)
            end
            s:close()
            local again = assert(support.open(disk))
            support.assert_one_of(again, "full at call " .. call, (support.states(story, done)))
            again:close()
          elseif s then
            s:close()
          end
        until disk:counts() < call
        assert.is_true(rejected > 20)
      end
    end
  )

  it("neither stops nor corrupts the store if the disk stays full for a long time", function()
    local disk = support.disk(5)
    local s = assert(support.open(disk))
    local state, rejections = support.uninitialized(), 0
    disk:quota(40000)
    for round = 1, 300 do
      local writes = { { entries = support.entries(state, 1, { 100 + round % 7 * 90 }) } }
      local ok, code = s:persist(writes)
      if ok then
        state = support.after(state, writes)
      else
        assert.are.equal("disk_full", code)
        rejections = rejections + 1
        if rejections % 20 == 0 then disk:quota(40000 + rejections * 600) end
      end
      assert(s:maintain())
      if round % 50 == 0 then
        if round % 100 == 0 then
          disk:power_cut("some")
        else
          disk:kill()
        end
        s:close()
        s = assert(support.open(disk))
        support.assert_one_of(s, "round " .. round, state)
      end
    end
    assert.is_true(rejections > 50)
    assert.is_true(#state.log > 100)
    s:close()
  end)
end)
