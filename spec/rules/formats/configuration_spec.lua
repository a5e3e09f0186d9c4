-- Configurations: their canonical encoding, which must not change, how they are built, and their
-- majorities.
local base = require "native.base"
local expect = require "support.expect"
local formats = require "native.formats"
local bytes = require "support.bytes"
local merged = require "support.merged"
local hex, unhex = bytes.hex, bytes.unhex

local VOTER, LEARNER, LEAVING = 0, 1, 2
local ID_MAX, ADDRESS_MAX = 64, 271

local function server(id, role, more)
  return merged({
    id = id,
    incarnation = 1,
    role = role or VOTER,
    labels = {},
    addresses = { { kind = "node", host = "h", port = 5001 } },
  }, more)
end

local function of_servers(...) return { previous = 0, servers = { ... }, outgoing = {} } end

local empty = { previous = 0, servers = {}, outgoing = {} }

-- Everything a configuration can hold: several addresses, labels, a learner, outgoing
-- voters.
local full = {
  previous = 300,
  outgoing = { "n1", "n9" },
  servers = {
    server("n1", VOTER, {
      incarnation = 2,
      labels = { { "rack", "a1" }, { "zone", "eu" } },
      addresses = {
        { kind = "node", host = "::1", port = 5001 },
        { kind = "http", host = "n1.example.org", port = 65535 },
      },
    }),
    server("n2", LEARNER, { incarnation = 0x1234567890 }),
  },
}

local FULL = [[
  84 a8 6f7574676f696e67  92 a26e31 a26e39
     a8 70726576696f7573  cd012c
     a7 73657276657273    92
       85 a9 616464726573736573      92 93 a46e6f6465 a33a3a31 cd1389
                                        93 a468747470 ae6e312e6578616d706c652e6f7267 cdffff
          a2 6964                    a26e31
          ab 696e6361726e6174696f6e  02
          a6 6c6162656c73            82 a47261636b a26131  a47a6f6e65 a26575
          a4 726f6c65                00
       85 a9 616464726573736573      91 93 a46e6f6465 a168 cd1389
          a2 6964                    a26e32
          ab 696e6361726e6174696f6e  cf0000001234567890
          a6 6c6162656c73            80
          a4 726f6c65                01
     a7 76657273696f6e    01]]

local EMPTY =
  "84 a8 6f7574676f696e67 90 a8 70726576696f7573 00 a7 73657276657273 90 a7 76657273696f6e 01"

describe("an encoded configuration", function()
  it("equals the golden bytes", function()
    assert.equal(hex(unhex(FULL)), hex(formats.configuration_encode(full)))
    assert.equal(hex(unhex(EMPTY)), hex(formats.configuration_encode(empty)))
  end)

  it("decodes to the original configuration", function()
    assert.same(full, formats.configuration_decode(unhex(FULL)))
    assert.same(empty, formats.configuration_decode(unhex(EMPTY)))
  end)

  it("keeps a leaving server, with its role, in a joint configuration", function()
    local joint = {
      previous = 1,
      outgoing = { "n1", "n2" },
      servers = { server("n1", LEAVING), server("n2") },
    }
    local encoded = formats.configuration_encode(joint)
    assert.same(joint, formats.configuration_decode(encoded))
    assert.matches("a4726f6c6502", hex(encoded), 1, true)
    assert.is_true(formats.configuration_is_voter(joint, "n1"))
    assert.is_false(formats.quorum_has(joint, { n1 = true }))
  end)

  it(
    "is canonical msgpack",
    function() assert.equal(hex(unhex(FULL)), hex(base.pack((base.unpack(unhex(FULL)))))) end
  )

  it("can hold any 64-bit incarnation", function()
    for _, incarnation in ipairs { 1, 0xffffffff, math.maxinteger, math.mininteger, -1 } do
      local one = {
        previous = -1,
        servers = { server("n1", VOTER, { incarnation = incarnation }) },
        outgoing = {},
      }
      assert.same(one, formats.configuration_decode(formats.configuration_encode(one)))
    end
  end)

  it("is rejected if it is truncated anywhere", function()
    for size, prefix in bytes.prefixes(unhex(FULL)) do
      local decoded, code, text = formats.configuration_decode(prefix)
      assert.is_nil(decoded, "cut at " .. size)
      assert.equal("corrupt", code)
      assert.matches("^configuration: ", text)
    end
  end)

  it("with one flipped bit is rejected, or re-encodes to the same bytes", function()
    local understood = 0
    for _, changed in bytes.flips(unhex(FULL)) do
      local decoded, code, text = formats.configuration_decode(changed)
      if decoded then
        understood = understood + 1
        assert.equal(hex(changed), hex(formats.configuration_encode(decoded)))
      else
        assert.is_true(code == "corrupt" or code == "version", code)
        assert.matches("^configuration: ", text)
      end
    end
    assert.is_true(understood > 20, "a turned bit in a host is another host")
  end)

  it(
    "is rejected if it has trailing bytes",
    function() assert.is_nil((formats.configuration_decode(unhex(FULL) .. "\0"))) end
  )

  it("is rejected if it claims four billion servers that are not there", function()
    for _, key in ipairs { "servers", "outgoing" } do
      local bomb = "\x82"
        .. base.pack(key)
        .. "\xdd\xff\xff\xff\xff"
        .. base.pack "version"
        .. "\1"
      expect.failure("corrupt", formats.configuration_decode(bomb))
    end
  end)
end)

