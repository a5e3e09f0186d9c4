-- A copy of workflows and the runner that no tool can recognise. Its files have other names, it has
-- no simulator plugin, and it keeps all its data one level deeper in the state. Whatever works with
-- this copy uses only the module interface.
local shell = require "support.shell"

local M = {}

local NESTING = [[
local make = require "fork.engine"

local function nested(functions, name)
  local inner = functions[name]
  functions[name] = inner and function(state, ...) return inner(state.nested, ...) end
end

return function(name, options)
  local module = make(name, options)
  for _, functions in ipairs { module.commands, module.queries, module.failures } do
    for own in pairs(functions) do
      nested(functions, own)
    end
  end
  for _, field in ipairs { "health", "on_deploy", "review" } do
    nested(module, field)
  end
  local init = module.init
  function module.init(...) return { nested = init(...) } end
  module.sim = nil
  return module
end]]

---The name by which an app requires the copy.
M.NAME = "fork"

---Returns the text of each file of the copy, by its path within an app.
function M.files()
  local files = { ["fork/init.lua"] = NESTING }
  for from, to in pairs { workflows = "engine", runner = "dispatcher" } do
    local folder = "lua/moonclave/modules/" .. from
    for name in shell.must("ls %s", folder):gmatch "[%w_]+%.lua" do
      if name ~= "sim.lua" and name ~= "meta.lua" then
        local text = shell.read(folder .. "/" .. name)
        text = text:gsub('"moonclave%.workflows', '"fork.engine')
        text = text:gsub('"moonclave%.runner', '"fork.dispatcher')
        files[("fork/%s/%s"):format(to, name)] = "-- check: ignore file\n" .. text
      end
    end
  end
  return files
end

return M
