-- The leases module, and to whom a lock or a lease belongs.
local apps = require "moonclave.kit.sim.app"
local fsm = require "native.machine"
local problems = require "support.units.problems"
local replay = require "moonclave.cli.check.calls.replay"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local locks = fsm.use("locks", require "moonclave.locks")
fsm.use("leases", require "moonclave.leases", { %s })
function fsm.init() return { lost = moonclave.array {} } end
function fsm.commands.set(state, args) state[args.key] = args.value end
function fsm.commands.forget_ttl(state) state.locks.leases.a.ttl_ms = nil end
function fsm.commands.plan(_, args) return locks.check { name = "a", token = args.token } end
function fsm.commands.lost(state, lease, ctx)
  assert(ctx.caller.role == "internal")
  table.insert(state.lost, lease)
  if state.fault == "raises" then error "a bug" end
  if state.fault == "rejects" then error { code = "no" } end
  while state.fault == "loops" do end
  if state.fault == "grows" then state.more = ("x"):rep(5000) end
end
function fsm.queries.all_lost(state) return state.lost end
]]
local ON_END = 'on_end = "lost"'
local ANN, BOB = { role = "write", name = "ann" }, { role = "write", name = "bob" }

local function source(options)
  return 'local fsm = require "moonclave.fsm" { version = 1 }\n'
    .. APP:format(options)
    .. "return fsm"
end

local function bundle(options) return fsm.bundle { ["fsm.lua"] = source(options) } end

local function rejection(_, err) return err and err.code end

-- Returns the app in a state machine without a cluster. `app.entry` has the next entry's fields.
local function start(options, settings)
  local app = { machine = fsm.new(settings), entry = { index = 1, time = 1700000000000 } }
  assert.equal("ok", (app.machine:load(bundle(options or ON_END), {}, app.entry)))
  local function next_entry()
    app.entry.index = app.entry.index + 1
    return app.entry
  end
  function app.send(name, arguments, caller, user)
    caller = caller or ANN
    local sender = not user and caller.role .. "." .. caller.name or nil
    local code, reply = app.machine:apply(next_entry(), name, arguments, user, sender)
    if code == "ok" then return reply end
    return nil, reply
  end
  function app.query(name, arguments)
    return (select(2, app.machine:query(name, arguments or {})))
  end
  function app.grant(values, caller)
    return app.send("leases.grant", { ttl_ms = 5000, values = values }, caller)
  end
  function app.values() return app.query "leases.list".values end
  function app.deploy(new) return app.machine:upgrade(bundle(new), next_entry()) end
  function app.pass(ms)
    for _, step in ipairs { ms, 1, 1 } do
      app.entry.time = app.entry.time + step
      app.machine:advance(next_entry())
    end
  end
  return app
end

