-- Commands, timers and deploys while an import has locked tables.
local fsm = require "native.machine"
local monitor = require "moonclave.node.monitor.app"
local pack = require "moonclave.channel".pack
local support = require "support.units.fsm"

local APP = [[
local function child(parent)
  return { key = { "id" }, columns = {
    id = "integer", p = { type = "integer?", references = parent, on_delete = "cascade" } } }
end
local fsm = { version = %d, commands = {}, sql = { tables = {
  shops = { key = { "id" }, columns = { id = "integer" } },
  users = child "shops", orders = child "users", notes = child "orders" } } }
function fsm.init() return { dbs = { { keys = { a = 1 } }, { keys = {} } } } end
function fsm.commands.run(state, code, ctx)
  return load("local state, ctx, sql = ... " .. code)(state, ctx, ctx.sql)
end
fsm.queries = { run = fsm.commands.run }
function fsm.migrate(state) return state end
fsm.rollback = { [2] = fsm.migrate }
return fsm]]

local machine, index, id

local function app(version) return fsm.bundle { ["fsm.lua"] = APP:format(version) } end

local function entry(time)
  index = index + 1
  return { index = index, time = time or index }
end

local function run(code)
  local result, reply = machine:apply(entry(), "run", code)
  return result == "ok" and result or reply.code
end

local function import(write)
  assert.equal("ok", (machine:apply_bytes(entry(), pack { ["$import"] = pack { write } })))
end

local function begin(bundle)
  machine, index = fsm.new(), 0
  assert.equal("ok", machine:load(bundle, {}, entry()))
  run "sql.put('shops', { id = 1 }) sql.put('users', { id = 1, p = 1 })"
  local keys = { dbs = { { keys = true } } }
  import { unfinished = { name = "f", line = 1, tables = { orders = true }, keys = keys } }
  id = index
  import { table = "orders", row = { id = 1 } }
end

describe("an import that has locked tables", function()
  before_each(function() begin(app(2)) end)

  it("is named by the code of a workflow's step that waits for it", function()
    local source = APP:format(2):gsub("local fsm =", "%0 require 'moonclave.fsm'"):gsub(
      "return fsm$",
      [[local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.read(flow) flow:command("run", "sql.get('orders', { id = 1 })") end %0]]
    )
    begin(fsm.bundle { ["fsm.lua"] = source })
    assert.equal("ok", (machine:apply(entry(), "flows.start", { id = "a", name = "read" })))
    machine:advance(entry())
    local _, workflow = machine:query("flows.get", { id = "a" })
    assert.matches("^importing", workflow.waits[1].failure)
  end)

  for _, code in ipairs {
    "pcall(sql.put, 'orders', { id = 2 })",
    "sql.get('orders', { id = 2 })",
    "sql.delete('shops', { id = 1 })",
    "sql.put('notes', { id = 1, p = 1 })",
    "state.dbs[1].keys.b = 1",
    "return state.dbs[1].keys.a",
    "for _ in pairs(state.dbs[1]) do end",
    "state.saved = copy(state.dbs)",
    "state.saved = state.dbs",
    "return state.dbs",
    "state.dbs = nil",
    "table.remove(state.dbs, 1)",
    "expire(state, 'dbs', 0)",
  } do
    it("temporarily rejects this until it has ended: " .. code, function()
      local hash = machine:hash()
      assert.equal("importing", run(code))
      assert.equal(hash, machine:hash())
      import { finished = id }
      assert.equal("ok", run(code))
    end)
  end

  it("does not show that a locked table does not exist yet", function()
    import { unfinished = { name = "g", line = 1, keys = { banned = true } } }
    assert.equal("importing", run "state.admitted = not (state.banned and state.banned.eve)")
    assert.equal("ok", run "state.admitted = not state.other")
  end)

  for _, code in ipairs {
    "for _ in pairs(state.dbs[2]) do end",
    "for _ in range(state.dbs[2], {}) do end",
    "next(state.dbs[2])",
    "count(state.dbs[2])",
    "copy(state.dbs[2])",
    "expires(state.dbs[2], 'banned')",
  } do
    it("temporarily rejects this while a locked table does not exist yet: " .. code, function()
      assert.equal("ok", run(code))
      local keys = { dbs = { [2] = { banned = true } } }
      import { unfinished = { name = "g", line = 1, keys = keys } }
      assert.equal("importing", run(code))
    end)
  end

  for _, code in ipairs {
    "pcall(sql.get, 'orders', { id = 2 })",
    "return state.dbs[1].keys.a",
    "return state",
  } do
    it("temporarily rejects this query until it has ended: " .. code, function()
      local result, reply = machine:query("run", code)
      assert.equal("rejected", result)
      assert.same({ "importing", 503 }, { reply.code, reply.status })
      import { finished = id }
      assert.equal("ok", (machine:query("run", code)))
    end)
  end

  it("allows queries and commands on other tables", function()
    assert.equal("ok", run "sql.put('users', { id = 2 }) sql.put('notes', { id = 1 })")
    assert.equal("ok", run "state.dbs[2].keys.a, state.dbs[1].n = 1, 1")
    assert.equal(1, (select(2, machine:query("run", "return state.dbs[2].keys.a"))))
  end)

  it("temporarily rejects a one-off transaction", function()
    local code = "ctx.sql.put('orders', { id = 2 })"
    assert.equal("importing", select(2, support.exec(machine, { code = code }, entry())).code)
    assert.equal("ok", (support.exec(machine, { code = "state.n = 1" }, entry())))
  end)

  it("makes a timer wait", function()
    run [[ctx.after(1, "run", "sql.put('orders', { id = 2 })")]]
    assert.equal("rejected", machine:advance(entry(100))[1].code)
    import { finished = id }
    assert.equal("ok", machine:advance(entry(5000))[1].code)
  end)

  it("rejects every deploy, also if only an import without locks remains", function()
    local function rejection() return (select(2, machine:upgrade(app(2), entry()))) end
    assert.matches("import %-%-abandon", rejection())
    import { unfinished = { name = "g", line = 1 } }
    local other = index
    import { finished = id }
    assert.matches("import %-%-abandon", rejection())
    import { finished = other }
    assert.equal("ok", (machine:upgrade(app(2), entry())))
  end)

  it("becomes a critical problem of health when it makes no progress", function()
    local function problem_at(time_ms)
      local imports = { { name = "f", line = 7, time_ms = 0, tables = { orders = true } } }
      local status = { ready = true, tasks = {}, timers = {}, time_ms = time_ms, wall_ms = 0 }
      status.app_health = { imports = imports, time_ms = time_ms }
      local problem = monitor.problems(status)[1]
      return { problem.code, problem.severity, problem.text:match "%-%-from %d+" }
    end
    assert.same({ "importing", "note" }, problem_at(1))
    assert.same({ "import_stopped", "critical", "--from 7" }, problem_at(10000))
  end)
end)
