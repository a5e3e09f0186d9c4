-- With --keep-data, a module that the next app lacks is dormant before `migrate` runs. The tools
-- that try an app on a copy of the data must also accept a migration that takes that data over.
local cluster = require "support.cluster"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = %d }
fsm.sql = { tables = { notes = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.commands.note(_, _, ctx) ctx.sql.put("notes", { id = 1 }) end
%s
return fsm
]]
local WITH_MODULE = APP:format(1, 'fsm.use("own", { init = function() return { n = 1 } end })')
local SIM = "return { commands = { note = function() return {} end } }"

local NEXT_APPS = {
  ["takes over a removed module's data"] = APP:format(
    2,
    "function fsm.migrate(state) state.n, state.own = state.own.n, nil return state end"
  ),
  ["leaves a removed module's data dormant"] = APP:format(2, ""),
}

for what, next_app in pairs(NEXT_APPS) do
  describe("an app that " .. what, function()
    local function write_apps()
      local folder = shell.folder()
      shell.write_files(folder.path .. "/old", { ["fsm.lua"] = WITH_MODULE, ["sim.lua"] = SIM })
      shell.write_files(folder.path .. "/new", { ["fsm.lua"] = next_app, ["sim.lua"] = SIM })
      return folder, folder.path .. "/old", folder.path .. "/new"
    end

    it("passes sim --deploy", function()
      local _ <close>, old, new = write_apps()
      local code, output, errors = shell.moonclave { "sim", old, "--deploy", new, "--seeds=2" }
      assert(code == 0, output .. errors)
    end)

    cluster.it("passes inspect replay --app", function()
      local _ <close>, old, new = write_apps()
      local c <close> = cluster.started { nodes = 1, app = old }
      c:http("n1", "POST", "/v1/command/note", "{}")
      c:stop "n1"
      local code, output = cluster.moonclave("inspect", "replay", c.nodes.n1.data, "--app", new)
      assert(code == 0, output)
    end)
  end)
end
