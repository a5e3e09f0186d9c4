-- Timers and expiries in one machine.
local channel = require "moonclave.channel"
local depth = require "support.depth"
local fsm = require "native.machine"

local INIT = { time = 1000 }

local function bundle(more)
  return fsm.bundle {
    ["fsm.lua"] = [[
local function run(state, code, ctx) return assert(load("local state, ctx = ... " .. code))(state, ctx) end
local fsm = { commands = { run = run }, queries = { run = run } }
function fsm.init() return { t = {}, notes = {} } end
function fsm.commands.note(state, what, ctx) table.insert(state.notes, what .. " " .. ctx.due .. " " .. ctx.time) end
]]
      .. (more or "")
      .. " return fsm",
  }
end

local function new(settings, more)
  local machine = fsm.new(settings)
  assert.same({ "ok" }, { machine:load(bundle(more), {}, INIT) })
  return machine
end

local machine

local function run(code, time)
  local entry = { time = time or 1000 }
  machine:advance(entry)
  local outcome, reply = machine:apply(entry, "run", code)
  if outcome ~= "ok" then error(outcome .. ": " .. reply.message, 2) end
  return reply
end

local function rejected(code, words) assert.matches(words, select(2, pcall(run, code)), 1, true) end
local function notes(time) return run("return state.notes", time) end

describe("ctx.new_id", function()
  before_each(function() machine = new() end)

  it("gives different ids to timers that are due together, and so share ctx.index", function()
    run [[for _ = 1, 3 do
      ctx.after(1, "run", "state.t[ctx.new_id()] = ctx.index state.t[ctx.new_id()] = ctx.index")
    end]]
    machine:advance { time = 1001, index = 7 }
    assert.same({ [4] = 7, [5] = 7, [6] = 7, [7] = 7, [8] = 7, [9] = 7 }, machine:state().t)
  end)

  it("continues through init, migrate and commands", function()
    machine = new(nil, "function fsm.init(_, ctx) return { first = ctx.new_id() } end")
    local migrate = "function fsm.migrate(s, _, ctx) s.second = ctx.new_id() return s end"
    assert.equal("ok", (machine:upgrade(bundle("fsm.version = 2 " .. migrate), INIT)))
    assert.same({ 1, 2, 3 }, run "return { state.first, state.second, ctx.new_id() }")
  end)

  it("continues above the fence offset of a restore, and never goes back to it", function()
    local function id_with(offset)
      local _, id = machine:apply({ fence_offset = offset }, "run", "return ctx.new_id()")
      return id
    end
    assert.same(
      { 1, 1001, 1002, 1003 },
      { id_with(0), id_with(1000), id_with(1000), id_with(1001) }
    )
  end)

  it("is rolled back with its command or savepoint, and is an error in a query", function()
    rejected("ctx.new_id() error 'no'", "no")
    run "moonclave._savepoint(function() ctx.new_id() error 'no' end, tostring)"
    local _, err = machine:query("run", "return ctx.new_id()")
    assert.matches("a query cannot call ctx.new_id", err.message, 1, true)
    assert.equal(1, run "return ctx.new_id()")
  end)
end)

