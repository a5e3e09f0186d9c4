-- Pages of the guide and the examples' READMEs, line by line: each command must print what the page
-- shows. Only the ports are replaced.
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local uv = require "luv"

-- Without `--all`, only these READMEs are followed.
local QUICK = { consul = true, locks = true, orders = true, queue = true }

describe("the commands of", function()
  cluster.it("the installation guide print the version that it describes", function()
    local someone <close> = reader.new(uv.cwd())
    assert.equal(1, someone:follow "src/guide/install.md")
  end)

  cluster.it("the README of chat print the output that it shows #extra", function()
    local someone <close> = reader.new(uv.cwd())
    local _ <close> = setmetatable({}, { __close = function() uv.os_unsetenv "LOGIN_KEY" end })
    uv.os_setenv("LOGIN_KEY", select(2, cluster.moonclave "secret"))
    assert.equal(6, someone:follow "examples/chat/README.md")
  end)

  for _, name in ipairs {
    "locks",
    "bank",
    "billing",
    "warehouse",
    "leaderboard",
    "queue",
    "orders",
    "quota",
    "scheduler",
    "consul",
    "streams",
    "mcp",
  } do
    local title = ("the README of %s print the output that it shows"):format(name)
    cluster.it(title .. (QUICK[name] and "" or " #extra"), function()
      local someone <close> = reader.new(uv.cwd())
      assert.is_true(someone:follow(("examples/%s/README.md"):format(name)) > 2)
    end)
  end
end)
