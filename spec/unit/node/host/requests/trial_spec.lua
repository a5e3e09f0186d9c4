-- The trial of an app before its deploy: lost notes, silent members and changes of the leader.
local world = require "unit.node.host.world"

describe("the trial of an app", function()
  local w

  -- Sends a deploy, and completes the leader's check. Returns the request's id.
  local function deploy(arguments)
    local id = w.n1:admin("deploy", arguments or { bundle = "NEXT" }, { timeout_ms = 20000 })
    w:settle()
    w.n1.host:background_done()
    w:settle()
    return id
  end

  local function report(node, objection)
    node.host:app_tried(node.trials[#node.trials], objection or "")
  end

  local function pass(...)
    for _, node in ipairs { ... } do
      report(node)
    end
    w:settle()
  end

  before_each(function()
    w = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node.trials = {}
    end
    w:bootstrap()
    w:elect "n1"
    w:settle()
  end)

  it("recovers a lost objection without loading the app twice", function()
    local id = deploy()
    pass(w.n1, w.n2)
    w:advance(3000)
    report(w.n3, "no DB_URL")
    w:take()
    w:advance(5000)
    local code, body = w.n1:reply_to(id)
    assert.same({ "script_error", 1 }, { code, #w.n3.trials })
    assert.matches("n3 cannot load it: no DB_URL", body.message)
  end)

  it("does not wait for a member that has fallen silent", function()
    local id = deploy { bundle = "NEXT", trial_only = true }
    pass(w.n1, w.n2)
    w:isolate "n3"
    w:advance(3000)
    assert.same({ "ok", { untried = { "n3" } } }, { w.n1:reply_to(id) })
  end)

  it("names a member that is late, and does not count its verdict for the next app", function()
    local id = deploy()
    pass(w.n1, w.n2)
    w:advance(21000)
    local code, body = w.n1:reply_to(id)
    assert.equal("unavailable", code)
    assert.matches("^n3 did not load the app in time", body.message)
    report(w.n3, "late")
    local late = w:take()
    id = deploy { bundle = "OTHER" }
    w:deliver(late[1])
    w.n3.host:app_tried(w.n3.trials[1], "late")
    pass(w.n1, w.n2, w.n3)
    assert.equal("ok", (w.n1:reply_to(id)))
  end)

  it("begins again under the next leader", function()
    local id = deploy()
    w.n1:admin("transfer", { id = "n2" })
    w:advance(300)
    w.n2.host:background_done()
    w:settle()
    pass(w.n1, w.n2, w.n3)
    assert.same({ "ok", 2 }, { w.n1:reply_to(id), #w.n3.trials })
  end)

  it("is left out when a deploy that has succeeded is repeated", function()
    deploy()
    pass(w.n1, w.n2, w.n3)
    assert.same({ "ok", 1 }, { w.n1:run_admin("deploy", { bundle = "NEXT" }), #w.n1.trials })
  end)
end)
