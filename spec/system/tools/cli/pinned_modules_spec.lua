-- A copy of the shipped modules in an app's folder moonclave/ takes the place of the program's.
local cluster = require "support.cluster"
local expect = require "support.expect"
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("jobs", require "moonclave.queue", { action = "work" })
return fsm]]
local API = "return { actions = { work = function() end } }"

describe("an app with its own copy of the modules", function()
  local folder, app

  local function copy_modules(target)
    shell.must(
      "mkdir -p '%s/%s' && cp -r lua/moonclave/modules/. '%s/%s'",
      app,
      target,
      app,
      target
    )
  end

  local function edit(file, from, to)
    local path = app .. "/moonclave/" .. file
    local text, count = shell.read(path):gsub(from, to)
    assert.equal(1, count)
    shell.write(path, text)
  end

  before_each(function()
    folder = shell.folder()
    app = folder.path .. "/app"
    shell.write_files(app, { ["fsm.lua"] = FSM, ["api.lua"] = API })
  end)
  after_each(function() folder.remove() end)

  it("has the same bundle as without the copy, if that is unchanged", function()
    shell.write(app .. "/dates.lua", 'require "moonclave.timezones"')
    local unpinned = assert(fsm.bundle(app))
    copy_modules "moonclave"
    assert(unpinned == fsm.bundle(app))
  end)

  cluster.it("runs both halves of a module from that copy, and passes check", function()
    local c <close> = cluster.started { nodes = 1, app = app }
    copy_modules "moonclave"
    edit("queue/init.lua", "pushed = state%.pushed,", "pushed = state.pushed, is_fork = true,")
    edit(
      "queue/api.lua",
      "local result, err = .-\n",
      'local result, err = nil, { code = "fork" }\n'
    )
    expect.exit(0, cluster.moonclave("check", app))
    local text =
      expect.exit(0, cluster.moonclave("deploy", app, "--addr", c:address "n1", "-y"))
    assert.matches("modules   replaced with those in moonclave/: moonclave.queue\n", text)
    c:http("n1", "POST", "/v1/command/jobs.push", "{}")
    cluster.eventually("the changed worker half has rejected the job", function()
      local counts = c:http("n1", "GET", "/v1/query/jobs.counts").body
      return counts:find '"dead":1' and counts:find '"is_fork":true'
    end)
  end)

  it("is rejected if the copy is not whole", function()
    copy_modules "moonclave"
    shell.remove(app .. "/moonclave/runner")
    local bundle, _, text = fsm.bundle(app)
    assert.is_nil(bundle)
    assert.matches("moonclave pins the built%-in modules, but has no readable runner/", text)
  end)

  it("is rejected if the link to that copy is broken", function()
    shell.must("ln -s missing '%s/moonclave'", app)
    assert.matches("moonclave pins the built%-in modules", (select(3, fsm.bundle(app))))
  end)

  it("is told by check that a copy in lua_modules is ignored", function()
    copy_modules "lua_modules/share/lua/5.4/moonclave"
    local _, output, errors = shell.moonclave { "check", app }
    assert.matches("this copy of the built%-in modules is ignored", output .. errors)
  end)
end)
