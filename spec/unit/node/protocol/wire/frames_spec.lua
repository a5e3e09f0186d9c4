-- The frames between nodes. Their encoding must not change, and any other bytes are rejected.
local base = require "native.base"
local expect = require "support.expect"
local formats = require "native.formats"
local merged = require "support.merged"
local wire = require "native.wire"
local bytes = require "support.bytes"
local hex, unhex = bytes.hex, bytes.unhex

local function entry(index, payload)
  return {
    type = payload and 4 or 0,
    flags = 0,
    term = 5,
    index = index,
    time_ms = 1000 + index,
    seed = -index,
    session = 0,
    sequence = 0,
    chain = index * 3,
    payload = payload or "",
  }
end

local function append(entries, more)
  return merged({
    type = "append",
    from = "n1",
    to = "n2",
    term = 5,
    prev_index = 10,
    prev_term = 4,
    commit = 9,
    round = 300,
    state_index = 64,
    state_chain = -1,
    clock_ms = 7,
    entries = entries,
  }, more)
end

local function install_snapshot(offset, chunk, more)
  return merged({
    type = "install_snapshot",
    from = "n1",
    to = "n2",
    term = 9,
    attempt = 3,
    offset = offset,
    chunk = chunk,
    checksum = base.hash(chunk, offset),
    last = offset + #chunk == 300,
    meta = {
      index = 1000,
      term = 8,
      chain = -5,
      system_hash = 11,
      state_hash = -12,
      size = 300,
      configuration_index = 7,
      configuration = "CONFIG",
    },
  }, more)
end

