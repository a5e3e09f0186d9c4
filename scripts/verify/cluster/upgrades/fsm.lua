-- Extends the app of the upgrade specs, which work.lua provides as `base`. The module `release` has
-- the number of this deploy, or 0 for the cluster's first app, and the number of document columns.
local fsm = require "base"
local release = require "release"

local step = release.step

local BATCH_ROWS, BATCH_MS = 5, 100
local ALARMS, ALARM_MS = 3600, 1000

-- The first rows have negative ids, and each change of the load adds a row with a positive id.
local notes = { key = { "id" }, columns = { id = "integer", code = "string", text = "string" } }
fsm.sql.tables.notes = notes
if step >= 1 then
  notes.columns.passes = "integer?"
  fsm.sql.queries.passes = [[SELECT coalesce(passes, 0) AS passes, count(*) AS count
    FROM notes WHERE id < 0 GROUP BY 1]]
end
if step >= 2 then
  notes.indexes = { by_code = { "code", unique = true } }
  notes.search = { "text" }
  fsm.declare.search = { arguments = { word = "string" } }
  fsm.sql.queries.search = [[SELECT
    (SELECT count(*) FROM notes_search(words(:word))) AS found,
    (SELECT count(*) FROM notes WHERE instr(text, :word)) AS scanned]]
end

local commands, change = fsm.commands, fsm.commands.change

function commands.change(state, op, ctx)
  change(state, op, ctx)
  ctx.sql.insert("notes", { id = state.counts.changes, code = op.value, text = "written" })
end

function commands.insert(_, row, ctx) ctx.sql.insert("notes", row) end

-- The duration of the upgrades is unknown, so this sets an alarm for each second of the next hour.
function commands.prepare(state, args, ctx)
  state.work = { allowed = 0, filled = 0, rows = args.rows, rung = {} }
  for n = 1, args.rows do
    ctx.sql.insert(
      "notes",
      { id = -n, code = "old" .. n, text = "pending São Paulo ₽" .. n }
    )
  end
  for n = 1, ALARMS do
    ctx.after(n * ALARM_MS, "old_alarm", n)
  end
end

function commands.set(state, fields)
  for name, value in pairs(fields) do
    state.work[name] = value
  end
end

function fsm.queries.work(state) return state.work end

-- ---- the tables of imports.lua and features.lua ----

fsm.sql.tables.imported = { key = { "id" }, columns = { id = "integer", text = "string" } }
fsm.sql.queries.imported = "SELECT count(*) AS count FROM imported WHERE text = 'row ' || id"

if release.columns > 0 then
  local columns = { id = "integer" }
  for i = 1, release.columns do
    columns["document" .. i] = { type = "list", items = "any", default = { i } }
  end
  fsm.sql.tables.documents = { key = { "id" }, columns = columns }
  fsm.sql.queries.documents = "SELECT * FROM documents ORDER BY id"

  function commands.insert_document(_, row, ctx) ctx.sql.insert("documents", row) end
end

-- ---- timers that fail on demand ----

function commands.old_alarm(state, number)
  assert(not state.work.is_broken, "broken on purpose")
  table.insert(state.work.rung, number)
end

function commands.new_alarm(state) commands.old_alarm(state, 0) end

function commands.set_alarm(_, _, ctx) ctx.after(1, "new_alarm") end

-- ---- a backfill that the app runs itself, in timers ----

-- It idles after `allowed` rows, so that each stage has a share on a machine of any speed.
function commands.backfill(state, args, ctx)
  local work, after = state.work, args.after
  if work.filled < work.allowed then
    for row in ctx.sql.range("notes", "all", { after = after, limit = BATCH_ROWS }) do
      row.passes, row.text = (row.passes or 0) + 1, (row.text:gsub("pending", "filled"))
      ctx.sql.put("notes", row)
      work.filled, after = work.filled + 1, { id = row.id }
    end
  end
  if work.filled < work.rows then ctx.after(BATCH_MS, "backfill", { after = after }) end
end

function fsm.migrate(state, from_version, ctx)
  if from_version == 1 then ctx.after(0, "backfill", {}) end
  return state
end

return fsm
