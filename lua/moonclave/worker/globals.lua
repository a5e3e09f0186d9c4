-- Catches a forgotten `local` in a handler or a task, which would show one client's data to
-- another.
--
-- The app's files get an empty table as their _ENV, so every assignment to a global is intercepted
-- here, even if the global already exists. The values are stored in _G. Installed rocks use _G
-- directly, and are not restricted.
local M = {}
local shared -- the set of api.globals; nil until the app has started

-- Returns true if a file is being loaded. A handler may be the first to require a file.
local function requiring()
  for level = 3, math.huge do
    local frame = debug.getinfo(level, "S")
    if not frame or frame.what == "main" then return frame ~= nil end
  end
end

local function assign(_, name, value)
  local _, outside_handlers = coroutine.running()
  if shared and not (shared[name] or outside_handlers or requiring()) then
    error(
      (
        "%s is a global, which all requests share: declare it `local`, "
        .. "or list it in api.globals"
      ):format(name),
      2
    )
  end
  _G[name] = value
end

local environment = setmetatable(
  {},
  { __index = _G, __newindex = assign, __pairs = function() return pairs(_G) end }
)

---Intercepts the global assignments of an app's file, unless the file belongs to a rock. Takes and
---returns the results of a package searcher.
function M.watch(chunk, path)
  if type(chunk) == "function" and not path:find "^lua_modules/" then
    debug.setupvalue(chunk, 1, environment)
  end
  return chunk, path
end

---From now on, handlers and tasks may set only these globals.
---@param names string[]
function M.restrict(names)
  shared = {}
  for i, name in pairs(names) do
    if type(i) ~= "number" or type(name) ~= "string" then
      error('api.globals is a list of names: { "hits" }', 0)
    end
    shared[name] = true
  end
end

return M
