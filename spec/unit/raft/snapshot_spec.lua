-- Snapshots: which entries may be compacted, how a snapshot is sent, and what remains of a log that
-- it replaces. The numbered bugs are in bugs/snapshots.lua.
local Cluster = require "support.units.raft.cluster"
local merged = require "support.merged"
local scene = require "support.units.raft.snapshot_scene"
local scenes = require "support.units.raft.scenes"
local core = require "native.core"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local WANTED, INSTALLED, REJECTED = Cluster.WANTED, Cluster.INSTALLED, Cluster.REJECTED

local MEMBERS, follower, applied, leader =
  scene.MEMBERS, scene.follower, scene.applied, scene.leader
local ask, want, answer, send_all = scene.ask, scene.want, scene.answer, scene.send_all

local function read_all(c)
  while #c.a.chunk_reads > 0 do
    c.a:answer_chunk_read()
  end
end

-- Returns the bytes that the scripted follower b would assemble from these chunks, up to the first
-- gap.
local function assembled(messages)
  local bytes = ""
  for _, message in ipairs(messages) do
    if message.offset == #bytes then bytes = bytes .. message.chunk end
  end
  return bytes
end

local function installed(c, from, match, fields)
  return c.a:receive(merged({
    type = "snapshot_result",
    from = from,
    term = c.a:status().term,
    status = INSTALLED,
    index = match,
    match = match,
  }, fields))
end

