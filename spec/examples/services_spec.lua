-- What locks, bank, leaderboard and queue promise, in simulated clusters on virtual time.
local machines = require "script.fsm.support"
local read_file = require "support.cluster".read_file
local sim = require "moonclave.sim"

local function refusal(_, err) return err and err.code end

describe("the locks example", function()
  it("renews a lease, frees it at its end under another leader, and then gives a higher token", function()
    local c <close> = sim.cluster { app = "examples/locks" }
    local function acquire(owner) return c:propose("acquire", { name = "a", owner = owner, ttl_ms = 20000 }) end
    local token = acquire "ann".token
    c:run(15)
    assert.equal(token, acquire "ann".token)
    c:crash(c:leader())
    c:run(15)
    assert.equal("held", refusal(acquire "bob"))
    assert.equal("not_held", refusal(c:propose("release", { name = "a", owner = "bob" })))
    c:run(5.1)
    assert.same({}, { c:query("holder", { name = "a" }) })
    assert.is_true(acquire "bob".token > token)
    assert.equal("bad_request", refusal(acquire(nil)))
  end)
end)

describe("the bank example", function()
  it("refuses what would make or lose money, and keeps the statements of similar names apart", function()
    local c <close> = sim.cluster { app = "examples/bank" }
    local function transfer(to, amount) return c:propose("transfer", { from = "an", to = to, amount = amount }) end
    for _, name in ipairs { "an", "ann" } do assert(c:propose("open", { account = name, amount = 10 })) end
    assert.equal("insufficient_funds", refusal(transfer("ann", 11)))
    assert.equal("bad_request", refusal(transfer("ann", -1)))
    assert.equal("not_found", refusal(transfer(nil, 1)))
    assert.equal("bad_request", refusal(c:propose("open", { account = "rich", amount = math.maxinteger })))
    assert.same({ 10, 0 }, { transfer("an", 10), transfer("ann", 10) })
    local amounts = {}
    for i, line in ipairs(c:query("statement", { account = "an" })) do amounts[i] = line.amount end
    assert.same({ -10, 10, -10, 10 }, amounts)
  end)
end)

describe("the leaderboard example", function()
  it("ranks by score, and equal scores by name", function()
    local c <close> = sim.cluster { app = "examples/leaderboard" }
    local function score(player, points) return c:propose("score", { player = player, points = points }).rank end
    assert.same({ 1, 1, 2, 4, 1 },
      { score("cy", 9), score("bob", 10), score("ann", 9), score("di", -3), score("cy", 2) })
    assert.equal(10, c:propose("remove", { player = "bob" }))
    assert.same({ { rank = 2, player = "ann", score = 9 }, { rank = 3, player = "di", score = -3 } },
      c:query("top", { from = 2 }))
  end)
end)

describe("the queue example", function()
  it("delays a job, retries it after a timeout and a failure, and keeps it as a dead letter", function()
    local c <close> = sim.cluster { app = "examples/queue" }
    local id = c:propose("push", { body = "x", delay_ms = 10000, retry_ms = 10000 })
    local function comes_after(seconds, attempt)
      c:run(seconds - 1)
      assert.same({}, { c:propose("take", {}) })
      c:run(1.1)
      assert.same({ id = id, attempt = attempt, body = "x" }, c:propose("take", {}))
    end
    comes_after(10, 1)
    c:crash(c:leader())
    comes_after(30 + 10, 2)
    assert.equal("not_taken", refusal(c:propose("ack", { id = id, attempt = 1 })))
    assert.equal("bad_request", refusal(c:propose("wake", id)))
    assert.equal("delayed", c:propose("fail", { id = id, attempt = 2 }))
    comes_after(20, 3)
    assert.equal("dead", c:propose("fail", { id = id, attempt = 3, reason = "no ink" }))
    c:run(100)
    assert.same({ { id = id, body = "x", reason = "no ink" } }, c:query("dead", {}))
    assert(c:propose("revive", { id = id }))
    assert(c:propose("ack", { id = id, attempt = c:propose("take", {}).attempt }))
    assert.same({ pushed = 1, ready = 0, dead = 0, done = 1 }, c:query("counts", {}))
  end)

  it("takes and acknowledges the first job of a backlog within a small budget", function()
    local machine = machines.machine(read_file "examples/queue/fsm.lua", { settings = { command_steps_max = 5000 } })
    local index = 1
    local function run(name, arguments)
      index = index + 1
      local code, reply = machine:apply({ index = index }, name, arguments)
      assert.equal("ok", code, name)
      return reply
    end
    for _ = 1, 2000 do run("push", { body = "x" }) end
    run("ack", { id = run("take", {}).id, attempt = 1 })
  end)
end)
