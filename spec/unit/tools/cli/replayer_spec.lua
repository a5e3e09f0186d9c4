-- How often a replay opens its copy of the SQL tables.
local archive = require "moonclave.archive"
local replayers = require "moonclave.cli.rows.replayer"
local row_formats = require "moonclave.rows"

describe("a replayer", function()
  it("keeps its tables open between lookups, but not for a child process", function()
    local events = {}
    local reader = stub(archive, "reader", function()
      table.insert(events, "open")
      return {
        select = function() return { rows = {} } end,
        close = function() table.insert(events, "close") end,
      }
    end)
    finally(function() reader:revert() end)
    do
      local replayer <close> = replayers.new {}
      replayer.schema =
        { t = { columns = { { name = "id", type = "integer" } }, key = { "id" } } }
      for id = 1, 6 do
        local key = row_formats.key("t", { id })
        replayer:look_up { low = key, high = key .. row_formats.ABOVE, limit = 1 }
        if id == 3 then replayers.before_fork() end
      end
    end
    assert.same({ "open", "close", "open", "close" }, events)
  end)
end)