-- Returns the encoding of a modified configuration, as a newer or a faulty program might write it.
local function encoded(change)
  local map = base.unpack(unhex(FULL))
  change(map)
  return base.pack(map)
end

-- Formats the ids as "voters / learners / leaving", such as "n1 n2 / n3 / n4". Also returns the
-- outgoing voters.
local function show(configuration)
  local kinds = { [VOTER] = {}, [LEARNER] = {}, [LEAVING] = {} }
  for _, one in ipairs(configuration.servers) do
    table.insert(kinds[one.role], one.id)
  end
  return ("%s / %s / %s"):format(
    table.concat(kinds[VOTER], " "),
    table.concat(kinds[LEARNER], " "),
    table.concat(kinds[LEAVING], " ")
  ),
    table.concat(configuration.outgoing, " ")
end

local function of(voters, learners)
  local servers = {}
  for id in voters:gmatch "%S+" do
    servers[#servers + 1] = server(id)
  end
  for id in (learners or ""):gmatch "%S+" do
    servers[#servers + 1] = server(id, LEARNER)
  end
  table.sort(servers, function(a, b) return a.id < b.id end)
  return { previous = 0, servers = servers, outgoing = {} }
end

describe("a configuration change", function()
  -- Each row has the old and the wanted configuration, the appended one, and its outgoing voters.
  -- There are none if the majorities overlap anyway (Ongaro §4.1).
  local steps = {
    { of("n1 n2 n3"), of("n1 n2 n3 n4"), "n1 n2 n3 n4 /  / ", "" },
    { of("n1 n2 n3"), of("n1 n2"), "n1 n2 /  / ", "" },
    { of("n1 n2 n3"), of("n1 n2", "n3"), "n1 n2 / n3 / ", "" },
    { of("n1 n2 n3", "n4"), of("n1 n2 n3 n4"), "n1 n2 n3 n4 /  / ", "" },
    { of("n1 n2 n3"), of("n1 n2 n3", "n4 n5 n6"), "n1 n2 n3 / n4 n5 n6 / ", "" },
    { of("n1 n2 n3"), of("n1 n2 n4"), "n1 n2 n4 /  / n3", "n1 n2 n3" },
    { of("n1 n2 n3"), of("n4 n5 n6"), "n4 n5 n6 /  / n1 n2 n3", "n1 n2 n3" },
    { of("n1 n2 n3", "n4"), of("n1 n4", "n2"), "n1 n4 / n2 / n3", "n1 n2 n3" },
    { of("n1 n2 n3 n4 n5"), of("n1 n2 n3"), "n1 n2 n3 /  / n4 n5", "n1 n2 n3 n4 n5" },
  }

  it("takes one step if at most one voter differs, and is joint otherwise", function()
    for i, row in ipairs(steps) do
      local next_one = formats.configuration_next(row[1], 7, row[2])
      local servers, outgoing = show(next_one)
      assert.same({ i, row[3], row[4], 7 }, { i, servers, outgoing, next_one.previous })
    end
  end)

  it("that is joint ends in the wanted configuration", function()
    for i, row in ipairs(steps) do
      local next_one = formats.configuration_next(row[1], 7, row[2])
      if next_one.outgoing[1] then
        local settled = formats.configuration_settled(next_one, 8)
        assert.same({ i, (show(row[2])), 8 }, { i, (show(settled)), settled.previous })
      end
    end
  end)

  it("keeps a leaving server's address and incarnation while it is joint", function()
    local from = of("n1 n2 n3")
    from.servers[3].incarnation, from.servers[3].addresses[1].port = 77, 7777
    local joint = formats.configuration_next(from, 1, of("n1 n4"))
    assert.same(
      { "n3", LEAVING, 77 },
      { joint.servers[3].id, joint.servers[3].role, joint.servers[3].incarnation }
    )
    assert.equal("h:7777", formats.configuration_address(joint, "n3", "node"))
  end)

  it("can remove one server, or set its role or address", function()
    local changed = assert(formats.configuration_change(of("n1 n2"), "role", "n2", LEARNER))
    assert.equal("n1 / n2 / ", (show(changed)))
    assert.equal(
      "n2 /  / ",
      (show(assert(formats.configuration_change(of("n1 n2"), "remove", "n1"))))
    )
    changed =
      assert(formats.configuration_change(of("n1"), "address", "n1", "[::1]:77", "node"))
    changed = assert(formats.configuration_change(changed, "address", "n1", "web:80", "http"))
    assert.same({ "[::1]:77", "web:80", 2 }, {
      formats.configuration_address(changed, "n1", "node"),
      formats.configuration_address(changed, "n1", "http"),
      #changed.servers[1].addresses,
    })
  end)

  it("is rejected for an unknown server or a malformed address", function()
    for _, what in ipairs { "remove", "role", "address" } do
      local value = what == "address" and "h:1" or 1
      local none, code, text = formats.configuration_change(of("n1"), what, "n9", value, "node")
      assert.same({ code = "not_found" }, { none, code = code })
      assert.matches("no server n9", text, 1, true)
    end
    local _, code = formats.configuration_change(of("n1"), "address", "n1", "nowhere", "node")
    assert.equal("bad_request", code)
  end)
end)

local function rejection(change)
  local decoded, code, text = formats.configuration_decode(encoded(change))
  assert.is_nil(decoded)
  return code .. ": " .. text
end

describe("decoding a configuration", function()
  it("of a newer format version returns VERSION, whatever else it contains", function()
    local text = rejection(function(map)
      map.version, map.servers = 2, "elsewhere"
    end)
    assert.matches("version: configuration: format version 2, but this program", text, 1, true)
  end)

  it("with an unknown key or role returns VERSION, and names it", function()
    assert.matches(
      'version: configuration: the key "quorum" is not known',
      rejection(function(map) map.quorum = 3 end),
      1,
      true
    )
    assert.matches(
      'version: configuration: the server key "weight" is not known',
      rejection(function(map) map.servers[1].weight = 3 end),
      1,
      true
    )
    assert.matches(
      "version: configuration: server n1 has role 3",
      rejection(function(map) map.servers[1].role = 3 end),
      1,
      true
    )
  end)

  -- Each row has the defect, a function that introduces it, and the expected message.
  local broken = {
    { "no version", function(map) map.version = nil end, "it has no version" },
    {
      "a version that is no number",
      function(map) map.version = "1" end,
      "its version is not a number",
    },
    { "servers that are no list", function(map) map.servers = 5 end, "servers is not a list" },
    {
      "outgoing that is no list",
      function(map) map.outgoing = "n1" end,
      "outgoing is not a list",
    },
    { "previous below 0", function(map) map.previous = -1 end, "previous is not an index" },
    {
      "a server that is no map",
      function(map) map.servers[1] = 1 end,
      "a server is not a map",
    },
    { "a server without id", function(map) map.servers[1].id = nil end, "a server has no id" },
    { "an id with a blank", function(map) map.servers[1].id = "n 1" end, "an id is not valid" },
    {
      "an id that is too long",
      function(map) map.servers[1].id = ("n"):rep(65) end,
      "an id is not valid",
    },
    {
      "an id with a zero byte",
      function(map) map.servers[1].id = "n1\0" end,
      "an id is not valid",
    },
    { "an empty id", function(map) map.outgoing[1] = "" end, "an id is not valid" },
    {
      "servers out of order",
      function(map) map.servers[1].id = "n3" end,
      "servers are not in the order of their ids",
    },
    {
      "a server twice",
      function(map) map.servers[1].id = "n2" end,
      "servers are not in the order of their ids",
    },
    {
      "outgoing out of order",
      function(map) map.outgoing[1] = "nz" end,
      "outgoing ids are not in order",
    },
    {
      "an address of two",
      function(map) map.servers[1].addresses[1] = { "node", "h" } end,
      "an address is not",
    },
    {
      "an address of four",
      function(map) map.servers[1].addresses[1][4] = 1 end,
      "an address is not",
    },
    {
      "a port beyond 65535",
      function(map) map.servers[1].addresses[1][3] = 65536 end,
      "an address is not",
    },
    {
      "a host with a zero byte",
      function(map) map.servers[1].addresses[1][2] = "a\0b" end,
      "an address is not",
    },
    {
      "a label that is a number",
      function(map) map.servers[1].labels.rack = 1 end,
      "a label is not a text",
    },
    {
      "an incarnation of text",
      function(map) map.servers[1].incarnation = "x" end,
      "an incarnation is not a number",
    },
    {
      "a missing key",
      function(map) map.previous = nil end,
      "its bytes are not in canonical form",
    },
    {
      "a missing key of a server",
      function(map) map.servers[1].role = nil end,
      "its bytes are not in canonical form",
    },
  }
  for _, row in ipairs(broken) do
    it(
      "returns CORRUPT for: " .. row[1],
      function()
        assert.matches("corrupt: configuration: " .. row[3], rejection(row[2]), 1, true)
      end
    )
  end

  it("returns CORRUPT for unsorted keys, duplicate keys and overlong encodings", function()
    for from, to in pairs {
      ["a26964a26e31" .. "ab696e6361726e6174696f6e02"] = "ab696e6361726e6174696f6e02"
        .. "a26964a26e31",
      ["85" .. "a9616464726573736573" .. "91"] = "86"
        .. "a4726f6c6500"
        .. "a9616464726573736573"
        .. "91",
      ["a4726f6c6501"] = "a4726f6c65cc01",
      ["a26e31ab"] = "d9026e31ab",
    } do
      local changed, count = hex(unhex(FULL)):gsub(from, to)
      assert.equal(1, count, from)
      local text = expect.failure("corrupt", formats.configuration_decode(unhex(changed)))
      assert.matches("canonical", text, 1, true)
    end
  end)
end)

describe("a configuration", function()
  it("accepts an id of the maximum length, but not one byte more", function()
    local longest = ("i"):rep(ID_MAX)
    local blob = formats.configuration_encode(of_servers(server(longest)))
    assert.equal(longest, formats.configuration_decode(blob).servers[1].id)
    assert.truthy(formats.configuration_make { { id = longest, address = "h:1" } })
    assert.is_nil((formats.configuration_make { { id = longest .. "i", address = "h:1" } }))
  end)

  it("with an overlong server or outgoing id cannot be decoded", function()
    for _, size in ipairs { ID_MAX + 1, ID_MAX + 2, 300, 5000 } do
      local map = base.unpack(formats.configuration_encode(of_servers(server "n1")))
      map.servers[1].id = ("i"):rep(size)
      assert.is_nil((formats.configuration_decode(base.pack(map))))
      map.servers[1].id, map.outgoing = "n1", { ("i"):rep(size) }
      assert.is_nil((formats.configuration_decode(base.pack(map))))
    end
  end)

  it("with a duplicate outgoing voter or label cannot be decoded", function()
    local map = base.unpack(formats.configuration_encode(of_servers(server "n1")))
    map.outgoing = { "n1", "n1" }
    local decoded, code, text = formats.configuration_decode(base.pack(map))
    assert.same({ nil, "corrupt" }, { decoded, code })
    assert.truthy(text:find("outgoing ids are not in order", 1, true))
    local labelled = server("n1", VOTER, { labels = { { "ra", "1" }, { "rb", "2" } } })
    local blob = formats.configuration_encode(of_servers(labelled))
    local twice, count = blob:gsub("\xA2rb", "\xA2ra")
    assert.equal(1, count)
    decoded, code = formats.configuration_decode(twice)
    assert.same({ nil, "corrupt" }, { decoded, code })
  end)
end)

describe("the fields of an encoded configuration", function()
  local plain = formats.configuration_encode(of_servers(server "n1"))
  local function decode_error(blob)
    local decoded, code, text = formats.configuration_decode(blob)
    assert.is_nil(decoded)
    return code .. ": " .. text
  end
  -- A configuration of one server, made of these fields, each { key, packed value }.
  local function of_fields(fields)
    local parts = { string.char(0x80 + #fields) }
    for _, field in ipairs(fields) do
      parts[#parts + 1] = base.pack(field[1]) .. field[2]
    end
    return "\x84"
      .. base.pack "outgoing"
      .. "\x90"
      .. base.pack "previous"
      .. "\0"
      .. base.pack "servers"
      .. "\x91"
      .. table.concat(parts)
      .. base.pack "version"
      .. "\1"
  end
  local function fields(change)
    local list = {
      { "addresses", base.pack { { "node", "h", 1 } } },
      { "id", base.pack "n1" },
      { "incarnation", "\1" },
      { "labels", "\x80" },
      { "role", "\0" },
    }
    for _, field in ipairs(list) do
      field[2] = change[field[1]] or field[2]
    end
    return of_fields(list)
  end

  it("must not occur twice", function()
    assert.truthy(formats.configuration_decode(fields {}))
    local joint = formats.configuration_encode {
      previous = 0,
      servers = { server "n1" },
      outgoing = { "n1" },
    }
    for _, key in ipairs { "outgoing", "servers" } do
      local twice = "\x85" .. joint:sub(2) .. base.pack(key) .. "\x91" .. base.pack "n1"
      assert.matches(
        "corrupt: configuration: " .. key .. " is not a list",
        decode_error(twice),
        1,
        true
      )
    end
    for key, what in pairs {
      addresses = "addresses is not a list",
      labels = "labels is not a map",
    } do
      local value = key == "labels" and base.pack { a = "b" }
        or base.pack { { "node", "h", 1 } }
      assert.matches(
        what,
        decode_error(of_fields { { "id", base.pack "n1" }, { key, value }, { key, value } }),
        1,
        true
      )
    end
  end)

  it("must have string keys", function()
    assert.matches("a key is not a string", decode_error("\x85\5\5" .. plain:sub(2)), 1, true)
    assert.matches(
      "a server's key is not a string",
      decode_error(of_fields { { "id", base.pack "n1" }, { 5, "\5" } }),
      1,
      true
    )
    for size = 1, #plain - 1 do
      assert.is_nil((formats.configuration_decode(plain:sub(1, size))), size)
    end
  end)

  it("must have the right types", function()
    for key, what in pairs {
      addresses = "addresses is not a list",
      labels = "labels is not a map",
      id = "an id is not valid",
      incarnation = "an incarnation is not a number",
      role = "a role is not a number",
    } do
      assert.matches(
        what,
        decode_error(fields { [key] = key == "id" and "\5" or base.pack "x" }),
        1,
        true
      )
      assert.matches(what, decode_error(fields { [key] = "\xC0" }), 1, true)
    end
    for _, address in ipairs {
      { 5 },
      { { 5, "h", 1 } },
      { { "node", 5, 1 } },
      { { "node", "h", "1" } },
      { "node" },
      { { "node", "h" } },
      { { "node", "h", 1, 2 } },
    } do
      local text = decode_error(fields { addresses = base.pack(address) })
      assert.matches("an address is not [kind, host, port]", text, 1, true)
    end
    assert.matches(
      "previous is not an index",
      decode_error((plain:gsub("previous%z", "previous\xC0"))),
      1,
      true
    )
  end)
end)

describe("building a configuration", function()
  it("sorts the servers by id", function()
    local made = formats.configuration_make {
      { id = "n3", incarnation = 3, address = "c.example:3" },
      { id = "n1", incarnation = 1, address = "127.0.0.1:1" },
      { id = "n2", incarnation = 2, address = "[fe80::1%eth0]:2", role = LEARNER },
    }
    local expected = {
      previous = 0,
      outgoing = {},
      servers = {
        server(
          "n1",
          VOTER,
          { addresses = { { kind = "node", host = "127.0.0.1", port = 1 } } }
        ),
        server("n2", LEARNER, {
          incarnation = 2,
          addresses = { { kind = "node", host = "fe80::1%eth0", port = 2 } },
        }),
        server(
          "n3",
          VOTER,
          { incarnation = 3, addresses = { { kind = "node", host = "c.example", port = 3 } } }
        ),
      },
    }
    assert.same(expected, made)
    assert.equal("127.0.0.1:1", formats.configuration_address(made, "n1", "node"))
    assert.equal("[fe80::1%eth0]:2", formats.configuration_address(made, "n2", "node"))
    assert.is_nil(formats.configuration_address(made, "n1", "http"))
    assert.is_nil(formats.configuration_address(made, "n4", "node"))
    assert.equal("n1.example.org:65535", formats.configuration_address(full, "n1", "http"))
  end)

  it("rejects a duplicate id, an invalid id and an invalid address, and quotes it", function()
    for _, row in ipairs {
      { { id = "n1", address = "h:1" }, "the id n1 is taken" },
      { { id = "a b", address = "h:1" }, '"a b" is not a valid id' },
      { { id = "", address = "h:1" }, '"" is not a valid id' },
      { { id = "n2", address = "h" }, '"h" is not an address' },
      { { id = "n2", address = "h:0" }, '"h:0" is not an address' },
    } do
      local text = expect.failure(
        "bad_request",
        formats.configuration_make { { id = "n1", address = "h:1" }, row[1] }
      )
      assert.matches(row[2], text, 1, true)
    end
  end)
end)

describe("an address", function()
  it("is split at its last colon, with brackets around an IPv6 host", function()
    local good = {
      ["127.0.0.1:5001"] = { "127.0.0.1", 5001 },
      ["n1.example.org:1"] = { "n1.example.org", 1 },
      ["h:65535"] = { "h", 65535 },
      ["h:0"] = { "h", 0 },
      ["[::1]:5001"] = { "::1", 5001 },
      ["[::]:80"] = { "::", 80 },
      ["[fe80::1%lo]:9"] = { "fe80::1%lo", 9 },
      ["localhost:00080"] = { "localhost", 80 },
    }
    for text, parts in pairs(good) do
      assert.same(parts, { formats.address_split(text) }, text)
    end
  end)

  it("is rejected if it is malformed", function()
    for _, text in ipairs {
      "",
      ":",
      ":80",
      "h",
      "h:",
      "h:x",
      "h:-1",
      "h:+1",
      "h: 1",
      "h:65536",
      "h:99999999999",
      "h:1 ",
      "a:b:1",
      "::1:80",
      "[::1]",
      "[::1]80",
      "[::1:80",
      "::1]:80",
      "[]:80",
      "[:80",
      "]:80",
      "h h:1",
      "h/x:1",
      "a,b:1",
      "u@h:1",
      "n1=h:1",
      "h\n:1",
      "é:1",
      ("h"):rep(270) .. ":1",
    } do
      assert.is_nil(formats.address_split(text), text)
    end
  end)

  it("may be exactly ADDRESS_MAX bytes long, but no longer", function()
    local host = ("h"):rep(ADDRESS_MAX - #":5001")
    assert.equal(host, (formats.address_split(host .. ":5001")))
    assert.is_nil((formats.address_split(host .. "h:5001")))
    local made = formats.configuration_make { { id = "n1", address = host .. ":5001" } }
    assert.equal(host .. ":5001", formats.configuration_address(made, "n1", "node"))
  end)

  it("must consist of printable ASCII, with only digits in the port", function()
    for _, byte in ipairs { "\0", "\x1f", " ", "\x7f", "\x80", "\xff" } do
      assert.is_nil(
        (formats.address_split("a" .. byte .. "b:5001")),
        ("%02x"):format(byte:byte())
      )
    end
    assert.truthy((formats.address_split "!~:5001"))
    for _, port in ipairs { "1/", "1:", "/1", ":1", "1 ", "\xFF" } do
      assert.is_nil((formats.address_split("h:" .. port)), port)
    end
  end)
end)

describe("the quorum functions", function()
  local function cluster(voters, outgoing, learners)
    local servers = {}
    for _, id in ipairs(voters) do
      table.insert(servers, server(id))
    end
    for _, id in ipairs(learners or {}) do
      table.insert(servers, server(id, LEARNER))
    end
    return { previous = 0, servers = servers, outgoing = outgoing or {} }
  end

  it("return the highest index that a majority has reached", function()
    local three = cluster { "a", "b", "c" }
    assert.equal(5, formats.quorum_index(three, { a = 9, b = 5, c = 1 }))
    assert.equal(1, formats.quorum_index(three, { a = 9, b = 1, c = 1 }))
    assert.equal(0, formats.quorum_index(three, { a = 9 }))
    assert.equal(9, formats.quorum_index(cluster { "a" }, { a = 9 }))
    assert.equal(1, formats.quorum_index(cluster { "a", "b" }, { a = 9, b = 1 }))
    assert.equal(
      4,
      formats.quorum_index(cluster { "a", "b", "c", "d" }, { a = 9, b = 8, c = 4, d = 1 })
    )
    assert.equal(0, formats.quorum_index(cluster {}, { a = 9 }))
    assert.equal(-1, formats.quorum_index(three, { a = -1, b = -1, c = 0 })) -- unsigned: 2^64 - 1
  end)

  it("do not count learners", function()
    assert.equal(
      1,
      formats.quorum_index(
        cluster({ "a", "b", "c" }, nil, { "d", "e" }),
        { a = 9, b = 1, c = 1, d = 9, e = 9 }
      )
    )
    assert.is_false(
      formats.quorum_has(
        cluster({ "a", "b", "c" }, nil, { "d", "e" }),
        { a = true, d = true, e = true }
      )
    )
    assert.is_false(formats.configuration_is_voter(cluster({ "a" }, nil, { "d" }), "d"))
  end)

  it("require both majorities in a joint configuration", function()
    local joint = cluster({ "a", "b", "c" }, { "c", "d", "e" })
    assert.equal(3, formats.quorum_index(joint, { a = 9, b = 9, c = 9, d = 3, e = 1 }))
    assert.equal(2, formats.quorum_index(joint, { a = 2, b = 1, c = 9, d = 9, e = 9 }))
    assert.is_false(formats.quorum_has(joint, { a = true, b = true, c = true }))
    assert.is_true(formats.quorum_has(joint, { a = true, c = true, d = true }))
    assert.is_true(formats.configuration_is_voter(joint, "e"))
    assert.is_true(formats.configuration_is_voter(joint, "a"))
    assert.is_false(formats.configuration_is_voter(joint, "f"))
    assert.is_false(formats.quorum_has(cluster({}, { "a" }), { a = true }))
  end)

  -- The definition, written out: the largest index that more than half of them have reached.
  local function by_definition(voters, reached)
    local best = 0
    for _, candidate in ipairs(voters) do
      local count = 0
      for _, id in ipairs(voters) do
        if reached[id] >= reached[candidate] then count = count + 1 end
      end
      if count > #voters // 2 and reached[candidate] > best then best = reached[candidate] end
    end
    return best
  end

  it("agree with their definition for 1 to 40 voters, joint or not", function()
    for size = 1, 40 do
      local random = base.random(size, size * 2, 10)
      local incoming, outgoing, reached, has = {}, {}, {}, {}
      for i = 1, size * 2 do
        local id = string.format("n%02d", i)
        reached[id], has[id] = random[i], random[i] > 4
        table.insert(i <= size and incoming or outgoing, id)
      end
      local function count(ids)
        local having = 0
        for _, id in ipairs(ids) do
          if has[id] then having = having + 1 end
        end
        return having
      end
      local one, other = by_definition(incoming, reached), by_definition(outgoing, reached)
      assert.equal(one, formats.quorum_index(cluster(incoming), reached))
      assert.equal(
        math.min(one, other),
        formats.quorum_index(cluster(incoming, outgoing), reached)
      )
      local first, second = count(incoming) * 2 > size, count(outgoing) * 2 > size
      assert.equal(first, formats.quorum_has(cluster(incoming), has))
      assert.equal(first and second, formats.quorum_has(cluster(incoming, outgoing), has))
    end
  end)

  it("ignore learners at any position in the list of servers", function()
    local mixed = of_servers(
      server("a", LEARNER),
      server "b",
      server("c", LEARNER),
      server "d",
      server "e",
      server("f", LEARNER)
    )
    local reached = { a = 9, b = 1, c = 9, d = 2, e = 3, f = 9 }
    assert.equal(2, formats.quorum_index(mixed, reached))
    assert.is_false(formats.quorum_has(mixed, { a = true, c = true, f = true, b = true }))
    assert.is_true(formats.quorum_has(mixed, { d = true, e = true }))
  end)
end)
