-- Upgrades: a new version of an app takes over the state of the running version, atomically.
local fsm = require "native.machine"

local INIT = { index = 3, term = 2, time = 1000, seed = 77 }
local DEPLOY = { index = 50, term = 4, time = 5000, seed = 99 }

local function app(version, body)
  return fsm.bundle {
    ["fsm.lua"] = ([[
local fsm = { version = %s, commands = {}, queries = {} }
local drawn = math.random(1 << 40)
function fsm.init() return { inits = 1, items = {} } end
function fsm.commands.put(state, command, ctx) state.items[command.key] = command.value return ctx.index end
function fsm.queries.drawn() return drawn end
function fsm.queries.chance() return math.random(1 << 40) end
%s
return fsm]]):format(version, body or ""),
  }
end

local function machine_with(bundle, count)
  local machine = fsm.new()
  assert.equal("ok", (machine:load(bundle, {}, INIT)))
  for i = 1, count do
    local entry = { index = 3 + i, time = 1000 + i, seed = i }
    assert.equal("ok", (machine:apply(entry, "put", { key = "k" .. i, value = i })))
  end
  return machine
end

local function put(machine, index, key, value)
  local code, result = machine:apply(
    { index = index, time = 6000 + index, seed = index },
    "put",
    { key = key, value = value }
  )
  return code, result
end

-- Returns a machine that is restored from this machine's snapshot.
local function restored(machine, bundle, entry, last)
  local hash = machine:snapshot_begin()
  local bytes = machine:snapshot_step(1 << 30)
  machine:snapshot_end()
  local other = fsm.new()
  assert.equal("ok", (other:restore_begin(bundle, entry)))
  assert.equal("ok", (other:restore_feed(bytes)))
  assert.equal("ok", (other:restore_finish(last, hash)))
  return other
end

local DOUBLES = [[
function fsm.migrate(state, from)
  for key, value in pairs(state.items) do state.items[key] = value * 2 end
  state.from, state.at = from, #state.items
  return state
end
function fsm.queries.extra() return true end
]]

