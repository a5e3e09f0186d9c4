-- The readers of cli/stored, against the data that a real state machine has written.
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local modules = require "moonclave.cli.stored.modules"
local support = require "support.units.fsm"
local system_root = require "moonclave.cli.stored.system_root"
local writer = require "moonclave.cli.export.writer"

local LONG = ("n"):rep(40) -- msgpack has another format for strings of 32 bytes or more
local APP = [[
local long = ("n"):rep(40)
local commands = { [long] = function() end, ["jobs.crash"] = function() error "crashed" end }
function commands.fill(state, _, ctx)
  ctx.at(1001, "jobs.crash")
  ctx.at(9000, "jobs.crash", { 1 })
  ctx.at(5000, long)
  state[300] = { a = 1, b = 2, c = 3 }
  expire(state[300], "a", 5000)
  expire(state[300], "b", 9000)
  expire(state[300], "c", 9000)
  ctx.sql.put("t", { id = 1 })
end
local t = { key = { "id" }, columns = { id = "integer" }, keep_ms = 3000 }
return { commands = commands, sql = { tables = { t = t } } }]]

describe("the reader of the system root #extra", function()
  local machine

  -- One timer has failed, and all times have moved back by 100 ms.
  before_each(function()
    machine = support.machine(APP, { entry = { time = 1000 } })
    assert.equal("ok", (machine:apply({ index = 2, time = 1000 }, "fill")))
    machine:advance { index = 3, time = 1001 }
    machine:rewind(100)
  end)

  local function begin_import()
    local writes = channel.pack { { unfinished = { name = "file", line = 1 } } }
    assert.equal(
      "ok",
      (machine:apply_bytes({ index = 4 }, channel.pack { ["$import"] = writes }))
    )
  end

  it("finds nothing in a state that has no system root", function()
    local _, _, plain = support.run "state[1], state[3], state[4] = { 'a' }, { 1 }, 7"
    assert.is_nil((system_root.timers(plain)()))
    assert.same({ 0, 0 }, { system_root.last_id(plain), system_root.count_expiries(plain) })
  end)

  it("lists the pending timers in order, with keys that the machine accepts", function()
    local next_timer = system_root.timers(machine)
    local first, second, third = next_timer(), next_timer(), next_timer()
    assert.same({ LONG, 3, 4900 }, { first.command, first.id, first.time })
    assert.same({ "jobs.crash", 2, 8900 }, { second.command, second.id, second.time })
    assert.is_nil(third)
    assert.equal(3, system_root.last_id(machine))
    assert.same({ first }, system_root.timers_since(machine, 2))
    assert.same({ second }, system_root.timers_since(machine, 3, 2))
    assert.equal("ok", (machine:try_timer({ index = 4, time = 4900 }, first.key)))
  end)

  it("counts the timers, keys and rows that are due at a time", function()
    local function overdue(now_ms)
      return system_root.overdue(machine, machine:system_root(), machine:sql().tables, now_ms)
    end
    assert.equal(3, system_root.count_expiries(machine))
    assert.same({}, overdue(3000).rows)
    local early, due = overdue(4899), overdue(4900)
    assert.same({ {}, {} }, { early.timers, early.expiries })
    assert.same({ { [LONG] = 1 }, { [300] = 1 } }, { due.timers, due.expiries })
    assert.same({ 2, true }, { due.rows.t.index, due.rows.t.all })

    local tables = machine:sql().tables
    tables.t.deletions = {} -- The tombstones of a feed are not the app's rows.
    assert.same({}, system_root.overdue(machine, machine:system_root(), tables, 4900).rows)
  end)

  it("notices an unfinished import", function()
    assert.is_false(system_root.is_importing(machine, machine:system_root()))
    begin_import()
    assert.is_true(system_root.is_importing(machine, machine:system_root()))
  end)

  it("finds timers, failures, expiries and imports in the bytes of a snapshot", function()
    begin_import()
    local text = ""
    local feed, counts = writer.new({}, function(lines) text = text .. lines end)
    feed(writer.before_state(0))
    machine:snapshot_begin()
    repeat
      local bytes, more = machine:snapshot_step(16)
      feed(bytes)
    until not more
    machine:snapshot_end()
    feed()
    assert.same({ 3, { jobs = 2 }, 1 }, { counts.timers, counts.module_timers, counts.imports })
    assert.matches('{"path":[300,"a"],"expires":4900}', text, 1, true)
  end)
end)

describe("a shipped module #extra", function()
  it("declares its kind under any name", function()
    for _, kind in ipairs { "leases", "limiter", "locks", "queue", "scheduler", "workflows" } do
      local machine = support.machine(([[
        local fsm = require "moonclave.fsm" { commands = { run = function() end } }
        fsm.use("own", {})
        fsm.use("shipped", require "moonclave.%s", { %s })
        return fsm]]):format(kind, kind == "scheduler" and 'commands = { "run" }' or ""))
      assert.same({ shipped = kind }, modules.kinds(machine))
    end
  end)
end)

describe("the comparison of states #extra", function()
  it("finds the same differences in machines and in their decoded states", function()
    local _, _, old = support.run "state.t = { 1, 0.0, 0/0, b = false, c = null, d = { 1 } }"
    local _, _, new = support.run "state.t = { 1.0, -0.0, 0/0, a = false, c = null, d = 1 }"
    local stored = changes.between(old, new).first
    local decoded = changes.between_values({}, old:state(), new:state(), {})
    assert.same({ 5, 5 }, { #stored, #decoded })
    for i, key in ipairs { 1, 2, "a", "b", "d" } do
      assert.same({ "t", key }, stored[i].path)
      assert.same(
        { keys = { "t", key }, before = stored[i].before, after = stored[i].after },
        decoded[i]
      )
    end
  end)
end)
