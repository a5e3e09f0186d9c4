-- The app of support/datasets.lua, which deploys it with or without the rules, and with either key.
local RULES = false
local KEY = "id"

local fsm = { commands = {}, queries = {} }

local users = {
  columns = {
    id = "integer",
    team = RULES and { type = "integer", references = "teams" } or "integer",
    email = "string",
    name = "string",
    note = "string",
    time = "integer",
  },
  key = { KEY },
  indexes = RULES and { by_email = { "email", unique = true } } or nil,
}

fsm.sql = {
  tables = {
    users = users,
    teams = { columns = { id = "integer" }, key = { "id" } },
    guests = { columns = { id = "integer" }, key = { "id" } },
  },
  queries = { user = "SELECT * FROM users WHERE id = :id" },
}

fsm.declare = { user = { arguments = { id = "integer" } } }

function fsm.init() return { people = {} } end

function fsm.commands.add_teams(_, args, ctx)
  for id = 1, args.count do
    ctx.sql.insert("teams", { id = id })
  end
end

function fsm.commands.add_user(_, user, ctx) ctx.sql.insert("users", user) end

function fsm.commands.visit(_, visit, ctx) ctx.sql.insert("guests", visit) end

function fsm.queries.page(_, args, ctx)
  local rows = {}
  for row in ctx.sql.range("users", "all", { from = args.id, limit = 20 }) do
    rows[#rows + 1] = row
  end
  return rows
end

return fsm
