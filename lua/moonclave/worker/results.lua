-- Checks api.results, which declares the results of commands and queries for the OpenAPI
-- description and for `moonclave types`. The declarations have the form of fsm.arguments, but they
-- change no reply, so they are not a part of the replicated code.
local types = require "moonclave.worker.types"

local function fail(format, ...) error("api.lua: api.results" .. format:format(...), 0) end

local function contains(list, wanted)
  for _, name in ipairs(list) do
    if name == wanted then return true end
  end
  return false
end

-- Returns the declarations in their long form, by name, or raises an error that says where a
-- mistake is. `names` has the app's commands and queries, or is nil if they are not known.
return function(declared, names)
  local results = {}
  for name, old in pairs(declared) do
    local translated = require "moonclave.sandbox.old_types".translate(old)
    results[name] = types.read("api.results." .. name, translated)
  end
  for name in pairs(results) do
    if names and not contains(names.commands, name) and not contains(names.queries, name) then
      fail(" names `%s`, but the app has no such command or query: correct or remove it", name)
    end
  end
  return results
end
