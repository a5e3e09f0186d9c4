-- The problems that the queue and the scheduler report to `moonclave health`.
local problems = require "support.units.problems"

describe("the health of a queue", function()
  local QUEUE = 'fsm.use("jobs", require "moonclave.queue")'

  local function fail_next(c)
    local job = c:command "jobs.take"
    return c:command("jobs.fail", { id = job.id, token = job.token, failure = "no such inbox" })
  end

  it("names dead letters, until they are retried or deleted", function()
    local c <close> = problems.start(QUEUE)
    local ids = {}
    for i = 1, 2 do
      ids[i] = c:command("jobs.push", { attempts = 1 })
      assert.equal("dead", fail_next(c))
    end
    local all, first = problems.of(c)
    assert.equal("jobs.dead_letters 2", all)
    assert.matches("moonclave failures jobs", first.text)
    assert.equal(("%d, %d. %d: no such inbox"):format(ids[1], ids[2], ids[1]), first.detail)
    assert(c:command("jobs.retry", { id = ids[1] }))
    assert(c:command("jobs.delete", { id = ids[2] }))
    assert.equal("", (problems.of(c)))
  end)

  it("names a single job that nobody takes or that fails, but not a delayed job", function()
    local c <close> = problems.start(QUEUE)
    local id = c:command("jobs.push", { delay_ms = 100000, retry_ms = 50000 })
    c:run(150)
    assert.equal("", (problems.of(c)))
    c:run(20)
    local all, first = problems.of(c)
    assert.same({ "jobs.not_taken 1", tostring(id) }, { all, first.detail })
    fail_next(c)
    c:run(35)
    assert.equal("jobs.failing 1", (problems.of(c)))
    assert(c:command("jobs.delete", { id = id }))
    assert.equal("", (problems.of(c)))
  end)

  it("does not ask for a worker while one works through a backlog of many groups", function()
    local c <close> = problems.start(QUEUE)
    for customer = 1, 10 do
      assert(c:command("jobs.push", { group = "c" .. customer }))
    end
    for _ = 1, 4 do
      c:run(20)
      local job = c:command "jobs.take"
      assert(c:command("jobs.ack", { id = job.id, token = job.token }))
    end
    assert.equal("jobs.workers_busy? 6", (problems.of(c)))
    c:run(61)
    assert.equal("jobs.not_taken 6", (problems.of(c)))
  end)
end)

describe("the health of a scheduler", function()
  local APP = [[
    local flows = fsm.use("flows", require "moonclave.workflows")
    function flows.define.report(flow) flow:wait "go" end
    function flows.define.invoice(flow) flow:sleep(70000) error { code = "no_paper" } end
    fsm.use("cron", require "moonclave.scheduler",
      { commands = { "report", "flows.start", "cron.delete" } })
    fsm.declare.report = { arguments = { day = "integer?" } }
    function fsm.commands.set(state, mode) state.mode = mode.mode end
    function fsm.commands.report(state)
      assert(state.mode ~= "fails", "no printer")
      while state.mode == "exceeds" do
        local _ = ("x"):rep(100000)
      end
    end]]

  local function set(c, schedule)
    schedule.name, schedule.cron = "daily", "* * * * *"
    assert(c:command("cron.set", schedule))
  end

  it("names a schedule with a failed run, until that run is dismissed", function()
    local c <close> = problems.start(APP)
    set(c, { command = "report" })
    c:run(61)
    assert.equal("", (problems.of(c)))
    c:command("set", { mode = "fails" })
    c:run(60)
    local all, first = problems.of(c)
    assert.equal("cron.schedule_failed 1", all)
    assert.matches("^daily: .*no printer", first.detail)
    assert.not_matches("daily", first.text)
    c:command "set"
    c:run(60)
    assert(c:command("cron.set", { name = "daily", cron = "@daily", command = "report" }))
    all, first = problems.of(c)
    assert.equal("cron.runs_failed 1", all)
    assert.matches("^daily: .*no printer", first.detail)
    assert.equal(1, c:query("cron.get", { name = "daily" }).failed_runs.count)
    assert(c:command("cron.dismiss", { name = "daily" }))
    assert.equal("", (problems.of(c)))
  end)

  it("has no problem after a scheduled command has deleted its own schedule", function()
    local c <close> = problems.start(APP)
    set(c, { command = "cron.delete", arguments = { name = "daily" } })
    c:run(61)
    assert.same({ "", {} }, { problems.of(c), c:query "cron.list".schedules })
  end)

  it("names the failed run of a deleted schedule, until that run is dismissed", function()
    local c <close> = problems.start(APP)
    c:command("set", { mode = "fails" })
    set(c, { command = "report" })
    c:run(61)
    assert.equal("cron.schedule_failed 1", (problems.of(c)))
    assert(c:command("cron.delete", { name = "daily" }))
    assert.equal("cron.runs_failed 1", (problems.of(c)))
    assert(c:command("cron.dismiss", { name = "daily" }))
    assert.equal("", (problems.of(c)))
  end)

  it("names a schedule whose command exceeds a limit that cannot be caught #extra", function()
    local c <close> = problems.start(APP)
    c:command("set", { mode = "exceeds" })
    set(c, { command = "report" })
    c:run(125)
    local all, first = problems.of(c)
    assert.matches("^cron.schedule_failed 1, timer_failed", all)
    assert.equal("daily: the command has not ended", first.detail)
    c:command "set"
    c:run(60)
    assert.matches("^cron.runs_failed 1", (problems.of(c)))
    assert(c:command("cron.dismiss", { name = "daily" }))
    assert.not_matches("cron", (problems.of(c)))
  end)

  it("names a schedule whose workflow has failed, even after a later run has begun", function()
    local c <close> = problems.start(APP)
    set(c, { command = "flows.start", arguments = { name = "invoice" }, overlap = "allow" })
    c:run(61)
    set(c, { command = "flows.start", arguments = { name = "report" }, overlap = "allow" })
    assert.equal("", (problems.of(c)))
    c:run(150)
    local all, first = problems.of(c)
    assert.equal("cron.runs_failed 1", all)
    assert.matches("^daily: the workflow daily%-%S+ has failed: no_paper", first.detail)
    assert.equal(1, c:query("cron.get", { name = "daily" }).failed_runs.count)
  end)

  it("names a schedule that waits for the workflow of its last run", function()
    local c <close> = problems.start(APP)
    set(c, { command = "flows.start", arguments = { name = "report" } })
    c:run(260)
    local all, first = problems.of(c)
    assert.equal("cron.schedule_late 1", all)
    local id = first.detail:match "^daily: .* late, waiting for (.*)$"
    assert(c:command("flows.cancel", { id = id }))
    c:run(35)
    assert.equal("", (problems.of(c)))
  end)
end)
