-- The deploy that brings the listing of calls without a compensation to the workflows of 1.1.0, and
-- the rollback of that deploy.
local machines = require "native.machine"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local workflows = require "support.units.workflows"

local SOURCE = [[
  local function fail() error { code = "not_confirmed" } end
  function fsm.commands.undo() end
  function flows.define.nest(flow, depth) flow:child(depth > 1 and "nest" or "main", depth - 1) end
  function flows.define.main(flow, how)
    local function mail() flow:call("mail", nil, %s) end
    local function timed(work) flow:first { work, function() flow:sleep(5000) end } end
    if how == "race" then timed(mail) else mail() end
    if how == "stock" then flow:sleep(1000) fail() end
    if not flow:wait("confirmed", how ~= "race" and 10000 or nil) then fail() end
  end]]
local HARMLESS = "{ compensation = false }"

local folder, has_release, old, app

local function deploy(bundle, is_rollback, skips_on_deploy)
  local entry = app:entry()
  entry.is_rollback, entry.skips_on_deploy = is_rollback, skips_on_deploy
  assert.equal("ok", (app.machine:upgrade(bundle, entry)))
  app:pass()
end

-- Deploys the current module.
local function upgrade(options, skips_on_deploy)
  local source = workflows.source(SOURCE:format(options))
  deploy(assert(machines.bundle { ["fsm.lua"] = source }), nil, skips_on_deploy)
end

-- Starts a workflow, and answers its call unless that is in a race. Returns the call.
local function start(id, how)
  app:start(id, how)
  local call = app:take "mail"[1]
  if how ~= "race" then app:answer(call, { result = true }) end
  return call
end

local function listed() return app:query("$failures", { kind = "flows" }).items end

describe("with the workflows of 1.1.0,", function()
  setup(function()
    folder = shell.folder()
    has_release = releases.pin_modules("1.1.0", folder.path)
    shell.write(folder.path .. "/fsm.lua", workflows.source(SOURCE:format "nil"))
    old = assert(machines.bundle(folder.path))
  end)
  teardown(function() folder.remove() end)
  before_each(function()
    app = setmetatable({ machine = machines.new(), index = 0, time = 1700000000000 }, workflows)
    assert.equal("ok", (app.machine:load(old, {}, app:entry())))
  end)

  local function case(title, test)
    it(title, function()
      if not has_release then pending "git lacks the commit of 1.1.0" end
      test()
    end)
  end

  case("the dry run's round trip finds a rollback exact", function()
    start "w"
    upgrade "nil"
    local before = app.machine:state().flows
    deploy(old, true, true)
    upgrade("nil", true)
    assert.same(before, app.machine:state().flows)
  end)

  case("an open workflow is listed when it fails", function()
    local call = start "w"
    start("calling", "race")
    upgrade "nil"
    app:pass(10000)
    assert.matches(call.key, listed()[1].error)
  end)

  case("a declaration applies even if a cancel with force skips the replay", function()
    start "w"
    upgrade(HARMLESS)
    app:must("flows.cancel", { id = "w", force = true })
    assert.same({ "cancelled", {} }, { app:get "w".status, listed() })
  end)

  case("a retry is rejected if it would repeat a call that was never listed", function()
    start "w"
    app:pass(10000)
    upgrade "nil"
    local _, err = app:command("flows.rerun", { id = "w" })
    assert.matches("repeat its call of mail.* flows.delete, and flows.start", err.message)

    upgrade(HARMLESS)
    assert.equal("running", app:must("flows.rerun", { id = "w" }).status)
  end)

  for what, is_open in pairs { ["are listed after the deploy"] = true, ["had ended"] = false } do
    case("a retry is rejected if descendants " .. what, function()
      app:must("flows.start", { id = "w", name = "nest", input = 3 })
      app:pass(10)
      app:pass(10)
      app:answer(app:take "mail"[1], { result = true })
      if is_open then upgrade "nil" end
      for _ = 1, 4 do
        app:pass(10000)
      end
      upgrade "nil"
      local _, err = app:command("flows.rerun", { id = "w" })
      assert.matches(
        is_open and "lists the child w/" or "the calls of its children",
        err.message
      )
    end)
  end

  case("a retry is rejected if it would miss a signal that was not kept", function()
    start("w", "stock")
    app:signal("w", "confirmed")
    app:pass(1000)
    upgrade(HARMLESS)
    local _, err = app:command("flows.rerun", { id = "w" })
    assert.matches("has not kept its 1 unread signals", err.message)
  end)

  case("a rollback continues the open workflows, and can dismiss the listed ones", function()
    upgrade "nil"
    start "listed"
    start "deleted"
    app:pass(10000)
    app:must("flows.delete", { id = "deleted" })
    start "open"

    deploy(old, true)
    assert.equal("done", app:signal("open", "confirmed").status)
    assert.equal(2, #listed())
    app:must("$failures.dismiss", { kind = "flows", all = true })
    assert.same({ {}, 2 }, { listed(), #app:query("flows.list").workflows })
  end)
end)
