-- A simulated process of api.lua, for the workers of seeded runs (runners.lua). It has coroutines
-- that sleep on virtual time, and loads the same files as a node does: worker/attempts.lua and the
-- app's copy of the runner. Each process has its own copies of them.
local collections = require "moonclave.base.collections"
local json = require "moonclave.json"

local M = {}

local Process = {}
Process.__index = Process

local function chunk_of(name)
  for _, search in ipairs(package.searchers) do
    local chunk = search(name)
    if type(chunk) == "function" then return chunk end
  end
  error("the program has no module " .. name)
end

---Returns the chunk of a file in moonclave/worker, which takes the node's functions as its
---arguments.
function M.api_chunk(name) return chunk_of("moonclave.worker." .. name) end

local function precedes(a, b)
  if type(a) ~= type(b) then return type(a) < type(b) end
  return (type(a) == "string" or type(a) == "number") and a < b
end

-- The order of Lua's own `pairs` differs between runs, so a seed could not be repeated with it.
local function sorted_pairs(subject)
  local position = 0
  local keys = collections.keys(subject, precedes)
  return function()
    repeat
      position = position + 1
    until keys[position] == nil or subject[keys[position]] ~= nil
    if keys[position] ~= nil then return keys[position], subject[keys[position]] end
  end
end

-- ---- coroutines ----

---Makes a coroutine runnable after `ms`, in place of the time for which it was waiting.
function Process:wake(thread, ms)
  self.wakes = self.wakes + 1
  self.waiting[thread] = { due_ms = self.now_ms + (ms or 0), order = self.wakes }
end

---Starts a coroutine, which first runs after the caller waits. Returns the coroutine.
function Process:spawn(body)
  local thread = coroutine.create(body)
  self:wake(thread)
  return thread
end

---Suspends the calling coroutine for `ms`, or until Process:wake.
function Process:sleep(ms)
  self:wake(coroutine.running(), ms)
  coroutine.yield()
end

---Returns true if the coroutine will run again: it was not cancelled, and the process is alive.
function Process:is_waiting(thread) return not self.is_over and self.waiting[thread] ~= nil end

---Ends another coroutine, and closes its to-be-closed variables.
function Process:cancel(thread)
  self.waiting[thread] = nil
  assert(coroutine.close(thread))
end

local function first_waiting(self)
  local thread, first
  for candidate, one in pairs(self.waiting) do
    if
      not first
      or one.due_ms < first.due_ms
      or one.due_ms == first.due_ms and one.order < first.order
    then
      thread, first = candidate, one
    end
  end
  return thread, first and first.due_ms
end

---Runs the coroutines until the virtual time `until_ms`, or until `is_over` is set. Raises their
---errors.
function Process:run(until_ms)
  while not self.is_over do
    local thread, due_ms = first_waiting(self)
    if not thread or due_ms > until_ms then break end
    self.now_ms, self.waiting[thread] = due_ms, nil
    local fine, problem = coroutine.resume(thread)
    if not fine then error(debug.traceback(thread, problem), 0) end
  end
  self.now_ms = until_ms
end

-- ---- files ----

---Loads a Lua module in this process. The app's files come before those of the program.
function Process:require(name)
  if self.loaded[name] then return self.loaded[name] end
  local path = name:gsub("%.", "/") .. ".lua"
  if not self.files[path] then path = "lua_modules/share/lua/5.4/" .. path end
  local text = self.files[path]
  local chunk = text and assert(load(text, "@" .. path, "t")) or chunk_of(name)
  debug.setupvalue(chunk, 1, self.globals)
  self.loaded[name] = chunk(name)
  return self.loaded[name]
end

---Returns a process that starts at the virtual time `now_ms`. `files` has the app's texts by path,
---and `loaded` the Lua modules that stand in for those of a node. The process has the function
---`drain(ms)`, which returns when its attempts have ended or were released.
function M.new(now_ms, files, loaded)
  local self = setmetatable(
    { now_ms = now_ms, files = files, loaded = loaded, waiting = {}, wakes = 0 },
    Process
  )

  local native = {
    sleep = function(ms) self:sleep(ms) end,
    spawn = function(body) return self:spawn(body) end,
    cancel = function(thread) self:cancel(thread) end,
    now_ms = function() return self.now_ms end,
    begin_action = function() end,
    has_epoch_ended = function() return false end,
    report_error = function() end,
    log = function(level, text) assert(level ~= "error", text) end,
  }

  local function same(value) return value end
  self.globals = setmetatable({
    require = function(name) return self:require(name) end,
    pairs = sorted_pairs,
    sleep = native.sleep,
    null = json.decode "null",
    moonclave = { array = same, object = same },
  }, { __index = _G })

  local chunk = M.api_chunk "attempts"
  debug.setupvalue(chunk, 1, self.globals)
  local attempts, receive = chunk(native)
  loaded["moonclave.worker.attempts"], loaded["moonclave.json"] = attempts, json
  function self.drain(ms) receive(0, ms) end
  return self
end

return M
