-- Tests admin requests: their arguments, membership changes by an operator, and leadership
-- transfers.
local base = require "native.base"
local expect = require "support.expect"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local newcomer, roles, done = members.newcomer, members.roles, members.done
local cluster = world.cluster
local CONFIGURATION = 1 -- an entry type

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

-- Returns the latest configuration on the node's disk, and its index.
local function configuration(node)
  for i = #node.disk.entries, 1, -1 do
    local entry = formats.entry_decode(node.disk.entries[i])
    if entry.type == CONFIGURATION then
      return formats.configuration_decode(entry.payload), i
    end
  end
  return formats.configuration_decode(node.disk.configuration), 0
end

local function server(node, id)
  for _, found in ipairs(configuration(node).servers) do
    if found.id == id then return found end
  end
end

local function role(node, id)
  for _, member in ipairs(node.host:members()) do
    if member.id == id then return member.role end
  end
end

local function address(id) return "127.0.0.1:" .. 5000 + tonumber(id:match "%d+") end

describe("an operator", function()
  it("can add a joining server as a learner, and then promote and demote it", function()
    local w <close> = cluster()
    local t = w.n2:admin(
      "add",
      { id = "n5", address = "127.0.0.1:5005", learner = true, labels = { zone = "a" } }
    )
    w:advance(200)
    assert.is_nil(w.n2:reply_to(t)) -- The incarnation of n5 is not known yet.
    w:add("n5", { address = "127.0.0.1:5005", join = { w.peers[1] } })
    w.n5:start()
    assert(w:connect("n1", "n5"))
    w:connect_all()
    assert.are.equal("ok", (done(w, w.n2, t)))
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n5 learner", roles(w.n1))
    t = w.n1:admin("promote", { id = "n5" })
    assert.are.equal("ok", (done(w, w.n1, t)))
    w:advance(500)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n5 voter", roles(w.n5))
    t = w.n1:admin("demote", { id = "n5" })
    assert.are.equal("ok", (done(w, w.n1, t)))
    assert.are.equal("n1 voter, n2 voter, n3 voter, n5 learner", roles(w.n1))
  end)

  it("gets an error from any node when adding a server that never connects", function()
    local w <close> = cluster()
    for _, node in ipairs { w.n1, w.n2 } do
      local t = node:admin(
        "add",
        { id = "n5", address = "127.0.0.1:5005" },
        { timeout_ms = 1000 }
      )
      w:advance(1200)
      local code, body = node:reply_to(t)
      assert.are.equal("unavailable", code)
      assert.matches("start it with %-%-join", body.message)
    end
  end)

  it("can remove a follower, which stops and is rejected when it returns", function()
    local w <close> = cluster()
    local t = w.n2:admin("remove", { id = "n3" })
    assert.are.equal("ok", (done(w, w.n2, t)))
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter", roles(w.n1))
    assert.are.equal(1, w.n3.stopped)
    assert.are.equal(1, w.n3:logged "was removed from the cluster")
    w.n3:restart()
    expect.failure("removed", w:connect("n3", "n1"))
    w:advance(1000)
    assert.are.equal(1, w.n3.stopped)
  end)

  it("can remove a server that is down, which learns of it when it returns", function()
    local w <close> = cluster()
    w.n3:crash()
    local t = w.n1:admin("remove", { id = "n3" })
    assert.are.equal("ok", (done(w, w.n1, t)))
    w.n3:start()
    expect.failure("removed", w:connect("n3", "n2"))
    w:advance(500)
    assert.are.equal(1, w.n3.stopped)
  end)

  it("can remove an isolated server, which learns of it over its old connection", function()
    local w <close> = cluster()
    w:isolate "n3"
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("remove", { id = "n3" }))))
    w:advance(70000)
    w:heal "n3"
    w:advance(20000)
    assert.are.equal(1, w.n3.stopped)
    assert.are.equal(1, w.n3:logged "was removed from the cluster")
  end)

  it("can remove the leader, and another node takes over", function()
    local w <close> = cluster()
    local t = w.n1:admin("remove", { id = "n1" })
    assert.are.equal("ok", (done(w, w.n1, t)))
    w:advance(4000)
    assert.are.equal(1, w.n1.stopped)
    local leader = w.n2.host:is_leader() and w.n2 or w.n3
    assert.is_true(leader.host:is_leader())
    assert.are.equal("n2 voter, n3 voter", roles(leader))
  end)

  it("can remove a restarted leader, which stops without asking the others", function()
    local w <close> = cluster()
    w:kill "n2"
    w.n2:start()
    w:connect_all()
    w:advance(500)
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("transfer", { id = "n2" }))))
    assert.are.equal("ok", (done(w, w.n2, w.n2:admin("remove", { id = "n2" }))))
    w:advance(4000)
    assert.are.equal(1, w.n2.stopped)
  end)

  it("can replace several voters at once, through a joint configuration", function()
    local w <close> = cluster()
    for _, id in ipairs { "n4", "n5" } do
      newcomer(w, id)
      w:connect_all()
      local t = w.n1:admin("add", { id = id, address = w[id].options.address, learner = true })
      w:connect_all()
      done(w, w.n1, t)
      w:advance(1000)
    end
    assert.equal("ok", (admin(w, "pause")))
    local t = w.n1:admin("set", { voters = { "n1", "n4", "n5" } })
    assert.are.equal("ok", (done(w, w.n1, t)))
    w:advance(2000)
    assert.are.equal("n1 voter, n2 learner, n3 learner, n4 voter, n5 voter", roles(w.n1))
    t = w.n5:submit "z"
    w:advance(200)
    assert.are.equal("ok done 1 z", w.n5:answer(t))
  end)

  it("needs `force` to remove a vote if no responsive majority would remain", function()
    local w <close> = cluster { nodes = 5 }
    w:advance(1000)
    for _, id in ipairs { "n4", "n5" } do
      w[id]:crash()
      w:lose("n1", id)
    end
    for _, request in ipairs {
      { "remove", { id = "n3" } },
      { "demote", { id = "n2" } },
      { "set", { voters = { "n1", "n5" } } },
    } do
      local code, body = done(w, w.n1, w.n1:admin(table.unpack(request)))
      assert.are.equal("membership_denied", code)
      assert.matches(
        "of them answers?: the cluster could decide nothing any more",
        body.message
      )
    end
    -- Three of the four remaining voters answer.
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("remove", { id = "n4" }))))
    assert.are.equal("n1 voter, n2 voter, n3 voter, n5 voter", roles(w.n1))
    w.n1:admin("set", { voters = { "n1", "n5" }, force = true })
    w:advance(100) -- The forced change now waits for n5.
    assert.are.equal("n1 voter, n2 learner, n3 learner, n5 voter", roles(w.n1))
  end)

  it("can request a change during an election, and the voters get time to answer", function()
    local w <close> = cluster()
    w:advance(1000)
    w.n1:crash()
    for _, id in ipairs { "n2", "n3" } do
      w:lose("n1", id)
    end
    local t = w.n2:admin("remove", { id = "n1" })
    w:pass(5000)
    w:elect "n2"
    assert.are.equal("ok", (done(w, w.n2, t)))
    assert.are.equal("n2 voter, n3 voter", roles(w.n2))
  end)

  it("gets an error with a reason for a change that is impossible", function()
    local w <close> = cluster()
    local function rejected(action, arguments, code, pattern)
      local got, body = done(w, w.n1, w.n1:admin(action, arguments))
      assert.are.equal(code, got)
      assert.matches(pattern, body.message)
    end
    rejected("remove", { id = "n9" }, "not_found", "n9")
    rejected("remove", {}, "bad_request", "`id`")
    rejected("remove", { id = "n2", expected = 12345 }, "conflict", "read it again")
    rejected("add", { id = "n2", address = "127.0.0.1:5002" }, "conflict", "already")
    rejected("add", { id = "n9", address = "nowhere" }, "bad_request", "address")
    rejected("set", { voters = { "n1", "n9" } }, "not_found", "n9")
    rejected("set", { voters = {} }, "bad_request", "voters")
    rejected("transfer", { id = "n9" }, "not_found", "voter")
    rejected("frobnicate", {}, "no_such_command", "no such action")
  end)

  it("gets an error if another change is in progress", function()
    local w <close> = cluster()
    w:isolate "n2"
    w:isolate "n3"
    local first = w.n1:admin("remove", { id = "n3" })
    w.n1:iterate()
    local second = w.n1:admin("remove", { id = "n2" })
    w.n1:iterate()
    w.n1:iterate()
    local code, body = w.n1:reply_to(second)
    assert.are.equal("unavailable", code)
    assert.matches("another change", body.message)
    assert.is_nil(w.n1:reply_to(first))
  end)
