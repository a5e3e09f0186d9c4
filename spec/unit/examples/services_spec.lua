-- The guarantees of the locks, bank, leaderboard and queue examples, tested in simulated
-- clusters with virtual time.
local apps = require "support.units.workflows"
local machines = require "support.units.fsm"
local read_file = require "support.cluster".read_file
local shell = require "support.shell"
local sim = require "moonclave.sim"

local function rejection(_, err) return err and err.code end

-- Returns a function that runs commands on the first state of an example. Each restore of that
-- state has a higher `fence_offset`.
local function restored(example, fence_offset)
  local machine = machines.machine(read_file("examples/" .. example .. "/fsm.lua"))
  return function(name, arguments, user)
    local entry = { index = 2, fence_offset = fence_offset }
    return select(2, machine:apply(entry, name, arguments, user))
  end
end

describe("after a restore", function()
  it(
    "the queue rejects an old worker's ack, and keeps the job that was pushed since",
    function()
      local old, new = restored("queue", 0), restored("queue", 1 << 32)
      old("queue.push", { body = "lost" })
      local lost = old("queue.take", {})
      new("queue.push", { body = "new" })
      local job = new("queue.take", {})
      local answer = new("queue.ack", { id = lost.id, token = lost.token })
      assert.equal("not_taken", answer ~= true and answer.code)
      assert.is_true(new("queue.ack", { id = job.id, token = job.token }))
    end
  )

  it("a worker of the lost history cannot end the new attempt of a job", function()
    local function history(fence_offset)
      local machine = machines.machine(read_file "examples/queue/fsm.lua")
      machine:apply({ index = 2 }, "queue.push", {})
      return function(name, arguments)
        return select(
          2,
          machine:apply({ index = 3, fence_offset = fence_offset }, name, arguments)
        )
      end
    end
    local old, new = history(0), history(1 << 32)
    local lost, job = old("queue.take", {}), new("queue.take", {})
    assert.same({ lost.id, lost.attempt }, { job.id, job.attempt })
    for _, name in ipairs { "queue.renew", "queue.fail", "queue.release", "queue.ack" } do
      local answer = new(name, { id = lost.id, token = lost.token })
      assert.equal("not_taken", type(answer) == "table" and answer.code, name)
    end
    assert.is_true(new("queue.ack", { id = job.id, token = job.token }))
  end)

  it("a lock gets a higher token than its lost lease had", function()
    local claim = { name = "a", owner = "ann" }
    local lost = restored("locks", 0)("locks.acquire", claim)
    assert.is_true(restored("locks", 1 << 32)("locks.acquire", claim).token > lost.token)
  end)

  it("a page that shows a lost chat room cannot write into a new room", function()
    local old, new, ann = restored("chat", 0), restored("chat", 1 << 32), { id = "ann" }
    old("here", {}, ann)
    new("here", {}, ann)
    local lost = old("create", { title = "private" }, ann)
    assert.is_number(new("create", { title = "public" }, ann))
    local answer = new("say", { room = lost, text = "a secret" }, ann)
    assert.equal("no_room", answer ~= 1 and answer.code)
  end)
end)

describe("the locks example", function()
  it(
    "renews a lock's lease, expires it under another leader, and then issues a higher token",
    function()
      local c <close> = sim.cluster { app = "examples/locks" }
      local function acquire(owner)
        return c:command("locks.acquire", { name = "a", owner = owner, ttl_ms = 20000 })
      end
      local token = acquire "ann".token
      c:run(15)
      assert.equal(token, acquire "ann".token)
      c:crash(c:leader())
      c:run(15)
      assert.equal("held", rejection(acquire "bob"))
      assert.equal(
        "not_held",
        rejection(c:command("locks.release", { name = "a", owner = "bob" }))
      )
      c:run(7.5) -- The lease is longer by the time of the failover.
      assert.same({}, { c:query("locks.holder", { name = "a" }) })
      local late = { name = "a", owner = "ann", token = token }
      assert.equal("not_held", rejection(c:command("locks.acquire", late)))
      assert.is_true(acquire "bob".token > token)
      assert.equal("bad_request", rejection(acquire(nil)))
    end
  )

  it("issues increasing tokens to locks acquired within one log entry", function()
    local machine = machines.machine(read_file "examples/locks/fsm.lua")
    local function run(name, owner)
      return select(2, machine:apply({ index = 2 }, name, { name = "a", owner = owner }))
    end
    local token = run("locks.acquire", "ann").token
    run("locks.release", "ann")
    assert.is_true(run("locks.acquire", "bob").token > token)
  end)
end)

