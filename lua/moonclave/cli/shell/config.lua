-- Reads a node's config file: a Lua file that returns a table. The file is meant as data: it runs
-- once, with string, table, math and os.getenv, and its steps are limited.
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local names = require "moonclave.base.names"

local M = {}

-- A file that needs more steps probably has an endless loop.
local STEPS_MAX, STEPS_PER_CALL = 10000000, 100000

local function environment()
  local globals = { _VERSION = _VERSION, os = { getenv = os.getenv } }
  for _, name in ipairs(names.LUA_FUNCTIONS) do
    globals[name] = _G[name]
  end
  for _, name in ipairs { "string", "table", "math" } do
    globals[name] = collections.merge({}, _G[name])
  end
  globals._G = globals

  -- An undefined name would be nil, and its key would vanish from the table.
  local is_assigned = {}
  return setmetatable(globals, {
    __newindex = function(_, name, value)
      is_assigned[name] = true
      rawset(globals, name, value)
    end,
    __index = function(_, name)
      if is_assigned[name] then return nil end
      error(("%s is not defined: put text in quotes, and write true or false"):format(name), 2)
    end,
  })
end

-- Raises an error for a table of which only a part would be read as a list.
local function check_list(path, name, list)
  local count = 0
  for _ in ipairs(list) do
    count = count + 1
  end
  for key in pairs(list) do
    local problem = math.type(key) ~= "integer"
        and ('must be a list, as in { "%s=...", ... }, but has the key %s'):format(key, key)
      or (key < 1 or key > count) and ("lacks item %d, which is nil"):format(count + 1)
    if problem then error(("%s: %s %s"):format(path, name, problem), 0) end
  end
end

local function run(path)
  local steps = 0
  local chunk, problem = loadfile(path, "t", environment())
  if not chunk then error(problem, 0) end
  debug.sethook(function()
    steps = steps + STEPS_PER_CALL
    if steps > STEPS_MAX then
      error(path .. " runs for too long: is there an endless loop?", 0)
    end
  end, "", STEPS_PER_CALL)
  local result, surplus = chunk()
  if type(result) ~= "table" then
    error(("%s must return a table, it returned %s"):format(path, type(result)), 0)
  end
  if surplus ~= nil then error(path .. " must return one table, and nothing after it", 0) end
  for name, value in pairs(result) do
    if type(value) == "table" and name ~= "app_config" then check_list(path, name, value) end
  end
  return result
end

-- Returns the file's table, and its source without a byte order mark.
-- Errors name the file and the line.
function M.read(path)
  local file, why = io.open(path)
  if not file then fail("not_found", "cannot read the config file %s", why) end
  local text = file:read "a" or ""
  file:close()
  if text:find "^\xff\xfe" then
    fail("script_error", "the config file %s is saved as UTF-16: save it as UTF-8", path)
  end
  local done, result = pcall(run, path)
  debug.sethook()
  -- Lua's message may quote any part of the file.
  if not done and (credentials.contains_secret(text) or credentials.redact(text) ~= text) then
    result = (
      "%s holds a secret, a token or a private key, so Lua's message is not shown: "
      .. "a config file returns a "
      .. "table, and names the secret's file in secret_file"
    ):format(path)
  end
  if not done then fail("script_error", "the config file is not valid: %s", result) end
  return result, (text:gsub("^\u{feff}", ""))
end

-- The flag of the commands that load an app without a cluster.
M.APP_FLAG =
  { "config", "a node's config file: give its app_config to the app", value = "FILE" }

return M
