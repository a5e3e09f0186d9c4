-- The comparison of two versions' replies (lua/moonclave/cli/deploy/calls/replies.lua).
local replies = require "moonclave.cli.deploy.calls.replies"
local masks = require "moonclave.cli.deploy.report.mask"
local null = require "moonclave.channel".null
local object = require "moonclave.fsmcore".object
local samples = require "moonclave.cli.deploy.calls.sample"

local function ok(value) return samples.reply("ok", value) end
local function rejected(message, more)
  return samples.reply("rejected", { code = "no", message = message, more = more })
end

-- Returns the kind and the text of the difference between two replies to a query, or "same".
local function difference(old, new)
  local call = { name = "q" }
  replies.note(call, replies.compare(old, new))
  local one = replies.summarize({ call }, masks.OFF).differences[1]
  return one and one.kind .. " " .. one.text or "same"
end

describe("the comparison of two answers", function()
  it("takes only another key of a record for a new field", function()
    for expected, pair in pairs {
      ["adds result[1].b  nil -> 2"] = { { { a = 1 } }, { { a = 1, b = 2 } } },
      ["differs result.c  1 -> 2"] = { { c = 1 }, { b = 2, c = 2 } },
      ["differs result.b  2 -> nil"] = { { a = 1, b = 2 }, { a = 1 } },
      ["differs result[2]  nil -> 2"] = { { 1 }, { 1, 2 } },
      ["differs result  {} -> { eve = true }"] = { object {}, { eve = true } },
      ["differs result  null -> { a = 1 }"] = { null, { a = 1 } },
    } do
      assert.equal(expected, difference(ok(pair[1]), ok(pair[2])))
    end
  end)

  it("notices another JSON type, also beside a new field", function()
    assert.equal("differs result  2 -> 2.0", difference(ok(2), ok(2.0)))
    assert.equal("differs result  false -> null", difference(ok(false), ok(null)))
    assert.equal(
      "differs result.b  [] -> {}",
      difference(ok { b = {} }, ok { a = 1, b = object {} })
    )
    assert.equal("same", difference(ok { 0 / 0 }, ok { 0 / 0 }))
  end)

  it("objects to a changed SELECT whose rows have changed during each of its calls", function()
    local result = { findings = {}, differences = {}, untested = { "always", "slow" } }
    samples.note_skipped(result, "always", samples.UNSTEADY)
    samples.note_skipped(result, "sometimes", samples.UNSTEADY)
    samples.note_skipped(result, "slow", samples.OUT_OF_TIME)
    assert.same(
      { "the answers of always cannot be compared: " .. samples.UNSTEADY },
      replies.changes(result)
    )
  end)

  it("compares rejections, except for the lines that they name", function()
    assert.equal("same", difference(rejected "fsm.lua:3: taken", rejected "fsm.lua:9: taken"))
    assert.equal("differs error.more  1 -> 2", difference(rejected("x", 1), rejected("x", 2)))
    assert.equal("accepts not yours", difference(rejected "not yours", ok(1)))
  end)
end)
