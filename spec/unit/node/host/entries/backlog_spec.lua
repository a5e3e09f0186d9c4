-- Backpressure from applying, and the order of the commands that it holds back.
-- spec/search/sim/slow_apply_spec.lua has whole clusters under load.
local base = require "native.base"
local files = require "unit.node.host.world_files"
local world = require "unit.node.host.world"

describe("commands that are held back", function()
  it("are proposed in turns by client, and in order for each client", function()
    local w <close> = world.lone()
    w:elect "n1"
    local order = {}
    function w.n1.on_apply(_, body)
      order[#order + 1] = body
      w:pass(1000)
    end
    w.n1:request "first"
    for _, body in ipairs { "a1", "a2", "a3", "a4", "b1", "b2", "c1" } do
      w.n1:submit(body, { client = body:byte(), timeout_ms = 60000 })
    end
    w:settle()
    assert.equal("first a1 b1 c1 a2 b2 a3 a4", table.concat(order, " "))
  end)

  it("include most of a sudden burst, so that another client does not wait for it", function()
    local w <close> = world.lone()
    w:elect "n1"
    w.n1:warm_up(500)
    assert.same({ 500, false }, { #w.n1.machine.commands, w.n1.host:status().backpressure })
    w:advance(30000)
    for _ = 1, 500 do
      w.n1:submit("expensive", { client = 1, timeout_ms = 60000 })
    end
    function w.n1.on_apply() w:pass(15) end
    w.n1:iterate()
    local position = w.n1:request("other", { client = 2, timeout_ms = 60000 }):match "%d+" - 500
    assert(position < 100, position)
  end)

  it("do not include a burst that waits only for a slow commit", function()
    local w <close> = world.cluster()
    local before = w.n1:counters().proposals
    w:isolate "n1"
    for _ = 1, 500 do
      w.n1:submit "x"
    end
    w:advance(400)
    assert.equal(500, w.n1:counters().proposals - before)
  end)

  it("are released when one of two slow followers catches up, without a heartbeat", function()
    local w <close> = world.cluster()
    w.n1:request "long"
    w.n1.host:background_done()
    w:advance(2000)
    local last
    for _ = 1, 3 do
      last = w.n1:submit "short"
      w:advance(100)
    end
    assert.is_nil(w.n1:answer(last))
    w.n2.host:background_done()
    w:settle()
    assert.equal("ok done 4 short", w.n1:answer(last))
  end)

  -- Returns a cluster whose followers write no rows. Each command has so many bytes of changes, and
  -- a node may have 1,000 unwritten.
  local function with_stalled_followers(bytes)
    local w = world.cluster { settings = { uncommitted_bytes_max = 16000 } }
    for _, node in ipairs(w.nodes) do
      node.disk.tables = files.tables_file(0, "")
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    w:advance(100)
    for _, node in ipairs(w.nodes) do
      node.row_changes = base.pack { 0, ("x"):rep(bytes) }
    end
    for _, node in ipairs { w.n2, w.n3 } do
      node.work = function(self)
        local job = self.jobs[1]
        return job and not (job.tables and job.tables.kind == "write") and w.n1.work(self, 1)
      end
    end
    return w
  end

  it("include an import while those writers still have space for other commands", function()
    local w <close> = with_stalled_followers(440)
    local import = base.pack { ["$import"] = "\x90" }
    for _ = 1, 2 do
      assert.matches("^ok", w.n1:request(import))
      w:advance(200)
    end
    local held = w.n1:submit(import)
    w:advance(200)
    assert.is_nil(w.n1:answer(held))
    for _, node in ipairs(w.nodes) do
      node.row_changes = nil
    end
    assert.matches("^ok done 3", w.n1:request "other")
    w.n2.work = nil
    w:settle()
    assert.matches("^ok done 4", w.n1:answer(held))
  end)

  it("wait for the SQL writers of both followers, but not for one of them", function()
    local w <close> = with_stalled_followers(2000)
    assert.equal("ok done 1 a", w.n1:request "a")
    w:advance(200)
    local held = w.n1:submit "b"
    w:settle()
    assert.is_nil(w.n1:answer(held))
    w.n2.work = nil
    w:settle()
    assert.equal("ok done 2 b", w.n1:answer(held))
  end)
end)

describe("the lanes of commands", function()
  local TOKEN, USER, ADDRESS = 1 << 63, 1 << 62, 1 << 61 -- as in src/base/shares.h

  -- Returns a cluster that n1 leads, in which the command "slow" takes 300 ms.
  local function start(nodes)
    local w = world.new { nodes = nodes }
    for _, node in ipairs(w.nodes) do
      node.options.apply_slice_us = 1000
    end
    w:bootstrap()
    w:elect "n1"
    w.n1:request "first"
    for _, node in ipairs(w.nodes) do -- They share one clock, so each takes a part of the time.
      function node.on_apply(_, body) w:pass(body == "slow" and 300 // nodes or 1) end
    end
    return w
  end

  -- Returns `count` clients of one kind, which send this command to the node.
  local function clients(node, kind, count, body)
    local group = { node = node, body = body, done = 0, failed = 0, longest_ms = 0 }
    for i = 1, count do
      group[i] = { client = kind == 0 and 0 or kind | i, next_us = 0 }
    end
    return group
  end

  local function poll(w, group, one)
    local reply = one.request_id and group.node.replies[one.request_id]
    if reply then
      local outcome = reply.code == "ok" and "done" or "failed"
      group[outcome], one.request_id = group[outcome] + 1, nil
    end
    if one.request_id or reply then
      group.longest_ms = math.max(group.longest_ms, (w.now - one.sent_us) // 1000)
    end
    if not one.request_id and w.now >= one.next_us then
      one.request_id = group.node:submit(group.body, { client = one.client })
      one.sent_us, one.next_us = w.now, group.body == "renew" and w.now + 1000000 or 0
    end
  end

  -- Each client keeps one command waiting, except that "renew" is sent once a second.
  local function run(w, seconds, groups)
    local until_us = w.now + seconds * 1000000
    while w.now < until_us do
      for _, group in ipairs(groups) do
        for _, one in ipairs(group) do
          poll(w, group, one)
        end
      end
      for _, node in ipairs(w.nodes) do
        if node.timer > 0 and node.timer <= w.now then node.host:timer() end
        node.host:iterate()
        node:flush()
      end
      w:deliver_all()
      w:pass(1)
    end
  end

  for _, case in ipairs {
    { "tokens overtake those of 300 addresses", TOKEN, ADDRESS, "n1" },
    { "tokens overtake those of 300 users, also through a follower", TOKEN, USER, "n2" },
    { "users overtake those of 300 addresses", USER, ADDRESS, "n1" },
    { "the app overtake those of 300 addresses", 0, ADDRESS, "n1" },
  } do
    it("let the cheap commands of " .. case[1], function()
      local w <close> = start(case[4] == "n1" and 1 or 3)
      local agents = clients(w[case[4]], case[2], 20, "renew")
      local flood = clients(w[case[4]], case[3], 300, "slow")
      run(w, 8, { flood, agents })
      assert.equal(0, agents.failed)
      assert(agents.longest_ms < 2500, agents.longest_ms) -- half of a lease of 5 s
      assert(flood.done > 20 and flood.failed > 0, flood.done)
      assert.is_true(w.n1.host:status().backpressure)
    end)
  end

  it("give greedy tokens no more time than greedy addresses", function()
    local w <close> = start(1)
    local tokens = clients(w.n1, TOKEN, 20, "slow")
    local addresses = clients(w.n1, ADDRESS, 300, "slow")
    run(w, 10, { tokens, addresses })
    tokens.done, addresses.done = 0, 0
    run(w, 15, { tokens, addresses })
    assert.near(25, tokens.done, 5)
    assert.near(25, addresses.done, 5)
  end)

  it("count the entries of clients that have left", function()
    local w <close> = start(1)
    local before = w.n1:counters().proposals
    for i = 1, 20 do
      local request_id = w.n1:submit("slow", { client = ADDRESS | i })
      w.n1:iterate()
      w.n1.host:cancel(request_id)
    end
    assert.equal(4, w.n1:counters().proposals - before)
  end)

  it("let a burst of cheap public commands through in a few round trips", function()
    local w <close> = start(1)
    local last
    w.n1.on_apply = nil
    local before = w.n1:counters().propose_steps
    for i = 1, 1000 do
      last = w.n1:submit("x", { client = USER | i })
    end
    w:settle()
    assert.equal("ok done 1001 x", w.n1:answer(last))
    assert(w.n1:counters().propose_steps - before <= 10)
  end)
end)

describe("a leader that runs a long command", function()
  it("keeps the leadership although its followers have finished that command", function()
    local w <close> = world.cluster()
    w.n1:submit("long", { timeout_ms = 60000 })
    w:advance(500)
    w.n2.host:background_done()
    w.n3.host:background_done()
    w:advance(10000)
    local status = w.n1.host:status()
    assert.same({ "leader", "fit", 1 }, { status.role, status.fitness, status.apply_pending })
  end)
end)
