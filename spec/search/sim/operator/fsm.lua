-- The app of operator_spec.lua. The file `version.lua`, which versions.lua writes, says what this
-- version declares. Clients and the model use the first names of tables and columns.
--
-- The state has a journal of all deploys, writes and runs of timers. So the model learns their
-- order, and the outcomes that no client has heard of.
local fsm = require "moonclave.app" { version = 1 }
local version = require "version"

local mistake = version.mistake

local function table_name(own) return version[own].name end

local function column_name(own, column) return version[own].names[column] end

-- An import cannot append to the journal, so it leaves its number in `imported`.
local function record(state, seen)
  if state.imported then table.insert(state.journal, { number = state.imported }) end
  state.imported = nil
  table.insert(state.journal, seen)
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
  fsm.sql = fsm.sql or { tables = {}, queries = {} }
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

local function ring(state, op)
  if not (version.raises and op.error) then return record(state, { timer = op.number }) end
  local seen = { timer = op.number, error = op.error }
  moonclave.on_rollback(function(restored) record(restored, seen) end)
  error(ERRORS[op.error])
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

fsm.commands.ring = version.ring and ring or nil

function fsm.commands.run(state, op, ctx)
  local seen = {}
  if op.kind == "tally" then
    if tally then tally.add(op) end
  elseif op.kind == "ring" then
    if version.ring then state.last_timer = ctx.after(op.delay_ms, "ring", op) end
  elseif op.kind ~= "nothing" then
    seen = (({ load = load_rows, lookup = look_up })[op.kind] or write)(op, ctx)
  end
  seen.number = op.number
  record(state, seen)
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
  record(state, { version = version.number, is_rollback = ctx.is_rollback })
  if mistake == "a deploy fills again" then fill_again(ctx) end
  if mistake == "a rollback cancels a timer" and ctx.is_rollback and state.last_timer then
    ctx.cancel(state.last_timer)
  end
end

return fsm
