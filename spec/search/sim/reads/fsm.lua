-- Counters in an SQL table. The state has the same counters, so each read can be checked.
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = {
    counters = {
      columns = { owner = "string", id = "integer", value = "integer" },
      key = { "owner", "id" },
    },
  },
}

function fsm.init() return { owners = { a = { [0] = 0 }, b = { [0] = 0 } }, wrong = 0 } end

local function expect(state, wanted, found)
  if wanted ~= found then state.wrong = state.wrong + 1 end
end

-- Returns the sum of an owner's counters in the table, and in the state.
local function sums(state, a, ctx)
  local of_rows, of_state = 0, 0
  for row in ctx.sql.range("counters", { owner = a.owner }, { reverse = a.id % 2 == 0 }) do
    of_rows = of_rows + row.id * row.value
  end
  for id, value in pairs(state.owners[a.owner]) do
    of_state = of_state + id * value
  end
  return of_rows, of_state
end

function fsm.commands.add(state, key, ctx)
  local row, own = ctx.sql.get("counters", key), state.owners[key.owner]
  expect(state, own[key.id], row and row.value)
  own[key.id] = (own[key.id] or 0) + 1
  if row then
    ctx.sql.update("counters", key, { value = row.value + 1 })
  else
    ctx.sql.put("counters", { owner = key.owner, id = key.id, value = 1 })
  end
  if key.id == 1 then -- Both timers fire in one entry.
    ctx.after(30, "add", { owner = key.owner, id = 3 })
    ctx.after(30, "add", { owner = key.owner, id = 4 })
  end
  if key.id == 2 then error { code = "rejected" } end
  return row and row.value
end

function fsm.commands.erase(state, a, ctx)
  ctx.sql.delete("counters", { owner = a.owner }, { from = a.id, to = a.id + 2 })
  for id = a.id, a.id + 2 do
    state.owners[a.owner][id] = nil
  end
  expect(state, sums(state, a, ctx))
end

-- spec/support/native/sim/rows.c looks for this text in the replies to queries.
local function checked(found, wanted)
  return found == wanted and (found or 0) or "the rows differ from the state"
end

function fsm.queries.sum(state, a, ctx) return checked(sums(state, a, ctx)) end

function fsm.queries.counter(state, key, ctx)
  local row = ctx.sql.get("counters", key)
  return checked(row and row.value, state.owners[key.owner][key.id])
end

-- This query does not read the state, so only a change of rows can update it when it is live.
function fsm.queries.rows(_, a, ctx)
  if a.id then return { ctx.sql.get("counters", a) } end
  local rows = {}
  for row in ctx.sql.range("counters", a.owner and { owner = a.owner } or "all", a.options) do
    rows[#rows + 1] = row
  end
  return rows
end

return fsm
