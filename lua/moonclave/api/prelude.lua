-- Adapts Lua for api.lua. The node runs this in each new Lua state, before the app.
-- `native` has the functions of src/script/api, and WAIT is what they yield. Returns the function that loads the app,
-- and the one that runs the callbacks of luv.
-- luacheck: globals os.exit os.setlocale coroutine.create coroutine.resume coroutine.wrap moonclave null sleep print
local native, WAIT = ...
local unpark, watch, library = native.unpark, native.watch, native.library
local registry, loaded = debug.getregistry(), package.loaded

-- The C code finds these by their names (src/script/api/internal.h).
local parked = setmetatable({}, { __mode = "k" })
registry["moonclave.parked"] = parked
registry["moonclave.request"] = { __name = "moonclave.request", __index = { json = native.json } }

-- ---- errors ----

local tostring, type, metatable_of = tostring, type, debug.getmetatable -- the app may replace these globals

-- Returns a text like "conflict: the key has changed".
local function error_text(err)
  local kind = type(err.message)
  return tostring(err.code) .. ((kind == "string" or kind == "number") and ": " .. err.message or "")
end

registry["moonclave.to_text"] = function(err)
  local is_plain = type(err) == "table" and not (metatable_of(err) or {}).__tostring
  return is_plain and error_text(err) or tostring(err)
end

-- ---- globals ----

moonclave = { object = native.object, array = native.array, null = native.null, key = native.key, unkey = native.unkey }
null, sleep = native.null, native.sleep

function print(...) native.log("info", ...) end

os.exit, os.setlocale = nil, nil -- they would affect all handlers

-- Lua seeds math.random with the second and an address. Where addresses are not randomized, workers that start
-- together would draw the same numbers.
do
  local entropy <close> = assert(io.open("/dev/urandom", "rb"))
  local first, second = string.unpack("i8i8", entropy:read(16))
  math.randomseed(first, second)
end

-- ---- coroutines ----

-- Lets the script's own coroutines wait for the cluster: resume and wrap pass the host's wait outwards, and the reply
-- back inwards. So a generator can send a query.
local resume, yield, create = coroutine.resume, coroutine.yield, coroutine.create

local function pass(co, ok, first, ...)
  if ok and first == WAIT then return pass(co, resume(co, yield(first))) end
  return ok, first, ...
end

local function raise(ok, first, ...)
  if ok then return first, ... end
  error(first, 0)
end

function coroutine.resume(co, ...)
  if parked[co] then return unpark(co, ...) end -- a handler that waits for a callback of luv
  return pass(co, resume(co, ...))
end

function coroutine.create(f) return watch(create(f)) end

function coroutine.wrap(f)
  local co = watch(create(f))
  return function(...) return raise(pass(co, resume(co, ...))) end
end

-- ---- modules ----

loaded["moonclave.cluster"] = library "moonclave/api/cluster.lua"(native, error_text)
loaded["moonclave.http"] = library "moonclave/api/http.lua"(native.fetch, native.json, error_text)

local searchers, compile = package.searchers, load

-- The last two searchers find modules in C. src/script/api/modules.c says why these need care.
for i = #searchers - 1, #searchers do
  local search = searchers[i]
  searchers[i] = function(name)
    local open, path = search(name)
    if type(open) ~= "function" then return open end
    native.keep_module(path)
    return function(...) return native.call_on_main(open, ...) end, path
  end
end

local function search_app(name)
  local path, text = native.find(name)
  if not path then return ("no file '%s.lua' in the app"):format((name:gsub("%.", "/"))) end
  local chunk, problem = compile(text, "@" .. path, "t")
  return chunk or error(problem, 0), path
end

-- Runs the callbacks of luv that are due. Returns the timeout and the descriptor of its loop, unless that is empty.
local function turn()
  local luv = loaded.luv
  if luv and luv.run "nowait" then return luv.backend_timeout(), luv.backend_fd() end
end

local add_tasks = library "moonclave/api/tasks.lua"(native.add, native.report_tasks)
return library "moonclave/api/load.lua"(native.distance, native.add, add_tasks, search_app), turn
