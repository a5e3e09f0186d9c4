-- `moonclave cluster --no-repl` at a terminal: three nodes and their logs without a prompt, all ended by one signal.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local screens = require "support.screen"
local uv = require "luv"

-- Returns the command lines that contain `text`, by pid. Each argument ends with a zero byte.
local function processes_with(text)
  local found, scan = {}, uv.fs_scandir "/proc"
  for name in uv.fs_scandir_next, scan do
    local line = name:find "^%d+$" and cluster.read_file("/proc/" .. name .. "/cmdline") or ""
    if line:find(text, 1, true) then found[tonumber(name)] = line end
  end
  return found
end

describe("moonclave cluster --no-repl", function()
  for _, signal in ipairs { "sigint", "sigterm" } do
    cluster.it("starts nodes that answer, and leaves nothing behind after " .. signal, function()
      local folder = cluster.folder() -- the nodes' data are in a temporary folder within this one
      local screen <close> = screens.open({ cluster.program, "cluster", "examples/counter.lua", "--no-repl" },
        { columns = 200, rows = 100, environment = { TMPDIR = folder } })
      screen:expect("\nCtrl%-C ends it%.", 60000)

      local ids, parent, data_flag = {}, nil, "\0--data=" .. folder .. "/"
      for pid, line in pairs(processes_with(data_flag)) do
        local address = line:match "%-%-addr=([%d.:]+)"
        local client <close> = assert(moonclave.connect { addresses = { address }, session = false })
        ids[#ids + 1] = assert(client:status { address = address }).id
        parent = math.tointeger(tonumber(cluster.read_file("/proc/" .. pid .. "/stat"):match "^%d+ %b() %a (%d+)"))
      end
      table.sort(ids)
      assert.same({ "n1", "n2", "n3" }, ids)
      assert.is_nil(screen:text():find "#%d+>%s*$") -- no prompt

      uv.kill(parent, signal)
      assert.equal(0, screen:ended())
      assert.same({}, processes_with(data_flag))
      assert.is_nil(uv.fs_scandir_next(uv.fs_scandir(folder)))
      cluster.remove(folder)
    end)
  end
end)

describe("moonclave cluster", function()
  cluster.it("opens its prompt if the config file names a secret", function()
    cluster.in_folder(function(folder)
      cluster.write_file(folder .. "/secret", select(2, cluster.moonclave "secret"))
      uv.fs_chmod(folder .. "/secret", tonumber("600", 8))
      cluster.write_file(folder .. "/node.lua", ("return { secret_file = %q }"):format(folder .. "/secret"))
      local screen <close> = screens.open({ cluster.program, "cluster", "examples/counter.lua", "--nodes=1",
        "--config=" .. folder .. "/node.lua" }, { columns = 200, rows = 100, environment = { TMPDIR = folder } })
      screen:expect("#%d+>", 60000)
    end)
  end)
end)
