-- Tells luacov which lines of an app run in the test kit. luacov's own hook does not see them,
-- because fsm.lua, api.lua and policy.lua run in other Lua states (src/replicated/vm/lines.h).
local core = require "moonclave.simcore"
local fsm = require "moonclave.fsmcore"

local M = {}

-- luacov's hook takes the file name from its caller, so this code is loaded under each file's name.
local COUNTER = "local hook, line = ...; hook('line', line)"

local by_bundle, by_vm = {}, {} -- each value has an app's counters, by chunk name

local function watch(hook)
  local function on_load(vm, bundle) by_vm[vm] = by_bundle[bundle] end
  local function on_line(vm, chunk_name, line)
    local counter = by_vm[vm] and by_vm[vm][chunk_name]
    if counter then counter(hook, line) end
  end
  core.watch_lines(on_load, on_line)
end

---If luacov is loaded, counts the lines of this app from now on, without those of its rocks.
---@param path string|table  the app's folder or only file; a table of files is not counted
---@param bundle string
function M.include(path, bundle)
  local runner = package.loaded["luacov.runner"]
  if not runner or type(path) ~= "string" then return end
  if not next(by_bundle) then watch(runner.debug_hook) end
  local folder <close> = io.open(path .. "/.")
  local counters = {}
  for file in pairs((fsm.files(bundle))) do
    if file:find "%.lua$" and not file:find "^lua_modules/" then
      local on_disk = folder and path:gsub("/*$", "/", 1) .. file or path
      counters["@" .. file] = load(COUNTER, "@" .. on_disk)
    end
  end
  by_bundle[bundle] = counters
end

---Stops counting in a child process, whose counts would only cost time.
function M.stop()
  if not package.loaded["luacov.runner"] then return end
  debug.sethook()
  core.watch_lines()
end

return M
