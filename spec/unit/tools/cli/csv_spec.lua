-- The CSV writer: quotes, formulas, terminals, and nodes of 1.1.0.
local csv = require "moonclave.cli.csv"
local null = require "moonclave.channel".null
local tty = require "moonclave.tty"

local function new_writer(options)
  local file = { text = "" }
  function file:write(text) self.text = self.text .. text end
  return csv.new(options or {}, "file", file), file
end

local function cell(value, options)
  local writer, file = new_writer(options)
  writer:add { columns = { "c" }, rows = { { value } } }
  return file.text:match(((options or {}).verbatim and "^" or "^\u{feff}") .. "c\n(.*)\n$")
end

describe("the CSV writer", function()
  it("quotes what a reader could split, trim or take for NULL", function()
    for _, text in ipairs { "", " a", "a ", "a,b", "a;b", "a\tb", "a\rb", "a\nb", "\u{FEFF}a" } do
      assert.equal('"' .. text .. '"', cell(text))
    end
    assert.equal('"a""b"', cell 'a"b')
    assert.equal('"\\N"', cell "\\N")
    assert.equal('"NULL"', cell("NULL", { format = "tsv" }))
    assert.equal("", cell(null))
    assert.equal("-9223372036854775808", cell(math.mininteger))
    assert.equal("-0.30000000000000004", cell(-0.1 - 0.2))
    assert.equal("-Infinity", cell(-math.huge))
  end)

  it("puts an apostrophe wherever a spreadsheet could begin a formula", function()
    for text, written in pairs {
      ["=1"] = "'=1",
      ["+49"] = "'+49",
      ["-x"] = "'-x",
      ["-6868.49"] = "-6868.49",
      ["'-5"] = "'-5",
      ["-1-2"] = "'-1-2",
      ["-1."] = "'-1.",
      ["-1;=2"] = "\"'-1;'=2\"",
      ["@ann"] = "'@ann",
      ["'=1"] = "''=1",
      [" =1"] = '"\' =1"',
      ["\rx"] = '"\'\rx"',
      ["a;=1;"] = '"a;\'=1;"',
      ["a\t=1"] = '"a\t\'=1"',
      ["a\n+SUM(1)"] = '"a\n\'+SUM(1)"',
      ['a;"=1'] = '"a;\'""=1"',
      ["list:\n- milk\n- tea; -5"] = '"list:\n- milk\n- tea; -5"',
      ["'tis a=b"] = "'tis a=b",
    } do
      assert.equal(written, cell(text))
    end
    assert.equal("=1", cell("=1", { verbatim = true }))
  end)

  it("protects the header too, writes it once, and counts cells", function()
    local writer, file = new_writer()
    for _ = 1, 2 do
      writer:add { columns = { "-n", "s" }, rows = { { -1, "=a;=b" } } }
    end
    assert.equal("\u{feff}'-n,s\n" .. ("-1,\"'=a;'=b\"\n"):rep(2), file.text)
    assert.same({ 2, 3 }, { writer.rows, writer.formulas })
  end)

  it("escapes control characters for a terminal, even with --verbatim", function()
    local stdout, isatty, _, screen = io.stdout, tty.isatty, new_writer()
    finally(function()
      rawset(io, "stdout", stdout)
      tty.isatty = isatty
    end)
    function tty.isatty() return true end
    rawset(io, "stdout", {
      write = function(_, text) return screen:write(text) or true end,
      flush = function() return true end,
    })
    csv.new { verbatim = true }:add { columns = { "c" }, rows = { { "\27[m\u{9b}" } } }
    rawset(io, "stdout", stdout)
    assert.equal("c\n\\x1b[m\\u{9b}\n", screen.text)
  end)

  it("uses a copy of the tables if a node of 1.1.0 rejects the request", function()
    local node = { client = {} }
    function node.client.query()
      return nil, { code = "bad_request", message = 'send {"sql": a SELECT}, with ...' }
    end
    local writer, file = new_writer()
    function writer.with_copy() file:write "copied" end
    writer:select(node, "SELECT c FROM t")
    assert.equal("copied", file.text)
  end)
end)
