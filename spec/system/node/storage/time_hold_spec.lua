-- A real node whose clock is a year ahead of its data keeps that data until an operator confirms
-- the time.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local YEAR_MS = 365 * 86400000

local APP = [[
local MONTH_MS = 30 * 86400000
local fsm = { commands = {}, queries = {} }
fsm.sql = {
  tables = {
    notes = { columns = { id = "integer" }, key = { "id" }, keep_ms = MONTH_MS },
    deeds = { columns = { id = "integer" }, key = { "id" }, keep_ms = 24 * MONTH_MS },
  },
  queries = { notes = "SELECT id FROM notes" },
}
function fsm.commands.fill(state, _, ctx)
  ctx.sql.put("notes", { id = 1 })
  state.key, state.asleep = true, true
  expire(state, "key", ctx.time + MONTH_MS)
  ctx.after(MONTH_MS, "clear", "asleep")
end
function fsm.commands.write(state, _, ctx)
  ctx.sql.put("notes", { id = 2 })
  ctx.sql.put("deeds", { id = 2 })
  state.codes = { brief = true, lasting = true }
  expire(state.codes, "brief", ctx.time + MONTH_MS)
  expire(state.codes, "lasting", ctx.time + 24 * MONTH_MS)
end
function fsm.commands.nap(state, _, ctx)
  state.napping = true
  ctx.after(20, "clear", "napping")
end
function fsm.commands.clear(state, name) state[name] = nil end
function fsm.queries.flags(state) return { state.key or false, state.asleep or false } end
function fsm.queries.napping(state) return state.napping or false end
return fsm
]]

local function post(c, path)
  return cluster.eventually(path .. " succeeds", function()
    local response = c:http("n1", "POST", "/v1/" .. path, "{}")
    return response and response.status == 200 and response.body
  end)
end

local function operate(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return cluster.moonclave(table.unpack(words))
end

-- Returns the data after a short timer has run, and whether `health` reports a hold.
local function observe(c)
  post(c, "command/nap")
  cluster.eventually(
    "the timer has run",
    function() return post(c, "query/napping") == "false" end
  )
  local _, health = operate(c, "health", "--json")
  return { post(c, "query/notes"), post(c, "query/flags"), health:find "time_held" ~= nil }
end

local HELD, EXPIRED = { '[{"id":1}]', "[true,true]", true }, { "[]", "[false,false]", false }

local function filled(folder, nodes)
  shell.write(folder.path .. "/fsm.lua", APP)
  local c = cluster.started { nodes = nodes, app = folder.path .. "/fsm.lua", wrap = shim.wrap }
  post(c, "command/fill")
  return c
end

local function restart(c, clock_ms)
  c:stop "n1"
  shim.set(c, "n1", { clock_ms = clock_ms })
  c:start "n1"
end

local function confirm(c)
  local text = expect.exit(0, operate(c, "repair", "time", "--forward", "--yes"))
  assert.matches("moved forward by 365.0 days", text)
  assert.same(EXPIRED, observe(c))
end

describe("data that is a year older than the clock", function()
  if not shim.library() then return pending "needs a C compiler and LD_PRELOAD" end

  cluster.it(
    "is kept after a start and after a restore, until the time is confirmed",
    function()
      local folder <close> = shell.folder()
      local c <close> = filled(folder, 1)
      expect.exit(0, operate(c, "backup", folder.path .. "/backup"))
      restart(c, YEAR_MS)
      assert.same(HELD, observe(c))
      local complaint = expect.exit(1, operate(c, "repair", "time", "--yes"))
      assert.matches("is held.*repair time %-%-forward", complaint)
      assert.same(HELD, observe(c))
      confirm(c)
      local text = expect.exit(0, operate(c, "restore", folder.path .. "/backup", "--yes"))
      assert.matches("held: +the backup is over 30 days old", text)
      assert.same(HELD, observe(c))
      restart(c, YEAR_MS)
      assert.same(HELD, observe(c))
      confirm(c)
    end
  )

  cluster.it("is counted, with the writes of the hold, before the time is confirmed", function()
    local folder <close> = shell.folder()
    local c <close> = filled(folder, 1)
    restart(c, YEAR_MS)
    assert.same(HELD, observe(c))
    post(c, "command/write")
    local code, text = operate(c, "repair", "time", "--forward")
    assert.equal(2, code, text)
    assert.matches("keep_ms will delete 2 rows of notes", text)
    assert.matches("1 key in state.codes will expire", text)
    assert.matches("1 timer of clear will run", text)
    assert.not_matches("deeds", text)
    assert.matches(
      "deletes 2 rows and 2 keys, and runs 1 timer.*during the hold.*%-%-yes",
      text
    )
    assert.equal('[{"id":1},{"id":2}]', post(c, "query/notes"))
    confirm(c)
  end)

  cluster.it("is kept after a recovery #extra", function()
    local folder <close> = shell.folder()
    local c <close> = filled(folder, 2)
    c:kill("n1", "n2")
    shim.set(c, "n1", { clock_ms = YEAR_MS })
    shim.set(c, "command", { clock_ms = YEAR_MS })
    expect.exit(0, shim.execute(c, { "repair", "recover", c.nodes.n1.data, "--yes" }))
    c:start "n1"
    assert.same(HELD, observe(c))
    confirm(c)
  end)
end)
