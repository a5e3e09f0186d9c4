-- Tests how long idempotency keys are kept, and that large numbers of keys need little memory and
-- cause no long pause.
local base = require "native.base"
local expect = require "support.expect"
local sessions = require "native.sessions"

local SECOND, MINUTE, DAY, MIB = 1000, 60000, 86400000, 1 << 20
local REPLY = base.pack { revision = 1000000 }
local COST = 47 + #REPLY -- the bytes that one key counts for

-- A store of idempotency keys with its own clock. Keys are numbered from 0 in the order in which
-- they are sent.
local store = {}
store.__index = store

local function new(settings)
  local self = setmetatable(
    { s = sessions.new(settings), settings = settings, clock = 0, sent = 0 },
    store
  )
  self.s:advance(0)
  return self
end

-- Lets time pass, with an entry after every `step_ms`.
function store:wait(ms, step_ms)
  step_ms = step_ms or math.min(ms, SECOND)
  for _ = 1, ms // step_ms do
    self.clock = self.clock + step_ms
    self.s:advance(self.clock)
  end
end

-- Sends new keys. Returns how many were accepted.
function store:send(count, reply)
  local ran = self.s:fill { from = self.sent, count = count, reply = reply or REPLY }
  self.sent = self.sent + count
  return ran
end

-- Sends old keys again. Returns how many got their first reply.
function store:retry(from, count, reply)
  return select(2, self.s:fill { from = from, count = count, reply = reply or REPLY })
end

function store:count() return self.s:figures().keys end