describe("a lock or a lease", function()
  local CLAIM = { name = "a", owner = "x" }

  for title, other in pairs {
    ["another token"] = { BOB },
    ["an administrator"] = { { role = "admin", name = "operator" } },
    ["a user with the token's name"] = { nil, { id = "ann" } },
    ["an anonymous client"] = { { role = "anonymous", name = "" } },
    ["a task"] = { { role = "internal", name = "" } },
  } do
    it("cannot be used, renewed or released by " .. title, function()
      local app = start()
      local token, id = app.send("locks.acquire", CLAIM).token, app.grant { a = 1 }.id
      for _, row in ipairs {
        { "held", "locks.acquire", CLAIM },
        { "not_held", "locks.acquire", { name = "a", owner = "x", token = token } },
        { "not_held", "plan", { token = token } },
        { "not_held", "locks.release", { name = "a", token = token } },
        { "not_held", "leases.renew", { id = id } },
        { "not_held", "leases.put", { lease = id, name = "b", value = 1 } },
        { "held", "leases.grant", { values = { a = 2 } } },
        { "held", "leases.delete", { name = "a" } },
        { "not_held", "leases.release", { id = id } },
      } do
        assert.equal(row[1], rejection(app.send(row[2], row[3], other[1], other[2])), row[2])
        assert.truthy(app.send(row[2], row[3], { role = "operate", name = "ann" }), row[2])
      end
    end)
  end

  it("can be revoked, after which its token is worthless", function()
    local app = start()
    local token, id = app.send("locks.acquire", CLAIM).token, app.grant { a = 1 }.id
    assert.is_true(app.send("locks.revoke", { name = "a" }, BOB))
    assert.is_true(app.send("locks.acquire", CLAIM).token > token)
    assert.equal("not_held", rejection(app.send("plan", { token = token })))
    assert.equal("bad_request", rejection(app.send("plan", {})))
    assert.is_true(app.send("leases.revoke", { id = id }, BOB))
    app.pass(0)
    assert.equal("revoked", app.query "all_lost"[1].reason)
  end)

  it("is extended by an outage, and renewed and ended while the disk is low", function()
    local app = start()
    local token, id = app.send("locks.acquire", CLAIM).token, app.grant { a = 1 }.id
    app.entry.no_growth, app.entry.downtime = true, 60000
    app.pass(64000)
    assert.truthy(app.send("locks.acquire", { name = "a", owner = "x", token = token }))
    assert.truthy(app.send("leases.renew", { id = id }))
    app.pass(5000)
    assert.same({}, app.values())
  end)

  it("from before a restore is not held, but keeps others out until it ends", function()
    local app = start()
    local token, id = app.send("locks.acquire", CLAIM).token, app.grant { a = 1, b = 2 }.id
    app.entry.fence_offset = 1 << 32
    assert.equal("not_held", rejection(app.send("plan", { token = token })))
    assert.equal("not_held", rejection(app.send("leases.renew", { id = id })))
    assert.equal("held", rejection(app.grant({ a = 3 }, BOB)))
    assert.truthy(app.grant { a = 3 })
    app.pass(5000)
    app.pass(5000)
    assert.same({ b = 2 }, app.query "all_lost"[2].values)
  end)
end)

describe("a lock", function()
  local app, first

  before_each(function()
    app = start()
    first = app.send("locks.acquire", { name = "a", owner = "x", ttl_ms = 60000 })
  end)

  -- Renews the lock a second later, and returns for how long the lease then lasts.
  local function renew(arguments)
    app.pass(1000)
    arguments.name = "a"
    local lease = assert(app.send("locks.acquire", arguments))
    assert.same({ "x", first.token, first.since }, { lease.owner, lease.token, lease.since })
    return lease.ends - app.entry.time
  end

  it("is renewed for the last ttl_ms that was given, by its token, owner or both", function()
    assert.equal(60000, renew { token = first.token })
    assert.equal(60000, renew { owner = "x" })
    assert.equal(90000, renew { token = first.token, ttl_ms = 90000 })
    assert.equal(90000, renew { owner = "x", token = first.token })
  end)

  it("keeps its end after a renewal with a lower ttl_ms, which later renewals use", function()
    assert.equal(first.ends, renew { owner = "x", ttl_ms = 5000 } + app.entry.time)
    app.pass(57000)
    assert.equal(5000, renew { owner = "x" })
  end)

  it("cannot be renewed after its end, and does not pass its ttl_ms on", function()
    app.pass(60000)
    local late = { name = "a", token = first.token }
    assert.equal("not_held", rejection(app.send("locks.acquire", late)))
    local new = app.send("locks.acquire", { name = "a", owner = "x" })
    assert.equal(10000, new.ends - new.since)
  end)

  it("is released only if the given token and owner both match", function()
    app.pass(60000)
    local new = app.send("locks.acquire", { name = "a", owner = "x" })
    for _, claim in ipairs {
      { name = "a", token = first.token },
      { name = "a", token = first.token, owner = "x" },
      { name = "a", token = new.token, owner = "y" },
    } do
      assert.equal("not_held", rejection(app.send("locks.release", claim)))
    end
    assert.equal("bad_request", rejection(app.send("locks.release", { name = "a" })))
    assert.same(new, app.query("locks.holder", { name = "a" }))
    assert.is_true(app.send("locks.release", { name = "a", token = new.token, owner = "x" }))
  end)

  it("that has no stored ttl_ms, as in version 1, is renewed for the default time", function()
    app.send("forget_ttl", {})
    app.pass(55000)
    assert.equal(10000, renew { token = first.token })
  end)
end)

