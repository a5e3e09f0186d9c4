-- The app of operator_spec.lua. The file `version.lua`, which versions.lua writes, says what this
-- version declares. Clients and the model use the first names of tables and columns.
--
-- The state has a journal of all deploys, writes and runs of background work. So the model learns
-- their order, and the outcomes that no client has heard of.
local fsm = require "moonclave.fsm" { version = 1 }
local version = require "version"

local mistake = version.mistake

local function table_name(own) return version[own].name end

local function column_name(own, column) return version[own].names[column] end

-- An import cannot append to the journal, so it leaves its number in `imported`. Log indexes
-- place the rejected imports between the entries.
local function record(state, seen, index)
  seen.index = index
  if state.imported then
    table.insert(state.journal, { number = state.imported, index = index })
  end
  state.imported = nil
  table.insert(state.journal, seen)
end

-- Adds what the model needs to follow the leases of jobs.
local function with_clock(seen, ctx)
  if version.work == "queue" then
    seen.term, seen.uptime = ctx.term, ctx.time - ctx.downtime
  end
  return seen
end

local function declare(own)
  local has = version[own]
  local declared = { key = { "id" }, columns = { id = "integer" }, indexes = {} }
  local function add(column, options)
    if not has[column] then return end
    if has[column] == "renamed" then options.renamed_from = column end
    declared.columns[column_name(own, column)] = options
  end
  local euros = column_name(own, "euros")
  add("email", { type = "string" })
  add("euros", { type = "integer" })
  add("note", { type = "string?" })
  add("size", { type = "integer", default = 7 })
  local function convert(row) return row[euros] * has.rate end
  add("paid", {
    type = "integer?",
    fill = has.fills and convert or nil,
    fill_from = has.fills and { euros } or nil,
  })
  add("cents", { type = "integer?", computed = not version.writes_cents and convert or nil })
  local refers = has.reference and mistake ~= "no reference"
  add("item", {
    type = "integer?",
    references = refers and table_name "items" or nil,
    on_delete = refers and has.reference or nil,
  })
  if has.unique then
    declared.indexes.by_email = {
      column_name(own, "email"),
      unique = mistake ~= "no unique index" or has.unique ~= "ignore_case",
      ignore_case = has.unique == "ignore_case" or nil,
    }
  end
  if has.note and has.search then
    declared.search =
      { column_name(own, "note"), ignore_accents = has.search == "ignore_accents" or nil }
  end
  declared.renamed_from = has.renamed and own or nil
  if version.reuses and version.parts then declared.renamed_from = nil end
  local frees_name = version.reuses and has.note and (has.size or version.forgets)
  if frees_name then declared.columns.note_2.renamed_from = nil end
  fsm.sql.tables[table_name(own)] = declared
end

for _, own in ipairs { "items", "parts" } do
  if version[own] then declare(own) end
end

local function with_names(own, given)
  local row = { id = given.id }
  for column, value in pairs(given) do
    if version[own][column] then row[column_name(own, column)] = value end
  end
  return row
end

local function read(own, id, ctx)
  local found, row = ctx.sql.get(table_name(own), { id = id }), {}
  for column, value in pairs(found or {}) do
    if version.reuses and column == "note" then column = "size" end
    row[column:match "^(.*)_2$" or column] = value
  end
  return found and row
end

local writes = {}

function writes.put(name, row, ctx)
  if mistake == "put replaces the row" then pcall(ctx.sql.delete, name, { id = row.id }) end
  ctx.sql.put(name, row)
end

function writes.update(name, row, ctx)
  local key = { id = row.id }
  row.id = nil
  if not ctx.sql.get(name, key) then error { code = "not_found" } end
  ctx.sql.update(name, key, row)
end

function writes.delete(name, row, ctx) ctx.sql.delete(name, { id = row.id }) end

-- Returns what the model needs to know about a write.
local function write(op, ctx)
  if not version[op.table] then return {} end
  local name, row = table_name(op.table), with_names(op.table, op.row)
  local seen = { before = read(op.table, row.id, ctx) }
  local ok, problem = pcall(writes[op.kind], name, row, ctx)
  if not ok then seen.rejection = type(problem) == "table" and problem.code or problem end
  return seen
end

-- Ends the command with index_not_ready while a new index is being built.
local function look_up(op, ctx)
  if not (version[op.table] and version[op.table].unique) then return {} end
  ctx.sql.get(
    table_name(op.table) .. ".by_email",
    { [column_name(op.table, "email")] = "nobody" }
  )
  return { has_index = true }
end

local function load_rows(op, ctx)
  for id = op.first, version[op.table] and op.last or 0 do
    local row = { id = id, email = "bulk" .. id, euros = id, note = "n" .. id }
    ctx.sql.put(table_name(op.table), with_names(op.table, row))
  end
  return {}
