-- Extends the app of the upgrade specs, which work.lua provides as `base`. The module `release` has
-- the number of this deploy, or 0 for the cluster's first app, and the number of document columns.
-- luacheck: read globals null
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

-- ---- for selects.lua, imports.lua and features.lua ----

-- It looks up the newest note again for each row.
fsm.declare.long = { arguments = { rows = "integer" } }
fsm.sql.queries.long = [[WITH RECURSIVE
  numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < :rows),
  seen AS (SELECT n, (SELECT max(id) FROM notes WHERE id > -n) AS newest FROM numbers)
  SELECT sum(n) AS sum, min(newest) AS lowest, max(newest) AS highest,
    (SELECT count(*) FROM changes) AS changes FROM seen]]

for _, name in ipairs { "imported", "replaced", "large" } do
  fsm.sql.tables[name] = { key = { "id" }, columns = { id = "integer", text = "string" } }
end
fsm.sql.queries.imported = [[SELECT count(*) AS count, max(id) AS last,
  sum(text = 'row, "№ ' || id || '"') AS correct FROM imported]]
fsm.sql.queries.replaced = "SELECT * FROM replaced ORDER BY id"
fsm.sql.queries.large = "SELECT * FROM large"

fsm.sql.tables.loans = {
  key = { "id" },
  columns = { id = "integer", ends = "integer?" },
  indexes = { by_end = { "ends" } },
}

local function loans_in(ctx, bounds)
  local ids = {}
  for row in ctx.sql.range("loans.by_end", "all", bounds) do
    ids[#ids + 1] = row.id
  end
  return table.concat(ids, " ")
end

-- The client sends the bounds, and the error is caught, or else `finalize` would stop for them. The
-- state keeps all outcomes, so the hashes differ if a node changes its rule at another entry.
function commands.sweep(state, bounds, ctx)
  ctx.sql.put("loans", { id = 1 })
  ctx.sql.put("loans", { id = 2, ends = 3 })
  ctx.sql.put("loans", { id = 3, ends = 9 })
  local from = bounds.from == "null" and null or bounds.from
  local _, outcome = pcall(loans_in, ctx, { from = from, to = bounds.to })
  state.sweeps = state.sweeps or {}
  state.sweeps[outcome] = (state.sweeps[outcome] or 0) + 1
  return outcome
end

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