end)

describe("leadership", function()
  it("moves to the named node, and commands during the transfer follow it", function()
    local w <close> = cluster()
    local t = w.n2:admin("transfer", { id = "n3" })
    w.n2:iterate()
    w:deliver_all()
    w.n1:iterate()
    local c = w.n1:submit "x"
    w:advance(500)
    assert.are.equal("ok", (w.n2:reply_to(t)))
    assert.is_true(w.n3.host:is_leader())
    assert.are.equal("ok done 1 x", w.n1:answer(c))
  end)

  it("stays, and the operator gets an error, if the target does not respond", function()
    local w <close> = cluster()
    w:isolate "n3"
    local t = w.n1:admin("transfer", { id = "n3" })
    w:advance(2500)
    local code, body = w.n1:reply_to(t)
    assert.are.equal("unavailable", code)
    assert.matches("no other node took over", body.message)
    assert.is_true(w.n1.host:is_leader())
    local c = w.n1:submit "x"
    w:advance(200)
    assert.are.equal("ok done 1 x", w.n1:answer(c))
  end)

  it("is transferred by a leader before it stops", function()
    local w <close> = cluster()
    local c = w.n2:submit "x"
    w.n1.host:stop()
    w:advance(300) -- far less than an election timeout
    assert.are.equal(1, w.n1.stopped)
    assert.is_true(w.n2.host:is_leader() or w.n3.host:is_leader())
    w:advance(300)
    assert.are.equal("ok done 1 x", w.n2:answer(c))
  end)

  it("moves to exactly the named node, even if others are eligible", function()
    for _, id in ipairs { "n2", "n3" } do
      local w <close> = cluster()
      local code, answer = admin(w, "transfer", { id = id })
      assert.same({ "ok", id }, { code, answer.leader })
      assert.is_true(w[id].host:is_leader())
    end
  end)

  it("is not transferred if the named node is already the leader", function()
    local w <close> = cluster()
    local t = w.n1:admin("transfer", { id = "n1" })
    w.n1:iterate()
    local code, answer = w.n1:reply_to(t)
    assert.same({ "ok", "n1" }, { code, answer and answer.leader })
    w:advance(500)
    assert.is_true(w.n1.host:is_leader())
  end)

  it("is not transferred during another transfer, or without another voter", function()
    local w <close> = cluster()
    w:isolate "n3"
    local first = w.n1:admin("transfer", { id = "n3" })
    w.n1:iterate()
    local second = w.n1:admin("transfer", { id = "n2" })
    w.n1:iterate()
    local code, answer = w.n1:reply_to(second)
    assert.equal("unavailable", code)
    assert.matches("no voter can take over now, or a transfer is under way", answer.message)
    assert.is_nil(w.n1:reply_to(first))
    local alone <close> = cluster { nodes = 1 }
    assert.equal("unavailable", (admin(alone, "transfer")))
  end)
end)

