-- The app of the section `large_rows` of bulk.lua, which sets LARGE_ROWS unless the program is too
-- old. The keys are strings, and are written and read in a scattered order.
local LARGE_ROWS = nil

local fsm = { commands = {}, queries = {} }
local columns = { id = "string", text = "string" }
fsm.sql = { tables = { t = { columns = columns, key = { "id" }, large_rows = LARGE_ROWS } } }

local function id_of(i, rows) return ("key-%08d"):format(i * 7919 % rows) end

function fsm.commands.put(_, args, ctx)
  local text = ("x"):rep(args.bytes)
  for i = args.first, args.last do
    ctx.sql.put("t", { id = id_of(i, args.rows), text = text })
  end
end

-- Each query makes `count` reads, and returns the number of rows that it has found.
local function reads(read)
  return function(_, args, ctx)
    local found = 0
    for i = 1, args.count do
      found = found + read(ctx.sql, id_of(i * 104729, args.rows))
    end
    return found
  end
end

fsm.queries.get = reads(function(sql, id) return sql.get("t", { id = id }) and 1 or 0 end)
fsm.queries.miss = reads(
  function(sql, id) return sql.get("t", { id = id .. "x" }) and 1 or 0 end
)
fsm.queries.page = reads(function(sql, id)
  local found = 0
  for _ in sql.range("t", "all", { from = id, limit = 20 }) do
    found = found + 1
  end
  return found
end)

return fsm
