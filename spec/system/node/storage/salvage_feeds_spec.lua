-- A feed still reports expired rows after `repair salvage` has rebuilt the SQL tables.
local cluster = require "support.cluster"
local expect = require "support.expect"
local pages = require "support.faults.pages"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function rows(keep_ms)
  return { columns = { n = "integer" }, key = { "n" }, keep_ms = keep_ms }
end
fsm.sql = { tables = { brief = rows(1), former = rows(%s), lasting = rows() } }
for name in pairs(fsm.sql.tables) do fsm.feed(name, { table = name }) end
fsm.feed("copy", { table = "lasting", deletions = true })
function fsm.commands.put(_, row, ctx)
  for _, name in ipairs { "former", "brief", "lasting" } do ctx.sql.put(name, row) end
  return ctx.index
end
return fsm]]
local POINTER_MAP_PAGE = 2 -- It has no rows.

describe("a feed of salvaged SQL tables", function()
  cluster.it("rejects a cursor that precedes expired rows", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP:format(1))
    local c <close> = cluster.started {
      nodes = 1,
      app = folder.path,
      flags = { "--trailing-entries=0" },
    }
    local data, address = c.nodes.n1.data, "--addr=" .. c:address "n1"
    local function run(...) return expect.exit(0, cluster.moonclave(...)) end
    local function put()
      return tonumber(c:http("n1", "POST", "/v1/command/put", '{"n":1}').body)
    end
    local function after(name, index, number)
      local body = ('{"epoch":-1,"index":%d,"number":%d}'):format(index, number or 0)
      return c:http("n1", "POST", "/v1/query/" .. name, body).body
    end
    local function wait_for_expiry(name)
      cluster.eventually(name .. " is empty", function() return after(name, 0) == "[]" end)
    end

    -- After a restore, the index of a row differs from that of its log entry.
    run("backup", c.folder .. "/backup", address)
    run("restore", c.folder .. "/backup", "--yes", address)
    local first = put()
    wait_for_expiry "former"
    shell.write(folder.path .. "/fsm.lua", APP:format "nil")
    run("deploy", folder.path, "--yes", address)
    local second = put()
    wait_for_expiry "brief"
    run("purge", address) -- The log must not have the entries in which the rows expired.
    c:stop "n1"
    pages.flip(data .. "/tables.db", (POINTER_MAP_PAGE - 1) * pages.BYTES * 8)
    run("repair", "salvage", data, "--yes")
    c:start()

    wait_for_expiry "brief"
    assert.matches("cursor_expired", after("brief", second))
    assert.matches("cursor_expired", after("former", first))
    assert.matches('"n":1', after("former", 0))
    assert.equal("[]", after("former", second, 1))
    assert.matches('"n":1', after("lasting", first))
    assert.matches("cursor_expired", after("copy", second, 3)) -- A lost row has no tombstone.
    assert.matches('"n":1', after("copy", 0))
    assert.equal("[]", after("brief", put(), 2))
  end)
end)