describe("an admin request", function()
  it("is rejected without effect unless it has the form [action, arguments]", function()
    local w <close> = cluster()
    local transfer = base.pack { "transfer", base.object {} }
    for _, body in ipairs {
      base.pack "transfer",
      base.pack { "transfer" },
      base.pack { "transfer", base.object {}, base.object {} },
      base.pack { 5, base.object {} },
      transfer:sub(1, -2),
      "",
    } do
      local t = w.n1:submit(body, { kind = "admin", timeout_ms = 60000 })
      local code, answer = done(w, w.n1, t)
      assert.equal("bad_request", code)
      assert.matches("an action is %[name, arguments%]", answer.message)
    end
    w:advance(500)
    assert.is_true(w.n1.host:is_leader())
    local code, answer = admin(w, "transfers")
    assert.equal("no_such_command", code)
    assert.matches("no such action", answer.message)
  end)

  it("is rejected if its id is invalid, even if the id is optional", function()
    local w <close> = cluster()
    for _, id in ipairs { 5, true, "", "a b", "n3\0", ("i"):rep(65), ("i"):rep(9000) } do
      for _, action in ipairs { "remove", "promote", "transfer" } do
        local code, answer = admin(w, action, { id = id })
        assert.equal("bad_request", code)
        assert.matches("`id` must name a node", answer.message)
      end
    end
    assert.equal("bad_request", (admin(w, "remove", { id = base.null })))
    w:advance(500)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1.host:status().configuration_index)
    assert.equal("not_found", (admin(w, "remove", { id = ("i"):rep(64) })))
    -- Without an id, any eligible node may take over.
    assert.equal("ok", (admin(w, "transfer", { id = base.null })))
    assert.is_false(w.n1.host:is_leader())
  end)

  it("is rejected, not run with a default, if an argument has the wrong type", function()
    local w <close> = cluster()
    for key, values in pairs {
      expected = { "3", -1, 1.5, true },
      incarnation = { "abc", -1 },
      force = { "yes", 1 },
      learner = { "no", 0 },
    } do
      for _, value in ipairs(values) do
        local code, answer = admin(w, "demote", { id = "n3", [key] = value })
        assert.equal("bad_request", code)
        assert.matches("`" .. key .. "` is", answer.message)
      end
    end
    assert.equal("voter", role(w.n1, "n3"))
    assert.equal(
      "ok",
      (admin(w, "demote", { id = "n3", expected = base.null, force = base.null }))
    )
    assert.equal("learner", role(w.n1, "n3"))
  end)

  it("is rejected if it has an unknown argument", function()
    local w <close> = cluster()
    for action, message in pairs {
      demote = "there is no argument `forse`: there are id, force, expected",
      transfer = "there is no argument `forse`: there are id, expected",
    } do
      local code, answer = admin(w, action, { id = "n3", forse = true })
      assert.same({ "bad_request", message }, { code, answer.message })
    end
    assert.equal("voter", role(w.n1, "n3"))
  end)

  it("is rejected by any node if the action would ignore one of its arguments", function()
    local w <close> = cluster()
    local entries = #w.n1.disk.entries
    for _, case in ipairs {
      { "revoke", { name = "ann", dry_run = true }, "no argument `dry_run`" },
      { "revoke", { name = "ann", id = "n2" }, "no argument `id`" },
      { "snapshot", { dry_run = true }, "no argument `dry_run`: there is only expected" },
      { "snapshot", { id = "n3" }, "no argument `id`" },
      { "backup", { tables = "false" }, "`tables` is true or false" },
      { "backup", { level_max = "6" }, "`level_max` is a compatibility level" },
      { "tables", { id = 1, offset = 0, bytes = "", last = true }, "no argument `last`" },
      { "purge", { id = "n3" }, "no argument `id`" },
      { "finalize", { id = "n3" }, "no argument `id`" },
      { "rewind", { id = "n3" }, "no argument `id`" },
      { "drained", { id = "n3" }, "no argument `id`" },
      { "set", { voters = { "n1" }, id = "n3" }, "no argument `id`" },
      {
        "join",
        { id = "n4", address = address "n4", incarnation = 7, learner = true },
        "`learner`",
      },
      { "deploy", { bundle = "x", keep_data = "true" }, "`keep_data` is true or false" },
      { "deploy", { bundle = "x", drop_dormant = { "a" } }, "`drop_dormant` is" },
      { "deploy", { bundle = "x", first = true, rollback = true }, "takes no `replaces`" },
    } do
      for _, node in ipairs { w.n1, w.n2 } do
        local code, answer = done(w, node, node:admin(case[1], case[2]))
        assert.equal("bad_request", code, case[1])
        assert.matches(case[3], answer.message, 1, true)
      end
    end
    assert.equal(entries, #w.n1.disk.entries)
  end)

  it("is rejected if its arguments have no names", function()
    local w <close> = cluster()
    local function send(action, arguments)
      return (done(w, w.n1, w.n1:submit(base.pack { action, arguments }, { kind = "admin" })))
    end
    for _, arguments in ipairs { "n3", { "n3" }, { [7] = "n3" } } do
      assert.equal("bad_request", send("transfer", arguments))
    end
    assert.is_true(w.n1.host:is_leader())
    assert.same({ "ok", "ok" }, { send("drained", {}), send("drained", base.null) })
  end)

  for _, case in ipairs {
    { "transfer", { id = "n3" } },
    { "pause", {} },
    { "resume", {} },
    { "purge", {} },
    { "snapshot", {} },
    { "drained", {} },
    { "finalize", {} },
    { "rewind", {} },
    { "revoke", { name = "ann" } },
    { "config", { experimental = true, session_window = 7 }, "a setting of the cluster" },
    { "config", { waiting_requests_max = 77 }, "a setting of the node" },
    { "unpin", { id = "n3" } },
  } do
    local action, arguments, what = case[1], case[2], case[3] and " for " .. case[3] or ""
    it(
      ("`%s`%s conflicts with a stale `expected`, and works with a current one"):format(
        action,
        what
      ),
      function()
        local w <close> = cluster()
        local _, change = admin(w, "labels", { id = "n2", labels = { rack = "7" } })
        w:advance(3000)
        local entries = #w.n1.disk.entries
        arguments.expected = 0
        assert.equal("conflict", (done(w, w.n2, w.n2:admin(action, arguments))))
        assert.equal(entries, #w.n1.disk.entries)
        assert.is_true(w.n1.host:is_leader())
        arguments.expected = change.index
        assert.equal("ok", (done(w, w.n2, w.n2:admin(action, arguments))))
      end
    )
  end

  it("with `expected` is carried out only if the configuration has that index", function()
    local w <close> = cluster()
    local code, answer =
      admin(w, "labels", { id = "n2", labels = { rack = "7" }, expected = 0 })
    assert.equal("ok", code)
    assert.same({ { "rack", "7" } }, server(w.n1, "n2").labels)
    assert.equal(answer.index, select(2, configuration(w.n1)))
    code = admin(w, "labels", { id = "n2", labels = { rack = "8" }, expected = 0 })
    assert.equal("conflict", code)
    assert.equal(
      "ok",
      (admin(w, "labels", { id = "n2", labels = { rack = "9" }, expected = answer.index }))
    )
    assert.same({ { "rack", "9" } }, server(w.n1, "n2").labels)
  end)

  it("that changes nothing returns the current configuration's index at once", function()
    local w <close> = cluster()
    assert.equal("ok", (admin(w, "labels", { id = "n2", labels = { rack = "7" } })))
    local index = w.n1.host:status().configuration_index
    local t = w.n1:admin("labels", { id = "n2", labels = { rack = "7" } })
    w.n1:iterate()
    local code, answer = w.n1:reply_to(t)
    assert.same({ "ok", index }, { code, answer and answer.index })
    assert.equal(index, w.n1.host:status().configuration_index)
  end)

  it("accepts only an address that other nodes can connect to", function()
    local w <close> = cluster()
    for _, bad in ipairs {
      5,
      "",
      "nowhere",
      "127.0.0.1:0",
      "127.0.0.1:5009\0x",
      ("h"):rep(400) .. ":5009",
    } do
      for _, action in ipairs { "add", "join", "address" } do
        local incarnation = action ~= "address" and 5 or nil
        local code, answer =
          admin(w, action, { id = "n3", address = bad, incarnation = incarnation })
        assert.equal("bad_request", code)
        assert.matches("`address` is where", answer.message)
      end
    end
    assert.equal("bad_request", (admin(w, "address", { id = "n3" })))
    assert.equal("not_found", (admin(w, "address", { id = "n9", address = address "n9" })))
    w.n3:crash() -- While n3 is connected, the address in its hello takes precedence.
    w:lose("n1", "n3")
    assert.equal("ok", (admin(w, "address", { id = "n3", address = "127.0.0.1:5333" })))
    assert.equal(5333, server(w.n1, "n3").addresses[1].port)
    assert.same({ id = "n3", address = "127.0.0.1:5333" }, w.n1.peers[2])
  end)

  it("rejects the address of another member, however it is written", function()
    local w <close> = cluster()
    for action, id in pairs { add = "n9", address = "n3" } do
      for _, taken in ipairs { "127.0.0.1:5002", "127.0.0.1:05002" } do
        local code, answer = admin(w, action, { id = id, address = taken })
        assert.same({
          "conflict",
          "127.0.0.1:5002 is the address of n2: move or remove that member first",
        }, { code, answer.message })
      end
    end
    assert.equal("ok", (admin(w, "address", { id = "n2", address = "127.0.0.1:5002" })))
  end)

  it("waits until a new leader is allowed to change the configuration", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    while not w.n1.host:is_leader() do
      w.n1:fire_timer()
      w.n1:persist()
      w:deliver_all()
      w.n2:persist()
      w:deliver_all(function(p) return p.to == "n1" end)
      w.n1:iterate()
    end
    local t = w.n1:admin("labels", { id = "n2", labels = { rack = "3" } })
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(t)) -- The leader's first entry is not committed yet.
    assert.equal("ok", (done(w, w.n1, t)))
    assert.same({ { "rack", "3" } }, server(w.n1, "n2").labels)
  end)

  it("that is waiting at a deposed leader is forwarded to the next leader", function()
    local w <close> = cluster()
    local t = w.n1:admin("add", { id = "n5", address = address "n5", learner = true })
    w:advance(100)
    w:isolate "n1"
    w:elect "n2"
    w:heal "n1"
    w:advance(500)
    assert.same({ false, "n2" }, { w.n1.host:is_leader(), w.n1.leader })
    assert.is_nil(w.n1:reply_to(t))
    newcomer(w, "n5")
    w:connect("n2", "n5")
    assert.equal("ok", (done(w, w.n1, t)))
    assert.equal("learner", role(w.n2, "n5"))
  end)

  it("that is waiting at a stopping leader is rejected as not applied", function()
    local w <close> = cluster()
    local t = w.n1:admin("add", { id = "n5", address = address "n5" })
    w:advance(100)
    for _, id in ipairs { "n2", "n3" } do
      w:isolate(id)
    end
    w.n1.host:stop()
    w:advance(20000)
    assert.equal(1, w.n1.stopped)
    assert.equal("shutting_down", (w.n1:reply_to(t)))
  end)
end)

describe("a change that leaves no responsive majority", function()
  it("is rejected after exactly an election timeout", function()
    local w <close> = world.cluster()
    w:lose("n1", "n3")
    local request_id = w.n1:admin("remove", { id = "n2" })
    w:advance(999)
    assert.is_nil(w.n1:answer(request_id))
    w:pass(1)
    w.n1:iterate()
    assert.equal("membership_denied", w.n1:answer(request_id))
  end)

  it("is proposed if it removes no vote", function()
    local w <close> = world.cluster()
    assert.equal("ok", (admin(w, "demote", { id = "n3" })))
    local index = w.n1.host:status().last_index
    w:lose("n1", "n2")
    w.n1:admin("address", { id = "n2", address = "127.0.0.1:6002" })
    w:settle()
    assert.equal(index + 1, w.n1.host:status().configuration_index)
  end)

  it("is a bad request if it leaves no voter", function()
    local w <close> = world.lone()
    assert.equal("bad_request", (admin(w, "demote", { id = "n1" })))
  end)
end)
