-- Tests the rules of sessions and idempotency keys (exactly-once execution) without a host.
-- requests/retry_spec.lua tests them with hosts that lose their leaders.
local base = require "native.base"
local depth = require "support.depth"
local expect = require "support.expect"
local sessions = require "native.sessions"

local SECOND = 1000
local OPEN, CLOSE = sessions.body "open", sessions.body "close"
-- The bytes that are counted in addition to the replies themselves (sessions.h).
local SESSION, REPLY, KEY = 256, 64, 47
local NO_KEYS = "\xD9\x50" .. ("\0"):rep(80) -- the header of an unused key store (idempotency.c)

-- Returns new sessions with these settings, at a clock of 1,000 seconds.
local function machine(settings)
  local s = sessions.new(settings)
  s:advance(1000 * SECOND)
  return s
end

local function open(s, index)
  local code, reply = s:session { index = index, body = OPEN }
  assert.are.equal("ok", code)
  return base.unpack(reply)
end

-- Returns "ok REPLY" if the command ran, and "ok REPLY again" if its stored reply was returned.
local function command(s, session, sequence, body, reply, code)
  local c, r, ran = s:command {
    session = session,
    sequence = sequence,
    body = body or "b" .. sequence,
    reply = reply or "r" .. sequence,
    code = code,
  }
  if c ~= "ok" and r:byte() == 0x82 then return c end
  return c .. " " .. r .. (ran and "" or " again")
end

local function keyed(s, text, body, reply)
  local session, sequence = sessions.key(text)
  local c, r, ran = s:command {
    session = session,
    sequence = sequence,
    keyed = true,
    body = body,
    reply = reply,
  }
  if c ~= "ok" then return c end
  return c .. " " .. r .. (ran and "" or " again")
end

local function try_open(s, index) return (s:session { index = index, body = OPEN }) end

-- Returns "ok" if the command ran, "ok again" if its stored reply was returned, or the error code.
local function command_code(s, session, sequence, reply)
  local code, _, ran =
    s:command { session = session, sequence = sequence, body = "b", reply = reply or "r" }
  return code == "ok" and not ran and "ok again" or code
end

local function keyed_code(s, text, reply)
  local session, sequence = sessions.key(text)
  local code, _, ran = s:command {
    session = session,
    sequence = sequence,
    keyed = true,
    body = "b",
    reply = reply or "r",
  }
  return code == "ok" and not ran and "ok again" or code
end

