-- Cards in lanes, for open_streams_spec.lua. Each query returns rows with the single column `v`.
-- A deploy changes VARIANT, and with it the query `changing` and the schema.
local VARIANT = 1

local fsm = require "moonclave.fsm" { version = 1 }

local function cards(condition)
  return "SELECT stamp AS v FROM cards WHERE " .. condition .. " ORDER BY v"
end

local function stamps(rows)
  local list = {}
  for row in rows do
    list[#list + 1] = { v = row.stamp }
  end
  table.sort(list, function(a, b) return a.v < b.v end)
  return list
end

local CHANGING = {
  cards "board = :n",
  cards "id = :n",
  "SELECT stamp AS v FROM tags WHERE board = :n ORDER BY v",
}

fsm.sql = {
  tables = {
    lanes = {
      key = { "id" },
      columns = { id = "integer", board = "integer?", stamp = "integer" },
    },
    tags = {
      key = { "id" },
      columns = { id = "integer", board = "integer?", stamp = "integer" },
    },
    cards = {
      key = { "lane", "id" },
      columns = {
        lane = { type = "integer", references = "lanes", on_delete = "cascade" },
        id = "integer",
        board = "integer?",
        owner = "string?",
        tag = { type = "integer?", references = "tags", on_delete = "set_null" },
        stamp = "integer",
        note = VARIANT == 2 and "string?" or nil,
      },
      indexes = { by_board = { "board" }, by_tag = { "tag" } },
    },
  },
  queries = {
    board = cards "board = :n",
    lane = cards "lane = :n",
    tag = cards "tag = :n",
    optional = cards ":n IS NULL OR board = :n",
    either = cards "board = :n OR lane = :n",
    mine = cards "owner = :user COLLATE NOCASE",
    my_board = cards "board = :n AND owner = :user",
    neighbours = cards "lane IN (SELECT lane FROM cards AS other WHERE other.board = :n)",
    joined = "SELECT c.stamp AS v FROM lanes l JOIN cards c ON c.lane = l.id "
      .. "WHERE l.board = :n ORDER BY v",
    unmatched = "SELECT l.stamp AS v FROM lanes l LEFT JOIN cards c ON c.lane = l.id "
      .. "AND c.board = :n WHERE c.id IS NULL ORDER BY v",
    union = "SELECT stamp AS v FROM tags WHERE board = :n UNION ALL " .. cards "board = :n",
    checked = {
      sql = cards "board = :n",
      check = function(_, args, ctx) return ctx.sql.get("tags", { id = args.n }) ~= nil end,
    },
    changing = CHANGING[VARIANT],
  },
}

function fsm.queries.lua_board(_, args, ctx)
  return stamps(ctx.sql.range("cards.by_board", { board = args.n }))
end

function fsm.queries.lua_lane(_, args, ctx)
  return stamps(ctx.sql.range("cards", { lane = args.n }))
end

-- Each call is the name of a function of ctx.sql followed by its arguments, or { "fail" }.
function fsm.commands.write(_, calls, ctx)
  for _, call in ipairs(calls) do
    if call[1] == "fail" then error { code = "failed", message = "as requested" } end
    ctx.sql[call[1]](table.unpack(call, 2))
  end
end

for name in pairs(fsm.sql.queries) do
  fsm.declare[name] =
    { access = "user", arguments = { n = name ~= "mine" and "integer?" or nil } }
end
fsm.declare.lua_board, fsm.declare.lua_lane = { access = "user" }, { access = "user" }

return fsm
