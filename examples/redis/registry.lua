-- The one table of commands. Each family's file adds its rows; fsm.lua, EXEC and scripts read them.
--
-- A row's `run(state, args, ctx, database)` gets the arguments without the command's name, as
-- strings. It returns a reply or raises { code, message }. It checks before it writes: EXEC and
-- scripts catch errors, and roll nothing back.
local parse = require "parse"

local registry = { commands = {} }

-- A full state rejects only the commands that have the flag `denyoom` in Redis. The others may add
-- to the state here, so they get an overdraft (ctx.overdraw). Finding keys gets the larger one, so
-- that expiries cannot use it up.
local OVERDRAFTS = {}
for percent, names in pairs {
  [100] = "HSCAN SCAN SSCAN WATCH ZSCAN",
  [75] = [[BLMPOP BLPOP BRPOP BZMPOP BZPOPMAX BZPOPMIN DEL EXPIRE EXPIREAT FLUSHALL FLUSHDB GETDEL GETEX HDEL LMPOP LPOP
    LREM LTRIM MOVE PERSIST PEXPIRE PEXPIREAT PUBLISH RENAME RENAMENX RPOP SCRIPT SMOVE SPOP SREM SWAPDB UNLINK XACK
    XAUTOCLAIM XCLAIM XDEL XREADGROUP XTRIM ZMPOP ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK
    ZREMRANGEBYSCORE]],
} do
  for name in names:gmatch "%S+" do
    OVERDRAFTS[name] = percent
  end
end

local function adder(kind)
  return function(name, arity, run, flags)
    assert(not registry.commands[name], name .. " is defined twice")
    flags = flags or {}
    local row = {
      kind,
      arity = arity,
      run = run,
      blocks = flags.blocks,
      noscript = flags.noscript,
      dispatches = flags.dispatches,
      overdraft = OVERDRAFTS[name],
    }
    registry.commands[name] = row -- check: ignore (rows are added only while the app loads)
  end
end

-- (NAME, arity, run, flags). The arity counts the name, and a negative one is a minimum. A query
-- cannot write. A row with the flag `dispatches` runs other rows, and must reject those in
-- ctx.denied.
registry.command = adder "command"
registry.query = adder "query"

-- Whether `size` words, the name included, are right for this arity.
function registry.fits(arity, size) return size == arity or arity < 0 and size >= -arity end

-- The error for a command that api.access does not allow to the client.
function registry.denial(name)
  return {
    code = "NOPERM",
    message = ("this user has no permissions to run the '%s' command"):format(name:lower()),
  }
end

-- The `run` of a command with subcommands. `rows`: NAME -> { arity, run }; the arity counts both
-- names.
function registry.subcommands(name, rows)
  return function(state, args, ctx, database)
    local row = rows[args[1]:upper()]
      or parse.fail(
        ("unknown subcommand '%s'. Try %s HELP."):format(parse.shown(args[1]):sub(1, 128), name)
      )
    if not registry.fits(row[1], #args + 1) then
      parse.arity((name .. "|" .. args[1]):lower())
    end
    return row[2](state, args, ctx, database)
  end
end

-- Returns the row for a request that the Redis port has not checked, or raises.
function registry.check(name, args)
  local row = registry.commands[name]
  local good = row and type(args) == "table" and registry.fits(row.arity, #args + 1)
  for i = 1, good and #args or 0 do
    good = good and type(args[i]) == "string"
  end
  if good then return row end
  error {
    code = "bad_request",
    message = ("%s takes a list of strings, as in Redis"):format(name),
  }
end

return registry
