-- The salts in the idempotency keys of workflows and jobs. system/modules/workflows/salts_spec.lua
-- moves them between real clusters.
local machines = require "native.machine"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.units.workflows"

local MAIN = 'function flows.define.main(flow) flow:call "act" end '
local JOBS = 'fsm.use("jobs", require "moonclave.queue", { attempts = 1 }) '
local MAILS = 'fsm.use("mails", require "moonclave.queue") '

-- Returns the salt in the key of a new job.
local function salt_of(app, queue)
  local id = app:must(queue .. ".push")
  local job = app:must(queue .. ".take")
  return (assert(job.key:match("^(" .. ("%x"):rep(16) .. ")%-" .. id .. "$"), job.key))
end

local function upgrade(app, source, flags)
  local entry = app:entry()
  for flag in pairs(flags or {}) do
    entry[flag] = true
  end
  return app.machine:upgrade(machines.bundle { ["fsm.lua"] = workflows.source(source) }, entry)
end

describe("the keys of workflows and jobs in the test kit", function()
  local function keys_with(seed)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", workflows.source(MAIN .. JOBS))
    local c <close> = sim.cluster { app = folder.path, nodes = 3, seed = seed }
    assert(c:command("flows.start", { id = "w", name = "main" }))
    assert(c:command("jobs.push", {}))
    c:settle()
    assert.same(c:state "n1", c:state "n2")
    assert.same(c:state "n1", c:state "n3")
    local call = assert(c:command("flows.work", { actions = { "act" } })).calls[1]
    return { call.key, assert(c:command("jobs.take", {})).key }
  end

  it("are the same on all nodes, and depend on the seed alone", function()
    local first, other = keys_with(1), keys_with(2)
    assert.same(first, keys_with(1))
    assert.not_equal(first[1], other[1])
    assert.not_equal(first[2], other[2])
  end)
end)

describe("the salt of a queue", function()
  it("differs from that of another queue, also one that a later deploy adds", function()
    local together, later = workflows.new(JOBS .. MAILS), workflows.new(JOBS)
    assert.not_equal(salt_of(together, "jobs"), salt_of(together, "mails"))
    local salt = salt_of(later, "jobs")
    assert(later:deploy(JOBS .. MAILS))
    assert.equal(salt, salt_of(later, "jobs"))
    assert.not_equal(salt, salt_of(later, "mails"))
  end)

  it("returns with dormant data, and is new after that was dropped", function()
    local app = workflows.new(JOBS)
    local salt = salt_of(app, "jobs")
    assert.equal("ok", (upgrade(app, "", { keeps_data = true })))
    assert(app:deploy(JOBS))
    assert.equal(salt, salt_of(app, "jobs"))
    assert.equal("ok", (upgrade(app, "", { keeps_data = true })))
    assert.equal("ok", (upgrade(app, "", { drops_dormant = true })))
    assert(app:deploy(JOBS))
    assert.not_equal(salt, salt_of(app, "jobs"))
  end)

  it("stays in the key of a dead letter, and is needed for its late success", function()
    local app = workflows.new(JOBS)
    local id = app:must "jobs.push"
    local first = app:must "jobs.take"
    app:must("jobs.fail", { id = id, token = first.token })
    app:must("jobs.retry", { id = id })
    local second = app:must("jobs.take", { lease_ms = 1000 })
    assert.equal(first.key, second.key)
    app:pass(1000)
    for _, case in ipairs { { key = tostring(id), dead = 1 }, { key = second.key, dead = 0 } } do
      app:must("jobs.work", { answers = { { key = case.key, token = second.token } } })
      assert.equal(case.dead, app:query("jobs.counts").dead)
    end
  end)
end)

describe("state without a salt", function()
  local UNSALT = "function fsm.commands.unsalt(s) s.jobs.salt, s.flows.salt = nil, nil end "
  local VERSION_1 = 'fsm.use("jobs", { kind = "queue", version = 1 }) '

  it("keeps the keys of 1.0.0-rc1 for open and new work, across a deploy", function()
    local app = workflows.new(MAIN .. JOBS .. UNSALT)
    app:must "unsalt"
    app:start "open"
    local open_job = app:must "jobs.push"
    assert(app:deploy(MAIN .. JOBS))
    app:start "new"
    local new_job, calls = app:must "jobs.push", app:take "act"
    assert.same(
      { "c5922dada2e381752194606d5e857ab5", "8b10a325fb6576d2ad7ecf23bf7c5400" },
      { calls[1].key, calls[2].key }
    )
    for _, id in ipairs { open_job, new_job } do
      local job = app:must "jobs.take"
      assert.equal(tostring(id), job.key)
      app:must("jobs.ack", { id = id, token = job.token })
    end
  end)

  it("is the only state that a rollback gives to version 1 of the queue", function()
    local app = workflows.new(JOBS .. UNSALT)
    local _, text = upgrade(app, VERSION_1, { is_rollback = true })
    assert.matches("the queue jobs has keys with a salt", text)
    app:must "unsalt"
    assert.equal("ok", (upgrade(app, VERSION_1, { is_rollback = true })))
  end)
end)
