-- The order of the rows in an export of a table that refers to itself.
local order = require "moonclave.cli.export.order"

local DECLARED = {
  key = { "id" },
  columns = { { name = "a", references = "t" }, { name = "b", references = "t" } },
}

-- Returns the ids in the order of their lines. A "+" joins a line to the next one.
local function exported(rows)
  local file, text = {}, ""
  function file.find(_, _, _, id) return rows[id] end
  function file.each(_, _, _, visit)
    for _, row in ipairs(rows) do
      visit(row)
    end
  end
  order.write(file, { { name = "t", declared = DECLARED } }, function(lines)
    for id, rest in lines:gmatch '"id":(%d+)([^\n]*)' do
      text = text .. id .. (rest:find "with_next" and "+" or " ")
    end
  end)
  return text
end

describe("an export of rows with references", function()
  it(
    "joins the rows of a cycle, and keeps a row without a parent",
    function()
      assert.equal(
        "2+1 3 ",
        exported { { id = 1, a = 2 }, { id = 2, a = 1 }, { id = 3, a = 9 } }
      )
    end
  )

  it(
    "does not join a row that refers to itself to its ancestors",
    function()
      assert.equal(
        "3 2 1 ",
        exported { { id = 1, a = 1, b = 2 }, { id = 2, b = 3 }, { id = 3 } }
      )
    end
  )
end)
