-- From level 6, a function that reads a part of a string is charged for that part.
local fsm = require "native.machine"
local support = require "support.units.fsm"

local function machine_at(level, body, settings)
  local machine = fsm.new(settings, level)
  assert.equal("ok", machine:load(fsm.bundle { ["fsm.lua"] = support.app(body) }))
  machine:steps()
  return machine
end

local function run(machine, arguments)
  local code, reply = machine:apply({ index = 2 }, "run", arguments)
  return code == "ok" and reply or reply.message, machine:steps()
end

describe("a loop over 100 kB fits the default step limit only from level 6:", function()
  local text = ("ä line of text\0\n"):rep(6000)
  for title, row in pairs {
    ["a checksum by byte"] = "for i = 1, #s do n = (n * 31 + s:byte(i)) % 65521 end",
    ["splitting by a plain find"] = [[
      while at <= #s do at, n = s:find("\n", at, true) + 1, n + 1 end]],
    ["splitting by a find without special characters"] = [[
      while at <= #s do at, n = s:find("\n", at) + 1, n + 1 end]],
    ["unpacking with z"] = "while at < #s do at, n = select(2, ('z'):unpack(s, at)), n + 1 end",
    ["utf8.codepoint"] = "for i in utf8.codes(s) do n = n + utf8.codepoint(s, i) end",
    ["utf8.offset"] = "while at <= #s do at, n = utf8.offset(s, 2, at), n + 1 end",
    ["utf8.len"] = "for i = 1, #s, 17 do n = n + utf8.len(s, i, i + 16) end",
  } do
    it(title, function()
      local body = "local s, at, n = command.s, 1, 0 " .. row .. " return n"
      local expected = load("local command = ... " .. body) { s = text }
      assert.equal(expected, (run(machine_at(6, body), { s = text })))
      assert.matches("command_steps_max", (run(machine_at(5, body), { s = text })))
    end)
  end
end)

describe("a function that reads a part of a string", function()
  it("is charged for a long read, also if it fails or finds nothing", function()
    for _, call in ipairs {
      "string.find, s, 'b', 1, true",
      "string.find, s, 'c', 1, true",
      "string.unpack, 'z', s",
      "string.unpack, 'i2z', zeros",
      "utf8.codepoint, s, 1, -1",
      "utf8.len, s",
      "utf8.offset, s, 79999",
      "utf8.offset, s, 99999",
      "utf8.offset, s, -79999",
      "utf8.offset, s, -99999",
      "utf8.offset, tail, 0, -1",
    } do
      local machine = machine_at(
        6,
        ([[
        local s, zeros, tail = command.s .. "b\255", "\0\0" .. command.s, ("\128"):rep(80000)
        for _ = 1, 100 do pcall(%s) end return true]]):format(call)
      )
      local _, steps = run(machine, { s = ("a"):rep(80000) })
      assert.is_true(steps > 1000000, call)
    end
  end)

  it("finds a text with the last steps, and fails if they do not reach it", function()
    local body = "return (command.s:find('b', 1, true))"
    local function find(position)
      local subject = ("a"):rep(position - 1) .. "b" .. ("a"):rep(400000 - position)
      local _, steps = run(machine_at(6, "return 1"), { s = subject })
      return (run(machine_at(6, body, { command_steps_max = steps + 5000 }), { s = subject }))
    end
    assert.equal(39000, find(39000))
    assert.matches("command_steps_max", find(41000))
  end)

  it("has the same outcome at both levels, and is never dearer at level 6", function()
    local body = [[local f = utf8[command.name] or string[command.name]
      local results = table.pack(pcall(f, command[1], command[2], command[3], command[4]))
      for i = 1, results.n do results[i] = tostring(results[i]) end
      return table.concat(results, " ")]]
    local old, new = machine_at(5, body), machine_at(6, body)
    local function pick(list) return list[math.random(#list)] end
    local function position()
      local odd = { math.mininteger, math.maxinteger, 0, 1, -1, 1.5, "2", "x" }
      if math.random(4) > 1 then return math.random(-120, 120) end
      return odd[math.random(#odd + 4)]
    end

    math.randomseed(1)
    for _ = 1, 5000 do
      local s = pick({ "a", "ä", "€", "ab\0", "\128", "" }):rep(math.random(0, 40))
      s = math.random(20) == 1 and math.mininteger or s .. pick { "", "b", "\0", "\255" }
      local call = pick {
        { name = "byte", s, position(), position() },
        { name = "codepoint", s, position(), position() },
        { name = "len", s, position(), position() },
        { name = "offset", s, position(), position() },
        { name = "offset", s, position() },
        { name = "find", s, pick { "", "b", "ab", ("a"):rep(20) }, position(), true },
        { name = "unpack", pick { "z", "zz", "i2z", "c20z" }, s, position() },
      }
      local expected, steps_5 = run(old, call)
      local result, steps_6 = run(new, call)
      assert.same({ expected, true }, { result, steps_6 <= steps_5 }, call.name)
    end
  end)
end)
