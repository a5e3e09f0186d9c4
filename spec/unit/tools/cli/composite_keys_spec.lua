-- How the tools print and parse the strings that key(...) makes.
local differences = require "moonclave.cli.differences"
local key = require("moonclave.fsmcore").ranges.key
local parse = require "moonclave.cli.export.path"
local printer = require "moonclave.base.printer"

describe("a composite key", function()
  it("is printed as the call that makes it", function()
    local t = { [key(1, 10)] = true }
    assert.equal("{ [key(1, 10)] = true }", printer.lua(t))
    assert.equal("{ [key(1, 10)] = true }", printer.line(t))
    assert.equal('state.t[key("a b", -2)].n', printer.state_path { "t", key("a b", -2), "n" })
  end)

  it("can be pasted back as a path, whatever its parts are", function()
    local parts = { 0, -1, 0.1, 1e30, -5e-324, math.huge, -math.huge, "", '!_%"\27\0\255' }
    for _, first in ipairs { math.mininteger, math.maxinteger, table.unpack(parts) } do
      for _, second in ipairs(parts) do
        local keys = { "t", key(first, second) }
        assert.matches("^t%[key%([ -~]*%)%]$", printer.path(keys))
        assert.same(keys, parse(printer.path(keys)))
      end
    end
  end)

  it("is not seen in other text", function()
    for _, text in ipairs {
      "",
      "b52!",
      "~hi!",
      "hi! ho!",
      "a1!b2!",
      "a1!a2",
      "~a b!~c!",
      "a1!\0!",
    } do
      assert.equal(("t[%s]"):format(printer.quote(text)), printer.path { "t", text })
    end
    assert.equal('{ "a1!b10!" }', printer.lua { key(1, 10) })
  end)

  it("stays a string in JSON", function()
    local one = { change = "added", path = { "t", key(1, 10) }, after = { [key(2, 3)] = 1 } }
    local mask = require("moonclave.cli.deploy.report.mask").OFF
    local list = differences.for_report({ first = { one } }, mask)
    assert.equal(
      [=[[{"after":"{ [\"a2!a3!\"] = 1 }","change":"added","path":"t[\"a1!b10!\"]"}]]=],
      printer.json(list)
    )
    assert.same({ "          + t[key(1, 10)]  { [key(2, 3)] = 1 }" }, list.lines)
    assert.equal('{"a1!b10!":1}', printer.json { [key(1, 10)] = 1 })
  end)
end)
