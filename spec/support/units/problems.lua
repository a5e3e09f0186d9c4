-- For the specs of health functions: a cluster of one node in the test kit, and its problems.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local M = {}

local function write(folder, source, api)
  local head = 'local fsm = require "moonclave.fsm" { version = 1 }; '
  shell.write(folder.path .. "/fsm.lua", head .. source .. "\nreturn fsm")
  if api then shell.write(folder.path .. "/api.lua", api) end
  return folder.path
end

---Starts an app with modules. `source` is fsm.lua without its first and last statement, and `api`
---is the text of api.lua, if there is one.
function M.start(source, api)
  local folder <close> = shell.folder()
  return sim.cluster { app = write(folder, source, api), nodes = 1 }
end

---Deploys another fsm.lua, which is given as for `start`.
function M.deploy(c, source)
  local folder <close> = shell.folder()
  assert(c:deploy(write(folder, source)))
end

---Returns the cluster's problems as "CODE COUNT, ...", with a "?" after the code of a note, and
---then the first problem.
function M.of(c)
  local problems, list = c:health(), {}
  for i, problem in ipairs(problems) do
    list[i] = ("%s%s %d"):format(problem.code, problem.note and "?" or "", problem.count)
  end
  return table.concat(list, ", "), problems[1]
end

return M
