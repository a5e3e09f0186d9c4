-- A busted helper, which .busted names: starting a process is an error in the specs of spec/unit.
local busted = require "busted"
local uv = require "luv"

local is_unit = false

busted.subscribe({ "file", "start" }, function(file)
  is_unit = file.name:find "spec/unit/" ~= nil
  return nil, true
end)

for library, name in pairs { [io] = "popen", [os] = "execute", [uv] = "spawn" } do
  local start = library[name]
  library[name] = function(...)
    if is_unit then error("a spec in spec/unit starts a process: move it to spec/system", 2) end
    return start(...)
  end
end
