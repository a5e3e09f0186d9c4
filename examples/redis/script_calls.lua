-- What a client's script sees: the table `redis`, and replies as Lua values in both directions. The
-- language itself, with cjson, cmsgpack, struct and bit, is moonclave.lua51.
--
-- A `run` has what one call of a script needs: state, ctx, database, read_only, denied (as
-- ctx.denied), and resp, which is 2 or 3. With `checked`, no call of the script skips `check`.
local keyspace = require "keyspace"
local lua51 = require "moonclave.lua51"
local parse = require "parse"
local registry = require "registry"

local calls = {}

local commands, fits, strings = registry.commands, registry.fits, lua51.strings
local type, math_type, tointeger, null = type, math.type, math.tointeger, null

local DEPTH_MAX = 20 -- how deeply the tables of a reply may nest
local NO_COUNT =
  "a script can return the result of PUBLISH, but cannot compute with it or compare it"
local NODE_COMMANDS = {}
for name in
  ([[AUTH CLIENT COMMAND CONFIG DISCARD HELLO INFO MULTI PSUBSCRIBE PUBSUB PUNSUBSCRIBE QUIT READONLY
  READWRITE RESET SUBSCRIBE UNSUBSCRIBE UNWATCH WAIT]]):gmatch "%S+"
do
  NODE_COMMANDS[name] = { arity = -1, noscript = true }
end

local function line_of(text) return (parse.shown(text):gsub("[\r\n]", " ")) end

local function trimmed(text) return (parse.shown(text):gsub("%f[\r\n][\r\n]+$", "")) end

local function rejection(message) return { err = "ERR " .. message } end

function calls.raise(message) error(rejection(message)) end

local raise = calls.raise

-- Returns a string or a number as a string, and nil for other values.
function calls.text(value)
  if type(value) == "number" then
    return value ~= value and "-nan" or ("%.14g"):format(value)
  end
  return type(value) == "string" and value or nil
end

-- `strings` charges for a long one
local function to_number(value) return strings(value) and tonumber(value) end

-- ---- from a command's reply to a script's value ----

local to_value

