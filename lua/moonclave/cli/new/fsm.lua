-- @NAME@: the replicated state machine.
-- Every node runs these functions with the same log, and so has the same state.
-- Increase `version` when the structure of the state changes: `moonclave deploy` then calls
-- fsm.migrate(state, from_version), if you define it, which returns the converted state.
---@type moonclave.fsm
local fsm = { version = 1, commands = {}, queries = {} }

-- The arguments of the commands and queries. Other calls are rejected (400), and the error names
-- the argument.
local NAME = { type = "string", required = true, min = 1, max = 200 }
local COUNT = { type = "integer", required = true, min = 1, max = 1000000000 }
fsm.arguments = {
  add = { name = NAME, count = COUNT },
  take = { name = NAME, count = COUNT },
  get = { name = NAME },
  list = { after = "string", limit = { type = "integer", default = 100, min = 1, max = 1000 } },
}

-- The first state. `config` is the app_config of the node that started the cluster.
function fsm.init(config)
  return { items = {}, count_max = config.count_max or 1000000, webhook = config.webhook }
end

local function reject(code, message) return nil, { code = code, message = message } end

-- Commands change the state, through the log. They return the answer, or nil and an error to
-- reject.
function fsm.commands.add(state, command)
  local count = (state.items[command.name] or 0) + command.count
  if count > state.count_max then
    return reject("too_many", ("at most %d of an item"):format(state.count_max))
  end
  state.items[command.name] = count
  return { name = command.name, count = count }
end

function fsm.commands.take(state, command)
  local count = (state.items[command.name] or 0) - command.count
  if count < 0 then
    return reject("not_enough", ("there are %d"):format(count + command.count))
  end
  state.items[command.name] = count > 0 and count or nil
  return { name = command.name, count = count }
end

-- Queries read the state.
function fsm.queries.get(state, query)
  return { name = query.name, count = state.items[query.name] or 0 }
end

function fsm.queries.summary(state)
  return { kinds = count(state.items), webhook = state.webhook }
end

-- Up to `limit` items, in the order of their names, that follow the name `after`.
function fsm.queries.list(state, query)
  local list = {}
  local page = { after = query.after, limit = query.limit }
  for name, count in range(state.items, page) do
    list[#list + 1] = { name = name, count = count }
  end
  return list
end

return fsm
