-- `moonclave health`, which prints one line and sets an exit code, and `moonclave events`, which
-- prints events as they happen.
local base = require "native.base"
local cluster = require "support.cluster"
local expect = require "support.expect"
local http = require "native.http"
local uv = require "luv"
local moonclave = cluster.moonclave

local function health(c, ...)
  local list = {}
  for i, name in ipairs { ... } do
    list[i] = c:address(name)
  end
  return moonclave("health", "--addr", table.concat(list, ","))
end

local function others(c, leader) return table.unpack(c:others(leader)) end

describe("moonclave health", function()
  cluster.it("notes that the nodes have different limits on the size of a request", function()
    local c <close> = cluster.started()
    local function set(name, setting)
      expect.exit(0, moonclave("config", "set", setting, "--addr", c:address(name)))
    end
    set("n2", "disk_reserve_bytes=32MiB")
    assert.not_matches("differ", (expect.exit(0, health(c, "n1"))))

    set("n2", "entry_bytes_max=4MiB")
    local text = expect.exit(0, health(c, "n1"))
    assert.matches("^healthy: .*entry_bytes_max is 2MiB on n1, n3 and 4MiB on n2", text)

    c:kill "n2"
    c:leader "n2"
    assert.not_matches("entry_bytes_max", (select(2, health(c, "n1"))))
  end)

  cluster.it(
    "says whether the cluster can lose a server, and why not, through any node",
    function()
      local c <close> = cluster.started()
      local leader = c:leader()
      local one, two = others(c, leader)
      for _, name in ipairs(c.names) do
        local code, text = health(c, name)
        assert.same({ 0, "healthy: 3 of 3 voters, survives the loss of 1\n" }, { code, text })
      end
      local answer = c:http(one, "GET", "/v1/health")
      assert.equal(200, answer.status)
      assert.matches(
        '"text":"healthy: as far as ' .. one .. " can tell; " .. leader .. " leads",
        answer.body
      )
      assert.matches('"survives":1', c:http(leader, "GET", "/v1/health").body)

      c:kill(one)
      for _, name in ipairs { leader, two } do -- the first answer after the kill
        assert.matches('"state":"degraded"', c:http(name, "GET", "/v1/health").body, 1, true)
      end
      assert.matches("^degraded: 2 of 3 voters", expect.exit(1, health(c, two)))
      cluster.eventually("degraded", function()
        local code, text = health(c, one, two) -- the first does not respond, the second does
        return code == 1 and text:match(
          "^degraded: 2 of 3 voters, no further failure can be survived: "
            .. one
            .. " silent for %d+%.%d s\nremedy: check_machine%. "
            .. "[^\n]*problems/check_machine`%.\n"
            .. ("next: [^\n]*\n  moonclave member remove %s"):format(one)
            .. (" %%-%%-addr %s,%s\n"):format(c:address(one), c:address(two))
            .. ("  moonclave start %%-%%-join %s %%-%%-id %s [^\n]* &\n$"):format(
              c:address(leader),
              one
            )
        ),
          text
      end)
      local text = expect.exit(1, moonclave("health", "--json", "--addr", c:address(leader)))
      local value = base.unpack(assert(http.json_to_value(text)))
      assert.same(
        { "degraded", 0, 3, 2, "silent" },
        { value.state, value.survives, value.voters, value.voters_good, value.why }
      )
      assert.same(
        { one, "silent", true },
        { value.problems[1].id, value.problems[1].code, value.problems[1].disables }
      )
      assert.same(
        { "check_machine", "check_machine" },
        { value.remedy, value.problems[1].remedy }
      )
      assert.matches(
        '\nmoonclave_problems{code="silent",remedy="check_machine",severity="warning"} 1\n',
        c:http(leader, "GET", "/metrics").body
      )
      for _, server in ipairs(value.servers) do
        assert.equal(server.id ~= one, server.good)
      end

      c:kill(two)
      for _, words in ipairs { { "remove", one, "--yes" }, { "label", leader, "rack=1" } } do
        text = select(
          2,
          moonclave("member", words[1], words[2], words[3], "--addr", c:address(leader))
        )
        assert.matches(
          "nothing was changed: n%d, n%d of the 3 voters do not respond.*help repair recover`",
          text
        )
      end
      cluster.eventually("unavailable", function()
        local status, output = health(c, leader)
        return status == 3 and output:match "^unavailable: no leader for %d+%.%d s", output
      end)
      text = expect.exit(0, moonclave("status", "--json", "--addr", c:address(leader)))
      local states = {}
      for _, member in ipairs(base.unpack(assert(http.json_to_value(text))).members) do
        states[member.id] = member.state
      end
      assert.same({ [leader] = "follower", [one] = "unknown", [two] = "unknown" }, states)
      assert.equal(503, c:http(leader, "GET", "/v1/health").status)
      assert.equal(200, c:http(leader, "GET", "/healthz").status)
      c:kill(leader)
      text = expect.exit(3, health(c, one, two))
      assert.matches("^unavailable: no node responds: ", text)
      text = expect.exit(3, cluster.moonclave("health", "--json", "--addr", c:address(leader)))
      assert.matches(
        '"problems":[],"remedy":"check_machine","state":"unavailable"',
        text,
        1,
        true
      )

      c:start()
      cluster.eventually("healthy again", function()
        local now, output = health(c, "n1", "n2", "n3")
        return now == 0, output
      end)
    end
  )

  cluster.it("reports a single voter as degraded", function()
    local c <close> = cluster.started { nodes = 1 }
    local code, text = health(c, "n1")
    assert.same({
      1,
      "degraded: 1 of 1 voters, no failure can be survived: that takes at least three voters\n"
        .. "remedy: add_capacity. Add the disk space, memory, workers or voters that are lacking. "
        .. "See `moonclave help problems/add_capacity`.\n"
        .. "next: Add nodes until there are three. FLAGS are the other settings in the members' "
        .. "commands or config files, such as --tls-cert, --tls-key, --public-http and "
        .. "--app-secrets:\n  moonclave start --join "
        .. c:address "n1"
        .. " --id ID --addr HOST:PORT --http-port PORT --data DIR "
        .. "--insecure FLAGS >>ID.log 2>&1 &\n",
    }, { code, text })
  end)

  cluster.it("skips a process that hangs, and exits with code 3 if no node responds", function()
    local port, hangs = cluster.free_port(), uv.new_tcp()
    assert(hangs:bind("127.0.0.1", port) and hangs:listen(1, function() end))
    local code, text = moonclave("health", "--addr", ("127.0.0.1:%d,127.0.0.1:1"):format(port))
    hangs:close()
    assert.equal(3, code, text)
    assert.matches("^unavailable: no node responds: ", text)
  end)

  cluster.it("asks the peers of a config file that has no address", function()
    cluster.in_folder(function(folder)
      for _, peers in ipairs {
        '{ "a=127.0.0.1:1", "b=127.0.0.1:2" }',
        '"a=127.0.0.1:1,b=127.0.0.1:2"',
      } do
        require("support.shell").write(
          folder .. "/node.lua",
          "return { peers = " .. peers .. " }"
        )
        local _, text = moonclave("health", "--config", folder .. "/node.lua")
        assert.matches("responds: 127.0.0.1:1%D.*127.0.0.1:2%D", text)
      end
    end)
  end)

  cluster.it("rejects invalid arguments with exit code 2", function()
    for _, row in ipairs {
      { "health", "--addr", "nowhere" },
      { "health", "--what" },
      { "events", "--type", "x" },
      { "events", "--once", "--new" },
      { "events", "--addr", ":x" },
    } do
      local text = expect.exit(2, moonclave(table.unpack(row)))
      assert.matches("^moonclave: ", text)
    end
    local code = moonclave("events", "--addr", "127.0.0.1:1")
    assert.equal(1, code)
  end)
end)

