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
function fsm.commands.clear(state, name) state[name] = nil end
function fsm.queries.flags(state) return { state.key or false, state.asleep or false } end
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

-- Returns true if a node rejects a command because the time is held, and false if it applies it.
local function rejects(c, name, command)
  local response = cluster.eventually("a command has an outcome", function()
    local response = c:http(name, "POST", "/v1/command/" .. command .. "?timeout=0.5", '"none"')
    local is_held = response and response.body:find "repair time %-%-forward"
    return (is_held or response and response.status == 200) and response,
      response and response.body
  end)
  return response.status == 503
end

-- Returns the data, and whether the time is held, on which commands and `health` must agree.
local function observe(c)
  local is_held = rejects(c, "n1", "clear")
  local _, health = operate(c, "health", "--json")
  assert.equal(is_held, health:find "time_held" ~= nil)
  return { post(c, "query/notes"), post(c, "query/flags"), is_held }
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
      assert.matches("old: +the backup is over 30 days old", text)
      assert.same(HELD, observe(c))
      restart(c, YEAR_MS)
      assert.same(HELD, observe(c))
      confirm(c)
    end
  )

  cluster.it("gets no commands with an old date, through any node #extra", function()
    local folder <close> = shell.folder()
    local c <close> = filled(folder, 2)
    c:kill("n1", "n2")
    shim.set(c, "n1", { clock_ms = YEAR_MS })
    shim.set(c, "n2", { clock_ms = YEAR_MS })
    c:start()
    assert.same({ true, true }, { rejects(c, "n1", "write"), rejects(c, "n2", "write") })
    for _, name in ipairs(c.names) do -- A follower does not retry until the timeout.
      local response = assert(c:http(name, "POST", "/v1/command/write?timeout=600", "{}"))
      assert.equal(503, response.status, response.body)
    end
    assert.same(HELD, observe(c))
    confirm(c)
    assert.is_false(rejects(c, "n2", "write"))
    assert.equal('[{"id":2}]', post(c, "query/notes"))
  end)

  cluster.it("is counted before the time is confirmed", function()
    local folder <close> = shell.folder()
    local c <close> = filled(folder, 1)
    post(c, "command/write")
    restart(c, YEAR_MS)
    assert.is_true(rejects(c, "n1", "clear"))
    local code, text = operate(c, "repair", "time", "--forward")
    assert.equal(2, code, text)
    assert.matches("keep_ms will delete 2 rows of notes", text)
    assert.matches("1 key in state.codes will expire", text)
    assert.matches("1 timer of clear will run", text)
    assert.not_matches("deeds", text)
    assert.matches("deletes 2 rows and 2 keys, and runs 1 timer.*%-%-yes", text)
    assert.equal('[{"id":1},{"id":2}]', post(c, "query/notes"))
    confirm(c)
  end)

  cluster.it("is not held by `dev`, after a start or while it runs #extra", function()
    local c <close> = cluster.new { nodes = 1 }
    local node, dev = c.nodes.n1, nil
    shell.write(c.folder .. "/fsm.lua", APP)
    local function stop()
      cluster.signal(dev, "sigterm")
      cluster.wait(dev)
    end
    local function start(clock_ms)
      shim.set(c, "dev", { clock_ms = clock_ms })
      local program, arguments = shim.wrap(c, "dev", cluster.program, {
        "dev",
        c.folder .. "/fsm.lua",
        "--nodes=1",
        "--data=" .. c.folder .. "/data",
        "--port=" .. node.port,
        "--http-port=" .. node.http_port,
      })
      dev = cluster.process(program, arguments, { log = c.folder .. "/dev.log" })
    end
    local function expect_expiry()
      cluster.eventually(
        "the row expires",
        function() return post(c, "query/notes") == "[]" end
      )
      assert.same(EXPIRED, observe(c))
    end

    start(0)
    local _ <close> = setmetatable({}, { __close = stop })
    post(c, "command/fill")
    stop()
    start(YEAR_MS)
    expect_expiry()
    post(c, "command/fill")
    shim.set(c, "dev", { clock_ms = 2 * YEAR_MS })
    expect_expiry()
    assert.not_matches("repair time", cluster.read_file(c.folder .. "/dev.log"))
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
