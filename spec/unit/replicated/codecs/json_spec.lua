-- Converts JSON to values and back. Nothing is rounded or guessed, and an error gives its position.
local base = require "native.base"
local expect = require "support.expect"
local http = require "native.http"

local HALF_OF_PAIR = "the string has half of a surrogate pair: was it cut within a character? "
  .. "In JavaScript, send text.toWellFormed()"

local function value_of(json) return (base.unpack((assert(http.json_to_value(json))))) end
local function json_of(value) return assert(http.json_from_value(base.pack(value))) end
local function again(json) return assert(http.json_from_value(assert(http.json_to_value(json)))) end

local function rejected(json)
  local value, code, text = http.json_to_value(json)
  assert.is_nil(value, "not rejected: " .. json)
  assert.equal("bad_request", code)
  return text
end

describe("the JSON codec", function()
  it("round-trips a text in compact form, with sorted keys", function()
    for given, expected in pairs {
      ["true"] = "true",
      ["false"] = "false",
      ["null"] = "null",
      ['""'] = '""',
      ["[]"] = "[]",
      ["{}"] = "{}",
      [' { "b" : [ 1 , 2.5 , "x" ] , "a" : { } } '] = '{"a":{},"b":[1,2.5,"x"]}',
      ['{"é":"\\u00e9\\ud83d\\ude00"}'] = '{"é":"é😀"}',
      ['"\\"\\\\\\/\\b\\f\\n\\r\\t\\u0001\\u000b\\u001f"'] = '"\\"\\\\/\\b\\f\\n\\r\\t\\u0001\\u000b\\u001f"',
      ['"a\\u0000b"'] = '"a\\u0000b"',
      ['{"bb":1,"a":2,"b":3,"ab":4,"":5}'] = '{"":5,"a":2,"ab":4,"b":3,"bb":1}',
    } do
      assert.equal(expected, again(given))
      assert.equal(expected, again(expected))
    end
  end)

  it("keeps all 64 bits of an integer", function()
    for _, text in ipairs {
      "0",
      "-1",
      "9007199254740993",
      "9223372036854775807",
      "-9223372036854775808",
    } do
      assert.equal(text, again(text))
      assert.equal("integer", math.type(value_of(text)))
    end
  end)

  it("rejects an integer that would lose digits as a float", function()
    for _, text in ipairs { "-9223372036854775809", "18446744073709551615", ("9"):rep(300) } do
      assert.matches("integer: write it as a string", rejected(text))
    end
  end)

  it("reads an integer as a float only if it exceeds 64 bits", function()
    for text, number in pairs {
      ["10000000000000000000"] = 1e19,
      ["9223372036854775808"] = 2.0 ^ 63,
      ["-123456789012345680000000000000"] = -1.2345678901234568e29,
      ["18446744073709551616"] = 2.0 ^ 64,
      ["1" .. ("0"):rep(300)] = 1e300,
    } do
      assert.equal(number, value_of(text))
      assert.equal("float", math.type(value_of(text)), text)
      assert.equal(number, value_of(json_of(number)), "and it is read back")
    end
    local text = '{"a":10000000000000000000,"b":9223372036854775807,'
      .. '"c":"\\"10000000000000000000",'
      .. '"d":[-1e21,12345678901234567000]}'
    assert.same({
      a = 1e19,
      b = math.maxinteger,
      c = '"10000000000000000000',
      d = { -1e21, 12345678901234567890.0 },
    }, value_of(text))
    assert.equal("integer", math.type(value_of(text).b))
    assert.truthy(
      rejected("[10000000000000000000,\n10000000000000000000, x]"):find(
        "line 2 column 23",
        1,
        true
      )
    )
    rejected(("9"):rep(310))
    rejected "[10000000000000000000,00000000000000000001,2]"
  end)

  it("reads short and long texts in any order, also after an error", function()
    for _, size in ipairs { 100, 300000, 1, 262142, 262143, 50 } do
      local text = ("x"):rep(size)
      assert.is_true(text == value_of('"' .. text .. '"'))
      rejected('["' .. text .. '",')
    end
  end)

  it("skips a byte order mark", function()
    assert.equal('{"a":1}', again '\xef\xbb\xbf{"a":1}')
    rejected "\xef\xbb\xbf"
  end)

  it("distinguishes integers from floats, and preserves floats exactly", function()
    assert.equal("1.0", again "1.0")
    assert.equal("float", math.type(value_of "1.0"))
    assert.equal("100.0", again "1e2")
    assert.equal("-0.0", again "-0.0")
    assert.equal("[0,-0.0,0.0]", again "[-0,-1e-999,1e-999]")
    assert.equal(0.1, value_of "0.1000000000000000055511151231257827")
    assert.equal("0.1", again "0.1")
    assert.equal("1e+300", again "1e300")
    assert.equal("0.30000000000000004", json_of(0.1 + 0.2))
    for _, number in ipairs {
      5e-324,
      1 / 3,
      1.7976931348623157e308,
      123456789.123456789,
      2 ^ 53 + 2.0,
    } do
      assert.equal(number, value_of(json_of(number)))
    end
    rejected "1e400"
  end)

  it("prints a character alike in a short and in a long string or key", function()
    local PADDING = ("x"):rep(20)
    for byte = 0, 127 do
      local short, long = "a" .. string.char(byte), "a" .. string.char(byte) .. PADDING
      local expected = json_of({ [long] = long }):gsub(PADDING, "")
      assert.equal(expected, json_of { [short] = short })
    end
  end)

  it("escapes every control character", function()
    local short = { [8] = "\\b", [9] = "\\t", [10] = "\\n", [12] = "\\f", [13] = "\\r" }
    for byte = 0, 31 do
      local escape = short[byte] or ("\\u%04x"):format(byte)
      assert.equal(
        '"' .. (escape .. escape .. "a"):rep(50) .. '"',
        json_of(string.char(byte, byte, 97):rep(50))
      )
    end
  end)

  it(
    "finds a character to escape at every position of a string, and escapes no other",
    function()
      for raw, escape in pairs {
        ['"'] = '\\"',
        ["\\"] = "\\\\",
        ["\0"] = "\\u0000",
        ["\31"] = "\\u001f",
      } do
        for _, plain in ipairs { " ", "!", "#", "[", "]", "\127", "é" } do
          for before = 0, 17 do
            local left, right = plain:rep(before), plain:rep(17 - before)
            assert.equal('"' .. left .. escape .. right .. '"', json_of(left .. raw .. right))
          end
        end
      end
    end
  )

  it("converts NaN and the infinities in both directions", function()
    local text = '[{"$float":"nan"},{"$float":"inf"},{"$float":"-inf"}]'
    assert.equal(text, json_of { 0 / 0, 1 / 0, -1 / 0 })
    assert.equal(text, require("moonclave.base.printer").json { 0 / 0, 1 / 0, -1 / 0 })
    local read = base.unpack(assert(http.json_to_data(text)))
    assert.same({ true, math.huge, -math.huge }, { read[1] ~= read[1], read[2], read[3] })
    assert.matches("line 1 column 3: a request cannot hold NaN", rejected(text))
    assert.matches("must be inf, %-inf or nan", rejected '{"$float":"1.5"}')
  end)

  it("drops null from a map, and reads it as nil in an array or at the top level", function()
    assert.equal('{"b":1}', again '{"a":null,"b":1,"c":null}')
    assert.equal("[1,null,2]", again "[1,null,2]")
    assert.equal("\xc0", http.json_to_value "null")
  end)

  it("converts bytes that are not UTF-8 to and from base64", function()
    for bytes, json in pairs {
      ["\xff"] = '{"$bytes":"/w=="}',
      ["\xff\xfe"] = '{"$bytes":"//4="}',
      ["\xff\xfe\xfd"] = '{"$bytes":"//79"}',
      ["\0\x80\0\x01"] = '{"$bytes":"AIAAAQ=="}',
      ["\xed\xa0\x80"] = '{"$bytes":"7aCA"}',
    } do
      assert.equal(json, json_of(bytes))
      assert.equal(bytes, value_of(json))
    end
    local all = {}
    for byte = 0, 255 do
      all[#all + 1] = string.char(byte)
    end
    all = table.concat(all)
    assert.equal(all, value_of(json_of(all)))
    for extra = 0, 3 do -- encoded in several pieces
      local long = all:rep(384) .. ("\xff"):rep(extra)
      assert.is_true(long == value_of(json_of(long)))
    end
    assert.equal("plain", value_of '{"$bytes":"cGxhaW4="}')
    assert.equal('{"a":{"$bytes":"/w=="}}', json_of { a = "\xff" })
  end)

  it("round-trips maps that only look like tags, among real tags #extra", function()
    local value = {
      a = { '{"\\u0024', "\xff", { ["$bytes"] = "aGk=" }, 1 / 0 },
      b = { ["$bytes"] = { ["$float"] = "inf" } },
      c = { ["$float"] = "no number" },
    }
    assert.same(value, value_of(json_of(value)))
    assert.same(value, value_of(require "moonclave.base.printer".json(value)))
    assert.same(
      { z = { ["$bytes"] = "aGk=" }, m = {}, a = "hi" },
      value_of '{ "z": { "\\u0024bytes": "aGk=" }, "m": { }, "a": { "$bytes": "aGk=" } }'
    )
  end)

  it("rejects invalid base64 in $bytes, and leaves other maps with that key alone", function()
    for _, text in ipairs {
      "/w=",
      "/w",
      "/x==",
      "/w==\\n",
      "=w==",
      "/===",
      "====",
      "//9=",
      "_w==",
      "/w==/w==",
      "    /w==",
      "////    ",
      "////\\r\\n\\r\\n",
      "////----",
      "// /",
      "/w=A",
      "AA=A",
      "    ",
    } do
      assert.truthy(rejected('{"$bytes":"' .. text .. '"}'):find("base64", 1, true), text)
    end
    assert.equal("", value_of '{"$bytes":""}')
    assert.equal('{"$bytes":1}', again '{"$bytes":1}')
    assert.equal('{"$bytes":"x","a":1}', again '{"a":1,"$bytes":"x"}')
  end)

  it("writes integer keys as strings, and binary keys as base64", function()
    assert.equal('{"-1":true,"7":true,"a":true}', json_of { [-1] = true, [7] = true, a = true })
    assert.equal('{"$bytes:/w==":1}', json_of { ["\xff"] = 1 })
  end)

  it("reads binary keys back, and tells them from keys that only look like one", function()
    local value =
      { ["\xff"] = 1, ["\0\x80"] = 2, ["$bytes:/w=="] = 3, ["$bytes:\n"] = 4, z = 5 }
    assert.same(value, value_of(json_of(value)))
    assert.equal(json_of(value), again(json_of(value)))
    assert.same(
      { ["$bytes:YQ=="] = 1, ["$bytes:?"] = 2 },
      value_of '{"$bytes:YQ==":1,"$bytes:?":2}'
    )
    assert.matches("duplicate", rejected '{"$bytes:/w==":1,"$bytes:/w==":2}')
  end)

  it("gives equal bytes for equal values, whatever the key order and white space", function()
    local one = http.json_to_value '{"a":1,"b":{"x":[],"y":"z"}}'
    assert.equal(
      one,
      http.json_to_value '\t{"b" : {"y":"\\u007a", "x":[ ], "n":null},\r\n "a":1}'
    )
    local keys, shuffled = {}, {}
    for i = 1, 500 do
      keys[i] = ('"%d":%d'):format(i, i)
      shuffled[i * 7 % 501] = keys[i]
    end
    assert.equal(
      http.json_to_value("{" .. table.concat(keys, ",") .. "}"),
      http.json_to_value("{" .. table.concat(shuffled, ",") .. "}")
    )
  end)

  it("reports the line and column of a syntax error", function()
    for json, message in pairs {
      ['{"a":1,\n "b":2,\n  oops}'] = "line 3 column 3: expected a key in double quotes",
      ['{"é" 1}'] = "line 1 column 6: expected ':' after a key, or ',' or '}' after a value",
      ["[1 2]"] = "line 1 column 4: expected ',' or ']'",
      ["[1,2"] = "line 1 column 5: the text ends too early",
      [""] = "line 1 column 1: the text ends too early",
      ['{"a":1}x'] = "line 1 column 8: unexpected text after the value",
      ["1,2"] = "line 1 column 2: unexpected text after the value",
      ["1],[2"] = "line 1 column 2: unexpected text after the value",
      ['{"a":1,"a":2}'] = "line 1 column 8: duplicate object key",
      ['{"a":null,"\\u0061":2}'] = "line 1 column 11: duplicate object key",
      ["nul"] = "line 1 column 1: expected a value",
      ["[1,]"] = "line 1 column 4: expected a value",
      ["'a'"] = "line 1 column 1: expected a value",
      ["[01]"] = "line 1 column 2: invalid number",
      ["1e999"] = "line 1 column 1: the number is too large for a float: write it as a string",
      ['"\\é"'] = "line 1 column 2: invalid escape",
      ['{"a\\u0000b":1}'] = "line 1 column 2: a key must not contain \\u0000",
      ['["\\q"]'] = "line 1 column 2: the string has an invalid escape",
      ['"\\u12g4"'] = "line 1 column 1: the string has an invalid escape",
      ['"\\\\ud800\\q"'] = "line 1 column 1: the string has an invalid escape",
      ['{"\\"\\ud83d\\u0041":1}'] = "line 1 column 2: " .. HALF_OF_PAIR,
      ['"\\ud800"'] = "line 1 column 1: " .. HALF_OF_PAIR,
      ['"\\udc00"'] = "line 1 column 1: " .. HALF_OF_PAIR,
      ['\n\n"a\n"'] = "line 3 column 3: a control character in a string must be escaped",
      ['"é\xff"'] = "line 1 column 3: invalid UTF-8",
      ['[1,"a]'] = "line 1 column 4: the string is not closed",
      ['{"a:1,"b":2}'] = "line 1 column 9: unexpected quotation mark",
      ["0\f"] = "line 1 column 2: unexpected character outside of a string",
      ["[1\0]"] = "line 1 column 3: unexpected character outside of a string",
    } do
      assert.equal(message, rejected(json))
    end
  end)

  it("limits the depth and the number of containers", function()
    local function nested(depth) return ("["):rep(depth) .. ("]"):rep(depth) end
    assert.equal(nested(128), again(nested(128)))
    assert.truthy(rejected(nested(129)):find("line 1 column 129: nested too deep", 1, true))
    assert.truthy(
      rejected("\n" .. ('{"a":'):rep(100000)):find(
        "line 2 column 641: nested too deep",
        1,
        true
      )
    )
    assert.equal('"[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[["', again '"[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[["')
    assert.truthy(rejected("[" .. ("[],"):rep(300000) .. "1]"):find("too many arrays", 1, true))
  end)

  it("handles backslashes in strings correctly when it measures the depth", function()
    local brackets = ("["):rep(130)
    for count = 0, 5 do
      local text = '["' .. ("\\"):rep(count) .. '",' .. brackets .. '"]'
      if count % 2 == 1 then
        assert.equal(text, again(text))
      else
        assert.truthy(rejected(text .. '"'):find("nested too deep", 1, true))
      end
    end
    assert.falsy(rejected('["' .. brackets):find("nested too deep", 1, true))
  end)

  it("rejects msgpack that is malformed, too deep or has a nil key", function()
    for _, bytes in ipairs {
      "",
      "\xc1",
      "\x91",
      "\x81\x01",
      "\xa5abc",
      "\x01\x01",
      "\x81\xc0\x01",
      ("\x91"):rep(137) .. "\x01",
    } do
      expect.failure("bad_request", http.json_from_value(bytes))
    end
  end)
end)
