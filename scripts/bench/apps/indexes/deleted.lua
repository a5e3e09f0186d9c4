-- Events that are deleted by ranges of their keys. One index has the order of the keys, and the
-- other one is scattered.
-- luacheck: read globals moonclave
local fsm = { commands = {}, sql = { tables = {} } }

fsm.sql.tables.events = {
  columns = { id = "integer", time = "integer", user = "integer", text = "string" },
  key = { "id" },
  indexes = { ordered = { "time" }, scattered = { "user" } },
}

fsm.sql.queries = { written = "SELECT id FROM events LIMIT 1" }

function fsm.init() return { count = 0 } end

function fsm.commands.fill(state, count, ctx)
  for id = state.count + 1, state.count + count do
    ctx.sql.put("events", { id = id, time = id, user = id * 7919 % 100003, text = "an event" })
  end
  state.count = state.count + count
end

-- Deletes all events in so many `ranges`, and reads the `index`. The deletes are rolled back, so
-- the file keeps its rows for the next round.
function fsm.commands.read(state, args, ctx)
  local size = math.ceil(state.count / args.ranges)
  local _, outcome = moonclave.savepoint(function()
    for from = 1, state.count, size do
      ctx.sql.delete("events", {}, { id = { from = from, to = from + size - 1 } })
    end
    error(ctx.sql.range("events." .. args.index, "all")() and "a row is left" or "empty", 0)
  end, tostring)
  assert(outcome == "empty", outcome)
end

return fsm
