-- Tests that a call runs only in the app whose access rules have admitted it. A node's `on_readmit`
-- stands for its server.
local base = require "native.base"
local formats = require "native.formats"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local function app_index(node) return node.host:status().app.index end

-- Returns a cluster whose next app admits the calls or not, and the options of a call that the
-- first app has admitted.
local function cluster(is_open)
  local w = world.cluster { settings = support.NEVER }
  for _, node in ipairs(w.nodes) do
    function node.on_readmit() return is_open and app_index(node) or nil end
  end
  return w, { app_index = app_index(w.n1) }
end

local function deploy(w, bundle)
  assert.equal("ok", (w.n1:run_admin("deploy", { bundle = bundle or "NEXT" })))
end

-- Leaves a deploy in the logs of all nodes, before any node knows that it is committed.
local function propose_deploy(w, bundle)
  local proposals = w.n1:counters().proposals
  for _, node in ipairs(w.nodes) do
    node.held = true
  end
  w.n1:admin("deploy", { bundle = bundle or "NEXT" })
  w:settle()
  assert.equal(proposals + 1, w.n1:counters().proposals)
end

local function release(w)
  for _, node in ipairs(w.nodes) do
    node.held = false
  end
  w:advance(300)
end

for title, is_open in pairs { ["closes it"] = false, ["leaves it open"] = true } do
  describe("a call that is overtaken by a deploy which " .. title, function()
    local function assert_outcome(w, node, command, query)
      assert.equal(is_open and "ok done 1 x" or "unauthorized", node:answer(command))
      assert.equal(is_open and 1 or 0, #w.n3.machine.commands)
      assert.matches(is_open and "^ok answer" or "^unauthorized", node:answer(query))
    end

    local function call(node, options)
      return node:submit("x", options), node:query("q", { app_index = options.app_index })
    end

    it("gets the new rule on a follower that lags", function()
      local w <close>, admitted = cluster(is_open)
      w.n2.held = true
      deploy(w)
      local command, query = call(w.n2, admitted)
      w:advance(500)
      assert.same({}, w.n1.machine.commands)
      assert.is_nil(w.n2:answer(query))
      release(w)
      assert_outcome(w, w.n2, command, query)
    end)

    for _, id in ipairs { "n1", "n2" } do
      it("gets the new rule on " .. id .. " while the deploy is only in the log", function()
        local w <close>, admitted = cluster(is_open)
        propose_deploy(w)
        local command = w[id]:submit("x", admitted)
        w:settle()
        release(w)
        local query = w[id]:query("q", { app_index = admitted.app_index })
        w:advance(150)
        assert_outcome(w, w[id], command, query)
      end)
    end

    it("gets the new rule on a new leader that has not applied the deploy", function()
      local w <close>, admitted = cluster(is_open)
      propose_deploy(w)
      w:kill "n1"
      w.n2.held, w.n3.held = false, false
      local command, query = call(w.n2, { app_index = admitted.app_index, timeout_ms = 60000 })
      w:settle()
      assert.equal(admitted.app_index, app_index(w.n2))
      w:pass(1100)
      w:elect "n2"
      w:advance(300)
      assert_outcome(w, w.n2, command, query)
    end)
  end)
end

describe("a command that waits for a deploy", function()
  it("runs in the old app at once if the deploy fails", function()
    local w <close>, admitted = cluster(false)
    propose_deploy(w, "RAISES")
    local command = w.n1:submit("x", admitted)
    w:settle()
    w.n1.held, w.n2.held = false, false
    w:settle()
    assert.equal("ok done 1 x", w.n1:answer(command))
  end)

  it("is certainly not applied if it reaches its deadline", function()
    local w <close>, admitted = cluster(true)
    propose_deploy(w)
    local command = w.n1:submit("x", { app_index = admitted.app_index, timeout_ms = 200 })
    w:advance(250)
    assert.equal("unavailable", w.n1:answer(command))
    assert.matches("the app is being replaced", select(2, w.n1:reply_to(command)).message)
    release(w)
    assert.same({}, w.n1.machine.commands)
  end)

  it("makes a long wait count as downtime, because it may be the renewal of a lease", function()
    local w <close> = world.new { nodes = 1 }
    w.n1.options.expiries = true
    w:bootstrap()
    local admitted, command = { app_index = app_index(w.n1), timeout_ms = 60000 }, nil
    function w.n1.on_readmit() return app_index(w.n1) end
    function w.n1.on_upgrade()
      command = command or w.n1:submit("x", admitted)
      w:pass(50)
    end
    local before = #w.n1.disk.entries
    deploy(w, "40 steps")
    assert.equal("ok done 1 x", w.n1:answer(command))

    local outage = formats.entry_decode(w.n1.disk.entries[before + 2])
    local _, since_ms = next((base.unpack(outage.payload)))
    assert.equal(before + 3, w.n1.machine.commands[1].entry.index)
    assert.is_true(outage.time_ms - since_ms >= 1900)
  end)

  it("does not hold back the app's own commands", function()
    local w <close> = cluster(false)
    propose_deploy(w)
    local proposals = w.n1:counters().proposals
    w.n1:submit "x"
    w:settle()
    assert.equal(proposals + 1, w.n1:counters().proposals)
  end)
end)

describe("a call from the old api.lua of a follower", function()
  local function answers(age_ms)
    local w <close>, admitted = cluster(true)
    deploy(w)
    w:advance(5000)
    function w.n2.on_readmit() return app_index(w.n2), age_ms end
    local command, query = w.n2:submit("x", admitted), w.n2:query("q", admitted)
    w:advance(150)
    return { w.n2.replies[command].code, w.n2.replies[query].code }
  end

  it("runs if its request was in progress during the deploy", function()
    assert.same({ "ok", "ok" }, answers(5500))
    assert.same({ "ok", "ok" }, answers(4500))
  end)

  it(
    "is rejected if its request began long after the deploy",
    function() assert.same({ "old_api", "old_api" }, answers(3500)) end
  )
end)