describe("the bank example", function()
  it(
    "rejects commands that would create or lose money, and separates similar account names",
    function()
      local c <close> = sim.cluster { app = "examples/bank" }
      local function transfer(to, amount)
        return c:command("transfer", { from = "an", to = to, amount = amount })
      end
      for _, name in ipairs { "an", "ann" } do
        assert(c:command("open", { account = name, amount = 10 }))
      end
      assert.equal("insufficient_funds", rejection(transfer("ann", 11)))
      assert.equal("bad_request", rejection(transfer("ann", -1)))
      assert.equal("not_found", rejection(transfer("nobody", 1)))
      assert.equal(
        "bad_request",
        rejection(c:command("open", { account = "rich", amount = math.maxinteger }))
      )
      assert.same({ 10, 0 }, { transfer("an", 10), transfer("ann", 10) })
      local amounts = {}
      for i, line in ipairs(c:query("statement", { account = "an" })) do
        amounts[i] = line.amount
      end
      assert.same({ -10, 10, -10, 10 }, amounts)
    end
  )
end)

describe("the leaderboard example", function()
  it("ranks by score, and equal scores by name", function()
    local c <close> = sim.cluster { app = "examples/leaderboard" }
    local function score(player, points)
      return c:command("score", { player = player, points = points }).rank
    end
    assert.same(
      { 1, 1, 2, 4, 1 },
      { score("cy", 9), score("bob", 10), score("ann", 9), score("di", -3), score("cy", 2) }
    )
    assert.equal(10, c:command("remove", { player = "bob" }))
    assert.same(
      { { rank = 2, player = "ann", score = 9 }, { rank = 3, player = "di", score = -3 } },
      c:query("top", { from = 2 })
    )
  end)
end)

describe("the queue example", function()
  it(
    "delays a job, retries it after a timeout and a failure, and keeps it as a dead letter",
    function()
      local c <close> = sim.cluster { app = "examples/queue" }
      local id = c:command("queue.push", { body = "x", delay_ms = 10000, retry_ms = 10000 })
      local key, tokens = c:state(c:leader()).queue.salt .. "-" .. id, {}
      local function comes_after(seconds, jitter, attempt)
        c:run(seconds - 1)
        assert.equal(sim.null, c:command("queue.take", {}))
        c:run(1.1 + jitter)
        local job = c:command("queue.take", {})
        tokens[attempt] = job.token
        assert.same(
          { id = id, key = key, token = job.token, attempt = attempt, body = "x" },
          job
        )
      end
      c:crash(c:leader())
      comes_after(10, 0, 1)
      comes_after(30 + 10, 2.5, 2)
      assert.equal(
        "not_taken",
        rejection(c:command("queue.fail", { id = id, token = tokens[1] }))
      )
      assert.equal("bad_request", rejection(c:command("queue.end_lease", key)))
      assert.equal("delayed", c:command("queue.fail", { id = id, token = tokens[2] }))
      comes_after(20, 5, 3)
      assert.equal(
        "dead",
        c:command("queue.fail", { id = id, token = tokens[3], failure = "no ink" })
      )
      c:run(100)
      assert.same(
        { { id = id, body = "x", failure = "no ink" } },
        c:query("queue.dead", {}).jobs
      )
      assert(c:command("queue.retry", { id = id }))
      assert(c:command("queue.ack", { id = id, token = c:command("queue.take", {}).token }))
      assert.same({ pushed = 1, ready = 0, dead = 0, done = 1 }, c:query("queue.counts", {}))
    end
  )

  it("keeps a job with a worker that renews its lease, and accepts a late ack", function()
    local c <close> = sim.cluster { app = "examples/queue" }
    local attempt = { id = c:command("queue.push", { attempts = 1 }) }
    attempt.token = c:command("queue.take", {}).token
    assert(c:command("queue.release", attempt))
    attempt.token = c:command("queue.take", { lease_ms = 5000 }).token
    for _ = 1, 3 do
      c:run(4)
      assert(c:command("queue.renew", attempt))
    end
    c:run(6)
    assert.equal("not_taken", rejection(c:command("queue.renew", attempt)))
    assert.equal(1, c:query("queue.counts", {}).dead)
    assert(c:command("queue.ack", attempt))
    assert.same({ pushed = 1, ready = 0, dead = 0, done = 1 }, c:query("queue.counts", {}))
  end)

  it("deletes a dead letter", function()
    local c <close> = sim.cluster { app = "examples/queue" }
    local id = c:command("queue.push", { attempts = 1 })
    assert.equal("not_found", rejection(c:command("queue.delete", { id = id + 1 })))
    assert.equal(
      "dead",
      c:command("queue.fail", { id = id, token = c:command("queue.take", {}).token })
    )
    assert(c:command("queue.delete", { id = id }))
    assert.same({ pushed = 1, ready = 0, dead = 0, done = 1 }, c:query("queue.counts", {}))
  end)

  it("deletes a job that is taken, ready or delayed, together with its timer", function()
    local c <close> = sim.cluster { app = "examples/queue" }
    local ids = {}
    for i, delay_ms in ipairs { 0, 0, 60000 } do
      ids[i] = c:command("queue.push", { body = "personal", delay_ms = delay_ms })
    end
    local taken = c:command("queue.take", {})
    for _, id in ipairs(ids) do
      assert(c:command("queue.delete", { id = id }))
    end
    assert.equal(
      "not_taken",
      rejection(c:command("queue.ack", { id = taken.id, token = taken.token }))
    )
    assert(c:command("queue.release", { id = taken.id, token = taken.token }))
    assert.same({ pushed = 3, ready = 0, dead = 0, done = 3 }, c:query("queue.counts", {}))
    assert.same({}, c:state(c:leader()).queue.calls)
    assert.equal(0, c:status(c:leader()).timers.pending)
  end)

  it("takes and acknowledges the first job of a backlog within a small budget", function()
    local machine = machines.machine(read_file "examples/queue/fsm.lua")
    machine:configure { command_steps_max = 5000, query_steps_max = 5000 }
    local index = 1
    local function run(name, arguments)
      index = index + 1
      local code, reply = machine:apply({ index = index }, name, arguments)
      assert.equal("ok", code, name)
      return reply
    end
    for _ = 1, 2000 do
      run("queue.push", { body = "x" })
    end
    local job = run("queue.take", {})
    run("queue.ack", { id = job.id, token = job.token })
  end)
end)

