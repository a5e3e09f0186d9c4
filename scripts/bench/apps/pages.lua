-- The app of support/followers.lua: a page of 20 cards, as a SELECT and as a Lua query.
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = {
    cards = {
      columns = { board = "integer", id = "integer", title = "string", votes = "integer" },
      key = { "board", "id" },
    },
  },
  queries = { selected = "SELECT * FROM cards WHERE board = :board ORDER BY id LIMIT 20" },
}

fsm.declare = { selected = { arguments = { board = "integer" } } }

function fsm.queries.listed(_, args, ctx)
  local cards = {}
  for card in ctx.sql.range("cards", { board = args.board }, { limit = 20 }) do
    cards[#cards + 1] = card
  end
  return cards
end

function fsm.commands.fill(_, args, ctx)
  for id = 1, 100 do
    ctx.sql.put("cards", { board = args.board, id = id, title = "card " .. id, votes = 0 })
  end
end

function fsm.commands.vote(_, args, ctx)
  local card = ctx.sql.get("cards", { board = args.board, id = 1 })
  card.votes = card.votes + 1
  ctx.sql.put("cards", card)
end

return fsm