describe("a session", function()
  it("is opened, renewed and closed by requests in a frozen format", function()
    assert.are.equal("\x91\xA4open", sessions.body "open")
    assert.are.equal("\x92\xA5renew\xCC\x80", sessions.body("renew", 128))
    assert.are.equal("\x91\xA5close", sessions.body "close")
  end)

  it("has its entry's index as its id, and reports its timeout and its window", function()
    local s = machine { session_timeout_ms = 5000, session_window = 9 }
    assert.are.same(
      { session = 17, timeout_ms = 5000, window = 9, expires_ms = 1005 * SECOND },
      open(s, 17)
    )
    assert.are.same({ open = 1, bytes = 256, keys = 0, key_bytes = 0 }, s:figures())
  end)

  it("runs a sequence once, and answers a retry with the same reply and code", function()
    local s = machine()
    open(s, 3)
    assert.are.equal("ok r1", command(s, 3, 1))
    assert.are.equal("ok r1 again", command(s, 3, 1, "b1", "other"))
    assert.are.equal("rejected no", command(s, 3, 2, "b2", "no", "rejected"))
    assert.are.equal("rejected no again", command(s, 3, 2, "b2", "yes"))
    assert.are.equal("ok  again", (command(s, 3, 3, "b3", "") and command(s, 3, 3, "b3", "x")))
  end)

  it("does not affect other sessions, or commands without a session", function()
    local s = machine()
    open(s, 3)
    open(s, 4)
    assert.are.equal("ok a", command(s, 3, 1, "b", "a"))
    assert.are.equal("ok b", command(s, 4, 1, "b", "b"))
    assert.are.equal("ok c", command(s, 0, 0, "b", "c"))
    assert.are.equal("ok d", command(s, 0, 0, "b", "d"))
  end)

  it("accepts sequences in any order within its window, but no older ones", function()
    local s = machine { session_window = 4 }
    open(s, 3)
    assert.are.equal("ok r6", command(s, 3, 6)) -- Sequence 2 leaves the window without being used.
    assert.are.equal("sequence_too_old", command(s, 3, 2))
    assert.are.equal("ok r3", command(s, 3, 3))
    assert.are.equal("ok r5", command(s, 3, 5))
    assert.are.equal("ok r3 again", command(s, 3, 3))
    assert.are.equal("ok r7", command(s, 3, 7))
    assert.are.equal("sequence_too_old", command(s, 3, 3))
    assert.are.equal("ok r4", command(s, 3, 4))
    assert.are.equal("ok r1000", command(s, 3, 1000))
    assert.are.equal("sequence_too_old", command(s, 3, 996))
    assert.are.equal("ok r997", command(s, 3, 997))
    assert.are.equal(256 + 64 * 2 + #"r1000" + #"r997", s:figures().bytes)
  end)

  it("rejects a sequence that was used for another command", function()
    local s = machine()
    open(s, 3)
    command(s, 3, 1, "put a")
    assert.are.equal("idempotency_conflict", command(s, 3, 1, "put b"))
    assert.are.equal("ok r1 again", command(s, 3, 1, "put a"))
  end)

  it("rejects a sequence that is not positive", function()
    local s = machine()
    open(s, 3)
    for _, sequence in ipairs { 0, -1, math.mininteger } do
      assert.are.equal("bad_request", command(s, 3, sequence))
    end
    assert.are.equal("ok r" .. math.maxinteger, command(s, 3, math.maxinteger))
    assert.are.equal("ok r" .. math.maxinteger .. " again", command(s, 3, math.maxinteger))
  end)

  it("rejects commands if it was never opened or has been closed", function()
    local s = machine()
    assert.are.equal("session_expired", command(s, 3, 1))
    open(s, 3)
    command(s, 3, 1)
    assert.are.same(
      { closed = true },
      base.unpack(select(2, s:session { index = 4, session = 3, body = CLOSE }))
    )
    assert.are.same(
      { closed = false },
      base.unpack(select(2, s:session { index = 5, session = 3, body = CLOSE }))
    )
    assert.are.equal("session_expired", command(s, 3, 1))
    assert.are.equal(
      "session_expired",
      (s:session { index = 6, session = 3, body = sessions.body "renew" })
    )
    assert.are.same({ open = 0, bytes = 0, keys = 0, key_bytes = 0 }, s:figures())
  end)

  it("expires at the first entry that is a full timeout after its last use", function()
    local s = machine { session_timeout_ms = 10 * SECOND }
    open(s, 3)
    s:advance(1000 * SECOND + 9999)
    assert.are.equal("ok r1", command(s, 3, 1)) -- The command renews the session.
    s:advance(1000 * SECOND + 9999 + 9999)
    assert.are.equal("ok r1 again", command(s, 3, 1)) -- A retry renews it too.
    s:advance(1000 * SECOND + 3 * 9999)
    assert.are.equal("bad_request", command(s, 3, 0)) -- So does an invalid command.
    s:advance(1000 * SECOND + 4 * 9999)
    assert.are.equal("ok", (s:session { index = 9, session = 3, body = sessions.body "renew" }))
    s:advance(1000 * SECOND + 4 * 9999 + 10000)
    assert.are.equal(0, s:figures().open)
    assert.are.equal("session_expired", command(s, 3, 1))
  end)

  it("expires independently of other sessions", function()
    local s = machine { session_timeout_ms = 10 * SECOND }
    for i = 1, 5 do
      s:advance((1000 + i) * SECOND)
      open(s, i)
    end
    s:advance(1006 * SECOND)
    command(s, 2, 1)
    s:advance(1013 * SECOND)
    local alive = {}
    for i = 1, 5 do
      alive[i] = command(s, i, 1) ~= "session_expired"
    end
    assert.are.same({ false, true, false, true, true }, alive)
  end)

  it("expires if the clock jumps ahead, and stays expired if the clock goes back", function()
    local s = machine { session_timeout_ms = 10 * SECOND }
    open(s, 3)
    command(s, 3, 1)
    s:advance(1 << 50)
    s:advance(1000 * SECOND)
    assert.are.equal("session_expired", command(s, 3, 1))
    assert.are.equal("session_expired", command(s, 3, 2))
  end)

  it("releases the replies that its client has acknowledged", function()
    local s = machine()
    open(s, 3)
    for i = 1, 10 do
      command(s, 3, i)
    end
    assert.are.equal(
      "ok",
      (s:session { index = 9, session = 3, body = sessions.body("renew", 7) })
    )
    assert.are.equal("sequence_too_old", command(s, 3, 7))
    assert.are.equal("ok r8 again", command(s, 3, 8))
    assert.are.equal(256 + 64 * 3 + 2 + 2 + 3, s:figures().bytes)
    assert.are.equal(
      "ok",
      (s:session { index = 10, session = 3, body = sessions.body("renew", 1000) })
    )
    assert.are.equal("sequence_too_old", command(s, 3, 10))
    assert.are.equal("ok r11", command(s, 3, 11))
  end)

  it("is evicted at sessions_max if least recently used, and then rejects commands", function()
    local s = machine { sessions_max = 2 }
    open(s, 3)
    open(s, 4)
    assert.are.equal("ok r1", command(s, 4, 1))
    s:advance(1000 * SECOND + 1)
    assert.are.equal("ok r1", command(s, 3, 1))
    s:advance(1005 * SECOND)
    open(s, 5)
    assert.are.same(
      { "session_expired", "ok r1 again" },
      { command(s, 4, 1), command(s, 3, 1) }
    )
  end)

  it("is not evicted within a second of its last use", function()
    local s = machine { sessions_max = 1 }
    open(s, 3)
    s:advance(1001 * SECOND - 1)
    assert.are.equal("overloaded", try_open(s, 4))
    s:advance(1001 * SECOND)
    assert.are.equal("ok", try_open(s, 5))
  end)

  for limit, case in pairs {
    sessions_max = { value = 2, reply = "r" },
    session_bytes_max = { value = 65536, reply = ("x"):rep(66000) },
  } do
    it("is kept for as long as a key at " .. limit .. " if it is a spare one", function()
      local settings = { [limit] = case.value, session_timeout_ms = 3600 * SECOND }
      local s = machine(settings)
      assert.equal("ok", (s:session { index = 3, body = sessions.body "spare" }))
      open(s, 4)
      assert.equal("ok", command_code(s, 3, 1, case.reply))
      s = assert(sessions.decode(s:encode(), settings))

      s:advance(1300 * SECOND)
      try_open(s, 5)
      assert.equal("overloaded", try_open(s, 6))
      assert.equal("session_expired", command_code(s, 4, 1))
      assert.equal("ok again", command_code(s, 3, 1))

      s:advance(1601 * SECOND)
      open(s, 7)
      open(s, 8)
      assert.equal("session_expired", command_code(s, 3, 1))
    end)
  end

  it("cannot be opened as a spare one at level 7, as in a node of 1.2.0", function()
    local s = machine { level = 7 }
    assert.equal("version", (s:session { index = 3, body = sessions.body "spare" }))
  end)

  it("is evicted in the same order after a snapshot, even if last uses are tied", function()
    local before = machine { sessions_max = 3 }
    for id = 3, 5 do
      open(before, id)
    end
    before:advance(1001 * SECOND)
    for _, id in ipairs { 5, 3, 4 } do
      command(before, id, 1)
    end
    for _, s in ipairs {
      assert(sessions.decode(before:encode(), { sessions_max = 3 })),
      before,
    } do
      s:advance(1005 * SECOND)
      for i, id in ipairs { 5, 3 } do
        open(s, 10 + i)
        assert.are.equal("session_expired", command(s, id, 1))
      end
      assert.are.equal("ok r1 again", command(s, 4, 1))
    end
  end)

  it("evicts as many idle sessions as it needs to at session_bytes_max", function()
    local s = machine()
    for id = 1, 5 do
      open(s, id)
      command(s, id, 1, "b", ("x"):rep(30000))
    end
    s:configure { session_bytes_max = 65536 }
    s:advance(1005 * SECOND)
    assert.are.equal("ok", command_code(s, 1, 2, ("x"):rep(30000)))
    assert.are.equal(2, s:figures().open)
    open(s, 6)
    assert.are.same(
      { "ok again", "session_expired" },
      { command_code(s, 1, 1), command_code(s, 5, 1) }
    )
  end)

  it(
    "runs only retries and commands that free space if busy sessions fill the limit",
    function()
      local s = machine { session_bytes_max = 65536, session_window = 2 }
      open(s, 3)
      open(s, 4)
      local large = ("x"):rep(33000)
      assert.are.equal("ok " .. large, command(s, 3, 1, "b", large))
      -- The limit is checked before a command runs, so this reply may exceed it.
      assert.are.equal("ok " .. large, command(s, 4, 1, "b", large))
      assert.are.equal("overloaded", command(s, 4, 2))
      assert.are.equal("overloaded", (s:session { index = 5, body = OPEN }))
      assert.are.equal("ok " .. large .. " again", command(s, 4, 1, "b"))
      assert.are.equal("ok r3", command(s, 4, 3)) -- Sequence 1 leaves the window.
      -- This was rejected before without running, so it runs now.
      assert.are.equal("ok r2", command(s, 4, 2))
      assert.are.equal("ok r2", command(s, 3, 2))
    end
  )
end)

describe("an idempotency key", function()
  it("makes its command run only once", function()
    local s = machine()
    assert.are.equal("ok one", keyed(s, "k", "b", "one"))
    assert.are.equal("ok one again", keyed(s, "k", "b", "two"))
    assert.are.equal("ok two", keyed(s, "l", "b", "two"))
    assert.are.same({ open = 0, bytes = 0, keys = 2, key_bytes = 2 * (KEY + 3) }, s:figures())
  end)

  it("is rejected if it is reused for another command", function()
    local s = machine()
    keyed(s, "k", "put a", "one")
    assert.are.equal("idempotency_conflict", keyed(s, "k", "put b", "two"))
  end)

  it("is hashed from its text and the command's position in the request", function()
    local seen = {}
    for _, text in ipairs { "a", "b", "a\0", ("a"):rep(255) } do
      for nth = 0, 3 do
        local high, low = sessions.key(text, nth)
        local name = ("%x %x"):format(high, low)
        assert.is_nil(seen[name])
        seen[name] = true
        assert.are.same({ high, low }, { sessions.key(text, nth) })
      end
    end
    for _, text in ipairs { "", ("a"):rep(256) } do
      assert.are.equal("bad_request", select(2, sessions.key(text)))
    end
  end)

  it("has a frozen hash, so a retry is recognized through any node", function()
    local function hex(text, nth) return ("%016x %016x"):format(sessions.key(text, nth)) end
    -- The expected values were computed with Python's hashlib.sha256.
    assert.are.equal("d0e2e825da65252f 7544856786d10d6a", hex("order-17", 0))
    assert.are.equal("01cd23818c86eb7d 6311eaf03cccba01", hex("order-17", 1))
    assert.are.equal("f35e94f195fe1cb0 2d49215bd775ab43", hex(("a"):rep(255), 0))
  end)

  it("is kept for exactly its retention time if entries arrive often enough", function()
    local s = machine { idempotency_min_ms = 16 * SECOND, idempotency_max_ms = 16 * SECOND }
    keyed(s, "k", "b", "one")
    for i = 1, 15 do
      s:advance((1000 + i) * SECOND)
    end
    assert.are.equal("ok one again", keyed(s, "k", "b", "two"))
    s:advance(1016 * SECOND - 1)
    assert.are.equal("ok one again", keyed(s, "k", "b", "two"))
    s:advance(1016 * SECOND)
    assert.are.equal(0, s:figures().keys)
    assert.are.equal("ok two", keyed(s, "k", "b", "two"))
  end)

  it("survives a jump of the clock, which counts as 1/16 of its retention at most", function()
    local s = machine { idempotency_min_ms = 16 * SECOND, idempotency_max_ms = 16 * SECOND }
    keyed(s, "k", "b", "one")
    s:advance(1 << 50)
    assert.are.equal("ok one again", keyed(s, "k", "b", "two"))
    for i = 1, 14 do
      s:advance((1 << 50) + i * SECOND)
    end
    assert.are.equal("ok one again", keyed(s, "k", "b", "two"))
    s:advance((1 << 50) + 15 * SECOND)
    assert.are.equal("ok two", keyed(s, "k", "b", "two"))
  end)
end)

describe("a rejection by the app", function()
  it("is stored for retries, unless its status means 'try again'", function()
    local s = machine()
    open(s, 3)
    for status, kept in pairs {
      [400] = true,
      [408] = false,
      [409] = true,
      [429] = false,
      [500] = true,
      [501] = false,
      [503] = false,
      [507] = false,
    } do
      for _, is_keyed in ipairs { true, false } do
        local entry = {
          session = 3,
          sequence = status - 399,
          keyed = is_keyed,
          body = "b",
          code = "rejected",
          reply = base.pack { code = "no", status = status },
        }
        s:command(entry)
        assert.are.equal(not kept, select(3, s:command(entry)), status)
      end
    end
  end)
end)

describe("an owner", function()
  local ANN, BOB = -5, 7

  it("is the only one who can use its session, also after a snapshot", function()
    local before = machine { session_timeout_ms = 10 * SECOND }
    before:session { index = 3, body = OPEN, owner = ANN }
    before:command { session = 3, sequence = 1, body = "b", reply = "secret", owner = ANN }
    local s = assert(sessions.decode(before:encode(), { session_timeout_ms = 10 * SECOND }))
    local function first(owner)
      return { s:command { session = 3, sequence = 1, body = "b", owner = owner } }
    end
    assert.are.same({ "ok", "secret", false }, first(ANN))
    s:advance(1009 * SECOND)
    local hash = s:hash()
    assert.are.equal("session_expired", first(BOB)[1])
    assert.are.equal(
      "session_expired",
      (s:session { session = 3, body = sessions.body("renew", 1), owner = BOB })
    )
    assert.are.same(
      { closed = false },
      base.unpack(select(2, s:session { session = 3, body = CLOSE, owner = BOB }))
    )
    assert.are.equal(hash, s:hash())
    s:advance(1010 * SECOND) -- The other owner has not kept the session alive.
    assert.are.equal(0, s:figures().open)
  end)

  it("has idempotency keys that are separate from those of other owners", function()
    local s = machine()
    local function order(owner, reply)
      return select(
        2,
        s:command {
          session = 1,
          sequence = 1,
          keyed = true,
          body = "b",
          reply = reply,
          owner = owner,
        }
      )
    end
    order(ANN, "ann's")
    assert.are.same({ "bob's", true }, { order(BOB, "bob's") })
    assert.are.same({ "ann's", false }, { order(ANN, "again") })
  end)
end)

describe("a command of a handler", function()
  it("is a retry if the request matches, and its body or the hash of its call does", function()
    local s = machine()
    local function send(body, request, call)
      return (
        s:command {
          session = 1,
          sequence = 1,
          keyed = true,
          body = body,
          reply = "r",
          request_hash = request,
          call_hash = call,
        }
      )
    end
    send("salt 1", 10, 11)
    assert.are.same({ "ok", "ok" }, { send("salt 2", 10, 11), send("salt 1", 10, 13) })
    assert.are.same(
      { "idempotency_conflict", "idempotency_conflict", "idempotency_conflict" },
      { send("salt 2", 10, 13), send("salt 1", 20, 21), send "salt 1" }
    )
    assert.are.equal(1, s:figures().keys)
  end)
end)

describe("encoded sessions", function()
  it("have a frozen format", function()
    local s = sessions.new { session_window = 2 }
    assert.are.equal(
      "\x85\xA8clock_ms\x00\xA8key_head" .. NO_KEYS .. "\xA4keys\x80\xA4open\x80\xA7version\x01",
      s:encode()
    )
    s:advance(5)
    open(s, 3)
    command(s, 3, 2, "b", "r")
    local hash = ("<i8"):pack(base.hash "b")
    local head = "\xC4\x50"
      .. ("<i8i8i8i8i8i8i8i8i8i8"):pack(0, 0, 0, 0, 5, 300000, 300000, 0, 0, 0)
    assert.are.equal(
      "\x85\xA8clock_ms\x05\xA8key_head"
        .. head
        .. "\xA4keys\x80\xA4open\x81\x03\x85\xA6active\x05"
        .. "\xA5floor\x00\xA5owner\x00\xA4rank\x00\xA7replies\x81\x02\xC4\x13"
        .. hash
        .. ("\0"):rep(8)
        .. "\0\0r"
        .. "\xA7version\x01",
      s:encode()
    )
  end)

  -- Applies one random entry to several copies of the sessions, and asserts that all answer alike.
  local function random_step(random, clock, index, machines)
    local roll = random(100)
    local answers = {}
    for _, s in ipairs(machines) do
      s:advance(clock)
    end
    local entry
    if roll <= 20 then
      entry = { index = index, body = OPEN, what = "session" }
    elseif roll <= 23 then
      entry = { index = index, session = index - random(40), body = CLOSE, what = "session" }
    elseif roll <= 30 then
      entry = {
        index = index,
        session = index - random(40),
        body = sessions.body("renew", random(0, 30)),
      }
      entry.what = "session"
    elseif roll <= 45 then
      local session, sequence = sessions.key("key " .. random(60))
      entry = {
        session = session,
        sequence = sequence,
        keyed = true,
        body = "b" .. random(2),
        what = "command",
      }
    else
      entry = {
        session = index - random(40),
        sequence = random(0, 40),
        body = "b" .. random(8) // 8,
        what = "command",
      }
    end
    entry.reply, entry.code =
      "reply " .. index .. ("x"):rep(random(40)), random(5) == 1 and "rejected" or nil
    for i, s in ipairs(machines) do
      local method = s[entry.what]
      answers[i] = table.concat({
        tostring(s:hash()),
        (function(code, reply, ran) return code .. "|" .. reply .. "|" .. tostring(ran) end)(
          method(s, entry)
        ),
      }, " ")
    end
    for i = 2, #machines do
      assert.are.equal(answers[1], answers[i], "at entry " .. index)
    end
    return answers[1]
  end

  it("behave like the original when decoded, and encode to the same bytes", function()
    local settings = {
      session_timeout_ms = 3000,
      session_window = 6,
      sessions_max = 12,
      idempotency_min_ms = 2000,
      idempotency_max_ms = 3000,
      idempotency_bytes_max = 1500,
      session_bytes_max = 65536,
    }
    local kinds = {}
    for seed = 1, depth(12, 60) do
      math.randomseed(seed)
      local random, clock, index = math.random, 10000, 100
      local machines = { sessions.new(settings) }
      for step = 1, 300 do
        index = index + 1
        if random(3) == 1 then clock = clock + random(0, random(10) == 1 and 2500 or 60) end
        local answer = random_step(random, clock, index, machines)
        local kind = answer:match " (.-)|" .. answer:match "|(%a*)$"
        kinds[kind] = (kinds[kind] or 0) + 1
        if step % 25 == 0 then
          local bytes = machines[1]:encode()
          local again = assert(sessions.decode(bytes, settings))
          assert.are.equal(bytes, again:encode())
          assert.are.equal(machines[1]:hash(), again:hash())
          assert.are.same(machines[1]:figures(), again:figures())
          -- The previously decoded copy continues too.
          machines = { machines[1], again, machines[2] }
        end
      end
      for i = 2, #machines do
        assert.are.equal(machines[1]:encode(), machines[i]:encode())
      end
    end
    -- The random histories must have covered every kind of outcome.
    for _, kind in ipairs {
      "oktrue",
      "okfalse",
      "rejectedtrue",
      "rejectedfalse",
      "session_expiredfalse",
      "sequence_too_oldfalse",
      "idempotency_conflictfalse",
      "overloadedfalse",
      "overloadednil",
    } do
      assert.is_true((kinds[kind] or 0) > depth(4, 20), kind .. ": " .. tostring(kinds[kind]))
    end
  end)

  local function example()
    local s = machine { session_window = 8 }
    open(s, 3)
    open(s, 7)
    for i = 1, 12 do
      command(s, 3, i)
    end
    command(s, 7, 5, "b", "no", "rejected")
    for i = 1, 5 do
      keyed(s, "key " .. i, "b", "r" .. i)
    end
    return s:encode()
  end

  it("are rejected or decode differently if they are truncated or a byte is changed", function()
    local bytes = example()
    for size = 0, #bytes - 1 do
      expect.failure("corrupt", sessions.decode(bytes:sub(1, size)))
    end
    for at = 1, #bytes do
      for _, flip in ipairs { 0x01, 0x80, 0xFF } do
        local changed = bytes:sub(1, at - 1)
          .. string.char(bytes:byte(at) ~ flip)
          .. bytes:sub(at + 1)
        local s, code = sessions.decode(changed)
        if s then
          assert.are.equal(changed, s:encode())
        else
          assert.is_true(code == "corrupt" or code == "version", code)
        end
      end
    end
    assert.is_nil((sessions.decode(bytes .. "\0")))
  end)

  it("of another format version are rejected with that version in the message", function()
    local changed, count = example():gsub("\xA7version\x01", "\xA7version\x02")
    assert.are.equal(1, count)
    local text = expect.failure("version", sessions.decode(changed))
    assert.is_truthy(text:find("format version 2", 1, true))
  end)

  it("are rejected if their structure is invalid", function()
    local function whole(keys, opened, clock)
      return "\x85\xA8clock_ms"
        .. (clock or "\x09")
        .. "\xA8key_head"
        .. NO_KEYS
        .. "\xA4keys"
        .. keys
        .. "\xA4open"
        .. opened
        .. "\xA7version\x01"
    end
    local function session(active, floor, replies)
      return "\x85\xA6active"
        .. active
        .. "\xA5floor"
        .. floor
        .. "\xA5owner\x00\xA4rank\x00\xA7replies"
        .. replies
    end
    local kept = "\xB2" .. ("\0"):rep(16) .. "\0\0"
    assert.is_truthy(
      sessions.decode(whole("\x90", "\x81\x03" .. session("\x09", "\x00", "\x81\x04" .. kept)))
    )
    for what, bytes in pairs {
      ["no table of keys"] = whole("\x01", "\x90"),
      ["a session without a number"] = whole(
        "\x90",
        "\x81\xA1x" .. session("\x09", "\x00", "\x90")
      ),
      ["a session with number 0"] = whole(
        "\x90",
        "\x81\x00" .. session("\x09", "\x00", "\x90")
      ),
      ["a session that is none"] = whole("\x90", "\x81\x03\x01"),
      ["a session used in the future"] = whole(
        "\x90",
        "\x81\x03" .. session("\x0A", "\x00", "\x90")
      ),
      ["a floor below 0"] = whole("\x90", "\x81\x03" .. session("\x09", "\xFF", "\x90")),
      ["a reply below the floor"] = whole(
        "\x90",
        "\x81\x03" .. session("\x09", "\x04", "\x81\x04" .. kept)
      ),
      ["a reply that is none"] = whole(
        "\x90",
        "\x81\x03" .. session("\x09", "\x00", "\x81\x04\xA1x")
      ),
      ["a reply with a code that is none"] = whole(
        "\x90",
        "\x81\x03"
          .. session("\x09", "\x00", "\x81\x04\xC4\x12" .. ("\0"):rep(16) .. "\xFF\xFF")
      ),
      ["numbers that are not shortest"] = whole("\x90", "\x90", "\xCC\x09"),
      ["a float"] = whole("\x90", "\x90", "\xCB" .. ("\0"):rep(8)),
      ["gigabytes in five bytes"] = "\xDF\xFF\xFF\xFF\xFF",
      ["nothing"] = "",
    } do
      local s, code = sessions.decode(bytes)
      assert.is_nil(s, what)
      assert.are.equal("corrupt", code, what)
    end
  end)
end)

describe("a byte limit", function()
  local MOST = 65536

  it("admits a session's command while one byte is free, and not when none is", function()
    for _, free in ipairs { 1, 0 } do
      local s = machine { session_bytes_max = MOST }
      try_open(s, 3)
      assert.equal("ok", command_code(s, 3, 1, ("x"):rep(MOST - SESSION - REPLY - free)))
      assert.equal(MOST - free, s:figures().bytes)
      assert.equal(free == 1 and "ok" or "overloaded", command_code(s, 3, 2))
    end
  end)

  it("counts the replies that a command pushes out of its window as free", function()
    for _, free in ipairs { 1, 0 } do
      local s = machine { session_bytes_max = MOST, session_window = 1 }
      try_open(s, 3)
      try_open(s, 4)
      assert.equal("ok", command_code(s, 3, 1, "gone"))
      assert.equal("ok", command_code(s, 4, 1, ("x"):rep(MOST - 2 * SESSION - REPLY - free)))
      assert.equal(MOST - free + REPLY + #"gone", s:figures().bytes)
      assert.equal(free == 1 and "ok" or "overloaded", command_code(s, 3, 2))
    end
  end)

  it("admits a new session while one byte is free", function()
    for _, free in ipairs { 1, 0 } do
      local s = machine { session_bytes_max = MOST }
      try_open(s, 3)
      command_code(s, 3, 1, ("x"):rep(MOST - SESSION - REPLY - free))
      assert.equal(free == 1 and "ok" or "overloaded", try_open(s, 4))
    end
  end)

  it("admits a new idempotency key while one byte is free", function()
    for _, free in ipairs { 1, 0 } do
      local s = machine { idempotency_bytes_max = MOST }
      assert.equal("ok", keyed_code(s, "k", ("x"):rep(MOST - KEY - 4 - free)))
      assert.equal(free == 1 and "ok" or "overloaded", keyed_code(s, "l"))
      assert.equal("ok again", keyed_code(s, "k"))
    end
  end)
end)

describe("a session's window", function()
  it(
    "has the replies that a model has, when sequences are skipped and the window changes",
    function()
      for seed = 1, 30 do
        math.randomseed(seed)
        local window, floor, highest, kept = 8, 0, 0, {}
        local s = machine { session_window = window }
        try_open(s, 3)
        for _ = 1, 100 do
          if math.random(10) == 1 then
            window = math.random(12)
            s:configure { session_window = window }
          end
          local sequence =
            math.max(highest + math.random(-8, math.random(4) == 1 and 20 or 3), 1)
          local outcome = kept[sequence] and "ok again"
            or sequence <= floor and "sequence_too_old"
          assert.equal(outcome or "ok", command_code(s, 3, sequence), seed)
          if not outcome then
            kept[sequence], highest = true, math.max(highest, sequence)
            floor = math.max(floor, highest - window)
          end
          local bytes = SESSION
          for number in pairs(kept) do
            if number > floor then
              bytes = bytes + REPLY + 1
            else
              kept[number] = nil
            end
          end
          assert.equal(bytes, s:figures().bytes, seed)
        end
      end
    end
  )

  it("does not accept sequences that its client has acknowledged", function()
    local s = machine { session_window = 8 }
    try_open(s, 3)
    for i = 1, 10 do
      command_code(s, 3, i)
    end
    assert.equal("ok", (s:session { index = 9, session = 3, body = sessions.body("renew", 7) }))
    -- The window now begins at 4, but the stored replies begin at 8.
    assert.equal("ok", command_code(s, 3, 11))
    for i = 1, 7 do
      assert.equal("sequence_too_old", command_code(s, 3, i), i)
    end
    for i = 8, 11 do
      assert.equal("ok again", command_code(s, 3, i), i)
    end
    assert.equal(SESSION + 4 * (REPLY + 1), s:figures().bytes)
  end)
end)

describe("an idempotency conflict", function()
  local function text_of(entry)
    local s = machine()
    try_open(s, entry.session)
    entry.body, entry.reply = "b", "r"
    s:command(entry)
    entry.body = "another"
    local code, reply = s:command(entry)
    assert.equal("idempotency_conflict", code)
    return base.unpack(reply).message
  end

  it("says whether a sequence or a key was reused", function()
    assert.matches("^this sequence was used", text_of { session = 3, sequence = 1 })
    assert.matches(
      "^this idempotency key was used",
      text_of { session = 3, sequence = 1, keyed = true }
    )
  end)
end)

describe("idempotency keys", function()
  it("are kept even if half or all of their hash is zero", function()
    local s = machine()
    for _, name in ipairs { { 0, 5 }, { 5, 0 }, { 0, 0 } } do
      local entry =
        { session = name[1], sequence = name[2], keyed = true, body = "b", reply = "r" }
      local _, _, ran = s:command(entry)
      local _, _, again = s:command(entry)
      assert.same({ true, false }, { ran, again })
    end
    assert.equal(3, s:figures().keys)
  end)

  it("are forgotten in the order of their arrival, under a growing load", function()
    local s = machine { idempotency_min_ms = 1600, idempotency_max_ms = 1600 }
    local clock, taken, kept = 1000000, 0, {}
    local function take(count)
      clock = clock + 100 -- This is 1/16 of the retention time, so a key is kept for 16 steps.
      s:advance(clock)
      for _ = 1, count do
        taken = taken + 1
        assert.equal("ok", keyed_code(s, "key " .. taken))
      end
      kept[#kept + 1] = count
    end
    local function expected()
      local sum = 0
      for i = math.max(1, #kept - 15), #kept do
        sum = sum + kept[i]
      end
      return sum
    end
    for _ = 1, 20 do
      take(3)
    end -- The oldest keys are no longer at the start of the list.
    for round = 1, 40 do
      take(round)
      assert.same(
        { open = 0, bytes = 0, keys = expected(), key_bytes = expected() * (KEY + 1) },
        s:figures()
      )
      local oldest = taken - expected() + 1
      assert.equal("ok again", keyed_code(s, "key " .. oldest))
      assert.equal("ok again", keyed_code(s, "key " .. taken))
    end
    local forgotten = taken - expected()
    assert.equal("ok", keyed_code(s, "key " .. forgotten)) -- The key counts as new again.
  end)
end)

describe("encoded sessions", function()
  local kept = "\xB2" .. ("\0"):rep(16) .. "\0\0"

  local function whole(keys, opened, change)
    change = change or {}
    return "\x85\xA8clock_ms"
      .. (change.clock or "\x09")
      .. "\xA8key_head"
      .. (change.head or NO_KEYS)
      .. "\xA4keys"
      .. keys
      .. "\xA4open"
      .. opened
      .. "\xA7version"
      .. (change.version or "\x01")
  end

  local function session(active, floor, replies)
    return "\x85\xA6active"
      .. active
      .. "\xA5floor"
      .. floor
      .. "\xA5owner\x00\xA4rank\x00\xA7replies"
      .. replies
  end

  local GOOD = session("\x09", "\x00", "\x90")

  local function rejected(cases)
    for what, bytes in pairs(cases) do
      local s, code = sessions.decode(bytes)
      assert.is_nil(s, what)
      assert.equal("corrupt", code, what)
    end
  end

  it("may contain a session with the id 1, alone or among others", function()
    for what, opened in pairs {
      alone = "\x91" .. GOOD,
      among = "\x82\x01" .. GOOD .. "\x07" .. GOOD,
    } do
      local s = assert(sessions.decode(whole("\x90", opened)), what)
      assert.equal("ok", command_code(s, 1, 1))
      assert.equal("ok again", command_code(s, 1, 1))
    end
  end)

  it(
    "are reported as corrupt if their version is invalid, or is newer but has damage",
    function()
      local other = whole("\x90", "\x90", { version = "\x02" })
      assert.equal("version", select(2, sessions.decode(other)))
      rejected {
        ["more behind them"] = other .. "\0",
        ["a version as text"] = whole("\x90", "\x90", { version = "\xA11" }),
        ["no version"] = "\x84\xA8clock_ms\x09\xA8key_head"
          .. NO_KEYS
          .. "\xA4keys\x90\xA4open\x90",
        ["a list"] = "\x95\x09\x09\x90\x90\x01",
      }
    end
  )

  it("are rejected if a field is missing, unknown or of the wrong type", function()
    local float = "\xCB" .. ("\0"):rep(8)
    rejected {
      ["an extra field"] = "\x86\xA8clock_ms\x09\xA8key_head"
        .. NO_KEYS
        .. "\xA4keys\x90\xA4open\x90"
        .. "\xA7version\x01\xA1z\x01",
      ["no sessions"] = whole("\x90", "\x01"),
      ["a number for the head of the keys"] = whole("\x90", "\x90", { head = "\x01" }),
      ["a clock with a fraction"] = whole(
        "\x90",
        "\x90",
        { clock = "\xCB\x3F\xE0" .. ("\0"):rep(6) }
      ),
    }
    for what, one in pairs {
      ["an extra field"] = "\x86\xA6active\x09\xA5floor\x00"
        .. "\xA5owner\x00\xA4rank\x00\xA7replies\x90\xA1z\x01",
      ["an owner as text"] = "\x85\xA6active\x09\xA5floor\x00"
        .. "\xA5owner\xA1x\xA4rank\x00\xA7replies\x90",
      ["a rank as text"] = "\x85\xA6active\x09\xA5floor\x00"
        .. "\xA5owner\x00\xA4rank\xA1x\xA7replies\x90",
      ["a missing field"] = "\x82\xA6active\x09\xA5floor\x00",
      ["a time with a fraction"] = session(float, "\x00", "\x90"),
      ["a floor with a fraction"] = session("\x09", float, "\x90"),
      ["replies that are none"] = session("\x09", "\x00", "\x01"),
      ["a reply without a number"] = session("\x09", "\x00", "\x81\xA1x" .. kept),
      ["a reply that is a number"] = session("\x09", "\x00", "\x81\x04\x07"),
      ["a reply that is a table"] = session("\x09", "\x00", "\x81\x04\x90"),
      ["a reply that ends in its head"] = session(
        "\x09",
        "\x00",
        "\x81\x04\xB1" .. ("\0"):rep(17)
      ),
      ["a bad reply behind a good one"] = session(
        "\x09",
        "\x00",
        "\x82\x04" .. kept .. "\x05\xA1x"
      ),
    } do
      rejected {
        [what] = whole("\x90", "\x81\x03" .. one),
        [what .. ", before a valid session"] = whole(
          "\x90",
          "\x82\x03" .. one .. "\x07" .. GOOD
        ),
        [what .. ", behind a valid session"] = whole(
          "\x90",
          "\x82\x03" .. GOOD .. "\x07" .. one
        ),
      }
    end
  end)
end)

describe("a user's share of the capacity for idempotency keys", function()
  it("survives a snapshot, counts keys chosen by the app, and is freed as they age", function()
    local settings =
      { idempotency_bytes_max = 17 * 10 * (KEY + 1), idempotency_min_ms = 16 * SECOND }
    local function send(s, id, number)
      local session, sequence = sessions.key(id .. number)
      return (
        s:command {
          session = session,
          sequence = sequence,
          keyed = true,
          owner = 2,
          reply = "r",
          body = base.pack { "say", {}, { id = id } },
        }
      )
    end
    local s = machine(settings)
    for number = 1, 11 do
      assert.equal("ok", send(s, "ann", number))
    end
    local restored = assert(sessions.decode(s:encode(), settings))
    for _, copy in ipairs { s, restored } do
      assert.same(
        { "overloaded", "ok", "ok" },
        { send(copy, "ann", 12), send(copy, "ann", 11), send(copy, "bob", 1) }
      )
      for second = 1, 16 do
        copy:advance((1000 + second) * SECOND)
      end
      assert.equal("ok", send(copy, "ann", 12))
    end
    assert.equal(s:hash(), restored:hash())
  end)
end)

local GREEDY, OTHER = 1 << 63 | 1, 1 << 63 | 2 -- the owners of two tokens

describe("a token's share of the capacity for idempotency keys", function()
  local SETTINGS = { idempotency_bytes_max = 900 * (KEY + 1), idempotency_min_ms = 16 * SECOND }
  local sent = 0

  -- Sends new keys until one is rejected, or `max` are stored. Returns how many were stored.
  local function store(s, owner, max, body)
    for count = 0, max - 1 do
      sent = sent + 1
      local code = s:command {
        session = 1,
        sequence = sent,
        keyed = true,
        owner = owner,
        body = body or "b",
        reply = "r",
      }
      if code ~= "ok" then return count end
    end
    return max
  end

  it("is eight ninths, while a holder of the secret may use everything", function()
    assert.equal(800, store(machine(SETTINGS), GREEDY, 1000))
    assert.equal(900, store(machine(SETTINGS), 0, 1000))
  end)

  it("includes the keys that a handler chooses for its caller", function()
    assert.equal(800, store(machine(SETTINGS), 2, 1000, base.pack { "say", {}, "write.shop" }))
    assert.equal(451, store(machine(SETTINGS), 2, 1000, base.pack { "say", {}, "anonymous." }))
  end)

  it("carries a steady load just below it for many periods", function()
    local s = machine(SETTINGS)
    for second = 1, 80 do
      s:advance((1000 + second) * SECOND)
      assert.equal(49, store(s, GREEDY, 49))
    end
  end)

  it("leaves capacity to another token in every period, also after a snapshot", function()
    local s = machine(SETTINGS)
    for second = 1, 80 do
      s:advance((1000 + second) * SECOND)
      local restored, before = assert(sessions.decode(s:encode(), SETTINGS)), sent
      for _, copy in ipairs { s, restored } do
        sent = before
        store(copy, GREEDY, second >= 10 and 1000 or 0) -- It begins in the middle of a period.
        assert.equal(4, store(copy, OTHER, 4))
      end
      assert.equal(s:hash(), restored:hash())
    end
  end)
end)

describe("the shares", function()
  it("give the same outcomes on a node that often restarts from a snapshot", function()
    local OWNERS = { GREEDY, GREEDY, GREEDY, GREEDY, GREEDY, OTHER, 1 << 62 | 1, 0 }
    for seed = 1, depth(1, 10) do
      math.randomseed(seed)
      local settings = {
        idempotency_bytes_max = 4000,
        idempotency_min_ms = 2 * SECOND,
        sessions_max = 10,
        session_bytes_max = 4096,
      }
      local steady, restarted = machine(settings), machine(settings)
      local now_ms, opened, rejected = 1000 * SECOND, {}, 0
      local function both(method, argument)
        local outcome = { steady[method](steady, argument) }
        assert.same(outcome, { restarted[method](restarted, argument) }, "seed " .. seed)
        if tostring(outcome[2]):find "its share" then rejected = rejected + 1 end
        return outcome[1]
      end
      for index = 1, 1500 do
        if math.random(150) == 1 then
          settings.idempotency_min_ms = math.random(4) * SECOND
          both("configure", settings)
        end
        now_ms = now_ms + (math.random(200) == 1 and -SECOND or math.random(80))
        both("advance", now_ms)
        local owner, is_keyed = OWNERS[math.random(#OWNERS)], math.random(3) > 1
        if is_keyed or opened[owner] and math.random(3) > 1 then
          both("command", {
            session = is_keyed and 1 or opened[owner],
            sequence = index,
            keyed = is_keyed,
            owner = owner,
            body = "b",
            reply = ("r"):rep(math.random(100)),
          })
        elseif both("session", { index = index, body = OPEN, owner = owner }) == "ok" then
          opened[owner] = index
        end
        if index % 7 == 0 then
          restarted = assert(sessions.decode(restarted:encode(), settings))
        end
      end
      assert.equal(steady:hash(), restarted:hash())
      assert.is_true(rejected > 0)
    end
  end)
end)

describe("a token's share of the sessions", function()
  local function open_as(s, owner, index)
    return (s:session { index = index, body = OPEN, owner = owner })
  end
  local function send(s, owner, session, sequence, reply)
    return (
      s:command {
        session = session,
        sequence = sequence,
        owner = owner,
        body = "b",
        reply = reply or "r",
      }
    )
  end

  it("makes it evict its own idle sessions, and not the older one of another token", function()
    local s = machine { sessions_max = 20 }
    assert.equal("ok", open_as(s, OTHER, 1))
    for index = 2, 100 do
      s:advance((1000 + index) * SECOND)
      s = assert(sessions.decode(s:encode(), { sessions_max = 20 }))
      assert.equal("ok", open_as(s, GREEDY, index))
    end
    assert.equal("ok", send(s, OTHER, 1, 1))
  end)

  it("leaves sessions to another token while its own are all busy", function()
    local s, index = machine { sessions_max = 90 }, 1
    while open_as(s, GREEDY, index) == "ok" do
      index = index + 1
    end
    assert.same({ 81, "ok" }, { index, open_as(s, OTHER, 100) })
  end)

  it("leaves memory for replies to another token, and still answers its retries", function()
    local s, sequence = machine { session_bytes_max = 20000 }, 1
    open_as(s, GREEDY, 1)
    while send(s, GREEDY, 1, sequence, ("r"):rep(1000)) == "ok" do
      sequence = sequence + 1
      assert.is_true(sequence < 30)
    end
    assert.same(
      { "ok", "ok", "ok" },
      { open_as(s, OTHER, 2), send(s, OTHER, 2, 1), send(s, GREEDY, 1, 1) }
    )
  end)

  it("is counted correctly for many tokens whose numbers collide", function()
    local s = machine()
    for index = 1, 100 do
      assert.equal("ok", open_as(s, GREEDY + index * 64 - 2, index))
    end
    for step = 1, 100 do
      local index = step * 37 % 101
      local _, reply = s:session {
        index = 200,
        session = index,
        body = CLOSE,
        owner = GREEDY + index * 64 - 2,
      }
      assert.is_true(base.unpack(reply).closed)
    end
  end)
end)

describe("erasing the stored replies", function()
  it("rejects every retry instead of running it, and admits new commands", function()
    local s = machine()
    local session = open(s, 5).session
    assert.equal("ok SECRET", command(s, session, 1, "b", "SECRET"))
    assert.equal("ok SECRET", keyed(s, "old", "b", "SECRET"))
    assert.is_true(s:erase())
    assert.equal("ok SECRET", keyed(s, "between", "b", "SECRET"))
    assert.matches("SECRET", s:encode())
    assert.is_true(s:erase())
    assert.not_matches("SECRET", s:encode())
    for _, copy in ipairs { s, assert(sessions.decode(s:encode())) } do
      assert.equal("sequence_too_old", command(copy, session, 1, "b", "SECRET"))
      assert.equal("sequence_too_old", keyed(copy, "old", "b", "SECRET"))
      assert.equal("sequence_too_old", keyed(copy, "between", "b", "SECRET"))
      assert.equal("idempotency_conflict", keyed(copy, "old", "other", "r"))
      assert.equal("ok r2", command(copy, session, 2))
      assert.equal("ok r", keyed(copy, "new", "b", "r"))
      assert.equal("ok r again", keyed(copy, "new", "b", "r"))
    end
  end)

  it("takes several entries for many replies, and keeps all keys", function()
    local s = machine()
    assert.equal(20000, (s:fill { from = 0, count = 20000, reply = ("SECRET"):rep(100) }))
    local entries = 1
    while not s:erase() do
      entries = entries + 1
    end
    assert.equal(4, entries)
    assert.is_nil(s:encode():find("SECRET", 1, true))
    assert.equal(0, (s:fill { from = 0, count = 20000, reply = "again" }))
  end)
end)
