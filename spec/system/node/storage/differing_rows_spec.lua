-- Real nodes compare their rows. salvage_spec.lua has a difference after `repair salvage --force`.
local cluster = require "support.cluster"
local expect = require "support.expect"

local FSM = [[
local fsm = { version = VERSION, commands = {} }
local columns = { owner = "string", n = "integer" }
local recent, time = VERSION > 1 and "fresh" or "recent", VERSION > 1 and "at" or "time"
columns[time] = VERSION > 1 and { type = "integer", renamed_from = "time" } or "integer"
fsm.sql = { tables = {
  hot = { columns = columns, key = { "owner", "n" } },
  [recent] = { columns = columns, key = { "n" }, keep_ms = 1000 },
} }
if VERSION > 1 then fsm.sql.tables.fresh.renamed_from = "recent" end
function fsm.init() return {} end
function fsm.migrate(state) return state end
function fsm.commands.write(_, _, ctx)
  ctx.sql.put("hot", { owner = "ann", n = ctx.index % 7, [time] = ctx.time })
  ctx.sql.delete("hot", { owner = "ann", n = (ctx.index + 3) % 7 })
  ctx.sql.put(recent, { owner = "bob", n = ctx.index, [time] = ctx.time })
end
return fsm
]]

describe("members with the same rows", function()
  cluster.it("find no difference under writes, expiry, renames and a restore #extra", function()
    local flags = { "--election-timeout-ms=500", "--heartbeat-ms=60" }
    local c <close> = cluster.new { nodes = 3, flags = flags }
    local function run(...)
      local words = { ... }
      words[#words + 1] = "--addr=" .. c:address "n1"
      return expect.exit(0, cluster.moonclave(table.unpack(words)))
    end
    local function compared(name)
      return tonumber(c:status(name):match '"tables_comparison":(%b{})':match '"rows":(%d+)')
    end
    local function expect_same()
      assert.matches("hot: %d rows, the same on 3 members", run("repair", "doctor", "--rows"))
      local before = compared "n3"
      cluster.eventually("n3 compares rows", function() return compared "n3" > before end)
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, (FSM:gsub("VERSION", "1")))
    c:start()
    cluster.with_clients(4, function(_, going)
      while going() do
        c:http("n1", "POST", "/v1/command/write", "{}")
      end
    end, function()
      expect_same()
      c:kill "n3"
      cluster.write_file(c.app, (FSM:gsub("VERSION", "2")))
      c:start "n3"
      run("deploy", c.app, "--yes")
      expect_same()
      run("backup", c.folder .. "/backup")
      run("restore", c.folder .. "/backup", "--yes")
      expect_same()
    end)
    for _, name in ipairs(c.names) do
      assert.not_matches("has other rows", c:log(name))
    end
  end)
end)
