-- Abandoned calls across a deploy and a rollback between the modules of 1.0.0 and the current ones,
-- and their cost in steps. spec/unit/modules/workflows/abandoned_spec.lua tests which are listed.
local machines = require "native.machine"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local workflows = require "support.units.workflows"

local SOURCE = [[
  function fsm.commands.debit() end
  function fsm.commands.credit() end
  local function debit(flow) flow:command("debit", nil, { compensation = "credit" }) end
  function flows.define.payout(flow) debit(flow) flow:call "pay" end
  function flows.define.main(flow)
    local function timed(work) flow:first { work, function() flow:sleep(5000) end } end
    local function payout() flows.define.payout(flow) end
    local function child() flow:child "payout" end
    %s
  end]]

local folder, has_release, app

-- Returns the app with this body twice: with the modules of 1.0.0, and with the current ones.
local function bundles_of(body)
  if not has_release then pending "git lacks the commit of 1.0.0" end
  local source = workflows.source(SOURCE:format(body), "{ steps_max = 5000 }")
  shell.write(folder.path .. "/fsm.lua", source)
  return assert(machines.bundle(folder.path)), assert(machines.bundle { ["fsm.lua"] = source })
end

-- Starts the workflow "w", and returns its call, which has then begun.
local function start(bundle)
  app = setmetatable({ machine = machines.new(), index = 0, time = 1700000000000 }, workflows)
  assert.equal("ok", (app.machine:load(bundle, {}, app:entry())))
  app:start "w"
  app:pass(10)
  app:pass(10)
  return app:take "pay"[1]
end

local function deploy(bundle, is_rollback)
  local entry = app:entry()
  entry.is_rollback = is_rollback
  assert.equal("ok", (app.machine:upgrade(bundle, entry)))
  app:pass()
end

local function time_out()
  app:pass(5000)
  app:pass(10)
end

local function cancel() app:must("flows.cancel", { id = "w", force = true }) end

local function listed() return app:query("$failures", { kind = "flows" }).items end

local function assert_is_listed(call)
  assert.equal(1, #listed())
  assert.matches(call.key, listed()[1].error)
end

describe("an abandoned call", function()
  setup(function()
    folder = shell.folder()
    has_release = releases.pin_modules("1.0.0", folder.path)
  end)
  teardown(function() folder.remove() end)

  it("is listed if the module of 1.0.0 has abandoned it, and it ends after a deploy", function()
    local old, current = bundles_of "timed(child)"
    local call = start(old)
    time_out()
    deploy(current)
    app:answer(call, { result = true })
    assert_is_listed(call)
  end)

  it("stays listed after a rollback to the module of 1.0.0, which can dismiss it", function()
    local old, current = bundles_of "timed(child)"
    local call = start(current)
    time_out()
    app:answer(call, { result = true })

    deploy(old, true)
    assert_is_listed(call)
    app:must("$failures.dismiss", { kind = "flows", all = true })
    deploy(current)
    assert.same({}, listed())
  end)

  it("is still listed if the module of 1.0.0 has run its workflow in between", function()
    local old, current = bundles_of 'timed(payout) flow:wait "go" flow:wait "end"'
    local call = start(current)
    time_out()

    deploy(old, true)
    app:signal("w", "go")
    deploy(current)
    cancel()
    assert_is_listed(call)
  end)

  for _, row in ipairs {
    { "many races", "for _ = 1, 100 do timed(function() debit(flow) end) end", time_out },
    {
      "a timeout after many compensations",
      'for _ = 1, 500 do debit(flow) end timed(function() flow:call "pay" end) flow:wait "go"',
      function()
        app.machine:steps() -- Only the timeout is measured.
        time_out()
      end,
    },
    {
      "the cancel of a long history",
      "for _ = 1, 2000 do flow:now() end flow:sleep(0) flow:sleep(0) payout()",
      function()
        app.machine:steps() -- Only the cancel is measured.
        cancel()
      end,
    },
  } do
    it(
      ("is sought with less than 2%% more steps than 1.0.0 takes for %s"):format(row[1]),
      function()
        local steps = {}
        for i, bundle in ipairs { bundles_of(row[2]) } do
          start(bundle)
          row[3]()
          steps[i] = app.machine:steps()
        end
        assert.is_true(
          steps[2] < steps[1] * 1.02,
          ("%d steps became %d"):format(steps[1], steps[2])
        )
      end
    )
  end
end)
