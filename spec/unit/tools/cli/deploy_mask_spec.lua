-- What a deploy's report shows of values and messages (lua/moonclave/cli/deploy/report/mask.lua).
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.report.mask"
local null = require "moonclave.channel".null

local SOURCE = [[
-- A comment has hunter2.
local fsm = { commands = {}, select = "SELECT sum(n) AS total" }
function fsm.commands.open(state, a)
  state.doors[a.password] = { status = "locked", limit = 250 }
  error("unknown " .. a.name .. (" has only %d tries left"):format(a.tries))
end]]

local function new_mask() return masks.new { (fsm.bundle { ["fsm.lua"] = SOURCE }) } end

describe("the mask of a report", function()
  it("shows the constants of the source, and hides all other values", function()
    for _, value in ipairs { "locked", "", 250, -250, 7, true, false, null } do
      assert.equal(value, new_mask():value(value))
    end
    for _, value in ipairs { "493817", "ann", "a", "hunter2", "password", "lock", "\255" } do
      assert.equal("<text #1>", new_mask():value(value))
    end
    assert.same({ "<integer #1>", "<float #2>" }, new_mask():value { 493817, 0.5 })
  end)

  it("shows the names of fields and columns, but not the keys of maps", function()
    assert.same(
      { status = "<text #2>", total = 1, ["<integer #1>"] = true, ["<text #2>"] = { "locked" } },
      new_mask():value { status = "ann", total = 1, [493817] = true, ann = { "locked" } }
    )
    assert.same({ "doors", "<text #1>", "limit" }, new_mask():path { "doors", "ann", "limit" })
  end)

  it(
    "shows that a number has changed its unit",
    function()
      assert.same(
        { "<integer #1>", "<integer #1 * 100>", "<integer #1 / 10>", "<integer #2>" },
        new_mask():value { 420, 42000, 42, 421 }
      )
    end
  )

  it("keeps the words of the app, the host and Lua in a message", function()
    for _, text in ipairs {
      "fsm.lua:412: attempt to index a nil value (field 'doors')",
      "fsm.lua:4: attempt to perform arithmetic on a string value (local 'a')",
      "fsm.lua:4: attempt to compare number with nil",
      "fsm.lua:4: attempt to concatenate a table value (upvalue 'state')",
      "fsm.lua:4: attempt to call a nil value (method 'open')",
      "fsm.lua:4: bad argument #1 to 'format' (number expected, got nil)",
      "doors has no column 'limit'",
    } do
      assert.equal(text, new_mask():text(text))
    end
  end)

  it("hides the data in a message, even if a part of it is in the source", function()
    for _, data in ipairs {
      "493817",
      "ann",
      "open zebra of the doors",
      "total.smith@example.table",
      "1.2.3.4",
      "locked-77",
      "Zoë 250",
    } do
      assert.matches(
        "^unknown <%l+ #1> has only 3 tries left$",
        new_mask():text(("unknown %s has only 3 tries left"):format(data))
      )
    end
    assert.equal("state.doors.<text #1>.limit", new_mask():text "state.doors.ann.limit")
  end)
end)
