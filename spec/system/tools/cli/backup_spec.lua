-- `moonclave backup` and `restore`: the exact bytes of the file, the damage that is detected in it,
-- and both commands on clusters of real processes, while clients write and while nodes are killed.
local base = require "native.base"
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local fake_nodes = require "support.faults.fake_nodes"
local formats = require "native.formats"
local merged = require "support.merged"
local shim = require "support.faults.shim"
local uv = require "luv"
local wire = require "native.wire"
local moonclave = cluster.moonclave

local function base64(text)
  local letters, bits, count, out = {}, 0, 0, {}
  for c in ("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"):gmatch "." do
    letters[c], count = count, count + 1
  end
  count = 0
  for c in text:gmatch "[%w+/]" do
    bits, count = (bits << 6 | letters[c]) & 0xffffff, count + 6
    if count >= 8 then
      count = count - 8
      out[#out + 1] = string.char(bits >> count & 255)
    end
  end
  return table.concat(out)
end

-- Written at format version 1: a state of {a = 1, b = {true, "text"}}, a session, a key.
local GOLDEN = base64 [[
  bWNCMQEAAAAAAAEAvwAAAEqGg/e+G+3l8Ux6z6IBAABSSBiaSBkRgKrqhTUbuwWQAQAAAAAAAAAFAAAAAAAAAAEAAAAAAAAA
  XoqEmYlHG+wS9Ib/PMor7VJJNVS6PDMYLgMAAAAAAAAAAAAAAAAAAG8AAAAAAAAAAxlhOWToQgWEqG91dGdvaW5nkKhwcmV2
  aW91cwCnc2VydmVyc5GFqWFkZHJlc3Nlc5GTpG5vZGWpMTI3LjAuMC4xzTHPomlkom4xq2luY2FybmF0aW9uz0N2MuXQNaFZ
  pmxhYmVsc4Ckcm9sZQCndmVyc2lvbgHs6oGOGBfqSYqjYXBwhqZidW5kbGXEqoOlZmlsZXOBp2ZzbS5sdWHZgWxvY2FsIGZz
  bSA9IHsgdmVyc2lvbiA9IDcsIGNvbW1hbmRzID0ge30gfQpmdW5jdGlvbiBmc20uY29tbWFuZHMucHV0KHN0YXRlLCBjKSBz
  dGF0ZVtjLmtleV0gPSBjLnZhbHVlIHJldHVybiB0cnVlIGVuZApyZXR1cm4gZnNtCqRoYXNoz4ARGUiaGEhSp3ZlcnNpb24B
  pmNvbmZpZ8QBgKVlbnRyeYesZmVuY2Vfb2Zmc2V0AKVpbmRleAKkc2VlZNOTuKBrTyxA7KhzZXF1ZW5jZQCnc2Vzc2lvbgCk
  dGVybQGndGltZV9tc88AAAGiz3pMv6RoYXNo04ARGUiaGEhSpWluZGV4Aqd2ZXJzaW9uB6VjaGFpbtPkWLGYOLpXFqhjbG9j
  a19tc88AAAGiz3pM8aVlbnRyeYesZmVuY2Vfb2Zmc2V0AKVpbmRleAWkc2VlZM8Q0ZiD0YrqDahzZXF1ZW5jZQCnc2Vzc2lv
  bgCkdGVybQGndGltZV9tc88AAAGiz3pM8axmZW5jZV9vZmZzZXQApWxldmVsBatsZXZlbF9pbmRleACuc2Vzc2lvbl9vZmZz
  ZXTPAAJO4oGtPLGoc2Vzc2lvbnPPNvpwdq2n6Umoc2V0dGluZ3OCrnNlc3Npb25fd2luZG93QK9zdGF0ZV9ieXRlc19tYXjP
  AAAAAlAgAACFqGNsb2NrX21zzwAAAaLPekzxqGtleV9oZWFkxHgAAAAAAAAAAAAAAAAAAAAAIAAAAAAAAAABAAAAAAAAAE9J
  AAAAAAAA4JMEAAAAAADgkwQAAAAAAAAAAAAAAAAADODZC/llqFQN6orRg5jREAAAAAAAAAAAcaRy8Oa6YNUbOELz0QoZAk9J
  AAAAANFc4MWLrV6nAcOka2V5c4Ckb3BlboHPAAJO4oGtPLSFpmFjdGl2Zc8AAAGiz3pM56VmbG9vcgClb3duZXIApHJhbmsA
  p3JlcGxpZXOBAcQT3F2/e/i5qqwAAAAAAAAAAAAAw6d2ZXJzaW9uAYKhYQGhYpLDpHRleHRtY0JFAAAAAKzV7NUQfFj8
]]

-- The same data at level 1, which is older than release 1.0.0-rc1.
local OF_LEVEL_1 = base64 [[
  bWNCMQEAAAAAAAEAyQAAAE4gfvw2SnsnFt1kv6IBAAA3iXoli4Yg+aa6iJSJc/dvAQAAAAAAAAAFAAAAAAAAAAEAAAAAAAAA
  cODWtb8gqAaRaT8DGQHarFJJNVS6PDMY+wMAAAAAAAAAAAAAAAAAAHkAAAAAAAAACuCdTroQgG2EqG91dGdvaW5nkKhwcmV2
  aW91cwCnc2VydmVyc5GGqWFkZHJlc3Nlc5GTpG5vZGWpMTI3LjAuMC4xzWMSomlkom4xq2luY2FybmF0aW9uz+yZF8BOlscZ
  pmxhYmVsc4CocHJpb3JpdHkApHJvbGUAp3ZlcnNpb24BbR0JOpJ+NkWKo2FwcIWmYnVuZGxlxJ2DpWZpbGVzgadmc20ubHVh
  2XRsb2NhbCBmc20gPSB7IGNvbW1hbmRzID0ge30gfQpmdW5jdGlvbiBmc20uY29tbWFuZHMucHV0KHN0YXRlLCBjKSBzdGF0
  ZVtjLmtleV0gPSBjLnZhbHVlIHJldHVybiB0cnVlIGVuZApyZXR1cm4gZnNtCqRoYXNoz/kghosleok3p3ZlcnNpb24BpmNv
  bmZpZ8QBgKVlbnRyeYesZmVuY2Vfb2Zmc2V0AKVpbmRleAKkc2VlZNPwIuMooLhNHqhzZXF1ZW5jZQCnc2Vzc2lvbgCkdGVy
  bQGndGltZV9tc88AAAGiv2TbAKRoYXNo0/kghosleok3pWluZGV4AqVjaGFpbtO2KESpIFqQG6hjbG9ja19tc88AAAGiv2Td
  FqVlbnRyeYesZmVuY2Vfb2Zmc2V0AKVpbmRleAWkc2VlZNOWZ8JwxhlKZqhzZXF1ZW5jZQCnc2Vzc2lvbgCkdGVybQGndGlt
  ZV9tc88AAAGiv2TdFqxmZW5jZV9vZmZzZXQApWxldmVsAatsZXZlbF9pbmRleACuc2Vzc2lvbl9vZmZzZXTPAAPAi4yiguGo
  c2Vzc2lvbnPT516TP5fCMYeoc2V0dGluZ3ONsWNvbW1hbmRfc3RlcHNfbWF4zgCYloC1aWRlbXBvdGVuY3lfYnl0ZXNfbWF4
  zgoAAACyaWRlbXBvdGVuY3lfbWF4X21zzgUmXACyaWRlbXBvdGVuY3lfbWluX21zzgAEk+CxbWlncmF0ZV9zdGVwc19tYXjO
  C+vCALBxdWVyeV9tZW1vcnlfbWF4zhAAAACvcXVlcnlfc3RlcHNfbWF4zgvrwgCxc2Vzc2lvbl9ieXRlc19tYXjOEAAAALJz
  ZXNzaW9uX3RpbWVvdXRfbXPOADbugK5zZXNzaW9uX3dpbmRvd8yArHNlc3Npb25zX21heM0nEK9zdGF0ZV9ieXRlc19tYXjP
  AAAAAlAgAACvdmFsdWVfYnl0ZXNfbWF4zgEAAACFqGNsb2NrX21zzwAAAaK/ZN0WqGtleV9oZWFkxHgAAAAAAAAAAAAAAAAA
  AAAAIAAAAAAAAAABAAAAAAAAAMhJAAAAAAAA4JMEAAAAAADgkwQAAAAAAAAAAAAAAAAARW+ZpsQhlmFmShnGcMJnlgAAAAAA
  AAAAcaRy8Oa6YNUbOELz0QoZAshJAAAAANFc4MWLrV6nAcOka2V5c4Ckb3BlboHPAAPAi4yiguSFpmFjdGl2Zc8AAAGiv2Tc
  jKVmbG9vcgClb3duZXIApHJhbmsAp3JlcGxpZXOAp3ZlcnNpb24BgqFhAaFiksOkdGV4dG1jQkUAAAAAINc5W3BR4Ds=
]]

local function with_file(bytes, body)
  cluster.in_folder(function(folder)
    local path = folder .. "/kv.backup"
    if bytes then cluster.write_file(path, bytes) end
    body(path, folder)
  end)
end

local function verify(bytes, ...)
  local code, text
  local more = { ... }
  cluster.run(function()
    with_file(bytes, function(path)
      code, text = moonclave("restore", "--verify", path, table.unpack(more))
    end)
  end)
  return code, text
end

-- Splits a backup into its parts, using only the description in src/node/store/snapshot/backup.h.
local function by_the_page(file)
  local magic, version, block, meta_size, cluster_id, time_ms, app, checksum =
    string.unpack("<c4I1xxxI4I4i8i8i8i8", file)
  local meta = file:sub(49, 48 + meta_size)
  assert.equal("mcB1", magic)
  assert.equal(1, version)
  assert.equal(65536, block)
  assert.equal(base.hash(meta, base.hash(file:sub(1, 40))), checksum)
  local decoded = assert(formats.meta_decode(meta))
  local at, data, sum = 49 + meta_size, {}, checksum
  local offset = 0
  while offset < decoded.size do
    local size = math.min(block, decoded.size - offset)
    local told, bytes = string.unpack("<i8", file, at), file:sub(at + 8, at + 7 + size)
    assert.equal(base.hash(bytes, offset), told)
    data[#data + 1], sum = bytes, base.hash_pair(sum, told)
    at, offset = at + 8 + size, offset + size
  end
  local ends, zero, last = string.unpack("<c4I4i8", file, at)
  assert.same({ "mcBE", 0, sum, #file }, { ends, zero, last, at + 15 })
  return {
    meta = decoded,
    data = table.concat(data),
    time_ms = time_ms,
    app = app,
    cluster = cluster_id,
  }
end

-- Returns GOLDEN with valid checksums, after `change` has modified the meta in its head.
local function with_changed_meta(change)
  local size = string.unpack("<I4", GOLDEN, 13)
  local meta, rest = formats.meta_decode(GOLDEN:sub(49, 48 + size)), GOLDEN:sub(49 + size)
  change(meta)
  local bytes = formats.meta_encode(meta)
  local fixed = GOLDEN:sub(1, 12) .. string.pack("<I4", #bytes) .. GOLDEN:sub(17, 40)
  local checksum = base.hash(bytes, base.hash(fixed))
  local sum = base.hash_pair(checksum, string.unpack("<i8", rest))
  return fixed
    .. string.pack("<i8", checksum)
    .. bytes
    .. rest:sub(1, -9)
    .. string.pack("<i8", sum)
end

local function number(text, key) return tonumber(text:match('"' .. key .. '":(%d+)')) end

describe("a backup file", function()
  it("of format version 1 is read with exactly the expected contents", function()
    local found = by_the_page(GOLDEN)
    assert.equal(5, found.meta.index)
    assert.equal(1798777228529, found.time_ms)
    assert.equal("\x82\xa1a\x01\xa1b\x92\xc3\xa4text", found.data:sub(-13))
    local text = expect.exit(0, verify(GOLDEN, "--json"))
    for _, field in ipairs {
      '"app":"801119489a184852"',
      '"bytes":814',
      '"checksum":"9005bb1b3585eaaa"',
      '"cluster":"e5ed1bbef783864a"',
      '"index":5',
      '"items":3',
      '"keys":1',
      '"level":5',
      '"sessions":1',
      '"term":1',
      '"version":7',
      '"members":[{"address":"127.0.0.1:12751","id":"n1","role":"voter"}]',
      '"session_window":64',
      '"state_hash":"18333cba54354952"',
      '"time_ms":1798777228529',
    } do
      assert.matches(field, text, 1, true)
    end
    text = expect.exit(0, verify(GOLDEN))
    assert.matches("a complete backup, all checksums and hashes match", text)
    assert.matches("index     5, term 1, 2027-01-01 04:20:28 UTC", text, 1, true)
    assert.matches("sessions  1 open, 1 idempotency keys", text)
  end)

  cluster.it(
    "from before 1.0.0-rc1 is left as it is, with the advice to use that release",
    function()
      with_file(OF_LEVEL_1, function(path)
        for _, words in ipairs {
          { "restore", "--verify", path },
          { "restore", path, "--yes" },
          { "restore", path, "--app=examples/kv", "--output", path .. ".new" },
          { "export", "-", "--backup", path },
        } do
          local text = expect.exit(1, moonclave(table.unpack(words)))
          assert.matches("it has level 1, .* move it to release 1.0.0%-rc1", text)
        end
        assert.equal(OF_LEVEL_1, cluster.read_file(path))
      end)
    end
  )

  it("of another format version is rejected with a message that names both versions", function()
    for _, level in ipairs { 0, 2 } do
      local text =
        expect.exit(1, verify(GOLDEN:sub(1, 4) .. string.char(level) .. GOLDEN:sub(6)))
      assert.matches(
        "format version "
          .. level
          .. ", but this program %(moonclave %d%S+%) reads only version 1",
        text
      )
    end
  end)

  cluster.it("with a changed byte is reported as damaged, wherever the byte is", function()
    with_file(nil, function(path)
      for at = 1, #GOLDEN, depth.is_deep and 13 or 131 do
        if at ~= 5 then
          local byte = string.char(GOLDEN:byte(at) ~ 0x10)
          cluster.write_file(path, GOLDEN:sub(1, at - 1) .. byte .. GOLDEN:sub(at + 1))
          local code, text = moonclave("restore", "--verify", path)
          assert(code == 70, ("byte %d: code %d, %s"):format(at, code, text))
          assert.matches("damaged: at byte %d+: ", text)
        end
      end
    end)
  end)

  it("that is truncated or has trailing bytes is reported as damaged", function()
    for _, size in ipairs { 0, 1, 47, 48, 100, 300, #GOLDEN - 17, #GOLDEN - 1 } do
      local text = expect.exit(70, verify(GOLDEN:sub(1, size)))
      assert.matches(
        size == 0 and "damaged: it is empty"
          or "damaged: at byte " .. size .. ": it ends in the middle",
        text
      )
    end
    local text = expect.exit(70, verify(GOLDEN .. "\0"))
    assert.matches("there are bytes after its end", text)
  end)

  it("that is a file of another kind is not reported as damaged", function()
    for _, bytes in ipairs { "return {}\n", ("-- a Lua file, named by mistake\n"):rep(3) } do
      local text = expect.exit(70, verify(bytes))
      assert.matches("this is not a backup of Moonclave", text)
      assert.not_matches("damaged", text)
    end
  end)

  it("with valid checksums but other tree hashes is attributed to another release", function()
    for _, hash in ipairs { "state_hash", "system_hash" } do
      local code, text =
        verify(with_changed_meta(function(meta) meta[hash] = meta[hash] ~ 1 end))
      assert.equal(1, code)
      assert.matches("Another release of Moonclave probably wrote", text)
      assert.not_matches("damaged", text)
    end
  end)

  it("whose members have an unknown field is rejected, but not reported as damaged", function()
    local converted = with_changed_meta(function(meta)
      local members = base.unpack(meta.configuration)
      members.servers[1].priority = 0
      meta.configuration = base.pack(members)
    end)
    local text = expect.exit(1, verify(converted))
    assert.matches('key "priority" is not known', text, 1, true)
    assert.not_matches("damaged", text)
  end)

  it("whose head names a size of 2^63 bytes or more is reported as damaged", function()
    local meta = formats.meta_decode(GOLDEN:sub(49, 48 + string.unpack("<I4", GOLDEN, 13)))
    for _, size in ipairs { -1, math.mininteger } do -- Lua's integers are signed
      meta.size = size
      local fixed, bytes = GOLDEN:sub(1, 40), formats.meta_encode(meta)
      local checksum = base.hash(bytes, base.hash(fixed))
      local trailer = string.pack("<c4I4i8", "mcBE", 0, checksum)
      local code, text = verify(fixed .. string.pack("<i8", checksum) .. bytes .. trailer)
      assert.equal(70, code)
      assert.matches("at byte 0: its head is damaged: the size is impossible", text)
    end
  end)
end)

local FAST = { "--election-timeout-ms=400", "--heartbeat-ms=60", "--log-level=info" }

local function flags(...)
  local list = { table.unpack(FAST) }
  for _, flag in ipairs { ... } do
    list[#list + 1] = flag
  end
  return list
end

local function put(c, name, key, value)
  local answer = c:http(name, "PUT", "/kv/" .. key, value)
  return answer and answer.status == 200
end

local function get(c, name, key)
  local answer = c:http(name, "GET", "/kv/" .. key)
  return answer and answer.status == 200 and answer.body or nil
end

local function field(c, name, key)
  local status = c:status(name)
  return status and status:match('"' .. key .. '":"?([%w]+)')
end

local function follower_of(c, leader)
  for _, name in ipairs(c.names) do
    if name ~= leader then return name end
  end
end

local function one_state(c)
  cluster.eventually("one state", function()
    local seen = {}
    for _, name in ipairs(c.names) do
      local hash, chain = field(c, name, "state_hash"), field(c, name, "chain")
      if not hash then return false end
      seen[hash .. chain] = true
    end
    return next(seen) and not next(seen, next(seen))
  end)
end

describe("backup and restore", function()
  cluster.it(
    "preserve every acknowledged write in a backup from a follower under load",
    function()
      local c <close> = cluster.started { flags = flags() }
      local leader = c:leader()
      local follower = follower_of(c, leader)
      local stop, done, begun, acknowledged = false, 0, 0, {}
      for i = 1, 2 do
        cluster.spawn(function()
          while not stop do
            begun = begun + 1
            local key = "w" .. begun
            if put(c, c.names[i], key, "1") then acknowledged[#acknowledged + 1] = key end
          end
          done = done + 1
        end)
      end
      cluster.eventually("some writes", function() return #acknowledged >= 20 end)
      local path = c.folder .. "/kv.backup"
      local floor = #acknowledged
      local code, text = moonclave("backup", path, "--addr", c:address(follower))
      assert(code == 0, text)
      assert.is_nil(uv.fs_stat(path .. ".partial"))
      local before = #acknowledged
      cluster.eventually("writes go on", function() return #acknowledged > before + 5 end)
      stop = true
      cluster.eventually("the writers end", function() return done == 2 end)
      by_the_page(cluster.read_file(path))

      -- HTTP gives the same file. At one index, every node gives the same bytes.
      local answer, other
      cluster.eventually("two backups at one index", function()
        answer = c:http(follower, "GET", "/v1/backup")
        assert.equal(200, answer.status)
        other = c:http(leader, "GET", "/v1/backup?consistency=stale")
        return answer.headers["moonclave-index"] == other.headers["moonclave-index"]
      end)
      local parts = by_the_page(answer.body)
      assert.equal(tostring(parts.meta.index), answer.headers["moonclave-index"])
      assert.matches("^%x+$", answer.headers["moonclave-checksum"])
      assert.equal(answer.body, other.body)
      assert.equal(400, c:http(leader, "GET", "/v1/backup?consistency=any").status)

      local d <close> = cluster.started { nodes = 1, flags = flags() }
      put(d, "n1", "own", "1")
      code, text = moonclave("restore", path, "--addr", d:address "n1")
      assert.equal(2, code)
      assert.matches("replaces: cluster %x+ at index %d+", text)
      assert.matches("not done", text)
      assert.equal("1", get(d, "n1", "own"))
      code, text = moonclave("restore", path, "--addr", d:address "n1", "--yes")
      assert(code == 0, text)
      assert.matches("restored at index %d+: %d+ items", text)
      assert.is_nil(get(d, "n1", "own"))
      for i = 1, floor do
        assert(get(d, "n1", acknowledged[i]), acknowledged[i] .. " was acknowledged before")
      end
    end
  )

  cluster.it(
    "work on a running cluster: sessions end, and a damaged file changes nothing",
    function()
      local c <close> = cluster.started { flags = flags() }
      put(c, "n1", "a", "1")
      local path = c.folder .. "/kv.backup"
      assert.equal(0, (moonclave("backup", path, "--addr", c:address "n2")))
      put(c, "n1", "a", "2")
      put(c, "n1", "b", "3")
      local session = c:http("n1", "POST", "/v1/sessions").body:match '"session":(%d+)'

      local sound = cluster.read_file(path)
      local damaged = path .. ".damaged"
      cluster.write_file(
        damaged,
        sound:sub(1, 600) .. string.char(sound:byte(601) ~ 1) .. sound:sub(602)
      )
      local index = field(c, "n1", "last_index")
      local code, text = moonclave("restore", damaged, "--addr", c:address "n1", "--yes")
      assert.equal(70, code)
      assert.matches("damaged: at byte %d+: a block of its data is damaged", text)
      assert.equal(index, field(c, "n1", "last_index"))
      assert.equal("2", get(c, "n1", "a"))

      code, text = moonclave("restore", path, "--addr", c:address "n3", "--yes", "--json")
      assert(code == 0, text)
      local at = number(text, "index")
      assert.is_true(at > tonumber(index))
      assert.equal("1", get(c, "n1", "a"))
      assert.is_nil(get(c, "n2", "b"))
      local answer = c:http(
        "n1",
        "POST",
        "/v1/command/put",
        '{"key":"c","value":1}',
        { headers = { ["moonclave-session"] = session, ["moonclave-sequence"] = "1" } }
      )
      assert.equal(409, answer.status)
      assert.matches("session_expired", answer.body)
      assert.is_true(put(c, "n2", "b", "4"))
      one_state(c)
      c:kill("n1", "n2", "n3")
      c:start()
      assert.equal("1", get(c, "n1", "a"))
      assert.equal("4", get(c, "n3", "b"))
      one_state(c)
    end
  )

  cluster.it(
    "stay atomic when the client or the leader is killed during a restore #extra",
    function()
      local c <close> = cluster.started {
        flags = flags("--entry-bytes-max=2048", "--snapshot-log-bytes=300000"),
      }
      for i = 1, 200 do
        put(c, "n1", "k" .. i, ("x"):rep(1800))
      end
      local path = c.folder .. "/kv.backup"
      assert.equal(0, (moonclave("backup", path, "--addr", c:address "n2")))
      put(c, "n1", "late", "1")
      local function begun()
        return cluster.eventually("a part of it is there", function()
          local staged = tonumber(field(c, follower_of(c, c:leader()), "staged"))
          return staged and staged > 20000
        end)
      end

      -- The client of the restore dies. Nothing has changed, and snapshots and other restores are
      -- rejected until this one is cancelled.
      local process =
        cluster.process(cluster.program, { "restore", path, "--addr", c:address "n2", "--yes" })
      begun()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
      os.remove(process.log)
      assert.equal("1", get(c, "n1", "late"))
      local text = expect.exit(1, moonclave("restore", path, "--addr", c:address "n1", "--yes"))
      assert.matches("another restore is under way", text)
      text = expect.exit(1, moonclave("backup", c.folder .. "/other", "--addr", c:address "n1"))
      assert.matches("a backup is being restored.*`moonclave restore %-%-abort`", text)
      assert.is_nil(uv.fs_stat(c.folder .. "/other.partial"))
      text = expect.exit(1, moonclave("snapshot", "--addr", c:address "n1"))
      assert.matches("a backup is being restored.*`moonclave restore %-%-abort`", text)
      text = expect.exit(0, moonclave("restore", "--abort", "--addr", c:address "n1"))
      assert.matches("is cancelled: nothing has changed", text)
      assert.equal(1, (moonclave("restore", "--abort", "--addr", c:address "n1")))

      -- The leader dies, and the client does not even notice.
      local follower = follower_of(c, c:leader())
      process = cluster.process(
        cluster.program,
        { "restore", path, "--addr", c:address(follower), "--yes" }
      )
      begun()
      local leader = c:leader()
      c:kill(leader)
      assert.equal(0, (cluster.wait(process)), cluster.read_file(process.log))
      os.remove(process.log)
      local rest = follower_of(c, leader)
      assert.is_nil(get(c, rest, "late"))
      assert.equal(("x"):rep(1800), get(c, rest, "k200"))
      c:start(leader)
      one_state(c)
      cluster.eventually(
        "a snapshot",
        function() return tonumber(field(c, leader, "taken") or "0") end
      )
      assert.equal(("x"):rep(1800), get(c, leader, "k1"))
    end
  )

  cluster.it(
    "keep a snapshot while a client reads it, even after newer ones are taken #extra",
    function()
      local c <close> = cluster.started {
        nodes = 1,
        flags = flags("--snapshot-log-bytes=1000", "--trailing-entries=0"),
      }
      for i = 1, 14 do
        assert.is_true(put(c, "n1", "big" .. i, '"' .. ("y"):rep(900000) .. '"'))
      end
      local function slow_reader()
        local made = uv.new_tcp "inet"
        uv.recv_buffer_size(made, 65536) -- so that the kernel cannot buffer the whole backup
        cluster.await(
          function(resume) made:connect("127.0.0.1", c.nodes.n1.http_port, resume) end
        )
        made:write "GET /v1/backup HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n"
        local _, first = cluster.await(function(resume) made:read_start(resume) end)
        made:read_stop()
        return made, first
      end
      local socket, first = slow_reader()
      local chunks, ended = { first }, false
      local function read()
        socket:read_start(function(_, bytes)
          chunks[#chunks + 1], ended = bytes, not bytes
        end)
      end
      for i = 1, 3 do -- each snapshot deletes those that nobody needs
        assert.is_true(put(c, "n1", "small", tostring(i)))
        assert.equal(200, c:http("n1", "POST", "/v1/admin/snapshot").status)
      end

      -- A node makes at most two backups at once, so the rejection of a third also shows that the
      -- first is still being read. When a client leaves, another backup can begin.
      local other, code, text = slow_reader(), nil, nil
      cluster.eventually("a third is rejected", function()
        code, text = moonclave("backup", c.folder .. "/third", "--addr", c:address "n1")
        return code == 1 and text:find "two backups of this node are being made already"
      end)
      other:close()
      cluster.eventually(
        "another backup can begin",
        function()
          return moonclave("backup", c.folder .. "/third", "--addr", c:address "n1") == 0
        end
      )
      read()
      cluster.eventually("all of it", function() return ended end)
      socket:close()
      assert.equal(
        14,
        select(
          2,
          by_the_page(table.concat(chunks):match "\r\n\r\n(.*)$").data:gsub("big%d+", "")
        )
      )

      -- Pieces are freed after they are read: five backups of thirteen megabytes do not stay in
      -- memory.
      local function resident() -- in kB
        return tonumber(
          cluster
            .read_file("/proc/" .. c.nodes.n1.process.pid .. "/status")
            :match "VmRSS:%s+(%d+)"
        )
      end
      chunks = nil
      local held = resident()
      for _ = 1, 5 do
        assert.equal(0, (cluster.execute("/bin/sh", {
          "-c",
          '"$0" "$@" >/dev/null',
          cluster.program,
          "backup",
          "-",
          "--addr",
          c:address "n1",
        })))
      end
      assert.is_true(resident() < held + 40000, resident() - held)
    end
  )

  cluster.it(
    "fail on a node that restarted with a full disk, instead of omitting its log #extra",
    function()
      if not shim.library() then
        return pending "no C compiler to make the preloaded library with"
      end
      local c <close> = cluster.started { nodes = 1, flags = flags(), wrap = shim.wrap }
      local saved = assert(number(c:http("n1", "POST", "/v1/admin/snapshot").body, "index"))
      for i = 1, 20 do
        assert.is_true(put(c, "n1", "k" .. i, "v"))
      end
      local last = tonumber(field(c, "n1", "commit_index"))
      c:kill "n1"
      shim.set(c, "n1", { full = true })
      c:launch "n1"
      cluster.eventually("it answers", function() return c:status "n1" end)
      local path = c.folder .. "/kv.backup"
      local text = expect.exit(
        1,
        moonclave("backup", path, "--consistency=stale", "--addr", c:address "n1")
      )
      local from, to = text:match(
        "would lack entries (%d+) to (%d+) of its log, which it cannot apply while its disk is full"
      )
      assert.equal(saved + 1, tonumber(from), text)
      assert.is_true(tonumber(to) >= last, text)
      assert.is_nil(uv.fs_stat(path))
      shim.set(c, "n1", {})
      cluster.eventually("it is ready", function() return c:ready "n1" end)
      text = expect.exit(
        0,
        moonclave("backup", path, "--consistency=stale", "--json", "--addr", c:address "n1")
      )
      assert.is_true(number(text, "index") >= last)
    end
  )

  cluster.it(
    "reject a folder as the file, and an unknown consistency, before connecting",
    function()
      local folder = cluster.folder()
      local code, text = moonclave("backup", folder, "--addr", "127.0.0.1:1")
      local expected = string.format(
        "moonclave: backup: %s is a folder: name a file, as in %s/kv.backup\n",
        folder,
        folder
      )
      assert.same({ 2, expected }, { code, text })
      code, text =
        moonclave("backup", folder .. "/kv", "--consistency", "foo", "--addr", "127.0.0.1:1")
      assert.same(
        { 2, "moonclave: backup: --consistency foo: must be linearizable or stale\n" },
        { code, text }
      )
      assert.is_nil(uv.fs_scandir_next(uv.fs_scandir(folder)))
      cluster.remove(folder)
    end
  )

  cluster.it("try the next address if a node cannot supply the backup", function()
    if not shim.library() then
      return pending "no C compiler to make the preloaded library with"
    end
    local c <close> = cluster.started { flags = flags(), wrap = shim.wrap }
    local path, both = c.folder .. "/kv.backup", c:address "n1" .. "," .. c:address "n2"
    shim.set(c, "n1", { full = true }) -- n1 cannot write the snapshot.
    local text = expect.exit(0, moonclave("backup", path, "--addr", both, "--timeout=10"))
    assert.matches("warning: " .. c:address "n1" .. " gave no backup", text, 1, true)
    expect.exit(0, moonclave("restore", "--verify", path))
    text = expect.exit(74, moonclave("backup", c.folder .. "/none/kv.backup", "--addr", both))
    assert.not_matches("trying", text)
  end)

  cluster.it("leave no partial file when the output cannot be written", function()
    local c <close> = cluster.started { nodes = 1, flags = flags() }
    for i = 1, 8 do
      put(c, "n1", "k" .. i, ("z"):rep(60000))
    end
    local path = c.folder .. "/kv.backup"
    cluster.write_file(path, GOLDEN)
    local code, text = cluster.execute("/bin/sh", {
      "-c",
      'ulimit -f 100; exec "$0" "$@"',
      cluster.program,
      "backup",
      path,
      "--addr",
      c:address "n1",
    })
    assert.equal(1, code)
    assert.matches("kv.backup.partial cannot be written: .*: the partial file is removed", text)
    assert.is_nil(uv.fs_stat(path .. ".partial"))
    assert.equal(GOLDEN, cluster.read_file(path))
    code, text = cluster.execute("/bin/sh", {
      "-c",
      '"$0" "$@" > /dev/full',
      cluster.program,
      "backup",
      "-",
      "--addr",
      c:address "n1",
    })
    assert.equal(1, code)
    assert.matches("stdout cannot be written: No space left on device\n", text)
    text = expect.exit(
      74,
      moonclave("backup", c.folder .. "/no/such/folder", "--addr", c:address "n1")
    )
    assert.matches("No such file or directory", text)
    assert.equal(0, (cluster.execute("/bin/sh", {
      "-c",
      '"$0" "$@" > ' .. path,
      cluster.program,
      "backup",
      "-",
      "--addr",
      c:address "n1",
    })))
    assert.equal(0, (moonclave("restore", "--verify", path)))
  end)
end)

describe("Ctrl-C", function()
  local CHECKS = "members live/$failures status config members members status admin/deploy "
    .. "members policy/view "

  -- Runs the command against a node that answers by `answers[method or step]`. The answer "silence"
  -- interrupts the command there, and any other answer to `at` comes after that. Returns the exit
  -- code and the output.
  local function interrupted(at, answers, ...)
    local words, code, text, asked = { ... }, nil, nil, {}
    cluster.run(function()
      local nodes <close> = fake_nodes.nodes(1)
      local process
      nodes[1].fault = function(request)
        local params = base.unpack(request.params)
        local name = request.method == "admin/restore" and params[1][1] or request.method
        asked[#asked + 1] = name
        if name == at then
          cluster.signal(process, "sigint")
          cluster.sleep(100)
        end
        local answer = answers[name]
        if answer == nil then return nil end
        return answer == "silence" and { lose = true }
          or { bytes = wire.rpc_result(request.id, base.pack(answer)) }
      end
      words[#words + 1] = "--addr=" .. nodes[1].address
      process = cluster.process(cluster.program, words)
      code = cluster.wait(process)
      text = cluster.read_file(process.log)
      os.remove(process.log)
    end)
    return code, text, table.concat(asked, " ")
  end

  local function restore(at, changes)
    local answers = merged({
      ["live/$failures"] = {},
      ["policy/view"] = { default = "" },
      status = { level = 5, time_ms = 0, wall_ms = 0 },
      config = { settings = {} },
      begin = { id = 7 },
      chunk = { bytes = 1 },
      commit = { index = 9 },
      abort = { id = 7 },
    }, changes)
    local code, text, asked
    with_file(GOLDEN, function(path)
      code, text, asked = interrupted(at, answers, "restore", path, "--yes")
    end)
    return code, text, asked
  end

  it("before the commit of a restore aborts it, and nothing has changed", function()
    local code, text, asked = restore "chunk"
    assert.equal(1, code)
    assert.matches("interrupted: the cluster is as it was", text)
    assert.equal(CHECKS .. "begin chunk abort", asked)
    code, text, asked = restore "begin" -- a restore that has begun is aborted too
    assert.equal(1, code)
    assert.matches("interrupted: the cluster is as it was", text)
    assert.equal(CHECKS .. "begin abort", asked)
  end)

  it("during the commit of a restore does not abort it, and success is reported", function()
    local text, asked = expect.exit(0, restore "commit")
    assert.matches("restored at index 9", text)
    assert.equal(CHECKS .. "begin chunk commit", asked)
  end)

  it("is not needed to end a restore into a cluster that is still forming", function()
    for _, role in ipairs { "uninitialized", "follower" } do
      local status = { id = "n1", role = role, level = 0, time_ms = 0, wall_ms = 0 }
      local answers = { status = status, config = { settings = {} }, begin = "silence" }
      with_file(GOLDEN, function(path)
        local code, text, asked =
          interrupted("nothing", answers, "restore", path, "--yes", "--force", "--timeout=1")
        assert.equal(1, code)
        assert.matches("^moonclave: restore: nothing was sent: n1 has no data", text)
        assert.not_matches("admin/deploy", asked)
      end)
    end
  end)

  it("is not needed to end a restore whose --timeout is shorter than one attempt", function()
    with_file(GOLDEN, function(path)
      local began = uv.hrtime()
      local status = { level = 5, role = "leader", time_ms = 0, wall_ms = 0 }
      local answers = { status = status, config = { settings = {} }, begin = "silence" }
      local code, _, asked =
        interrupted("nothing", answers, "restore", path, "--yes", "--timeout=1")
      assert.equal(1, code)
      assert.matches("begin", asked)
      assert.is_true(uv.hrtime() - began < 9e9) -- an attempt may take ten seconds
    end)
  end)

  it("during a backup leaves no partial file", function()
    with_file(nil, function(path)
      local answers =
        { status = {}, ["backup/open"] = { bytes = 100000 }, ["backup/read"] = "silence" }
      local code = interrupted("backup/read", answers, "backup", path)
      assert.equal(130, code)
      assert.is_nil(uv.fs_stat(path .. ".partial"))
      assert.is_nil(uv.fs_stat(path))
    end)
  end)
end)
