-- One machine runs random changes, some of them in savepoints that fail. A second machine runs only
-- the changes that are not rolled back. The first packs all its records before each command.
local depth = require "support.depth"
local support = require "support.units.fsm"

describe("random changes in savepoints that fail", function()
  local APP = [[
    local KEYS = { "a", "b", "c", 1, 2, 3, 5 }
    local function pick(t, n)
      for _ = 1, n % 4 do
        n = n // 4
        local inner = t[KEYS[n % 3 + 1 + n // 3 % 2 * 3] ]
        t = type(inner) == "table" and inner or t
      end
      return t, KEYS[n % 7 + 1], #t
    end
    local function made(n)
      local nested = { a = { b = { c = n } }, b = { {}, { a = 1 } } }
      return ({ n, "s" .. n, {}, { a = n, b = "x" }, { 3, 1, 2 }, nested })[n % 6 + 1]
    end
    local CHANGES = {
      function(t, k, n) t[k] = made(n) end,
      function(t, k, n) t[k] = made(n) end,
      function(t, k) t[k] = nil end,
      function(t, k) t[k] = math.type(t[k]) and t[k] ~ 1 or t[k] end,
      function(t, _, n) table.insert(t, made(n)); table.insert(t, n) end,
      function(t, _, n) table.insert(t, 1, made(n)) end,
      function(t) table.remove(t, math.min(#t, 1)) end,
      function(t) table.sort(t, function(a, b) return type(a) < type(b) end) end,
      function(t, k, n, c) t[k] = c.held[n % 2] end,
      function(t, k, n, c) c.held[n % 2], t[k] = t[k], nil end,
      function(t, _, n, c) c.held[n % 2] = t end,
      function(t, _, n, c) c.held[n % 2] = t end,
      function(_, k, n, c) c.held[n % 2][k] = made(n) end,
      function(_, k, n, c) c.held[n % 2][k] = n % 100 end,
      function(t, k, n) expire(t, k, n % 3 > 0 and 1000 + n or nil) end,
      function(_, _, n, c) expire(c.held[n % 2], "a", n % 3 > 0 and n or nil) end,
      function(_, _, n, c) c.ctx.after(1000 + n, "run", {}) end,
      function(_, _, n, c) c.ctx.cancel(n % 9) end,
      function(_, _, n, c) c.ctx.sql.put("log", { id = n }) end,
    }
    local function run(state, steps, c)
      for _, step in ipairs(steps) do
        local held = { [0] = c.held[0], c.held[1] }
        if step.limit then -- The steps run out anywhere, also within a change.
          moonclave._limited(step.limit, function() while true do run(state, step.steps, c) end end, tostring)
          c.held = held
        elseif step.steps then
          if not moonclave._savepoint(function() run(state, step.steps, c); assert(not step.fails) end, tostring) then
            c.held = held
          end
        else
          local t, k = pick(state, step[2])
          pcall(CHANGES[step[1] % #CHANGES + 1], t, k, step[3], c)
        end
      end
    end
    return {
      sql = { tables = { log = { key = { "id" }, columns = { id = "integer" } } } },
      init = function(_, ctx) ctx.after(9000, "run", {}) return {} end,
      commands = { run = function(state, command, ctx)
        run(state, command.steps, { ctx = ctx, held = {} })
        assert(not command.fails)
      end },
    }]]

  -- Returns a block of steps, and the same without the blocks that fail.
  local function block(level)
    local all, kept = {}, {}
    for i = 1, math.random(8) do
      local one = { math.random(1000), math.random(1 << 20), math.random(1000) }
      all[i] = one
      if level < 3 and math.random(4) == 1 then
        all[i], one = block(level + 1)
      end
      kept[#kept + 1] = not one.fails and one or nil
    end
    local fails = math.random(level == 0 and 6 or 2) == 1
    local limit = fails and math.random(4) == 1 and math.random(1000, 2000) or nil
    return { steps = all, fails = fails, limit = limit }, { steps = kept, fails = fails }
  end

  it(
    "leave no trace in the state, the timers, the rows or a snapshot that is being written",
    function()
      depth.each_seed(depth(2, 8), function(seed)
        math.randomseed(seed)
        local machines, written, committed = {}, { {}, {} }, 0
        for i = 1, 2 do
          machines[i] = support.machine(APP, { entry = { index = 1, time = 0 } })
        end
        for index = 2, 200 do
          local commands, seen = { block(0) }, {}
          for i, machine in ipairs(machines) do
            if i == 1 then machine:pack() end
            if index % 20 == 2 then machine:snapshot_begin() end
            local code = machine:apply({ index = index, time = 0 }, "run", commands[i])
            table.insert(written[i], (machine:snapshot_step(index % 20 == 1 and 1 << 30 or 64)))
            if index % 20 == 1 then machine:snapshot_end() end
            seen[i] = {
              code,
              machine:hash(),
              machine:bytes(),
              machine:changes(index),
              index % 20 == 1 and table.concat(written[i]),
            }
          end
          assert.same(seen[2], seen[1], ("seed %d, entry %d"):format(seed, index))
          committed = committed + (seen[1][1] == "ok" and 1 or 0)
        end
        assert.is_true(committed > 100)
      end)
    end
  )
end)
