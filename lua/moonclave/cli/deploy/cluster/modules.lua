-- A bundle gets its shipped modules from the program that makes it, so a deploy can change them
-- although the app's author has not asked for that. This file finds such changes. An app that
-- *pins* the modules gets them from its own folder instead (src/replicated/vm/bundle.c).
local sorted_keys = require "moonclave.base.printer".sorted_keys

local M = {}

local SHIPPED = "^lua_modules/share/lua/5%.4/moonclave/([%w_]+)"
local TZDATA = "/timezones/data%.lua$" -- comes from the machine, and not from the program

-- Returns the sorted names of the shipped modules that have a file for which `test(path)` holds.
local function select_modules(files, test)
  local names = {}
  for path in pairs(files) do
    local name = path:match(SHIPPED)
    if name and not path:find(TZDATA) and test(path) then names["moonclave." .. name] = true end
  end
  return sorted_keys(names)
end

---Returns the names of the shipped modules whose running code a deploy replaces, or nil if there
---are none. Both arguments map paths to contents.
function M.replaced(running, new)
  local function differs(path) return running[path] and running[path] ~= new[path] end
  local names = select_modules(new, differs)
  return names[1] and names
end

---Returns an objection if a deploy would bring in shipped code from another release than the
---leader's, or nil. `running` is nil if the running app's files are not known.
function M.objection(running, new, own_release, leader_release)
  if own_release == leader_release then return nil end
  running = running or {}
  local names = select_modules(new, function(path) return running[path] ~= new[path] end)
  local text = "the cluster would get %s from this program, which is release %s, but the leader "
    .. "runs release %s: deploy with the program that the nodes run"
  return names[1] and text:format(table.concat(names, ", "), own_release, leader_release)
end

return M
