-- Plants a crash on each line of the commands of an app, for the dry run of a deploy to find.
local cluster = require "support.cluster"
local depth = require "support.depth"
local planted = require "support.faults.planted_crashes"

describe("the dry run of a deploy", function()
  cluster.it(
    "stops a crash on each line of the commands in the README",
    function()
      assert.same(
        { planted = 7, ran = 7, missed = {}, commands = 2, claimed = {} },
        planted.measure(planted.APPS[1])
      )
    end
  )

  cluster.it(
    "stops a crash in a command whose work a pending timer would end",
    function()
      assert.same(
        { planted = 11, ran = 11, missed = {}, commands = 4, claimed = {} },
        planted.measure(planted.APPS[2])
      )
    end
  )

  if depth(0, 1) == 0 then return end -- The other apps take minutes.
  it(
    "stops 90% of the crashes on the lines that six apps ran, and names untested commands",
    function()
      local ran, missed = 0, {}
      for _, app in ipairs(planted.APPS) do
        cluster.run(function()
          local result = planted.measure(app)
          assert.same({}, result.claimed, app.path)
          ran = ran + result.ran
          table.move(result.missed, 1, #result.missed, #missed + 1, missed)
        end)
      end
      assert(
        #missed <= 0.1 * ran,
        ("of %d lines, it missed:\n%s"):format(ran, table.concat(missed, "\n"))
      )
    end
  )
end)
