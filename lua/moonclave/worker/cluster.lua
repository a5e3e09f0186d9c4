-- Makes moonclave.cluster from the functions of src/script/api/cluster.c.
-- lua/moonclave/kit/meta/cluster.lua documents it.
local native, error_text = ...
local registry = debug.getregistry()

-- The C code finds these metatables by their names (src/script/api/internal.h).
local function define(name, metatable)
  metatable.__name, registry[name] = name, metatable
  return metatable
end

-- The cluster's errors and the app's own have different metatables, because an app's "timeout" does
-- not mean that the command's outcome is unknown.
local ERROR = define("moonclave.error", { __tostring = error_text })
local REJECTION = define("moonclave.rejection", { __tostring = error_text })

local cluster = {
  command = native.command,
  query = native.query,
  admin = native.admin,
  log = native.log,
  http_status = native.http_status,
}

function cluster.sql(statement, arguments, options)
  if type(statement) ~= "string" then
    error("cluster.sql: the first argument is a SELECT", 2)
  end
  return native.sql("$sql", { sql = statement, arguments = arguments }, options)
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

return cluster
