-- JSON, base64, SHA-256 and dates: the same in fsm.lua and in api.lua, and charged in fsm.lua.
local api_node = require "support.units.api"
local fsm = require "support.units.fsm"

local MODULES = 'local json, base64, sha256 = require "moonclave.json", '
  .. 'require "moonclave.base64", '
  .. 'require "moonclave.sha256"'

local function in_fsm(body, arguments)
  local settings = { command_steps_max = 200000000 }
  return fsm.value(body, { before = MODULES, arguments = arguments, settings = settings })
end

local function in_api(body)
  local source =
    '%s return { routes = { ["GET /"] = function() return 200, { (function() %s end)() } end } }'
  return api_node.new(source:format(MODULES, body)):answer "GET /".value[1]
end

for file, value in pairs { ["fsm.lua"] = in_fsm, ["api.lua"] = in_api } do
  local function problem(code)
    return value(("return select(2, pcall(function() %s end))"):format(code))
  end

  describe("in " .. file, function()
    it("plain JSON has no tags", function()
      assert.same({ ["$float"] = "nan" }, value [[return json.decode_plain '{"$float":"nan"}']])
      assert.equal('{"a":[1]}', value "return json.encode_plain { a = { 1 } }")
      assert.matches("plain JSON cannot hold", problem "json.encode_plain { 0 / 0 }")
    end)

    it("JSON keeps integers, floats, null and empty containers", function()
      local text = '{"a":[9223372036854775807,-9007199254740993,1.0,0.1,null],'
        .. '"b":{},"c":[],"d":null,"é":"\\"\\n"}'
      assert.equal(text, value(("return json.encode(json.decode(%q))"):format(text)))
      assert.same(
        { true, false, "\255" },
        value [[
        return { json.decode "null" == null, json.decode "false", json.decode(json.encode "\255") }]]
      )
      assert.equal('{"a":2,"n":3}', value "return json.encode { n = 3, a = 2 }")
    end)

    it("JSON rejects invalid text, and values that it cannot encode", function()
      for _, text in ipairs { "", "{", "[1] 2", '{"a":1,"a":2}', "\255", ("["):rep(100000) } do
        local why =
          value(("local v, why = json.decode(%q) return v == nil and why"):format(text))
        assert.matches(
          file == "fsm.lua" and "^the text is not JSON$" or "^the text is not JSON: line 1 col",
          why
        )
      end
      assert.matches(
        ".a[1]: a function is not plain data",
        problem "json.encode { a = { type } }",
        1,
        true
      )
      assert.matches("within itself", problem "local t = {} t[1] = t json.encode(t)")
      assert.matches("string expected, got nil", problem "json.decode(nil)")
    end)

    it("base64 supports the standard and the URL alphabet, and rejects invalid text", function()
      assert.same(
        { "", "Zg==", "Zm8=", "Zm9v", "+/8=", "-_8", "Zg", "" },
        value [[
        local e, url = base64.encode, base64.encode_url
        return { e "", e "f", e "fo", e "foo", e "\251\255", url "\251\255", url "f", url "" }]]
      )
      assert.same(
        { "\251\255", "\251\255", "\251\255", "f", "" },
        value [[
        local url = base64.decode_url
        return { base64.decode "+/8=", url "-_8", url "-_8=", url "Zg", url "" }]]
      )
      for _, call in ipairs {
        'decode "-_8="',
        'decode "Zg"',
        'decode "Zh=="',
        'decode "Zg==\\n"',
        'decode_url "+/8"',
        'decode_url "Z"',
        'decode_url "Zh"',
        'decode_url "Zg="',
      } do
        assert.matches(
          "^the text is not base64",
          value("return select(2, base64." .. call .. ")")
        )
      end
    end)

    it(
      "SHA-256 gives the digests of FIPS 180",
      function()
        assert.same({
          "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
          "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=",
        }, value 'return { sha256.hex "abc", base64.encode(sha256.digest "") }')
      end
    )

    it("dates are in UTC, and fields may be out of their range", function()
      assert.same(
        {
          "2000-02-29T23:59:59Z",
          "23 UTC +0000",
          951868799,
          951825600,
          29,
          3,
          "Thu Jan  1 00:00:00 1970",
        },
        value [[
        local date = { year = 1999, month = 15, day = 0 }
        return { os.date("!%FT%TZ", 951868799), os.date("%H %Z %z", 951868799), os.time(os.date("*t", 951868799)),
          os.time(date), date.day, date.wday, os.date(nil, 0) }]]
      )
      assert.matches("count seconds, not ms", problem "os.date('!%F', 1700000000000)")
      assert.matches("field 'day' is missing", problem "os.time { year = 2000, month = 1 }")
      assert.matches(
        "field 'year' is not an integer",
        problem "os.time { year = 1 << 60, month = 1, day = 1 }"
      )
      for _, format in ipairs { "%", "%s", "%Ey", "%\0" } do
        assert.matches("must be followed by one of", problem(("os.date(%q, 0)"):format(format)))
      end
    end)

    it(
      "dates accept numerals and any bytes in a format, within the years 1000 to 9999",
      function()
        assert.same(
          { "\0 10", "!*t", "*t1970", "", 43200 },
          value [[
        return { os.date("\0 %S", "1e1"), os.date("!!*t", 0.0), os.date("*t%Y", 0), os.date("!", 0),
          os.time { year = "1970", month = 1.0, day = "0x1" } }]]
        )
        for _, time in ipairs { "-30610224001", "253402300800", "1 << 63", "~(1 << 63)" } do
          assert.matches("not within the years", problem(("os.date('%%F', %s)"):format(time)))
        end
        assert.matches("must be a string", problem "os.date(1, 0)")
        assert.matches("must be an integer", problem "os.date('%F', false)")
        assert.matches("must be a table", problem "os.time(null)")
      end
    )
  end)