-- A list of strings needs no change.
local function to_list(items, resp)
  local list = items
  for i = 1, #items do
    local item = items[i]
    if item and type(item) ~= "string" or not item and resp == 3 then
      if list == items then list = table.move(items, 1, #items, 1, {}) end
      list[i] = to_value(item, resp)
    end
  end
  return list
end

local function to_pairs(flat, resp)
  local list = {}
  for i = 2, #flat, 2 do
    list[i // 2] = { to_value(flat[i - 1], resp), to_value(flat[i], resp) }
  end
  return list
end

local function to_map(flat, step)
  local map = {}
  for i = 1, #flat, step do
    map[to_value(flat[i], 3)] = step == 1 or to_value(flat[i + 1], 3)
  end
  return map
end

function to_value(reply, resp)
  if not reply or reply == null then
    if resp == 2 then return false end
    return nil
  end
  local kind = type(reply)
  if kind == "number" and math_type(reply) == "float" then
    return resp == 2 and strings(reply)[1] or { double = reply }
  end
  if kind ~= "table" or reply.ok or reply.err then return reply == true and 1 or reply end
  if reply[1] ~= nil then return to_list(reply, resp) end
  if reply.none or reply.block then return to_value(nil, resp) end
  -- Subscriptions are not replicated, so their number is known only to the node that writes the
  -- reply.
  if reply.receivers then
    return lua51.unknown({ receivers_of_publish = reply.receivers }, NO_COUNT)
  end
  if resp == 2 then
    return reply.keyed and to_pairs(reply.keyed, 2)
      or reply.text
      or to_list(reply.map or reply.set or reply.pairs or reply, 2)
  end
  if reply.map or reply.keyed then return { map = to_map(reply.map or reply.keyed, 2) } end
  if reply.text then return { verbatim_string = { format = "txt", string = reply.text } } end
  return reply.set and { set = to_map(reply.set, 1) } or to_pairs(reply.pairs or reply, 3)
end

-- ---- from a script's value to its reply ----

local to_reply

-- Returns the reply for a table that is not a list, and nil for a list.
local function to_named(value, resp, depth)
  if type(value.err) == "string" then return { err = line_of(trimmed(value.err)) } end
  if type(value.ok) == "string" then return { ok = line_of(value.ok) } end
  if type(value.receivers_of_publish) == "string" then
    return { receivers = value.receivers_of_publish }
  end
  if type(value.double) == "number" then return value.double end
  if type(value.double) == "table" and value.double.receivers_of_publish then
    return rejection(NO_COUNT)
  end
  if type(value.big_number) == "string" then
    return { big_number = (value.big_number:gsub("[\r\n]", " ")) }
  end
  local verbatim, list = value.verbatim_string, {}
  if
    type(verbatim) == "table"
    and type(verbatim.format) == "string"
    and type(verbatim.string) == "string"
  then
    return { text = verbatim.string }
  end
  local field = type(value.map) == "table" and "map" or type(value.set) == "table" and "set"
  if not field then return nil end
  for _, name in ipairs(lua51.keys(value[field])) do
    list[#list + 1] = to_reply(name, resp, depth + 2)
    if field == "map" then list[#list + 1] = to_reply(value.map[name], resp, depth + 2) end
  end
  return { [field] = list }
end

function to_reply(value, resp, depth)
  local kind = type(value)
  if kind == "string" then return value end
  if kind == "number" then
    return tointeger(value) or tointeger((math.modf(value))) or math.mininteger
  end
  if kind == "boolean" then return resp == 3 and { boolean = value } or value end
  if kind ~= "table" then return false end
  if depth > DEPTH_MAX then return rejection "reached lua stack limit" end
  local named = (
    value.err
    or value.ok
    or value.double
    or value.big_number
    or value.verbatim_string
    or value.map
    or value.set
    or value.receivers_of_publish
  ) and to_named(value, resp, depth)
  if named then return named end
  local size = 0
  while value[size + 1] ~= nil do
    size = size + 1
  end
  local list = parse.words(value, 1, size)
  for i = 1, size do
    if type(list[i]) ~= "string" then list[i] = to_reply(list[i], resp, depth + 1) end
  end
  return list
end

-- Returns the text of the error that a script has raised.
function calls.error_text(problem)
  if type(problem) ~= "table" then
    return line_of("ERR " .. (calls.text(problem) or tostring(problem)))
  end
  return line_of(calls.text(problem.err) or "ERR unknown error")
end

-- Runs a script or a function. `label` names it in errors. What it has written before an error
-- stays.
function calls.run(run, label, code, ...)
  local done, value, source, line = lua51.call(run, code, ...)
  if done then return to_reply(value, run.resp, 1) end
  return {
    err = line_of(
      ("%s script: %s, on %s:%s."):format(calls.error_text(value), label, source, line)
    ),
  }
end

-- ---- redis.call ----

local function failure(message, code)
  return { err = (code or "ERR") .. " " .. message, ignore_error_stats_update = true }
end

local function asks_to_block(args)
  for i = args[1]:upper() == "GROUP" and 4 or 1, #args do
    local word = args[i]:upper()
    if word == "BLOCK" or word == "STREAMS" then return word == "BLOCK" end
  end
end

-- SELECT changes the database for the rest of the script only.
local SELECT = {
  "query",
  arity = 2,
  run = function(_, args, _, _, run)
    local database = parse.integer(args[1])
    if database < 0 or database > 15 then parse.fail "DB index is out of range" end
    run.database = database
    return keyspace.OK
  end,
}

local function find_row(name)
  name = name:upper()
  return commands[name] or name == "SELECT" and SELECT or NODE_COMMANDS[name]
end

-- Returns the command's row, or nil and why a script cannot call it.
local function check(run, name, args)
  if name == nil and args and #args == 0 then
    return nil, "Please specify at least one argument for this redis lib call"
  end
  name = args and calls.text(name)
  if not name then return nil, "Lua redis lib command arguments must be strings or integers" end
  local row = find_row(name)
  if not row then return nil, "Unknown Redis command called from script" end
  if not fits(row.arity, #args + 1) then
    return nil, "Wrong number of args calling Redis command from script"
  end
  if row.noscript then return nil, "This Redis command is not allowed from script" end
  if run.read_only and row[1] == "command" and not name:upper():find "SCAN$" then
    return nil, "Write commands are not allowed from read-only scripts."
  end
  if row.blocks and name:find "^[Xx]" and asks_to_block(args) then
    return nil, name .. " command is not allowed with BLOCK option from scripts"
  end
  return row
end

local function is_denied(run, name)
  return run.denied ~= nil and run.denied[name:upper()] == true
end

local function run_checked(run, name, args)
  local row, why = check(run, name, args)
  if not row then error { message = why } end
  if is_denied(run, name) then error(registry.denial(name)) end
  return row.run(run.state, args, run.ctx, run.database, run)
end

local UNCHECKED = {} -- the rows that need no check but that of their arity
for name, row in pairs(commands) do
  if not (row.noscript or row.blocks) then
    UNCHECKED[name], UNCHECKED[name:lower()] = row, row
  end
end

-- Makes redis.call or redis.pcall. `failed` is called with the error.
local function caller(failed)
  return lua51.caller(UNCHECKED, run_checked, function(run, done, reply)
    if done then return to_value(reply, run.resp) end
    return failed(
      type(reply) == "table" and failure(reply.message, reply.code) or failure(reply)
    )
  end)
end

-- ---- the table `redis`: each function gets the run before the script's arguments ----

local redis = {
  LOG_DEBUG = 0,
  LOG_VERBOSE = 1,
  LOG_NOTICE = 2,
  LOG_WARNING = 3,
  REDIS_VERSION = "7.0.15",
  REDIS_VERSION_NUM = 0x07000f,
}

function redis.log(_, level, ...)
  if select("#", ...) == 0 then raise "redis.log() requires two arguments or more." end
  level = to_number(level) or raise "First argument must be a number (log level)."
  if not (level > -1 and level < 4) then raise "Invalid debug level." end
  if level >= 2 then log(table.concat(strings(...) or {}, " ")) end
end

-- While a library loads, its table `redis` has only these members.
calls.loading = {}
for name, value in pairs(redis) do
  calls.loading[name] = value
end

redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL =
  0, 1, 2, 2, 3

function redis.acl_check_cmd(run, name)
  name = calls.text(name)
    or raise "Please specify at least one argument for this redis lib call"
  if not find_row(name) then raise "Invalid command passed to redis.acl_check_cmd()" end
  return not is_denied(run, name)
end

redis.call = caller(error)

function redis.error_reply(_, text, more)
  if type(text) ~= "string" or more ~= nil then
    return rejection "wrong number or type of arguments"
  end
  text = trimmed(text):gsub("^%-", "")
  return text:find(" ", 1, true) and { err = text } or rejection(text)
end

redis.pcall = caller(function(problem) return problem end)

function redis.replicate_commands() return true end

-- Every write is replicated, whatever the script asks for.
function redis.set_repl(_, flags)
  if flags == nil then raise "redis.set_repl() requires two arguments." end
  flags = to_number(flags) or 0
  if flags < 0 or flags >= 4 then
    raise "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."
  end
end

function redis.setresp(run, version)
  if version == nil then raise "redis.setresp() requires one argument." end
  version = to_number(version)
  if version ~= 2 and version ~= 3 then raise "RESP version must be 2 or 3." end
  run.resp = math.tointeger(version)
end

function redis.sha1hex(_, ...)
  if select("#", ...) ~= 1 then raise "wrong number of arguments" end
  return lua51.sha1(calls.text(...) or "")
end

function redis.status_reply(_, text, more)
  return type(text) == "string" and more == nil and { ok = text }
    or rejection "wrong number or type of arguments"
end

calls.globals = lua51.globals { redis = redis }

return calls
