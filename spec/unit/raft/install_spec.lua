-- A follower that receives a snapshot: its responses, how it tells snapshots apart, and how it
-- handles late messages and disk reports.
local Cluster = require "support.units.raft.cluster"
local follower = require("support.units.raft.snapshot_scene").follower
local WANTED, INSTALLED, REJECTED = Cluster.WANTED, Cluster.INSTALLED, Cluster.REJECTED

local MEMBERS = { "a", "b", "c" }
local log = Cluster.log { 1, 1, 1, 2, 2, 2 }
local configuration = Cluster.configuration(MEMBERS)
local snapshot = Cluster.snapshot_of(log, 5, configuration)
local half = #snapshot.bytes // 2

local function answers(c, from) return c:take(from or "b", "snapshot_result") end

-- Returns a cluster whose follower has been offered the snapshot by b (term 2, attempt 1), and has
-- responded with offset 0.
local function offered(mine, options)
  local c = follower(mine or {}, options)
  c:chunk("b", "a", 2, snapshot, 1)
  c.a:persist()
  c.a:write_chunk()
  assert.same({ WANTED, 0 }, { answers(c)[1].status, #c.a.disk.incoming.bytes })
  return c
end

-- Like offered(), but the whole snapshot has been passed to the disk.
local function given(mine, options)
  local c = offered(mine, options)
  c:chunk("b", "a", 2, snapshot, 1, 0, #snapshot.bytes)
  assert.equal(1, #c.a.chunk_writes)
  return c
end

describe("a snapshot offer", function()
  it("from a new leader in a later term is accepted", function()
    local c = offered()
    assert.equal("ok", (c:chunk("c", "a", 3, snapshot, 1)))
    assert.same({ "c", 3 }, { c.a:status().leader, c.a:status().term })
    c.a:persist()
    c.a:write_chunk()
    assert.equal(WANTED, answers(c, "c")[1].status)
  end)

  it("from the same leader in a later term may reuse a lower attempt number", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 7)
    c.a:persist()
    c.a:write_chunk()
    answers(c)
    c:chunk("b", "a", 3, snapshot, 1) -- it was restarted, and leads again
    assert.same({ 3, 1 }, { c.a:status().term, #c.a.chunk_writes })
    c.a:persist()
    c.a:write_chunk()
    local answer = answers(c)[1]
    assert.same({ 3, 1, WANTED }, { answer.term, answer.attempt, answer.status })
  end)

  it("does not cancel the follower's pending request for a read index", function()
    local c = offered()
    c.a:read(1, "round", true)
    local question = c:take("b", "read_index")[1]
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    c:chunk("b", "a", 2, snapshot, 2)
    assert.is_nil(c.a.reads[1])
    c.a:receive {
      type = "read_index_result",
      from = "b",
      term = 2,
      identity = question.identity,
      success = true,
      index = 5,
    }
    assert.equal(5, c.a.reads[1])
  end)

  it("that is duplicated or outdated causes no further disk request", function()
    local c = offered()
    for _, attempt in ipairs { 1, 3, 3, 2 } do
      c:chunk("b", "a", 2, snapshot, attempt)
    end
    assert.equal(1, #c.a.chunk_writes)
    c.a:write_chunk()
    local answer = answers(c)
    assert.same({ 1, 3 }, { #answer, answer[1].attempt })
  end)

  it("whose metadata differs in any field is treated as another snapshot", function()
    local other = {
      index = 6,
      term = 1,
      chain = 1,
      system_hash = 1,
      state_hash = 1,
      size = #snapshot.bytes + 1,
      configuration_index = 1,
      configuration = Cluster.configuration { "a", "b" },
    }
    for name, value in pairs(other) do
      local c = offered()
      local meta = {}
      for key, was in pairs(snapshot.meta) do
        meta[key] = was
      end
      assert.not_equal(meta[name], value)
      meta[name] = value
      c:chunk("b", "a", 2, { meta = meta, bytes = "" }, 1)
      assert.equal(1, #c.a.chunk_writes, name)
      assert.equal(value, c.a.chunk_writes[1].snapshot[name])
      c:close()
    end
  end)

  it("with index 0 or term 0 is ignored", function()
    for _, name in ipairs { "index", "term" } do
      local c = follower {}
      local meta = {}
      for key, was in pairs(snapshot.meta) do
        meta[key] = was
      end
      meta[name] = 0
      c:chunk("b", "a", 2, { meta = meta, bytes = "" }, 1)
      c.a:persist()
      assert.same(
        { 0, 0, 0 },
        { #c.a.chunk_writes, #answers(c), c.a:status().installing_index }
      )
    end
  end)

  it("of an empty snapshot leads straight to the install", function()
    local c = follower {}
    local meta = {}
    for key, was in pairs(snapshot.meta) do
      meta[key] = was
    end
    meta.size = 0
    c:chunk("b", "a", 2, { meta = meta, bytes = "" }, 1)
    c.a:persist()
    c.a:write_chunk()
    assert.equal(1, #c.a.installs)
  end)

  it("at the index of the follower's own snapshot is answered as installed", function()
    local c = follower(log)
    c:append("b", "a", 2, log, 5, 0, { commit = 5 })
    c.a:event { type = "applied", index = 5 }
    c.a:take_snapshot()
    c.a:compact()
    assert.same({ 6, 5 }, { c.a:status().first_index, c.a:status().commit_index })
    c:take "b"
    c:chunk("b", "a", 2, snapshot, 1)
    assert.same({ 0, INSTALLED }, { #c.a.chunk_writes, answers(c)[1].status })
  end)

  it("covered by the log is answered as installed only once that log is durable", function()
    local c = follower {}
    c:append("b", "a", 2, log, 0, 6)
    c:chunk("b", "a", 2, snapshot, 1)
    assert.equal(0, #c.a.chunk_writes)
    c.a:persist()
    assert.equal(0, #answers(c))
    c:chunk("b", "a", 2, snapshot, 2)
    local answer = answers(c)[1]
    assert.same({ INSTALLED, 6 }, { answer.status, answer.match })
  end)
end)

describe("a snapshot chunk", function()
  it("is ignored until the disk has reported how much is already written", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    assert.equal(1, #c.a.chunk_writes) -- the offer's
    c.a:persist()
    c.a:write_chunk()
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    assert.equal(half, #c.a.chunk_writes[1].bytes)
  end)

  it("that extends past the end of the snapshot is ignored", function()
    local c = offered()
    local function send(offset, chunk)
      c.a:receive {
        type = "install_snapshot",
        from = "b",
        term = 2,
        meta = snapshot.meta,
        attempt = 1,
        offset = offset,
        chunk = chunk,
      }
      assert.same({ 0, 0 }, { #answers(c), #c.a.chunk_writes })
    end
    send(#snapshot.bytes + 1, "x")
    send(1000, "x")
    send(0, snapshot.bytes .. "x")
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    c.a:write_chunk()
    answers(c)
    send(half, snapshot.bytes:sub(half + 1) .. "x")
  end)

  it("is requested again if the disk has lost bytes that it was given", function()
    local c = offered()
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    c:chunk("b", "a", 2, snapshot, 1, half, 5)
    c.a.disk.incoming.bytes = "" -- a file system came back without it
    table.remove(c.a.chunk_writes, 1)
    c.a:write_chunk()
    local answer = answers(c)
    assert.same({ WANTED, 0 }, { answer[#answer].status, answer[#answer].offset })
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    assert.same(
      { 1, 0, half },
      { #c.a.chunk_writes, c.a.chunk_writes[1].offset, #c.a.chunk_writes[1].bytes }
    )
  end)

  it("is accepted while earlier chunks are still being written", function()
    local c = offered()
    c:chunk("b", "a", 2, snapshot, 1, 0, 5)
    c:chunk("b", "a", 2, snapshot, 1, 5, 5)
    c.a:write_chunk()
    assert.equal(5, answers(c)[1].offset)
    c:chunk("b", "a", 2, snapshot, 1, 10, 5)
    assert.same({ 2, 10 }, { #c.a.chunk_writes, c.a.chunk_writes[2].offset })
    assert.equal(0, #answers(c))
  end)
end)

describe("the disk's report of a chunk write", function()
  it("is ignored if the snapshot is no longer needed", function()
    local c = given()
    c:append("b", "a", 2, log, 0, 6, { commit = 6 })
    c.a:persist()
    c:chunk("b", "a", 2, snapshot, 2)
    assert.equal(INSTALLED, answers(c)[1].status)
    c.a:write_chunk()
    assert.same({ 0, 0, 6 }, { #answers(c), #c.a.installs, c.a:status().last_index })
    c:chunk("b", "a", 2, Cluster.snapshot_of(log, 5, configuration), 3)
    assert.equal(INSTALLED, answers(c)[1].status)
  end)

  it("for an older offer does not affect the newer offer", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c:chunk("b", "a", 2, snapshot, 2)
    c.a:persist()
    c.a:fail_chunk()
    assert.same({ 0, 5 }, { #answers(c), c.a:status().installing_index })
    c.a:write_chunk()
    local answer = answers(c)[1]
    assert.same({ WANTED, 2 }, { answer.status, answer.attempt })
  end)

  it("is ignored once the whole snapshot has been written", function()
    for _, before in ipairs { true, false } do
      local c = offered()
      c:append("b", "a", 2, log, 0, 1)
      c:chunk("b", "a", 2, snapshot, 1, 0, half)
      c:chunk("b", "a", 2, snapshot, 1, half, #snapshot.bytes)
      local first, last = c.a.chunk_writes[1], c.a.chunk_writes[2]
      c.a.chunk_writes, c.a.disk.incoming.bytes = {}, snapshot.bytes
      c.a:event { type = "chunk_written", token = last.token, offset = #snapshot.bytes }
      if before then c.a:persist() end -- the install is given out before, or after
      c:take "b"
      c.a:event { type = "chunk_written", token = first.token, offset = half }
      c.a:event { type = "chunk_written", token = first.token, offset = #snapshot.bytes }
      c.a:event { type = "snapshot_failed", token = first.token }
      c.a:persist()
      assert.same({ 0, 1 }, { #answers(c), #c.a.installs })
      c.a:install()
      assert.equal(INSTALLED, answers(c)[1].status)
      c:close()
    end
  end)

  it("is not passed on to a leader whose term has ended", function()
    local c = offered()
    c:chunk("b", "a", 2, snapshot, 1, 0, half)
    c:append("c", "a", 3, log, 0, 0)
    c.a:persist()
    c.a:write_chunk()
    assert.same({ 0, 0 }, { #answers(c), #answers(c, "c") })
    c:chunk("c", "a", 3, snapshot, 1)
    c.a:write_chunk()
    assert.equal(half, answers(c, "c")[1].offset)
  end)

  it("causes no install if an append has brought the snapshot's last entry", function()
    local c = given()
    c:append("b", "a", 2, log, 0, 6)
    c.a:persist()
    c.a:write_chunk()
    local answer = answers(c)[1]
    assert.same(
      { INSTALLED, 6, 0, 6 },
      { answer.status, answer.match, #c.a.installs, c.a:status().last_index }
    )
    assert.same({ 5, 0 }, { c.a:status().commit_index, c.a:status().installing_index })
  end)

  it("causes no response if another leader's append has brought that entry", function()
    local c = given()
    c:append("c", "a", 3, log, 0, 6)
    c.a:persist()
    c.a:write_chunk()
    assert.same({ 0, 0, 0 }, { #answers(c), #answers(c, "c"), #c.a.installs })
    assert.same({ 6, 0 }, { c.a:status().last_index, c.a:status().commit_index })
  end)
end)

describe("the install of a snapshot", function()
  it("is not disturbed by offers, chunks or a newer snapshot", function()
    local c = given()
    c.a:write_chunk()
    assert.equal(1, #c.a.installs)
    c:take "b"
    local newer = Cluster.snapshot_of(log, 6, configuration)
    c:chunk("b", "a", 2, snapshot, 2)
    c:chunk("b", "a", 2, snapshot, 2, 0, half)
    c:chunk("b", "a", 2, newer, 3)
    assert.same(
      { 0, 0, 1, 5 },
      { #answers(c), #c.a.chunk_writes, #c.a.installs, c.a:status().installing_index }
    )
    c.a:install()
    assert.equal(INSTALLED, answers(c)[1].status)
    c:chunk("b", "a", 2, newer, 4)
    assert.equal(6, c.a.chunk_writes[1].snapshot.index)
  end)

  it("waits until the log writes that a full disk rejected have been retried", function()
    local c = offered({}, { settings = { disk_retry_us = 1000 } })
    c:append("b", "a", 2, log, 0, 2)
    c.a:reject()
    c:chunk("b", "a", 2, snapshot, 1, 0, #snapshot.bytes)
    c.a:write_chunk()
    assert.same({ true, 0 }, { c.a:status().disk_full, #c.a.installs })
    c.a:timer_after(1000)
    assert.equal(0, #c.a.installs)
    c.a:persist()
    assert.equal(1, #c.a.installs)
    c.a:install()
    assert.equal(5, c.a:status().last_index)
  end)

  it("is reported to the leader if it fails, and a retry reuses the written bytes", function()
    local c = given()
    c.a:write_chunk()
    c:take "b"
    c.a:fail_install()
    local answer = answers(c)[1]
    assert.same(
      { REJECTED, 5, 1, 0 },
      { answer.status, answer.index, answer.attempt, c.a:status().installing_index }
    )
    c:chunk("b", "a", 2, snapshot, 2)
    c.a:write_chunk()
    c.a:install()
    assert.equal(5, c.a:status().last_index)
  end)
end)
