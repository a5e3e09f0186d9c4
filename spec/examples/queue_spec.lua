-- The queue under load: large bodies, a full state, and an import.
local apps = require "workflows.support"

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
    assert.same(body, app:query "jobs.dead"[1].body)
  end)
end)
