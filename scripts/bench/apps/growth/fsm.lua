-- The app of growth.lua. It must also run on the release that the benchmark compares with.
local fsm = require "moonclave.fsm" { version = 1 }
local size = require "size"
local types = require "moonclave.types"

local commands, queries, declare = fsm.commands, fsm.queries, fsm.declare
local MONTH_MS = 30 * 24 * 3600 * 1000

function fsm.init() return { values = {}, writes = 0 } end

-- ---- the measured requests ----

declare.put = { arguments = { key = "string", value = "string" } }
function commands.put(state, args)
  state.values[args.key] = args.value
  state.writes = state.writes + 1
  return args.key
end

declare.lookup = { arguments = { key = "string", length = "integer" } }
function queries.lookup(state, args) return state.values[args.key]:sub(1, args.length) end

function queries.writes(state) return state.writes end

fsm.sql.tables.notes = { columns = { key = "string", value = "string" }, key = { "key" } }

declare.put_row = declare.put
function commands.put_row(state, args, ctx)
  ctx.sql.put("notes", args)
  state.writes = state.writes + 1
  return args.key
end

declare.note = { arguments = { key = "string" } }
fsm.sql.queries.note = "SELECT value FROM notes WHERE key = :key"

fsm.sql.tables.members = {
  columns = { id = "integer", team = "string", name = "string", email = "string" },
  key = { "id" },
  indexes = { by_team = { "team" } },
}

declare.members = { arguments = { team = "string" } }
fsm.sql.queries.members = "SELECT id, name, email FROM members WHERE team = :team ORDER BY id"

-- ---- data ----

-- `kind` is the number of teams, which are named like the keys of the load. The members of a team
-- are far apart in the table.
function commands.add_members(_, args, ctx)
  local teams = args.kind
  for id = args.from, args.to do
    ctx.sql.insert("members", {
      id = id,
      team = ("kv:k%08x"):format((id - 1) % teams),
      name = "Member " .. id,
      email = ("member%d@example.com"):format(id),
    })
  end
end

function commands.remind() end

function commands.add_timers(_, args, ctx)
  for i = args.from, args.to do
    ctx.after(MONTH_MS + i, "remind", { id = i })
  end
end

-- ---- workflows ----

-- The module declares many functions, so a small app does not have it.
if size.has_workflows then
  local flows = fsm.use("flows", require "moonclave.workflows")

  function flows.define.count(flow, calls)
    local total = 0
    for _ = 1, calls do
      total = flow:call("increment", total)
    end
    return total
  end

  function flows.define.agent(flow, turns)
    local messages = {}
    for turn = 1, turns do
      messages[#messages + 1] = { role = "user", content = "Continue with part " .. turn }
      messages[#messages + 1] = flow:call("model", { messages = messages })
    end
    return messages[#messages].content
  end

  function flows.define.approval(flow) return flow:wait("approved", MONTH_MS) end

  function commands.add_workflows(_, args)
    for i = args.from, args.to do
      flows.start { id = "open" .. i, name = "approval" }
    end
  end
end

-- ---- the rest of a large app ----

-- These names sort before the measured ones, which is the worst case for a linear search.
local ID = { id = "integer" }
local ITEM = { id = "integer", title = "string", owner = "string", price = "integer" }

for i = 1, size.resources + size.tables do
  fsm.sql.tables["extra" .. i] = { columns = ITEM, key = { "id" } }
end

for i = 1, size.resources do
  local name = "extra" .. i
  declare[name .. "_add"] = { arguments = ITEM }
  commands[name .. "_add"] = function(_, args, ctx) ctx.sql.insert(name, args) end
  declare[name .. "_delete"] = { arguments = ID }
  commands[name .. "_delete"] = function(_, args, ctx) ctx.sql.delete(name, args) end
  declare[name .. "_get"] = { arguments = ID, result = types.optional(ITEM) }
  queries[name .. "_get"] = function(_, args, ctx) return ctx.sql.get(name, args) end
  declare[name .. "_list"] = { arguments = ID, result = types.list(ITEM) }
  fsm.sql.queries[name .. "_list"] = ("SELECT * FROM %s WHERE id > :id LIMIT 20"):format(name)
end

for i = 1, size.modules do
  fsm.use("extra_queue" .. i, require "moonclave.queue")
end

return fsm
