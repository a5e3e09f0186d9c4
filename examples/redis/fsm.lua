-- Redis 7.0 as a state machine. Each family of commands has a file in commands/, with the commands
-- in alphabetical order.
local blocking = require "blocking"
local keyspace = require "keyspace"
local registry = require "registry"

require "commands.bits"
require "commands.groups"
require "commands.hashes"
require "commands.keys"
require "commands.lists"
require "commands.server"
require "commands.sets"
require "commands.sort"
require "commands.sorted_sets"
require "commands.streams"
require "commands.strings"
require "commands.transactions"
require "commands.scripting" -- last, because it reads the table of commands while it loads

local fsm = require "moonclave.app" { version = 1 }
fsm.init, fsm.redis = keyspace.init, {}
fsm.commands = { overdue = blocking.overdue }
fsm.queries = { ready = blocking.ready, served = blocking.served }

-- Only the Redis port names a database, and checks the arguments.
local function query_of(name, run)
  return function(state, args, ctx, database)
    if not database then registry.check(name, args) end
    return run(state, args, ctx, database or 0)
  end
end

-- Waiting clients are served after the whole command, also if that is a transaction or a script.
local function command_of(name, run, blocks, overdraft)
  return function(state, args, ctx, database)
    local reply
    if not database then registry.check(name, args) end
    if overdraft then ctx.overdraw(overdraft) end
    if blocks and database then
      reply = blocking.attempt(run, state, args, ctx, database)
    else
      reply = run(state, args, ctx, database or 0)
    end
    if state.signaled then blocking.serve(state, ctx) end
    return reply
  end
end

for name, row in pairs(registry.commands) do
  fsm.redis[name] =
    { row[1], arity = row.arity, blocks = row.blocks, dispatches = row.dispatches }
  if row[1] == "command" then
    fsm.commands[name] = command_of(name, row.run, row.blocks, row.overdraft)
  else
    fsm.queries[name] = query_of(name, row.run)
  end
end

return fsm
