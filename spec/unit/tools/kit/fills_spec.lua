-- A declared backfill in a simulated cluster, whose nodes crash and take snapshots meanwhile.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "id" }, columns = { id = "integer", v = "integer" } }
fsm.sql = { tables = { t = t }, queries = {
  wrong = "SELECT count(*) AS n FROM t WHERE id <= 4000 AND _index != (SELECT min(_index) FROM t)",
} }
local function run(_, a, ctx) return load("local sql = ... " .. a.code)(ctx.sql) end
fsm.commands.run = run
%s
return fsm]]
local FILLED =
  [[t.columns.w = { type = "integer?", fill = function(row) return 2 * row.v end }]]
local STUCK = [[t.columns.w =
  { type = "integer?", fill = function(row) return assert(row.id > 1) and row.v end }
fsm.sql.queries.filled = "SELECT count(w) AS n FROM t"
function fsm.queries.last(_, _, ctx) return ctx.sql.get("t", { id = 1100 }).w or false end]]
local FEED = [[fsm.feed("changes", { table = "t", columns = "id" }) ]]
local COUNT = [[local n = 0
  for row in sql.range('t', 'all') do n = n + (row.w == 2 * row.v and 1 or 0) end
  return n]]

describe("a declared backfill", function()
  it("ends on all nodes, although they crash and write rows meanwhile", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format "")
    local c <close> = sim.cluster { app = folder.path, nodes = 3 }
    local function run(code) return c:command("run", { code = code }) end
    local function done() return (c:status(c:leader()).tables_fills or {}).checked_rows end
    run "for i = 1, 4000 do sql.put('t', { id = i, v = i }) end"
    c:settle()
    assert(c:deploy { ["fsm.lua"] = SOURCE:format(FILLED) })
    for round = 1, 2 do
      while not c:leader() or done() < 1000 * round do
        c:run(0.0005)
      end
      local leader = c:leader()
      assert(c:snapshot(leader))
      assert.is_nil(select(2, run(("sql.put('t', { id = %d, v = 1 })"):format(4000 + round))))
      assert.is_true(done() < 4000)
      c:crash(leader)
      c:restart(leader)
    end
    c:settle()
    assert.same({ 4002, { { n = 0 } } }, { run(COUNT), (c:query "wrong") })
    assert.same({}, c:health())
  end)

  it("makes a live query wait until its index is complete, while exec can write", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format "")
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    c:command("run", { code = "sql.put('t', { id = 1, v = 1 })" })
    local indexed = [[ t.indexes = { by_w = { "w", unique = true } }
      function fsm.queries.free(_, _, ctx) return not ctx.sql.get("t.by_w", { w = 7 }) end]]
    assert(c:deploy { ["fsm.lua"] = SOURCE:format(STUCK .. indexed) })
    c:settle()
    local free = c:live "free"
    assert(c:exec "ctx.sql.put('t', { id = 2, v = 2 })")
    assert.matches("not ready", tostring(select(2, free())))
    c:dismiss("fill:t.w", 1)
    c:settle()
    assert.is_true((free()))
  end)

  it("updates live queries, but sends no row to a feed again", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format(FEED))
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    c:command("run", { code = "for i = 1, 1100 do sql.put('t', { id = i, v = i }) end" })
    local before = assert(c:query("changes", { limit = 500 }))
    assert(c:deploy { ["fsm.lua"] = SOURCE:format(FEED .. STUCK) })
    c:settle()
    local by_key, by_select = c:live "last", c:live "filled"
    assert.same({ false, { { n = 0 } } }, { by_key(), (by_select()) })
    c:dismiss("fill:t.w", 1)
    c:settle()
    assert.same({ 1100, { { n = 1099 } } }, { by_key(), (by_select()) })
    assert.same(before, c:query("changes", { limit = 500 }))
  end)
end)
