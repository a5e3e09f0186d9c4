-- The app of operator_spec.lua. The file `version.lua`, which versions.lua writes, says what this
-- version declares. Clients and the model use the first names of tables and columns.
--
-- The state has a journal of all deploys and writes. So the model learns their order, and the
-- outcomes that no client has heard of.
local fsm = require "moonclave.app" { version = 1 }
local version = require "version"

local mistake = version.mistake

local function table_name(own)
  if version.reuses and own == "parts" then return "items" end
  return version[own].renamed and own .. "_2" or own
end

local function column_name(own, column)
  if version.reuses and column == "size" then return "note" end
  local renamed = version[own][column] == "renamed"
  return renamed and column .. "_2" or column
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
  add("cents", {
    type = "integer?",
    fill_from = { euros },
    fill = function(row) return row[euros] * 100 end,
  })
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

-- A module that keeps a value at once, and again when its timer fires.
local tally = { version = 1, commands = {} }

function tally.init() return { added = {}, fired = {} } end

function tally.commands.add(state, op, ctx)
  state.added[#state.added + 1] = op.number
  ctx.after(op.delay_ms, "fire", op.number)
end

function tally.commands.fire(state, number) state.fired[#state.fired + 1] = number end

tally = version.tally and fsm.use("tally", tally)

if version.ring then
  function fsm.commands.ring(state, number) state.rung[#state.rung + 1] = number end
end

function fsm.commands.run(state, op, ctx)
  local seen = {}
  if op.kind == "tally" then
    if tally then tally.add(op) end
  elseif op.kind == "ring" then
    if version.ring then ctx.after(op.delay_ms, "ring", op.number) end
  else
    seen = (({ load = load_rows, lookup = look_up })[op.kind] or write)(op, ctx)
  end
  seen.number = op.number
  state.journal[#state.journal + 1] = seen
end

function fsm.init() return { journal = {}, rung = {} } end

function fsm.on_deploy(state) state.journal[#state.journal + 1] = { version = version.number } end

return fsm
