-- The writes of `moonclave import`, compared with a command that stores the same values.
local channel = require "moonclave.channel"
local support = require "support.units.fsm"

local pack = channel.pack
local APP = support.app "state.key = command[1]"

-- Applies writes, each of which is a table or its msgpack.
local function import(machine, writes)
  local parts = { string.pack(">BI4", 0xdd, #writes) }
  for i, write in ipairs(writes) do
    parts[i + 1] = type(write) == "string" and write or pack(write)
  end
  return machine:apply_bytes({ time = 1000 }, pack { ["$import"] = table.concat(parts) })
end

local function records(count)
  local writes = {}
  for i = 1, count do
    writes[i] = { path = { "k" .. i }, value = { n = i } }
  end
  return writes
end

describe("an import", function()
  for title, bytes in pairs {
    ["a record"] = pack { a = -1, b = "\255", c = 0.5, d = false, e = channel.null },
    ["a list"] = pack { 1, channel.null, "a" },
    ["an empty object"] = "\x80",
    ["an empty array"] = "\x90",
    ["null"] = "\xc0",
    ["integer keys"] = "\x81\1\2",
    ["nested tables"] = pack { a = { b = { 1 } } },
    ["a string that is too long for a record"] = pack { a = ("x"):rep(960) },
    ["unsorted keys"] = "\x82\xa1b\1\xa1a\2",
    ["a repeated key"] = "\x82\xa1a\1\xa1a\2",
    ["encodings that are not canonical"] = "\x93\xcd\0\1\xc4\1a\xca\xff\xc0\0\1",
    ["an integer above 2^63"] = "\x91\xcf" .. ("\xff"):rep(8),
  } do
    it("gives the same hash and size as a command for " .. title, function()
      local imported, stored = support.machine(APP), support.machine(APP)
      local write = "\x82" .. pack "path" .. pack { "key" } .. pack "value" .. bytes
      assert.equal("ok", (import(imported, { write })))
      assert.equal(
        "ok",
        (stored:apply({ time = 1000 }, "run", channel.unpack("\x91" .. bytes)[1]))
      )
      assert.same({ stored:hash(), stored:bytes() }, { imported:hash(), imported:bytes() })
    end)
  end

  it("changes records that it has just written, in one command as in many", function()
    local writes = records(300)
    for i = 1, 300 do
      local key = "k" .. i
      table.insert(writes, { path = { key, "n" }, value = 0, expires = i % 2 * 5000 })
      table.insert(writes, { path = { key, "list" } })
      table.insert(writes, { path = { key, "list", 1 }, value = { i } })
      table.insert(writes, { path = { "k" .. i // 2 }, value = { n = -i } })
      table.insert(writes, { path = { "k" .. i // 2, "a" }, value = { 1 } })
      table.insert(writes, { path = { "k" .. i // 2, "b" }, value = { 2 } })
    end
    local at_once, singly = support.machine(APP), support.machine(APP)
    at_once:set_run_limits(2500)
    assert.equal("ok", (import(at_once, writes)))
    assert.is_true(at_once:set_run_limits(2500) > 0, "it was not repeated in the background")
    for _, write in ipairs(writes) do
      assert.equal("ok", (import(singly, { write })))
    end
    assert.same({ singly:hash(), singly:bytes() }, { at_once:hash(), at_once:bytes() })
  end)

  it("changes nothing if a record breaks a rule of the state or a limit", function()
    local deep, path = {}, {}
    for i = 1, 128 do
      path[i] = "a"
      deep[i] = pack { path = path, value = { n = i } }
    end
    for why, writes in pairs {
      ["too deep"] = deep,
      ["as an integer and as a string"] = {
        { path = { 1 }, value = { 1 } },
        { path = { "1" }, value = { 1 } },
      },
      ["steps"] = records(10000),
      ["malformed"] = { records(1)[1], pack(records(1)[1]):sub(1, -2) },
    } do
      local machine = support.machine(APP, { settings = { command_steps_max = 100000 } })
      local hash = machine:hash()
      local code, reply = import(machine, writes)
      assert.equal("command_failed", code, why)
      assert.matches(why, type(reply) == "table" and reply.message or reply)
      assert.equal(hash, machine:hash())
    end
  end)
end)
