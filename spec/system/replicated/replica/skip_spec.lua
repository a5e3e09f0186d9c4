-- An entry that does not end is named, and `repair skip` ends it without losing an acknowledged
-- write. unit/node/host/entries/halt_spec.lua tests the rules of one node.
local blocked = require "support.faults.blocked"
local cluster = require "support.cluster"
local expect = require "support.expect"

local EXIT_UNAVAILABLE = 3

local function await_response(request)
  cluster.eventually("the client has a response", function() return request.is_over end)
  return request.status
end

-- Checks that the log, `status` and `health` name the entry. Returns its index.
local function assert_named(b, work)
  local index, leader = b:await_named(), b.c:leader()
  local text = ("has been running entry %d (%s) for "):format(index, work)
  assert.matches(text, b.c:log(leader), 1, true)
  assert.matches(text, expect.exit(0, b:run "status"), 1, true)

  local health = expect.exit(EXIT_UNAVAILABLE, b:run "health")
  assert.matches("^unavailable: the leader cannot serve commands", health)
  assert.matches(text, health, 1, true)
  assert.matches("`moonclave repair skip " .. index .. "`", health, 1, true)
  assert.matches(
    'moonclave_problems{code="apply_blocked"',
    b.c:http(leader, "GET", "/metrics").body
  )
  assert.is_true(b.c:ready(leader))
  return index
end

describe("an entry that does not end #extra", function()
  cluster.it("is named, and one `repair skip` ends it, if it is a command", function()
    local b <close> = blocked.new()
    b:supervise()
    b:close_gate "a"
    b:send("put", "a")
    local index = assert_named(b, "the command put")

    assert.matches("refuses: it has applied that entry", expect.exit(1, b:skip(index - 1)))
    assert.matches("no member has halted before", expect.exit(1, b:skip(index + 1, "--force")))
    assert.same({}, b.exits)

    assert.matches(("^entry %d is skipped\n"):format(index), expect.exit(0, b:skip(index)))
    assert.is_false(b:await_agreement "a")
    assert.same({ 1, 1, 1 }, b.exits)
    assert.matches(("^entry %d is skipped\n"):format(index), expect.exit(0, b:skip(index)))
  end)

  cluster.it("is named, and one `repair skip` ends it, if it is a timer", function()
    local b <close> = blocked.new { has_secret = true }
    b:supervise()
    b:close_gate "a"
    b:send("schedule", "a")
    local text = expect.exit(0, b:skip(assert_named(b, "the timer put_later")))
    assert.matches("Timers that were due.*locks and jobs.*`moonclave failures`", text)
    assert.is_false(b:await_agreement "a")
    cluster.eventually("health names the timer", function()
      local _, health = b:run "health"
      return health:find("`moonclave failures timer:put_later`", 1, true), health
    end)
    assert.matches("put_later", select(2, b:run "failures"))
  end)

  cluster.it("is named, and one `repair skip` ends it, if it is a migration", function()
    local b <close> = blocked.new()
    b:supervise()
    b:close_gate "migration"
    local app = b:status("n1").app.hash
    cluster.all {
      function()
        local text = expect.exit(1, b:run("deploy", b.next_app, "--yes", "--skip-dry-run"))
        assert.matches("has just had this deploy skipped", text)
      end,
      function() expect.exit(0, b:skip(assert_named(b, "the migration of a deploy"))) end,
    }
    b:await_agreement "a"
    assert.equal(app, b:status("n1").app.hash)
  end)

  cluster.it("is not repeated before the app can be rolled back, if it is a fill", function()
    local b <close> = blocked.new()
    b:supervise()
    assert.equal(200, await_response(b:send("insert", "a")))
    b:close_gate "fill"
    cluster.all {
      function() b:run("deploy", b.fill_app, "--yes", "--skip-dry-run") end,
      function() expect.exit(0, b:skip(assert_named(b, "a step of a new index or of a fill"))) end,
    }
    expect.exit(0, b:run("rollback", "--yes"))
    b:await_agreement "a"
  end)

  cluster.it(
    "is run after all, if one node has finished it before the skip is repeated",
    function()
      local b <close> = blocked.new()
      b:close_gate "a"
      b:send("put", "a")
      local index = b:await_named()
      b.c:signal("n3", "sigstop")
      expect.exit(1, b:skip(index, "--force", "--timeout=1"))
      b.c:kill "n3"
      b:open_gate "a"
      b.c:launch()
      cluster.eventually(
        "n3 applies the entry",
        function() return b:has("n3", "a", "stale") end
      )
      b:await_halted "n1"
      b:await_halted "n2"

      assert.matches("n3 refuses: it has applied that entry", expect.exit(1, b:skip(index)))
      assert.is_true(b:await_agreement "a")
    end
  )

  cluster.it("needs only another leader, if the other nodes have finished it", function()
    local b <close> = blocked.new()
    local leader = b.c:leader()
    b:close_gate("a", leader)
    b:send("put", "a")
    b:await_named(leader)
    cluster.eventually("health names the way out", function()
      local _, health = b:run "health"
      return health:find("run `moonclave member transfer`", 1, true), health
    end)

    expect.exit(0, b:run("member", "transfer"))
    assert.not_equal(leader, b.c:leader())
    local request = b:send("put", "b")
    assert.equal(200, await_response(request))
  end)

  cluster.it("is skipped without a supervisor, if the command is repeated", function()
    local b <close> = blocked.new()
    b:close_gate "a"
    b:send("put", "a")
    local index = b:await_named()
    assert.matches(
      "Start the nodes that have exited",
      expect.exit(1, b:skip(index, "--timeout=2"))
    )

    b.c:launch()
    for _, name in ipairs(b.c.names) do
      b:await_halted(name)
    end
    local health = expect.exit(EXIT_UNAVAILABLE, b:run "health")
    assert.matches("unfinished skip: repeat `moonclave repair skip " .. index, health, 1, true)

    -- A graceful restart withdraws the request, so that node runs the entry again.
    b.c:stop "n1"
    b.c:launch "n1"
    b:await_named "n1"
    b:supervise()
    expect.exit(0, b:skip(index))
    assert.is_false(b:await_agreement "a")
  end)

  cluster.it("is ended on a member that was silent, when that learns of the skip", function()
    local b <close> = blocked.new()
    b:supervise()
    b:close_gate "a"
    b:send("put", "a")
    local index, silent = b:await_named(), b.c:others(b.c:leader())[1]
    b.c:signal(silent, "sigstop")
    assert.matches(
      silent .. ": it cannot be asked.*add %-%-force",
      expect.exit(1, b:skip(index))
    )
    assert.same({}, b.exits)

    assert.matches("That write is then lost", expect.exit(0, b:skip(index, "--force")))
    b.c:signal(silent, "sigcont")
    assert.is_false(b:await_agreement "a")
    assert.same({ 1, 1, 1 }, b.exits)
  end)
end)

