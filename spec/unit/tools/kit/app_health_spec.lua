-- The problems that an app reports about itself, in the test kit and in seeded runs.
local apps = require "moonclave.kit.sim.app"
local seeds = require "moonclave.kit.sim.seed"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local trims = require "moonclave.kit.sim.trim"

local HEAD = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.commands.set(state, values, ctx)
  for name, value in pairs(values) do state[name] = value end
  state.set_ms = ctx.time
end
]]

describe("an app's own problems", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() getmetatable(folder).__close(folder) end)

  local function write(text)
    shell.write(folder.path .. "/fsm.lua", HEAD .. text .. "\nreturn fsm")
    return folder.path
  end
  local function start(text, nodes) return sim.cluster { app = write(text), nodes = nodes or 1 } end

  local function codes(c, node)
    local list = {}
    for i, problem in ipairs(c:health(node)) do
      list[i] = ("%s %s %d"):format(problem.code, problem.severity, problem.count)
    end
    return table.concat(list, ", ")
  end

  it("come from the app and its modules on every node, and end with their cause", function()
    local c <close> = start(
      [[
      fsm.use("stock", { init = function() return { left = 0 } end,
        commands = { fill = function(state) state.left = 1 end },
        health = function(state, ctx)
          return state.left == 0 and { { code = "empty", severity = "critical", message = ctx.name } }
        end })
      function fsm.health(state)
        return { { code = "open", count = state.open or 0, message = "close them", detail = "A-1" } }
      end]],
      3
    )
    assert.equal("stock.empty critical 1", codes(c))
    c:command("set", { open = 2 })
    c:settle()
    for _, node in ipairs { "n1", "n2", "n3" } do
      assert.equal("app.open warning 2, stock.empty critical 1", codes(c, node))
    end
    local open = c:health()[1]
    assert.same({ "app: close them (2)", "A-1" }, { open.text, open.detail })
    c:command("set", { open = 0 })
    c:command "stock.fill"
    assert.same({}, c:health())
  end)

  it("can depend on the time in an idle cluster, without an entry in the log", function()
    local c <close> = start [[
      function fsm.health(state, ctx)
        if ctx.time - state.set_ms > 60000 then return { { code = "old", message = "" } } end
      end]]
    c:command "set"
    local before = c:status "n1"
    c:run(59)
    assert.equal("", codes(c))
    c:run(2)
    assert.equal("app.old warning 1", codes(c))
    local after = c:status "n1"
    assert.same({ before.last_index, before.time_ms }, { after.last_index, after.time_ms })
  end)

  -- stylua: ignore
  for body, reason in pairs {
    ['error "broken"'] = "fsm.lua:%d+: broken",
    ['return nil, "no way"'] = "no way",
    ["while true do pcall(function() while true do end end) end"] = "more than 100000 steps: ",
    ["local function f() return 1 + f() end f()"] = "stack overflow",
    ['return ("x"):rep(1 << 30)'] = ".",
    ["state.x = 1"] = "query",
    ['ctx.after(1, "set")'] = "a query cannot set",
    ["return state"] = "too much of the state",
    ["return { print }"] = "not plain data",
    ["local t = {} for _ = 1, 22 do t = { t } end return t"] = "deep",
    ['return "fine"'] = "a list of problems, not a string",
    ['return { code = "a", message = "b" }'] = "must return a list",
    ["return { 7 }"] = "problem 1 is a number",
    ['return { { code = "A b", message = "" } }'] = "needs a `code`",
    ['return { { code = "a" } }'] = "needs a `message`",
    ['return { { code = "a", message = "", severity = "fatal" } }'] = "`severity`",
    ['return { { code = "a", message = "", count = 0 / 0 } }'] = "`count`",
    ['return { { code = "a", message = "", detail = {} } }'] = "`detail`",
    ['return { { code = "a", message = "", disables = true } }'] = "only the fields",
  } do
    it("include a health function that fails, which harms nothing: " .. body, function()
      local c <close> = start(([[
        fsm.use("other", { health = function() return { { code = "seen", message = "" } } end })
        function fsm.commands.fill(state)
          state.large = {}
          for i = 1, 60000 do state.large[i] = i end
        end
        function fsm.health(state, ctx) %s end]]):format(body))
      if body == "return state" then c:command "fill" end
      local hash = c:status("n1").state_hash
      assert.equal("health_failed warning 1, other.seen warning 1", codes(c))
      assert.matches(reason, c:health()[1].detail)
      assert.equal(hash, c:status("n1").state_hash)
      -- This command needs more steps than a health function has.
      assert.is_nil(select(2, c:command "fill"))
    end)
  end

  it("are limited in number and length, and have no control characters", function()
    local c <close> = start [[
      function fsm.health()
        local list = {}
        for i = 1, 30 do list[i] = { code = "a", message = "\27[2J\n\255" .. ("x"):rep(999) } end
        list[31] = { code = "worst", severity = "critical", message = "" }
        return list
      end]]
    local problems = c:health()
    assert.same({ 20, "app.worst" }, { #problems, problems[1].code })
    assert.equal("app:  [2J ?" .. ("x"):rep(394) .. "...", problems[2].text)
  end)

  it("include a task that keeps failing, also between its failures", function()
    shell.write(
      folder.path .. "/api.lua",
      'return { tasks = { sync = function() sleep(20000) error "down" end } }'
    )
    local c <close> = start ""
    c:run(30)
    assert.equal("task note 1", codes(c))
    c:run(40)
    assert.equal("task warning 1", codes(c))
  end)

  it("fail a seed if a health function fails", function()
    local app = write "function fsm.health(state) assert(not state.set_ms, 'broken') end"
    local violation = sim.run({ app = app, seed = 1, duration = 2 }).violation
    assert.equal("app_invariant health", violation.invariant)
    assert.matches("the health function fails.*broken", violation.detail)
  end)

  it("do not fail a seed if the simulator denies memory to a health function #extra", function()
    -- The function runs after every command, so many injected failures happen in it.
    local app = write "function fsm.health() return {} end"
    shell.write(app .. "/sim.lua", "return { settings = { state_every = 1 } }")
    local trim, exhausted = { kinds = trims.kinds_left_out "no_memory" }, 0
    for seed = 1, 20 do
      local result = seeds.run(assert(apps.load(app)), { seed = seed, trim = trim })
      assert.is_nil(result.violation)
      exhausted = exhausted + result.coverage.fsm_exhausted
    end
    assert.is_true(exhausted > 0)
  end)

  it("are passed to the invariants of sim.lua", function()
    shell.write(
      folder.path .. "/sim.lua",
      "return { invariants = { quiet = function(_, all) return not all[1], all[1].code end } }"
    )
    local app = write 'function fsm.health() return { { code = "odd", message = "" } } end'
    assert.matches(
      "quiet: app.odd",
      sim.run({ app = app, seed = 1, duration = 2 }).violation.detail
    )
  end)
end)
