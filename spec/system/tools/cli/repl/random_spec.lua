-- A short round of scripts/verify/repl, which describes its checks.
local depth = require "support.depth"
local shell = require "support.shell"

describe("the REPL of `dev` and `repl`", function()
  it("survives random inputs, Ctrl-C, an outage and a reset #extra #plain", function()
    local output = shell.must("scripts/verify/repl %d %d 1", depth(100, 2000), depth(1, 4))
    assert.matches(" [1-9]%d* commands done once", output)
  end)
end)
