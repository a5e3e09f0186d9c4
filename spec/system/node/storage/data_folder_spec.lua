-- Data folders that people have tampered with: truncated, replaced with an old copy, or deleted
-- while the node runs. Nothing is lost silently: either all data is there, or the node stops and
-- says what to do.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local run = cluster.moonclave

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

local function copy(from, to)
  assert(os.execute(("rm -rf '%s' && cp -a '%s' '%s'"):format(to, from, to)))
end

describe("a data folder", function()
  cluster.it("loses nothing if its WAL is truncated after a graceful stop", function()
    local c <close> = cluster.started { nodes = 1 }
    put(c, "n1", 1, 60)
    c:stop("n1")
    local wal = c.nodes.n1.data .. "/moonclave.db-wal"
    local bytes = cluster.read_file(wal)
    cluster.write_file(wal, bytes:sub(1, #bytes // 10))
    c:start()
    has(c, "n1", 1, 60)
  end)

  cluster.it("with entries in its journal can be read by log, doctor and recover", function()
    local c <close> = cluster.started { nodes = 2 }
    put(c, "n1", 1, 60)
    c:kill("n1", "n2")
    local data = c.nodes.n1.data
    local bytes = cluster.read_file(data .. "/journal-0")
    local at = assert(bytes:find("v60", 1, true))
    assert.matches('"v1".*"v59".*"v60"', expect.exit(0, run("inspect", "log", data)))
    expect.exit(0, run("repair", "doctor", data, "--alone"))

    -- Damage a byte in the last batch.
    cluster.write_file(data .. "/journal-0", bytes:sub(1, at) .. "7" .. bytes:sub(at + 2))
    assert.matches(
      "journal%-0: .*offset %d+",
      expect.exit(70, run("repair", "doctor", data, "--alone"))
    )
    c:launch "n1"
    assert.are.equal(70, (cluster.wait(c.nodes.n1.process)))

    cluster.write_file(data .. "/journal-0", bytes)
    expect.exit(0, run("repair", "recover", data, "--yes"))
    assert.matches('"v60"', expect.exit(0, run("inspect", "log", data .. ".before-recovery")))
    c:start "n1"
    has(c, "n1", 1, 60)
  end)

  -- A power loss just after a write leaves the watermark as it was before that write.
  local function lose_power_and_rot(c, name, write, ...)
    local data = c.nodes[name].data
    local watermark = cluster.read_file(data .. "/acknowledged")
    put(c, name, write, write)
    c:kill(...)
    cluster.write_file(data .. "/acknowledged", watermark)
    local bytes = cluster.read_file(data .. "/journal-0")
    local padding = assert(bytes:find("v" .. write, 1, true)) + 1000
    cluster.write_file(
      data .. "/journal-0",
      bytes:sub(1, padding - 1) .. "\1" .. bytes:sub(padding + 1)
    )
  end

  cluster.it(
    "whose last batch is damaged after a power loss lets no leader be elected without it #extra",
    function()
      local c <close> = cluster.started { flags = { "--election-timeout-ms=500" } }
      put(c, "n1", 1, 46)
      has(c, "n3", 46, 46) -- so its log is as good as what n2 will have left
      c:stop "n3"
      c:leader()
      lose_power_and_rot(c, "n2", 47, "n1", "n2")
      local text = expect.exit(0, run("repair", "doctor", c.nodes.n2.data, "--alone"))
      assert.matches(
        "journal%-0: offset %d+: the last batch, entries %d+ to %d+, is torn or damaged",
        text
      )

      c:launch "n3"
      for start = 1, 2 do
        c:launch "n2"
        cluster.eventually(
          "n2 logs the batch",
          function()
            return select(2, c:log("n2"):gsub("dropped the journal's last batch", "")) == start,
              c:log "n2"
          end
        )
        cluster.sleep(2000) -- time for an election, which must fail
        for _, name in ipairs { "n2", "n3" } do
          assert.is_false(c:ready(name) or false)
        end
        if start == 1 then c:kill "n2" end
      end
      reader.contains(
        c:log "n2",
        [[
        dropped the journal's last batch, up to entry ... of term ...: a power loss has torn it,
        or it was acknowledged and is damaged...]]
      )
      assert.matches(
        "n2 may have lost the end of its log",
        (select(2, run("health", "--addr", c:address "n2")))
      )
      c:start "n1"
      cluster.eventually("n2 has caught up", function() return c:ready "n2", c:log "n2" end)
      has(c, "n2", 1, 47)
    end
  )

  cluster.it("of a single node drops a last batch that may be torn, and logs that", function()
    local c <close> = cluster.started { nodes = 1 }
    put(c, "n1", 1, 45)
    lose_power_and_rot(c, "n1", 46, "n1")
    c:start()
    has(c, "n1", 1, 45)
    assert.matches("dropped the journal's last batch", c:log "n1")
  end)

  cluster.it(
    "whose watermark is deleted is reported, and the node follows a leader again #extra",
    function()
      local c <close> = cluster.started()
      put(c, "n1", 1, 5)
      c:kill "n2"
      assert(os.remove(c.nodes.n2.data .. "/acknowledged"))
      assert.matches(
        "acknowledged: the file is missing",
        expect.exit(0, run("repair", "doctor", c.nodes.n2.data, "--alone"))
      )
      c:start "n2"
      assert.matches("the file `acknowledged` was missing or damaged", c:log "n2")
      has(c, "n2", 1, 5)
    end
  )

  cluster.it("whose journal is deleted while the node runs stops the node", function()
    local c <close> = cluster.started { nodes = 1 }
    put(c, "n1", 1, 60)
    assert(os.remove(c.nodes.n1.data .. "/journal-0"))
    assert.are.equal(74, (cluster.wait(c.nodes.n1.process)))
    assert.matches("journal-0: the file was deleted", c:log "n1", 1, true)
  end)

  cluster.it(
    "with entries that a majority has lost is not truncated: the node stops, "
      .. "and can be recovered #extra",
    function()
      local c <close> = cluster.started()
      put(c, "n1", 1, 5)
      c:stop("n2", "n3")
      for _, name in ipairs { "n2", "n3" } do
        copy(c.nodes[name].data, c.nodes[name].data .. ".old")
      end
      c:start("n2", "n3")
      put(c, "n2", 6, 30)
      cluster.eventually(
        "n1 has all of it",
        function() return assert(c:http("n1", "GET", "/kv/k30?consistency=stale")).body == "v30" end
      )
      local function term_of(name) return tonumber(c:status(name):match '.*"term":(%d+)') end
      local term = term_of "n1"
      c:kill("n1", "n2", "n3")
      for _, name in ipairs { "n2", "n3" } do
        copy(c.nodes[name].data .. ".old", c.nodes[name].data)
      end
      c:start("n2", "n3")
      while term_of(c:leader()) < term do -- Otherwise n1 would be elected, and the others stop.
        c:kill("n2", "n3")
        c:start("n2", "n3")
      end
      local leader = c:leader()
      assert.are.equal(404, assert(c:http(leader, "GET", "/kv/k30")).status)

      -- The node that has the entries keeps them, and its log names the next step.
      c:launch "n1"
      assert.are.equal(70, (cluster.wait(c.nodes.n1.process)))
      local data = c.nodes.n1.data
      reader.contains(
        c:log "n1",
        [[
        ERROR node n1: stops at once: n2, the leader of term 2, has lost committed entries: ...
        This node keeps what it has... moonclave: `moonclave repair doctor data/n1` says what is
        damaged and what to do]]
      )
      assert.is_truthy(
        c:log("n1"):find("`moonclave repair doctor " .. data .. "`", 1, true),
        c:log "n1"
      )
      -- The leader that lacks the entries reports the loss too.
      cluster.eventually("the leader logs the loss", function()
        local log = c:log(leader)
        return log:find("acknowledged entries are lost on this leader: n1 holds", 1, true), log
      end)
      local _, health = run("health", "--addr", c:address(leader))
      assert.is_truthy(
        health:find("leads without acknowledged entries that n1 holds", 1, true),
        health
      )
      reader.contains(
        health,
        [[
        n2 leads without acknowledged entries that n1 holds, up to 31: `moonclave repair doctor`
        on the data folder of n1 says how to bring them back]]
      )

      local text = expect.exit(70, run("repair", "doctor", data))
      reader.contains(
        text,
        [[
        what to do:
        1. moonclave inspect log /srv/data/n1 --from 8   # what the others have lost
        2. moonclave backup n2.backup --addr 127.0.0.1:5002   # what n2 has acknowledged since then
        3. to bring it back: stop the other nodes, then `moonclave repair recover /srv/data/n1
           --id n1`, and follow its steps. What n2 has acknowledged since then is then only in
           its backup
        4. or, to give it up and continue with what n2 has, run these commands:
        5. moonclave member remove n1 --yes --addr 127.0.0.1:5002]]
      )
      assert.is_truthy(
        text:find("are committed here, and " .. leader .. " leads without them", 1, true),
        text
      )
      reader.contains(
        text,
        [[
        acknowledged data is lost there
        the data folders of a majority were probably replaced by older copies
        n1 does not follow n2: it stops each time it is started, and keeps its data]]
      )
      local recover = assert(text:match "stop the other nodes, then `([^`]+)`", text)
      c:kill("n2", "n3")
      local words = {}
      for word in (recover .. " --yes"):gmatch "%S+" do
        words[#words + 1] = word
      end
      assert.are.equal(cluster.program, table.remove(words, 1))
      expect.exit(0, run(table.unpack(words)))
      c:start "n1"
      has(c, "n1", 1, 30)
    end
  )

  cluster.it(
    "that is deleted, renamed or replaced while the node runs stops the node",
    function()
      local c <close> = cluster.started()
      put(c, "n1", 1, 3)
      local data = { c.nodes.n1.data, c.nodes.n2.data, c.nodes.n3.data }
      copy(data[3], data[3] .. ".copy")
      assert(os.execute("rm -rf '" .. data[1] .. "'"))
      assert(os.rename(data[2], data[2] .. ".moved"))
      assert(os.rename(data[3], data[3] .. ".moved") and os.rename(data[3] .. ".copy", data[3]))
      for i, why in ipairs {
        "the file was deleted",
        "the file was deleted, or its folder was moved",
        "another file has taken its place",
      } do
        local name = "n" .. i
        assert.are.equal(74, (cluster.wait(c.nodes[name].process)), c:log(name))
        assert.is_truthy(c:log(name):find("moonclave.db: " .. why, 1, true), c:log(name))
      end
      reader.contains(
        c:log "n2",
        [[
        ERROR node n1: stops at once: /srv/data/n1/moonclave.db: the file was deleted, or its
        folder was moved or unmounted while the node was running: it stops, because its writes
        would be lost. If the data folder was moved, move it back; if it was deleted or
        replaced, keep the data folder. If the other members have a leader, remove this node,
        ...]]
      )
      -- The folder that was moved is intact.
      assert(os.rename(data[2] .. ".moved", data[2]))
      assert.are.equal(0, (run("repair", "doctor", data[2], "--alone")))
    end
  )

  cluster.it(
    "on tmpfs causes a warning in the log, health and doctor, unless --temporary-data is set",
    function()
      if not cluster.read_file "/proc/mounts":find " /dev/shm tmpfs " then
        return pending "/dev/shm is not a tmpfs"
      end
      local uv = require "luv"
      local set = os.getenv "MOONCLAVE_TEMPORARY_DATA"
      local data = assert(uv.fs_mkdtemp "/dev/shm/moonclave-spec-XXXXXX")
      local _ <close> = setmetatable({}, {
        __close = function()
          if set then uv.os_setenv("MOONCLAVE_TEMPORARY_DATA", set) end
          cluster.remove(data)
        end,
      })
      uv.os_unsetenv "MOONCLAVE_TEMPORARY_DATA"
      local c <close> = cluster.new { nodes = 1 }
      local warning = "on tmpfs, which loses it at a reboot: put the data folder on a disk"
      c.nodes.n1.data = data
      c:start()
      assert.matches(warning, c:log "n1", 1, true)
      assert.matches(
        warning,
        expect.exit(1, run("health", "--addr=" .. c:address "n1")),
        1,
        true
      )
      c:stop "n1"
      assert.matches(warning, expect.exit(0, run("repair", "doctor", data, "--alone")), 1, true)
      c.flags = { "--temporary-data" }
      c:start()
      assert.not_matches("tmpfs", c:http("n1", "GET", "/v1/health").body)
    end
  )
end)
