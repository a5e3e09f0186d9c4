-- Extends the app of the upgrade specs for the clients in features.lua. The module `columns` has
-- the number of document columns, which is 0 for as long as the cluster's level lacks them.
local fsm = require "base"
local types = require "moonclave.types"

local function keep(state, id, value)
  state.deep = state.deep or { ids = {} }
  state.deep.value = value
  table.insert(state.deep.ids, id)
end

function fsm.commands.keep_deep(state, args)
  keep(state, args.id, args.value)
  return args.value
end

-- This command has flat arguments, so it reaches the log, and must fail on each node.
function fsm.commands.build_deep(state, args)
  local value = args.id
  for _ = 1, args.depth do
    value = { value }
  end
  keep(state, args.id, value)
  return value
end

-- The nodes diverge if their releases raise different errors.
function fsm.commands.catch_deep(state, args)
  local _, result = pcall(fsm.commands.build_deep, state, args)
  state.caught = result
  return result
end

function fsm.queries.echo_deep(_, args) return args.value end

function fsm.queries.deep_ids(state) return state.deep.ids end

if require "columns" == 0 then return fsm end

local columns = { id = "integer" }
for i = 1, require "columns" do
  columns["document" .. i] = types.optional(types.list "any")
end
fsm.sql.tables.documents = { key = { "id" }, columns = columns }
fsm.sql.queries.documents = "SELECT * FROM documents ORDER BY id"

function fsm.commands.insert_document(_, row, ctx) ctx.sql.insert("documents", row) end

return fsm
