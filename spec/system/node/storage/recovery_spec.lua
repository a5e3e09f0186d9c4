-- Disaster recovery. The specs run exactly the commands that the tools recommend.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local run = cluster.moonclave

-- Returns the commands of a numbered list, without the comments after them.
local function steps_of(text)
  local steps = {}
  for line in text:gmatch "\n  %d+%. ([^\n]+)" do
    steps[#steps + 1] = (line:gsub("   #.*", ""))
  end
  return steps
end

-- Runs a recommended command that terminates by itself.
local function type_in(line)
  local words = {}
  for word in line:gmatch "%S+" do
    words[#words + 1] = word
  end
  if words[1] == "mv" then
    assert(os.rename(words[2], words[3]))
    return
  end
  assert.are.equal(cluster.program, words[1]) -- the steps name the program as it was called
  local code, text = run(table.unpack(words, 2))
  assert.are.equal(0, code, line .. "\n" .. text)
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
    type_in(steps[1])
    type_in(steps[2])
    local join = steps[3]:match "moonclave start %-%-join 127%.0%.0%.1:(%d+) %-%-id "
    assert.is_truthy(
      join
        and steps[3]:find("--id " .. name .. " ", 1, true)
        and steps[3]:find("--data " .. node.data, 1, true),
      steps[3]
    )
    for other, its in pairs(c.nodes) do
      if its.port == tonumber(join) then c:join(name, other) end
    end
    cluster.eventually(
      "it votes again",
      function() return voters(c, leader) == 3, c:log(name) end
    )
    type_in(steps[4])
    cluster.eventually(name .. " is ready", function() return c:ready(name) end)
    has(c, name, 1, 25)
  end)
end)

describe("a cluster that has permanently lost its majority", function()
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
      type_in(steps[2])
      for i, name in ipairs { "n2", "n3" } do
        local typed = ("moonclave start --join 127.0.0.1:%d --id %s "):format(
          c.nodes.n1.port,
          name
        )
        assert.is_truthy(steps[2 + i]:find(typed, 1, true), text)
        assert.matches(name .. " [^\n]* DIR +# and its other flags", text)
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