describe("a timer", function()
  before_each(function() machine = new() end)

  it("runs once and never early, ordered by due time and then by id", function()
    run "ctx.at(1020, 'note', 'c') ctx.after(9.5, 'note', 'a') ctx.at(1010, 'note', 'b')"
    assert.same({}, notes(1009))
    assert.same({ "a 1010 1020", "b 1010 1020", "c 1020 1020" }, notes(1020))
    assert.equal(3, #notes(9999))
  end)

  it("that a late timer sets with ctx.at takes its place among the overdue timers", function()
    run [[ctx.at(1030, "note", "c") ctx.at(1010, "run", [=[
      ctx.after(0, "note", "after") ctx.at(1009, "note", "earlier")
      ctx.at(1040, "note", "d") ctx.at(1011, "note", "a") ctx.at(1010, "note", "b")]=])]]
    assert.same({ "a 1011 2000", "b 1010 2000", "c 1030 2000", "d 1040 2000" }, notes(2000))
    assert.same({ "after 2000 2001", "earlier 1009 2001" }, { table.unpack(notes(2001), 5) })
  end)

  it("can be cancelled once, which frees its bytes", function()
    run "ctx.cancel(ctx.after(1, 'note'))"
    local bytes = machine:bytes()
    assert.equal(2, run "return ctx.after(5, 'note', 'a')")
    assert.is_true(machine:bytes() > bytes)
    assert.same(
      { true, false, false, false },
      run "return { ctx.cancel(2), ctx.cancel(2), ctx.cancel(1), ctx.cancel() }"
    )
    assert.same({ {}, bytes }, { notes(2000), machine:bytes() })
  end)

  it("counts in the hash, is hidden from scripts, and rolls back with its command", function()
    local hash, state = machine:hash(), run "return state"
    rejected("ctx.after(1, 'note', 'a') error 'no'", "no")
    assert.equal(hash, machine:hash())
    run "ctx.after(1, 'note', 'b')"
    assert.not_equal(hash, machine:hash())
    assert.same(state, run "return state")
    rejected("ctx.cancel(1) error 'no'", "no")
    assert.same({ "b 1001 1001" }, notes(1001))
  end)

  it(
    "that fails is dropped, and the next timer has its own steps and random numbers",
    function()
      machine = new { command_steps_max = 10000 }
      run [[ctx.after(1, "run", "state.t.x = 1 while true do end")
      for _ = 1, 2 do ctx.after(1, "run", "for _ = 1, 6000 do end return math.random(1 << 40)") end]]
      local fired = machine:advance { time = 1001 }
      assert.same(
        { "command_failed", "ok", "ok" },
        { fired[1].code, fired[2].code, fired[3].code }
      )
      assert.not_equal(fired[2].reply, fired[3].reply)
      assert.same({ {}, {} }, { machine:advance { time = 2000 }, machine:state().t })
    end
  )

  it("that is periodic keeps its schedule after a pause or failure, until cancelled", function()
    run(
      [[ctx.every(100, "note", "a") ctx.every(100, "run", "assert(ctx.time > 5050) ]]
        .. [[ctx.cancel(ctx.timer)")]]
    )
    for _, step in ipairs { { 5050, 2 }, { 5099, 0 }, { 5100, 2 }, { 5200, 1 } } do
      assert.equal(step[2], #machine:advance { time = step[1] })
    end
    assert.same({ "a 1100 5050", "a 5100 5100", "a 5200 5200" }, notes(5200))
  end)

  it("counts against state_bytes_max", function()
    machine = new { state_bytes_max = 1 << 20 }
    rejected("for _ = 1, 20 do ctx.after(1, 'note', ('x'):rep(60000)) end", "state_full")
  end)

  it("is retried while the state is full, with growing pauses", function()
    machine = new { state_bytes_max = 1 << 20 }
    run [[state.big = ("x"):rep(600000)
      local grow = "state.more = state.big table.insert(state.notes, ctx.due)"
      ctx.after(1000, "run", grow) ctx.after(1000, "run", grow) ctx.every(200000, "run", grow)]]
    for _, step in ipairs {
      { 2000, 2 },
      { 2999, 0 },
      { 5000, 2 },
      { 7999, 0 },
      { 8000, 2 },
      { 201000, 3 },
    } do
      assert.equal(step[2], #machine:advance { time = step[1] })
    end
    assert.is_true(run("state.big = nil return ctx.cancel(2)", 201000))
    assert.same({ 201000 }, notes(260999)) -- the periodic timer, whose pause is the shortest
    assert.same({ { 201000, 2000 }, { 201000, 2000 } }, { notes(261000), notes(400000) })
  end)

  it("raises a clear error when it is set with invalid arguments or in a query", function()
    rejected("ctx.after(1, 'nte')", "the app has no command 'nte'")
    rejected("ctx.after(1, function() end)", "the name of a command expected")
    rejected("ctx.after(1, 'note', { type })", "a function is not plain data")
    rejected("ctx.after(1, 'note', 1, 2)", "a command has one argument")
    rejected("ctx.at(0/0, 'note')", "milliseconds below 2^53")
    rejected("ctx.every(0, 'note')", "at least 1 ms")
    rejected("expire(state, 't')", "milliseconds since 1970")
    rejected("expire({}, 1, 1)", "store this table")
    rejected("ctx.after('5s', 'note')", "milliseconds expected, got string")
    assert.matches(
      "a query cannot set",
      select(2, machine:query("run", "ctx.after(1, 'note')")).message
    )
    assert.matches(
      "a query cannot change",
      select(2, machine:query("run", "expire(state, 't', 1)")).message
    )
  end)
end)

describe("an expiry", function()
  before_each(function()
    machine = new()
    run "state.notes = nil state.t.k = { 1 } expire(state.t, 'k', 2000)"
  end)

  for code, after in pairs {
    ["state.t.k[1] = 2"] = { t = {} },
    ["state.t.k = state.t.k"] = { t = {} },
    ["state.t.k = 2"] = { t = { k = 2 } },
    ["state.t.k = nil state.t.k = 2"] = { t = { k = 2 } },
    ["state.t = { k = 2 }"] = { t = { k = 2 } },
    ["expire(state.t, 'k', nil)"] = { t = { k = { 1 } } },
    ["expire(state.t, 'k', 2001)"] = { t = { k = { 1 } } },
    ["expire(state.t, 'k', ctx.time) state.n = count(state.t)"] = { t = {}, n = 0 },
    ["state.u = expire(state, 'u', 1500)"] = { t = {}, u = false },
    ["expire(state, 't', 1500)"] = {},
    ["state.u = state.t.k"] = { t = {}, u = { 1 } },
    ["state.u = { state.t, copy(state.t) }"] = { t = {}, u = { {}, { k = { 1 } } } },
    ["local t = state.t state.t = nil state.u = t"] = { u = {} },
    ["ctx.at(2000, 'run', 'state.n = count(state.t)')"] = { t = {}, n = 0 },
    ["ctx.at(1500, 'run', 'state.n = count(state.t)')"] = { t = {}, n = 0 },
  } do
    it("deletes the right keys after " .. code, function()
      run(code)
      assert.same(after, run("return state", 2000))
    end)
  end

  it("follows its table through a migrate, which may set timers", function()
    local next =
      "fsm.version = 1 function fsm.migrate(state, _, ctx) ctx.after(1, 'note', 'a') return %s end"
    local hash = machine:hash()
    assert.same(
      { "script_error", hash },
      { machine:upgrade(bundle(next:format "nil"), INIT), machine:hash() }
    )
    assert.equal(
      "ok",
      (machine:upgrade(bundle(next:format "{ old = state, t = { k = 1 }, notes = {} }"), INIT))
    )
    assert.equal(2000, run("return expires(state.old.t, 'k')", 1999))
    assert.same(
      { old = { t = {} }, t = { k = 1 }, notes = { "a 1001 1999" } },
      run("return state", 2000)
    )
  end)

  it("follows its table when a migrate makes that table the root of the state", function()
    local next =
      "fsm.version = 1 function fsm.migrate(state) state.t.u = state.u return state.t end"
    run "state.u = { 1, 2 } expire(state.u, 2, 2000)"
    assert.equal("ok", (machine:upgrade(bundle(next), INIT)))
    assert.same({ k = { 1 }, u = { 1, 2 } }, run("return state", 1999))
    assert.same({ u = { 1 } }, run("return state", 2000))
  end)

  it("costs steps when its table is copied", function()
    machine = new { command_steps_max = 500000 }
    run "for i = 1, 1000 do state.t[i] = i expire(state.t, i, 2000) end"
    rejected("state[('x'):rep(100000)] = state.t", "command_steps_max")
  end)

  -- Each number in the state is the time at which it must expire; `true` never expires.
  local SHUFFLE = [[
    local function check(t, ctx, tables)
      if tables[t] then return tables end
      tables[#tables + 1], tables[t] = t, true
      for k, v in pairs(t) do
        if type(v) == "table" then check(v, ctx, tables) else
          assert(expires(t, k) == tonumber(v) and (v == true or v > ctx.time), "a wrong expiry")
        end
      end
      return tables
    end
    function fsm.commands.shuffle(state, _, ctx)
      local tables = check(state, ctx, {})
      local function any(list) return list[math.random(#list)] end
      for _ = 1, 6 do
        local t, u, k, time = any(tables), any(tables), any { 1, 2, 3, "a", "ab" }, ctx.time + math.random(60)
        if #check(u, ctx, {}) > 6 or #tables > 25 then u = true end
        pcall(any {
          function() t[k] = time expire(t, k, time) end,
          function() table.insert(t, 1, time) expire(t, 1, time) end,
          function() t[k] = any { true, {}, u, u, { a = { u }, u } } end,
          function() local v = t[k] t[k] = nil if type(v) == "table" then u[k] = v end end,
          function() if type(t[k]) == "table" and type(u[k]) == "table" then t[k], u[k] = u[k], t[k] end end,
          function() if type(t[k]) == "table" then expire(t, k, time) else table.remove(t, 1) end end,
          function() table.sort(t, function(a, b) return tostring(a) < tostring(b) end) end,
        })
        check(t, ctx, {})
      end
      if math.random(6) == 1 then error { code = "undone" } end
    end]]

  it(
    "stays with its value through random moves, rollbacks, "
      .. "and snapshots that are written meanwhile",
    function()
      machine = new(nil, SHUFFLE)
      local function shuffle(one, time)
        one:advance { time = time }
        local code, reply = one:apply({ time = time, seed = time }, "shuffle")
        assert(
          code == "ok" or code == "rejected" or reply.message:find "within itself",
          reply and reply.message
        )
      end
      local time = 1000
      while time < 1000 + depth(500, 2500) do
        local hash, began, other = machine:snapshot_begin(), time, fsm.new()
        other:restore_begin(bundle(SHUFFLE), INIT)
        repeat
          time = time + 1
          shuffle(machine, time)
          local bytes, more = machine:snapshot_step(200)
          assert.equal("ok", (other:restore_feed(bytes)))
        until not more
        machine:snapshot_end()
        assert.equal("ok", (other:restore_finish(INIT, hash)))
        for at = began + 1, time do
          shuffle(other, at)
        end
        assert.same({ machine:hash(), machine:bytes() }, { other:hash(), other:bytes() })
        machine = other
      end
    end
  )
end)

describe("a deploy with pending timers", function()
  local RENAMED = "fsm.commands.memo, fsm.commands.note = fsm.commands.note, nil "

  local function deploy(more, keeps_data)
    local code, text = machine:upgrade(bundle(more), { time = 1000, keeps_data = keeps_data })
    return code == "ok" or text
  end

  before_each(function() machine = new() end)

  it("is rejected if the command of a timer is gone, and no timer is lost", function()
    run "for i = 1, 50 do ctx.after(i, 'note', 'a') end ctx.after(1, 'run', '')"
    assert.matches(
      "^50 of the pending timers cannot run.* timer 1: the app has no command 'note'"
        .. "%. Keep a command that accepts them, or deploy with %-%-keep%-data$",
      deploy(RENAMED)
    )
    assert.is_true(deploy "fsm.commands.memo = fsm.commands.note")
    assert.equal(50, #notes(2000))
    assert.is_true(deploy(RENAMED))
  end)

  it("is rejected if the command of a periodic timer is gone", function()
    run "ctx.every(10, 'note', 'a')"
    assert.equal(1, #notes(1010))
    assert.matches("^1 of the pending timers cannot run", deploy(RENAMED))
  end)

  it("is rejected if the declared arguments no longer accept those of a timer", function()
    run "ctx.after(1, 'note', { n = 1 }) ctx.after(1, 'note', { n = 20 }) ctx.after(1, 'note')"
    local DECLARED =
      "fsm.declare = { note = { arguments = { n = { type = 'integer?', max = %d } } } }"
    assert.matches(
      "^1 of .* timer 2: note: the argument 'n' must be",
      deploy(DECLARED:format(10))
    )
    assert.is_true(deploy(DECLARED:format(20)))
  end)

  it("is not held up by an invalid timer if it changes no name and no declaration", function()
    local DECLARED = "fsm.declare = { note = { arguments = { n = 'integer?' } } } "
    run "ctx.after(1, 'note', { m = 1 })"
    assert.is_true(deploy(DECLARED, true))
    assert.is_true(deploy(DECLARED .. "function fsm.commands.note() end"))
  end)

  it("is accepted if migrate replaces the timers", function()
    run "state.id = ctx.every(10, 'note', 'a')"
    assert.is_true(
      deploy(
        RENAMED
          .. [[fsm.version = 1
      function fsm.migrate(state, _, ctx) ctx.cancel(state.id) ctx.every(10, 'memo', 'b') return state end]]
      )
    )
    assert.same({ "b 1010 1010" }, notes(1010))
  end)

  it("deletes none with keep_data, and they do not hold up the next deploy", function()
    run "ctx.after(1, 'run', '') ctx.after(1, 'note', 'a')"
    assert.is_true(deploy(RENAMED, true))
    assert.matches("1 of the pending timers cannot run.* stay pending", machine:logged())
    assert.is_true(deploy(RENAMED .. "fsm.commands.extra = print"))
    run "ctx.after(1, 'extra')"
    assert.matches("^1 of .* timer 3: ", deploy(RENAMED))
    assert.is_true(deploy "fsm.commands.extra = print")
    assert.equal(1, #notes(2000))
  end)

  it("is accepted as a rollback, even if the timers are too many to check", function()
    machine = new { migrate_steps_max = 1000 }
    run "for i = 1, 2000 do ctx.after(i, 'note', 'a') end"
    local entry = { time = 1000, keeps_data = true, is_rollback = true }
    assert.equal("ok", machine:upgrade(bundle(RENAMED), entry))
    assert.equal(2000, #machine:advance { time = 9000 })
  end)
end)

describe("a rollback to an app that cannot do a module's work", function()
  local now

  local function app(cron_options, lease_options, more)
    local text = [[local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("cron", require "moonclave.scheduler", { %s })
      fsm.use("leases", require "moonclave.leases", { %s })
      function fsm.commands.work(state) state.runs = (state.runs or 0) + 1 end
      %s return fsm]]
    return fsm.bundle { ["fsm.lua"] = text:format(cron_options, lease_options or "", more or "") }
  end

  local function start(first)
    machine, now = fsm.new(), 1000
    assert.equal("ok", machine:load(first, {}, INIT))
  end
  local function call(...) assert.equal("ok", (machine:apply({ time = now }, ...))) end
  local function kinds() return select(2, machine:query "$failures").kinds end
  local function deploy(version, is_rollback)
    return machine:upgrade(
      version,
      { time = now, keeps_data = true, is_rollback = is_rollback }
    )
  end
  local function pass(seconds)
    for _ = 1, seconds do
      now = now + 1000
      machine:advance { time = now }
    end
  end

  local NONE, WORK = "commands = {}", "commands = { 'work' }"

  it("lists the runs of a schedule as failed, and does not hold up the next deploy", function()
    start(app(WORK))
    call("cron.set", { name = "a", cron = "* * * * *", command = "work" })
    assert.equal("script_error", deploy(app(NONE)))
    assert.equal("ok", deploy(app(NONE), true))
    pass(65)
    assert.equal("the option `commands` of cron lacks work", kinds()[1].error)
    assert.equal("ok", deploy(app(NONE, "", "fsm.commands.extra = print")))
    assert.equal("ok", deploy(app(WORK)))
    call("$failures.retry", { kind = "cron", all = true })
    pass(60)
    assert.same({ 2, {} }, { machine:state().runs, kinds() })
  end)

  it("lets a schedule wait for its time zone, and then catch up", function()
    local zoned = app(WORK .. ', timezones = require "moonclave.timezones"')
    start(zoned)
    local schedule = { name = "a", cron = "* * * * *", command = "work", missed = "all" }
    schedule.timezone = "Europe/Rome"
    call("cron.set", schedule)
    assert.equal("ok", deploy(app(WORK), true))
    pass(125)
    assert.equal("ok", deploy(zoned))
    pass(10)
    assert.same({ 2, {} }, { machine:state().runs, kinds() })
  end)

  it("still reports a scheduled workflow that fails after its module has returned", function()
    local FLOWS = [[local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.late(flow) flow:sleep(20000) error { code = "no_stock" } end]]
    local first = app("commands = { 'flows.start' }", "", FLOWS)
    start(first)
    call(
      "cron.set",
      { name = "a", cron = "1 * * * *", command = "flows.start", arguments = { name = "late" } }
    )
    pass(65)
    assert.equal("ok", deploy(app(NONE), true))
    pass(30)
    assert.equal("ok", deploy(first))
    pass(65)
    assert.matches("has failed: no_stock", kinds()[1].error)
  end)

  it("keeps the leases that wait for on_end", function()
    start(app(NONE, "on_end = 'work'", "function fsm.commands.work() error 'broken' end"))
    call("leases.grant", { ttl_ms = 1 })
    pass(5)
    assert.equal("script_error", deploy(app(NONE)))
    assert.equal("ok", deploy(app(NONE), true))
    pass(60)
    assert.matches("lacks the option `on_end`", kinds()[1].error)
    assert.equal("ok", deploy(app(WORK)))
    assert.equal("ok", deploy(app(NONE, "on_end = 'work'")))
    pass(65)
    assert.same({ 1, {} }, { machine:state().runs, kinds() })
  end)
end)

describe("a timer that has failed", function()
  local ALL = { kind = "timer:run", all = true, limit = 500 }
  local function items()
    return select(2, machine:query("$failures", { kind = ALL.kind, limit = 500 })).items
  end

  it("leaves out its message while the state is full, and can still be retried", function()
    machine = new { state_bytes_max = 65536 }
    run [[for _ = 1, 200 do ctx.after(1, "run", "error(('x'):rep(1000))") end]]
    machine:advance { time = 2000 }
    assert.is_true(machine:bytes() < 65536 * 3 // 2)
    assert.same({ 400, "see the log" }, { #items()[1].error, items()[200].error })
    assert.equal(200, select(2, machine:apply({ time = 2000 }, "$failures.retry", ALL)).count)
    assert.equal(200, #machine:advance { time = 2000 })
  end)

  it("does not hold up a deploy that removes its command, and then keeps its error", function()
    machine = new(nil, "function fsm.commands.old() error 'broken' end")
    run "ctx.every(10, 'old')"
    machine:advance { time = 1010 }
    assert.equal("ok", machine:upgrade(bundle(), { time = 1010, keeps_data = true }))
    local _, err = machine:apply(
      { time = 1010 },
      "$failures.retry",
      { kind = "timer:old", id = 1 }
    )
    assert.equal("the app has no command old: deploy it again, or dismiss", err.message)
    assert.matches("broken$", select(2, machine:query "$failures").kinds[1].error)
  end)

  it("cannot be hidden by a wrong declaration of expected_errors", function()
    for list, text in pairs {
      ["'paid'"] = "must be a list of codes",
      ["{ paid = true }"] = "must be a list of codes",
      ["{ 'paid', 'bad_request' }"] = "cannot have bad_request",
    } do
      assert.matches(text, select(2, fsm.new():load(bundle("fsm.expected_errors = " .. list))))
    end
  end)

  it("is cancelled by an import that replaces the data of its module", function()
    machine = new()
    run [[ctx.after(1, "run", "error 'broken'")]]
    machine:advance { time = 2000 }
    local import = channel.pack { ["$import"] = channel.pack { { cancel = "ru" } } }
    assert.equal("ok", machine:apply_bytes({ time = 2000 }, import))
    assert.same({}, items())
  end)
end)

describe("an implausible time", function()
  local NOW = 1800000000000
  before_each(function() machine = new() end)

  for code, cure in pairs {
    ["state.t.k = 1 expire(state.t, 'k', 60000)"] = "expire takes .*write ctx.time %+ ms",
    ["ctx.at(os.time { year = 2091, month = 1, day = 1 }, 'note', 'x')"] = "ctx.at .*by 1000",
    ["ctx.after(ctx.time + 5000, 'note', 'x')"] = "ctx.after takes a duration.*to ctx.at",
    ["ctx.every(ctx.time, 'note', 'x')"] = "ctx.every takes a duration.*leave out ctx.time",
  } do
    it("is an error in " .. code, function()
      assert.error_matches(function() run(code, NOW) end, cure)
    end)
  end

  it("does not include the recent past, or a distant date", function()
    run("ctx.at(ctx.time - 1000, 'note', 'late') ctx.at(ctx.time * 2, 'note', 'far')", NOW)
    assert.equal(1, #notes(NOW + 1))
  end)

  it("is allowed in a timer that was set while the clock was in 1970", function()
    run [[ctx.after(1, "run", "ctx.at(ctx.due + 1, 'note', 'next')")]]
    notes(NOW)
    assert.matches("^next 1002 ", notes(NOW + 1)[1])
  end)
end)

describe("the arguments of a timer", function()
  local REMIND = [[function fsm.commands.remind(state, args) state.user = args.user end
    fsm.declare = { remind = { arguments = { user = "string" } } } ]]
  local MISSPELLED = 'ctx.after(1000, "remind", { usr = "ann" })'
  local REJECTED = "the command 'remind' would reject this timer: .*usr"

  it("are checked when a command sets it", function()
    machine = new(nil, REMIND)
    assert.error_matches(function() run(MISSPELLED) end, REJECTED)
    run 'ctx.after(1000, "remind", { user = "ann" })'
    assert.equal("ann", run("return state.user", 2000))
  end)

  it("are checked in init and migrate against the version that is being deployed", function()
    local init = "function fsm.init(_, ctx) %s return {} end"
    local _, message = fsm.new():load(bundle(REMIND .. init:format(MISSPELLED)), {}, INIT)
    assert.matches(REJECTED, message)
    local migrate = REMIND .. "fsm.version = 2 function fsm.migrate(s, _, ctx) %s return s end"
    machine = new()
    assert.matches(
      REJECTED,
      (select(2, machine:upgrade(bundle(migrate:format(MISSPELLED)), INIT)))
    )
    local correct = migrate:format((MISSPELLED:gsub("usr", "user")))
    assert.equal("ok", (machine:upgrade(bundle(correct), INIT)))
  end)
end)
