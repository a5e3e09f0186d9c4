-- The REPL's `require`. It finds the modules and rocks in the app's folder on this machine. It does
-- not load the cluster's copies of them, because the REPL has no sandbox.
--
-- Libraries such as inspect.lua and cjson read tables without metamethods, and so cannot read the
-- handles of state.lua. A library's functions therefore get copies of the state's tables.
local json = require "moonclave.json"
local state = require "moonclave.cli.repl.state"

local M = {}

local PATH =
  "@/?.lua;@/?/init.lua;@/lua_modules/share/lua/5.4/?.lua;@/lua_modules/share/lua/5.4/?/init.lua;"
local CPATH = "@/lua_modules/lib/lua/5.4/?.so;"

local originals = {} -- the module for which each proxy stands

local function with_copies(f)
  return function(...)
    local arguments = table.pack(...)
    for i = 1, arguments.n do
      arguments[i] = originals[arguments[i]] or state.bare(arguments[i])
    end
    return f(table.unpack(arguments, 1, arguments.n))
  end
end

-- A class gets no proxy, because it must remain the metatable of its objects.
local function proxy_of(module)
  if type(module) == "function" then return with_copies(module) end
  if type(module) ~= "table" or rawget(module, "__index") then return module end
  local call = with_copies(module)
  local proxy = setmetatable({}, {
    __index = function(_, name)
      local value = module[name]
      return type(value) == "function" and with_copies(value) or value
    end,
    __newindex = module,
    __call = function(_, ...) return call(...) end,
    __pairs = function() return pairs(module) end,
    __len = function() return #module end,
  })
  originals[proxy] = module
  return proxy
end

-- Returns true if the module has code. A module of plain data needs no proxy.
local function has_functions(module)
  if type(module) ~= "table" or getmetatable(module) then return true end
  for _, value in next, module do
    if type(value) == "function" then return true end
  end
  return false
end

-- Puts `require` into `env`. Its first call adds the app's `folder` to Lua's search paths.
function M.install(env, folder)
  local has_paths = false
  local proxies = {
    -- This encoder needs the metatables that tell an empty object from an empty list.
    [json] = {
      decode = json.decode,
      decode_plain = json.decode_plain,
      encode = function(value) return json.encode(state.plain(value)) end,
    },
  }

  function env.require(name)
    if not has_paths then
      has_paths = true
      package.path = PATH:gsub("@", { ["@"] = folder }) .. package.path
      package.cpath = CPATH:gsub("@", { ["@"] = folder }) .. package.cpath
    end

    local module = require(name)
    proxies[module] = proxies[module] or has_functions(module) and proxy_of(module) or module
    return proxies[module]
  end
end

return M
