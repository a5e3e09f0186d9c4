-- EVAL, FCALL and the commands that keep their code. script_calls.lua has what the code sees.
--
-- state.scripts maps a SHA-1 to { text, writes }. state.functions has `libraries`, which maps a
-- name to { text, functions }, and `owners`, which maps the name of a function, in lower case, to
-- that of its library. Nothing stays in memory between calls, so FCALL runs its library's text
-- again to get the function.
local calls = require "script_calls"
local keyspace = require "keyspace"
local lua51 = require "moonclave.lua51"
local parse = require "parse"
local registry = require "registry"
local scanning = require "scanning"

local fail, raise = parse.fail, calls.raise

local NO_SCRIPT, RUNS_SCRIPT = { noscript = true }, { noscript = true, dispatches = true }
local FLAGS = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" }
local IS_FLAG = {}
for _, flag in ipairs(FLAGS) do
  IS_FLAG[flag] = true
end
local BAD_NAME = "Library names can only contain letters, numbers, "
  .. "or underscores(_) and must be at "
  .. "least one character long"

-- Returns the keys and the other arguments, which follow args[2].
local function split(args, message)
  local size = parse.integer(args[2], message)
  if size > #args - 2 then fail "Number of keys can't be greater than number of args" end
  if size < 0 then fail "Number of keys can't be negative" end
  return parse.words(args, 3, size + 2), parse.words(args, size + 3, #args)
end

-- `writes` is true or false if the code has flags, and nil if it has none.
local function run_of(state, ctx, database, read_only, writes)
  if read_only and writes then
    fail "Can not execute a script with write flag using *_ro command."
  end
  local denied = ctx.denied
  read_only = read_only or writes == false
  return {
    state = state,
    ctx = ctx,
    database = database,
    resp = 2,
    read_only = read_only,
    denied = denied,
    checked = read_only or denied ~= nil,
    globals = calls.globals,
    name = "@user_script",
  }
end

-- ---- scripts ----

local function is_writer(text)
  local words = (text:match "^(#![^\n]*)\n" or fail "Invalid script shebang"):gmatch "%S+"
  local engine, writes = words(), true
  if engine ~= "#!lua" then fail("Unexpected engine in script shebang: " .. engine) end
  for word in words do
    local flags = word:match "^flags=(.*)" or fail("Unknown lua shebang option: " .. word)
    for flag in flags:gmatch(flags == "" and "." or "[^,]*") do
      if not IS_FLAG[flag] then fail("Unexpected flag in script shebang: " .. flag) end
      writes = writes and flag ~= "no-writes"
    end
  end
  return writes
end

local function store_script(state, text)
  local sha = lua51.sha1(text)
  if state.scripts and state.scripts[sha] then return sha end
  local script = { text = text }
  if text:sub(1, 2) == "#!" then script.writes = is_writer(text) end
  local problem = lua51.check(text, "@user_script")
  if problem then fail("Error compiling script (new function): " .. problem) end
  state.scripts = state.scripts or {}
  state.scripts[sha] = script
  return sha
end

local function evaluator(by_sha, read_only)
  return function(state, args, ctx, database)
    if by_sha and #args[1] ~= 40 then
      fail("No matching script. Please use EVAL.", "NOSCRIPT")
    end
    local keys, others = split(args)
    local sha = by_sha and args[1]:lower() or store_script(state, args[1])
    local scripts = state.scripts
    local script = scripts and scripts[sha]
      or fail("No matching script. Please use EVAL.", "NOSCRIPT")
    local run = run_of(state, ctx, database, read_only, script.writes)
    run.variables = { KEYS = keys, ARGV = others }
    return calls.run(run, sha, script)
  end
end

-- ---- libraries of functions ----

local function described(fields)
  if type(fields) ~= "table" then
    raise(
      "calling redis.register_function with a single argument is only applicable to Lua table "
        .. "(representing named arguments)."
    )
  end
  local kinds =
    { function_name = "string", description = "string", callback = "function", flags = "table" }
  for _, field in ipairs(lua51.keys(fields)) do
    local kind = kinds[field] or raise "unknown argument given to redis.register_function"
    if field == "flags" and type(fields.flags) ~= kind then
      raise "flags argument to redis.register_function must be a table representing function flags"
    end
    if type(fields[field]) ~= kind then
      raise(("%s argument given to redis.register_function must be a %s"):format(field, kind))
    end
  end
  local flags = {}
  for _, flag in ipairs(fields.flags or {}) do
    flags[IS_FLAG[flag] and flag or raise "unknown flag given"] = true
  end
  return fields.function_name
    or raise "redis.register_function must get a function name argument",
    fields.callback or raise "redis.register_function must get a callback argument",
    flags,
    fields.description
end

function calls.loading.register_function(run, ...)
  local size, name, callback = select("#", ...), ...
  local flags, description = {}, nil
  if not run.callbacks then
    raise "redis.register_function can only be called on FUNCTION LOAD command"
  end
  if size < 1 or size > 2 then raise "wrong number of arguments to redis.register_function" end
  if size == 1 then
    name, callback, flags, description = described(name)
  end
  name = calls.text(name) or raise "first argument to redis.register_function must be a string"
  if type(callback) ~= "function" then
    raise "second argument to redis.register_function must be a function"
  end
  if not name:find "^[%w_]+$" then raise(BAD_NAME) end
  if run.callbacks[name:lower()] then raise "Function already exists in the library" end
  run.callbacks[name:lower()] = callback
  run.functions[name:lower()] = { name = name, flags = flags, description = description }
end

local LOADING = lua51.globals({ redis = calls.loading }, true)

-- Runs a library's text. Returns its callbacks and their descriptions, by their names in lower
-- case.
local function open_library(code)
  local run = { globals = LOADING, name = "@user_function", callbacks = {}, functions = {} }
  local done, problem = lua51.call(run, code)
  if not done then fail("Error registering functions: " .. calls.error_text(problem)) end
  return run.callbacks, run.functions
end

local function library_name(text)
  if text:sub(1, 2) ~= "#!" then fail "Missing library metadata" end
  local words = (text:match "^(#![^\n]*)\n" or fail "Invalid library metadata"):gmatch "%S+"
  local engine, name = words():sub(3), nil
  for word in words do
    if word:sub(1, 5):lower() ~= "name=" then fail("Invalid metadata value given: " .. word) end
    if name then fail "Invalid metadata value, name argument was given multiple times" end
    name = word:sub(6)
  end
  if not name then fail "Library name was not given" end
  if not name:find "^[%w_]+$" then fail(BAD_NAME) end
  if engine:lower() ~= "lua" then fail(("Engine '%s' not found"):format(engine)) end
  return name
end

local function functions_of(state) return state.functions or { libraries = {}, owners = {} } end

local function remove_library(all, name)
  for lower in pairs(all.libraries[name].functions) do
    all.owners[lower] = nil
  end
  all.libraries[name] = nil
end

local function caller(read_only)
  return function(state, args, ctx, database)
    local all, lower = functions_of(state), args[1]:lower()
    local library = all.libraries[all.owners[lower] or fail "Function not found"]
    local about, keys, others =
      library.functions[lower], split(args, "Bad number of keys provided")
    local run = run_of(state, ctx, database, read_only, not about.flags["no-writes"])
    return calls.run(
      run,
      about.name,
      open_library(library)[lower] or fail "Function not found",
      keys,
      others
    )
  end
end

-- ---- subcommands: { arity, run } ----

local function flusher(field, message)
  return function(state, args)
    local mode = (args[2] or "SYNC"):upper()
    if args[3] and field == "functions" then parse.misused("FUNCTION", args) end
    if args[3] or mode ~= "SYNC" and mode ~= "ASYNC" then fail(message) end
    state[field] = nil
    return keyspace.OK
  end
end

-- A script ends by itself, at the latest when its budget is spent, and no other command runs
-- meanwhile.
local KILL = { 2, function() fail("No scripts in execution right now.", "NOTBUSY") end }

local SCRIPT = { KILL = KILL }

SCRIPT.EXISTS = {
  -3,
  function(state, args)
    local found = {}
    for i = 2, #args do
      found[i - 1] = state.scripts and state.scripts[args[i]:lower()] and 1 or 0
    end
    return found
  end,
}

SCRIPT.FLUSH = { -2, flusher("scripts", "SCRIPT FLUSH only support SYNC|ASYNC option") }

SCRIPT.LOAD = { 3, function(state, args) return store_script(state, args[2]) end }

local FUNCTION = { KILL = KILL }

FUNCTION.DELETE = {
  3,
  function(state, args)
    if not functions_of(state).libraries[args[2]] then fail "Library not found" end
    remove_library(state.functions, args[2])
    return keyspace.OK
  end,
}

FUNCTION.FLUSH = { -2, flusher("functions", "FUNCTION FLUSH only supports SYNC|ASYNC option") }

local function describe_library(name, library, with_code)
  local functions = {}
  for _, about in pairs(library.functions) do
    local flags = {}
    for _, flag in ipairs(FLAGS) do
      flags[#flags + 1] = about.flags[flag] and { ok = flag }
    end
    functions[#functions + 1] = {
      map = {
        "name",
        about.name,
        "description",
        about.description or false,
        "flags",
        { set = flags },
      },
    }
  end
  local fields = { "library_name", name, "engine", "LUA", "functions", functions }
  if with_code then
    fields[7], fields[8] = "library_code", library.text
  end
  return { map = fields }
end

FUNCTION.LIST = {
  -2,
  function(state, args)
    local list, at, with_code, pattern = {}, 2, false, nil
    while args[at] do
      if not with_code and args[at]:upper() == "WITHCODE" then
        with_code, at = true, at + 1
      elseif not pattern and args[at]:upper() == "LIBRARYNAME" then
        pattern, at = args[at + 1] or fail "library name argument was not given", at + 2
      else
        fail("Unknown argument " .. parse.shown(args[at]))
      end
    end
    local matches = scanning.matcher((pattern or "*"):lower())
    for name, library in pairs(functions_of(state).libraries) do
      if matches(name:lower()) then
        list[#list + 1] = describe_library(name, library, with_code)
      end
    end
    return list
  end,
}

FUNCTION.LOAD = {
  -3,
  function(state, args)
    for i = 2, #args - 1 do
      if args[i]:upper() ~= "REPLACE" then
        fail("Unknown option given: " .. parse.shown(args[i]))
      end
    end
    local text, all = args[#args], functions_of(state)
    local name = library_name(text)
    if all.libraries[name] and #args == 2 then
      fail(("Library '%s' already exists"):format(name))
    end
    local problem = lua51.check(text, "@user_function")
    if problem then fail("Error compiling function: " .. problem) end
    local _, functions = open_library(text)
    if not next(functions) then fail "No functions registered" end
    for lower, about in pairs(functions) do
      if (all.owners[lower] or name) ~= name then
        fail(("Function %s already exists"):format(about.name))
      end
    end
    if all.libraries[name] then remove_library(all, name) end
    all.libraries[name] = { text = text, functions = functions }
    for lower in pairs(functions) do
      all.owners[lower] = name
    end
    state.functions = all
    return name
  end,
}

-- ---- commands ----

registry.command("EVAL", -3, evaluator(false, false), RUNS_SCRIPT)
-- a command, because it stores its script
registry.command("EVAL_RO", -3, evaluator(false, true), RUNS_SCRIPT)
registry.command("EVALSHA", -3, evaluator(true, false), RUNS_SCRIPT)
registry.query("EVALSHA_RO", -3, evaluator(true, true), RUNS_SCRIPT)
registry.command("FCALL", -3, caller(false), RUNS_SCRIPT)
registry.query("FCALL_RO", -3, caller(true), RUNS_SCRIPT)
registry.command("FUNCTION", -2, registry.subcommands("FUNCTION", FUNCTION), NO_SCRIPT)
registry.command("SCRIPT", -2, registry.subcommands("SCRIPT", SCRIPT), NO_SCRIPT)
