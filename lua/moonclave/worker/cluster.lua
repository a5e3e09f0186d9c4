-- Makes moonclave.cluster and moonclave.try from the functions of src/node/script/api/cluster.c.
-- lua/moonclave/kit/meta/cluster.lua documents the module.
local native, error_type = ...
local registry = debug.getregistry()

-- The C code finds these metatables by their names (src/node/script/api/internal.h).
local function define(name, metatable)
  metatable.__name, registry[name] = name, metatable
  return metatable
end

-- The cluster's errors and the app's own have different metatables, because an app's "timeout" does
-- not mean that the command's outcome is unknown.
local ERROR = define("moonclave.error", error_type {})
local REJECTION = define("moonclave.rejection", error_type {})

local classify_error = require "moonclave.worker.classify_error"
local error_kinds = require "moonclave.sandbox.error_kinds"
local modules = require "moonclave.worker.modules"
local surplus = require "moonclave.worker.surplus"
local PAUSE_MS, PAUSE_MS_MAX = 100, 10000
local LAST_TRY_MS = 200 -- before the action's timeout, so that its failure can name the error

local function may_repeat(err)
  if getmetatable(err) == ERROR then return classify_error(err) == "not_executed" end
  return error_kinds.kind_of(err) == "temporary"
end

-- Sends a request of an action, and repeats it while its error is temporary, because another
-- attempt would also repeat the action's earlier effects. The error is raised after the
-- request's own timeout_ms, or at the action's deadline.
registry["moonclave.action_request"] = function(send, deadline_ms, name, arguments, options)
  local own_ms = native.now_ms() + (options and options.timeout_ms or math.huge)
  local last_ms, pause_ms = math.min(own_ms, deadline_ms - LAST_TRY_MS), PAUSE_MS
  while true do
    local is_done, result = pcall(send, name, arguments, options)
    if is_done then return result end

    -- The origin matters, because a module's rejection that an action does not catch is a bug.
    local err, now_ms = result, native.now_ms()
    if getmetatable(err) == REJECTION then
      err.from_module = err.from_module or modules.owner_of(name)
    end
    if type(err) ~= "table" or not may_repeat(err) or now_ms >= last_ms then error(err, 0) end

    if pause_ms == PAUSE_MS then
      native.log(
        "warn",
        ("an action waits, because %s has met a temporary error: %s"):format(name, err)
      )
    end

    local wanted_ms = math.max(pause_ms, tonumber(err.retry_after_ms) or 0)
    native.sleep(math.min(wanted_ms, last_ms - now_ms))
    pause_ms = math.min(2 * pause_ms, PAUSE_MS_MAX)
  end
end

-- These reach the worker as rejections, but are not the app's reply.
local NOT_READY = { importing = true, index_not_ready = true }

-- Returns true for a rejection by the app or a module. Arguments that do not match their
-- declaration are not one, also in a nested call.
local function is_rejection(err)
  if type(err) ~= "table" then return false end
  local metatable = debug.getmetatable(err)
  if rawget(err, "code") == "bad_request" then
    if metatable == ERROR or type(rawget(err, "fields")) == "table" then return false end
  end
  if metatable == REJECTION then return not (NOT_READY[err.code] and err.status == 503) end
  if not (metatable and metatable.is_built_in) then
    return type(rawget(err, "code")) == "string" or type(rawget(err, "status")) == "number"
  end
  return err.code == "bad_request" or err.code == "unauthorized"
end

-- The rejections of a handler's commands that the cluster does not store, such as a limiter's 429.
-- src/node/script/api/retries.c adds them.
local unstored = setmetatable({}, { __mode = "k" })
registry["moonclave.unstored"] = unstored

local function results_of_try(is_done, ...)
  if is_done or is_rejection((...)) and not unstored[...] then return is_done, ... end
  error((...), 0)
end

local function try(f, ...)
  if type(f) ~= "function" and type(f) ~= "table" then -- A table may have __call.
    error("moonclave.try takes a function, and then its arguments", 2)
  end
  return results_of_try(pcall(f, ...))
end

local cluster = {
  command = native.command,
  query = native.query,
  admin = native.admin,
  http_status = native.http_status,
}

-- `of_app` makes the statement obey an import's locks (src/replicated/fsm/sql/selects.c).
function cluster.sql(statement, arguments, options, extra)
  surplus.check("cluster.sql", extra)
  if type(statement) ~= "string" then
    error("cluster.sql: the first argument is a SELECT", 2)
  end
  return native.sql("$sql", { sql = statement, arguments = arguments, of_app = true }, options)
end

for _, name in ipairs { "status", "members", "config" } do
  cluster[name] = function() return native.report(name) end
end

local library = native.library
local live_queries = setmetatable({}, { __mode = "k" })
library "moonclave/worker/live.lua"(
  cluster,
  library "moonclave/worker/live_iterator.lua"(),
  native,
  ERROR,
  REJECTION,
  live_queries
)
registry["moonclave.stream"] = library "moonclave/worker/stream.lua"(native, live_queries)

return cluster, try