describe("idempotency keys", function()
  it("are kept for a day while there is free space", function()
    local keys = new()
    keys:send(3)
    keys:wait(DAY - 10 * SECOND, 10 * SECOND)
    assert.same(
      { 3, DAY - 10 * SECOND, 0 },
      { keys:retry(0, 3), keys.s:keys().reach_ms, keys.s:keys().promised_bytes }
    )
    keys:wait(10 * SECOND)
    assert.same({ 0, 0 }, { keys:count(), keys.s:keys().reach_ms })
  end)

  it("are evicted for new keys, oldest first, but only after idempotency_min_ms", function()
    local keys = new { idempotency_bytes_max = 1000 * COST }
    keys:send(600)
    keys:wait(MINUTE)
    assert.equal(400, keys:send(401))
    keys:wait(4 * MINUTE - SECOND)
    assert.same({ 0, 1000 }, { keys:send(1), keys:retry(0, 1000) })
    keys:wait(SECOND)
    assert.same({ 100, 899 }, { keys:send(100), keys:retry(101, 899) })
    assert.same({ 500, 400 }, { keys:send(501), keys:retry(600, 400) })
  end)

  -- The test uses a hundredth of the rate and a hundredth of the capacity.
  it(
    "can arrive at 5,000 per second indefinitely with the defaults, without a warning",
    function()
      local capacity = base.settings {}.idempotency_bytes_max // 100
      local keys = new { idempotency_bytes_max = capacity }
      for second = 1, 30 * 60 do
        keys:wait(SECOND)
        assert.equal(50, keys:send(50))
        assert.equal(math.min(second, 300) * 50 * COST, keys.s:keys().promised_bytes)
      end
      assert.is_true(keys.s:keys().promised_bytes < 0.6 * capacity)
      assert.equal(capacity // COST, keys:count())
      assert.equal(capacity // COST // 50, keys.s:keys().reach_ms // SECOND)
      assert.equal(keys:count(), keys:retry(keys.sent - keys:count(), keys:count()))
    end
  )

  it("take no more space in a snapshot and the index than they are counted for", function()
    local keys = new()
    keys:send(200000)
    assert.equal(200000 * COST, keys.s:figures().key_bytes)
    assert.is_true(#keys.s:encode() + keys.s:keys().index_bytes < 200000 * COST)
  end)

  it("keep replies of any size, also across a snapshot", function()
    local keys, sizes = new(), { 0, 1, 254, 255, 256, 16300, 20, 100000, 20 }
    for _, size in ipairs(sizes) do
      keys:send(1, ("x"):rep(size))
    end
    keys.s = assert(sessions.decode(keys.s:encode()))
    for i, size in ipairs(sizes) do
      assert.equal(1, keys:retry(i - 1, 1, ("x"):rep(size)))
    end
  end)

  it("are indexed in slices after a restore, and forgotten in slices", function()
    local keys = new()
    keys:send(50000)
    keys.s = assert(sessions.decode(keys.s:encode()))
    assert.equal(0, keys.s:keys().index_bytes)
    local slices = 0
    while keys.s:index_slice() do
      slices = slices + 1
    end
    assert.is_true(slices > 50000 // 400, slices)
    assert.equal(50000, keys:retry(0, 50000))
    keys:wait(5 * MINUTE)
    keys.s:configure { idempotency_bytes_max = 1024 }
    while keys.s:keys().overdue do
      local before = keys:count()
      keys:wait(1)
      assert.is_true(before > keys:count() and before - keys:count() < 6000)
    end
    while keys.s:index_slice() do
    end
    assert.is_true(keys.s:keys().index_bytes < MIB // 7)
    assert.equal(16, keys:retry(50000 - 16, 16))
  end)
end)

describe("lowering", function()
  it(
    "idempotency_bytes_max forgets no key early, and rejects new keys until they fit",
    function()
      local keys = new()
      keys:send(100)
      keys.s:configure { idempotency_bytes_max = 1024 }
      keys:wait(5 * MINUTE - SECOND)
      assert.same({ 0, 100 }, { keys:send(1), keys:retry(0, 100) })
      keys:wait(SECOND)
      assert.equal(1, keys:send(1))
    end
  )

  it("idempotency_max_ms forgets no key before idempotency_min_ms", function()
    local keys = new { idempotency_max_ms = SECOND }
    keys:send(1)
    keys:wait(5 * MINUTE - SECOND)
    assert.equal(1, keys:count())
    keys:wait(SECOND)
    assert.equal(0, keys:count())
  end)

  it("idempotency_min_ms takes effect after the old value, or five minutes at most", function()
    local lowered = { idempotency_min_ms = 16 * SECOND, idempotency_max_ms = SECOND }
    for old_ms, grace_ms in pairs { [MINUTE] = MINUTE, [DAY] = 5 * MINUTE } do
      local keys = new { idempotency_min_ms = old_ms, idempotency_max_ms = SECOND }
      keys.s:configure(lowered)
      keys.s:advance(0)
      keys:send(1)
      keys:wait(grace_ms - 20 * SECOND)
      keys:send(1)
      keys.s = assert(sessions.decode(keys.s:encode(), lowered))
      keys:wait(19 * SECOND)
      assert.equal(2, keys:count())
      keys:wait(SECOND)
      assert.equal(0, keys:count())
    end
  end)
end)

describe("the encoding of idempotency keys", function()
  local REJECTED = 1 -- the error's code
  local RECORD = ("n"):rep(16) .. ("\0"):rep(14) .. "\1r"
  local BLOCK = ("\0"):rep(8) .. RECORD

  local function decode(first, last, newest, blocks)
    local head = string.pack("<i8i8i8i8", first, 0, last, 2) .. ("\0"):rep(48) .. newest
    return sessions.decode(
      base.pack { clock_ms = 0, key_head = head, keys = blocks, open = {}, version = 1 }
    )
  end

  it("has a frozen record format", function()
    local s = sessions.new()
    s:advance(7)
    s:command {
      keyed = true,
      session = 1,
      sequence = 2,
      body = "b",
      reply = "no",
      code = "rejected",
      call_hash = 9,
    }
    local name = ("<i8i8"):pack(1 ~ base.hash(("\0"):rep(16)), 2)
    local rest = ("<I5Bi8i8s1"):pack(7, 0x80 + REJECTED, base.hash "b", 9, "no")
    assert.equal(("\0"):rep(8) .. name .. rest, base.unpack(s:encode()).key_head:sub(81))
  end)

  it("is rejected unless its blocks cover all keys from the oldest to the newest", function()
    assert.is_truthy(decode(0, 64, BLOCK, { [0] = BLOCK }))
    for _, case in ipairs {
      { 0, 65, BLOCK, { [0] = BLOCK } },
      { 0, 64, BLOCK, {} },
      { 32, 64, BLOCK, { [0] = BLOCK } },
      { 0, 64, BLOCK, { [0] = 7 } },
      { 0, 64, BLOCK, { x = BLOCK } },
      { 0, 32, "short", { [0] = BLOCK } },
      { 0, 16, BLOCK, {} },
      { 65, 64, "", {} },
      { 0, 63, BLOCK:sub(1, -2), { [0] = BLOCK } },
    } do
      expect.failure("corrupt", decode(table.unpack(case)))
    end
  end)

  it("tolerates a forged record in a full block, and forgets it like an old key", function()
    local s = assert(decode(0, 64, BLOCK, { [0] = BLOCK:sub(1, -3) .. "\xFFr" }))
    assert.equal(1, (s:fill { from = 1, count = 1, reply = "r" }))
    assert.is_true(s:keys().reach_ms < DAY)
  end)
end)