-- name, frame, bytes: size, type, 0, covered, checksum | body
local golden = {
  {
    "hello",
    {
      type = "hello",
      id = "n1",
      incarnation = -1,
      cluster = 0x1122334455667788,
      address = "127.0.0.1:5001",
      level_min = 1,
      level_max = 2,
      lua_release = "5.4.4",
      peers_hash = 7,
      joining = false,
      member_until = 12,
      boot_id = 300,
      memory_bytes = 5,
      term = 9,
      committed = 70000,
      committed_term = 8,
      leads_until = 71000,
      version = "1.0",
      sqlite_release = "3.40.1",
      lacks_app = false,
      configuration = "CONFIG",
    },
    [[54000000 40 00 0000 05cc698627a7af9a
      dc0013a26e31cfffffffffffffffffcf1122334455667788ae3132372e302e302e313a353030310102a5352e342e3407c20ccd012c
      0509ce0001117008ce00011558a3312e30a6332e34302e31c2434f4e464947]],
  },
  {
    "hello of an uninitialized node",
    {
      type = "hello",
      id = "n1",
      incarnation = 1,
      cluster = 0,
      address = "[::1]:1",
      level_min = 2,
      level_max = 2,
      lua_release = "5.4.6",
      peers_hash = 0,
      joining = true,
      member_until = 0,
      boot_id = 1,
      memory_bytes = 0,
      term = 0,
      committed = 0,
      committed_term = 0,
      leads_until = 0,
      version = "",
      sqlite_release = "",
      lacks_app = true,
      configuration = "",
    },
    [[24000000 40 00 0000 05900950e9f2cde6
      dc0013a26e310100a75b3a3a315d3a310202a5352e342e3600c300010000000000a0a0c3]],
  },
  {
    "hello_rejected",
    { type = "hello_rejected", code = 17, text = "another cluster" },
    [[12000000 41 00 0000 74db54c139503386
      9211af616e6f7468657220636c7573746572]],
  },
  {
    "forward of a command",
    {
      type = "forward",
      request_id = 77,
      kind = 0,
      consistency = 0,
      session = 8,
      sequence = 9,
      timeout_ms = 5000,
      owner = 3,
      request_hash = 4,
      call_hash = 5,
      client = 6,
      term = 7,
      epoch_index = 10,
      app_index = 11,
      api_age_ms = 12,
      body = "\x92\xa3put\x92\x01\x02",
    },
    [[19000000 42 00 0000 850e843f087e6cce
      9e4d00000809cd138803040506070a0b0c92a3707574920102]],
  },
  {
    "forward of a query",
    {
      type = "forward",
      request_id = -1,
      kind = 1,
      consistency = 2,
      session = 0,
      sequence = 0,
      timeout_ms = 0,
      owner = 0,
      request_hash = 0,
      call_hash = 0,
      client = 0,
      term = 0,
      epoch_index = 0,
      app_index = 0,
      api_age_ms = 0,
      body = "\x92\xa3get\x90",
    },
    [[1d000000 42 00 0000 89d943eb262cea3a
      9ecfffffffffffffffff0102000000000000000000000092a367657490]],
  },
  {
    "forward_reply",
    { type = "forward_reply", request_id = 77, code = 0, index = 9, body = "\x81\xa1v\x05" },
    [[08000000 43 00 0000 da97157bad41c079
      934d000981a17605]],
  },
  {
    "forward_reply with an error",
    {
      type = "forward_reply",
      request_id = 78,
      code = 2,
      index = 0,
      body = base.reply_error(2, "ask n3"),
    },
    [[24000000 43 00 0000 98136561b0af98d9
      934e020082a4636f6465aa6e6f745f6c6561646572a76d657373616765a661736b206e33]],
  },
  {
    "request_vote",
    {
      type = "request_vote",
      from = "n1",
      to = "n2",
      term = 6,
      pre = true,
      transfer = false,
      last_index = 300,
      last_term = 5,
      fitness = 0,
    },
    [[0f000000 01 00 0000 6a0c7dfc1a84bb42
      98a26e31a26e3206c3c2cd012c0500]],
  },
  {
    "vote",
    {
      type = "vote",
      from = "n2",
      to = "n1",
      term = 6,
      pre = false,
      granted = true,
      unsure = false,
      configuration_index = 0,
    },
    [[0c000000 02 00 0000 be7b979442322540
      97a26e32a26e3106c2c3c200]],
  },
  {
    "append without entries: a heartbeat",
    append {},
    [[1a000000 03 00 1a00 5bd26e9bfae94071
      9ba26e31a26e32050a0409cd012c40cfffffffffffffffff0700]],
  },
  {
    "append with entries",
    append { entry(11), entry(12, "\x92\xa1a\x90"), entry(13, "\x92\xa1b\x90") },
    [[fa000000 03 00 1a00 2cb8d7243b24755a
      9ba26e31a26e32050a0409cd012c40cfffffffffffffffff0703010000000000000005000000000000000b00000000000000f303
      000000000000f5ffffffffffffff000000000000000000000000000000002100000000000000304fee5d5a647fd3010400000400
      000005000000000000000c00000000000000f403000000000000f4ffffffffffffff000000000000000000000000000000002400
      0000000000006fb8449c90f7d4a392a16190010400000400000005000000000000000d00000000000000f503000000000000f3ff
      ffffffffffff00000000000000000000000000000000270000000000000054def27fc65f19b892a16290]],
  },
  {
    "append_result",
    {
      type = "append_result",
      from = "n2",
      to = "n1",
      term = 5,
      success = false,
      prev_index = 10,
      match = 0,
      last_index = 8,
      conflict_term = 3,
      conflict_index = 6,
      round = 300,
      state_index = 64,
      state_chain = -2,
      apply_window = 9,
      promise_us = 300,
      clock_ms = 6,
      eager = true,
      fitness = 80,
      longest_write_us = 7,
    },
    [[25000000 04 00 0000 31f557e6c2d6e6b7
      dc0012a26e32a26e3105c20a00080306cd012c40cffffffffffffffffe09cd012c06c35007]],
  },
  {
    "timeout_now",
    { type = "timeout_now", from = "n1", to = "n2", term = 6 },
    [[08000000 08 00 0000 04357e4c19504f3c
      93a26e31a26e3206]],
  },
  {
    "read_index",
    {
      type = "read_index",
      from = "n2",
      to = "n1",
      term = 6,
      identity = -3,
      lease = true,
      last_index = 9,
    },
    [[13000000 0b 00 0000 4bc53c7813dae281
      96a26e32a26e3106cffffffffffffffffdc309]],
  },
  {
    "read_index_result",
    {
      type = "read_index_result",
      from = "n1",
      to = "n2",
      term = 6,
      identity = -3,
      success = true,
      index = 300,
      time_ms = 7,
    },
    [[16000000 0c 00 0000 adea01c979751d44
      97a26e31a26e3206cffffffffffffffffdc3cd012c07]],
  },
  {
    "install_snapshot, an offer",
    install_snapshot(0, ""),
    [[6c000000 09 00 0000 f42294085deb807a
      98a26e31a26e32090300cf2d06800538d394c2c2c4560100000000000000e8030000000000000800000000000000fbffffffffff
      ffff0b00000000000000f4ffffffffffffff2c010000000000000700000000000000060000000000000055178d2925d96a19434f
      4e464947]],
  },
  {
    "install_snapshot, the last chunk",
    install_snapshot(292, "the end\0"),
    [[76000000 09 00 0000 ae52cc85bd440c92
      98a26e31a26e320903cd0124cf973e2ea79a8c340cc3c4560100000000000000e8030000000000000800000000000000fbffffff
      ffffffff0b00000000000000f4ffffffffffffff2c010000000000000700000000000000060000000000000055178d2925d96a19
      434f4e46494774686520656e6400]],
  },
  {
    "snapshot_result",
    {
      type = "snapshot_result",
      from = "n2",
      to = "n1",
      term = 9,
      index = 1000,
      snapshot_term = 8,
      attempt = 3,
      status = 0,
      offset = 292,
      match = 0,
    },
    [[12000000 0a 00 0000 954cd59b7bdc3990
      99a26e32a26e3109cd03e8080300cd012400]],
  },
  {
    "snapshot_result, installed",
    {
      type = "snapshot_result",
      from = "n2",
      to = "n1",
      term = 9,
      index = 1000,
      snapshot_term = 8,
      attempt = 3,
      status = 1,
      offset = 0,
      match = 1002,
    },
    [[12000000 0a 00 0000 f9626a7663d1f059
      99a26e32a26e3109cd03e808030100cd03ea]],
  },
  {
    "state_note",
    { type = "state_note", note = "\x81\xa5least\x07" },
    [[0b000000 46 00 0000 c7234d2cd1fba65d
      91c40881a56c6561737407]],
  },
  {
    "overview_request",
    { type = "overview_request" },
    [[01000000 47 00 0000 30bf3f8bfb92da5a
      90]],
  },
  {
    "clock_request",
    { type = "clock_request" },
    [[01000000 49 00 0000 f65444056494ac69
      90]],
  },
  {
    "overview_reply",
    { type = "overview_reply", overview = "\x81\xa7samples\x90" },
    [[0d000000 48 00 0000 637da0a117b5b276
      91c40a81a773616d706c657390]],
  },
  {
    "seen",
    { type = "seen", address = "n2:5001", ip = "10.0.0.2" },
    [[12000000 4a 00 0000 c230766976f4f215
      92a76e323a35303031a831302e302e302e32]],
  },
  {
    "report_request",
    { type = "report_request", method = "a", round = 7 },
    [[04000000 4b 00 0000 967c0e525322afbf
      92a16107]],
  },
  {
    "report_reply",
    { type = "report_reply", method = "a", round = 7, part = "\x80" },
    [[07000000 4c 00 0000 9ddedf5b02c50a9f
      93a16107c40180]],
  },
  {
    "alive",
    { type = "alive" },
    [[01000000 4d 00 0000 a9b7cefcaa63063b
      90]],
  },
}

