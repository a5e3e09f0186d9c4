-- The test kit reports an app's lines to luacov. Debian does not package luacov, so a stand-in has
-- its function `debug_hook`. Counting is global, so the kit runs in another process.
local shell = require "support.shell"

local FSM = [[
return { commands = {
  spin = function(state)
    while true do state.n = #("x"):rep(10000) end
  end,
  ping = function()
    return true
  end,
} }]]
local API = [[
return { routes = { ["GET /a"] = function()
  return coroutine.wrap(function()
    return "a"
  end)()
end } }]]
local POLICY = [[
return { admit = function()
  return true
end }]]
local TEST = [[
local folder, seen = ..., {}
package.loaded["luacov.runner"] = {
  debug_hook = function(_, line)
    local place = debug.getinfo(2, "S").source:sub(#folder + 2) .. ":" .. line
    if not seen[place] then print(place) end
    seen[place] = true
  end,
}
local cluster <close> = require "moonclave.sim".cluster { app = folder .. "/app/", nodes = 1 }
print(select(2, cluster:command("spin", {})).message)
cluster:request { path = "/a" }
assert(cluster:join "n2")
cluster:run(20)
assert(cluster:deploy(folder .. "/next.lua"))
assert(cluster:command("ping", {}))]]
-- A child process fails if it counts more than its first few lines.
local CHECK = [[
local process, sim = require "moonclave.process", require "moonclave.sim"
local start, left = process.start, math.huge
function process.start(body)
  return start(function(send)
    left = 20
    body(send)
  end)
end
local function hook()
  left = left - 1
  if left < 0 then os.exit(1) end
end
package.loaded["luacov.runner"] = { debug_hook = hook }
local cluster <close> = sim.cluster { app = "examples/kv", nodes = 1 }
debug.sethook(hook, "l")
print(sim.check("examples/kv", { seeds = 1, shrink_seconds = 0 }).seeds)]]

describe("the test kit under luacov", function()
  it("counts the lines of all three VMs for the right app, and keeps the step limit", function()
    local folder <close> = shell.folder()
    local path = folder.path
    shell.must("mkdir '%s/app'", path)
    shell.write(path .. "/app/fsm.lua", FSM)
    shell.write(path .. "/app/api.lua", API)
    shell.write(path .. "/app/policy.lua", POLICY)
    shell.write(path .. "/next.lua", FSM)
    shell.write(path .. "/test.lua", TEST)
    local text = shell.must("lua5.4 '%s/test.lua' '%s'", path, path)
    for place in ("app/fsm.lua:3 app/api.lua:3 app/policy.lua:2 next.lua:6"):gmatch "%S+" do
      assert.matches("\n/" .. place, text, 1, true)
    end
    assert.not_matches("/app/fsm.lua:6", text, 1, true)
    assert.matches("more than %d+ steps", text)
  end)

  it("does not count in the processes of sim.check", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/test.lua", CHECK)
    assert.equal(1, tonumber((shell.must("lua5.4 '%s/test.lua'", folder.path))))
  end)
end)
