-- What `moonclave deploy` says when its shipped modules differ from those that the cluster runs.
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"
local objections = require "moonclave.cli.deploy.objections"
local report = require "moonclave.cli.deploy.report"

local APP = { ["fsm.lua"] = 'require "moonclave.workflows"' }
local OTHER_ENGINE = fsm.files(fsm.bundle(APP))
local REPLAY = "lua_modules/share/lua/5.4/moonclave/workflows/replay.lua"
OTHER_ENGINE[REPLAY] = OTHER_ENGINE[REPLAY] .. "-- another release\n"

-- Returns the findings of a deploy of APP. `running` is nil for a deploy without a dry run.
local function deploy(running, leader_release)
  local bundle = fsm.bundle(APP)
  return {
    report = { warnings = {}, problems = {} },
    app = running and { bundle = fsm.bundle(running) },
    bundle = bundle,
    contents = fsm.files(bundle),
    status = { version = leader_release },
  }
end

local function text(running, is_rollback)
  local found = deploy(running)
  found.is_from_cluster = is_rollback
  found.trial = { rejected = "only the files are compared" }
  report.complete(found)
  return report.text(found)
end

describe("a deploy", function()
  it("names the shipped modules that it replaces", function()
    assert.matches(
      "\nmodules   replaced with this program's: moonclave.workflows$",
      text(OTHER_ENGINE)
    )
    assert.not_matches("\nmodules", text(APP))
    assert.not_matches("\nmodules", text { ["fsm.lua"] = "" })
  end)

  it(
    "says that a rollback brings back the modules of the previous app",
    function()
      assert.matches("\nmodules   replaced with the previous app's: ", text(OTHER_ENGINE, true))
    end
  )

  it("objects to modules from another release than the leader's", function()
    local expected = "moonclave.workflows from this program, .* the leader runs release 99.0.0"
    assert.matches("get " .. expected, objections.list(deploy(OTHER_ENGINE, "99.0.0"))[1])
    assert.matches(expected, objections.list(deploy({ ["fsm.lua"] = "" }, "99.0.0"))[1])
    assert.matches(expected, objections.list(deploy(nil, "99.0.0"))[1])
  end)

  it("takes the leader's release from the status of a follower with another release", function()
    local function objection(follower, leader)
      local found = deploy(OTHER_ENGINE, follower)
      found.status.leader = "n2"
      found.status.configuration =
        { { id = "n1", version = follower }, { id = "n2", version = leader } }
      return objections.list(found)[1]
    end
    assert.is_nil(objection("99.0.0", channel.version))
    assert.matches("the leader runs release 99.0.0", objection(channel.version, "99.0.0"))
  end)

  it("accepts the modules of the leader's release, and those that run already", function()
    assert.same({}, objections.list(deploy(OTHER_ENGINE, channel.version)))
    assert.same({}, objections.list(deploy(APP, "99.0.0")))
  end)
end)
