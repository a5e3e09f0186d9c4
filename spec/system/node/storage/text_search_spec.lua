-- The search index in a node's files. It has words in lower case and without the prefix that they
-- share with the previous word, so the marker is the only word with its first letter.
local cluster = require "support.cluster"
local expect = require "support.expect"
local pages = require "support.faults.pages"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = { notes = {
  columns = { id = "string", text = "string" }, key = { "id" },
  search = { "text", ignore_accents = true },
  indexes = { by_text = { "text", ignore_case = true } },
} } }
function fsm.commands.fill(_, _, ctx)
  for n = 1, 2000 do ctx.sql.put("notes", { id = "n" .. n, text = "Ärger Łódź word" .. n }) end
  ctx.sql.put("notes", { id = "secret", text = "Ärger Łódź ZANZIBAR" })
end
function fsm.commands.grow(_, _, ctx)
  for n = 1, 1000 do ctx.sql.put("notes", { id = "g" .. n, text = n .. ("x"):rep(4000) }) end
end
function fsm.commands.forget(_, _, ctx) ctx.sql.delete("notes", { id = "secret" }) end
return fsm
]]
local COUNT = "SELECT count(id) AS n FROM notes_search(words('arger lodz'))"

local function run(...) return expect.exit(0, cluster.moonclave(...)) end
local function count(from)
  return tonumber(run("sql", COUNT, "--json", from):match '"n":%s*(%d+)')
end
local function has_marker(path)
  return cluster.execute("grep", { "-rqas", "zanzibar", path }) == 0
end

local function start_with_shim(app, nodes)
  shell.write(app.path .. "/fsm.lua", APP)
  return cluster.started {
    nodes = nodes,
    app = app.path,
    wrap = shim.wrap,
    flags = { "--disk-reserve-bytes=1048576" },
  }
end

describe("a search index", function()
  cluster.it(
    "loses deleted words in backups and purges, and survives restore and salvage",
    function()
      local app <close> = shell.folder()
      shell.write(app.path .. "/fsm.lua", APP)
      local c <close> = cluster.started { nodes = 1, stable = true, app = app.path }
      local data, address, backup =
        c.nodes.n1.data, "--addr=" .. c:address "n1", c.folder .. "/backup"
      local function command(name)
        assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, "{}").status)
      end
      command "fill"
      assert.equal(2001, count(address))
      local marked = COUNT:gsub("%(id%)", "(rank)") .. " WHERE rank MATCH 'highlight(0, 1, 2)'"
      assert.matches("not supported", expect.exit(1, cluster.moonclave("sql", marked, address)))
      command "forget"
      assert.equal(2000, count(address))

      run("backup", backup, address)
      assert.is_true(has_marker(data .. "/tables.db"))
      assert.is_false(has_marker(backup))
      run("restore", "--verify", backup, "--tables", backup .. ".db")
      local checks = "PRAGMA integrity_check; SELECT count(*) FROM notes; "
        .. "SELECT count(*) FROM notes_search('arger')"
      assert.matches(
        "^ok\n2000\n2000",
        expect.exit(0, cluster.execute("sqlite3", { backup .. ".db", checks }))
      )
      assert.equal(2000, count("--backup=" .. backup))
      run("backup", "--history", backup .. ".history", address)
      assert.is_false(has_marker(backup .. ".history"))
      run("purge", address)
      assert.is_false(has_marker(data))
      assert.equal(2000, count(address))

      run("restore", backup, "--yes", address)
      assert.equal(2000, count(address))
      command "fill"
      assert.equal(2001, count(address))

      c:stop "n1"
      assert.equal(2001, require("native.sql_file").inspect(data))
      pages.flip(data .. "/tables.db", pages.BYTES * 8)
      run("repair", "salvage", data, "--yes")
      c:start()
      assert.equal(2001, count(address))
    end
  )

  cluster.it("is rebuilt by a purge only when the disk has space #extra", function()
    local app <close> = shell.folder()
    local c <close> = start_with_shim(app, 1)
    local address = "--addr=" .. c:address "n1"
    for _, name in ipairs { "fill", "grow", "forget" } do
      assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, "{}").status)
      count(address)
    end
    shim.set(c, "n1", { free_mib = 10 })
    expect.exit(1, cluster.moonclave("purge", "--timeout=5", address))
    cluster.eventually("the purge waits for space", function()
      local _, text = cluster.moonclave("health", address)
      return text:find "disk space to rebuild a search index", text
    end)
    assert.is_true(has_marker(c.nodes.n1.data))
    shim.set(c, "n1", {})
    run("purge", address)
    assert.is_false(has_marker(c.nodes.n1.data))
  end)

  cluster.it(
    "is purged again after a copy from a member that has not finished #deep",
    function()
      local app <close> = shell.folder()
      local c <close> = start_with_shim(app, 3)
      local data = c.nodes.n3.data
      local function is_purged()
        local status = c:status "n3" or ""
        local index = status:match '"purge_index":%s*([1-9]%d*)'
        return index and index == status:match '"purged_index":%s*(%d+)', status
      end
      for _, name in ipairs { "grow", "fill", "forget" } do
        cluster.eventually(
          name,
          function()
            return (c:http("n1", "POST", "/v1/command/" .. name, "{}") or {}).status == 200
          end
        )
        for id in pairs(c.nodes) do
          count("--addr=" .. c:address(id))
        end
      end
      shim.set(c, "n1", { free_mib = 10 })
      shim.set(c, "n2", { free_mib = 10 })
      cluster.eventually("the purge begins", function()
        local reply = c:http("n3", "POST", "/v1/admin/purge", "{}") or {}
        return reply.status == 200 and reply.body:find '"index":%s*[1-9]', reply.body
      end)
      cluster.eventually("n3 finishes", is_purged)
      assert.is_false(has_marker(data))

      c:stop "n3"
      assert(os.remove(data .. "/tables.db"))
      local logged, receipt = #c:log "n3", c.folder .. "/purged"
      expect.exit(0, cluster.execute("ln", { data .. "/purged", receipt }))
      c:start "n3"
      cluster.eventually(
        "n3 has a copy",
        function() return c:log("n3"):find("has a copy of the SQL tables", logged) end
      )
      cluster.eventually("n3 finishes again", is_purged)
      assert.equal(2000, count("--addr=" .. c:address "n3"))
      assert.is_false(has_marker(data))
      -- The node has deleted its record of the first purge, in case it crashes.
      assert.matches("^1", expect.exit(0, cluster.execute("stat", { "-c%h", receipt })))
    end
  )
end)
