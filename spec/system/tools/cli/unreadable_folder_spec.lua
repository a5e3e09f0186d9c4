-- A folder that can be opened but not listed must not be taken for an empty one.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local uv = require "luv"

local FSM = "return { commands = {} }"

-- Returns a program and its arguments, with which each thread's first listing of `folder` fails.
local function with_fault(folder, arguments)
  return "strace",
    {
      "-Df",
      "-o/dev/null",
      "-ELSAN_OPTIONS=detect_leaks=0", -- The leak check cannot run in a traced process.
      "-P" .. folder,
      "-einject=getdents64:error=EIO:when=1",
      cluster.program,
      table.unpack(arguments),
    }
end

describe("an error while a folder is listed #extra", function()
  cluster.it("does not leave files out of an app", function()
    local app <close> = shell.folder()
    shell.write_files(app.path, { ["fsm.lua"] = FSM, ["public/index.html"] = "hello" })
    local code, text = cluster.execute(with_fault(app.path .. "/public", { "check", app.path }))
    assert.matches("cannot read .*/public: Input/output error", text)
    assert.not_equal(0, code)
  end)

  cluster.it("stops a recovery, whose copy of the folder would be incomplete", function()
    local c <close> = cluster.new { nodes = 2 }
    c:start()
    c:leader()
    c:kill("n1", "n2")

    local data = c.nodes.n1.data
    local recover = { "repair", "recover", data, "--yes" }
    local text = expect.exit(74, cluster.execute(with_fault(data, recover)))
    assert.matches("cannot be read: Input/output error", text)
    assert.is_nil(uv.fs_stat(data .. ".before-recovery"))
  end)

  cluster.it("does not let a purge finish with files left over", function()
    local function wrap(self, _, _, arguments) return with_fault(self.nodes.n1.data, arguments) end
    local c <close> = cluster.new { nodes = 1, wrap = wrap }
    c:start()
    c:leader()

    local data = c.nodes.n1.data
    shell.write(data .. "/divergence-last.json", "{}")
    assert.equal(200, c:http("n1", "POST", "/v1/admin/purge", "{}").status)
    cluster.eventually("the purge", function() return uv.fs_stat(data .. "/purged") end)
    assert.is_nil(uv.fs_stat(data .. "/divergence-last.json"))
  end)
end)
