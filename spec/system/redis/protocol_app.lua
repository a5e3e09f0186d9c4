-- The app that protocol_spec.lua runs.
local fsm = { commands = {}, queries = {} }
local commands, queries = fsm.commands, fsm.queries
function fsm.init() return { keys = {}, jobs = {} } end
function commands.SET(state, args, _, database)
  state.keys[database .. args[1]] = args[2]
  return { ok = "OK" }
end
function queries.GET(state, args, _, database) return state.keys[database .. args[1]] end
function commands.INCR(state)
  state.n = (state.n or 0) + 1
  return state.n
end
function commands.REJECT(state, _, ctx)
  state.n = -1
  ctx.publish("news", "never")
  error { code = "sold_out", message = "none\r\nleft" }
end
function commands.SESSION(_, _, ctx) return ctx.session end
function commands.LOOP(state)
  state.n = -1
  while true do
  end
end
function queries.VALUE(_, args) return load("return " .. args[1])() end
function commands.PUBLISH(_, args, ctx)
  ctx.publish(args[1], args[2])
  moonclave.savepoint(function() -- luacheck: ignore 113
    ctx.publish(args[1], "undone")
    error "no"
  end, tostring)
  return { receivers = args[1] }
end
function commands.PUSH(state, args)
  table.insert(state.jobs, args[1])
  return true
end
function queries.ready(state) return #state.jobs > 0 end
function commands.TAKE(state, args)
  return #state.jobs > 0 and { table.remove(state.jobs, 1), args[2] }
    or {
      block = "ready",
      timeout = tonumber(args[1]),
      retry = { args[1], "again" },
      otherwise = { none = true },
    }
end
function queries.always() return true end
function commands.NEVER(_, args)
  return { block = args[1], timeout = tonumber(args[2]), otherwise = "over" }
end
function commands.STAY(state, args)
  if args.ended then
    state.keys["0ended"] = args.ended
    return args.ended
  end
  return {
    block = "ready",
    timeout = tonumber(args[1]),
    expired = { ended = "expired" },
    abandoned = { ended = "abandoned " .. args[2] },
  }
end
function commands.WATCH(_, keys) return keys[1] ~= "bad" and keys or error "no token" end
function commands.EXEC(_, args)
  if args.requests[1] and args.requests[1][1] == "SESSION" then return args.databases end
  return { args.tokens, args.requests }
end
fsm.redis = {
  SET = { "command", arity = 3 },
  GET = { "query", arity = 2 },
  INCR = "command",
  REJECT = "command",
  LOOP = "command",
  VALUE = "query",
  PUBLISH = "command",
  PUSH = "command",
  TAKE = { "command", arity = -2, blocks = true },
  WATCH = "command",
  EXEC = "command",
  SESSION = "command",
  NEVER = { "command", blocks = true },
  STAY = { "command", blocks = true },
}
return fsm
