-- The first app of scripts/verify/planted-crashes.
local cluster = require "support.cluster"
local planted = require "support.planted_crashes"
local shell = require "support.shell"

describe("the dry run of a deploy", function()
  cluster.it("stops a crash on each line of the commands in the README", function()
    local app = planted.APPS[1]
    assert.same(
      { planted = 7, ran = 7, missed = {}, commands = 2, claimed = {} },
      planted.measure(app, shell.read(app.path))
    )
  end)
end)
