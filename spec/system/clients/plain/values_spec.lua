-- Compares the plain client's JSON with the node's, and checks its rock. hosts_spec.lua covers the
-- versions of Lua that have no integers.
local base = require "native.base"
local http = require "native.http"
local json = require "moonclave_client.json"
local shell = require "support.shell"

describe("the plain client's JSON", function()
  local function there_and_back(value)
    local packed = base.pack(value)
    assert.equal(packed, assert(http.json_to_data(json.encode(value, "value"))))
    assert.equal(packed, base.pack((json.decode(assert(http.json_from_value(packed))))))
  end

  it("agrees with the node on numbers, to the bit", function()
    there_and_back {
      0,
      -0.0,
      1.0,
      1e17,
      0.1 + 0.2,
      5e-324,
      math.maxinteger,
      math.mininteger,
      1 / 0,
      -1 / 0,
      0 / 0,
    }
    for _ = 1, 2000 do
      there_and_back { (string.unpack("d", string.pack("j", math.random(0)))), math.random(0) }
    end
  end)

  it("agrees with the node on which strings are text and which are bytes", function()
    local edges = {
      0,
      10,
      34,
      92,
      127,
      128,
      143,
      144,
      159,
      160,
      191,
      192,
      194,
      223,
      224,
      237,
      239,
      240,
      244,
      245,
    }
    for _ = 1, 10000 do
      local text = ""
      for _ = 1, math.random(0, 5) do
        text = text .. string.char(edges[math.random(#edges)])
      end
      there_and_back(text)
      assert.equal(utf8.len(text) ~= nil, json.encode(text, ""):find '^"' ~= nil)
    end
  end)

  it("agrees with the node on each character of a text or a key", function()
    for code = 1, 255 do
      local text = "a" .. utf8.char(code) .. "b"
      there_and_back { { [text] = text }, { [text] = -code } }
    end
  end)

  it("agrees with the node on tables", function()
    there_and_back {
      n = 3,
      list = { false, { {} }, true },
      ["$bytes"] = "YQ==",
      ["$bytes:YQ=="] = 1,
      ["$bytes:/w=="] = 2,
      ['"é\n'] = "",
    }
    assert.same(
      { ["\255"] = 1 },
      (json.decode(http.json_from_value(base.pack { ["\255"] = 1 })))
    )
    assert.equal(
      '[1,null,{"a":null}]',
      json.encode(json.decode ' [ 1 , null , { "a" : null } ] ', "")
    )
  end)

  it("distinguishes a table that looks like a tag from the tag itself", function()
    local value = {
      { ["$bytes"] = "/w==" },
      "\255",
      { ["$float"] = "inf" },
      1 / 0,
      { ["$bytes"] = "\255" },
    }
    there_and_back(value)
  end)

  it("rejects a value that JSON would change, and names its path", function()
    local loop = {}
    loop[1] = loop
    for _, row in ipairs {
      { { a = { 1, print } }, "value.a[2] is a function" },
      { { { a = { b = 1 } }, { a = { print } } }, "value[2].a[1] is a function" },
      { { print, a = 1 }, "value[1] is a function" },
      { { 1, nil, 3 }, "which JSON cannot carry" },
      { { [7] = 1 }, "value has the key 7" },
      { { 1, a = 2 }, "value has the key 1" },
      { loop, "contains itself" },
      { { ["\255"] = 1 }, "cannot carry" },
    } do
      assert.error_matches(function() json.encode(row[1], "value") end, row[2], 1, true)
    end
  end)

  it("decodes no value from truncated or invalid text", function()
    local whole = '{"a":[1.5,"b\\n",{"$bytes":"/w=="}],"c":true}'
    for size = 0, #whole - 1 do
      assert.is_nil((json.decode(whole:sub(1, size))))
    end
    for _, text in ipairs {
      "<html>",
      "ok",
      "1 2",
      "[1,]",
      '{"a"}',
      "0x10",
      "[1}",
      '{"a":1,}',
      "[1 2]",
      "[-]",
    } do
      assert.is_nil((json.decode(text)), text)
    end
  end)
end)

describe("the rock moonclave-client", function()
  it("lists exactly the files of its folder, under their module names", function()
    local rockspec, modules = {}, {}
    assert(loadfile("lua/moonclave_client/moonclave-client-scm-1.rockspec", "t", rockspec))()
    for _, file in ipairs(shell.lines(shell.must "cd lua/moonclave_client && ls *.lua")) do
      local name = file == "init.lua" and "" or "." .. file:gsub("%.lua$", "")
      modules["moonclave_client" .. name] = file
    end
    assert.same({ type = "builtin", modules = modules }, rockspec.build)
  end)
end)
