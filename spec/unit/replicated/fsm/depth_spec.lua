-- The limit on the depth of values: 24 levels of tables at level 5, and 128 at level 6. The probes
-- in spec/rules/behaviour record both sides of each limit.
local channel = require "moonclave.channel"
local depth = require "support.depth"
local documents = require "support.documents".deep
local fsm = require "native.machine"
local generator = require "support.generator"
local json = require "moonclave.json"

local APP = fsm.bundle {
  ["fsm.lua"] = [[
local json = require "moonclave.json"
local function run(state, args) return load(args.code)(state, args.value, json) end
return { commands = { run = run }, queries = { run = run } }]],
}
local NEST = "local state, n = ... local t = {} for _ = 2, n do t = { t } end "

local function new(level, bundle)
  local machine = fsm.new({}, level)
  assert.equal("ok", (machine:load(bundle or APP)))
  return machine
end

local function apply(machine, code, value)
  return machine:apply({ index = 2, term = 1 }, "run", { code = code, value = value })
end

local function run(machine, code, value)
  local outcome, reply = apply(machine, code, value)
  assert(outcome == "ok", outcome ~= "ok" and reply.message)
  return reply
end

local function snapshot_of(machine)
  local hash = machine:snapshot_begin()
  local bytes = machine:snapshot_step(1 << 30)
  machine:snapshot_end()
  return bytes, hash
end

local function restored(machine, level)
  local bytes, hash = snapshot_of(machine)
  local copy = fsm.new({}, level)
  assert.equal("ok", (copy:restore_begin(APP)))
  copy:restore_feed(bytes)
  assert.equal("ok", (copy:restore_finish({}, hash)))
  return copy
end

