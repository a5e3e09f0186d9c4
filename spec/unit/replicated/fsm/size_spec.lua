-- state_bytes_max: a command that would grow the state beyond the limit is rejected in the same way
-- on every node, and changes nothing.
local expect = require "support.expect"
local fsm = require "native.machine"

local MIB = 1 << 20

local APP = [[
local fsm = { version = 1, commands = {}, queries = {} }
function fsm.init(config) return { items = {}, fill = config.fill and ("x"):rep(config.fill) } end
function fsm.commands.put(state, command) state.items[command.key] = command.value return "put" end
function fsm.commands.delete(state, command) state.items[command.key] = nil return "deleted" end
function fsm.commands.tables(state, command)
  for i = 1, command.count do state.items["t" .. i] = {} end
end
function fsm.commands.list(state, command)
  local list = {}
  for i = 1, command.count do list[i] = {} end
  state.items.list = list
end
function fsm.commands.churn(state, command)
  for _ = 1, command.count do state.items.x = { {}, {}, {}, {} } state.items.x = nil end
end
function fsm.commands.exceed_limit(state, command, ctx)
  ctx.exceed_limit(command.percent)
  if command.then_percent then ctx.exceed_limit(command.then_percent) end
  state.items.extra = ("v"):rep(command.size)
end
function fsm.commands.double(state) state.twice = state.items end
function fsm.commands.copy(state, command) state.items[command.to] = state.items[command.from] end
return fsm]]

local function machine_of(settings, config)
  local machine = fsm.new(settings)
  local code, text = machine:load(fsm.bundle { ["fsm.lua"] = APP }, config or {}, { index = 1 })
  return code == "ok" and machine or nil, code, text
end

-- Applies puts until one is rejected. Returns its number, its code, and its reply as a value and as
-- bytes.
local function fill(machine, size)
  for i = 1, 100000 do
    local code, reply, bytes = machine:apply(
      { index = 1 + i },
      "put",
      { key = "k" .. i, value = ("v"):rep(size) }
    )
    if code ~= "ok" then return i, code, reply, bytes end
  end
  error "it is never full"
end

