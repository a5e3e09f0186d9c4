-- The state machine of the SQL file (src/node/tables/control/rows_file.h). The spec plays the host
-- and the store. The state machine does not parse changes, so any text serves as one.
local formats = require "moonclave.rows"
local rows_file = require "native.rows_file"

local SECOND, BEHIND_BYTES = 1000000, 100

local function hash_at(index) return 7 * index end

describe("the SQL file", function()
  local file, owner, jobs, scan, comparisons

  before_each(function()
    file, jobs, scan, comparisons = rows_file.new(), {}, nil, 0
    owner = {
      now_us = SECOND,
      timeout_us = SECOND,
      retry_us = SECOND,
      behind_bytes = BEHIND_BYTES,
      applied = 0,
      has_tables = true,
      is_trusted = true,
    }
  end)

  -- Gives an event to the file, and collects its jobs apart from scans and deletions.
  local function step(type, event)
    event = event or {}
    event.state_hash = hash_at(owner.applied)
    local effects = file:step(owner, type, event)
    for _, job in ipairs(effects.jobs) do
      if job.kind == "scan" then
        scan = job
      elseif job.kind ~= "delete" then
        jobs[#jobs + 1] = job
      end
    end
    if effects.must_compare then comparisons = comparisons + 1 end
    return effects
  end

  local function assert_has(expected, actual)
    for name, value in pairs(expected) do
      assert.equal(value, actual[name], name)
    end
  end

  local function assert_status(expected) assert_has(expected, file:status(owner)) end

  local function wait(us) owner.now_us = owner.now_us + us end

  -- Ticks, and returns the only new job, which must be of this kind. Nil expects no job.
  local function expect(kind, fields)
    step "tick"
    local job = table.remove(jobs)
    assert.equal(kind, job and job.kind)
    assert.equal(0, #jobs)
    assert_has(fields or {}, job)
    return job
  end

  local function finish(job, index)
    index = index or job.index
    return step("report", { job = job, index = index, hash = hash_at(index), size = 4096 })
  end

  local function fail(job, error) return step("report", { job = job, error = error }) end

  local function apply(changes, record)
    owner.applied = owner.applied + 1
    step("applied", { changes = changes, record = record })
  end

  local function import(changes)
    owner.applied = owner.applied + 1
    step("applied", { changes = changes, is_import = true })
  end

  local function compare(matches)
    assert.equal(1, comparisons)
    comparisons = 0
    return step("compared", { matches = matches })
  end

  local function load_snapshot(index)
    owner.applied = index
    step("snapshot", { index = index })
  end

  -- Starts from a snapshot at index 10, with a file at this index.
  local function start(index)
    load_snapshot(10)
    finish(expect "open", index)
  end

  it("ends a batch at a cut, unless the batch is for a copy", function()
    start(10)
    compare(true)
    apply "a"
    step "cut"
    apply "b"
    finish(expect("write", { bytes = "a", index = 11, hash = hash_at(11) }))
    step "cut"
    apply "c"
    step("freeze", { copy = 5 })
    expect("write", { bytes = "bc", index = 13 })
  end)

  it("collects large entries for 2 seconds, but small ones for 100 ms", function()
    owner.behind_bytes = 1 << 20
    start(10)
    compare(true)
    apply "a"
    wait(SECOND)
    finish(expect "write")
    apply(("b"):rep(32768))
    wait(2 * SECOND - 1)
    expect(nil)
    wait(1)
    finish(expect "write")
    apply "c"
    wait(SECOND // 10)
    expect("write", { bytes = "c" })
  end)

  it("makes an import of 10 bytes wait for its own rows, before commands must", function()
    start(10)
    compare(true)
    apply(("a"):rep(BEHIND_BYTES // 2))
    local job = expect "write"
    apply(("b"):rep(BEHIND_BYTES * 3 // 10))
    assert_status { lets_import = true }
    import "c"
    assert_status { lets_import = false, lets_propose = true }
    finish(job)
    assert_status { lets_import = true }
  end)

  it("makes an import wait for a long write, but only for 30 seconds", function()
    start(10)
    compare(true)
    import(("a"):rep(BEHIND_BYTES * 8 // 10))
    expect "write"
    assert_status { lets_import = true }
    import "b"
    wait(29 * SECOND)
    assert_status { lets_import = false, lets_propose = true }
    wait(SECOND)
    assert_status { lets_import = true }
  end)

  describe("after a scattered write", function()
    local function finish_scattered(job)
      step("report", { job = job, index = job.index, hash = job.hash, was_scattered = true })
    end

    -- Asserts that a small change is written this long after the last write began.
    local function expect_interval(us)
      apply "a"
      wait(us - 1)
      expect(nil)
      wait(1)
      return expect "write"
    end

    before_each(function()
      start(10)
      compare(true)
      apply "a"
      wait(SECOND)
      finish_scattered(expect "write")
    end)

    it("collects changes for 5 seconds, until the writes are no longer scattered", function()
      finish_scattered(expect_interval(5 * SECOND))
      for _, tenths in ipairs { 50, 12, 3, 1, 1 } do
        finish(expect_interval(tenths * SECOND // 10))
      end
    end)

    it("collects more bytes, and still has a limit for them", function()
      apply(("a"):rep(3 * BEHIND_BYTES - 1))
      expect(nil)
      apply "a"
      expect "write"
      apply(("a"):rep(3 * BEHIND_BYTES - 1))
      assert_status { lets_propose = true }
      apply "a"
      assert_status { lets_propose = false, lets_apply = true }
      apply(("a"):rep(3 * BEHIND_BYTES))
      assert_status { lets_apply = false }
    end)

    it("writes at once for a reader, and then keeps its batches short for an hour", function()
      apply "a"
      file:want(owner.applied)
      finish_scattered(expect "write")
      for _, tenths in ipairs { 12, 3, 1, 1 } do
        finish_scattered(expect_interval(tenths * SECOND // 10))
      end
      wait(3590 * SECOND)
      apply "a"
      finish_scattered(expect "write")
      finish_scattered(expect_interval(SECOND // 10))
      wait(10 * SECOND)
      apply "a"
      finish_scattered(expect "write")
      expect_interval(5 * SECOND)
    end)

    it(
      "collects more bytes of an import, and then leaves the usual limit to commands",
      function()
        import(("a"):rep(6 * BEHIND_BYTES - 1))
        expect(nil)
        import "a"
        expect "write"
        import(("a"):rep(BEHIND_BYTES - 1))
        assert_status { lets_import = false, lets_propose = true }
      end
    )

    it("keeps the batches of an import large although their writes take 10 seconds", function()
      for _ = 1, 3 do
        import(("a"):rep(6 * BEHIND_BYTES - 1))
        expect(nil)
        import "a"
        local job = expect "write"
        wait(10 * SECOND - 1)
        finish_scattered(job)
      end
      import "a"
      wait(SECOND - 1)
      expect(nil)
      wait(1)
      expect "write"
    end)

    for seconds, is_stretched in pairs { [9] = false, [10] = true } do
      it("stretches for an import from 10 seconds after a reader on: " .. seconds, function()
        apply "a"
        file:want(owner.applied)
        finish_scattered(expect "write")
        finish(expect_interval(12 * SECOND // 10))
        wait(seconds * SECOND - 22 * SECOND // 10)
        import "a"
        wait(SECOND)
        finish_scattered(expect "write")
        apply(("a"):rep(BEHIND_BYTES))
        assert_status { lets_propose = is_stretched }
      end)
    end

    for readers, tenths in ipairs { 50, 1 } do
      it(
        "stretches again after one reader of small writes, but not two: " .. readers,
        function()
          for _ = 1, readers do
            apply "a"
            wait(5 * SECOND)
            local job = expect "write"
            apply "a"
            file:want(owner.applied)
            finish(job)
            finish(expect "write")
          end
          wait(600 * SECOND)
          apply "a"
          finish_scattered(expect "write")
          expect_interval(tenths * SECOND // 10)
        end
      )
    end

    it("does not take a comparison of the rows for a reader", function()
      apply "a"
      step "cut"
      finish_scattered(expect "write")
      expect_interval(5 * SECOND)
    end)

    it("stretches fully after a write of up to half a second", function()
      for _, tenths in ipairs { 50, 12, 3 } do
        finish(expect_interval(tenths * SECOND // 10))
      end
      local job = expect_interval(SECOND // 10)
      wait(SECOND * 4 // 10)
      finish_scattered(job)
      finish(expect_interval(5 * SECOND - SECOND * 4 // 10))
    end)

    it("shortens its batches on a disk that is too slow for them", function()
      local job = expect_interval(5 * SECOND)
      wait(100 * SECOND)
      finish_scattered(job)
      apply(("a"):rep(BEHIND_BYTES))
      assert_status { lets_propose = false }
    end)
  end)

  it("is created only when an entry has rows", function()
    expect(nil)
    assert_status { state = "unused", lets_apply = true }
    apply "a"
    assert_status { state = "closed", lets_apply = false }
    finish(expect "open", 0)
    assert_status { state = "verified", lets_apply = true }
    expect("write", { bytes = "a", index = 1, hash = hash_at(1) })
  end)

  it("is neither written nor selected from while it is ahead of the state", function()
    start(12)
    apply "a"
    expect(nil)
    assert_status { state = "unverified", lets_apply = true, reached = 0, offer = 12 }
    apply "b"
    assert_status { lets_apply = false }
    compare(true)
    apply "c"
    expect("write", { bytes = "c", index = 13 })
  end)

  it("is not compared with a state that is still being loaded", function()
    owner.is_loading = true
    start(10)
    assert.equal(0, comparisons)
    owner.is_loading = false
    step "settle"
    compare(true)
  end)

  it("is set aside and replaced by a copy if it belongs to another history", function()
    start(10)
    assert.is_true(compare(false).found_damage)
    assert_status { state = "wrong", lets_apply = false, offer = 0 }
    finish(expect "discard", 0)
    assert_status { state = "behind", lets_apply = false, offer = 0 }
    step "adopt"
    finish(expect "adopt", 10)
    compare(true)
    assert_status { state = "verified", reached = 10 }
  end)

  it("is set aside if it was found wrong while it was being opened", function()
    load_snapshot(10)
    local open = expect "open"
    step "damaged"
    assert_status { state = "discarding" }
    finish(open, 10)
    assert.is_false(file:sync(10))
    expect "discard"
  end)

  it("is not replaced again when a restore is replayed", function()
    start(15)
    step("restore", { index = 3 })
    apply "schema"
    step "settle"
    expect(nil)
    assert_status { state = "unverified", lets_apply = true }
  end)

  describe("once it is verified", function()
    before_each(function()
      start(10)
      compare(true)
    end)

    it("collects changes between two writes, unless a reader waits for them", function()
      apply "a"
      finish(expect "write")
      apply "b"
      apply("c", "read")
      expect(nil)
      assert_status { reached = 11, wakes_us = owner.now_us + 100000 }
      file:want(12)
      finish(expect("write", { bytes = "bc" .. formats.record_change(13, "read") }))
      assert_status { reached = 13, wakes_us = 0 }
    end)

    it("is synced only when a snapshot asks for that", function()
      apply "a"
      finish(expect("write", { sync = false }))
      assert.is_false(file:sync(11))
      finish(expect("write", { sync = true, index = 11 }))
      assert.is_true(file:sync(11))
    end)

    for _, obstacle in ipairs { "full", "locked" } do
      it("repeats the same batch after a pause if it was " .. obstacle, function()
        apply "a"
        assert.is_true(fail(expect "write", obstacle).met_obstacle)
        apply "b"
        expect(nil)
        wait(SECOND)
        assert.is_false(
          fail(expect("write", { bytes = "a", index = 11 }), obstacle).met_obstacle
        )
      end)
    end

    it("stops the node after an I/O error", function()
      apply "a"
      assert.is_true(fail(expect "write", "io").is_fatal)
    end)

    it("is scanned although the next write is always due", function()
      for _ = 1, 3 do
        scan = nil
        apply "a"
        wait(SECOND)
        local write = expect "write"
        finish(assert(scan))
        finish(write)
      end
    end)

    it("does not count a sync that ends after a scan has found damage", function()
      expect(nil)
      apply "a"
      file:sync(11)
      local write = expect "write"
      assert.is_true(fail(scan, "corrupt").found_damage)
      expect(nil)
      finish(write)
      assert.is_false(file:sync(11))
      expect "discard"
    end)

    it("delays first proposals and then entries while the writer is behind", function()
      apply(("a"):rep(BEHIND_BYTES))
      local write = expect "write"
      assert_status { lets_propose = false, lets_apply = true }
      apply(("b"):rep(3 * BEHIND_BYTES))
      assert_status { lets_apply = false }
      finish(write)
      assert_status { lets_apply = true }
    end)

    -- Returns a long write, and the job that queues the next entry.
    local function begin_long_write()
      apply "a"
      local write = expect "write"
      apply(("b"):rep(BEHIND_BYTES))
      expect(nil)
      wait(SECOND // 2)
      return write, expect "receive"
    end

    it("queues changes during a long write, and then writes them in order", function()
      local write, append = begin_long_write()
      apply "c"
      finish(append)
      expect(nil)
      assert_status { lets_propose = true }
      finish(write)
      finish(expect("write", { size = BEHIND_BYTES, index = 12 }))
      wait(SECOND)
      expect("write", { bytes = "c", index = 13 })
    end)

    it("does not write queued changes that a snapshot has replaced", function()
      local write, append = begin_long_write()
      load_snapshot(11)
      assert_status { state = "behind" }
      finish(append)
      finish(write)
      compare(true)
      expect(nil)
    end)

    it("drops the unwritten changes that a copy already has", function()
      apply "a"
      step "adopt"
      finish(expect "adopt", 11)
      compare(true)
      expect(nil)
    end)

    for index, state in pairs { [10] = "verified", [12] = "unverified" } do
      it(
        ("is %s if it opens at index %d after a failed replacement"):format(state, index),
        function()
          step "adopt"
          fail(expect "adopt", "full")
          wait(SECOND)
          finish(expect "open", index)
          assert_status { state = state }
        end
      )
    end

    it("makes space for a copy without reporting damage", function()
      assert.is_false(step("evict").found_damage)
      finish(expect "discard", 0)
      assert_status { state = "behind" }
    end)

    it("is replaced by the file of a restored backup, even after damage", function()
      apply "dropped"
      step("restore", { index = 3 })
      apply "schema"
      assert_status { state = "superseded", lets_apply = false }
      step "damaged"
      finish(expect "discard", 0)
      finish(expect("restore", { from = 3, index = 12, hash = hash_at(12), bytes = "schema" }))
      step "settle"
      compare(true)
      expect(nil)
    end)

    it("is behind, and not damaged, if the file of a restored backup was not sent", function()
      step("restore", { index = 3 })
      apply "schema"
      fail(expect "restore", "corrupt")
      finish(expect "open", 10)
      assert_status { state = "behind" }
    end)

    for what, index in pairs { ["is incomplete"] = 0, ["is of another backup"] = 2 } do
      it("is behind, and not damaged, if the uploaded file " .. what, function()
        step("upload", { is_used = true, index = index })
        step("restore", { index = 3 })
        apply "schema"
        assert.is_false(fail(expect "restore", "corrupt").found_damage)
        finish(expect "open", 10)
        assert_status { state = "behind" }
      end)
    end

    it("needs a copy if the file of a restored backup is damaged", function()
      step("upload", { is_used = true, index = 3 })
      step("restore", { index = 3 })
      apply "schema"
      fail(expect "restore", "corrupt")
      finish(expect "discard", 0)
      assert_status { state = "behind" }
    end)

    it("stays frozen while the snapshot of a backup is taken", function()
      apply "a"
      owner.saving = 11
      step("freeze", { copy = 5 })
      finish(expect("write", { copy = 5, bytes = "a" }))
      wait(10 * SECOND)
      expect(nil)
      assert_status { copy = 5, may_freeze = false }
      owner.saving = 0
      expect "thaw"
      assert_status { copy = 0, may_freeze = true }
    end)

    it("is purged only after its read records and an upload are deleted", function()
      expect(nil)
      owner.purging, owner.unneeded = 10, 10
      step "purge"
      finish(expect "write")
      step("upload", { is_used = true })
      step "purge"
      expect(nil)
      assert.equal("delete", step("upload", { is_used = false }).jobs[1].kind)
      step "purge"
      local part = expect "purge"
      step "purge" -- A slow job gets no second one.
      expect(nil)
      step("report", { job = part, error = "locked", has_more = true })
      assert_status { is_purged = false }
      finish(expect "purge")
      assert_status { is_purged = true }
      owner.is_fetching = true -- A copy may bring deleted data back.
      step "tick"
      assert_status { is_purged = false }
    end)
  end)
end)