describe("moonclave events", function()
  cluster.it("documents every event type in its help", function()
    local _, help = moonclave("help", "events")
    for _, kind in ipairs(base.event_types "") do
      assert(help:find("%f[%l_]" .. kind .. "%f[^%l_]"), kind .. " is not in the help")
    end
  end)

  cluster.it(
    "prints past events and then new ones, and resumes when the node restarts",
    function()
      local c <close> = cluster.started()
      local leader = c:leader()
      local watched, other = others(c, leader)
      local text = expect.exit(0, moonclave("events", "--once", "--addr", c:address(watched)))
      assert.matches(
        "^%d%d%d%d%-%d%d%-%d%dT[%d:.]+Z "
          .. watched
          .. " started address="
          .. c:address(watched),
        text
      )
      assert.matches(" leader leader=" .. leader .. " role=follower term=%d+\n", text)
      assert.matches(' configuration index=0 learners=%[%] voters=%["n1","n2","n3"%]\n', text)

      local follower = cluster.process(
        cluster.program,
        { "events", "--type", "leader,started", "--json", "--addr", c:address(watched) }
      )
      local new =
        cluster.process(cluster.program, { "events", "--new", "--addr", c:address(watched) })
      cluster.eventually(
        "what was",
        function() return cluster.read_file(follower.log):match '"leader":"n' end
      )
      cluster.eventually("--new listens", function()
        -- A failover can finish before the command has connected.
        c:http(watched, "PUT", "/kv/a", "1")
        c:http(watched, "POST", "/v1/admin/snapshot")
        return cluster.read_file(new.log):find "snapshot_taken"
      end)
      c:kill(leader)
      cluster.eventually("what happens", function()
        local output = cluster.read_file(follower.log)
        return output:match('"leader":"' .. watched) or output:match('"leader":"' .. other),
          output
      end)
      cluster.eventually(
        "what is new",
        function() return cluster.read_file(new.log):match " leader leader=n" end
      )
      assert.is_nil(cluster.read_file(new.log):find("started", 1, true))
      c:start(leader)
      c:kill(watched)
      cluster.eventually(
        "that it is gone",
        function() return cluster.read_file(follower.log):find(": retrying", 1, true) end
      )
      c:start(watched)
      cluster.eventually("that it is back", function()
        local output = cluster.read_file(follower.log)
        local starts = select(2, output:gsub('"type":"started"', ""))
        return output:find("the node has restarted", 1, true) and starts == 2, output
      end)
      for _, process in ipairs { follower, new } do
        cluster.signal(process, "sigterm")
        cluster.wait(process)
        os.remove(process.log)
      end
    end
  )
end)
