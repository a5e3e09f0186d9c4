-- Commands without keys. The Redis port itself answers those about the connection, such as HELLO
-- and SUBSCRIBE.
local parse = require "parse"
local registry = require "registry"

registry.query("ECHO", 2, function(_, args) return args[1] end)

registry.query("PING", -1, function(_, args)
  if args[2] then parse.arity "ping" end
  return args[1] or { ok = "PONG" }
end)

registry.command("PUBLISH", 3, function(_, args, ctx)
  ctx.publish(args[1], args[2])
  return { receivers = args[1] }
end)

registry.query(
  "TIME",
  1,
  function(_, _, ctx) return { tostring(ctx.time // 1000), tostring(ctx.time % 1000 * 1000) } end
)
