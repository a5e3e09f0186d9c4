-- `moonclave dev` in a terminal: three nodes that one signal stops, and the faults that its
-- REPL can inject.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local screens = require "support.clients.screen"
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

describe("moonclave dev --no-repl", function()
  for _, signal in ipairs { "sigint", "sigterm" } do
    cluster.it(
      "starts nodes that answer, and leaves nothing behind after " .. signal,
      function()
        local folder = cluster.folder() -- the nodes' data are in a temporary folder within this one
        local screen <close> = screens.open(
          { cluster.program, "dev", "--no-open", "examples/counter.lua", "--no-repl" },
          {
            columns = 200,
            rows = 100,
            environment = { TMPDIR = folder, MOONCLAVE_INSECURE = "" },
          }
        )
        screen:expect("Ctrl%-C to stop%.", 60000)

        local ids, parent, data_flag = {}, nil, "\0--data=" .. folder .. "/"
        for pid, line in pairs(processes_with(data_flag)) do
          local address = line:match "%-%-addr=([%d.:]+)"
          local client <close> =
            assert(moonclave.connect { addresses = { address }, session = false })
          ids[#ids + 1] = assert(client:status { address = address }).id
          parent = math.tointeger(
            tonumber(cluster.read_file("/proc/" .. pid .. "/stat"):match "^%d+ %b() %a (%d+)")
          )
        end
        table.sort(ids)
        assert.same({ "n1", "n2", "n3" }, ids)
        assert.is_nil(screen:text():find "#%d+>%s*$") -- no prompt

        uv.kill(parent, signal)
        assert.equal(0, screen:ended())
        assert.same({}, processes_with(data_flag))
        assert.is_nil(uv.fs_scandir_next(uv.fs_scandir(folder)))
        cluster.remove(folder)
      end
    )
  end

  cluster.it(
    "becomes ready although a command that it tries as an example does not end #extra",
    function()
      cluster.in_folder(function(folder)
        local app = folder .. "/slow.lua"
        cluster.write_file(
          app,
          "return { commands = { spin = function() while true do end end } }"
        )
        local steps = "--command-steps-max=100000000000"
        local screen <close> = screens.open(
          { cluster.program, "dev", "--no-open", app, "--no-repl", "--nodes=1", steps },
          { columns = 200, rows = 100, environment = { TMPDIR = folder } }
        )
        screen:expect("Ctrl%-C to stop%.", 60000)
        screen:type "\3"
        assert.equal(0, screen:ended())
      end)
    end
  )

  cluster.it("quotes the paths in the commands that it suggests", function()
    cluster.in_folder(function(folder)
      local secret, config = folder .. "/Ann's secret", folder .. "/Ann's node.lua"
      cluster.write_file(secret, select(2, cluster.moonclave "secret"))
      uv.fs_chmod(secret, tonumber("600", 8))
      cluster.write_file(config, ("return { secret_file = %q }"):format(secret))
      local screen <close> = screens.open(
        { cluster.program, "dev", "--no-open", "examples/kv", "--no-repl", "--config", config },
        { columns = 1000, rows = 100, environment = { TMPDIR = folder } }
      )
      screen:expect("Ctrl%-C to stop%.", 60000)

      uv.kill(next(processes_with("\0--data=" .. folder .. "/")), "sigkill")
      local text = screen:expect "%-%-peers="
      local function value_of(pattern)
        return (select(2, cluster.execute("sh", { "-c", "printf %s " .. text:match(pattern) })))
      end
      assert.same(
        { secret, "--config=" .. config },
        { value_of "%-%-secret%-file (.-)%)", value_of "(%S*%-%-config=.-) %-%-peers" }
      )
    end)
  end)
end)

describe("moonclave dev", function()
  cluster.it(
    "has a REPL that pages the state, and kills, pauses and partitions nodes with a secret",
    function()
      cluster.in_folder(function(folder)
        cluster.write_file(folder .. "/secret", select(2, cluster.moonclave "secret"))
        uv.fs_chmod(folder .. "/secret", tonumber("600", 8))
        cluster.write_file(
          folder .. "/node.lua",
          ("return { secret_file = %q }"):format(folder .. "/secret")
        )
        local screen <close> = screens.open({
          cluster.program,
          "dev",
          "--no-open",
          "examples/kv",
          "--config=" .. folder .. "/node.lua",
        }, {
          columns = 200,
          rows = 100,
          environment = { TMPDIR = folder, MOONCLAVE_REPL_HISTORY = "" },
        })
        local function ask(text, pattern)
          screen:type(text .. "\n")
          return screen:expect(pattern):match(pattern)
        end
        local first =
          screen:expect("(n%d) leader t%d+ #%d+>$", 60000):match "(n%d) leader t%d+ #%d+>$"
        local hints = screen:text():match "another terminal:\n(.- status %-%-addr [^\n]*)"
        local code, said = cluster.execute("sh", { "-ec", "export no_proxy='*'\n" .. hints })
        assert.equal(0, code, said)
        assert.matches('{"revision":%d+}', said)
        ask('delete{ key = "greeting" } return "de" .. "leted"', "deleted")
        local function other_leads(id)
          return ("n[%s] leader t%%d+ #%%d+>$"):format(("123"):gsub(id:sub(2), ""))
        end
        ask(
          'for i = 10, 39 do put{ key = "k" .. i, value = "v" } end return state.items',
          "keys 1 to 20 of 30; `more`"
        )
        ask("more", "k39 = {[^\n]*\n}\n%-%- keys 21 to 30 of 30\n")
        ask(
          'function stale(id) return get({ key = "k10" }, { node = id, '
            .. 'consistency = "stale" }) or {} end',
          ">$"
        )
        ask(
          "function await(id, v) repeat sleep(0.01) until stale(id).value == v print(id "
            .. '.. " has " .. v) end',
          ">$"
        )

        -- The partitioned node stays isolated after a restart, and still answers clients.
        ask(("old = %q; partition(old)"):format(first), other_leads(first))
        ask(
          'kill(old) start(old) put{ key = "k10", value = "new" } sleep(0.5)',
          first .. " ended by signal 9; start"
        )
        assert.equal(
          "",
          ask('print("it follows <" .. on(old, status).leader .. ">")', "it follows <(%w*)>")
        )
        ask('heal() await(old, "new")', first .. " has new")

        local paused = ask("paused = leader() pause(paused)", "paused (n%d)")
        screen:expect(other_leads(paused))
        ask(
          'put{ key = "k10", value = "newer" } start(paused) await(paused, "newer")',
          paused .. " has newer"
        )
        ask('kill "n7"', "there is no node n7")

        screen:type "members(" -- a node's end is shown above an unfinished input
        local pid, line = next(processes_with("\0--data=" .. folder .. "/"))
        uv.kill(pid, "sigterm")
        screen:expect(line:match "%-%-id=(n%d)" .. " ended with exit code 0;.*> members%($")
        screen:keys "C-c"
        screen:expect "> members%(\n[^\n]*>$"
        ask(
          ('pause "n%d"'):format(line:match "%-%-id=n(%d)" % 3 + 1),
          "paused n%d[^\n]*\n[^\n]*>$"
        )
        screen:keys "C-d"
        assert.equal(0, screen:ended())
        assert.same({}, processes_with(folder .. "/moonclave-cluster-"))
      end)
    end
  )

  cluster.it("has a REPL that finds the app's modules, and adds a node with labels", function()
    cluster.in_folder(function(folder)
      local app = folder .. "/app"
      uv.fs_mkdir(app, tonumber("700", 8))
      cluster.write_file(app .. "/fsm.lua", "return { commands = { ping = function() end } }")
      cluster.write_file(app .. "/place.lua", 'return { zone = "far east" }')
      local screen <close> = screens.open(
        { cluster.program, "dev", "--no-open", app, "--nodes=1" },
        {
          columns = 200,
          rows = 100,
          environment = { TMPDIR = folder, MOONCLAVE_REPL_HISTORY = "" },
        }
      )
      local function ask(text, pattern)
        screen:type(text .. "\n")
        screen:expect(pattern .. ".*>$", 60000)
      end
      screen:expect("n1 leader t%d+ #%d+>$", 60000)
      ask('join "n1"', "the next new node is n2")
      ask('join("n2", { zone = "a,b=c" })', "without commas")
      ask(
        'join("n2", require "place") '
          .. "repeat sleep(0.01) until members()[2] print(members()[2].labels.zone)",
        "far east"
      )
      ask('kill "n2" start "n2" print("ba" .. "ck")', "\nback")
      screen:keys "C-d"
      assert.equal(0, screen:ended())
      assert.same({}, processes_with(folder .. "/moonclave-cluster-"))
    end)
  end)

  cluster.it("survives Ctrl-C before and during reset() #extra", function()
    cluster.in_folder(function(folder)
      local screen <close> = screens.open(
        { cluster.program, "dev", "--no-open", "examples/counter.lua", "--nodes=1" },
        { rows = 100, environment = { TMPDIR = folder, MOONCLAVE_REPL_HISTORY = "" } }
      )
      screen:expect("n1 leader t%d+ #%d+>$", 60000)
      screen:keys "C-c"
      screen:expect "Ctrl%-D or exit ends it"

      screen:type "reset()\n"
      screen:expect("reset%(%).*starting", 60000)

      -- A REPL that gets Ctrl-C while it starts is replaced, so the keys must stop at some point.
      for _ = 1, 30 do
        screen:keys "C-c"
        cluster.sleep(20)
      end
      screen:expect("reset%(%).*starting.*n1 leader t%d+ #%d+>$", 60000)
      screen:keys "C-c"
      screen:expect "reset%(%).*starting.*Ctrl%-D or exit ends it"

      screen:type 'kill "n1" start "n1" print("ba" .. "ck")\n'
      screen:expect("\nback.*>$", 60000)
      screen:keys "C-d"
      assert.equal(0, screen:ended())
    end)
  end)
end)
