-- Short runs of the comparison between examples/consul and a real Consul.
local shell = require "support.shell"

local COMPARE = "lua5.4 examples/consul/spec/compare.lua 500 1 %s"

describe("the comparison with Consul #extra", function()
  if not shell.has "build/consul/bin/consul" then
    return pending "needs Consul, which scripts/deps --all installs if there is micromamba"
  end

  it("finds no difference in examples/consul", function()
    local code, output = shell.run(COMPARE, "examples/consul")
    assert.equal(0, code, output)
    assert.matches("blocking, woken 200.*txn 200.*txn 409.*500 operations", output)
  end)

  it("catches a copy in which a plain write releases the lock", function()
    local folder <close> = shell.folder()
    shell.must("cp examples/consul/*.lua %s", shell.quote(folder.path))
    local path = folder.path .. "/fsm.lua"
    shell.write(path, (shell.read(path):gsub("entry and entry.session, 0", "nil, 0")))
    local code, output = shell.run(COMPARE, shell.quote(folder.path))
    assert.equal(1, code, output)
    assert.matches("the answers to the last request differ", output)
  end)
end)
