-- Plants a crash on each line of the commands of an app, for the dry run of a deploy to find.
local cluster = require "support.cluster"
local depth = require "support.depth"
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

  if depth(0, 1) == 0 then return end -- The other apps take minutes.
  it(
    "stops 80% of the crashes on the lines that five apps ran, and names untested commands",
    function()
      local ran, missed = 0, {}
      for _, app in ipairs(planted.APPS) do
        cluster.run(function()
          local result = planted.measure(app, shell.read(app.path))
          assert.same({}, result.claimed, app.path)
          ran = ran + result.ran
          table.move(result.missed, 1, #result.missed, #missed + 1, missed)
        end)
      end
      assert(
        #missed <= 0.2 * ran,
        ("of %d lines, it missed:\n%s"):format(ran, table.concat(missed, "\n"))
      )
    end
  )
end)
