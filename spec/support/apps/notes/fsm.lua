-- An app for the specs of SELECTs.
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = {
    notes = {
      columns = {
        owner = "string",
        n = "integer",
        text = "string?",
        done = "boolean?",
        share = "number?",
        raw = "bytes?",
      },
      key = { "owner", "n" },
    },
    events = { columns = { n = "integer", padding = "string?" }, key = { "n" } },
  },
  queries = {
    notes = "SELECT n, text, done, share, raw FROM notes WHERE owner = :owner AND n > "
      .. ":after ORDER BY n",
    first = "SELECT n FROM notes WHERE owner = :owner ORDER BY n LIMIT :limit",
    mine = "SELECT n FROM notes WHERE owner = :user ORDER BY n -- not :this",
    page = "SELECT n FROM notes WHERE owner = :owner AND n > coalesce(:from, "
      .. "0) ORDER BY n LIMIT :limit",
    event = "SELECT n FROM events WHERE n = :n",
    secret = "SELECT n FROM notes WHERE owner = 'root'",
    events = "SELECT count(*) AS count FROM EVENTS",
    joined = "SELECT count(*) AS count FROM events JOIN Notes USING (n)",
    slowly = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 300000) "
      .. "SELECT (SELECT count(*) FROM events) AS count, count(*) AS work FROM c",
    feed = "SELECT _index, _number, n FROM events WHERE (_index, _number) > (:index, :number) "
      .. "ORDER BY _index, _number LIMIT 7",
    endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT count(*) "
      .. "AS count FROM c",
    overflows = "SELECT abs(-9223372036854775807 - 1) AS x",
  },
}

fsm.declare = {
  notes = { arguments = { owner = "string?", after = "integer" } },
  page = {
    arguments = {
      owner = "string?",
      from = "integer?",
      limit = { type = "integer", default = 2, max = 50 },
    },
  },
  feed = { arguments = { index = "integer", number = "integer" } },
  event = { arguments = { n = "integer" } },
  mine = { access = "user" },
  secret = { access = "admin" },
}

function fsm.init() return { events = 0 } end

function fsm.commands.note(_, row, ctx) ctx.sql.put("notes", row) end

-- Adds `count` events, and returns the number of the last. With `padding`, the same rows are
-- written again and again.
function fsm.commands.emit(state, a, ctx)
  local padding = a.padding and ("x"):rep(a.padding)
  for i = 1, a.count do
    if not padding then state.events = state.events + 1 end
    ctx.sql.put("events", { n = padding and -i or state.events, padding = padding })
  end
  return state.events
end

return fsm
