-- How a deploy treats the workflows that are still open.
local apps = require "workflows.support"

local function main(body) return "function flows.define.main(flow, input) " .. body .. " end" end

local OLD = main(
  'flow:undo("other") flow:all { function() flow:now() end } flow:wait "go" return "old"'
) .. " function fsm.commands.other() end"

describe("a deploy with open workflows", function()
  local function changed(from, to) return (OLD:gsub(from:gsub("%p", "%%%0"), to)) end

  it("warns if api.lua drops an action that has open calls", function()
    local machine = require "script.fsm.support".machine [[
local fsm = require "moonclave.app" {}
fsm.use("flows", require "moonclave.workflows").define.main = function(flow) flow:call "ship" end
return fsm]]
    machine:apply({ index = 2 }, "flows.start", { id = "w", name = "main" })
    local function warnings_without(action)
      local api = "function api.actions.ship() end function api.actions.idle() end"
      local before, after = { ["api.lua"] = api }, { ["api.lua"] = api:gsub(action, "other") }
      local warnings = {}
      require "moonclave.cli.deploy.actions".check(machine, before, after, warnings)
      return table.concat(warnings)
    end
    assert.matches("^workflows wait for the action ship, which", warnings_without "ship")
    assert.equal("", warnings_without "idle")
  end)

  for _, row in ipairs {
    {
      "a new step",
      "flow:wait",
      "flow:sleep(1) flow:wait",
      'fsm.lua:1: step 3 was wait "go", and is now sleep',
    },
    { "a renamed signal", '"go"', '"stop"', 'step 3 was wait "go", and is now wait "stop"' },
    {
      "a missing step",
      'flow:wait "go"',
      "",
      'step 3 was wait "go", and is no longer reached',
    },
    {
      "a new step in a finished branch",
      "flow:now()",
      "flow:now() flow:now()",
      "step 3 was wait",
    },
    {
      "a bug before the wait",
      "flow:wait",
      "input.x() flow:wait",
      "fsm.lua:1: attempt to index",
    },
    { "an endless loop", "flow:wait", "while flow do end flow:wait", "more than" },
    { "a missing workflow", "define.main", "define.second", "the app no longer defines main" },
    {
      "a missing compensation command",
      "commands.other",
      "commands.second",
      "its undo needs the command other",
    },
  } do
    it("is rejected for " .. row[1], function()
      local app = apps.new(OLD)
      app:start "w"
      local _, why = app:deploy(changed(row[2], row[3]), "{ instructions_max = 100000 }")
      assert.matches("an open workflow would break.*\nw %(main%): ", why)
      assert.matches(row[4], why, 1, true)
      assert.equal("old", app:signal("w", "go").result)
    end)
  end

  it(
    "may change steps that a workflow has not reached, and updates the line where it waits",
    function()
      local app = apps.new(OLD)
      app:start "w"
      assert(app:deploy("\n\n" .. changed('return "old"', 'return flow:now() and "new"')))
      assert.equal(3, app:get "w".waits[1].line)
      assert.equal("new", app:signal("w", "go").result)
    end
  )

  for step, problem in pairs {
    ['flow:command("note", { text = who })'] = 'command "note", had the input {"text":"ann"}, and '
      .. 'now has {"text":"abe"}',
    ['flow:query("notes", who)'] = 'query "notes", had the input "ann", and now has "abe"',
    ['flow:call("pay", who:rep(20))'] = 'call "pay", has another input now',
    ['flow:undo("refund", who)'] = 'undo "refund", had the input "ann", and now has "abe"',
    ["flow:random(who:byte(2))"] = "random, had the input [110], and now has [98]",
  } do
    it("notices that the input of " .. step .. " has changed", function()
      local source =
        main('for _, who in ipairs { "ann", "bob" } do ' .. step .. ' flow:wait "go" end')
      local app = apps.new(source)
      app:start "w"
      local _, why = app:deploy((source:gsub('"ann"', '"abe", %0')))
      assert.matches("w (main): fsm.lua:1: step 1, " .. problem, why, 1, true)
    end)
  end

  it("may change the steps under a new workflow version", function()
    local app = apps.new(OLD)
    app:start "old"
    assert(
      app:deploy(
        changed("flow:wait", 'if flow.version >= 2 then flow:wait "first" end flow:wait')
          .. " flows.versions.main = 2"
      )
    )
    app:start "new"
    assert.same(
      { "done", "running" },
      { app:signal("old", "go").status, app:signal("new", "go").status }
    )
  end)

  it("resumes suspended workflows, which see their events in order of arrival", function()
    local source = main [[
      flow:wait "go"
      BUG
      return flow:first { function() flow:sleep(10) end, function() flow:wait "a" end, function() flow:wait "b" end }]]
    local app = apps.new((source:gsub("BUG", "error 'bug'")))
    for i = 1, 150 do
      app:start("w" .. i)
      for _, name in ipairs { "go", "b", "a" } do
        app:signal("w" .. i, name)
      end
    end
    assert.equal(150, app:query "flows.counts".parked)
    assert(app:deploy((source:gsub("BUG", ""))))
    assert.same({ 150, 3 }, { app:query "flows.counts".done, app:get "w99".result })
  end)

  it(
    "stays within migrate_steps_max if that is 2,000 times check_max, as by default",
    function()
      local source, options = main "flow:sleep(1000)", "{ check_max = 500 }"
      local app = apps.new(source, options, { migrate_steps_max = 2000 * 500 })
      for i = 1, 500 do
        app:start("w" .. i, { ("a"):rep(30):byte(1, -1) })
      end
      assert(app:deploy(source, options))
    end
  )

  it(
    "checks only a sample beyond check_max, and an unchecked workflow that differs is suspended",
    function()
      local source = main 'if input == "odd" then flow:wait "a" else flow:wait "b" end'
      local app = apps.new(source)
      for i = 1, 9 do
        app:start("w" .. i, i == 9 and "odd")
      end
      assert.matches(
        "8 open workflows would break",
        select(2, app:deploy((source:gsub('"b"', '"c"'))))
      )
      assert.is_nil((app:deploy(source:gsub('"b"', '"c"'), "{ check_max = 2 }")))
      assert(app:deploy(source:gsub('"a"', '"c"'), "{ check_max = 2 }"))
      assert.matches("7 open workflows were not replayed", app.machine:logged())
      assert.equal("parked", app:signal("w9", "a").status)
      assert(app:deploy(source))
      assert.equal("done", app:get "w9".status)
    end
  )
end)