end

fsm.expected_errors = { version.expects and "already_paid" or nil }
if mistake == "an error deletes a timer" then table.insert(fsm.expected_errors, "not_found") end

local ERRORS = {
  already_paid = { code = "already_paid" },
  not_found = { code = "not_found" },
  internal = { code = "broken", status = 500 },
  busy = { code = "busy", status = 503 },
  bug = "a bug",
}

local function ring(state, op, ctx)
  local seen, index = { work = op.number, due = ctx.due, time = ctx.time }, ctx.index
  if not (version.raises and op.error) then return record(state, seen, index) end
  seen.error = op.error
  moonclave.on_rollback(function(restored) record(restored, copy(seen), index) end)
  error(ERRORS[op.error])
end

fsm.commands.ring = (version.ring or version.demands) and ring or nil
fsm.declare.ring = version.demands and { arguments = { added = "integer" } } or nil

local OPTIONS = {
  scheduler = { commands = { fsm.commands.ring and "ring" or "run" } },
  queue = { attempts = 2, retry_ms = 50 },
}
local module = version.module
  and fsm.use(version.work, require(version.module), OPTIONS[version.work])

-- These functions start the kinds of work in work.lua. If it repeats, they return its first time.
local starts = {}

function starts.ring(op, ctx, state) state.last_timer = ctx.after(op.delay_ms, "ring", op) end

function starts.every(op, ctx)
  ctx.every(op.period_ms, "ring", op)
  return ctx.time + op.period_ms
end

function starts.scheduler(op)
  local schedule =
    { cron = "* * * * * *", command = "ring", arguments = op, missed = op.missed }
  schedule.name = tostring(op.number)
  return module.set(schedule)
end

function starts.queue(op) assert(module.push { body = op, delay_ms = op.delay_ms }) end

function starts.workflows(op)
  module.start { id = tostring(op.number), name = "order", input = op }
end

if module and version.work == "workflows" then
  function module.define.order(flow, op)
    flow:command("hold", op, { compensation = "release" })
    flow:sleep(op.delay_ms)
    flow:command("ring", op)
  end
  function fsm.commands.hold() end
  function fsm.commands.release(state, step, ctx)
    record(state, { work = step.input.number, compensates = true }, ctx.index)
  end
end

-- Acts as an external worker for all ready jobs. After a "bug", it lets the lease expire.
local function run_jobs(state, ctx)
  local job = module.take { lease_ms = 200 }
  if not job then return end
  local problem = version.raises and job.body.error or nil
  record(state, { work = job.body.number, error = problem }, ctx.index)
  if not problem or problem == "busy" then
    module[problem and "fail" or "ack"] { id = job.id, token = job.token }
  elseif problem ~= "bug" then
    local answer = { key = job.key, token = job.token, error = ERRORS[problem] }
    module.work { answers = { answer }, take = 0 }
  end
  return run_jobs(state, ctx)
end

-- A module that keeps a value at once, and again when its timer fires.
local tally = { version = 1, commands = {} }

function tally.init() return { added = {}, fired = {} } end

function tally.commands.add(state, op, ctx)
  state.added[#state.added + 1] = op.number
  ctx.after(op.delay_ms, "fire", op.number)
end

function tally.commands.fire(state, number) state.fired[#state.fired + 1] = number end

tally = version.tally and fsm.use("tally", tally)

function fsm.commands.run(state, op, ctx)
  local seen = {}
  if op.kind == "tally" then
    if tally then tally.add(op) end
  elseif starts[op.kind] then
    seen.is_accepted = version.ring and (op.kind ~= version.work or module ~= nil)
    if seen.is_accepted then seen.due = starts[op.kind](op, ctx, state) end
  elseif op.kind ~= "nothing" then
    seen = (({ load = load_rows, lookup = look_up })[op.kind] or write)(op, ctx)
  end
  seen.number = op.number
  record(state, with_clock(seen, ctx), ctx.index)
  if module and version.work == "queue" and (op.kind == "lookup" or op.kind == "nothing") then
    run_jobs(state, ctx)
  end
end

function fsm.init() return { journal = {} } end

local function fill_again(ctx)
  for id = 1, version.items and version.items.paid and 4 or 0 do
    local row = read("items", id, ctx)
    local filled = row and { id = id, paid = row.euros * version.items.rate }
    if row then write({ kind = "update", table = "items", row = filled }, ctx) end
  end
end

function fsm.on_deploy(state, ctx)
  local seen = { version = version.number, is_rollback = ctx.is_rollback }
  record(state, with_clock(seen, ctx), ctx.index)
  if mistake == "a deploy fills again" then fill_again(ctx) end
  if mistake == "a rollback cancels a timer" and ctx.is_rollback and state.last_timer then
    ctx.cancel(state.last_timer)
  end
end

return fsm
