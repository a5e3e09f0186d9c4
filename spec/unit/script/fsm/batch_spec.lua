-- Batches (redis/machine/batch.h) and the table fsm.redis, in one machine.
local channel = require "moonclave.channel"
local fsm = require "native.machine"

local OK, REJECTED, FAILED, STATE_FULL = 0, 1, 8, 31

local function load(more, settings)
  local machine = fsm.new(settings)
  return machine,
    machine:load(
      fsm.bundle {
        ["fsm.lua"] = [[
local function run(state, code, ctx, database)
  return assert(load("local state, ctx, database = ... " .. code))(state, ctx, database)
end
local fsm = { commands = { RUN = run }, queries = { RUN = run } }
]] .. (more or "") .. " return fsm",
      },
      {},
      { time = 1000 }
    )
end

local function command(code) return { "RUN", false, 3, code } end
local function query(code) return { "RUN", true, 3, code } end

-- Returns the bytes of a batch's result for these pairs of a code and a value.
local function result(...)
  local bytes = ""
  for _, pair in ipairs { ... } do
    bytes = bytes .. string.char(pair[1]) .. channel.pack(pair[2])
  end
  return bytes
end

local function apply(machine, ...)
  return select(2, machine:apply({ seed = 1 }, "$redis", { 0, ... }))
end

describe("a batch", function()
  it("gives each call its own transaction and its database number", function()
    local rejected = { code = "no", message = "no" }
    assert.equal(
      result({ OK, 3 }, { REJECTED, rejected }, { OK, 1 }),
      apply(
        load(),
        command "state.a = 1 return database",
        command "state.a = 2 error { code = 'no', message = 'no' }",
        query "return state.a"
      )
    )
  end)

  it("lets no query write, and runs no commands if it is sent as a query", function()
    local machine = load()
    assert.equal(FAILED, apply(machine, query "state.a = 1"):byte())
    assert.equal(
      result { OK, 1 },
      select(2, machine:query("$redis", { 0, query "return 1", command "state.a = 1" }))
    )
    assert.equal(result { OK, 0 }, apply(machine, query "return count(state)"))
  end)

  it("skips its remaining calls after much work, a step limit or a large result", function()
    for _, code in ipairs {
      "for _ = 1, 50000 do local _ = state.a end",
      "for _ = 1, 10100000 do end",
      "while true do end",
      "return ('x'):rep(1 << 20)",
    } do
      local machine = load(nil, { command_steps_max = 11000000 })
      apply(machine, command "state.a = 1", command(code), command "state.a = 2")
      assert.equal(result { OK, 1 }, apply(machine, query "return state.a"))
    end
  end)

  it("rejects only the call that does not fit into the state", function()
    local machine = load(nil, { state_bytes_max = 5000 })
    apply(machine, command "state.large = ('x'):rep(3000)")
    local replies =
      apply(machine, command "state.a = state.large", command "state.b = 1 return 7")
    assert.same({ STATE_FULL, result { OK, 7 } }, { replies:byte(), replies:sub(-2) })
  end)

  it("has different random numbers for each call and seed, the same on every node", function()
    local draw = query "return math.random(0) | 1 << 63"
    local twice = apply(load(), draw, draw)
    assert.not_equal(twice:sub(1, 10), twice:sub(11))
    assert.equal(twice, apply(load(), draw, draw))
    assert.not_equal(twice, select(2, load():apply({ seed = 1 }, "$redis", { 1, draw, draw })))
  end)

  it("ends at a call that is malformed", function()
    assert.equal(result { OK, 1 }, apply(load(), query "return 1", { "RUN" }, query "return 2"))
    assert.equal("bad_request", (load():apply({}, "$redis", "x")))
  end)
end)

describe("ctx.denied", function()
  it("holds the denied names of a call, during that call only", function()
    local call = command "return ctx.denied or false"
    assert.equal(
      result({ OK, { FLUSHALL = true } }, { OK, false }),
      apply(load(), { call[1], call[2], call[3], call[4], { FLUSHALL = true } }, call)
    )
  end)
end)

describe("fsm.redis", function()
  it("is rejected with the name of the invalid entry", function()
    for _, row in ipairs {
      "RUN = 'write'",
      "RUN = { 'query', arity = 0 }",
      "RUN = { 'query', arity = '2' }",
      "RUN = { 'command', block = true }",
      "RUN = { 'command', blocks = true, dispatches = true }",
      "MISSING = 'query'",
      "run = 'query'",
    } do
      local _, outcome, text =
        load("fsm.commands.run, fsm.queries.run = run, run fsm.redis = { " .. row .. " }")
      assert.equal("script_error", outcome)
      assert.matches("redis['" .. row:match "%a+" .. "'] is not valid", text, 1, true)
    end
    assert.equal("ok", select(2, load "fsm.redis = { RUN = { 'query', arity = -2 } }"))
  end)
end)
