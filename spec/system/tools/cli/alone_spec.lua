-- The program needs no other file: copied alone into an empty folder, it does everything.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local IN_FOLDER = [[cd "$0" && exec env -i TERM=xterm ./moonclave "$@"]]

describe("the program alone in an empty folder", function()
  local folder
  setup(function()
    folder = shell.folder()
    shell.must("cp '%s' '%s/moonclave'", shell.program, folder.path)
  end)
  teardown(function() folder.remove() end)

  -- Returns the command that runs the program in that folder, and its arguments.
  local function command(arguments)
    return "sh", { "-c", IN_FOLDER, folder.path, table.unpack(arguments) }
  end

  local function alone(...)
    local text = expect.exit(0, cluster.execute(command { ... }))
    return text
  end

  local function node()
    local function wrap(_, _, _, arguments) return command(arguments) end
    local one =
      cluster.new { nodes = 1, app = "examples/kv", wrap = wrap, flags = { "--insecure" } }
    one.nodes.n1.data = "data"
    return one:start(), "127.0.0.1:" .. one.nodes.n1.port
  end

  cluster.it("writes an app, checks it, simulates it and runs a cluster of it", function()
    assert.matches("^created shop:\n", alone("new", "shop"))
    assert.equal(
      "check: 2 files, 0 findings; 200 entries applied alike by three machines\n",
      alone("check", "shop", "--entries=200"):match "\n(check: .*)"
    )
    assert.matches("sim: 2 seeds, 0 violations", alone("sim", "shop", "--seeds=2"), 1, true)
    local process = cluster.process(command {
      "dev",
      "shop",
      "--nodes=1",
      "--data=nodes",
      "--port=" .. cluster.free_port(),
      "--http-port=" .. cluster.free_port(),
    })
    cluster.eventually("the cluster is ready", function()
      local text = cluster.read_file(process.log)
      return process.exited or text:find("Ctrl-C to stop", 1, true), text
    end)
    cluster.signal(process, "sigterm")
    assert.equal(0, cluster.wait(process), cluster.read_file(process.log))
    os.remove(process.log)
  end)

  cluster.it(
    "starts a node with the key-value example, and opens a REPL on it #extra",
    function()
      local one <close>, address = node()
      assert.equal(200, one:http("n1", "PUT", "/kv/a", "1").status)
      assert.equal('"1"\n', alone("repl", address, "--json", "-e", "get{ key = 'a' }.value"))
      -- Each file that is compiled into the program equals the file in the source tree.
      local files =
        shell.must "cd lua && find moonclave -type f ! -name README.md ! -name package.json | sort"
      local read = {
        "repl",
        address,
        "--json",
        "-e",
        ([[
      local all = {}
      for file in ('%s'):gmatch '%%S+' do all[#all + 1] = file .. require('moonclave.library').read(file) end
      return table.concat(all)]]):format(files:gsub("\n", " ")),
      }
      local text = alone(table.unpack(read))
      assert.is_true(#text > 400000, text:sub(1, 1000))
      assert.is_true(text == select(2, cluster.execute(cluster.program, read)))
    end
  )

  cluster.it("reports that other Lua programs need the library as files", function()
    local text = expect.exit(1, cluster.execute(command { "env" }))
    assert.not_matches("traceback", text)
    assert.matches("the test kit is missing (no moonclave.sim in LUA_PATH)", text, 1, true)
  end)
end)

describe("a copy of the program beside a folder named lua", function()
  local folder
  before_each(function()
    folder = shell.folder()
    shell.must("mkdir '%s/bin' && cp '%s' '%s/bin'", folder.path, shell.program, folder.path)
  end)
  after_each(function() folder.remove() end)

  local function run(arguments)
    return shell.must("cd '%s' && env -i bin/moonclave %s 2>&1 || true", folder.path, arguments)
  end

  it("does not take that folder for its own source tree", function()
    shell.write_files(folder.path, { ["lua/moonclave/init.lua"] = "return {}" })
    assert.matches("^moonclave %d", run "version")
  end)

  it("loads modules from there, unless the folder is in one that all users share", function()
    shell.write_files(folder.path, {
      ["lua/neighbour.lua"] = "return {}",
      ["app/fsm.lua"] = "return { commands = { nothing = function() end } }",
      ["app/api.lua"] = 'require "neighbour" return {}',
    })
    local missing = "module 'neighbour' not found"
    assert.not_matches(missing, run "check app --entries=1", 1, true)

    shell.must("chmod 1777 '%s'", folder.path)
    assert.matches(missing, run "check app --entries=1", 1, true)
  end)
end)
