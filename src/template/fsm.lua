-- @NAME@: the state machine, which counts the items in stock.
-- Every node applies the same commands in the same order, so all nodes have the same state.
--
-- When you change the structure of the state, increase `version` and define fsm.migrate.
-- When you change fsm.declare, run `moonclave types . --language lua` to tell your editor.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

local NAME = { type = "string", min = 1, max = 200 }
local COUNT = { type = "integer", min = 1, max = 1000000 }
local LIMIT = { type = "integer", default = 100, min = 1, max = 1000 }
local ITEM = { name = "string", count = "integer" }

-- Declares who may call each function, what it accepts, and what it returns. A field is required
-- unless its type ends in ? or it has a default. Wrong arguments are rejected with the status 400.
fsm.declare = {
  add = { access = "write", arguments = { name = NAME, count = COUNT }, result = ITEM },
  take = { access = "write", arguments = { name = NAME, count = COUNT }, result = ITEM },
  get = { access = "read", arguments = { name = NAME }, result = ITEM },
  list = {
    access = "read",
    arguments = { after = "string?", limit = LIMIT },
    result = types.list(ITEM),
  },
}

-- Returns the state of a new cluster.
function fsm.init() return { items = {} } end

-- Adds items to the stock, and returns the new count.
function fsm.commands.add(state, args)
  local count = (state.items[args.name] or 0) + args.count
  state.items[args.name] = count
  return { name = args.name, count = count }
end

-- Takes items from the stock, and returns the new count.
function fsm.commands.take(state, args)
  local count = (state.items[args.name] or 0) - args.count
  if count < 0 then
    -- This rejects the command. A rejected command never changes the state.
    error { code = "not_enough", message = "there is not enough in stock" }
  end
  state.items[args.name] = count > 0 and count or nil
  return { name = args.name, count = count }
end

-- Returns the count of one item.
function fsm.queries.get(state, args)
  return { name = args.name, count = state.items[args.name] or 0 }
end

-- Returns a page of items, sorted by name. To get the next page, pass the last name as `after`.
function fsm.queries.list(state, args)
  local items = {}
  for name, count in range(state.items, { after = args.after, limit = args.limit }) do
    table.insert(items, { name = name, count = count })
  end
  return items
end

return fsm
