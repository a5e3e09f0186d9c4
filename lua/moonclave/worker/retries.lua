-- The parts of retried handlers that are written in Lua. src/node/script/api/retries.c has the
-- rules.
local native = ...

local PATHS_MAX = 16 -- as in src/node/script/api/retries.c
local KEY_CHECK = "$key" -- as in src/replicated/replica/sessions/sessions.h
local NOT_A_LIST = "may_differ is a list of at most "
  .. PATHS_MAX
  .. ' names or paths of arguments, as in { "hash", "user.token" }'

local M = {}

-- ---- may_differ ----

local declarations = {}

---@param declare? table  the app's fsm.declare, with the types in their normal form
function M.set_declarations(declare) declarations = declare or {} end

local function is_path(path)
  return type(path) == "string" and not ("." .. path .. "."):find("..", 1, true)
end

local function has_path(arguments, path)
  local declared = { type = "record", fields = arguments }
  for name in path:gmatch "[^.]+" do
    while declared.type == "list" do
      declared = declared.items
    end
    if declared.type == "any" then return true end
    declared = declared.items or declared.fields and declared.fields[name]
    if not declared then return false end
  end
  return true
end

-- Returns an error message if the option may_differ of a command is wrong. This runs in every call,
-- so that a mistake does not wait for the first retry.
debug.getregistry()["moonclave.check_may_differ"] = function(command, paths)
  if type(paths) ~= "table" then return NOT_A_LIST end
  local count, arguments = 0, declarations[command] and declarations[command].arguments
  for _ in next, paths do
    count = count + 1
    local path = rawget(paths, count)
    if count > PATHS_MAX or not is_path(path) then return NOT_A_LIST end
    if arguments and not has_path(arguments, path) then
      local text =
        "may_differ names '%s', but fsm.declare.%s has no such argument: correct the name"
      return text:format(path, command)
    end
  end
end

-- ---- the declared input of a route ----

---Runs check(request), which rejects wrong input by raising an error.
---
---An earlier version of the app may have accepted the request. A client that gets 400 would send
---it again with a new key, so the error is a conflict if the key is used. If the cluster cannot
---tell, its own error is raised.
function M.check_input(request, check)
  if not native.has_idempotency_key() then return check(request) end
  local is_valid, err = pcall(check, request)
  if is_valid then return end
  local _, reply = pcall(native.command, KEY_CHECK)
  error(reply.code == "bad_request" and err or reply, 0)
end

return M
