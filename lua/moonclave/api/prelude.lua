-- Adapts Lua for api.lua. The node runs this in each new Lua state, before the app.
-- luacheck: globals os.exit os.setlocale coroutine.create coroutine.resume coroutine.wrap
local WAIT, unpark, parked, watch = ...
setmetatable(parked, { __mode = "k" })

os.exit, os.setlocale = nil, nil -- they would affect all handlers

-- Lua seeds math.random with the second and an address. Where addresses are not randomized, workers that start
-- together would draw the same numbers.
do
  local entropy <close> = assert(io.open("/dev/urandom", "rb"))
  local first, second = string.unpack("i8i8", entropy:read(16))
  math.randomseed(first, second)
end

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

-- Runs the callbacks of luv that are due. Returns the timeout and the descriptor of its loop, unless that is empty.
local loaded = package.loaded
return function()
  local luv = loaded.luv
  if luv and luv.run "nowait" then return luv.backend_timeout(), luv.backend_fd() end
end
