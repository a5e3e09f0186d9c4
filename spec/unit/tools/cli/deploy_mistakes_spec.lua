-- The mistakes that a deploy finds by comparing the new version with the running one and its data,
-- and the correct changes that look similar.
local findings = require "moonclave.cli.deploy.findings"
local fsm = require "moonclave.fsmcore"
local inexact = require "moonclave.cli.deploy.cluster.inexact"

local APP = 'local fsm = require "moonclave.fsm" { version = %d }\n%s\n'
  .. "fsm.commands.use = fsm.commands.use or function() end\nreturn fsm"

-- `code` is the body of fsm.lua, or a table with that body and further files.
local function bundle_of(version, code)
  local files = {}
  for path, text in pairs(type(code) == "table" and code or { code }) do
    files[path == 1 and "fsm.lua" or path] = path == 1 and APP:format(version, text) or text
  end
  return (fsm.bundle(files))
end

local function entry(index) return { index = index, term = 1, time = index, seed = index } end

-- Starts version 1, calls its command `use`, and deploys `after` as `version`. Returns the
-- objections and the warnings, each as one text.
local function deploy(before, after, version)
  local running, bundle = bundle_of(1, before), bundle_of(version or 1, after)
  local function copy_old()
    local machine = fsm.new()
    assert.same({ "ok" }, { machine:load(running, {}, entry(1)) })
    local code, reply = machine:apply(entry(2), "use", {})
    assert.equal("ok", code, code ~= "ok" and reply.message)
    return machine
  end

  local old, new = copy_old(), copy_old()
  local code, text = new:upgrade(bundle, entry(3))
  assert.equal("ok", code, text)
  local objections, warnings = findings.in_deploy {
    running = running,
    bundle = bundle,
    old = old,
    new = new,
    copy_old = copy_old,
    entry = entry(3),
    about = {},
    config = {},
    mask = require "moonclave.cli.deploy.report.mask".OFF,
  }
  objections[#objections + 1] =
    findings.in_source(running, bundle, inexact.versions(old), inexact.versions(new))[1]
  return table.concat(objections, "\n"), table.concat(warnings, "\n")
end

local function stops(title, expected, ...)
  local arguments = { ... }
  it("stops " .. title, function()
    local objections = deploy(table.unpack(arguments))
    assert.is_truthy(objections:find(expected, 1, true), objections)
  end)
end

local function accepts(title, ...)
  local arguments = { ... }
  it(
    "accepts " .. title,
    function() assert.same({ "", "" }, { deploy(table.unpack(arguments)) }) end
  )
end

local function init(fields)
  return ("function fsm.init(_, ctx) return { %s } end\n"):format(fields)
end
local function migrate(body)
  return ("function fsm.migrate(s, from, ctx)\n%s\nreturn s end\n"):format(body)
end
local function use(body) return ("function fsm.commands.use(s, _, ctx) %s end\n"):format(body) end
local function on_deploy(body) return ("function fsm.on_deploy(s, ctx) %s end\n"):format(body) end

describe("a deploy that keeps the version", function()
  local NEW = "`migrate` has a new step"
  local A, B =
    "if from < 1 then s.a = s.a * 100 end ", "if from < 2 then s.b = { x = 1, y = 'z' } end "
  local STEPS = "local steps = {}\nsteps[1] = function(s) s.a = 1 end\n%s\n"
    .. migrate "for v = from + 1, #steps do steps[v](s) end"
  local function required(body)
    return {
      'fsm.migrate = require "up"',
      ["up.lua"] = ("return function(s) %s return s end"):format(body),
    }
  end
  local function module(version, body)
    return ("fsm.use('m', { version = %d, migrate = function(s) %s return s end })\n"):format(
      version,
      body
    )
  end

  stops("a first migrate", "fsm.lua:3: " .. NEW, "", migrate(A))
  stops("a second step", NEW, migrate(A), migrate(A .. B))
  stops("a step that repeats an old one", NEW, migrate(A), migrate(A .. A))
  stops("a step that replaces an old one", NEW, migrate(A), migrate(B))
  stops("a corrected step", NEW, migrate "s.a = s.a * 10", migrate "s.a = s.a * 100")
  stops("a new call", NEW, migrate(A), migrate(A .. "ctx.sql.delete('t', {})"))
  stops("a new table as the result", NEW, "", "function fsm.migrate(s) return { all = s } end")
  stops(
    "a step in a list of steps",
    NEW,
    STEPS:format "",
    STEPS:format "steps[2] = function(s) s.b = 1 end"
  )
  stops("a step in another file", "up.lua:1: " .. NEW, required "", required "s.a = 1")
  stops("a step of a module", NEW, module(1, ""), module(1, "s.a = 1"))
  stops(
    "a step of the app beside a module's new version",
    NEW,
    module(1, ""),
    module(2, "") .. migrate(A)
  )

  accepts(
    "a local for a field that a step has spelled out",
    init "a = {}" .. migrate "s.a.x = 1",
    init "a = {}" .. migrate "local a = s.a a.x = 1"
  )
  accepts("a new step with a new version", migrate(A), migrate(A .. B), 2)
  accepts("a step of a module with a new version", module(1, ""), module(2, "s.a = 1"))
  accepts("a new module", "", module(1, "s.a = 1"))
  accepts(
    "the removal of old steps",
    migrate(A .. B),
    migrate("assert(from >= 1, 'too old') " .. B)
  )
  accepts(
    "comments, another layout and other names",
    migrate(A .. B),
    [[fsm.migrate = function(state, from_version) -- to cents
      if from_version < 1 then state["a"] = (state.a * 100); end
      if from_version < 2 then state.b = { y = "z", x = 0x1, } end
      return state
    end]]
  )
  accepts(
    "a step that moves into a helper",
    migrate "s.a = s.a * 100",
    "local function to_cents(s) s.a = s.a * 100 end\n" .. migrate "to_cents(s)"
  )
  accepts(
    "a change of a helper that commands use too",
    "local function open(s) s.a = 1 end\n" .. migrate "open(s)" .. use "open(s)",
    "local function open(s) s.a, s.b = 1, 2 end\n" .. migrate "open(s)" .. use "open(s)"
  )
  accepts("a command named migrate", "", "function fsm.commands.migrate(s) s.a = 1 end")
  accepts("a migrate that does nothing", "", migrate "")
  accepts("a step for other clusters", "", migrate "s.a = 1 -- check: ignore")
end)

describe("a deploy that adds to init", function()
  local NIL = " would stay nil"
  local TICK = "function fsm.commands.tick() end\n"
  local function seeds(keys, name, more)
    return ([[fsm.sql.tables.%s = { columns = { id = "string" }, key = { "id" }, %s }
      function fsm.init(_, ctx)
        for _, id in ipairs { %s } do ctx.sql.put("%s", { id = id }) end
        return {}
      end
    ]]):format(name or "plans", more or "", keys, name or "plans")
  end

  stops("a new field", "fsm.lua:2: state.limit" .. NIL, init "", init "limit = 5")
  stops("a new table", "state.tags" .. NIL, init "", init "tags = {}")
  stops(
    "a nested field",
    "state.a.b.c" .. NIL,
    init "a = { b = {} }",
    init "a = { b = { c = 1 } }"
  )
  stops(
    "a field that migrate forgets",
    "state.b" .. NIL,
    init "",
    init "a = 1, b = 2" .. migrate "s.a = 1",
    2
  )
  stops(
    "a nested field that migrate forgets",
    "state.a.c" .. NIL,
    init "",
    init "a = { b = 1, c = 2 }" .. migrate "s.a = { b = 1 }",
    2
  )
  stops(
    "a new element",
    "state.admins[2]" .. NIL,
    init "admins = { 'a' }",
    init "admins = { 'a', 'b' }"
  )
  stops(
    "a flag that only the new commands clear",
    "state.on" .. NIL,
    init "",
    init "on = true" .. use "s.on = nil"
  )
  stops(
    "a field with another default in the code",
    "state.max" .. NIL,
    init "",
    init "max = 5" .. use "return s.max or 9"
  )
  stops(
    "a false that is compared",
    "state.on" .. NIL,
    init "",
    init "on = false" .. use "return s.on == false"
  )
  stops(
    "a table that only one of its readers supplies",
    "state.tags" .. NIL,
    init "",
    init "tags = {}"
      .. use "s.tags = s.tags or {}"
      .. "function fsm.queries.n(s) return #s.tags end"
  )
  stops(
    "a field of the app's own module",
    "state.m.max" .. NIL,
    "fsm.use('m', { commands = {}, init = function() return {} end })",
    "fsm.use('m', { commands = {}, init = function() return { max = 1 } end })"
  )
  stops(
    "a new row",
    'the table plans would lack the row { "pro" }',
    seeds "'free'",
    seeds "'free', 'pro'"
  )
  stops("the rows of a new table", "the table plans would lack", "", seeds "'free'")
  stops(
    "a new timer",
    "no timer would run `tick`",
    TICK,
    TICK .. init "nil, ctx.every(9, 'tick') and nil"
  )

  accepts("a field that migrate sets", init "", init "a = 1" .. migrate "s.a = 2", 2)
  accepts("a field that on_deploy sets", init "", init "a = 1" .. on_deploy "s.a = s.a or 1")
  accepts("another value", init "a = 1", init "a = 2")
  accepts(
    "deleted seed data",
    init "u = { root = { a = 1 } }" .. use "s.u.root = nil",
    init "u = { root = { a = 1, b = 2 } }"
  )
  accepts(
    "deleted seed data in a table that moves",
    init "u = { root = 1 }" .. use "for name in pairs(s.u) do s.u[name] = nil end",
    init "users = { root = 1 }" .. migrate "s.users, s.u = s.u, nil",
    2
  )
  accepts(
    "a field that the running commands clear",
    init "" .. use "s.banner = nil",
    init "banner = 'hi'"
  )
  accepts("a flag that is false", init "", init "paused = false" .. use "return not s.paused")
  accepts("a field that its readers supply", init "", init "max = 5" .. use "return s.max or 5")
  accepts(
    "a table that is made on demand",
    init "",
    init "t = {}" .. use "if not s.t then s.t = {} end s.t.a = 1"
  )
  accepts(
    "keys that vary",
    init "u = {}",
    init "u = { [ctx.new_id()] = 1, [ctx.time] = 2 }" .. migrate "",
    2
  )
  accepts(
    "an element at another position",
    init "l = { 'a' }" .. use "table.remove(s.l)",
    init "l = { 'a', 'b' }" .. migrate "table.insert(s.l, 'b')",
    2
  )
  accepts(
    "a field for new clusters",
    init "",
    "function fsm.init() return { demo = 1 } end -- check: ignore"
  )
  accepts("a new shipped module", "", 'fsm.use("jobs", require "moonclave.queue")')
  accepts(
    "a row that migrate inserts",
    seeds "'a'",
    seeds "'a', 'b'" .. migrate "ctx.sql.put('plans', { id = 'b' })",
    2
  )
  accepts(
    "a deleted row",
    seeds "'a'" .. use "ctx.sql.delete('plans', { id = 'a' })",
    seeds "'a', 'b'" .. migrate "ctx.sql.put('plans', { id = 'b' })",
    2
  )
  accepts(
    "a deleted row of a renamed table",
    seeds "'a'" .. use "ctx.sql.delete('plans', { id = 'a' })",
    seeds("'a'", "tariffs", "renamed_from = 'plans'")
  )
end)

describe("a deploy with keys that expire", function()
  local BEFORE =
    use [[s.sessions, s.users = { k = "ann", l = "bob" }, { ann = 1, bob = 2, cy = 3 }
    s.codes = { ann = 7 }
    expire(s.sessions, "k", 1000) expire(s.sessions, "l", 2000) expire(s.codes, "ann", 3000)]]
  local function each(body, after)
    return migrate(
      ("local new = {} for id, user in pairs(s.sessions) do %s end %s"):format(
        body,
        after or ""
      )
    )
  end
  local function loses(title, to, after)
    stops(title, "after the deploy " .. to, BEFORE, after, 2)
  end
  local function keeps(title, after) accepts(title, BEFORE, after, 2) end
  local MOVE = "s.sessions, s.logins = nil, new"

  loses("an assignment", "it would stay", each "s.sessions[id] = { user = user }")
  loses(
    "a rebuilt table",
    "it would stay",
    each("new[id] = { user = user }", "s.sessions = new")
  )
  loses(
    "a rebuilt table under another name",
    "state.logins.k",
    each("new[id] = { user = user }", MOVE)
  )
  loses(
    "a copy that replaces its original",
    "state.auth.all.k",
    migrate "s.auth = { all = copy(s.sessions) } s.sessions = nil"
  )
  loses("a copy beside its original", "state.logins.k", migrate "s.logins = copy(s.sessions)")
  loses("a copy of the state", "it would stay", "function fsm.migrate(s) return copy(s) end")
  loses(
    "renamed keys",
    "its renamed key",
    each("new['s:' .. id] = { user }", "s.sessions = new")
  )
  loses(
    "renamed keys in another table",
    'state.logins["s:k"]',
    each("new['s:' .. id] = user", MOVE)
  )
  loses("regrouped keys", "state.logins.ann.k", each("new[user] = { [id] = true }", MOVE))
  loses(
    "an expiry that is read too late",
    "it would stay",
    each "s.sessions[id] = 1 expire(s.sessions, id, expires(s.sessions, id))"
  )
  loses(
    "a loss beside an intended one",
    "it would stay",
    migrate "s.sessions.k, s.sessions.l = 1, 2 expire(s.sessions, 'k', nil)"
  )
  stops("a loss in on_deploy", "state.sessions.k expires", BEFORE, on_deploy "s.sessions.k = 1")

  keeps("a moved table", migrate "s.auth = { all = s.sessions } s.sessions = nil")
  keeps(
    "a moved state",
    "function fsm.migrate(s) return { old = s.sessions, codes = s.codes } end"
  )
  keeps(
    "expiries that are set again",
    each "local t = expires(s.sessions, id) s.sessions[id] = {} expire(s.sessions, id, t)"
  )
  keeps("new times", each "s.sessions[id] = {} expire(s.sessions, id, 9000)")
  keeps("keys that are meant to stay", each "expire(s.sessions, id, nil)")
  keeps(
    "the same through a local",
    each "local keep = expire keep(s.sessions, id, nil --[[)]])"
  )
  keeps("the same through pcall", each "s.sessions[id] = 1 pcall(expire, s.sessions, id, nil)")
  keeps(
    "copies that are meant to stay",
    migrate "s.all = copy(s.sessions) for id in pairs(s.all) do expire(s.all, id, nil) end"
  )
  keeps("the value of a deleted key in other data", migrate "s.sessions, s.owner = {}, 'ann'")
  keeps("deleted keys", migrate "s.sessions, s.list = {}, { 1, 2 }")
  keeps(
    "an expiry of the whole table",
    migrate "s.sessions = copy(s.sessions) expire(s, 'sessions', 9000)"
  )
  keeps("an index of the keys", each("new[user] = { [id] = true }", "s.by_user = new"))
  keeps("the same names in a larger table", migrate "s.codes, s.profiles = nil, copy(s.users)")
  keeps(
    "renamed keys with their times",
    migrate [[local old = s.sessions s.sessions = {}
    for id, user in pairs(old) do
      s.sessions[user] = id expire(s.sessions, user, expires(old, id))
    end]]
  )

  it("only warns of a loss that the running version shares", function()
    local shared = BEFORE .. on_deploy "if s.sessions then s.sessions.k = 1 end"
    local objections, warnings = deploy(shared, shared .. "-- a hotfix")
    assert.equal("", objections)
    assert.matches("state.sessions.k expires", warnings)
  end)
end)

describe("a deploy that sets timers", function()
  local SECOND = "a deploy sets a repeating timer for `tick`"
  local TICK = "function fsm.commands.tick() end\n"
  local CHAIN = "function fsm.commands.tick(_, _, ctx) ctx.after(50, 'tick') end\n"
  local STARTED = init "timer = ctx.every(50, 'tick')"
  local function doubles(title, code) stops(title, SECOND, code, code .. "-- a hotfix") end
  local function keeps(title, code) accepts(title, code, code .. "-- a hotfix") end

  doubles("ctx.every in on_deploy", TICK .. on_deploy "ctx.every(50, 'tick')")
  doubles("one whose id is overwritten", TICK .. on_deploy "s.timer = ctx.every(50, 'tick')")
  doubles(
    "one whose argument varies",
    TICK .. on_deploy "ctx.every(50, 'tick', { since = ctx.time })"
  )
  doubles("a command that repeats itself", CHAIN .. on_deploy "ctx.after(0, 'tick')")
  stops(
    "ctx.every in migrate beside that of init",
    "fsm.lua:5: " .. SECOND,
    TICK .. STARTED,
    TICK .. STARTED .. migrate "ctx.every(10, 'tick')",
    2
  )
  stops(
    "a guard that does not know the timer of init",
    SECOND,
    TICK .. STARTED,
    TICK .. on_deploy "s.t = s.t or ctx.every(50, 'tick')"
  )

  keeps("a timer that is set once", TICK .. on_deploy "s.t = s.t or ctx.every(50, 'tick')")
  keeps(
    "a timer that is replaced",
    TICK .. on_deploy "ctx.cancel(s.t) s.t = ctx.every(50, 'tick')"
  )
  keeps("a timer that runs once", TICK .. on_deploy "ctx.after(50, 'tick')")
  keeps(
    "an old timer that ends itself",
    "function fsm.commands.tick(s, _, ctx) if ctx.timer ~= s.t "
      .. "then return ctx.cancel(ctx.timer) end end\n"
      .. on_deploy "s.t = ctx.every(50, 'tick')"
  )
  keeps(
    "a chain of timers that ends",
    "function fsm.commands.tick(s, _, ctx) s.n = s.n - 1 if s.n "
      .. "> 0 then ctx.after(50, 'tick') end end\n"
      .. on_deploy "s.n = 20 ctx.after(50, 'tick')"
  )
  accepts(
    "a first timer in migrate",
    TICK,
    TICK .. STARTED .. migrate "s.timer = ctx.every(50, 'tick')",
    2
  )
  accepts(
    "a timer with another argument",
    TICK .. STARTED,
    TICK .. STARTED .. migrate "ctx.every(50, 'tick', 'eu')",
    2
  )
end)

describe("a deploy with a feed", function()
  local function feed(name, source, more)
    return ([[for _, name in ipairs { "a", "b", %s } do
        fsm.sql.tables[name] = { columns = { id = "integer" }, key = { "id" } }
      end
      fsm.feed(%q, { table = %q })]]):format(more or "", name, source)
  end

  stops(
    "a change to another table, whose older rows the readers would skip",
    "the feed `news` would read the table b instead of a",
    feed("news", "a"),
    feed("news", "b")
  )
  accepts("the same table", feed("news", "a"), feed("news", "a"))
  accepts("another table under another name", feed("news", "a"), feed("events", "b"))
  accepts("a change to a new table", feed("news", "a"), feed("news", "c", '"c"'))
end)
