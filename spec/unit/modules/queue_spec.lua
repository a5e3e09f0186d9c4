-- The queue under load: large bodies, a full state, and an import. Also, calls of the queue and the
-- other modules from outside a command.
local apps = require "support.units.workflows"
local machines = require "native.machine"

local function queue(options, settings, source)
  local use = ('fsm.use("jobs", require "moonclave.queue", %s) '):format(options)
  return apps.new(use .. (source or ""), nil, settings)
end

describe("a queue", function()
  it("accepts a batch of answers at a cost that does not depend on the bodies", function()
    local app, body = queue '{ action = "a" }', {}
    app.machine:configure { command_steps_max = 300000 }
    for i = 1, 300 do
      body[i] = { item = i }
    end
    local answers = {}
    for i = 1, 50 do
      app:must("jobs.push", { body = body })
      local call = app:must("jobs.work", { actions = { "job" } }).calls[1]
      answers[i] =
        { key = call.key, token = call.token, error = i == 1 and { code = "no" } or nil }
    end
    app:must("jobs.work", { answers = answers })
    assert.equal(49, app:query "jobs.counts".done)
    assert.same(body, app:query "jobs.dead".jobs[1].body)
  end)

  it("rejects a worker that asks for an action other than job", function()
    assert.equal("bad_request", queue("{}"):rejection("jobs.work", { actions = { "send" } }))
    local _, err = queue("{}"):query("jobs.ready", { actions = { "send" } })
    assert.equal("bad_request", err.code)
  end)

  it("makes a timer that takes a job wait for the end of the hold after a restore", function()
    local source = [[
      local jobs = fsm.use("jobs", require "moonclave.queue")
      function fsm.commands.plan(_, _, ctx) ctx.after(10, "assign") end
      function fsm.commands.assign() jobs.take {} end]]
    local app = apps.new(source)
    app:must("jobs.push", { body = 1 })
    app:must "plan"
    app.holds_work = true
    app:pass(10, true)
    assert.equal(1, app:query "jobs.counts".ready)
    app.holds_work = false
    app:pass(60000)
    assert.equal(0, app:query "jobs.counts".ready)
  end)

  it("rejects the option per_ms without a rate", function()
    assert.error_matches(function() queue "{ per_ms = 5 }" end, "without the option rate")
  end)

  it("lists its dead letters in pages", function()
    local app, ids = queue "{ attempts = 1 }", {}
    for i = 1, 3 do
      ids[i] = app:must("jobs.push", { body = i })
      local job = app:must "jobs.take"
      app:must("jobs.fail", { id = job.id, token = job.token, failure = "no ink" })
    end
    local page = app:query("jobs.dead", { limit = 2 })
    assert.same({ 2, ids[2] }, { #page.jobs, page.after })
    assert.same(
      { jobs = { { id = ids[3], body = 3, failure = "no ink" } } },
      app:query("jobs.dead", { limit = 1, after = page.after })
    )
  end)

  it("lists its open jobs in pages, without those that were deleted", function()
    local app, ids, statuses = queue "{}", {}, {}
    for i = 1, 4 do
      ids[i] = app:must("jobs.push", { body = i, delay_ms = i == 4 and 1000 or 0 })
    end
    local taken = app:must "jobs.take"
    app:must("jobs.delete", { id = app:must "jobs.take".id })
    local page = {}
    repeat
      page = app:query("jobs.list", { limit = 1, after = page.after })
      for _, job in ipairs(page.jobs) do
        statuses[job.body] = job.status
      end
    until not page.after
    assert.same({ "taken", nil, "ready", "delayed" }, statuses)
    assert.same(
      { { id = ids[1], key = taken.key, body = 1, status = "taken", attempt = 1 } },
      app:query("jobs.list", { id = ids[1] }).jobs
    )
    assert.same({}, app:query("jobs.list", { id = ids[2] }).jobs)
  end)

  it("ends a page of large jobs early", function()
    local app = queue "{}"
    for _ = 1, 8 do
      app:must("jobs.push", { body = ("x"):rep(250000) })
    end
    local page = app:query "jobs.list"
    assert.same({ 5, 3 }, { #page.jobs, #app:query("jobs.list", { after = page.after }).jobs })
  end)

  it("without an action accepts only bodies that the command work can return", function()
    local app, body = queue "{}", {}
    for i = 1, 500000 do
      body[i] = 1
    end
    local code = app:rejection("jobs.push", { body = body })
    app:must("jobs.push", { body = "next" })
    assert.equal("next", app:must("jobs.work", { actions = { "job" } }).calls[1].input)
    assert.equal("too_large", code)
  end)

  describe("whose jobs have filled the state", function()
    local function full(options)
      local app = queue(options, { state_bytes_max = 100000 })
      repeat
        local code = app:rejection "jobs.push"
      until code and assert.equal("state_full", code)
      return app
    end

    local function assert_empty(app)
      local counts = app:query "jobs.counts"
      assert.equal(counts.pushed, counts.done)
    end

    it("can be emptied by outside workers", function()
      local app = full "{}"
      local jobs = {}
      for i = 1, 10 do
        jobs[i] = app:must "jobs.take"
        app:must("jobs.renew", { id = jobs[i].id, token = jobs[i].token })
      end
      while jobs[1] do
        local job = table.remove(jobs)
        app:must("jobs.ack", { id = job.id, token = job.token })
        jobs[#jobs + 1] = app:must "jobs.take"
      end
      assert_empty(app)
    end)

    it("can be emptied by its action", function()
      local app, answers = full '{ action = "a" }', {}
      repeat
        local work = { answers = answers, actions = { "job" }, take = 10 }
        answers = {}
        for i, call in ipairs(app:must("jobs.work", work).calls) do
          answers[i] = { key = call.key, token = call.token }
        end
      until not answers[1]
      assert_empty(app)
    end)
  end)

  -- An import replaces the module's table, and keeps the timers of the cluster.
  it("is not harmed by the timer of a rate limit from before an import", function()
    local app = queue(
      "{ rate = 5 }",
      nil,
      [[function fsm.commands.export(state) state.exported = copy(state.jobs) end
        function fsm.commands.import(state) state.jobs = copy(state.exported) end]]
    )
    local id = app:must "jobs.push"
    app:must "export"
    app:must("jobs.ack", { id = id, token = app:must "jobs.take".token })
    app:must "import"
    app:pass(1000)
    assert.equal(id, app:must "jobs.take".id)
  end)
end)

describe("a job that a worker has taken", function()
  -- Takes a job, which a change of leader then interrupts. Returns the number of dead letters.
  local function interrupt(app)
    app:must "jobs.take"
    app.term = (app.term or 1) + 1
    app:pass(30000)
    return app:query "jobs.counts".dead
  end

  it("is a dead letter after its only attempt is interrupted, also in a retry", function()
    for options, attempts in pairs { ["{ attempts = 1 }"] = false, ["{}"] = 1 } do
      local app = queue(options)
      local id = app:must("jobs.push", { attempts = attempts or nil })
      app:must("jobs.release", { id = id, token = app:must "jobs.take".token })
      assert.equal(1, interrupt(app))
      app:must("jobs.retry", { id = id })
      assert.equal(1, interrupt(app))
    end
  end)

  it("is repeated if the retry of a job with several attempts is interrupted", function()
    local app = queue "{}"
    local id = app:must "jobs.push"
    for _ = 1, 2 do
      local job = app:must "jobs.take"
      local answer = { key = job.key, token = job.token, error = { code = "no" } }
      app:must("jobs.work", { answers = { answer } })
      app:must("jobs.retry", { id = id })
      assert.equal(0, interrupt(app))
    end
  end)

  it("is a dead letter if its only attempt was running in a restored backup", function()
    local app = queue '{ attempts = 1, action = "a" }'
    app:must "jobs.push"
    app:must("jobs.work", { actions = { "job" }, supervised = true })
    app.fence_offset = 1 << 32
    app:pass(30000)
    assert.same({ pushed = 1, ready = 0, done = 0, dead = 1 }, app:query "jobs.counts")
  end)

  it("stays a dead letter if a restore comes before its late ack", function()
    local app = queue "{ attempts = 1 }"
    local attempt = { id = app:must "jobs.push", token = app:must "jobs.take".token }
    app:pass(60000)
    app.fence_offset = 1 << 32
    assert.equal("not_taken", app:rejection("jobs.ack", attempt))
    assert.equal(1, app:query "jobs.counts".dead)
  end)

  it("accepts its ack in the dry run of a deploy, which also raises ctx.epoch", function()
    local app, entry = queue "{}", { fence_offset = 0 }
    local attempt = { id = app:must "jobs.push", token = app:must "jobs.take".token }
    require("moonclave.cli.deploy.trial").reserve_ids(entry, app.machine)
    app.fence_offset = entry.fence_offset
    assert.is_true(app:must("jobs.ack", attempt))
  end)

  it("accepts reports only from that caller, and a late ack from an earlier one", function()
    local c <close> =
      require("support.units.problems").start 'fsm.use("jobs", require "moonclave.queue")'
    local function send(name, verb, job)
      local arguments = job and { id = job.id, token = job.token } or {}
      local result, err =
        c:command("jobs." .. verb, arguments, { caller = { role = "write", name = name } })
      return result or err.code
    end
    for _, dies in ipairs { false, true } do
      c:command("jobs.push", { attempts = 1 })
      local first = send("ann", "take")
      assert.is_true(send("ann", "release", first))
      local second = send("bob", "take")
      if dies then assert.equal("dead", send("bob", "fail", second)) end
      for _, verb in ipairs { "renew", "release", "fail", "ack" } do
        assert.equal("not_taken", send("ann", verb, second))
        assert.equal("not_taken", send("eve", verb, first))
      end
      if dies then assert(c:command("jobs.retry", { id = first.id })) end
      assert.is_true(send("ann", "ack", first))
    end
  end)
end)

describe("a job that a timer pushes", function()
  local SOURCE = [[
    local jobs = fsm.use("jobs", require "moonclave.queue", { retry_ms = 1 })
    function fsm.commands.plan(_, _, ctx) ctx.after(10, "pay") end
    function fsm.commands.pay(state, _, context) for _ = 1, 4 do jobs.push { body = %s } end end]]

  local function planned(body)
    local app = apps.new(SOURCE:format(body))
    app:must "plan"
    return app
  end
  local function work(app) return app:must("jobs.work", { actions = { "job" } }).calls[1] end
  local function answer(app, call, fields)
    fields.key, fields.token = call.key, call.token
    assert.same({}, app:must("jobs.work", { answers = { fields }, take = 0 }).rejected)
  end

  -- Lets the timer run after a restore, and returns the objections to a release.
  local function restore(app, body)
    app.fence_offset, app.holds_work = 1 << 32, true
    app:pass(5000)
    local bundle = machines.bundle { ["fsm.lua"] = apps.source(SOURCE:format(body)) }
    return app:objections_to_release(bundle)
  end

  it("has its old key after a restore, so the release need not stop", function()
    local before, after = planned "9", planned "9"
    before:pass(10)
    assert.equal("", restore(after, "9"))
    after.holds_work = false
    for _ = 1, 4 do
      assert.equal(work(before).key, work(after).key)
    end
  end)

  it("stops the release if the app uses a value that the restore has changed", function()
    for body, name in pairs {
      ["context.time // 86400000"] = "time",
      ["context.new_id() % 10"] = "new_id",
      ["math.random(9)"] = "random",
      ["#state.notes"] = "state",
      ["jobs.counts().done"] = "counts",
    } do
      local app = planned(body)
      local text = restore(app, body)
      assert.matches(("^jobs: 4 jobs .* because fsm.lua:3 uses `%s`"):format(name), text)
      for _, job in ipairs(app:query "jobs.list".jobs) do
        assert.matches(tostring(job.id), text)
        app:must("jobs.delete", { id = job.id })
      end
      assert.equal("", restore(app, body))
    end
  end)

  it(
    "stops the release if it has only one attempt, as does such a job in the backup",
    function()
      local app = planned "9, attempts = 1"
      app:must("jobs.push", { attempts = 1 })
      app:must "jobs.push"
      assert.matches("^jobs: 5 jobs %(.*%) with attempts = 1", restore(app, "9"))
    end
  )

  it("stops the release if its timer repeats, because that leaves out runs", function()
    local app = apps.new((SOURCE:format "9":gsub("ctx.after", "ctx.every")))
    app:must "plan"
    assert.matches("^jobs: 4 jobs %(.*%) from repeating", restore(app, "9"))
  end)

  it(
    "is retried only by name if its one attempt was interrupted, or is from a backup",
    function()
      local app = planned "9, attempts = 1"
      app:pass(10)
      local interrupted, failed = work(app), work(app)
      answer(
        app,
        interrupted,
        { failure = "the attempt was interrupted, and may have had its effect" }
      )
      answer(app, failed, { failure = "no response" })
      local function retry(call)
        return app:rejection("$failures.retry", { kind = "jobs", id = call.id })
      end
      assert.equal("conflict", retry(interrupted))
      app.fence_offset = 1 << 32
      assert.equal("conflict", retry(failed))
      app.fence_offset = nil
      assert.is_nil(retry(failed))
      assert.is_true(app:must("jobs.retry", { id = interrupted.id }))
    end
  )

  it("is completed by a late success after it has become a dead letter", function()
    local app = planned "9, attempts = 1"
    app:pass(10)
    local call = work(app)
    app:pass(30000)
    assert.equal(1, app:query "jobs.counts".dead)
    answer(app, call, {})
    assert.same({ pushed = 4, ready = 3, dead = 0, done = 1 }, app:query "jobs.counts")
  end)
end)

describe("a job that nobody has taken", function()
  it("is not completed by an ack with the token 0", function()
    local c <close> =
      require("support.units.problems").start 'fsm.use("jobs", require "moonclave.queue")'
    local id = c:command("jobs.push", {})
    assert.is_nil((c:command("jobs.ack", { id = id, token = 0 })))
    assert.equal(id, c:command("jobs.take").id)
  end)
end)

describe("the functions of the queue and the other modules", function()
  local SOURCE = [[
    local fsm = require "moonclave.fsm" { version = %d }
    local jobs = fsm.use("jobs", require "moonclave.queue", { attempts = 1 })
    local locks = fsm.use("locks", require "moonclave.locks")
    local quota = fsm.use("quota", require "moonclave.limiter", { limit = 9 })
    local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "use" } })
    local flows = fsm.use("flows", require "moonclave.workflows")
    function flows.define.main(flow) flow:wait "go" return flow:call "x" end

    local function take()
      local job = jobs.take()
      return { id = job.id, token = job.token }
    end
    local function use(state)
      local id = jobs.push()
      assert(jobs.release(take()) and jobs.fail(take()) and jobs.retry { id = id })
      local job = take()
      assert(jobs.renew(job) and jobs.ack(job) and jobs.work { take = 0 })
      assert(jobs.delete { id = jobs.push() })
      local a, lock, w = { name = "a" }, { name = "a", owner = "ann" }, { id = "w" }
      assert(locks.acquire(lock) and locks.holder(a) and locks.release(lock) and quota.take(a))
      assert(cron.set { name = "a", cron = "@daily", command = "use" } and cron.delete(a))
      assert(flows.start { id = "w", name = "main" } and flows.cancel(w) and flows.rerun(w))
      assert(flows.signal { id = "w", name = "go" } and flows.work { take = 0 })
      local call = flows.work { actions = { "x" } }.calls[1]
      assert(flows.work { answers = { { key = call.key, token = call.token, result = 7 } } })
      assert(flows.result(w).result == 7 and flows.delete(w))
      return state
    end
    function fsm.commands.use() use() end
    %s
    return fsm]]

  local function bundle(version, code)
    return assert(machines.bundle { ["fsm.lua"] = SOURCE:format(version, code or "") })
  end

  local function load(code, settings)
    local app = setmetatable({ machine = machines.new(settings), index = 0, time = 1000 }, apps)
    return app, app.machine:load(bundle(2, code), {}, app:entry())
  end

  for place, case in pairs {
    init = { old = "function fsm.init() return use {} end" },
    migrate = { new = "fsm.migrate = use", version = 3 },
    rollback = { old = "fsm.rollback = { [2] = use }", version = 1 },
    on_deploy = { new = "fsm.on_deploy = use" },
    ["a timer"] = { old = 'function fsm.init(_, ctx) ctx.after(1, "use") return {} end' },
  } do
    it("work in " .. place, function()
      local app, code, text = load(case.old)
      assert.equal("ok", code, text)
      code, text = app.machine:upgrade(bundle(case.version or 2, case.new), app:entry())
      assert.equal("ok", code, text)
      app:pass()
      assert.same({ pushed = 2, done = 2, ready = 0, dead = 0 }, app:query "jobs.counts")
      assert.equal(1, app:query("quota.used", { name = "a" }))
    end)
  end

  it("do not let a migration exceed state_bytes_max", function()
    local settings = { state_bytes_max = 1 << 20 }
    local app = load('function fsm.init() return use { a = ("x"):rep(600000) } end', settings)
    local grow = 'function fsm.migrate(state) state.b = ("x"):rep(500000) return use(state) end'
    local _, text = app.machine:upgrade(bundle(3, grow), app:entry())
    assert.matches("state_bytes_max", text)
    assert.equal(1, app:query("quota.used", { name = "a" }))
  end)
end)