describe("taking a snapshot", function()
  it("compacts the log before it, except for trailing_entries", function()
    for trailing = 0, 4, 2 do
      local c = leader(9, { trailing_entries = trailing })
      assert.same(
        { 10 - trailing, 10 },
        { c.a.compactions[1].up_to, c.a.compactions[1].snapshot_from }
      )
      local status = c.a:status()
      assert.same(
        { 10, 1, 11 - trailing, 10 },
        { status.snapshot_index, status.snapshot_term, status.first_index, status.last_index }
      )
      c.a:compact()
      c.a:restart()
      status = c.a:status()
      assert.same(
        { 10, 11 - trailing, 10, 10 },
        { status.snapshot_index, status.first_index, status.commit_index, status.last_index }
      )
      c:close()
    end
  end)

  it("does not change the effective configuration, even after a restart", function()
    local log = Cluster.log({ 1, 1, 1, 1, 1 }, {
      [2] = Cluster.configuration_entry(1, { "a", "b" }),
      [4] = Cluster.configuration_entry(1, MEMBERS),
    })
    local c = follower(log)
    c:append("b", "a", 1, log, 5, 0, { commit = 3 })
    c.a:take_snapshot()
    assert.equal(2, c.a.disk.snapshot.meta.configuration_index)
    for _ = 1, 2 do
      assert.same(
        { 4, MEMBERS },
        { c.a:status().configuration_index, c.a:status().configuration.voters }
      )
      c.a:compact()
      c.a:restart()
      c.a.compactions[1] = { up_to = 3, snapshot_from = 3 }
    end
  end)

  it("counts as applied, because the host may have fetched it", function()
    local c = leader(1)
    c.a:propose "x"
    c.a:persist()
    c:ack("c", "a", 3)
    assert.equal(2, c.a:status().applied_index)
    c.a:take_snapshot()
    assert.equal(3, c.a:status().applied_index)
  end)

  it("that is not newer than the last one is ignored", function()
    local c = leader(9)
    local meta = c.a.disk.snapshot.meta
    c.a.compactions = {}
    c.a:event { type = "snapshot_taken", snapshot = meta }
    meta.index = 4
    c.a:event { type = "snapshot_taken", snapshot = meta }
    assert.same({ 0, 10 }, { #c.a.compactions, c.a:status().snapshot_index })
  end)

  it("lets a single server restart from that snapshot", function()
    local c = Cluster.new { ids = { "a" }, settings = { trailing_entries = 1 } }
    c:settle()
    for i = 1, 5 do
      c.a:propose("x" .. i)
      c:settle()
    end
    c.a:take_snapshot()
    c:settle()
    c.a:restart()
    c:settle()
    c:advance(3 * T)
    c.a:propose "y"
    c:settle()
    assert.same(
      { 6, 6, 8 },
      { c.a:status().snapshot_index, c.a:status().first_index, c.a.applied }
    )
    c:close()
  end)
end)

describe("a leader whose follower needs compacted entries", function()
  it("offers the snapshot, sends it on request, and continues with appends", function()
    local c = leader(9)
    local offer = ask(c)
    assert.same({ 0, "", 10 }, { offer.offset, offer.chunk, offer.meta.index })
    assert.equal(0, #c.a.chunk_reads) -- nothing is read before it is wanted
    want(c, offer, 0)
    read_all(c)
    local chunks = c:take("b", "install_snapshot")
    local snapshot = c.a.disk.snapshot
    assert.equal(snapshot.bytes, assembled(chunks))
    assert.is_true(chunks[#chunks].last)
    assert.is_false(chunks[1].last)
    installed(c, "b", 10)
    assert.same(
      { "replicate", 10, 11 },
      { c.a:status().peers.b.progress, c.a:status().peers.b.match, c.a:status().peers.b.next }
    )
    c.a:propose "more"
    assert.equal(10, c:take("b", "append")[1].prev_index)
  end)

  it("resumes from the offset that the follower reports", function()
    local c = leader(9)
    local offer = ask(c)
    want(c, offer, 17)
    read_all(c)
    assert.equal(17, c:take("b", "install_snapshot")[1].offset)
  end)

  it("limits the chunks in flight, and reads one chunk at a time", function()
    local c = leader(9, { snapshot_chunk_bytes = 2, snapshot_window = 3 })
    local offer = ask(c)
    want(c, offer, 0)
    assert.equal(1, #c.a.chunk_reads)
    read_all(c)
    assert.equal(3, #c:take("b", "install_snapshot"))
    want(c, offer, 2)
    read_all(c)
    assert.equal(1, #c:take("b", "install_snapshot"))
    want(c, offer, 8)
    read_all(c)
    assert.equal(3, #c:take("b", "install_snapshot"))
    assert.equal(8, c.a:status().peers.b.snapshot_offset)
  end)

  it("begins a new attempt after a lost chunk, and ignores the old attempt", function()
    local c = leader(9, { snapshot_chunk_bytes = 4 })
    local offer = ask(c)
    want(c, offer, 0)
    read_all(c)
    c:take "b"
    want(c, offer, 4)
    want(c, offer, 4) -- said again: there is a gap
    local again = c:take("b", "install_snapshot")[1]
    assert.same({ "", offer.attempt + 1 }, { again.chunk, again.attempt })
    want(c, offer, 4)
    want(c, offer, 8)
    read_all(c)
    assert.equal(0, #c:take("b", "install_snapshot"))
    want(c, again, 4)
    read_all(c)
    assert.equal(4, c:take("b", "install_snapshot")[1].offset)
  end)

  it("repeats its offer after a timeout, not with every heartbeat", function()
    local c = leader(9)
    ask(c)
    for i = 1, 5 do
      c.a:read(i)
    end
    assert.equal(0, #c:take("b", "install_snapshot"))
    c:ack("c", "a", 10)
    for _ = 1, 3 do
      c.a:timer_after(HEARTBEAT)
    end
    assert.equal(1, #c:take("b", "install_snapshot"))
  end)

  it("waits longer after each unanswered offer, so that a slow response counts", function()
    local c = leader(9)
    local offers, sent = { ask(c) }, { 0 }
    for beat = 1, 40 do
      c.now_us = c.now_us + HEARTBEAT
      c:ack("c", "a", 10)
      c.a:timer()
      for _, offer in ipairs(c:take("b", "install_snapshot")) do
        offers[#offers + 1], sent[#sent + 1] = offer, beat
      end
      -- five heartbeats on the way
      if #offers > 0 and sent[#sent] + 5 == beat then want(c, offers[#offers], 4) end
      if #c.a.chunk_reads > 0 then break end
    end
    assert.same({ 0, 2, 6 }, sent)
    read_all(c)
    assert.equal(4, c:take("b", "install_snapshot")[1].offset)
  end)

  it("sends only offers while it is unreachable, then resumes the same snapshot", function()
    local c = leader(9)
    local offer = ask(c)
    want(c, offer, 0)
    c.a:answer_chunk_read()
    want(c, offer, 10)
    c:take "b"
    c.a:unreachable "b"
    c.a:propose "later"
    c.a:persist()
    c:ack("c", "a", 11)
    applied(c)
    c.a:take_snapshot()
    assert.equal(0, #c:take("b", "install_snapshot"))
    c.a:timer_after(2 * HEARTBEAT)
    local again = c:take("b", "install_snapshot")[1]
    assert.same({ "", 10 }, { again.chunk, again.meta.index })
    want(c, again, 10)
    read_all(c)
    assert.equal(10, c:take("b", "install_snapshot")[1].offset)
  end)

  it(
    "keeps the snapshot being sent, and the log after it, despite newer ones (bug 32)",
    function()
      local c = leader(9)
      local offer = ask(c)
      want(c, offer, 0)
      c.a:compact()
      for i = 1, 5 do
        c.a:propose("y" .. i)
        c.a:persist()
        c:ack("c", "a", 10 + i)
        applied(c)
        c.a:take_snapshot()
      end
      while #c.a.compactions > 0 do
        c.a:compact()
      end
      assert.same({ 11, 15 }, { c.a:status().first_index, c.a:status().snapshot_index })
      read_all(c)
      assert.equal(c.a.disk.snapshots[10].bytes, assembled(c:take("b", "install_snapshot")))
      installed(c, "b", 10)
      assert.equal(11, c:take("b", "append")[1].entries[1].index)
      assert.same({ type = "compact", up_to = 10, snapshot_from = 15 }, c.a.compactions[1])
      c:ack("b", "a", 13) -- it has not caught up
      assert.equal(14, c.a:status().first_index)
      c:ack("b", "a", 15)
      assert.equal(16, c.a:status().first_index)
    end
  )

  it("gives up after a long silence, and later offers the newest snapshot", function()
    local c = leader(9)
    ask(c)
    c.a:compact()
    c.a:propose "later"
    c.a:persist()
    c:ack("c", "a", 11)
    applied(c)
    c.a:take_snapshot()
    assert.equal(11, c.a:status().first_index)
    for _ = 1, 11 * T // HEARTBEAT do
      c.now_us = c.now_us + HEARTBEAT
      c:ack("c", "a", 11)
      c.a:timer()
    end
    assert.same({ "probe", 12 }, { c.a:status().peers.b.progress, c.a:status().first_index })
    c:take "b"
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 1,
      success = false,
      prev_index = 11,
      last_index = 0,
      conflict_index = 1,
    }
    assert.equal(11, c:take("b", "install_snapshot")[1].meta.index)
  end)

  it("offers again after a delay if it is rejected, or cannot read the snapshot", function()
    local c = leader(9)
    local offer = ask(c)
    c.a:receive {
      type = "snapshot_result",
      from = "b",
      term = 1,
      status = REJECTED,
      index = 10,
      snapshot_term = 1,
      attempt = offer.attempt,
    }
    assert.equal(0, #c:take("b", "install_snapshot"))
    c.a:timer_after(2 * HEARTBEAT)
    offer = c:take("b", "install_snapshot")[1]
    want(c, offer, 0)
    c.a:answer_chunk_read ""
    assert.equal(0, #c:take("b", "install_snapshot"))
    c.a:timer_after(2 * HEARTBEAT)
    assert.equal("", c:take("b", "install_snapshot")[1].chunk)
  end)

  it("stops sending the snapshot when the follower acknowledges those entries", function()
    local c = leader(9)
    ask(c)
    c:ack("b", "a", 10)
    assert.same(
      { "replicate", 11 },
      { c.a:status().peers.b.progress, c.a:status().peers.b.next }
    )
  end)

  it("ignores responses that belong to other snapshots, terms or attempts", function()
    local c = leader(9)
    local offer = ask(c)
    for _, fields in ipairs {
      { index = 9 },
      { attempt = 99 },
      { offset = 1000 },
      { from = "x" },
      { term = 0 },
    } do
      c.a:receive(merged({
        type = "snapshot_result",
        from = "b",
        term = 1,
        status = WANTED,
        index = 10,
        snapshot_term = 1,
        attempt = offer.attempt,
        offset = 5,
      }, fields))
      assert.equal(0, #c.a.chunk_reads)
    end
    installed(c, "b", 11)
    assert.equal("snapshot", c.a:status().peers.b.progress)
  end)
end)

describe("a follower that is sent a snapshot", function()
  local log, configuration, snapshot = scene.log, scene.configuration, scene.snapshot

  it("writes it chunk by chunk, installs it, and continues with appends", function()
    collectgarbage() -- the cores of other stories
    local blobs = require "native.core".blobs()
    local c = follower {}
    send_all(c, 2, snapshot)
    assert.equal(5, c.a:status().installing_index)
    assert.equal(1, #c.a.installs)
    assert.equal(WANTED, answer(c).status)
    c.a:install()
    assert.same({ 5, 5, 5, 6, 5 }, {
      c.a:status().snapshot_index,
      c.a:status().last_index,
      c.a:status().commit_index,
      c.a:status().first_index,
      c.a:status().applied_index,
    })
    local result = answer(c)
    assert.same({ INSTALLED, 5 }, { result.status, result.match })
    c:append("b", "a", 2, log, 5, 1, { commit = 6 })
    c.a:persist()
    assert.equal(6, c.a.applied)
    c.a:restart()
    assert.same(
      { 5, 6, 5 },
      { c.a:status().snapshot_index, c.a:status().last_index, c.a:status().commit_index }
    )
    c:close()
    assert.equal(blobs, require "native.core".blobs())
  end)

  it("reports an offset only once the bytes before it are written", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:persist()
    assert.is_nil(answer(c))
    c.a:write_chunk()
    assert.same({ WANTED, 0 }, { answer(c).status, c.a.disk.incoming.bytes and 0 })
    c:chunk("b", "a", 2, snapshot, 1, 0, 7)
    c:chunk("b", "a", 2, snapshot, 1, 7, 7)
    assert.is_nil(answer(c))
    c.a:write_chunk()
    assert.equal(7, answer(c).offset)
  end)

  it("accepts chunks only in order, and reports a gap", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:persist()
    c.a:write_chunk()
    answer(c)
    c:chunk("b", "a", 2, snapshot, 1, 7, 7)
    assert.equal(0, answer(c).offset)
    c:chunk("b", "a", 2, snapshot, 1, 0, 7)
    c:chunk("b", "a", 2, snapshot, 1, 0, 7)
    c:chunk("b", "a", 2, snapshot, 2, 7, 7) -- of an attempt that has not been offered
    assert.equal(1, #c.a.chunk_writes)
  end)

  it("keeps the written part across attempts, leaders and restarts", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:persist()
    c.a:write_chunk()
    c:chunk("b", "a", 2, snapshot, 1, 0, 9)
    c.a:write_chunk()
    c:chunk("b", "a", 2, snapshot, 2)
    c.a:write_chunk()
    assert.equal(9, answer(c).offset)
    c.a:restart()
    c:chunk("c", "a", 3, snapshot, 1)
    c.a:persist()
    c.a:write_chunk()
    assert.equal(9, c:take("c", "snapshot_result")[1].offset)
    local other = Cluster.snapshot_of(log, 6, configuration)
    c:chunk("c", "a", 3, other, 2)
    c.a:write_chunk()
    assert.equal(0, c:take("c", "snapshot_result")[1].offset)
  end)

  it(
    "does not mistake the completed write of another snapshot's chunk for this one's",
    function()
      local c = follower {}
      local long = Cluster.snapshot_of(log, 4, configuration)
      local short = Cluster.snapshot_of(log, 6, configuration)
      assert(#short.bytes < #long.bytes)
      c:chunk("b", "a", 2, long, 1)
      c.a:persist()
      c.a:write_chunk()
      c:chunk("b", "a", 2, long, 1, 0, #short.bytes)
      c:chunk("b", "a", 2, short, 2, 5, 5) -- its offer was lost
      answer(c)
      c.a:write_chunk() -- as many bytes as the other one has
      assert.same({ 6, 0 }, { c.a:status().installing_index, #c.a.installs })
      assert.is_nil(answer(c))
      send_all(c, 2, short, 3)
      c.a:install()
      assert.equal(6, c.a:status().last_index)
    end
  )

  it("rejects it if a write or the install fails, and accepts a later attempt", function()
    local c = follower {}
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:persist()
    c.a:fail_chunk()
    assert.equal(REJECTED, answer(c).status)
    send_all(c, 2, snapshot, 2)
    c.a:fail_install()
    assert.equal(REJECTED, answer(c).status)
    c:append("b", "a", 2, log, 0, 3) -- the log is not held up
    assert.equal(3, c.a:status().last_index)
    send_all(c, 2, snapshot, 3)
    c.a:persist()
    c.a:install()
    assert.equal(5, c.a:status().last_index)
  end)

  it("freezes its log between the last chunk and the install", function()
    local c = follower {}
    c:append("b", "a", 2, log, 0, 2)
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:write_chunk()
    c:chunk("b", "a", 2, snapshot, 1, 0, #snapshot.bytes)
    c.a:write_chunk()
    assert.equal(0, #c.a.installs) -- the write of the append, and of the term, come first
    c.a:persist()
    assert.equal(1, #c.a.installs)
    c:append("b", "a", 2, log, 2, 4, { commit = 6 })
    assert.same({ 2, 0 }, { c.a:status().last_index, c.a:status().commit_index })
    c:timeout "a"
    assert.equal("follower", c.a:role())
    c.a:receive { type = "request_vote", from = "c", term = 7, last_index = 9, last_term = 6 }
    c.a:install()
    c.a:persist()
    assert.same({ 5, 7 }, { c.a:status().last_index, c.a.disk.term })
    assert.is_true(c:take("c", "vote")[1].granted)
  end)

  it("does not install it if it has begun to campaign", function()
    local c = follower {}
    c:append("b", "a", 2, log, 0, 2)
    c.a:persist()
    c:chunk("b", "a", 2, snapshot, 1)
    c.a:write_chunk()
    c:chunk("b", "a", 2, snapshot, 1, 0, #snapshot.bytes)
    c:timeout "a"
    assert.equal("pre-candidate", c.a:role())
    c.a:write_chunk()
    assert.equal(0, #c.a.installs)
    c:append("b", "a", 2, log, 2, 2)
    assert.equal(4, c.a:status().last_index)
    send_all(c, 2, snapshot, 2)
    c.a:persist()
    assert.equal(1, #c.a.installs)
  end)

  it("ignores malformed and damaged chunks, and stops at an invalid configuration", function()
    local c = follower {}
    local function offer(fields, meta_fields)
      local meta = {}
      for name, value in pairs(snapshot.meta) do
        meta[name] = value
      end
      for name, value in pairs(meta_fields or {}) do
        meta[name] = value
      end
      local message = merged({
        type = "install_snapshot",
        from = "b",
        to = "a",
        term = 2,
        meta = meta,
        attempt = 1,
        offset = 0,
        chunk = "",
      }, fields)
      assert.equal("ok", (c.a:receive(message)))
      assert.equal(0, #c.a.chunk_writes)
    end
    offer({}, { index = 0 })
    offer({}, { term = 3 })
    offer({ offset = 3 })
    offer({ offset = 1000, chunk = "x" })
    offer({ chunk = snapshot.bytes .. "x" })
    offer({ checksum = 1 })
    offer({ chunk = "abc", checksum = 1 })
    assert.equal("corrupt", (c:chunk("b", "a", 2, {
      bytes = "x",
      meta = {
        index = 5,
        term = 1,
        size = 1,
        configuration = "no configuration",
      },
    }, 1)))
  end)

  it("rejects a stale leader, and stops at a second leader of one term", function()
    local c = follower({}, { term = 9 })
    c:chunk("b", "a", 2, snapshot, 1)
    assert.same({ REJECTED, 9 }, { answer(c).status, c.a:status().term })
    c:chunk("b", "a", 9, snapshot, 1)
    assert.equal("corrupt", (c:chunk("c", "a", 9, snapshot, 1)))
  end)
end)

describe("a follower that was partitioned for a long time", function()
  it("catches up through a snapshot, and then applies new entries", function()
    local c = scenes.elected {
      ids = MEMBERS,
      settings = { snapshot_chunk_bytes = 3, snapshot_window = 2 },
    }
    c:isolate "c"
    for i = 1, 10 do
      c.a:propose("x" .. i)
      c:settle()
      c.a:take_snapshot()
      c:settle()
    end
    c:advance(T // 2)
    c:heal()
    c:advance(6 * T)
    local leads = c:leader()
    leads:propose "y"
    c:settle()
    c:advance(2 * HEARTBEAT)
    assert.equal(leads.applied, c.c.applied)
    assert.is_true(c.c:status().snapshot_index > 0)
    c:close()
  end)
end)

local function report_applied(c) c.a:event { type = "applied", index = c.a.applied } end

local function compact(c)
  while #c.a.compactions > 0 do
    c.a:compact()
  end
end

-- Proposes commands up to index `last`, commits them with the peers in `by` (default: c), applies
-- them, and takes a snapshot.
local function grow(c, last, by)
  while c.a:status().last_index < last do
    assert.equal("ok", (c.a:propose("x" .. c.a:status().last_index)))
  end
  c.a:persist()
  for _, id in ipairs(by or { "c" }) do
    c:ack(id, "a", last)
  end
  report_applied(c)
  c.a:take_snapshot()
end

-- Makes a the leader of b and c, with a snapshot at index 10 and an empty log after it.
local function compacted_leader(settings, ids)
  settings = settings or {}
  settings.snapshot_chunk_bytes = settings.snapshot_chunk_bytes or 10
  local c = Cluster.new { ids = ids or MEMBERS, run = { "a" }, settings = settings }
  c:crown "a"
  grow(c, 10, ids and { "c", "d" })
  compact(c)
  for _, id in ipairs(ids or MEMBERS) do
    c:take(id)
  end
  return c
end

-- The follower `from` rejects the append after `prev_index`, and asks for the entries from `index`
-- on.
local function reject(c, from, prev_index, index)
  return c.a:receive {
    type = "append_result",
    from = from,
    term = c.a:status().term,
    success = false,
    prev_index = prev_index,
    last_index = index - 1,
    conflict_index = index,
    conflict_term = 0,
  }
end

local function peer(c, id) return c.a:status().peers[id] end

local function offers(c, id)
  local found = {}
  for _, message in ipairs(c:take(id or "b", "install_snapshot")) do
    if message.chunk == "" then found[#found + 1] = message end
  end
  return found
end

local function ask_for_offer(c, id)
  reject(c, id or "b", peer(c, id or "b").next - 1, 1)
  return assert(offers(c, id)[1], "no snapshot is offered")
end

local function answer_offer(c, offer, fields)
  return c.a:receive(merged({
    type = "snapshot_result",
    from = "b",
    term = c.a:status().term,
    status = WANTED,
    index = offer.meta.index,
    snapshot_term = offer.meta.term,
    attempt = offer.attempt,
    offset = 0,
  }, fields))
end

local function installed_at_10(c, id, match)
  return c.a:receive {
    type = "snapshot_result",
    from = id,
    term = c.a:status().term,
    status = INSTALLED,
    index = 10,
    match = match,
  }
end

describe("a compacted log", function()
  local log = Cluster.log { 1, 1, 2, 2, 2, 4, 4 }

  -- a follows b, and has compacted its log at `index`.
  local function cut(index)
    local c = Cluster.new { ids = MEMBERS, run = { "a" }, disks = { a = { log = log } } }
    c:append("b", "a", 4, log, index, 0, { commit = index })
    c.a:persist()
    report_applied(c)
    c.a:take_snapshot()
    compact(c)
    c:take "b"
    assert.equal(index + 1, c.a:status().first_index)
    return c
  end

  it("knows the terms of its entries and of its base, wherever it was compacted", function()
    for index = 1, 7 do
      local c = cut(index)
      for _ = 1, 2 do
        for i = 1, 7 do
          assert.equal(i < index and 0 or log[i].term, c.a.core:term(i))
        end
        assert.equal(4, c.a:status().last_term)
        c.a:restart()
      end
      c:close()
    end
  end)

  it("gives conflict hints that are never before its base", function()
    for index = 1, 6 do
      local c = cut(index)
      for term = 1, 3 do -- of a leader whose entry 7 is of that term
        c.a:receive {
          type = "append",
          from = "b",
          term = 4,
          prev_index = 7,
          prev_term = term,
          commit = 0,
          round = 0,
          entries = {},
        }
        local best = index
        for i = index + 1, 7 do
          if log[i].term <= term then best = i end
        end
        local result = c:take("b", "append_result")[1]
        assert.same(
          { false, best + 1, log[best].term },
          { result.success, result.conflict_index, result.conflict_term }
        )
      end
      c:close()
    end
  end)

  it("accepts entries of the same or a later term, and can be compacted again", function()
    for _, term in ipairs { 4, 5 } do
      local longer = Cluster.log { 1, 1, 2, 2, 2, 4, 4, term, term }
      local c = cut(7)
      c:append("b", "a", term, longer, 7, 2, { commit = 8 })
      c.a:persist()
      report_applied(c)
      assert.same({ 4, term, term }, { c.a.core:term(7), c.a.core:term(8), c.a.core:term(9) })
      c.a:take_snapshot()
      compact(c)
      assert.same(
        { 9, 0, term, term },
        { c.a:status().first_index, c.a.core:term(7), c.a.core:term(8), c.a.core:term(9) }
      )
      c:append("c", "a", 6, Cluster.log { 1, 1, 2, 2, 2, 4, 4, term, 6 }, 8, 1)
      assert.same(
        { term, 6, 9 },
        { c.a.core:term(8), c.a.core:term(9), c.a:status().last_index }
      )
      c:close()
    end
  end)

  it("keeps the right configurations when its trailing entries include some", function()
    local mine = Cluster.log({ 1, 1, 1, 1, 1, 1 }, {
      [2] = Cluster.configuration_entry(1, { "a", "b" }),
      [4] = Cluster.configuration_entry(1, MEMBERS),
      [6] = Cluster.configuration_entry(1, { "a", "c" }),
    })
    local c = Cluster.new {
      ids = MEMBERS,
      run = { "a" },
      settings = { trailing_entries = 4 },
      disks = { a = { log = mine } },
    }
    c:append("b", "a", 1, mine, 5, 0, { commit = 5 })
    report_applied(c)
    c.a:take_snapshot()
    compact(c)
    assert.equal(2, c.a:status().first_index)
    c.a:restart()
    assert.same(
      { 6, { "a", "c" } },
      { c.a:status().configuration_index, c.a:status().configuration.voters }
    )
    assert.equal(4, c.a.core:prepare(5).configuration_index)
    c:append("b", "a", 2, Cluster.log { 1, 1, 1, 1, 1, 2 }, 5, 1) -- the last one is undone
    assert.same(
      { 4, MEMBERS },
      { c.a:status().configuration_index, c.a:status().configuration.voters }
    )
  end)
end)

describe("a server whose log and snapshot contradict each other", function()
  local function start(change)
    local snapshot =
      Cluster.snapshot_of(Cluster.log { 1, 1, 2 }, 3, Cluster.configuration(MEMBERS)).meta
    local durable = {
      term = 2,
      vote = "",
      snapshot = snapshot,
      base = { index = 1, term = 1, chain = 5 },
      last_index = 4,
      last_chain = 7,
      last_time_ms = 0,
      configurations = {},
      runs = { { first = 2, term = 1 }, { first = 3, term = 2 } },
    }
    change(durable)
    local raft = core.new { id = "a", election_timeout_us = T, heartbeat_us = HEARTBEAT }
    local _, code, text = raft:step { type = "start", now_us = 1, seed = 1, durable = durable }
    raft:close()
    return code, text
  end

  it(
    "does not start if the log begins after the snapshot, or has another term there",
    function()
      assert.equal("ok", (start(function() end)))
      local code, text = start(function(durable)
        durable.base = { index = 4, term = 2, chain = 5 }
        durable.last_index, durable.runs = 5, { { first = 5, term = 2 } }
      end)
      assert.same(
        { "corrupt", "the log begins after 4, its snapshot ends at 3" },
        { code, text }
      )
      code, text = start(
        function(durable) durable.runs = { { first = 2, term = 1 }, { first = 4, term = 2 } } end
      )
      assert.same(
        { "corrupt", "the log has term 1 at 3, where its snapshot ends in term 2" },
        { code, text }
      )
    end
  )
end)

describe("taking a snapshot", function()
  it("twice at the same index keeps the first one", function()
    local c = compacted_leader()
    local meta = {}
    for name, value in pairs(c.a.disk.snapshot.meta) do
      meta[name] = value
    end
    meta.size = 1
    c.a:event { type = "snapshot_taken", snapshot = meta }
    local size = #c.a.disk.snapshot.bytes
    assert.equal(size, ask_for_offer(c).meta.size)
    assert.same(
      { 10, 0, size },
      { peer(c, "b").snapshot_index, peer(c, "b").snapshot_offset, peer(c, "b").snapshot_size }
    )
  end)

  it("at a former leader is not held back by the snapshot that it was sending", function()
    local c = compacted_leader()
    ask_for_offer(c)
    local log = c.a.disk.log
    c:append("c", "a", 2, Cluster.log { 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2 }, 10, 0)
    assert.equal("follower", c.a:role())
    for index = 11, 12 do
      local entry =
        { index = index, type = Cluster.TYPE.command, term = 2, payload = "x", time_ms = 0 }
      entry.chain = require "native.formats".entry_chain(entry, log[index - 1].chain)
      c.a:receive {
        type = "append",
        from = "c",
        term = 2,
        prev_index = index - 1,
        prev_term = index == 11 and 1 or 2,
        commit = index,
        round = 0,
        entries = { entry },
      }
      c.a:persist()
    end
    report_applied(c)
    c.a:take_snapshot()
    assert.same(
      { { type = "compact", up_to = 12, snapshot_from = 12 }, 13 },
      { c.a.compactions[1], c.a:status().first_index }
    )
  end)
end)

describe("sending a snapshot", function()
  it("begins when a follower lacks only the last compacted entry", function()
    local c = compacted_leader()
    grow(c, 12)
    compact(c)
    c:ack("b", "a", 11)
    local probe = peer(c, "b").next - 1
    reject(c, "b", probe, 12)
    assert.same({ "snapshot", 12 }, { peer(c, "b").progress, offers(c)[1].meta.index })
  end)

  it("begins at once, even if later entries were already in flight", function()
    for _, wanted in ipairs { 5, 10 } do
      local c = Cluster.new { ids = MEMBERS, run = { "a" } }
      c:crown "a"
      c.a:persist()
      c:ack("b", "a", 1) -- and is sent all that follows
      grow(c, 10)
      compact(c)
      for _ = 1, 2 do
        c.a:propose "behind it"
      end
      assert.same(
        { "replicate", 13, 11 },
        { peer(c, "b").progress, peer(c, "b").next, c.a:status().first_index }
      )
      c:take "b"
      reject(c, "b", 12, wanted) -- what was on its way is lost
      assert.equal("snapshot", peer(c, "b").progress)
      assert.same({ 0, 1 }, { #c:take("b", "append"), #offers(c) })
      c:close()
    end
  end)

  it("begins again after it was abandoned, as soon as the follower responds", function()
    local c = compacted_leader()
    c:ack("b", "a", 10)
    grow(c, 11)
    compact(c)
    c.a:unreachable "b"
    reject(c, "b", peer(c, "b").next - 1, 11)
    assert.equal("snapshot", peer(c, "b").progress)
    while peer(c, "b").progress == "snapshot" do
      c:ack("c", "a", 11)
      c.a:timer_after(HEARTBEAT)
    end
    assert.same({ "probe", 11 }, { peer(c, "b").progress, peer(c, "b").next })
    offers(c)
    c:ack("b", "a", 10)
    assert.same({ "snapshot", 1 }, { peer(c, "b").progress, #offers(c) })
  end)

  it("is abandoned after exactly ten election timeouts of silence", function()
    local c = compacted_leader()
    ask_for_offer(c)
    local heard_us = c.now_us
    while c.now_us < heard_us + 10 * T - HEARTBEAT do
      c.a:timer_after(HEARTBEAT)
      c:ack("c", "a", 10)
    end
    assert.equal("snapshot", peer(c, "b").progress)
    c.now_us = heard_us + 10 * T - 1
    c.a:timer()
    assert.equal("snapshot", peer(c, "b").progress)
    c.a:timer_after(1)
    assert.equal("probe", peer(c, "b").progress)
  end)

  it("switches to the newest snapshot as long as no byte has arrived", function()
    local c = compacted_leader()
    ask_for_offer(c)
    grow(c, 12)
    c.a:timer_after(2 * HEARTBEAT)
    local offer = offers(c)[1]
    assert.same({ 12, 13 }, { offer.meta.index, peer(c, "b").next })
    answer_offer(c, offer, { offset = 5 })
    while #c.a.chunk_reads > 0 do
      c.a:answer_chunk_read()
    end
    grow(c, 14)
    c.a:timer_after(4 * HEARTBEAT) -- it may be more patient by now
    assert.equal(12, offers(c)[1].meta.index) -- some of it is there
  end)

  it("keeps the same snapshot, and the log after it, while offers are held", function()
    local c = compacted_leader { holds_offers = true }
    local index = ask_for_offer(c).meta.index
    grow(c, 12)
    c.a:timer_after(2 * HEARTBEAT)
    assert.same({ index, index + 1 }, { offers(c)[1].meta.index, c.a:status().first_index })
  end)

  it("waits for the install once the follower has all bytes, until the timeout", function()
    local c = compacted_leader()
    local offer = ask_for_offer(c)
    local size = offer.meta.size
    answer_offer(c, offer, { offset = size })
    assert.equal(size, peer(c, "b").snapshot_offset)
    c.a:timer_after(2 * HEARTBEAT - 1)
    assert.same({ 0, 0 }, { #c.a.chunk_reads, #offers(c) })
    c.a:timer_after(1)
    assert.same({ 0, 1 }, { #c.a.chunk_reads, #offers(c) })
  end)

  it("does not count a slow read of the leader's disk as the follower's silence", function()
    local c = compacted_leader()
    local offer = ask_for_offer(c)
    answer_offer(c, offer)
    assert.equal(1, #c.a.chunk_reads)
    for _ = 1, 4 do
      c:ack("c", "a", 10)
      c.a:timer_after(HEARTBEAT)
    end
    assert.equal(0, #offers(c))
    c.a:answer_chunk_read()
    local chunk = c:take("b", "install_snapshot")[1]
    assert.same({ offer.attempt, 10 }, { chunk.attempt, #chunk.chunk })
  end)

  it("ignores a response whose offset is beyond the end of the snapshot", function()
    local c = compacted_leader()
    local offer = ask_for_offer(c)
    answer_offer(c, offer, { offset = offer.meta.size + 1 })
    answer_offer(c, offer)
    assert.same({ 1, 0, 0 }, { #c.a.chunk_reads, c.a.chunk_reads[1].offset, #offers(c) })
  end)

  it("begins a new attempt if the follower reports more bytes than were sent", function()
    local c = compacted_leader()
    local offer = ask_for_offer(c)
    answer_offer(c, offer)
    c.a:answer_chunk_read()
    assert.equal(10, #c:take("b", "install_snapshot")[1].chunk)
    answer_offer(c, offer, { offset = 10 })
    c.a.chunk_reads = {}
    answer_offer(c, offer, { offset = 15 })
    assert.equal(offer.attempt + 1, offers(c)[1].attempt)
  end)

  it("continues if the follower installs a snapshot older than the leader's log", function()
    local c = compacted_leader()
    ask_for_offer(c)
    installed_at_10(c, "b", 5)
    assert.same({ "snapshot", 5, 0 }, { peer(c, "b").progress, peer(c, "b").match, #offers(c) })
    local since_us = c.now_us
    while c.now_us < since_us + 4 * T do -- it says so again and again, and gets nowhere
      c.a:timer_after(HEARTBEAT)
      c:ack("c", "a", 10)
      installed_at_10(c, "b", 5)
    end
    assert.is_true(peer(c, "b").stuck)
    installed_at_10(c, "b", 10)
    assert.same(
      { "replicate", 11, false },
      { peer(c, "b").progress, peer(c, "b").next, peer(c, "b").stuck }
    )
  end)

  it("is not restarted by late responses after it has completed", function()
    local c = compacted_leader()
    local offer = ask_for_offer(c)
    installed_at_10(c, "b", 10)
    c.a:propose "behind it"
    assert.equal(11, c:take("b", "append")[1].entries[1].index)
    installed_at_10(c, "b", 10)
    assert.same(
      { 12, 1, 0 },
      { peer(c, "b").next, peer(c, "b").in_flight, #c:take("b", "append") }
    )
    c.a:persist()
    c:ack("b", "a", 11)
    grow(c, 12)
    compact(c) -- and its snapshot is gone
    c.a:timer()
    answer_offer(c, offer)
    answer_offer(c, offer, { status = REJECTED })
    assert.same({ "replicate", 0, 0 }, { peer(c, "b").progress, #c.a.chunk_reads, #offers(c) })
  end)

  it("ends when an acknowledgement reaches the beginning of the leader's log", function()
    local c = compacted_leader()
    for _ = 1, 3 do
      c.a:propose "behind it"
    end
    ask_for_offer(c)
    c:ack("b", "a", 10)
    local message = c:take("b", "append")
    assert.equal("replicate", peer(c, "b").progress)
    assert.equal(11, message[#message].entries[1].index)
  end)

  it("to two followers continues with the old snapshot when a newer one is taken", function()
    local c = compacted_leader({}, { "a", "b", "c", "d", "e" })
    local first, second = ask_for_offer(c, "b"), ask_for_offer(c, "e")
    for id, offer in pairs { b = first, e = second } do
      answer_offer(c, offer, { from = id, offset = 1 })
    end
    grow(c, 12, { "c", "d" })
    c.a:timer()
    while #c.a.chunk_reads > 0 do
      c.a:answer_chunk_read()
    end
    for _, id in ipairs { "b", "e" } do
      local chunk = c:take(id, "install_snapshot")[1]
      assert.same({ 10, 1 }, { chunk.meta.index, chunk.offset })
    end
  end)
end)

describe("sending a snapshot to a learner that is the only other server", function()
  it("continues with the same snapshot when newer ones are taken", function()
    local c = Cluster.new {
      ids = { "a", "b" },
      run = { "a" },
      members = { voters = { "a" }, learners = { "b" } },
    }
    c:crown "a"
    grow(c, 10, {})
    compact(c)
    local offer = ask_for_offer(c)
    answer_offer(c, offer, { offset = 1 })
    c.a.chunk_reads[1].max_bytes = 1
    for last = 12, 16, 2 do
      grow(c, last, {})
    end
    c.a:answer_chunk_read()
    local chunk = c:take("b", "install_snapshot")[1]
    assert.same({ 10, 1, 10 }, { chunk.meta.index, chunk.offset, peer(c, "b").snapshot_index })
    assert.equal(11, c.a:status().first_index)
  end)
end)

describe("a follower that has installed a snapshot", function()
  local function returned()
    local c = compacted_leader()
    ask_for_offer(c)
    grow(c, 12)
    compact(c)
    assert.equal(11, c.a:status().first_index)
    installed_at_10(c, "b", 10)
    compact(c)
    assert.equal(11, c.a:status().first_index)
    return c
  end

  it("holds back the leader's compaction only until it has caught up", function()
    local c = returned()
    c:ack("b", "a", 12)
    assert.same({ type = "compact", up_to = 12, snapshot_from = 12 }, c.a.compactions[1])
    compact(c)
    assert.is_true(c.a.disk.log[12].gone)
  end)

  it("does not hold back later compactions once it has caught up", function()
    local c = returned()
    c:ack("b", "a", 12)
    grow(c, 15)
    assert.equal(16, c.a:status().first_index)
    grow(c, 17)
    assert.equal(18, c.a:status().first_index)
  end)

  it("stops holding back compaction after ten election timeouts of silence", function()
    local c = returned()
    local since_us = c.now_us
    while c.now_us < since_us + 10 * T do
      assert.equal(11, c.a:status().first_index)
      c.a:timer_after(HEARTBEAT)
      c:ack("c", "a", 12)
    end
    assert.equal(13, c.a:status().first_index)
  end)
end)

describe("a server that is removed while it is being sent a snapshot", function()
  local function removed()
    local c = compacted_leader({}, { "a", "b", "c", "d" })
    local offer = ask_for_offer(c)
    answer_offer(c, offer)
    assert.equal(1, #c.a.chunk_reads)
    assert.equal("ok", (c.a:configure { "a", "c", "d" }))
    c.a:persist()
    for _, id in ipairs { "c", "d" } do
      c:ack(id, "a", 11)
    end
    local until_us = c.now_us + 4 * T
    while c.now_us < until_us do
      for _, id in ipairs { "c", "d" } do
        c:ack(id, "a", 11)
      end
      assert.equal("departed", peer(c, "b").membership)
      c.a:timer_after(HEARTBEAT)
    end
    assert.is_nil(peer(c, "b"))
    c:take "b"
    return c
  end

  it("is not sent a chunk that is read after the leader has dropped it", function()
    local c = removed()
    c.a:answer_chunk_read()
    assert.equal(0, #c:take "b")
  end)

  it("does not hold back compaction once the leader has dropped it", function()
    local c = removed()
    report_applied(c)
    c.a:take_snapshot()
    assert.same(
      { { type = "compact", up_to = 11, snapshot_from = 11 }, 12 },
      { c.a.compactions[#c.a.compactions], c.a:status().first_index }
    )
  end)
end)