local function frame_of(name)
  for _, row in ipairs(golden) do
    if row[1] == name then return row[2] end
  end
end

local NUMBERS = {
  request_vote = 1,
  vote = 2,
  append = 3,
  append_result = 4,
  timeout_now = 8,
  install_snapshot = 9,
  snapshot_result = 10,
  read_index = 11,
  read_index_result = 12,
  receiving = 13,
  hello = 64,
  hello_rejected = 65,
  forward = 66,
  forward_reply = 67,
  state_note = 70,
  overview_request = 71,
  overview_reply = 72,
  clock_request = 73,
  seen = 74,
  report_request = 75,
  report_reply = 76,
  alive = 77,
}

-- Builds a frame around a body by hand, following the layout in wire.h.
local function framed(type, body, covered)
  local head = string.pack("<I4BBI2", #body, type, 0, covered or 0)
  local digest = base.hash(covered and body:sub(1, covered) or body)
  return head .. string.pack("<i8", base.hash(head .. string.pack("<i8", digest))) .. body
end

local function body_of(frame) return wire.encode(frame):sub(17) end

-- The bytes of each element of a body's array, and the bytes after it.
local function elements(body)
  local long = body:byte() == 0xdc
  local list, at = {}, long and 4 or 2
  for i = 1, long and string.unpack(">I2", body, 2) or body:byte() - 0x90 do
    list[i] = base.skip(body:sub(at))
    at = at + #list[i]
  end
  return list, body:sub(at)
end

local function array(list)
  return (#list < 16 and string.char(0x90 + #list) or string.pack(">BI2", 0xdc, #list))
    .. table.concat(list)
end

describe("a frame", function()
  for _, row in ipairs(golden) do
    local name, frame, golden_bytes = row[1], row[2], row[3]

    it(
      "encodes to the golden bytes: " .. name,
      function() assert.equal(hex(unhex(golden_bytes)), hex(wire.encode(frame))) end
    )

    it("decodes to the original: " .. name, function()
      assert.same(frame, (wire.decode(wire.encode(frame))))
      assert.same(frame, (wire.decode(wire.encode(frame), 1000)))
      assert.same(frame, (wire.decode(wire.encode(frame, "before"):sub(7))))
    end)

    it("has a known size as soon as its header has arrived: " .. name, function()
      local encoded = wire.encode(frame)
      for size, prefix in bytes.prefixes(encoded) do
        assert.equal(size < 16 and 0 or #encoded, wire.frame_size(prefix, 1 << 20))
      end
      assert.equal(#encoded, wire.frame_size(encoded .. encoded, #encoded))
    end)

    it("is rejected if it is truncated or has an extra byte: " .. name, function()
      local encoded = wire.encode(frame)
      for size, prefix in bytes.prefixes(encoded) do
        local decoded, code, text = wire.decode(prefix)
        assert.is_nil(decoded, "cut at " .. size)
        assert.equal("bad_request", code)
        assert.matches("is not its declared size", text, 1, true)
      end
      assert.is_nil((wire.decode(encoded .. "\0")))
    end)

    it("is rejected if any single bit is flipped: " .. name, function()
      for bit, changed in bytes.flips(wire.encode(frame)) do
        local decoded, code, text = wire.decode(changed)
        assert.is_nil(decoded, "bit " .. bit)
        assert.is_not_nil(base.error_named(code))
        assert.is_true(#text > 10)
      end
    end)
  end

  it("follows the layout in wire.h", function()
    for _, row in ipairs(golden) do
      local encoded = wire.encode(row[2])
      local body = encoded:sub(17)
      local covered = row[2].type == "append" and base.measure(body) or nil
      assert.equal(hex(framed(NUMBERS[row[2].type], body, covered)), hex(encoded))
    end
  end)

  it("type has a number and a name, and the numbers below 32 are Raft's", function()
    local found = {}
    for number = 0, 255 do
      local name, is_message = wire.type_name(number)
      if name ~= "?" then
        found[name] = number
        assert.equal(number < 32, is_message)
      end
    end
    assert.same(NUMBERS, found)
  end)

  it("stream begins with a magic that differs from msgpack-RPC and TLS", function()
    assert.equal("MCN1", wire.magic)
    assert.equal("node", wire.language(wire.magic:byte()))
    assert.equal("rpc", wire.language(0x93))
    assert.equal("rpc", wire.language(0x94))
    assert.equal("tls", wire.language(0x16))
    for _, other in ipairs { 0, 0x47, 0x50, 0x92, 0x95, 0xdc, 0xff } do
      assert.equal("unknown", wire.language(other))
    end
  end)
end)

describe("a frame's header", function()
  it("is rejected if its size exceeds frame_bytes_max", function()
    local head = string.pack("<I4BBI2I8", 0xffffffff, 3, 0, 0, 0)
    local text = expect.failure("too_large", wire.frame_size(head, 16777216))
    assert.equal(
      "append frame: 4294967311 bytes; the limit (frame_bytes_max) is 16777216",
      text
    )
    assert.equal(116, wire.frame_size(string.pack("<I4BBI2I8", 100, 3, 0, 0, 0), 116))
    assert.is_nil((wire.frame_size(string.pack("<I4BBI2I8", 100, 3, 0, 0, 0), 115)))
  end)

  it("of an unknown type gives the size to skip, and the checksum is still verified", function()
    for _, number in ipairs { 0, 5, 7, 14, 31, 63, 68, 69, 99, 255 } do
      local frame = framed(number, "new")
      assert.equal(#frame, wire.frame_size(frame, 1000))
      local text = expect.failure("not_found", wire.decode(frame))
      assert.matches("type " .. number .. " is not known", text, 1, true)
      expect.failure("corrupt", wire.decode(frame:sub(1, -2) .. "x"))
    end
  end)
end)

describe("a frame's body", function()
  it("is accepted with additional trailing elements from a newer program", function()
    for _, row in ipairs(golden) do
      local values, behind = elements(body_of(row[2]))
      table.insert(values, base.pack { x = { 1, 2 } })
      table.insert(values, base.pack "new")
      local longer = array(values)
      local frame = framed(
        NUMBERS[row[2].type],
        longer .. behind,
        row[2].type == "append" and #longer or nil
      )
      assert.same(row[2], (wire.decode(frame)), row[1])
    end
  end)

  -- Decodes a frame with only the first `count` elements of its array.
  local function shortened(frame, count)
    local values, behind = elements(body_of(frame))
    local shorter = array { table.unpack(values, 1, count) }
    local covered = frame.type == "append" and #shorter or nil
    return wire.decode(framed(NUMBERS[frame.type], shorter .. behind, covered))
  end

  it("from an older program has 0, false or empty for its missing elements", function()
    for name, case in pairs {
      ["forward of a command"] = {
        8,
        { call_hash = 0, client = 0, term = 0, epoch_index = 0, app_index = 0, api_age_ms = 0 },
      },
      append_result = { 15, { eager = false, fitness = 0, longest_write_us = 0 } },
      forward_reply = { 2, { index = 0 } },
      hello_rejected = { 1, { text = "" } },
      seen = { 1, { ip = "" } },
    } do
      local frame = frame_of(name)
      assert.same(merged(frame, case[2]), (shortened(frame, case[1])))
    end
  end)

  it("is rejected if an element that has no default is missing", function()
    for name, required in pairs {
      vote = 2,
      hello = 11,
      state_note = 1,
      ["append without entries: a heartbeat"] = 11,
      ["install_snapshot, an offer"] = 8,
    } do
      assert(shortened(frame_of(name), required))
      for count = 0, required - 1 do
        local text = expect.failure("bad_request", shortened(frame_of(name), count))
        assert.matches("frame: malformed (element ", text, 1, true)
      end
    end
  end)

  it("is rejected if its last element is outside its array", function()
    for _, row in ipairs(golden) do
      local values, behind = elements(body_of(row[2]))
      local last = values[#values] or "\0" -- an overview_request has no elements
      local body = array { table.unpack(values, 1, #values - 1) } .. last .. behind
      local covered = row[2].type == "append" and #table.concat(values) + 1 or nil
      local decoded = wire.decode(framed(NUMBERS[row[2].type], body, covered))
      if row[2].type == "hello" then -- The host checks the bytes after a hello's array.
        assert.equal(last .. behind, decoded.configuration)
      else
        assert.is_nil(decoded, row[1])
      end
    end
  end)

  it("is rejected if an element has the wrong type", function()
    for _, row in ipairs(golden) do
      local values = elements(body_of(row[2]))
      for i = 1, #values do
        local changed = { table.unpack(values) }
        changed[i] = base.pack { "no" }
        local body = array(changed)
        local decoded, code = wire.decode(
          framed(NUMBERS[row[2].type], body, row[2].type == "append" and #body or nil)
        )
        assert.is_nil(decoded, row[1] .. " element " .. i)
        assert.equal("bad_request", code)
      end
    end
  end)

  it("is rejected if it is not an array, or announces huge sizes", function()
    for _, body in ipairs {
      "",
      "\xc0",
      "\x80",
      "\xdd\xff\xff\xff\xff",
      ("\x91"):rep(100000),
      "\xdb\xff\xff\xff\xff",
      "\xc1",
      "\x9a" .. ("\xdd\xff\xff\xff\xff"):rep(10),
    } do
      for _, number in pairs(NUMBERS) do
        local covered = number == 3 and math.min(#body, 65535) or nil
        expect.failure("bad_request", wire.decode(framed(number, body, covered)))
      end
    end
  end)

  it("of random bytes is either rejected or decoded to a valid frame", function()
    for seed = 1, 3000 do
      local random = base.random(seed, 40, 256)
      local body =
        string.char(0x90 + random[1] % 14, table.unpack(random, 2, 3 + random[40] % 36))
      for _, number in pairs(NUMBERS) do
        local decoded = wire.decode(framed(number, body, number == 3 and #body or nil))
        if decoded then assert.is_string(wire.encode(decoded)) end
      end
    end
  end)
end)

describe("the frame decoder", function()
  local function rejected(frame, index, value)
    local values, behind = elements(body_of(frame))
    values[index] = base.pack(value)
    expect.failure(
      "bad_request",
      wire.decode(framed(NUMBERS[frame.type], array(values) .. behind))
    )
  end
  local hello, forward, vote = golden[2][2], golden[4][2], golden[9][2]

  it("rejects a hello whose fields are out of range", function()
    rejected(hello, 1, "")
    rejected(hello, 1, "a b")
    rejected(hello, 1, ("n"):rep(65))
    rejected(hello, 1, "n\0")
    rejected(hello, 2, 0)
    rejected(hello, 4, ("a"):rep(272))
    rejected(hello, 4, "a\0:1")
    rejected(hello, 5, 1 << 32)
    rejected(hello, 6, 1 << 32)
    rejected(hello, 7, ("5"):rep(16))
    rejected(hello, 11, 0)
  end)

  it("rejects a forwarded request with an invalid kind, consistency or timeout", function()
    rejected(forward, 2, 5)
    rejected(forward, 3, 3)
    rejected(forward, 6, 1 << 32)
  end)

  it("rejects a Raft message with an invalid id, term or flag", function()
    rejected(vote, 1, "")
    rejected(vote, 2, "no id")
    rejected(vote, 3, -1)
    rejected(vote, 4, 1)
  end)

  it("rejects a forwarded body that is not exactly one value of limited depth", function()
    local head = body_of(forward):sub(1, -9)
    for _, body in ipairs {
      "",
      "\x92\x01",
      "\x01\x02",
      "\xc1",
      ("\x91"):rep(137) .. "\1",
      "\xdd\xff\xff\xff\xff",
    } do
      local decoded, code = wire.decode(framed(66, head .. body))
      assert.is_nil(decoded, hex(body):sub(1, 20))
      assert.equal("bad_request", code)
      if #body > 0 then assert.is_nil((wire.decode(framed(67, "\x92\1\0" .. body)))) end
    end
    assert.is_not_nil((wire.decode(framed(66, head .. ("\x91"):rep(130) .. "\1"))))
    assert.equal("", wire.decode(framed(67, "\x92\1\0")).body)
  end)

  it(
    "rejects a state note or overview that is not exactly one value of limited depth",
    function()
      for _, number in ipairs { NUMBERS.state_note, NUMBERS.overview_reply } do
        local function holding(value)
          return framed(number, "\x91\xc4" .. string.pack("s1", value))
        end
        for _, value in ipairs { "", "\x92\x01", "\x01\x02", "\xc1", ("\x91"):rep(137) .. "\1" } do
          expect.failure("bad_request", wire.decode(holding(value)))
        end
        assert.is_not_nil((wire.decode(holding "\x80")))
      end
    end
  )

  it("treats an unknown error number as internal, with an unknown outcome", function()
    assert.equal(22, wire.decode(framed(67, base.pack { 1, 999 } .. "\xc0")).code)
    assert.equal(22, wire.decode(framed(65, base.pack { 999, "text" })).code)
  end)

  it("rejects trailing bytes in frames that have no payload", function()
    for _, row in ipairs(golden) do
      local type = row[2].type
      local behind = {
        install_snapshot = true,
        append = true,
        forward = true,
        forward_reply = true,
        hello = true,
      }
      if not behind[type] then
        assert.is_nil((wire.decode(framed(NUMBERS[type], body_of(row[2]) .. "\0"))), type)
      end
    end
  end)
end)

describe("a frame with a snapshot chunk", function()
  local frame = frame_of "install_snapshot, the last chunk"
  local values, chunk = elements(body_of(frame))

  local function with(changes, other)
    local changed = merged({ table.unpack(values) }, changes)
    return wire.decode(framed(9, array(changed) .. (other or chunk)))
  end

  it("is rejected if the checksum of the chunk or of the metadata is wrong", function()
    assert.equal("the end\0", with({}).chunk)
    local _, code, text = with({}, "the end!")
    assert.same(
      { "corrupt", "install_snapshot frame: the chunk's checksum does not match" },
      { code, text }
    )
    local meta = formats.meta_encode(frame.meta)
    for bit, changed in bytes.flips(meta) do
      assert.is_nil((with { [8] = base.pack(changed) }), "bit " .. bit)
    end
    _, code = with { [8] = base.pack("\2" .. meta:sub(2)) }
    assert.equal("version", code)
    for size = 0, #meta - 1 do
      _, code = with { [8] = base.pack(meta:sub(1, size)) }
      assert.equal("corrupt", code)
    end
  end)

  it("is rejected if the chunk exceeds the snapshot, or its last flag is wrong", function()
    for _, changes in ipairs {
      { [5] = base.pack(293) },
      { [5] = base.pack(1 << 62) },
      { [5] = base.pack(301) },
      { [7] = base.pack(false) },
      { [5] = base.pack(291), [7] = base.pack(true) },
    } do
      local text = expect.failure("bad_request", with(changes))
      assert.matches("are not a chunk of 300", text, 1, true)
    end
    assert.is_nil(
      (
        wire.decode(
          framed(10, body_of(frame_of "snapshot_result"):gsub("\3\0\xcd", "\3\3\xcd"))
        )
      )
    )
  end)

  it("can carry several megabytes", function()
    local large = install_snapshot(0, ("\xff\0z"):rep(1 << 20))
    large.meta.size = #large.chunk
    large.last = true
    assert.same(large, (wire.decode(wire.encode(large))))
    assert.equal(0, wire.blobs())
  end)
end)

describe("the entries of an append frame", function()
  local frame = golden[11][2]
  local body = body_of(frame)
  local covered = base.measure(body)
  local entries = body:sub(covered + 1)

  -- Decodes that message with other entries after it.
  local function with(array_bytes, entry_bytes)
    return wire.decode(framed(3, array_bytes .. entry_bytes, #array_bytes))
  end
  local function counted(count)
    local values = elements(body)
    values[11] = base.pack(count)
    return array(values)
  end

  it("are the encoded entries, concatenated", function()
    local expected = {}
    for i, one in ipairs(frame.entries) do
      expected[i] = formats.entry_encode(one)
    end
    assert.equal(hex(table.concat(expected)), hex(entries))
    assert.equal(3, #with(counted(3), entries).entries)
  end)

  it("each have their own checksum, so that an error names the damaged entry", function()
    local _, code, text = with(counted(3), entries:sub(1, -2) .. "\0")
    assert.equal("corrupt", code)
    assert.equal("entry 13: its checksum does not match", text)
  end)

  it("are rejected with VERSION if they have an unknown type", function()
    local newer = entry(11)
    newer.type = 12
    local _, code, text = with(counted(1), formats.entry_encode(newer))
    assert.equal("version", code)
    assert.matches("type 12 is not known", text, 1, true)
  end)

  it("must have the consecutive indexes that follow prev_index", function()
    for _, wrong in ipairs {
      { entry(12) },
      { entry(10) },
      { entry(11), entry(13) },
      { entry(11), entry(11) },
    } do
      local list = {}
      for i, one in ipairs(wrong) do
        list[i] = formats.entry_encode(one)
      end
      local text = expect.failure("bad_request", with(counted(#wrong), table.concat(list)))
      assert.matches("is where %d+ was expected", text)
    end
  end)

  it("must match the announced count", function()
    local decoded, code, text = with(counted(2), entries)
    assert.is_nil(decoded)
    assert.equal("bad_request", code)
    assert.matches("bytes after its entries", text, 1, true)
    decoded, code = with(counted(4), entries)
    assert.is_nil(decoded)
    assert.is_true(code == "bad_request" or code == "corrupt")
  end)

  it("get no memory if the announced count cannot fit in the frame", function()
    for _, count in ipairs { 4, 1000, 0xffffffff } do
      local text, capacity =
        expect.failure("bad_request", with(counted(count), entries:sub(1, 200)))
      assert.matches("200 bytes cannot hold " .. count .. " entries", text, 1, true)
      assert.equal(0, capacity)
    end
    local _, capacity = wire.decode(wire.encode(frame))
    assert.equal(3, capacity)
  end)

  it("must begin at the offset in the header, which other frames must leave at 0", function()
    for _, wrong in ipairs { 0, covered - 1, covered + 1, covered + 72, #body + 1 } do
      local head = string.pack("<I4BBI2", #body, 3, 0, wrong)
      local digest = string.pack("<i8", base.hash(wrong == 0 and body or body:sub(1, wrong)))
      local decoded, code =
        wire.decode(head .. string.pack("<i8", base.hash(head .. digest)) .. body)
      assert.is_nil(decoded, wrong)
      assert.equal("bad_request", code)
    end
    local vote = body_of(golden[9][2])
    assert.is_nil((wire.decode(framed(2, vote, #vote))))
  end)

  it("round-trip when they are many or large", function()
    local many = {}
    for i = 1, 2000 do
      many[i] = entry(10 + i, ("x"):rep(i % 97))
    end
    local large = append(many)
    local encoded = wire.encode(large)
    assert.same(large, (wire.decode(encoded)))
    large = append { entry(11, ("y"):rep(2097152)) }
    assert.same(large, (wire.decode(wire.encode(large))))
    assert.is_nil((wire.decode(wire.encode(large):sub(1, -2) .. "z")))
  end)

  it("leak no blob, whether they are decoded or rejected", function()
    for _, changed in bytes.flips(wire.encode(frame)) do
      wire.decode(changed)
    end
    assert.same(frame, (wire.decode(wire.encode(frame))))
    assert.equal(0, wire.blobs())
  end)
end)
