-- The queue under load: large bodies, a full state, and an import.
local apps = require "support.workflows"

local function queue(options, settings, source)
  local use = ('fsm.use("jobs", require "moonclave.queue", %s) '):format(options)
  return apps.new(use .. (source or ""), nil, settings)
end

describe("a queue", function()
  it("accepts a batch of answers at a cost that does not depend on the bodies", function()
    local app, body = queue('{ action = "a" }', { command_steps_max = 300000 }), {}
    for i = 1, 300 do
      body[i] = { item = i }
    end
    local answers = {}
    for i = 1, 50 do
      app:must("jobs.push", { body = body })
      local call = app:must("jobs.work", { actions = { "job" } }).calls[1]
      answers[i] = { key = call.key, attempt = 1, error = i == 1 and { code = "no" } or nil }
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

  it("rejects the option per_ms without a rate", function()
    assert.error_matches(function() queue "{ per_ms = 5 }" end, "without the option rate")
  end)

  it("lists its dead letters in pages", function()
    local app, ids = queue "{ attempts = 1 }", {}
    for i = 1, 3 do
      ids[i] = app:must("jobs.push", { body = i })
      app:must("jobs.fail", { id = app:must "jobs.take".id, attempt = 1, failure = "no ink" })
    end
    local page = app:query("jobs.dead", { limit = 2 })
    assert.same({ 2, ids[2] }, { #page.jobs, page.after })
    assert.same(
      { jobs = { { id = ids[3], body = 3, failure = "no ink" } } },
      app:query("jobs.dead", { limit = 1, after = page.after })
    )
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
        app:must("jobs.renew", { id = jobs[i].id, attempt = 1 })
      end
      while jobs[1] do
        app:must("jobs.ack", { id = table.remove(jobs).id, attempt = 1 })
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
          answers[i] = { key = call.key, attempt = call.attempt }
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
    app:must "jobs.take"
    app:must("jobs.ack", { id = id, attempt = 1 })
    app:must "import"
    app:pass(1000)
    assert.equal(id, app:must "jobs.take".id)
  end)
end)

describe("a job that nobody has taken", function()
  it("is not completed by an ack of attempt 0", function()
    local c <close> =
      require("support.problems").start 'fsm.use("jobs", require "moonclave.queue")'
    local id = c:command("jobs.push", {})
    assert.is_nil((c:command("jobs.ack", { id = id, attempt = 0 })))
    assert.equal(id, c:command("jobs.take").id)
  end)
end)
