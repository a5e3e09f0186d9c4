-- A file that is ahead of the state may come from another history: its node has diverged, or has
-- applied an entry that the cluster then skipped.
local fsm = require "native.machine"
local shell = require "support.shell"
local sql_file = require "native.sql_file"

local APP = fsm.bundle {
  ["fsm.lua"] = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { id = "integer", value = "string" }, key = { "id" } } } }
function fsm.commands.put(_, value, ctx) ctx.sql.put("t", { id = 1, value = value }) end
function fsm.commands.remember(state, value) state.value = value end
function fsm.commands.prepare(state, value) state.value, state.reads_first = value, true end
function fsm.commands.read(state, _, ctx)
  if state.reads_first then ctx.sql.range("t", "all")() end
  if state.value then ctx.sql.put("t", { id = 1, value = state.value }) end
  return ctx.sql.range("t", "all")().value
end
return fsm]],
}

describe("the read record of another history", function()
  local folder
  before_each(function() folder = shell.folder().path end)
  after_each(function() shell.remove(folder) end)

  -- Returns a file with these commands from entry 2 on, and the machine that has applied them.
  local function history(value, ...)
    shell.make_folders(folder .. "/" .. value)
    local file, machine = sql_file.new(folder .. "/" .. value), fsm.new()
    assert.equal("ok", machine:load(APP, {}, { index = 1 }))
    local batches = { machine:batch(1) }
    for i, command in ipairs { ... } do
      assert.equal("ok", machine:apply({ index = 1 + i }, command, value))
      batches[1 + i] = machine:batch(1 + i)
    end
    assert(file:run "open")
    assert(file:run("write", { index = #batches, bytes = table.concat(batches) }))
    return file, machine
  end

  for command, writer in pairs {
    put = "an earlier entry",
    remember = "the command itself",
    prepare = "the command, between two reads,",
  } do
    it("is not replayed if " .. writer .. " has written other rows", function()
      local wrong <close> = history("wrong", command, "read")
      local right <close>, machine = history("right", command)
      machine:set_run_limits(1 << 40)
      machine:follow_file(2, 2, function(is_repeated) return is_repeated and right or wrong end)
      assert.equal("right", (select(2, machine:apply({ index = 3 }, "read"))))
    end)
  end
end)
