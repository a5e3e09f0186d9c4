-- moonclave.sockets, which opens the ports and relays of a local cluster.
local shell = require "support.shell"

describe("sockets.listen", function()
  it("says that the process has too many open files", function()
    local script = [[
      local sockets = require "moonclave.sockets"
      local function exhaust()
        local socket, why = sockets.listen("127.0.0.1", 0)
        if not socket then return print(why) end
        exhaust()
        sockets.close(socket)
      end
      exhaust()
    ]]
    local output = shell.must("ulimit -n 32 && lua5.4 -e %s", shell.quote(script))
    assert.matches("Too many open files", output)
  end)
end)
