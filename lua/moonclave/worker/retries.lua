-- The parts of retried handlers that are written in Lua. src/script/api/retries.c has the rules.
local PATHS_MAX = 16 -- as in src/script/api/retries.c
local NOT_A_LIST = ("may_differ is a list of at most %d names or paths of arguments, as in "):format(
  PATHS_MAX
) .. '{ "hash", "user.token" }'

local M = {}

local function is_path(path)
  return type(path) == "string" and not ("." .. path .. "."):find("..", 1, true)
end

-- Returns an error message if the option may_differ of a command is wrong.
debug.getregistry()["moonclave.check_may_differ"] = function(_, paths)
  if type(paths) ~= "table" then return NOT_A_LIST end
  local count = 0
  for _ in next, paths do
    count = count + 1
    if count > PATHS_MAX or not is_path(rawget(paths, count)) then return NOT_A_LIST end
  end
end

return M
