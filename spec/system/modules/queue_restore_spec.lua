-- The jobs of timers on real nodes: after a restore, and across deploys of the module of 1.2.0.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local jobs = fsm.use("jobs", require "moonclave.queue", { attempts = 2, retry_ms = 1 })
function fsm.commands.plan(_, _, ctx) ctx.after(1, "pay") end
function fsm.commands.pay()
  for i = 1, 4 do jobs.push { body = i } end
end
return fsm]]

describe("the jobs that timers push", function()
  local folder, c
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  local function write_app(name, source)
    shell.write_files(folder .. "/" .. name, { ["fsm.lua"] = source })
    return folder .. "/" .. name
  end
  local function must(command, ...)
    return (expect.exit(0, cluster.moonclave(command, "--addr", c:address "n1", ...)))
  end
  local function call(path, arguments)
    local response = c:http("n1", "POST", "/v1/" .. path, json.encode(arguments or {}))
    assert.equal(200, response.status, response.body)
    return json.decode(response.body)
  end
  local function work()
    local arguments = { actions = { "job" }, lease_ms = 3600000 }
    return cluster.eventually(
      "a job is ready",
      function() return call("command/jobs.work", arguments).calls[1] end
    )
  end
  local function answer(job, fields)
    fields.key, fields.token = job.key, job.token
    assert.same({}, call("command/jobs.work", { answers = { fields }, take = 0 }).rejected)
  end

  -- Returns four jobs: one is leased, one has failed, one is dead, and one is leased by `take`.
  local function open_jobs()
    call "command/plan"
    local running, failed, dead = work(), work(), work()
    local taken = call("command/jobs.take", { lease_ms = 3600000 })
    answer(dead, { error = { code = "no" } })
    answer(failed, { failure = "down" })
    return running, failed, dead, taken
  end

  -- Finishes those jobs, and returns the key with which the dead one is retried.
  local function finish(running, failed, dead, taken)
    answer(running, {})
    call("command/jobs.ack", { id = taken.id, token = taken.token })
    local repeated = work()
    assert.equal(failed.key, repeated.key)
    answer(repeated, {})
    call("command/jobs.retry", { id = dead.id })
    repeated = work()
    answer(repeated, {})
    local counts = call "query/jobs.counts"
    assert.equal(counts.pushed, counts.done)
    return repeated.key
  end

  cluster.it(
    "finish after a deploy over the module of 1.2.0, and after its rollback",
    function()
      local old, new = write_app("old", FSM), write_app("new", FSM)
      if not releases.pin_modules("1.2.0", old) then return pending "git lacks 1.2.0" end
      local nodes <close> = cluster.started { nodes = 1, app = old }
      c = nodes
      local of_old = { open_jobs() }
      must("deploy", new, "--yes")
      assert.equal(of_old[3].key, finish(table.unpack(of_old)))

      local of_new = { open_jobs() }
      must("rollback", "--yes")
      finish(table.unpack(of_new))
      must("deploy", new, "--yes")
      assert.equal("0\n", must("repl", "-e", "count(state.jobs.keys) + count(state.jobs.ids)"))
    end
  )

  cluster.it("stop the release of a hold if their keys may be new", function()
    local nodes <close> = cluster.started { nodes = 1, app = write_app("app", FSM) }
    c = nodes
    must("backup", folder .. "/backup")
    must("restore", folder .. "/backup", "--yes")
    call "command/plan"
    local jobs = cluster.eventually("the timer has run", function()
      local page = json.decode(must("repl", "--json", "-e", "jobs.list {}"))
      return page.jobs[1] and page.jobs
    end)

    must("repl", "-e", ("jobs.delete { id = %d }"):format(jobs[1].id))
    local text =
      expect.exit(1, cluster.moonclave("restore", "--release", "--addr", c:address "n1"))
    local ids = ("%d, %d, %d"):format(jobs[2].id, jobs[3].id, jobs[4].id)
    assert.matches(("jobs: 3 jobs (%s) from"):format(ids), text, 1, true)
    assert.is_true(json.decode(c:status "n1").work_held)
    must("restore", "--release", "--force")
    assert.equal(jobs[2].key, work().key)
    must("restore", "--release")
  end)
end)
