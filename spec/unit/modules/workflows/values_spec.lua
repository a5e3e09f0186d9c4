-- The arguments and results of steps: nothing is dropped or changed on the way.
local apps = require "support.units.workflows"

local ECHO = [[
  function flows.define.echo(_, input) return input end
  function flows.define.raise(_, input) error { code = "no", input = input } end
  function fsm.commands.echo(_, value) return value end]]

-- Runs a workflow with this body until only a signal or a call could continue it, and returns it.
local function run(body)
  local app = apps.new(("%s function flows.define.main(flow) %s end"):format(ECHO, body))
  app:start "w"
  for _ = 1, 5 do
    app:pass(1)
  end
  return app:get "w"
end

describe("the results of flow:all", function()
  it("have false for a branch that returns nothing", function()
    local body = "return flow:all { function() flow:sleep(1) end, function() return 2 end }"
    assert.same({ false, 2 }, run(body).result)
  end)

  it("have the length 500 for 500 sleeps", function()
    local workflow = run [[
      local branches = {}
      for i = 1, 500 do branches[i] = function() flow:sleep(1) end end
      return #flow:all(branches)]]
    assert.equal(500, workflow.result)
  end)
end)

describe("a surplus argument", function()
  for _, step in ipairs {
    "add_compensation('x', 1, nil, {})",
    "call('x', 1, { attempts = 1 }, { compensation = 'y' })",
    "child('echo', 1, nil, { id = 'c' })",
    "command('echo', 1, nil, {})",
    "now('Asia/Tokyo')",
    "restart(1, nil, {})",
    "sleep(5, 'days')",
    "wait('go', nil, 1000)",
  } do
    it("suspends the workflow at flow:" .. step, function()
      local expected = "too many arguments: write flow:" .. step:match "[%l_]+"
      assert.matches(expected, run("flow:" .. step).problem)
    end)
  end

  it("of a module's function fails the calling command", function()
    local app = apps.new [[
      local jobs = fsm.use("jobs", require "moonclave.queue")
      function fsm.commands.later() return jobs.push({ body = 1 }, { delay_ms = 5 }) end]]
    local _, err = app:command "later"
    assert.matches("too many arguments for the command `jobs.push`", err.message)
  end)
end)

describe("the integer keys of a map", function()
  for way, expression in pairs {
    ["a command"] = 'flow:command("echo", value)',
    ["a child"] = 'flow:child("echo", value)',
    ["flow:map"] = 'flow:map("echo", { value })[1]',
    ["the error of a child"] = 'select(2, pcall(flow.child, flow, "raise", value)).input',
  } do
    it("are still integers after they have passed through " .. way, function()
      local workflow = run(([[
        local json = require "moonclave.json"
        local value = { [5] = { { [-1] = false } }, ["6"] = true, ids = moonclave.object { "a" } }
        local got = %s
        return { got[5][1][-1], got["6"], got.ids[1], json.encode(got.ids) }
      ]]):format(expression))
      assert.same({ false, true, "a", '{"1":"a"}' }, workflow.result, workflow.problem)
    end)
  end

  it("are found in a map that has no key 1", function()
    local workflow = run 'return flow:command("echo", { a = { { [5] = 7 } } }).a[1][5]'
    assert.equal(7, workflow.result)
  end)

  it(
    "cannot be imitated by a string",
    function() assert.matches("are reserved", run 'return { ["$integer:5"] = 1 }'.problem) end
  )
end)
