-- Long loops over the state: a command needs no memory for the records that it no longer
-- references.
local base = require "native.base"
local support = require "support.units.fsm"

local MIB = 1 << 20

local APP = [[
local fsm = { version = VERSION, commands = {}, queries = {} }
local function run(state, text) return assert(load("local state = ... " .. text))(state) end
function fsm.init() return { list = {}, map = {} } end
function fsm.migrate(state)
  for _, record in pairs(state.map) do record.new = true end
  return state
end
function fsm.commands.fill(state, command)
  for i = command[1], command[2] do
    state.list[i], state.map["k" .. i] = { n = i, name = "r" .. i }, { n = i }
  end
end
fsm.commands.run, fsm.queries.run = run, run
return fsm]]

local function filled(count, settings)
  local machine = support.machine((APP:gsub("VERSION", 1)))
  for i = 1, count, 1000 do
    assert.equal("ok", (machine:apply({}, "fill", { i, math.min(i + 999, count) })))
  end
  machine:configure(settings or {})
  return machine
end

local function result(code, reply)
  assert(code == "ok", type(reply) == "table" and reply.message or code)
  return reply
end

local function run(machine, text) return result(machine:apply({}, "run", text)) end

-- Returns the rest of the snapshot that the machine is writing.
local function rest_of_snapshot(machine)
  local pieces = {}
  repeat
    local piece, more = machine:snapshot_step(MIB)
    pieces[#pieces + 1] = piece
  until not more
  machine:snapshot_end()
  return table.concat(pieces)
end

describe("a loop over the state", function()
  local COUNT = 30000
  local machine
  setup(function() machine = filled(COUNT) end)

  for _, loop in ipairs {
    "for _, r in pairs(state.map) do",
    "for _, r in ipairs(state.list) do",
    "for _, r in range(state.map) do",
    "for _, r in next, state.map do",
    "for i = 1, #state.list do local r = state.map['k' .. i]",
  } do
    it("visits more records than query_memory_max could hold handles for: " .. loop, function()
      machine:configure { query_memory_max = MIB }
      assert.equal(
        COUNT * (COUNT + 1) // 2,
        result(
          machine:query("run", "local sum = 0 " .. loop .. " sum = sum + r.n end return sum")
        )
      )
    end)
  end

  it("can sort 1,200,000 records within the default query_steps_max", function()
    local function work(count) return count * math.log(count, 2) end
    local default = base.settings({}).query_steps_max
    machine:configure { query_steps_max = math.floor(default * work(10000) / work(1200000)) }
    assert.equal(
      10000,
      result(machine:query(
        "run",
        [[
      local all = {}
      for _, r in range(state.map, { limit = 10000 }) do all[#all + 1] = r end
      table.sort(all, function(a, b) return a.n < b.n end)
      return #all]]
      ))
    )
  end)

  it("counts the handles that it keeps against query_memory_max", function()
    machine:configure { query_memory_max = MIB }
    local code, reply = machine:query(
      "run",
      [[
      local all = {}
      for i, r in ipairs(state.list) do all[i] = r end
      for _ = 1, 20000 do end]]
    )
    assert.equal("command_failed", code)
    assert.matches("query_memory_max", reply.message)
  end)

  it("preserves the identity of tables that it keeps in variables or as keys", function()
    machine:configure {}
    assert.equal(
      COUNT // 100,
      run(
        machine,
        [[
      local first, own, some, found = state.list[1], { n = 0 }, {}, 0
      state.own = own
      for i, r in ipairs(state.list) do if i % 100 == 0 then some[r] = i end end
      for i, r in ipairs(state.list) do if some[r] then found = found + (some[r] == i and 1 or 1000) end end
      assert(first == state.list[1] and own == state.own)
      return found]]
      )
    )
  end)

  it("does not forget that an empty table was measured, so an append makes a list", function()
    machine:configure {}
    run(machine, "state.empty = {}")
    assert.equal(
      "\x91\x01",
      select(
        3,
        machine:apply(
          {},
          "run",
          [[
      local n = #state.empty
      for _ in pairs(state.map) do end
      state.empty[n + 1] = 1
      return state.empty]]
        )
      )
    )
  end)
end)

describe("records that a command has changed and no longer references", function()
  local CHANGES = [[
    for i, r in ipairs(state.list) do
      r.n, r.name, r.added = r.n + 1, nil, ("x"):rep(i % 50)
      if i == 1500 then table.insert(state.list, 1, table.remove(state.list)) end
    end
    state.list[2], state.list[3] = state.list[3], state.list[2]
    local map = state.map
    for k, r in pairs(map) do r.key = k if r.n == 2000 then state.moved, state.map = map, nil end end
    table.sort(state.list, function(a, b) return a.n % 7 < b.n % 7 end)
    for _, r in pairs(map) do r.key, r.n = nil, -r.n end
    for _, r in ipairs(state.list) do r.n = r.n * 2 end ]]
  local HOLD =
    "local all = {} for _, t in pairs(state) do for _, r in pairs(t) do all[r] = true end end "

  it("end up the same as if the command had kept references to all of them", function()
    local walking, holding = filled(4000), filled(4000)
    run(walking, CHANGES)
    run(holding, HOLD .. CHANGES)
    assert.equal(holding:hash(), walking:hash())
    assert.equal(holding:snapshot_begin(), walking:snapshot_begin())
    assert.is_true(rest_of_snapshot(holding) == rest_of_snapshot(walking))
  end)

  it("are rolled back on failure, and do not affect a snapshot in progress", function()
    local machine = filled(4000)
    local hash = machine:snapshot_begin()
    local before = rest_of_snapshot(machine)
    assert.equal("command_failed", (machine:apply({}, "run", CHANGES .. "error 'no'")))
    assert.equal(hash, machine:snapshot_begin())
    local first = machine:snapshot_step(50000)
    assert.equal("command_failed", (machine:apply({}, "run", CHANGES .. "error 'no'")))
    assert.equal(hash, machine:hash())
    run(machine, CHANGES)
    assert.is_true(before == first .. rest_of_snapshot(machine))
  end)
end)

describe("a list of the state that moves its elements", function()
  for _, call in ipairs {
    "table.remove(l, 1)",
    "table.insert(l, 1, { n = 0 })",
    "table.move(l, 2, #l, 1)",
    "table.move(l, 1, #l, 3)",
    "table.sort(l, function(a, b) return a.n % (i + 1) < b.n % (i + 1) end)",
  } do
    it("gives the same order as plain Lua within 5 million steps: " .. call, function()
      local machine = filled(1000, { command_steps_max = 5000000, state_bytes_max = 1 << 30 })
      assert.is_true(run(
        machine,
        ([[
        local plain, names = copy(state.list), {}
        for k, l in ipairs { plain, state.list } do
          for i = 1, 20 do %s end
          local all = {}
          for j, r in ipairs(l) do all[j] = r.n end
          names[k] = table.concat(all, " ")
        end
        return names[1] == names[2] ]]):format(call)
      ))
    end)
  end

  it("does table.move as Lua does for all ranges, and can roll it back", function()
    local machine = filled(5)
    local hash = machine:hash()
    for first = 0, 6 do
      for last = first, 6 do
        for to = 0, 7 do
          local _, reply = machine:apply(
            {},
            "run",
            ([[
            local list, plain = state.list, table.move(state.list, 1, 5, 1, {})
            for _, l in ipairs { list, plain } do table.move(l, %d, %d, %d) end
            for i = 0, 14 do assert(list[i] == plain[i], "differs") end
            error { code = "same", message = "same" }]]):format(first, last, to)
          )
          assert.same(
            { "same", hash },
            { reply.message, machine:hash() },
            ("%d %d %d"):format(first, last, to)
          )
        end
      end
    end
  end)
end)