describe("an upgrade of the app", function()
  it("migrates the state, and then serves with the new code", function()
    local machine = machine_with(app(1), 5)
    local before = machine:hash()
    assert.same({ "ok", nil, 1, 4 }, { machine:upgrade(app(4, DOUBLES), DEPLOY) })
    assert.same(
      { inits = 1, items = { k1 = 2, k2 = 4, k3 = 6, k4 = 8, k5 = 10 }, from = 1, at = 0 },
      machine:state()
    )
    assert.not_equal(before, machine:hash())
    assert.same({ false, true }, { machine:has "extra" })
    assert.same({ "ok", 51 }, { put(machine, 51, "k1", 7) })
    assert.equal(7, machine:state().items.k1)
  end)

  it("gives the same code, random numbers and state after a snapshot is restored", function()
    local old, young = app(1), app(2, DOUBLES)
    local machine = machine_with(old, 5)
    machine:upgrade(young, DEPLOY)
    local other = restored(machine, young, DEPLOY, DEPLOY)
    assert.equal(machine:hash(), other:hash())
    assert.same({ machine:query "drawn" }, { other:query "drawn" })
    assert.same({ machine:query "chance" }, { other:query "chance" })
    assert.not_same({ machine_with(old, 5):query "drawn" }, { machine:query "drawn" })
  end)

  it("continues like a restored node, since migrate keeps nothing outside the state", function()
    local keeping = app(2, "local kept function fsm.migrate(state) kept = 1 return state end")
    assert.matches(
      "'kept' is outside the state",
      (select(2, machine_with(app(1), 2):upgrade(keeping, DEPLOY)))
    )
    local young = app(
      2,
      [[
function fsm.migrate(state) math.random() log "migrates" return state end
function fsm.commands.keep(state) state.kept = math.random(1 << 40) end
log "loads"]]
    )
    local machine = machine_with(app(1), 2)
    assert.equal("ok", (machine:upgrade(young, DEPLOY)))
    local other = restored(machine, young, DEPLOY, DEPLOY)
    assert.same({ machine:query "chance" }, { other:query "chance" })
    for _, one in ipairs { machine, other } do
      one:apply({ index = 51, time = 6000, seed = 1 }, "keep", {})
    end
    assert.equal(other:hash(), machine:hash())
    assert.equal("loads\nmigrates\n", machine:logged())
  end)

  it("needs no migrate for a newer version, and calls none for the same version", function()
    local machine = machine_with(app(1), 3)
    local before = machine:encode()
    assert.same(
      { "ok", nil, 1, 2 },
      { machine:upgrade(app(2, "function fsm.queries.more() return 1 end"), DEPLOY) }
    )
    local later = { index = 51, term = 4, time = 5001, seed = 1 }
    assert.same({ "ok", nil, 2, 2 }, { machine:upgrade(app(2, DOUBLES), later) })
    assert.equal(before, machine:encode())
    assert.same({ false, true }, { machine:has "extra" })
    assert.same({ false, false }, { machine:has "more" })
  end)

  it("may replace the root of the state with the table that migrate returns", function()
    local machine = machine_with(app(1), 3)
    machine:upgrade(
      app(2, "function fsm.migrate(state) return { items = state.items, new = { 1, 2 } } end"),
      DEPLOY
    )
    assert.same({ items = { k1 = 1, k2 = 2, k3 = 3 }, new = { 1, 2 } }, machine:state())
    assert.same({ "ok", 51 }, { put(machine, 51, "a", 1) })
    machine:upgrade(app(3, "function fsm.migrate(state) return state.items end"), DEPLOY)
    assert.same({ a = 1, k1 = 1, k2 = 2, k3 = 3 }, machine:state())
    local other = restored(machine, app(3), DEPLOY, DEPLOY)
    assert.equal(machine:encode(), other:encode())
  end)

  it("leaves the app and the state unchanged if any part of it fails", function()
    local old = app(1)
    local machine = machine_with(old, 4)
    local before, hash = machine:encode(), machine:hash()
    local drawn, chance =
      (select(2, machine:query "drawn")), (select(2, machine:query "chance"))
    for _, row in ipairs {
      { app(2, "error 'no luck'"), "fsm%.lua:7: no luck" },
      { app(2, "nonsense("), "fsm%.lua:8:" },
      { app(2, "fsm.migrate = 3"), "`migrate` must be a function, it is a number" },
      { app("'two'"), "`version` must be an integer, it is a string" },
      {
        app(2, "function fsm.migrate(state) state.items = {} error 'half way' end"),
        "^migrate from version 1: fsm%.lua:7: half way",
      },
      {
        app(2, "function fsm.migrate(state) state.items = {} error { code = 'own' } end"),
        "own",
      },
      {
        app(2, "function fsm.migrate(state) state.items = {} end"),
        "it must return the state, or a table to take its place; it returned nil",
      },
      {
        app(2, "function fsm.migrate(state) state.items.k1 = nil return { string.rep } end"),
        "function",
      },
      {
        app(2, "function fsm.migrate(state) state.items = {} while true do end end"),
        "more than 2000000 steps %(migrate_steps_max%).*config set migrate_steps_max=",
      },
      { "no bundle", "bundle" },
    } do
      machine:configure {
        migrate_steps_max = row[2]:find "steps" and 2000000 or nil,
      }
      local code, text = machine:upgrade(row[1], DEPLOY)
      assert.equal("script_error", code)
      local found = false
      for pattern in (row[2] .. "\\|"):gmatch "(.-)\\|" do
        found = found or text:find(pattern)
      end
      assert.is_truthy(found, text)
      assert.equal(before, machine:encode())
      assert.equal(hash, machine:hash())
      assert.same(
        { drawn, chance },
        { (select(2, machine:query "drawn")), (select(2, machine:query "chance")) }
      )
    end
    assert.same({ "ok", 60 }, { put(machine, 60, "k9", 9) })
    assert.same({ "ok", nil, 1, 2 }, { machine:upgrade(app(2, DOUBLES), DEPLOY) })
    assert.equal(18, machine:state().items.k9)
  end)

  it("truncates a long error message at a character boundary", function()
    local machine = machine_with(app(1), 1)
    for _, character in ipairs { "é", "€", "🌙" } do
      for before = 0, 3 do
        local text = ("x"):rep(before) .. character:rep(400)
        local _, message = machine:upgrade(
          app(2, ("function fsm.migrate() error(%q, 0) end"):format(text)),
          DEPLOY
        )
        assert.is_truthy(utf8.len(message), message)
        assert.is_true(#message > 500 and #message < 512, #message)
        assert.equal(("migrate from version 1: " .. text):sub(1, #message), message)
      end
    end
  end)

  it("has a separate step limit for migrate, which does not apply to commands", function()
    local machine = machine_with(app(1), 1)
    machine:configure { command_steps_max = 100000, migrate_steps_max = 10000000 }
    local body = "function fsm.migrate(state) for i = 1, 1e6 do end return state end "
      .. "function fsm.commands.long() for i = 1, 1e6 do end return 1 end"
    assert.equal("ok", (machine:upgrade(app(2, body), DEPLOY)))
    local code, failure = machine:apply({ index = 51, time = 6000 }, "long", {})
    assert.equal("command_failed", code)
    assert.is_truthy(failure.message:find("command_steps_max", 1, true))
  end)

  it("does not affect a snapshot that is being written", function()
    local machine = machine_with(app(1), 300)
    local bytes, hash = machine:encode(), machine:hash()
    assert.equal(hash, machine:snapshot_begin())
    local parts, more = {}
    parts[1], more = machine:snapshot_step(500)
    assert.is_true(more)
    machine:upgrade(app(2, DOUBLES), DEPLOY)
    machine:upgrade(app(3, "function fsm.migrate(state) return { state.items } end"), DEPLOY)
    repeat
      parts[#parts + 1], more = machine:snapshot_step(500)
    until not more
    machine:snapshot_end()
    assert.equal(bytes, table.concat(parts))
    assert.not_equal(bytes, machine:encode())
  end)

  it("changes nothing and is an internal error if system memory runs out", function()
    local failures, nth = 0, 0
    repeat
      nth = nth + 7
      local machine = machine_with(app(1), 20)
      local hash = machine:hash()
      machine:fail_allocation(nth)
      local code = machine:upgrade(app(2, DOUBLES), DEPLOY)
      if code ~= "ok" then
        failures = failures + 1
        assert.equal("internal", code)
        assert.equal(hash, machine:hash())
        assert.equal("internal", (put(machine, 51, "a", 1))) -- permanently
      end
    until code == "ok"
    assert.is_true(failures > 10, failures)
  end)

  it("gives the same result in the background", function()
    local young = app(2, DOUBLES .. [[
function fsm.queries.more() return 1 end
local migrate = fsm.migrate
function fsm.migrate(state, from)
  local ok, why = pcall(function() for i = 1, 20000 do state.items.k1 = i % 3 end error { code = "inner" } end)
  state.inner = { ok, why.code }
  table.sort({ 5, 3, 4 }, function(a, b) for _ = 1, 5000 do end return a < b end)
  for i = 1, 300000 do if i % 1000 == 0 then state.seen = i end end
  return migrate(state, from)
end]])
    local whole = machine_with(app(1), 50)
    assert.equal("ok", (whole:upgrade(young, DEPLOY)))
    local machine = machine_with(app(1), 50)
    machine:set_run_limits(1000)
    assert.same({ "ok", nil, 1, 2 }, { machine:upgrade(young, DEPLOY) })
    assert.equal(1, machine:set_run_limits(1000))
    assert.equal(whole:encode(), machine:encode())
    assert.equal(whole:hash(), machine:hash())
    assert.same({ "ok", 51 }, { put(machine, 51, "a", 1) })
  end)

  it("reaches the step limit with the same error in the background", function()
    local young =
      app(2, "function fsm.migrate(state) while true do state.n = (state.n or 0) + 1 end end")
    local machine = machine_with(app(1), 3)
    machine:configure { migrate_steps_max = 1000000 }
    local before = machine:encode()
    local _, whole = machine:upgrade(young, DEPLOY)
    assert.is_truthy(whole:find("migrate_steps_max", 1, true))
    machine:set_run_limits(1000)
    assert.same(
      { "script_error", whole },
      { table.unpack({ machine:upgrade(young, DEPLOY) }, 1, 2) }
    )
    assert.equal(before, machine:encode())
  end)

  it("can be interrupted, and then changes nothing", function()
    local young = app(2, DOUBLES)
    local machine = machine_with(app(1), 5000)
    local before, hash = machine:encode(), machine:hash()
    machine:set_run_limits(1000, true)
    assert.equal("timeout", (machine:upgrade(young, DEPLOY)))
    assert.same({ before, hash }, { machine:encode(), machine:hash() })
    machine:set_run_limits(1000)
    assert.same({ "ok", 60 }, { put(machine, 60, "a", 1) })
    assert.equal("ok", (machine:upgrade(young, DEPLOY)))
  end)

  it("is an internal error if system memory runs out in the background", function()
    local failures = 0
    local young = app(2, DOUBLES .. [[
local migrate = fsm.migrate
function fsm.migrate(state, from)
  local kept = {}
  for i = 1, 2000 do kept[i] = { i } end
  return migrate(state, from)
end]])
    for nth = 5, 400, 13 do
      local machine = machine_with(app(1), 300)
      local before = machine:encode()
      machine:fail_allocation(nth)
      machine:set_run_limits(500)
      local code = machine:upgrade(young, DEPLOY)
      if code ~= "ok" then
        failures = failures + 1
        assert.equal("internal", code)
        assert.equal(before, machine:encode())
      end
    end
    assert.is_true(failures > 20, failures)
  end)

  it("can follow an app that failed to load", function()
    local machine = fsm.new()
    assert.equal("script_error", (machine:load(app(1, "error 'broken'"), {}, INIT)))
    assert.equal(
      "script_error",
      (machine:load(app(1, "x = 1 function fsm.init() return 3 end"), {}, INIT))
    )
    assert.equal("ok", (machine:load(app(2), {}, DEPLOY)))
    assert.same({ inits = 1, items = {} }, machine:state())
    assert.same({ "ok", 51 }, { put(machine, 51, "a", 1) })
  end)

  it("can be repeated a thousand times #extra", function()
    local machine = machine_with(app(1), 10)
    for i = 2, 1000 do
      local code, _, from, to = machine:upgrade(
        app(i, "function fsm.migrate(s) s.n = (s.n or 0) + 1 return s end"),
        { index = 50 + i, term = 4, time = 5000 + i, seed = i }
      )
      assert.same({ "ok", i - 1, i }, { code, from, to })
    end
    assert.equal(999, machine:state().n)
  end)
end)

describe("a rollback of the app", function()
  -- Version 3 keeps prices in cents, and version 4 keeps them in a table.
  local CENTS = [[
function fsm.migrate(state, from)
  if from < 3 and fsm.version >= 3 then state.items.k1 = state.items.k1 * 100 end
  if from < 4 and fsm.version >= 4 then state.items.k1 = { cents = state.items.k1 } end
  return state
end
fsm.rollback = {}
]]
  local UNDO_3 = "fsm.rollback[3] = function(s) s.items.k1 = s.items.k1 // 100 return s end\n"
  local UNDO_4 =
    "fsm.rollback[4] = function(s) return { items = { k1 = s.items.k1.cents } } end\n"

  local machine
  local function deploy(version, body)
    local code, text = machine:upgrade(app(version, CENTS .. (body or "")), DEPLOY)
    return code == "ok" and machine:state().items.k1 or text
  end

  before_each(function()
    machine = machine_with(app(2, CENTS), 0)
    put(machine, 10, "k1", 5)
  end)

  it("is rejected without fsm.rollback, so that a migration cannot run twice", function()
    assert.equal(500, deploy(3))
    assert.matches(
      "^rollback from version 3: the newer app has no fsm.rollback%[3%]",
      deploy(2)
    )
    assert.equal(500, deploy(3))
  end)

  it("uses the rollback of the running version, which may be added later", function()
    assert.equal(500, deploy(3))
    assert.matches("has no fsm.rollback%[3%]", deploy(2, UNDO_3))
    assert.same({ 500, 5, 500 }, { deploy(3, UNDO_3), deploy(2), deploy(3, UNDO_3) })
  end)

  it(
    "needs no function if the version is the same",
    function()
      assert.same({ 500, 500, 500 }, { deploy(3), deploy(3, "-- a later release"), deploy(3) })
    end
  )

  it("undoes each version from the highest down, and is rejected if one is missing", function()
    assert.same({ cents = 500 }, deploy(4, UNDO_4))
    local hash = machine:hash()
    assert.matches("has no fsm.rollback%[3%]", deploy(2))
    assert.equal(hash, machine:hash())
    assert.same({ { cents = 500 }, 5 }, { deploy(4, UNDO_3 .. UNDO_4), deploy(2) })
  end)

  it("has the ctx of the deploy, and the step limit of migrate", function()
    machine:configure { command_steps_max = 100000, migrate_steps_max = 10000000 }
    local long = "for i = 1, 1e6 do end s.items.k1 = { ctx.index, ctx.time } return s end"
    deploy(3, "fsm.rollback[3] = function(s, ctx) " .. long)
    put(machine, 51, "k1", 7)
    assert.same({ 50, 5000 }, deploy(2))
  end)

  for _, where in ipairs { "foreground", "background" } do
    it("leaves the running version unchanged if it fails in the " .. where, function()
      machine:configure { command_steps_max = 100000 }
      deploy(
        3,
        [[
fsm.rollback[3] = function(s, ctx) s.items = nil math.random() error "half way" end
function fsm.queries.now(_, _, ctx) return { ctx.index, math.random(1 << 40) } end
function fsm.commands.long() for i = 1, 1e6 do end end]]
      )
      put(machine, 51, "k1", 7)
      local hash, _, now = machine:hash(), machine:query "now"
      if where == "background" then machine:set_run_limits(1000) end
      assert.matches("^rollback from version 3: fsm.lua:%d+: half way", deploy(2))
      assert.matches("fsm.lua:%d+", machine:traceback())
      assert.same({ hash, now }, { machine:hash(), (select(2, machine:query "now")) })
      local _, failure = machine:apply({ index = 52, time = 7000 }, "long", {})
      assert.matches("100000 steps (command_steps_max)", failure.message, 1, true)
    end)
  end
end)