describe("a renewal of several leases", function()
  it("gives each its own ttl, and lists those that the caller cannot use", function()
    local app = start()
    local short, long = app.grant { a = 1 }.id, app.send("leases.grant", { ttl_ms = 9000 }).id
    local others, replaced = app.grant({ b = 1 }, BOB).id, app.grant { c = 1 }.id
    local ended = app.grant { c = 2 }.id
    app.send("leases.release", { id = ended })
    app.pass(4000)
    local lost = {}
    for i, id in ipairs { others, ended, replaced } do
      lost[i] = { id = id, message = select(2, app.send("leases.renew", { id = id })).message }
    end
    local ids = { others, short, ended, long, replaced, short }
    assert.same({ lost = lost }, app.send("leases.renew", { ids = ids }))
    assert.equal(app.entry.time + 5000, app.query("leases.lease", { id = short }).ends)
    assert.equal(app.entry.time + 9000, app.query("leases.lease", { id = long }).ends)
    app.pass(2000)
    assert.same({ { name = "a", value = 1, lease = short } }, app.values())
  end)

  it("takes 1,000 leases in a tenth of a command's steps, and rejects other lists", function()
    local app, ids = start(nil, { command_steps_max = 1000000 }), {}
    for i = 1, 1000 do
      ids[i] = app.grant().id
    end
    app.entry.no_growth = true
    assert.same({ lost = {} }, app.send("leases.renew", { ids = ids }))
    ids[1001] = ids[1]
    for _, wrong in ipairs {
      { ids = ids },
      { ids = { "1" } },
      { ids = { a = 1 } },
      { ids = { 1 }, id = 1 },
      {},
    } do
      assert.equal("bad_request", rejection(app.send("leases.renew", wrong)))
    end
  end)
end)

