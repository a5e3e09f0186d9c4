-- Deploys the app and rolls it back, in turn. Every second deploy has a migration. The deploys take
-- no notice of the faults, so a kill may interrupt one, which is then repeated.
local shell = require "support.shell"

local PAUSE_S, KEEP_MS, ATTEMPTS = 170, 600000, 3

local M = {}

---Writes the app with this version of its data, and returns its folder. The query `revision` of
---that app returns `revision`.
function M.write_app(t, version, revision)
  local folder = t.cluster.folder .. "/app"
  local release = "return { version = %d, revision = %d, keep_ms = %d }"
  shell.write_files(folder, {
    ["fsm.lua"] = shell.read "scripts/verify/cluster/endurance/app/fsm.lua",
    ["api.lua"] = shell.read "scripts/verify/cluster/endurance/app/api.lua",
    ["payments.lua"] = shell.read "examples/orders/api.lua",
    ["release.lua"] = release:format(version, revision, KEEP_MS),
  })
  return folder
end

-- Runs a command until the cluster has this revision.
local function reach(t, title, revision, ...)
  for _ = 1, ATTEMPTS do
    local succeeded, text = t:operate(...)
    if not succeeded then
      t:count "deploys or rollbacks that reported an error"
      t:say("%s has reported an error:\n%s", title, text)
      t:sleep(10)
    end
    if t:call "query/revision" == revision then
      t:count(title)
      return t:say("%s", title)
    end
    assert(not succeeded, title .. " has succeeded, but another revision is running")
  end
  t:fail("%s has failed %d times", title, ATTEMPTS)
end

---Deploys and rolls back until the time is over. The cluster must have started with revision 0.
function M.run(t)
  t:every(PAUSE_S * t.pace, function(number)
    local version = (number - 1) // 2 % 2 + 1
    local suffix = version == 2 and " with a migration" or ""
    if number % 2 == 1 then
      reach(t, "deploy" .. suffix, number, "deploy", M.write_app(t, version, number), "--yes")
    else
      reach(t, "rollback" .. suffix, 0, "rollback", "--yes")
    end
  end)
end

return M