describe("`repair skip` #extra", function()
  cluster.it("does not let a leader that is cut off acknowledge the skipped command", function()
    local b <close> = blocked.new()
    local leader = b.c:leader()
    b:close_gate "a"
    local request = b:send("put", "a")
    local followers = b.c:others(leader)
    -- Each follower halts by itself, so that the leader keeps its majority.
    local index = b:halt_by_kills(followers[1])
    b:halt_by_kills(followers[2])
    b.network:cut(leader, leader)
    b.c:leader(leader)

    b:supervise()
    expect.exit(0, b:run("repair", "skip", tostring(index), "--yes"))
    b:open_gate "a"
    assert.not_equal(200, await_response(request))
    b.network:heal()
    assert.is_false(b:await_agreement "a")
  end)

  cluster.it("needs --force for an acknowledged command whose replay was killed", function()
    local b <close> = blocked.new()
    assert.equal(200, await_response(b:send("put", "a")))
    assert.is_true(b:await_agreement "a")
    b.c:kill "n1"
    b.c:kill("n2", "n3")
    b:close_gate "a"
    b.c:launch()
    local index = b:halt_by_kills("n1", "n2", "n3")
    b.c:leader()
    local refusal = expect.exit(1, b:skip(index))
    assert.matches("n1: it has applied that entry before its restart", refusal)

    -- While a node replays the entry, `health` advises to wait, and even --force is refused.
    b.c:stop "n1"
    b.c:launch "n1"
    b:await_named "n1"
    local health = select(2, cluster.moonclave("health", "--addr", b.c:address "n1"))
    assert.matches("n1 has been running entry[^\n]*wait until it ends", health)
    assert.matches("n1 refuses.*replaying its log", expect.exit(1, b:skip(index, "--force")))

    b.c:kill "n1" -- A graceful stop gives the entry only one more try.
    b.c:launch "n1"
    b:await_halted "n1"
    assert.matches("That write is then lost", expect.exit(0, b:skip(index, "--force")))
    assert.is_false(b:await_agreement "a")
  end)
end)