describe("a lease", function()
  it("keeps its values while it is renewed, and then passes them to on_end once", function()
    local app = start()
    local id = app.grant { a = { port = 80 }, b = false }.id
    app.pass(4000)
    app.send("leases.renew", { id = id })
    app.pass(4990)
    assert.same(
      { name = "b", value = false, lease = id },
      app.query("leases.get", { name = "b" })
    )
    assert.same({ "a", "b" }, app.query("leases.lease", { id = id }).names)
    assert.equal("a", app.query("leases.list", { limit = 1 }).after)
    assert.equal("b", app.query("leases.list", { after = "a" }).values[1].name)
    app.pass(10)
    assert.same({}, app.values())
    assert.equal("not_held", rejection(app.send("leases.renew", { id = id })))
    app.pass(60000)
    local values = { a = { port = 80 }, b = false }
    assert.same(
      { { id = id, caller = ANN, reason = "expired", values = values } },
      app.query "all_lost"
    )
  end)

  it("takes a name over from its caller's older lease, which cannot take it back", function()
    local app = start()
    local old, new = app.grant { a = 1 }.id, app.grant { a = 2 }.id
    assert.equal(
      "held",
      rejection(app.send("leases.put", { lease = old, name = "a", value = 3 }))
    )
    assert.equal("held", rejection(app.send("leases.delete", { lease = old, name = "a" })))
    app.send("leases.release", { id = old })
    app.pass(0)
    assert.same({ { name = "a", value = 2, lease = new } }, app.values())
    assert.same(
      { { id = old, caller = ANN, reason = "released", values = {} } },
      app.query "all_lost"
    )
  end)

  it("from an old backup gives its program time to register again", function()
    local app = start()
    app.grant { alive = 1, dead = 2 }
    app.entry.fence_offset = 1 << 32
    app.pass(3600 * 1000)
    app.pass(4000)
    assert.same({ 2, 0 }, { #app.values(), #app.query "all_lost" })
    app.grant { alive = 1 }
    app.pass(1000)
    assert.same({ dead = 2 }, app.query "all_lost"[1].values)
  end)

  it("cannot be renewed once a lease that took one of its names has ended", function()
    local app = start()
    local old = app.grant { a = 1, b = 1 }.id
    local new = app.grant { a = 2 }.id
    app.grant { b = 2 }
    assert.truthy(app.send("leases.renew", { id = old }))
    app.send("leases.release", { id = new })
    local _, err = app.send("leases.renew", { id = old })
    assert.equal("not_held", err and err.code)
    assert.matches("took a name from this lease", err.message)
    assert.is_true(app.send("leases.release", { id = old }))
  end)

  it("gets only the names that may_put allows", function()
    local app = start "may_put = function(name, caller) return name == caller.name end"
    assert.equal("not_allowed", rejection(app.grant { bob = 1 }))
    local put = { lease = app.grant { ann = 1 }.id, name = "bob", value = 1 }
    assert.equal("not_allowed", rejection(app.send("leases.put", put)))
  end)

  it("counts towards the limits of its own caller until it ends", function()
    local app, large = start "caller_leases_max = 2, caller_bytes_max = 1000", ("x"):rep(600)
    local id = app.grant { a = large }.id
    assert.truthy(app.send("leases.put", { lease = id, name = "a", value = large }))
    assert.equal("exhausted", rejection(app.grant { b = large }))
    assert.truthy(app.grant())
    assert.equal("exhausted", rejection(app.grant()))
    assert.truthy(app.grant({ c = large }, BOB))
    app.send("leases.release", { id = id })
    assert.truthy(app.grant { b = large })
  end)

  it("of the largest size can be listed and ends", function()
    local app, value = start(), {}
    for i = 1, 32000 do
      value[i] = 1
    end
    assert.equal("exhausted", rejection(app.grant { a = value, b = ("x"):rep(2000) }))
    for i = 1, 9 do
      assert(app.grant { ["n" .. i] = value })
    end
    assert.equal("n8", app.query "leases.list".after)
    for _ = 1, 9 do
      app.pass(5000)
    end
    assert.same({}, app.values())
    assert.equal(9, #app.query "all_lost")
  end)

  it("is renewed and ends in a full state, and its on_end waits for space", function()
    local app = start(ON_END, { state_bytes_max = 50000 })
    local id = app.grant { a = 1 }.id
    app.send("set", { key = "fault", value = "grows" })
    app.send("set", { key = "large", value = ("x"):rep(40000) })
    local filled = 0
    repeat
      filled = filled + 1
    until rejection(app.send("set", { key = "k" .. filled, value = 1 }))
    assert.equal("state_full", rejection(app.grant()))
    assert.truthy(app.send("leases.renew", { id = id }))
    app.pass(5000)
    app.pass(5000)
    assert.same({ {}, {} }, { app.values(), app.query "all_lost" })
    app.send("set", { key = "large" })
    app.pass(60000)
    assert.equal(1, #app.query "all_lost")
  end)

  it("is renewed and ends after the state's limit was set far below its size", function()
    local app = start()
    local id = app.grant { a = 1 }.id
    app.send("set", { key = "large", value = ("x"):rep(200000) })
    app.machine:configure { state_bytes_max = 50000 }
    assert.truthy(app.send("leases.renew", { id = id }))
    app.pass(5000)
    assert.same({}, app.values())
  end)

  it("does not lose its on_end to a deploy", function()
    local app = start()
    assert.matches(
      "names gone, which is not a command",
      (select(2, app.deploy 'on_end = "gone"'))
    )
    app.send("set", { key = "fault", value = "raises" })
    local id = app.grant().id
    app.pass(5000)
    assert.matches("leases are waiting for it", (select(2, app.deploy "")))
    assert.is_true(app.send("leases.dismiss", { id = id }))
    assert.equal("ok", (app.deploy ""))
  end)
end)

it("sim.lua can give simulated leases the names that may_put allows", function()
  local folder <close> = shell.folder()
  local options = "may_put = function(name, caller) return name == caller.name end"
  shell.write(folder.path .. "/fsm.lua", source(options))
  shell.write(
    folder.path .. "/sim.lua",
    [[return {
      modules = { leases = { names = { "agent-1", "agent-2" } } },
      caller = function(random) return { role = "write", name = "agent-" .. random(2) } end,
    }]]
  )
  local granted = false
  local function note(_, _, result)
    granted = granted or type(result) == "table" and result.ttl_ms
  end
  local app = assert(apps.load(folder.path))
  local run = replay.new(app)
  run.results = { note = note }
  assert.is_nil(run:play(app:scenario(), 100).divergence)
  assert.truthy(granted)
end)

describe("in a cluster", function()
  for _, fault in ipairs { "raises", "rejects", "loops" } do
    it(
      ("an on_end that %s is reported and retried, and its lease ends"):format(fault),
      function()
        local c <close> = problems.start(APP:format(ON_END))
        c:command("set", { key = "fault", value = fault })
        c:command("leases.grant", { ttl_ms = 100, values = { a = 1 } })
        c:run(15)
        assert.same({}, c:query("leases.list", {}).values)
        assert.matches("leases.on_end_failed 1", (problems.of(c)))
        c:command("set", { key = "fault" })
        c:run(120)
        assert.equal(1, #c:query "all_lost")
        assert.not_matches("on_end_failed", (problems.of(c)))
      end
    )
  end

  it("renewals do not wake live queries of the values", function()
    local c <close> = problems.start(APP:format(ON_END))
    local id = c:command("leases.grant", { ttl_ms = 3000, values = { a = 1 } }).id
    local list = c:live("leases.list", {}, { timeout = 0.5 })
    local get = c:live("leases.get", { name = "a" }, { timeout = 0.5 })
    assert.same(list().values, { (get()) })
    for _ = 1, 5 do
      assert(c:command("leases.renew", { id = id }))
      assert.is_nil(list() or get())
    end
    assert.equal(2, c:status("n1").counters.live_runs)
    c:run(3)
    assert.same({}, list().values)
  end)

  it("only operators can revoke, even if the modules are open", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", source(ON_END))
    shell.write(
      folder.path .. "/api.lua",
      'return { access = { ["locks.*"] = "write", ["leases.*"] = "write" } }'
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1, secret = true }
    assert(c:command("locks.acquire", { name = "a", owner = "x" }))
    local id = c:command("leases.grant", {}).id
    for module, json in pairs { locks = { name = "a" }, leases = { id = id } } do
      local path = ("/v1/command/%s.revoke"):format(module)
      assert.equal(403, c:request { path = path, json = json, token = c:token "write" }.status)
      assert.equal(
        200,
        c:request { path = path, json = json, token = c:token "operate" }.status
      )
    end
  end)

  it("a thousand leases outlast an outage, and end within a second of their time", function()
    local c <close> = problems.start(APP:format(ON_END) .. [[
      function fsm.commands.grant_many()
        for i = 1, 1000 do
          fsm.command("leases.grant", { ttl_ms = 5000, values = { ["n" .. i] = i } })
        end
      end]])
    assert(c:command "grant_many")
    c:crash "n1"
    c:run(30)
    c:restart "n1"
    c:settle()
    c:run(2)
    local values = c:query("leases.list", {}).values
    assert.equal(1000, #values)
    c:run((c:query("leases.lease", { id = values[1].lease }).ends - c:time()) / 1000 + 1)
    assert.equal(0, #c:query("leases.list", {}).values)
    c:run(2)
    assert.equal(1000, #c:query "all_lost")
  end)

  it("the invariants of leases hold under the simulator's faults", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", source(ON_END))
    shell.write(
      folder.path .. "/sim.lua",
      "return { modules = { leases = true, locks = false }, weights = { forget_ttl = 0 } }"
    )
    sim.check(folder.path, { seeds = 1 })
  end)
end)