describe("the failures of jobs and schedules", function()
  it("are shown to tokens, but not to users and anonymous clients", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("jobs", require "moonclave.queue", { action = "work", attempts = 1 })
      fsm.use("cron", require "moonclave.scheduler", { commands = { "bug" } })
      function fsm.commands.bug() error "private" end
      return fsm]]
    )
    shell.write(
      folder.path .. "/api.lua",
      'return { actions = { work = function() error "private" end } }'
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert(c:command("jobs.push", { body = {} }))
    assert(c:command("cron.set", { name = "a", cron = "* * * * *", command = "bug" }))
    c:run(61)
    local function check(text, options)
      assert.matches(text, c:query("jobs.dead", {}, options).jobs[1].failure)
      assert.matches(text, c:query("cron.list", {}, options).schedules[1].failure)
    end
    check("^the app has failed: an operator can see why$", { user = { id = "ann" } })
    check("^the app has failed: an operator can see why$", { caller = { role = "anonymous" } })
    check "private"
  end)
end)

describe("the rate limiter", function()
  local FSM = [[
    local fsm = require "moonclave.fsm" { version = 1 }
    local tries = fsm.use("tries", require "moonclave.limiter", { limit = 3, window_ms = 60000 })
    fsm.sql.tables.rows = { columns = { id = "integer" }, key = { "id" } }
    function fsm.commands.guess(state, a, ctx)
      state.changed = true
      ctx.sql.put("rows", { id = 1 })
      tries.take { name = "ann" }
      error(a.fails and "wrong" or { code = "wrong_code" })
    end
    function fsm.commands.many(_, a)
      local codes = {}
      for i = 1, 4 do codes[i] = select(2, moonclave.try(fsm.command, "guess", {})).code end
      error { code = table.concat(codes, " ") }
    end
    function fsm.commands.later(_, _, ctx) ctx.after(1, "guess", {}) end
    return fsm]]
  local API = [[
    local cluster = require "moonclave.cluster"
    return { routes = {
      ["POST /forward"] = function() return 200, cluster.command("guess", {}) end,
      ["POST /raise"] = function() cluster.command("guess", {}) end,
    } }]]

  it("counts the attempts of rejected commands, and answers 429 with Retry-After", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    shell.write(folder.path .. "/api.lua", API)
    local c <close> = sim.cluster { app = folder.path }
    local used = c:live("tries.used", { name = "ann" })
    assert.equal(0, (used()))
    for _ = 1, 2 do
      local headers = { ["idempotency-key"] = "0123456789abcdef" }
      assert.equal(409, c:request { path = "/forward", json = {}, headers = headers }.status)
    end
    assert.equal(1, (used()))
    assert.equal("command_failed", rejection(c:command("guess", { fails = true })))
    c:command("later", {})
    c:run(1)
    for _, path in ipairs { "/v1/command/guess", "/forward", "/raise" } do
      local response = c:request { path = path, json = {} }
      assert.equal(429, response.status)
      assert.equal(
        math.ceil(response:json().error.retry_after_ms / 1000),
        tonumber(response.headers["retry-after"])
      )
    end
    c:run(61)
    assert.equal("wrong_code wrong_code wrong_code exhausted", rejection(c:command("many", {})))
    assert.equal(3, c:query("tries.used", { name = "ann" }))
    assert.is_nil(c:state("n1").changed)
    assert.same({}, c:sql "SELECT id FROM rows")
  end)

  it("counts the attempts of commands that exceed a limit", function()
    local source = [[
    local tries = fsm.use("tries", require "moonclave.limiter", { limit = 3 })
    function fsm.commands.exceed(state, a)
      tries.take { name = "ann" }
      while a.spins do end
      for i = 1, 20 do state["big" .. i] = ("x"):rep(a.bytes) end
    end]]
    local app =
      apps.new(source, nil, { state_bytes_max = 1 << 20, command_steps_max = 1000000 })
    for used, case in ipairs {
      { "command_failed", { spins = true } },
      { "command_failed", { bytes = 1 << 30 } },
      { "state_full", { bytes = 1 << 16 } },
    } do
      assert.equal(case[1], (app:rejection("exceed", case[2])))
      assert.equal(used, app:query("tries.used", { name = "ann" }))
    end
  end)
end)
