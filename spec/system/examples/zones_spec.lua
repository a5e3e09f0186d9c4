-- The tests that examples/zones comes with, run as its README says.
local shell = require "support.shell"

it("the zones example passes its own specs", function()
  local command = 'eval "$(%s env)" && busted --lua=lua5.4 -C examples/zones'
  assert.matches("3 successes / 0 failures / 0 errors", shell.must(command, shell.program))
end)
