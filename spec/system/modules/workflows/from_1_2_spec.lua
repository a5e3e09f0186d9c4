-- Work that the modules of 1.2.0 have begun, after the next deploy and after its rollback.
local fsm = require "moonclave.fsmcore"
local machines = require "native.machine"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local analyser = require "moonclave.cli.check.analyser"
local workflows = require "support.units.workflows"

local SOURCE = [[
  local function charge(flow) flow:call("charge", nil, { compensation = "refund" }) end
  local jobs = fsm.use("jobs", require "moonclave.queue")
  function fsm.commands.plan(_, _, ctx) ctx.after(10, "pay") end
  function fsm.commands.pay() jobs.push { body = 1 } end
  local function wait(flow) return flow:wait("go", 86400000) end
  function flows.define.calling(flow) charge(flow) end
  function flows.define.waiting(flow) charge(flow) wait(flow) end
  function flows.define.parent(flow) flow:child "calling" flow:map("calling", { 1, 2 }) wait(flow) end
  function flows.define.losing(flow)
    flow:first { function() charge(flow) flow:wait "never" end, function() flow:sleep(9000) end }
  end
  function flows.define.holding(flow) flow:child "losing" wait(flow) end
  function flows.define.failing(flow) charge(flow) wait(flow) error { code = "no" } end
  function flows.define.rounds(flow, again)
    charge(flow)
    if again then return wait(flow) end
    flow:restart(true, { compensations = "keep" })
  end
  function flows.define.main(flow) flow:call("mail", nil, %s) error { code = "not_confirmed" } end]]
local OPEN = { "calling", "waiting", "parent", "holding", "failing", "rounds" }
local OPTIONS = "{ remembered_max = 3 }"

local folder, has_release, old, app, keys

local function new_app()
  local new =
    setmetatable({ machine = machines.new(), index = 0, time = 1700000000000 }, workflows)
  assert.equal("ok", (new.machine:load(old, {}, new:entry())))
  return new
end

local function deploy(bundle, is_rollback)
  local entry = app:entry()
  entry.is_rollback = is_rollback
  assert.same({ "ok" }, { (app.machine:upgrade(bundle, entry)) })
end

local function upgrade()
  local source = workflows.source(SOURCE:format "{ compensation = false }", OPTIONS)
  local bundle = assert(machines.bundle { ["fsm.lua"] = source })
  deploy(bundle)
  return bundle
end

-- Answers calls for some rounds. Each key may come only once.
local function work(rounds)
  for _ = 1, rounds do
    app:pass(10)
    for _, call in ipairs(app:take("charge", "refund", "mail")) do
      assert.is_nil(keys[call.key], call.id)
      keys[call.key], keys[call.action] = true, (keys[call.action] or 0) + 1
      app:answer(call, { result = true })
    end
  end
end

local function listed() return app:query("$failures", { kind = "flows" }).items end

describe("with the workflows of 1.2.0,", function()
  setup(function()
    folder = shell.folder()
    has_release = releases.pin_modules("1.2.0", folder.path)
    shell.write(folder.path .. "/fsm.lua", workflows.source(SOURCE:format "nil", OPTIONS))
    old = assert(machines.bundle(folder.path))
  end)
  teardown(function() folder.remove() end)

  local function case(title, test)
    it(title, function()
      if not has_release then pending "git lacks the commit of 1.2.0" end
      app, keys = new_app(), {}
      test()
    end)
  end

  for _, rolls_back in ipairs { false, true } do
    case("open ones finish after a " .. (rolls_back and "rollback" or "deploy"), function()
      for stage = 0, 3 do
        for _, name in ipairs(OPEN) do
          app:must("flows.start", { id = name .. stage, name = name })
        end
        work(stage < 3 and 1 or 0)
      end
      upgrade()
      work(2)
      if rolls_back then deploy(old, true) end
      work(8)
      app:pass(9000)
      work(2)
      for _, workflow in ipairs(app:query("flows.list", { status = "running" }).workflows) do
        app:signal(workflow.id, "go")
      end
      work(3)
      local counts = app:query "flows.counts"
      assert.same(
        { 0, 0, 0, 4 },
        { counts.running, counts.suspended, counts.calls, counts.failed }
      )
      assert.same({ 36, 4 }, { keys.charge, keys.refund })
      assert.equal(rolls_back and 0 or 4, #listed()) -- The old module lists no losing branch.
    end)
  end

  case(
    "a declaration clears the listed ones, and does not stop a rollback meanwhile",
    function()
      app:start "w"
      work(1)
      upgrade()
      deploy(old, true)
      app:pass()
      assert.equal(1, #listed())
      upgrade()
      app:pass()
      assert.same({}, listed())
    end
  )

  case("a start that is repeated after a restore with the new module keeps its key", function()
    local function first_key(is_upgraded)
      app = new_app()
      for i = 1, 5 do
        app:must("flows.start", { id = "w" .. i, name = "calling" })
        app:answer(app:take "charge"[1], { result = true })
      end
      if is_upgraded then upgrade() end
      app:must("flows.start", { id = "later", name = "calling" })
      return app:take "charge"[1].key
    end
    assert.equal(first_key(false), first_key(true))
  end)

  case("a release lists a timer's job if the restore has brought the new module", function()
    app:must "plan"
    local bundle = upgrade()
    app.fence_offset, app.holds_work = 1 << 33, true
    app:pass(10)
    assert.matches("^jobs: 1 job .* older module", app:objections_to_release(bundle))
  end)

  case("a rollback says in a timer's dead letter that a retry has another key", function()
    upgrade()
    app:must "plan"
    app:pass(10)
    local call = app:must("jobs.work", { actions = { "job" } }).calls[1]
    local answer = { key = call.key, token = call.token, error = { code = "down" } }
    app:must("jobs.work", { answers = { answer } })
    deploy(old, true)
    assert.matches(
      "another idempotency key than " .. call.key,
      app:query "jobs.dead".jobs[1].failure
    )
  end)

  case("check demands no option that the pinned module lacks", function()
    local function findings(bundle)
      return analyser.apply(
        { files = fsm.files(bundle), machine = app.machine },
        "compensations"
      )
    end
    assert.same({}, findings(old))
    assert.equal(0, #findings(upgrade()))
    assert.equal(1, #findings(old))
  end)

  case("a waiting call does not count as restored because of an earlier restore", function()
    app.fence_offset = 1 << 33
    app:must("flows.start", { id = "w", name = "calling" })
    upgrade()
    app:answer(app:take "charge"[1], { error = { code = "declined" } })
    app:assert_no_calls()
  end)
end)