describe("a state that has reached state_bytes_max", function()
  it("rejects a command that adds data, names the remedy, and stays unchanged", function()
    local machine = machine_of { state_bytes_max = MIB }
    local at, code, reply = fill(machine, 1000)
    local hash, bytes = machine:hash(), machine:bytes()
    assert.equal("state_full", code)
    assert.same({
      "state_full",
      (
        "the state would take %d bytes, and state_bytes_max is 1048576: nothing was changed. "
        .. "Delete what is not needed, or raise the limit with `moonclave config set "
        .. "state_bytes_max=...`"
      ):format(bytes + 56 + 16 + #("k" .. at) + 1000),
    }, { reply.code, reply.message })
    assert.is_true(bytes <= MIB and bytes > MIB - 2000 and at > 800)
    assert.equal(
      "state_full",
      (machine:apply({ index = 9000 }, "put", { key = "new", value = ("v"):rep(1000) }))
    )
    assert.same({ hash, bytes }, { machine:hash(), machine:bytes() })
  end)

  it("grows by the percentage given to ctx.exceed_limit, and only in that command", function()
    local machine = machine_of { state_bytes_max = MIB }
    fill(machine, 1000)
    local function apply(name, arguments)
      return (machine:apply({ index = 9000 }, name, arguments))
    end
    assert.equal("state_full", apply("exceed_limit", { percent = 10, size = MIB // 5 }))
    assert.equal("command_failed", apply("exceed_limit", { percent = 101, size = 1 }))
    assert.equal("ok", apply("exceed_limit", { percent = 10, size = MIB // 20 }))
    assert.equal("state_full", apply("put", { key = "new", value = "v" }))
  end)

  it("grows by the highest percentage that a command gives to ctx.exceed_limit", function()
    local machine = machine_of { state_bytes_max = MIB }
    fill(machine, 1000)
    local command = { percent = 50, then_percent = 10, size = MIB // 5 }
    assert.equal("ok", (machine:apply({ index = 9000 }, "exceed_limit", command)))
  end)

  it("grows by any amount in a command that passes math.huge to ctx.exceed_limit", function()
    local machine = machine_of()
    local function grow(percent, size)
      return (machine:apply({ index = 2 }, "exceed_limit", { percent = percent, size = size }))
    end
    assert.equal("ok", grow(0, 300000))
    machine:configure { state_bytes_max = 50000 }
    assert.same({ "state_full", "ok" }, { grow(100, 300001), grow(math.huge, 300001) })
  end)

  it("accepts commands that do not add data, and can grow again after a delete", function()
    local machine = machine_of { state_bytes_max = MIB }
    fill(machine, 1000)
    local function apply(name, arguments)
      return (machine:apply({ index = 9000 }, name, arguments))
    end
    assert.equal("ok", apply("put", { key = "k1", value = ("w"):rep(1000) }))
    assert.equal("state_full", apply("put", { key = "k1", value = ("w"):rep(3000) }))
    assert.equal("ok", apply("delete", { key = "k2" }))
    assert.equal("ok", apply("put", { key = "new", value = ("v"):rep(1000) }))
    assert.equal("state_full", apply("put", { key = "newer", value = ("v"):rep(1000) }))
  end)

  it("accepts commands that shrink it even if the limit was lowered below its size", function()
    local machine = machine_of()
    for i = 1, 100 do
      machine:apply({ index = 1 + i }, "put", { key = "k" .. i, value = ("v"):rep(1000) })
    end
    machine:configure { state_bytes_max = 50000 }
    local function apply(name, arguments)
      return (machine:apply({ index = 9000 }, name, arguments))
    end
    assert.equal("ok", apply("delete", { key = "k7" }))
    assert.equal("ok", apply("put", { key = "k8", value = "less" }))
    assert.equal("state_full", apply("put", { key = "k7", value = 1 }))
    assert.is_true(machine:bytes() > 50000)
  end)

  it("gives the same replies on a machine that was restored from a snapshot", function()
    local settings = { state_bytes_max = MIB }
    local machine, other = machine_of(settings), fsm.new(settings)
    local bundle = fsm.bundle { ["fsm.lua"] = APP }
    fill(machine, 10)
    for i = 1, 300, 2 do
      machine:apply({ index = 20000 + i }, "delete", { key = "k" .. i })
    end
    local hash = machine:snapshot_begin()
    local bytes = machine:snapshot_step(1 << 30)
    machine:snapshot_end()
    assert.equal("ok", (other:restore_begin(bundle, { index = 1 })))
    assert.equal("ok", (other:restore_feed(bytes)))
    assert.equal("ok", (other:restore_finish({ index = 30000 }, hash)))
    assert.equal(machine:bytes(), other:bytes())
    for i = 1, 200 do
      local entry, arguments = { index = 30000 + i }, { key = "n" .. i, value = i }
      local one, two =
        { machine:apply(entry, "put", arguments) }, { other:apply(entry, "put", arguments) }
      assert.same(one, two)
      if i == 200 then assert.equal("state_full", one[1]) end
    end
  end)
end)

describe("one command", function()
  local settings = { state_bytes_max = 1 << 30, command_steps_max = 700000 }

  it("cannot add more small tables than its steps allow", function()
    for name, count in pairs { tables = 100000, list = 130000, churn = 40000 } do
      local machine = machine_of(settings)
      local code, reply = machine:apply({ index = 2 }, name, { count = count })
      assert.equal("command_failed", code, name)
      assert.matches("command_steps_max", reply.message)
      assert.same({}, machine:state().items)
    end
  end)

  it("cannot copy more small tables than its steps allow", function()
    local machine = machine_of(settings)
    local function apply(name, arguments) return (machine:apply({ index = 2 }, name, arguments)) end
    -- The tables are empty, so nearly all of the memory is their own overhead.
    assert.equal("ok", (machine:apply({ index = 2 }, "list", { count = 40000 })))
    assert.equal("ok", apply("copy", { from = "list", to = "one" }))
    assert.is_true(machine:bytes() > 80000 * (24 + 8))
    machine:configure { state_bytes_max = 1 << 30, command_steps_max = 300000 }
    assert.equal("command_failed", apply("double"))
    assert.equal("ok", apply("delete", { key = "one" }))
    assert.equal("ok", apply("double"))
  end)

  it("cannot add more than state_bytes_max in total, whatever it deletes", function()
    local machine = machine_of { state_bytes_max = MIB }
    local hash = machine:hash()
    local code, reply = machine:apply({ index = 2 }, "churn", { count = 20000 })
    assert.same({ "state_full", "state_full" }, { code, reply.code })
    assert.matches(
      "^more than state_bytes_max, 1048576 bytes, would be added at once: "
        .. "nothing was changed%. Delete ",
      reply.message
    )
    assert.equal(
      "state_full",
      (machine:apply({ index = 2 }, "put", { key = "a", value = ("x"):rep(2 * MIB) }))
    )
    assert.equal(hash, machine:hash())
    assert.equal("ok", (machine:apply({ index = 2 }, "churn", { count = 400 })))
  end)

  it("may add any amount within its steps if the state has no limit", function()
    local machine = machine_of {}
    assert.equal("ok", (machine:apply({ index = 2 }, "tables", { count = 100000 })))
  end)
end)

describe("state_bytes_max", function()
  it("limits the state that init creates", function()
    local text =
      expect.failure("script_error", machine_of({ state_bytes_max = MIB }, { fill = 2 * MIB }))
    assert.matches("^more than state_bytes_max, 1048576 bytes, would be added at once", text)
  end)

  it("limits the state that migrate leaves", function()
    local machine = machine_of { state_bytes_max = MIB }
    fill(machine, 1000)
    local hash = machine:hash()
    local function version(body)
      return fsm.bundle {
        ["fsm.lua"] = APP:gsub("version = 1", "version = 2"):gsub(
          "return fsm$",
          "function fsm.migrate(state) " .. body .. " return state end\nreturn fsm"
        ),
      }
    end
    local code, text =
      machine:upgrade(version "for i = 1, 900 do state[i] = {} end", { index = 5000 })
    assert.equal("script_error", code)
    assert.matches(
      "^migrate from version 1: the state would take %d+ bytes, and state_bytes_max is 1048576",
      text
    )
    assert.equal(hash, machine:hash())
    assert.equal(
      "ok",
      (
        machine:upgrade(
          version "for key in pairs(state.items) do state.items[key] = 1 end",
          { index = 5001 }
        )
      )
    )
  end)

  it("limits the state of a backup while that state is being received", function()
    local bundle = fsm.bundle { ["fsm.lua"] = APP }
    local source = machine_of()
    for i = 1, 2000 do
      source:apply({ index = 1 + i }, "put", { key = "k" .. i, value = ("v"):rep(1000) })
    end
    local hash = source:snapshot_begin()
    local bytes = source:snapshot_step(1 << 30)
    source:snapshot_end()
    local machine = machine_of { state_bytes_max = MIB }
    assert.equal("ok", (machine:stage_begin(bundle, { index = 1 }, { state_bytes_max = MIB })))
    local at, code, text = 1, "ok", nil
    while code == "ok" and at <= #bytes do
      code, text = machine:stage_feed(bytes:sub(at, at + 9999))
      at = at + 10000
    end
    assert.equal("state_full", code)
    assert.matches(
      "its state takes more than state_bytes_max allows (1048576 bytes)",
      text,
      1,
      true
    )
    assert.is_true(at < 1200000)
    machine:stage_end()
    assert.equal(
      "ok",
      (machine:stage_begin(bundle, { index = 1 }, { state_bytes_max = 4 * MIB }))
    )
    assert.equal("ok", (machine:stage_feed(bytes)))
    machine:stage_end()
    assert.equal(source:hash(), hash)
  end)
end)
