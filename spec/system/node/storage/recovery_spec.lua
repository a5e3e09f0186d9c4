-- Disaster recovery. The specs run exactly the commands that the tools recommend.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local shell = require "support.shell"
local uv = require "luv"
local run = cluster.moonclave

-- Returns the commands of a numbered list. Each follows its number, or has a line of its own.
local function steps_of(text)
  local steps = {}
  for line in text:gsub("(\n  %d+%. )[^\n]*:\n +", "%1"):gmatch "\n  %d+%. ([^\n]+)" do
    steps[#steps + 1] = line
  end
  return steps
end

-- Runs a recommended command in a shell, without the variables that would complete it.
local function type_in(c, line)
  local code = 'unset MOONCLAVE_INSECURE MOONCLAVE_SECRET_FILE; cd "$0"; %s\n'
    .. "status=$?; echo $! >>pids; exit $status"
  expect.exit(0, cluster.execute("/bin/sh", { "-c", code:format(line), c.folder }))
end

-- Returns a value that kills the nodes which type_in has started, when it is closed.
local function typed_nodes(c)
  local function close()
    for pid in cluster.read_file(c.folder .. "/pids"):gmatch "%d+" do
      uv.kill(tonumber(pid), "sigkill")
    end
  end
  return setmetatable({}, { __close = close })
end

local function await_ready(c, name)
  cluster.eventually(name .. " is ready", function()
    local response = c:http(name, "GET", "/readyz")
    return response and response.status == 200, c:log(name)
  end)
end

local function put(c, name, from, to)
  for i = from, to do
    assert.are.equal(200, assert(c:http(name, "PUT", "/kv/k" .. i, "v" .. i)).status)
  end
end

local function has(c, name, from, to)
  for i = from, to do
    assert.are.equal("v" .. i, assert(c:http(name, "GET", "/kv/k" .. i)).body)
  end
end

local function voters(c, name)
  local _, text = run("member", "list", "--addr", c:address(name))
  return select(2, text:gsub(" voter ", ""))
end

describe("a follower whose data was damaged while it was down", function()
  cluster.it("explains why it does not start, and the steps from doctor restore it", function()
    local c <close> = cluster.started()
    put(c, "n1", 1, 20)
    local leader = c:leader()
    local name = leader == "n2" and "n3" or "n2"
    local node = c.nodes[name]
    c:kill(name)
    local wal = node.data .. "/moonclave.db-wal"
    local bytes = cluster.read_file(wal)
    cluster.write_file(wal, bytes:sub(1, 5000) .. "\255\254\253" .. bytes:sub(5004))
    put(c, leader, 21, 25)

    c:launch(name)
    assert.are.equal(70, (cluster.wait(node.process)))
    assert.is_truthy(
      c:log(name):find("`moonclave repair doctor " .. node.data .. "`", 1, true),
      c:log(name)
    )
    local text = expect.exit(70, run("repair", "doctor", node.data))
    assert.is_truthy(
      text:find("moonclave.db-wal: offset 4152: the file is damaged there", 1, true),
      text
    )
    assert.is_truthy(text:find("none of that is lost", 1, true), text)

    local steps = steps_of(text)
    assert.are.equal(4, #steps, text)
    local _ <close> = typed_nodes(c)
    for i = 1, 3 do
      type_in(c, steps[i])
    end
    cluster.eventually(
      "it votes again",
      function() return voters(c, leader) == 3, c:log(name) end
    )
    type_in(c, steps[4])
    await_ready(c, name)
    has(c, name, 1, 25)
  end)
end)

describe("a cluster that has permanently lost its majority", function()
  cluster.it(
    "is started again by the printed commands, with its secret and its flags",
    function()
      local c <close> = cluster.new { nodes = 2 }
      local secret, n1, n2 = c.folder .. "/the secret", c.nodes.n1, c.nodes.n2
      shell.must("umask 077; %s secret >%s", cluster.program, shell.quote(secret))
      c.flags = { "--secret-file=" .. secret, "--label=rack=it's 7", "--clients-max=77" }
      c.app = false
      c:launch()
      local function tool(name, ...)
        local words = { ... }
        table.move(
          { "--addr", c:address(name), "--secret-file", secret },
          1,
          4,
          #words + 1,
          words
        )
        return run(table.unpack(words))
      end
      local function await(name, pattern, ...)
        local words = { ... }
        cluster.eventually(pattern, function()
          local _, text = tool(name, table.unpack(words))
          return text:find(pattern), text .. c:log(name)
        end)
      end
      await("n1", "leader", "member", "list")
      expect.exit(0, tool("n1", "deploy", "examples/kv", "--first", "--yes"))
      for _, name in ipairs(c.names) do
        await_ready(c, name)
      end
      await("n1", "it's 7.*it's 7", "member", "list")
      c:stop("n2", "n1")

      local _ <close> = typed_nodes(c)
      local steps = steps_of(
        expect.exit(0, run("repair", "recover", n1.data, "--yes", "--compare", n2.data))
      )
      assert.equal(3, #steps)
      type_in(c, steps[1]) -- Nothing waits between the steps, as if they were pasted together.
      type_in(c, steps[2])
      type_in(c, steps[3])
      await_ready(c, "n2")
      await("n2", "77", "config", "get", "clients_max")
      await("n2", "it's 7.*it's 7", "member", "list")
      assert.equal(401, c:http("n2", "GET", "/v1/status").status)
    end
  )

  cluster.it(
    "is rebuilt from the survivor with all its data, and the lost nodes cannot return",
    function()
      local c <close> = cluster.started { flags = { "--trailing-entries=0" } }
      put(c, "n1", 1, 30)
      cluster.eventually("n1 has all of it", function()
        local status = c:status("n1")
        return tonumber(status:match '"applied_index":(%d+)') >= 32
      end)
      -- The log is empty after the snapshot, so all data must come from the snapshot.
      assert.are.equal(0, (run("snapshot", "--addr", "127.0.0.1:" .. c.nodes.n1.port)))
      c:kill("n1", "n2", "n3")
      cluster.remove(c.nodes.n2.data)
      assert(os.rename(c.nodes.n3.data, c.nodes.n3.data .. ".lost"))

      local data = c.nodes.n1.data
      local code, text = run("repair", "doctor", data)
      assert.are.equal(0, code, text) -- doctor also checks the snapshot's tree hashes
      text = expect.exit(0, run("repair", "recover", data, "--yes", "--id", "n1"))
      local steps = steps_of(text)
      assert.are.equal(4, #steps, text)
      assert.is_truthy(
        steps[1]:find("moonclave start --id n1 --addr 127.0.0.1:" .. c.nodes.n1.port, 1, true),
        text
      )
      c:start("n1")
      has(c, "n1", 1, 30)
      put(c, "n1", 31, 35)
      type_in(c, steps[2])
      for i, name in ipairs { "n2", "n3" } do
        local typed = ("moonclave start --join 127.0.0.1:%d --id %s "):format(
          c.nodes.n1.port,
          name
        )
        assert.is_truthy(steps[2 + i]:find(typed, 1, true), text)
        local distance = c.nodes[name].port - c.nodes.n1.port
        local port = c.nodes.n1.http_port + distance
        local flag = ("--http-port %s "):format(port > 0 and port < 65536 and port or "PORT")
        assert.matches(flag, steps[2 + i], 1, true)
        c:join(name, "n1")
      end
      cluster.eventually("both vote", function() return voters(c, "n1") == 3 end)
      for _, name in ipairs { "n2", "n3" } do
        cluster.eventually(name .. " is ready", function() return c:ready(name) end)
        has(c, name, 1, 35)
      end

      -- A lost node returns with its old folder, although a new n3 has joined.
      c:kill("n3")
      local lost = c.nodes.n3
      local new_data = lost.data
      lost.data, lost.join = lost.data .. ".lost", nil
      c:launch("n3")
      for _, name in ipairs { "n1", "n3" } do
        cluster.eventually(
          name .. " says what happened",
          function()
            return c:log(name):find("the cluster was recovered without n3", 1, true),
              c:log(name)
          end
        )
      end
      cluster.eventually(
        "n1 rejects it",
        function()
          return pcall(
            reader.contains,
            c:log "n1",
            [[
            WARN net rejected n3 at 127.0.0.1:5003: the cluster was recovered without n3, which
            still belongs to the old cluster (91738bfd3b26c530; n1 is of 7734ca4b24f0e93b).
            Keep its data folder, which may have writes that the recovered cluster lacks]]
          )
        end
      )
      put(c, "n1", 36, 40)
      assert.are.equal(2, (cluster.wait(lost.process)))
      lost.data = new_data
      c:start("n3")
      has(c, "n3", 1, 40)
    end
  )
end)

describe("an entry that crashes every process", function()
  local APP = [[
    return {
      init = function() return { done = 0 } end,
      commands = {
        count = function(state) state.done = state.done + 1 return state.done end,
        burn = function() while true do end end,
      },
      queries = { done = function(state) return state.done end },
    }]]

  cluster.it("halts the node, and can be skipped with `repair skip`", function()
    local c <close> = cluster.new {
      nodes = 1,
      app = false,
      exact_indexes = true,
      flags = { "--command-steps-max=100000000000" },
    }
    c.app = c.folder .. "/burn.lua"
    cluster.write_file(c.app, APP)
    c:start()
    local function count() return assert(c:http("n1", "POST", "/v1/command/count", "{}")).body end
    assert.are.equal("1", count())
    local archive = c.folder .. "/archive"
    local archiver = cluster.process(
      cluster.program,
      { "backup", "--follow", archive, "--addr", c:address "n1" },
      { log = archive .. ".log" }
    )
    local _ <close> = setmetatable({}, {
      __close = function()
        cluster.signal(archiver, "sigkill")
        cluster.wait(archiver)
      end,
    })
    cluster.eventually(
      "an archive begins",
      function() return cluster.read_file(archiver.log):find "snapshot at" end
    )
    cluster.spawn(function() c:http("n1", "POST", "/v1/command/burn", "{}") end)
    -- The node answers no requests during the loop, but the file `applying` says which entry it is
    -- applying.
    local page = c.nodes.n1.data .. "/applying"
    local function burning()
      local bytes = cluster.read_file(page)
      return #bytes == 4096 and string.unpack("<I8", bytes, 9) == 4
    end
    for start = 1, 2 do
      cluster.eventually("it applies the entry", function()
        -- The file may still be from the previous run.
        local _, runs = c:log("n1"):gsub("leads in term", "")
        return runs == start and burning()
      end)
      c:kill "n1"
      c:launch "n1"
    end
    cluster.eventually("it has halted", function()
      local status = c:status "n1"
      return status and status:find('"halted_at":4', 1, true), c:log "n1"
    end)
    assert.is_truthy(c:log("n1"):find("entry 4, of type command, crashed this node", 1, true))
    reader.contains(
      c:log "n1",
      [[
      ERROR host entry 4711, of type command, crashed this node while it was applied, 2 times in
      a row: it continues without applying. Give it what it lacks (memory?), stop it gracefully
      and start it again, which tries again; or, where every node dies of it, `moonclave repair
      skip 4711`]]
    )
    assert.same(
      { 0, "1\n" },
      { cluster.moonclave("repl", c.nodes.n1.data, "-e", "state.done") }
    )
    assert.are.equal(503, assert(c:http("n1", "GET", "/readyz")).status)
    assert.are.equal(503, assert(c:http("n1", "POST", "/v1/command/count", "{}")).status)
    local health_code, health = cluster.moonclave("health", "--addr", c:address "n1")
    assert.are.equal(3, health_code, health)
    assert.matches(
      "^unavailable: the leader cannot serve commands: n1 has stopped applying",
      health
    )
    local address = "127.0.0.1:" .. c.nodes.n1.port
    local _, text = run("status", "--addr", address)
    assert.is_truthy(
      text:find("n1 has stopped applying entries: it crashed twice on entry 4", 1, true),
      text
    )

    local code
    code, text = run("repair", "skip", "3", "--addr", address)
    assert.are.equal(1, code)
    assert.is_truthy(text:find("n1 refuses: it has applied that entry", 1, true), text)
    code, text = run("repair", "skip", "9", "--yes", "--addr", address)
    assert.are.equal(1, code)
    assert.is_truthy(text:find("no member has halted before entry", 1, true), text)
    assert.are.equal(2, (run("repair", "skip", "many", "--addr", address)))
    code, text = reader.command(
      "failures",
      "moonclave repair skip",
      function(line) return line:gsub("%d+", { ["4711"] = 4, ["5001"] = c.nodes.n1.port }) end
    )
    assert.are.same({ 0, "entry 4 is skipped" }, { code, text:match "[^\n]*" })
    cluster.eventually("it is ready", function() return c:ready "n1" end)
    assert.are.equal("2", count())
    c:kill "n1"
    c:start "n1"
    assert.are.equal("3", count())
    cluster.eventually(
      "the archive has the skip, without which a replay would never end",
      function()
        return select(2, cluster.execute("ls", { archive })):find "%.skip",
          cluster.read_file(archiver.log)
      end
    )
    cluster.eventually("a restore from the archive skips it, too", function()
      local _, restored = run("restore", archive, "--to=latest", "--verify")
      return restored:find("hash " .. c:status("n1"):match '"state_hash":"(%x+)"'), restored
    end)
  end)
end)
