-- A C library that reads a number differently stands for a program that behaves differently.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.faults.shim"

local APP = [[
  return {
    sql = { tables = { prices = { columns = { n = "integer" }, key = { "n" } } } },
    init = function() return { count = 0 } end,
    commands = {
      count = function(state) state.count = state.count + 1 end,
      insert = function(_, _, ctx) ctx.sql.insert("prices", { n = 2 }) end,
      price = function(state, c, ctx)
        state.price = tonumber(c.x .. ".00000")
        if state.price >= 8 then ctx.sql.put("prices", { n = 1 }) end
      end,
    },
    queries = { cost = function(state) return state.price end },
  }]]

describe("a node whose replay differs from its last state", function()
  for title, x in pairs { ["has written rows"] = 8, ["would now write rows"] = 4 } do
    for ending, tag in pairs { kill = "", stop = " #extra" } do
      cluster.it(
        ("exits with its data intact after a %s, if the command %s%s"):format(
          ending,
          title,
          tag
        ),
        function()
          local changed = false
          local c <close> = cluster.new {
            nodes = 1,
            app = false,
            wrap = function(c, _, program, arguments)
              if not changed then return program, arguments end
              local words = shim.wrong_strtod(c.folder .. "/strtod", "8.5")
              table.insert(words, program)
              return "env", table.move(arguments, 1, #arguments, #words + 1, words)
            end,
          }
          local function post(path) return c:http("n1", "POST", path, ('{"x":%d}'):format(x)) end
          local function rows()
            local file = c.nodes.n1.data .. "/tables.db"
            local _, text =
              cluster.execute("sqlite3", { "-readonly", file, "SELECT count(*) FROM prices" })
            return tonumber(text)
          end
          c.app = c.folder .. "/app.lua"
          cluster.write_file(c.app, APP)
          c:start()
          assert.equal(200, post("/v1/command/price").status)
          cluster.eventually("the rows are written", function() return rows() == x // 8 end)
          assert.equal(200, post("/v1/command/count").status)
          c[ending](c, "n1")

          changed = true
          c:launch "n1"
          assert.not_equal(0, (cluster.wait(c.nodes.n1.process)))
          assert.matches("the replay gives a different state.* in the guide", c:log "n1")

          changed = false
          c:start()
          assert.same({ x .. ".0", x // 8 }, { post("/v1/query/cost").body, rows() })
          assert.not_matches("set aside", c:log "n1")
        end
      )
    end
  end
end)

describe("the file `last-hash` of another data folder #extra", function()
  cluster.it("is ignored with a warning", function()
    local other <close> = cluster.started { nodes = 1 }
    local c <close> = cluster.started { nodes = 1 }
    other:stop "n1"
    c:stop "n1"
    assert(os.rename(other.nodes.n1.data .. "/last-hash", c.nodes.n1.data .. "/last-hash"))
    c:start()
    assert.matches("ignores the file `last%-hash`", c:log "n1")
  end)
end)

describe("the file `last-hash` #extra", function()
  cluster.it("is synced when its hash is withdrawn, and not for other entries", function()
    local c <close> = cluster.new {
      nodes = 1,
      wrap = function(c, _, program, arguments)
        local words = { "-D", "-A", "-e", "trace=msync", "-o", c.folder .. "/calls", program }
        return "strace", table.move(arguments, 1, #arguments, #words + 1, words)
      end,
    }
    local function syncs()
      local file <close> = assert(io.open(c.folder .. "/calls"))
      return select(2, file:read("a"):gsub("MS_SYNC", ""))
    end
    c:start()
    c:kill "n1"
    assert.equal(0, syncs())
    cluster.write_file(c.nodes.n1.data .. "/diverged", "")
    c:launch "n1"
    cluster.eventually("the file is synced", function() return syncs() == 1 end)
    c:kill "n1"
  end)
end)

describe("a foreign `tables.db` that is ahead of the node's own #extra", function()
  cluster.it("is named in the error, and the node starts without it", function()
    local function run(c, commands)
      c.app = c.folder .. "/app.lua"
      cluster.write_file(c.app, APP)
      c:start()
      for _, name in ipairs(commands) do
        assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, '{"x":4}').status)
      end
      local file = c.nodes.n1.data .. "/tables.db"
      cluster.eventually("the row is written", function()
        local _, text =
          cluster.execute("sqlite3", { "-readonly", file, "SELECT n FROM prices" })
        return tonumber(text) == 2
      end)
      return file
    end
    local other <close> = cluster.new { nodes = 1, app = false }
    local c <close> = cluster.new { nodes = 1, app = false }
    local foreign, own =
      run(other, { "price", "price", "price", "insert" }), run(c, { "insert" })
    for _ = 1, 10 do
      assert.equal(200, c:http("n1", "POST", "/v1/command/count", "{}").status)
    end
    other:stop "n1"
    c:kill "n1"
    local function remove_own()
      for _, suffix in ipairs { "", "-wal", "-shm" } do
        os.remove(own .. suffix)
      end
    end
    remove_own()
    assert(os.rename(foreign, own))
    os.rename(foreign .. "-wal", own .. "-wal")
    c:launch "n1"
    assert.not_equal(0, (cluster.wait(c.nodes.n1.process)))
    assert.matches("different state.* If tables.db was replaced", c:log "n1")
    remove_own()
    c:start()
    assert.equal(200, c:http("n1", "POST", "/v1/command/count", "{}").status)
  end)
end)

describe("the restore of an archive by a program whose replay differs", function()
  cluster.it("fails at any moment after the difference, unless hashes are ignored", function()
    local c <close> = cluster.new { nodes = 1, app = false }
    local place, output = c.folder .. "/archive", c.folder .. "/moment"
    c.app = c.folder .. "/app.lua"
    cluster.write_file(c.app, APP)
    c:start()
    local function call(name)
      assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, '{"x":4}').status)
      return c:status("n1"):match '"applied_index":(%d+)'
    end
    call "count"
    local archiver = cluster.process(
      cluster.program,
      { "backup", "--follow", place, "--addr", c:address "n1" },
      { log = c.folder .. "/archiver.log" }
    )
    local before = cluster.eventually(
      "the archive has a snapshot",
      function() return cluster.read_file(archiver.log):match "snapshot at index (%d+)" end
    )
    local middle = call "price"
    call "count"
    cluster.signal(archiver, "sigterm")
    assert.equal(0, (cluster.wait(archiver)))

    local changed = shim.wrong_strtod(c.folder .. "/strtod", "8.5")
    local function restore(environment, ...)
      local words = { cluster.program, "restore", place, "--output", output, "--to", ... }
      os.remove(output)
      return cluster.execute(
        "env",
        table.move(words, 1, #words, #environment + 1, { table.unpack(environment) })
      )
    end
    assert.matches("hashes match", expect.exit(0, restore(changed, before)))
    for _, to in ipairs { middle, "latest" } do
      assert.matches("hashes match", expect.exit(0, restore({}, to)))
      local code, text = restore(changed, to)
      assert.matches("the replay gives a different state", text)
      assert.not_equal(0, code)
      assert.is_nil((io.open(output)))
      text = expect.exit(0, restore(changed, to, "--ignore-hashes"))
      assert.matches("no hash confirms the replay of entries.*all checksums match", text)
    end
  end)
end)

describe("a replay that postpones its writes of rows", function()
  cluster.it("writes the read records that a RESTORE entry waits for", function()
    local c <close> = cluster.new { nodes = 1, app = false }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(c.app, APP)
    c:start()
    assert.equal(200, c:http("n1", "POST", "/v1/command/insert", "{}").status)
    cluster.moonclave("restore", "--abort", "--addr", c:address "n1")
    c:stop "n1"
    local data = c.nodes.n1.data
    assert.matches("restore", (select(2, cluster.moonclave("inspect", "log", data))))

    assert(os.remove(data .. "/tables.db")) -- The replay must write all rows again.
    os.remove(data .. "/tables.db-wal")
    c:start()
    assert.equal(200, c:http("n1", "POST", "/v1/command/count", "{}").status)
  end)
end)