describe("deep values", function()
  it(
    "keep their content and hash through changes at any depth, and through snapshots",
    function()
      local change = [[local state, levels = ...
      local t = state.a
      for _ = 2, levels do t = t.k or t[1] end
      if t.k then t.y = { levels } return end
      for i = 1, 300 do table.insert(t, 1, i) end
      for _ = 1, 300 do table.remove(t, 1) end
      t[#t + 1] = levels]]
      depth.each_seed(depth(10, 300), function(seed)
        local draw, machine = generator(seed), new(6)
        local text = documents(draw, 126)
        run(machine, "local state, value = ... state.a = value", json.decode(text))
        assert.equal(text, json.encode(run(machine, "return (...).a")))
        for _ = 1, 5 do
          local copy, levels = restored(machine, 6), draw(126)
          for _, one in ipairs { machine, copy } do
            run(one, change, levels)
          end
          assert.equal(machine:hash(), copy:hash())
          assert.equal(machine:bytes(), copy:bytes())
        end
      end)
    end
  )

  it("have the same limit in a machine that was loaded from a snapshot", function()
    for level, max in pairs { [5] = 24, [6] = 128 } do
      local machine = restored(new(level), level)
      run(machine, NEST .. "state.a = t return copy { t }", max - 1)
      assert.equal("command_failed", (apply(machine, NEST .. "state.a = t", max)))
      assert.equal("command_failed", (apply(machine, NEST .. "return t", max + 1)))
    end
  end)

  it("count with their whole height when they are packed into one record", function()
    local machine = new(6)
    run(machine, NEST .. "state.a, state.b = t, copy(t)", 64)
    local link = [[local state, n = ...
      local t = state.b
      for _ = 2, n do t = t[1] end
      t[2] = state.a]]
    assert.equal("command_failed", (apply(restored(machine, 6), link, 64)))
    run(restored(machine, 6), link, 63)
  end)

  it("are rejected as arguments at level 5", function()
    local value = json.decode(("["):rep(24) .. ("]"):rep(24))
    assert.equal("ok", (apply(new(6), "", value)))
    assert.matches("nested too deep", select(2, apply(new(5), "", value)).message)
  end)

  it("grow by one table at a time up to the limit, by a command or an import", function()
    local grow = "local t, n = ... for _ = 2, n do t.a = {} t = t.a end"
    for level, max in pairs { [5] = 24, [6] = 128 } do
      local machine, path = new(level), {}
      assert.equal("command_failed", (apply(machine, grow, max + 1)))
      run(machine, grow, max)
      for i = 1, max do
        path[i] = "a"
      end
      local writes = channel.pack { { path = path, value = { 1 } } }
      local body = channel.pack { ["$import"] = writes }
      assert.equal("command_failed", (machine:apply_bytes({ index = 3, term = 1 }, body)))
    end
  end)

  it("may have a link in their innermost table", function()
    local machine = new(6)
    local link = [[local state = ...
      state.a, state.leaf = {}, { 7 }
      local t = state.a
      for _ = 2, 100 do t.a = {} t = t.a end
      t.a = state.leaf
      state.b = state.a
      return copy(state.b)]]
    local text = ('{"a":'):rep(100) .. "[7]" .. ("}"):rep(100)
    assert.equal(text, json.encode(run(machine, link)))
    assert.equal(text, json.encode(run(machine, "return (...).b")))
  end)

  it(
    "with links fail at level 5 after the same steps and with the same text as in 1.0.0",
    function()
      local machine = fsm.new({ command_steps_max = 100000 }, 5)
      assert.equal("ok", (machine:load(APP)))
      for n = 1, 60 do
        run(
          machine,
          "local s, n = ... local t = {} for i = 1, 2000 do t[i] = i end s[n] = t",
          n
        )
      end
      local _, reply = apply(machine, "local s = ... for n = 1, 59 do s[n].up = s[n + 1] end")
      assert.matches("the assigned table is nested too deep", reply.message)

      _, reply = apply(
        machine,
        NEST .. "state.a = t state.b = { state.a } select(3, ...).encode { state.b }",
        23
      )
      assert.matches("copy: the table is nested too deep", reply.message)
    end
  )

  it("are rejected in a restore at level 5", function()
    local function stage(level, levels)
      local source, machine = new(6), new(level)
      run(source, NEST .. "state.a = t", levels - 1)
      assert.equal("ok", (machine:stage_begin(APP, {}, {}, level)))
      return (machine:stage_feed((snapshot_of(source))))
    end
    assert.same({ "ok", "corrupt", "ok" }, { stage(5, 24), stage(5, 25), stage(6, 128) })
  end)

  it("become dormant only within the limit of the level", function()
    local with_module = [[local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("m", { commands = { fill = function(state, n)
        for _ = 1, n do state.a = { copy(state.a) } end
      end } })
      return fsm]]
    local function remove(level, levels)
      local machine = new(level, fsm.bundle { ["fsm.lua"] = with_module })
      assert.equal("ok", (machine:apply({ index = 2, term = 1 }, "m.fill", levels)))
      local without = fsm.bundle { ["fsm.lua"] = "return { version = 1, commands = {} }" }
      return machine:upgrade(without, { index = 3, term = 1, keeps_data = true }) == "ok"
    end
    assert.same({ true, false }, { remove(5, 19), remove(5, 20) })
    assert.same({ true, false }, { remove(6, 123), remove(6, 124) })
  end)

  it("are rejected in `declare` if they leave no level for the table around it", function()
    local function load(level, levels)
      local app = [[local t = {} for _ = 5, %d do t = { t } end
        return { commands = { run = print },
          declare = { run = { result = { type = "integer", fill = t } } } }]]
      return (fsm.new({}, level):load(fsm.bundle { ["fsm.lua"] = app:format(levels) }))
    end
    assert.same({ "ok", "script_error" }, { load(5, 23), load(5, 24) })
    assert.same({ "ok", "script_error" }, { load(6, 127), load(6, 128) })
  end)

  it("leave space for the reason in the message, however long their path is", function()
    local long =
      "local state = ... local t = { print } for _ = 1, 120 do t = { [('k'):rep(9)] = t } end "
    local _, reply = apply(new(6), long .. "state.a = t")
    assert.matches("k%.%.%.: a function is not plain data$", reply.message)
    local link = [[local state = ...
      state.a = {}
      local t = state.a
      for _ = 1, 120 do t.kkkkkkkkk = {} t = t.kkkkkkkkk end
      t.up = state.a]]
    assert.matches(
      "k%.%.%.: the assigned table is nested",
      select(2, apply(new(6), link)).message
    )
  end)
end)

describe("a cycle", function()
  it("costs no more steps at level 6 than at level 5", function()
    local class = "local C = { __concat = print, __index = { f = print, g = print } } "
    for _, code in ipairs {
      "local t = {} for i = 1, 300 do t[i] = i end t.t = t pcall(function(s) s.a = t end, ...)",
      class .. "local t = setmetatable({}, C) t[1] = t pcall(function(s) s.a = t end, ...)",
    } do
      local steps = {}
      for level = 5, 6 do
        local machine = new(level)
        run(machine, code)
        steps[level] = machine:steps()
      end
      assert.equal(steps[5], steps[6])
    end
  end)

  it("of links is reported as such within the same limit of steps", function()
    local machine = fsm.new({ command_steps_max = 100000 }, 6)
    assert.equal("ok", (machine:load(APP)))
    run(machine, "local t = {} for i = 1, 2000 do t[i] = i end (...).a = t")
    local _, reply = apply(machine, "local state = ... state.a.up = state.a")
    assert.matches("within itself", reply.message)
  end)
end)
