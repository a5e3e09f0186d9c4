-- moonclave.process, which runs the child processes of commands.
local process = require "moonclave.process"

describe("process.run", function()
  it("passes 128 words from a new coroutine, whose Lua stack is smaller", function()
    local run, words = coroutine.wrap(process.run), { "echo" }
    for i = 2, 128 do
      words[i] = ("%03d"):format(i):rep(240)
    end

    local child = run("/bin/echo", words)
    repeat
      process.wait({ child }, 1)
    until child:ended()
    assert.equal(table.concat(words, " ", 2) .. "\n", child:printed())
  end)
end)
