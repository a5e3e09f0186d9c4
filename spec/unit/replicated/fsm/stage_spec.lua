-- Staged restores: another app and state are received while the machine keeps running, and then
-- replace its own atomically.
local fsm = require "native.machine"

local function app(version, body)
  return fsm.bundle {
    ["fsm.lua"] = ([[
local fsm = { commands = {}, queries = {} }
local drawn = math.random(1 << 40)
function fsm.init() return { inits = 1, version = %d } end
function fsm.commands.put(state, command, ctx) state[command.key] = command.value return { ctx.index, ctx.time } end
function fsm.queries.drawn() return drawn end
function fsm.queries.when(state, query, ctx) return { ctx.index, ctx.time, math.random(1 << 40) } end
%s
return fsm]]):format(version, body or ""),
  }
end

local INIT = { index = 3, term = 2, time = 1000, seed = 77 }
local LAST = { index = 90, term = 5, time = 9000, seed = 8 }

local function machine_with(bundle, count)
  local machine = fsm.new()
  assert.equal("ok", (machine:load(bundle, {}, INIT)))
  for i = 1, count do
    machine:apply(
      { index = 3 + i, time = 1000 + i, seed = i },
      "put",
      { key = "k" .. i, value = i }
    )
  end
  return machine
end

local function written(machine)
  local hash = machine:snapshot_begin()
  local bytes = machine:snapshot_step(1 << 30)
  machine:snapshot_end()
  return bytes, hash
end

describe("a staged state", function()
  it("is taken even if command_steps_max has become too low for its app to load", function()
    local slow = app(2, "for _ = 1, 50000 do end")
    local bytes, hash = written(machine_with(slow, 1))
    local machine = machine_with(app(1), 1)
    assert.equal("ok", (machine:stage_begin(slow, INIT)))
    machine:stage_feed(bytes)
    assert.equal(
      "ok",
      (machine:stage_take(slow, INIT, LAST, hash, { command_steps_max = 1000 }))
    )
  end)

  it("replaces the current state and app at once, and commands run until then", function()
    local old, young = app(1), app(2, "function fsm.queries.extra() return true end")
    local source = machine_with(young, 30)
    local bytes, hash = written(source)
    local machine = machine_with(old, 5)
    assert.equal("ok", (machine:stage_begin(young, INIT)))
    local used = 0
    for at = 1, #bytes, 11 do
      local code, taken = machine:stage_feed(bytes:sub(at, at + 10))
      assert.equal("ok", code)
      used = used + taken
      assert.equal(
        "ok",
        (
          machine:apply(
            { index = 10 + at, time = 2000 },
            "put",
            { key = "meanwhile", value = at }
          )
        )
      )
      assert.equal(1, machine:state().version)
      assert.same({ false, false }, { machine:has "extra" })
    end
    assert.equal(#bytes, used)
    -- Bytes after the end of the state are not consumed.
    assert.same({ "ok", 0 }, { "ok", select(2, machine:stage_feed "\1") })
    assert.equal("ok", (machine:stage_take(young, INIT, LAST, hash)))
    machine:stage_end()
    assert.is_false(machine:stage_sweep()) -- the old state was small
    assert.equal(bytes, machine:encode())
    assert.equal(hash, machine:hash())
    assert.same({ false, true }, { machine:has "extra" })
    -- The app was loaded with the same entry, so it has drawn the same random number.
    assert.same({ source:query "drawn" }, { machine:query "drawn" })
    local _, when = machine:query "when"
    assert.same({ 90, 9000 }, { when[1], when[2] })
    local code, result = machine:apply(
      { index = 91, time = 9001 },
      "put",
      { key = "a", value = 1 }
    )
    assert.same({ "ok", { 91, 9001 } }, { code, result })
    assert.equal("ok", (machine:stage_begin(old, INIT))) -- a second restore can begin
    machine:stage_end()
  end)

  it("changes nothing if it is abandoned or damaged, or if its app does not load", function()
    local bundle = app(1)
    local bytes, hash = written(machine_with(bundle, 9))
    local machine = machine_with(bundle, 3)
    local before, drawn = machine:encode(), { machine:query "drawn" }
    local code, text = machine:stage_begin(app(2, "error 'no'"), INIT)
    assert.equal("script_error", code)
    assert.matches("no", text)
    for _, case in ipairs {
      { bytes:sub(1, -2), hash, "corrupt", "^the state's bytes: " },
      { bytes, hash + 1, "conflict", "a different hash" },
    } do
      assert.equal("ok", (machine:stage_begin(bundle, INIT)))
      assert.equal("ok", (machine:stage_feed(case[1])))
      code, text = machine:stage_take(bundle, INIT, LAST, case[2])
      assert.equal(case[3], code)
      assert.matches(case[4], text)
      machine:stage_end()
    end
    assert.equal("ok", (machine:stage_begin(bundle, INIT)))
    assert.equal("corrupt", (machine:stage_feed "\xC0"))
    machine:stage_end()
    machine:stage_end() -- a second call does nothing
    assert.equal(before, machine:encode())
    assert.same(drawn, { machine:query "drawn" })
    assert.equal("ok", (machine:stage_begin(bundle, INIT)))
    machine:stage_feed(bytes) -- the staged state is freed with the machine
  end)

  it("frees the state that it replaces in small steps", function()
    local bundle = app(
      1,
      [[
function fsm.commands.fill(state) for i = 1, 3000 do state['n' .. i] = { { i }, a = {} } end end]]
    )
    local bytes, hash = written(machine_with(bundle, 2))
    local machine = machine_with(bundle, 0)
    assert.equal("ok", (machine:apply({ index = 9 }, "fill")))
    machine:stage_begin(bundle, INIT)
    machine:stage_feed(bytes)
    assert.equal("ok", (machine:stage_take(bundle, INIT, LAST, hash)))
    machine:stage_end()
    local sweeps = 1
    while machine:stage_sweep() do
      sweeps = sweeps + 1
      machine:apply({ index = 100 + sweeps }, "put", { key = "k" .. sweeps, value = sweeps })
    end
    assert.equal(12, sweeps) -- 3000 * (1 + 1 + 1 + 1) and 2 keys, 1024 at a time
    assert.equal(sweeps, machine:state()["k" .. sweeps])
    assert.is_false(machine:stage_sweep())
  end)

  it("can be the first state of a machine", function()
    local bundle = app(1)
    local bytes, hash = written(machine_with(bundle, 9))
    local machine = fsm.new()
    assert.equal("ok", (machine:stage_begin(bundle, INIT)))
    machine:stage_feed(bytes)
    assert.equal("ok", (machine:stage_take(bundle, INIT, LAST, hash)))
    assert.equal(9, machine:state().k9)
  end)
end)
