-- How a replay reads its copy of the SQL tables.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local replayers = require "moonclave.cli.rows.replayer"
local replicas = require "moonclave.replica"
local row_formats = require "moonclave.rows"
local shell = require "support.shell"
local fsm = require "moonclave.fsmcore"

local APP = [[
local t = { columns = { id = "integer", odd = "boolean" }, key = { "id" } }
return { commands = {}, sql = { tables = { t = t } } }]]

-- Returns the bytes of a tables.db with the rows 1 to 6.
local function new_file()
  local machine, folder <close> = fsm.new(), shell.folder()
  assert.equal(
    "ok",
    machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, { index = 1, term = 1 })
  )
  local tables = machine:sql().tables
  local changes = row_formats.schema_change(channel.pack(tables))
  for id = 1, 6 do
    local row = { _index = 1, _number = id, id = id, odd = id % 2 == 1 }
    changes = changes .. row_formats.put_change("t", tables.t, row)
  end
  replicas.new():write_rows(folder.path, changes)
  return shell.read(folder.path .. "/tables.db")
end

describe("a replayer", function()
  local replayer, opened, selected

  before_each(function()
    local bytes = new_file()
    opened, selected = spy.on(row_formats, "open"), spy.on(archive, "select")
    replayer = replayers.new {}
    replayer:restore { index = 0, copy = function(write) write(bytes) end }
  end)

  after_each(function()
    replayer:__close()
    opened:revert()
    selected:revert()
  end)

  local function look_up(low, high, limit, reverse)
    local index, bytes, has_more = replayer:look_up {
      base = 7,
      low = row_formats.key("t", { low }),
      high = row_formats.key("t", { high }) .. row_formats.ABOVE,
      limit = limit,
      reverse = reverse,
    }
    assert.equal(7, index)
    local rows = {}
    for i, row in ipairs((channel.unpack(bytes))) do
      rows[i] = row[3] .. " " .. tostring(row[4])
    end
    return { table.concat(rows, ", "), has_more }
  end

  it("finds the rows of a range in both directions", function()
    assert.same({ "2 false, 3 true", true }, look_up(2, 5, 2))
    assert.same({ "5 true, 4 false", false }, look_up(4, 5, 3, true))
    assert.same({ "", false }, look_up(7, 9, 1))
  end)

  it("keeps its tables open between lookups, but not for a child process", function()
    for id = 1, 6 do
      assert.matches("^" .. id, look_up(id, id, 1)[1])
      if id == 3 then replayers.before_fork() end
    end
    assert.spy(opened).was.called(2)
    assert.spy(selected).was.not_called() -- A SELECT would be compiled, and start a thread.
  end)
end)
