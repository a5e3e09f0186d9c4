-- Calls that wait. A command that finds nothing returns `blocking.wait(...)`. The door then watches the live query
-- `ready`, and runs the command again when that is true.
local keyspace = require "keyspace"

local blocking = {}

-- `wanted` has the `database`, the `names` of keys and their type as `kind`. For streams it also has either `after`,
-- an id for each name, or the name of a `group`. `retry`: other arguments for the next try.
function blocking.wait(wanted, timeout_ms, retry)
  return { block = "ready", arguments = wanted, timeout = timeout_ms, retry = retry, otherwise = keyspace.NONE }
end

function blocking.ready(state, wanted)
  local keys = keyspace.of(state, wanted.database)
  for i, name in ipairs(wanted.names) do
    local value = keys[name]
    local items = value and value[wanted.kind]
    local after = wanted.after and wanted.after[i]
    if wanted.group then
      local group = items and value.groups[wanted.group]
      if not group then return true end -- the next try reports that the group is gone
      after = group.last
    end
    if items and (not after or (at(items, -1) or "") > after) then return true end
  end
  return false
end

return blocking
