-- The texts that commands print for large or unusual values, and the lines of an export.
local channel = require "moonclave.channel"
local format = require "moonclave.base.format"
local output = require "moonclave.output"
local printer = require "moonclave.base.printer"
local writer = require "moonclave.cli.export.writer"

local null, object = channel.null, channel.object

local function nested(levels, value)
  for _ = 1, levels do
    value = { value }
  end
  return value
end

describe("the printer", function()
  it("lets no control character reach a terminal, wherever it is in a text", function()
    local codes = { 127 }
    for code = 0, 31 do
      table.move({ code, code + 128 }, 1, 2, #codes + 1, codes)
    end
    for _, code in ipairs(codes) do
      for _, around in ipairs { "", "plain", "£5 é" } do
        local text = around .. utf8.char(code) .. around
        for _, shown in ipairs {
          printer.json { [text] = text },
          printer.lua(text),
          printer.line(text),
          (printer.columns({ { [text] = text } }):gsub("\n", "", 1)),
          (code == 9 or code == 10) and "" or format.printable(text),
        } do
          assert.is_nil(shown:find "%c" or shown:find "\xc2[\x80-\x9f]", shown)
        end
      end
    end
  end)

  it("escapes no printable character but quotes and backslashes", function()
    for code = 32, 255 do
      local char = utf8.char(code)
      local quoted = '"' .. char:gsub('["\\]', "\\%0") .. '"'
      if code < 127 or code >= 160 then
        assert.same({ quoted, quoted, quoted, char, "a\n" .. char }, {
          printer.json(char),
          printer.lua(char),
          printer.line(char),
          format.printable(char),
          printer.columns { { a = char } },
        })
      end
    end
  end)

  it(
    "aligns columns by their characters, not their bytes",
    function()
      assert.equal(
        "name   n  note\nééé    1  -\nabcd  10  é",
        printer.columns(
          { { name = "ééé", n = 1 }, { name = "abcd", n = 10, note = "é" } },
          { columns = { "name", "n", "note" } }
        )
      )
    end
  )

  it(
    "writes keys that are not plain data as text in JSON",
    function()
      assert.equal(
        '[{"1.5":{},"true":[null]},{"1":2}]',
        printer.json { { [1.5] = object {}, [true] = { null } }, object { 2 } }
      )
    end
  )

  it("writes JSON of the deepest value within a report, and rejects a deeper table", function()
    assert.equal(("["):rep(136) .. "1" .. ("]"):rep(136), printer.json(nested(136, 1)))
    assert.matches("nested so deeply", select(2, pcall(printer.json, nested(137, 1))).message)
  end)
end)

describe("moonclave sql", function()
  it("builds no table for --json", function()
    local client = { query = function() return { columns = { "n" }, rows = { { 1 } } } end }
    local run = require "moonclave.cli.command.sql".run
    assert.same(
      { { { n = 1 } } },
      { run({ statements = { "SELECT" }, json = true }, { client = client }) }
    )
    assert.same(
      { { { n = 1 } }, "n\n1\n1 row" },
      { run({ statements = { "SELECT" } }, { client = client }) }
    )
  end)
end)

describe("an export", function()
  -- Returns the lines for the table at `keys` of a state that arrives in pieces of this size.
  local function exported(state, keys, size)
    local bytes, texts = writer.before_state(0) .. channel.pack(state), {}
    local feed, counts = writer.new(keys, function(text) texts[#texts + 1] = text end)
    for at = 1, #bytes, size do
      feed(bytes:sub(at, at + size - 1))
    end
    feed()
    local text = table.concat(texts)
    assert.equal(select(2, text:gsub("\n", "")), counts.value)
    return text
  end

  it("has the same lines however the state is cut into pieces", function()
    local long = ("x"):rep(70000)
    local list = { long, nested(6, { [2] = 1 }), { long, 1 } }
    local lines = {
      '{"path":["list"],"value":[]}',
      '{"path":["list",1],"value":"' .. long .. '"}',
      '{"path":["list",2],"value":[]}',
      '{"path":["list",2,1],"value":[[[[[{"$pairs":[[2,1]]}]]]]]}',
      '{"path":["list",3],"value":[]}',
      '{"path":["list",3,1],"value":"' .. long .. '"}',
      '{"path":["list",3,2],"value":1}',
    }
    for i = 4, 9000 do
      list[i] = { n = i, text = "{1" }
      lines[i + 4] = ('{"path":["list",%d],"value":{"n":%d,"text":"{1"}}'):format(i, i)
    end
    for _, size in ipairs { 7, 4099, 65537, 1 << 20 } do
      local text = exported({ before = list, list = list, more = list }, { "list" }, size)
      assert.is_true(text == table.concat(lines, "\n") .. "\n", size)
    end
  end)

  it("writes and skips many records in one call", function()
    local items = {}
    for i = 1, 5000 do
      items["k" .. i] = { n = i, counts = { [7] = 1 } }
    end
    local value, skip = spy.on(output, "value"), spy.on(output, "skip")
    finally(function()
      value:revert()
      skip:revert()
    end)
    exported({ before = items, items = items }, { "items" }, 1 << 20)
    assert.is_true(#value.calls + #skip.calls < 20)
  end)

  it("has the columns of a row in order, without nulls and the row's position", function()
    local page = channel.pack {
      columns = { "z", "_index", "A", "doc", "_number" },
      rows = { { 1, 5, null, { a = null }, 0 }, { "\255", 5, true, null, 1 } },
    }
    assert.same({
      '<{"doc":{"a":null},"z":1}><{"A":true,"z":{"$bytes":"/w=="}}>',
      2,
      { z = "\255", A = true, _index = 5, _number = 1 },
    }, { output.rows(page, "<", ">") })
    assert.same(
      { "", 0 },
      { output.rows(channel.pack { columns = { "a" }, rows = {} }, "", "") }
    )
  end)
end)
