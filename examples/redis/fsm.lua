-- Redis 7.0 as a state machine. Each family of commands has a file, in which the commands are in alphabetical order.
local blocking = require "blocking"
local keyspace = require "keyspace"
local registry = require "registry"

require "bits"
require "groups"
require "hashes"
require "keys"
require "lists"
require "server"
require "sets"
require "sort"
require "sorted_sets"
require "streams"
require "strings"
require "transactions"
require "scripting" -- last, because it reads the table of commands while it loads

local fsm = { version = 1, init = keyspace.init, commands = {}, queries = { ready = blocking.ready }, redis = {} }

for name, row in pairs(registry.commands) do
  local run = row.run
  local functions = row[1] == "command" and fsm.commands or fsm.queries
  fsm.redis[name] = { row[1], arity = row.arity, blocks = row.blocks }
  functions[name] = function(state, args, ctx, database)
    if database then return run(state, args, ctx, database) end
    registry.check(name, args) -- only the Redis door names a database, and checks the arguments
    return run(state, args, ctx, 0)
  end
end

return fsm