end

describe("os.date and os.time", function()
  it("agree with the C library over 9,000 years", function()
    local format = "!" .. ("aAbBcCdDeFgGhHIjmMnprRStTuUVwWxXyYz%"):gsub(".", "%%%0 ")
    local times, expected = { 253402300799 }, {}
    for time = -30610224000, 253402300799, 86400 * 997 + 3607 do
      times[#times + 1] = time
    end
    -- The numbers of weeks change around New Year. These years have every kind of calendar.
    for days = -29 * 365, 2 * 365 do
      local time = days * 86400 + days % 2 * 86399
      local yday = os.date("!*t", time).yday
      if yday <= 8 or yday >= 358 or yday == 60 then times[#times + 1] = time end
    end
    for i, time in ipairs(times) do
      expected[i] = { os.date(format, time), os.date("!*t", time), time }
    end
    assert.same(
      expected,
      in_fsm(
        [[
      local all = {}
      for i, time in ipairs(command.times) do
        all[i] = { os.date(command.format, time), os.date("!*t", time), os.time(os.date("!*t", time)) }
      end
      return all]],
        { times = times, format = format }
      )
    )
  end)

  it("use the real clock in api.lua", function()
    assert.near(os.time(), in_api "return os.time()", 600)
    assert.near(os.time(), in_api "return os.time(os.date '*t')", 600)
  end)
end)

describe("in a state machine", function()
  it(
    "os.time and json.encode read a valid date in the state or a frozen table without changing it",
    function()
      assert.same(
        { '{"date":{"day":1,"month":2,"year":1970}}', 2721600, 2721600, 1 },
        fsm.value(
          [[
      state.date = copy(DATE)
      local a, b = os.time(state.date), os.time(DATE)
      return { json.encode(state), a, b, DATE.day }]],
          { before = MODULES .. " local DATE = { year = 1970, month = 2, day = 1 }" }
        )
      )
      assert.matches("outside the state", (fsm.failure "require('moonclave.json').cache = 1"))
    end
  )

  it(
    "date errors name the script's line, and os.time cannot write to a frozen table",
    function()
      assert.matches(
        "^fsm.lua:3: the date's field 'year' is missing",
        (fsm.failure "return os.time {}")
      )
      assert.matches(
        "^fsm.lua:3: .* must be an integer",
        (fsm.failure "return os.date('%F', 1.5)")
      )
      local message = fsm.failure(
        "os.time(setmetatable({ year = 1970, month = 1, day = 1 }, { __newindex = KEPT }))",
        { before = "local KEPT = {} rawset, type = nil" }
      )
      assert.matches("outside the state", message)
    end
  )

  it("JSON, base64, SHA-256 and os.date cost steps by size, even if they fail", function()
    for _, call in ipairs {
      "json.encode(text)",
      "pcall(json.encode, { text, type })",
      "json.decode(text)",
      "base64.encode(text)",
      "base64.decode(text)",
      "sha256.digest(text)",
      "os.date(text, 0)",
      "pcall(os.date, '%F', text)",
      "pcall(os.time, { year = text })",
    } do
      local function run(size)
        return fsm.run(
          ("local text = ('!'):rep(%d) for _ = 1, 100 do %s end"):format(size, call),
          { before = MODULES, settings = { command_steps_max = 1000000 } }
        )
      end
      assert.equal("ok", (run(10)), call)
      assert.matches("more than 1000000 steps", select(2, run(100000)).message, call)
    end
  end)

  it("os.time costs steps for a long numeral in a field that it only compares", function()
    local function run(size)
      local date = "local DATE = { year = 1970, month = 1, day = 1, yday = (' '):rep(%d) .. 1 }"
      return fsm.run(
        "for _ = 1, 100 do os.time(DATE) end",
        { before = date:format(size), settings = { command_steps_max = 1000000 } }
      )
    end
    assert.equal("ok", (run(10)))
    local code, failure = run(200000)
    assert.equal("command_failed", code)
    assert.matches("more than 1000000 steps", failure.message)
  end)

  it("json.decode fails a query if the value would exceed query_memory_max", function()
    local app = fsm.app("return json.decode('[' .. ('{},'):rep(4000) .. '1]')", MODULES)
    local machine = fsm.machine(app, { settings = { query_memory_max = 1 << 20 } })
    assert.matches("query_memory_max", select(2, machine:query "run").message)
  end)
end)

describe("a table that looks like a tag of JSON #extra", function()
  it("survives json.encode and json.decode", function()
    local body = "local json = require 'moonclave.json' "
      .. "return json.decode(json.encode { ['$bytes'] = 'aGk=' })"
    assert.same({ ["$bytes"] = "aGk=" }, fsm.value(body))
  end)
end)

it(
  "fsm.lua has no plain JSON at level 5, and its error advises to finalize the upgrade",
  function()
    local native = require "native.machine"
    local machine = native.new({}, 5)
    machine:load(
      native.bundle { ["fsm.lua"] = fsm.app("return json.decode_plain '1'", MODULES) }
    )
    local _, err = machine:apply({ index = 2 }, "run")
    assert.matches("'decode_plain'.*upgrade finalize", err.message)
  end
)
