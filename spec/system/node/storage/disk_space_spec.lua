-- The free-space threshold and full disks on real processes. Each node gets a small file system of
-- its own: a tmpfs in a mount namespace.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.faults.shim"
local uv = require "luv"

local MIB = 1 << 20
local VALUE_BYTES = 256 * 1024
local VALUE = ("v"):rep(VALUE_BYTES)
local FLAGS = {
  "--election-timeout-ms=500",
  "--heartbeat-ms=20",
  "--request-timeout-ms=30000",
  "--log-level=info",
}
local MOUNT =
  'mkdir -p "$0" && mount -t tmpfs -o "size=$1m,mode=700" none "$0" && shift && exec "$@"'

local function number(c, name, key)
  return tonumber(c:status(name):match('"' .. key .. '":(%d+)'))
end

-- Starts one node for each size, which is in MiB.
local function on_disks(sizes, app)
  return cluster.started {
    nodes = #sizes,
    app = app,
    flags = FLAGS,
    wrap = function(c, name, program, arguments)
      local size = tostring(sizes[tonumber(name:sub(2))])
      return "unshare",
        { "-rm", "sh", "-c", MOUNT, c.nodes[name].data, size, program, table.unpack(arguments) }
    end,
  }
end

-- Returns the path at which this process sees a node's data folder.
local function folder(c, name)
  return ("/proc/%d/root%s"):format(c.nodes[name].process.pid, c.nodes[name].data)
end

local function free_bytes(path)
  local disk = assert(uv.fs_statfs(path))
  return disk.bavail * disk.bsize
end

-- Fills a node's disk with another program's file until `free_mib` are left, and waits until the
-- node has noticed. Returns the path of that file.
--
-- A node that sees its disk fill up takes a snapshot to shorten its log, and would compete with the
-- fill for the space. It therefore takes that snapshot beforehand. It also deletes the files that
-- it can spare, but only at its next measurement, so the fill ends with several small steps, each
-- of which the node must have measured.
local function leave_free(c, name, free_mib)
  local path = folder(c, name)
  cluster.eventually("the node has no snapshot to take", function()
    local answer = assert(c:http(name, "POST", "/v1/admin/snapshot", "{}"))
    return answer.status == 200 and c:status(name):find '"taking":false', answer.body
  end)
  local other <close> = assert(io.open(path .. "/other", "a"))
  local block = ("o"):rep(64 * 1024)
  for step = 3, 0, -1 do
    local goal = free_mib * MIB + step * 2 * #block
    cluster.eventually("the node has measured its disk", function()
      local measured = number(c, name, "disk_free_bytes") or math.huge
      if math.max(measured, free_bytes(path)) <= goal then return true end
      while free_bytes(path) > goal do
        assert(assert(other:write(block)):flush())
      end
      return false, measured
    end)
  end
  return path .. "/other"
end

local function put(c, name, key) return assert(c:http(name, "PUT", "/kv/" .. key, VALUE)) end

-- Writes `mib` MiB to the keys from 1 to `keys`, in rotation.
local function write(c, name, keys, mib)
  for i = 0, mib * MIB // VALUE_BYTES - 1 do
    local answer = put(c, name, i % keys + 1)
    assert.equal(200, answer.status, answer.body)
  end
end

local function delete(c, name, first, last)
  for key = first, last do
    assert.equal(200, c:http(name, "DELETE", "/kv/" .. key).status)
  end
end

-- Adds keys until one is rejected. Returns how many were added, and the answer.
local function grow(c, name)
  for key = 1, 1000 do
    local answer = put(c, name, key)
    if answer.status ~= 200 then return key - 1, answer end
  end
  error "no write was rejected"
end

local function warns(c, name)
  return c:http(name, "GET", "/v1/health").body:find('"code":"disk"', 1, true) ~= nil
end

local function backs_up(c, name)
  expect.exit(
    0,
    cluster.moonclave("backup", c.folder .. "/" .. name .. ".backup", "--addr", c:address(name))
  )
  assert(os.remove(c.folder .. "/" .. name .. ".backup"))
end

local function all_apply(c)
  local goal = number(c, c:leader(), "commit_index")
  for _, name in ipairs(c.names) do
    cluster.eventually(
      name .. " has caught up",
      function() return number(c, name, "applied_index") >= goal, c:log(name) end
    )
  end
end

local function never_full(c)
  for _, name in ipairs(c.names) do
    assert.is_nil(c:log(name):find("the disk is full", 1, true), c:log(name))
  end
end

describe("a new cluster below its free-space threshold", function()
  cluster.it("loads its app, and accepts data when the reserve is lowered", function()
    local c <close> = cluster.started { nodes = 3, flags = { "--disk-reserve-bytes=1TiB" } }
    local leader = c:leader()
    assert.matches('"state_full"', c:http(leader, "PUT", "/kv/a", "small").body)
    assert.matches(
      "uses over 100%% of the limit on disk",
      c:http(leader, "GET", "/v1/health").body
    )
    expect.exit(
      0,
      cluster.moonclave("config", "set", "disk_reserve_bytes=1MiB", "--addr", c:address(leader))
    )
    cluster.eventually(
      "a new key is accepted",
      function() return c:http(leader, "PUT", "/kv/a", "small").status == 200 end
    )
  end)
end)

describe("doctor", function()
  cluster.it("reports a disk that is below the free-space threshold", function()
    if not shim.library() then return pending "there is no C compiler" end
    local c <close> = cluster.started { nodes = 1 }
    c:stop "n1"
    local function doctor()
      return expect.exit(0, shim.execute(c, { "repair", "doctor", c.nodes.n1.data }))
    end
    assert.not_matches("too small", doctor())
    shim.set(c, "command", { free_mib = 3 })
    assert.matches(
      "the disk is too small: 3 MiB are free, .* at least 61 MiB more disk space",
      doctor()
    )
  end)
end)

if not os.execute "unshare -rm true 2>/dev/null" then
  pending "small disks (there are no user namespaces)"
  return
end

describe("a node on a disk that is completely full", function()
  -- Returns a cluster of one node whose disk survives restarts, the path at which this process sees
  -- that disk, and a function that waits for a line in the node's log.
  local function on_lasting_disk(options, app)
    local c = cluster.new { nodes = 1, app = app, flags = FLAGS }
    local data = c.nodes.n1.data
    local script =
      'mkdir "$0" && mount -t tmpfs -o "$1" none "$0" && echo mounted && exec sleep 600'
    local holder = cluster.process(
      "unshare",
      { "-rm", "sh", "-c", script, data, "mode=700," .. options },
      { log = c.folder .. "/holder.log" }
    )
    finally(function() cluster.signal(holder, "sigkill") end)
    cluster.eventually(
      "a mount",
      function() return cluster.read_file(holder.log):find "mounted" end
    )
    function c.options.wrap(_, _, program, arguments)
      return "nsenter",
        {
          "-U",
          "-m",
          "--preserve-credentials",
          "-t",
          holder.pid,
          program,
          table.unpack(arguments),
        }
    end
    local function logs(text)
      cluster.eventually("the node logs " .. text, function()
        assert(not c.nodes.n1.process.exited, c:log "n1")
        return c:log "n1":find(text, 1, true)
      end)
    end
    return c, ("/proc/%d/root%s"):format(holder.pid, data), logs
  end

  local function snapshot(c) return cluster.moonclave("snapshot", "--addr", c:address "n1") end

  -- Takes all remaining inodes with files in a new folder, and returns that folder.
  local function take_inodes(disk)
    local path, count = disk .. "/others", 0
    assert(uv.fs_mkdir(path, 448))
    repeat
      count = count + 1
    until not uv.fs_mkdir(path .. "/" .. count, 448)
    return path
  end

  cluster.it("keeps serving if it cannot create the file of a snapshot", function()
    local c <close>, disk = on_lasting_disk "size=200m,nr_inodes=50"
    c:start()
    write(c, "n1", 4, 1)
    local others = take_inodes(disk)
    assert.matches("disk", expect.exit(1, snapshot(c)))
    assert.is_nil(c.nodes.n1.process.exited, c:log "n1")
    assert.equal(VALUE, c:http("n1", "GET", "/kv/4").body)
    cluster.remove(others)
    cluster.eventually("the warning ends", function() return not warns(c, "n1") end)
    expect.exit(0, snapshot(c))
  end)

  cluster.it("warns for as long as it cannot write a snapshot that is due", function()
    local c <close>, disk, logs = on_lasting_disk "size=200m,nr_inodes=50"
    c.flags = { "--snapshot-log-bytes=1MiB", table.unpack(FLAGS) }
    c:start()
    local others = take_inodes(disk)
    write(c, "n1", 4, 2)
    cluster.eventually(
      "three attempts",
      function() return number(c, "n1", "snapshot_rejections") >= 3 end
    )
    assert.matches(
      "cannot write a snapshot.- free some space",
      c:http("n1", "GET", "/v1/health").body
    )
    assert.equal(1, select(2, c:log "n1":gsub("no space for a snapshot", "")))
    cluster.remove(others)
    logs "has a snapshot"
    assert.is_false(warns(c, "n1"))
  end)

  for lacking, fill in pairs {
    blocks = function(disk) os.execute("cat /dev/zero 2>/dev/null >" .. disk .. "/others") end,
    inodes = take_inodes,
  } do
    cluster.it(
      "starts with SQL tables but without free " .. lacking .. ", and resumes",
      function()
        local c <close>, disk, logs = on_lasting_disk("size=100m,nr_inodes=50", false)
        c.app = c.folder .. "/app"
        assert(uv.fs_mkdir(c.app, 448))
        cluster.write_file(
          c.app .. "/fsm.lua",
          [[
        local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
        local function add(_, _, ctx) ctx.sql.put("t", { n = 7 }) end
        return { commands = { add = add }, sql = { tables = tables } }]]
        )
        c:start()
        assert.equal(200, c:http("n1", "POST", "/v1/command/add", "{}").status)
        expect.exit(0, snapshot(c))
        c:stop "n1"
        fill(disk)
        c:launch()
        logs "the SQL tables cannot be written, retrying"
        cluster.remove(disk .. "/others")
        cluster.eventually("the row is served", function()
          local answer = c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT n FROM t"}')
          return answer and answer.body == '[{"n":7}]', c:log "n1"
        end)
      end
    )
  end
end)

describe("a cluster on small disks", function()
  cluster.it(
    "overwrites its state with more bytes than the disks hold, and rejects nothing #deep",
    function()
      local c <close> = on_disks { 150, 150, 150 }
      local leader = c:leader()
      write(c, leader, 48, 200)
      all_apply(c)
      never_full(c)
      backs_up(c, leader)
      assert.equal(leader, c:leader())
    end
  )

  cluster.it("rejects growth below the threshold, and resumes after deletes", function()
    local c <close> = on_disks { 110 }
    local count, rejection = grow(c, "n1")
    assert.equal(507, rejection.status)
    assert.is_true(warns(c, "n1"))
    assert.matches("disk space is low: .* give the node more disk space", c:log "n1")
    assert.equal(VALUE, c:http("n1", "GET", "/kv/" .. count).body)
    backs_up(c, "n1")
    delete(c, "n1", 2, count)
    cluster.eventually("the warning ends", function() return not warns(c, "n1") end)
    assert.equal(200, put(c, "n1", "new").status)
    never_full(c)
  end)

  cluster.it(
    "continues when a follower's disk fills, and that follower later resumes #extra",
    function()
      local c <close> = on_disks { 200, 200, 200 }
      local leader = c:leader()
      local full = c:others(leader)[1]
      local other = folder(c, full) .. "/other"
      os.execute("cat /dev/zero 2>/dev/null >" .. other)
      write(c, leader, 40, 20)
      cluster.eventually(
        "the follower reports its disk",
        function() return warns(c, full) and c:log(full):find("the disk is full", 1, true) end
      )
      assert(os.remove(other))
      all_apply(c)
      cluster.eventually("the warning ends", function() return not warns(c, full) end)
      assert.equal(VALUE, c:http(full, "GET", "/kv/40?consistency=stale").body)
    end
  )

  cluster.it("is not sent a backup that a member has no space to restore #extra", function()
    local c <close> = on_disks { 120 }
    write(c, "n1", 20, 5)
    local path = c.folder .. "/kv.backup"
    expect.exit(0, cluster.moonclave("backup", path, "--addr", c:address "n1"))
    leave_free(c, "n1", 7)
    assert.matches(
      "nothing was sent: the restore needs about 10.%d MB of free disk space, but n1 has",
      expect.exit(1, cluster.moonclave("restore", path, "--yes", "--addr", c:address "n1"))
    )
  end)

  cluster.it("sends a snapshot to a follower that has fallen behind #extra", function()
    local c <close> = on_disks { 150, 150, 150 }
    local leader = c:leader()
    local away = c:others(leader)[1]
    write(c, leader, 40, 10)
    c:signal(away, "sigstop")
    -- The leader may keep a snapshot and its log for the follower until it is below its threshold.
    -- It then rejects writes for the moment that it takes to delete them.
    for i = 1, 80 * MIB // VALUE_BYTES do
      cluster.eventually("a write is accepted", function()
        local answer = put(c, leader, i % 40 + 1)
        assert(answer.status == 200 or answer.body:find "low on disk space", answer.body)
        return answer.status == 200
      end)
    end
    c:signal(away, "sigcont")
    all_apply(c)
    assert.is_true(number(c, away, "snapshots_installed") >= 1)
    never_full(c)
  end)

  cluster.it(
    "deletes the snapshot of a stalled backup, and accepts writes again #extra",
    function()
      local c <close> = on_disks { 105 }
      write(c, "n1", 44, 11)
      local socket = uv.new_tcp()
      cluster.await(
        function(resume) socket:connect("127.0.0.1", c.nodes.n1.http_port, resume) end
      )
      socket:recv_buffer_size(4096)
      local taken = number(c, "n1", "snapshots_taken")
      socket:write "GET /v1/backup HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
      cluster.eventually(
        "the backup has begun",
        function() return number(c, "n1", "snapshots_taken") > taken end
      )
      for i = 0, 160 do
        cluster.eventually(
          "a write is accepted",
          function() return put(c, "n1", i % 44 + 1).status == 200 end
        )
      end
      socket:close()
      never_full(c)
      backs_up(c, "n1")
    end
  )

  cluster.it(
    "serves reads and deletes while another program uses the reserved space #extra",
    function()
      local c <close> = on_disks { 150 }
      write(c, "n1", 60, 15)
      local other = leave_free(c, "n1", 10)
      local answer = put(c, "n1", 1)
      assert.equal(507, answer.status)
      assert.matches("commands of more than 1 KiB are rejected", answer.body)
      assert.matches('"state_full"', c:http("n1", "PUT", "/kv/new", "small").body)
      assert.is_true(warns(c, "n1"))
      assert.equal(VALUE, c:http("n1", "GET", "/kv/2").body)
      delete(c, "n1", 2, 60)
      backs_up(c, "n1")
      assert(os.remove(other))
      cluster.eventually(
        "the node takes new keys",
        function() return put(c, "n1", "new").status == 200 end
      )
      never_full(c)
    end
  )

  cluster.it(
    "rejects rows before the disk is full, and loses none when it is full #extra",
    function()
      local app = cluster.folder()
      finally(function() cluster.remove(app) end)
      cluster.write_file(
        app .. "/fsm.lua",
        [[
      local fsm = { commands = {}, queries = {}, init = function() return { n = 0 } end }
      fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } },
        queries = { rows = "SELECT count(*) AS n FROM t" } }
      function fsm.commands.add(state, _, ctx)
        state.n = state.n + 1
        ctx.sql.put("t", { n = state.n, text = ("x"):rep(200000) })
        return state.n
      end
      function fsm.commands.clear(state, _, ctx) state.n = 0 ctx.sql.delete("t", "all") end
      return fsm]]
      )
      local c <close> = on_disks({ 150 }, app)
      local count
      local function post(name)
        return assert(c:http("n1", "POST", "/v1/command/" .. name, "{}"))
      end
      local function add_until_rejected()
        local answer = post "add"
        while answer.status == 200 do
          count, answer = answer.body:match "%d+", post "add"
        end
        return answer.body
      end
      local function has_all_rows()
        assert.matches('"n":' .. count .. "}", c:http("n1", "GET", "/v1/query/rows").body)
      end
      assert.matches('"state_full"', add_until_rejected())
      has_all_rows()
      assert.equal(200, post "clear".status)
      cluster.eventually("rows are taken again", function() return post "add".status == 200 end)

      local other = folder(c, "n1") .. "/other"
      os.execute("cat /dev/zero 2>/dev/null >" .. other)
      assert.matches("disk", add_until_rejected())
      os.remove(other)
      count = cluster.eventually(
        "the node goes on",
        function() return post "add".body:match "^%d+" end
      )
      has_all_rows()
    end
  )

  cluster.it(
    "abandons a slow backup while the rows in the WAL still fit into the file #deep",
    function()
      local app = cluster.folder()
      finally(function() cluster.remove(app) end)
      cluster.write_file(
        app .. "/fsm.lua",
        [[
      local fsm = { commands = {} }
      fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
      function fsm.commands.add(_, _, ctx) ctx.sql.put("t", { n = ctx.index, text = ("x"):rep(200000) }) end
      return fsm]]
      )
      local c <close> = on_disks({ 280 }, app)
      local function add() return c:http("n1", "POST", "/v1/command/add", "{}").status == 200 end
      for _ = 1, 50 do
        assert.is_true(add())
      end
      local held = c.folder .. "/held"
      local backup = cluster.process("sh", {
        "-c",
        '"$0" backup - --addr "$1" | { head -c 1; touch "$2"; while test -e "$2"; '
          .. "do sleep 0.1; done; cat; } >/dev/null",
        cluster.program,
        c:address "n1",
        held,
      }, { log = held .. ".log" })
      cluster.eventually("the backup begins", function() return uv.fs_stat(held) end)
      for _ = 1, 800 do
        cluster.eventually("a row is taken", add)
      end
      os.remove(held)
      cluster.wait(backup)
      assert.is_true(add())
      backs_up(c, "n1")
      assert.equal(
        '[{"n":851}]',
        c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT count(*) AS n FROM t"}').body
      )
      assert.matches("no longer keeps this copy", cluster.read_file(backup.log))
      never_full(c)
    end
  )

  cluster.it(
    "completes a row change that is too large for the WAL, even after a crash #deep",
    function()
      local app = cluster.folder()
      finally(function() cluster.remove(app) end)
      cluster.write_file(
        app .. "/fsm.lua",
        [[
      local fsm = { commands = {} }
      fsm.sql = { tables = {
        t = { columns = { part = "integer", n = "integer", text = "string" }, key = { "part", "n" } } } }
      local function put(ctx, part, n) ctx.sql.put("t", { part = part, n = n, text = ("x"):rep(900) }) end
      function fsm.commands.add(_, _, ctx) for n = 1, 900 do put(ctx, math.min(n % 3, 1), ctx.index * 900 + n) end end
      function fsm.commands.clear(_, part, ctx) ctx.sql.delete("t", { part = part }, "all") end
      function fsm.commands.scatter(_, _, ctx)
        for n = 6, ctx.index * 900, 6 do ctx.sql.put("t", { part = 1, n = n, text = "" }) end
        return ctx.index * 150
      end
      function fsm.commands.renew(_, part, ctx)
        put(ctx, part, -1)
        ctx.sql.delete("t", { part = part }, "all")
        put(ctx, part, -2)
      end
      return fsm]]
      )
      local c <close> = on_disks({ 280 }, app)
      local function post(path, body)
        return assert(c:http("n1", "POST", "/v1/" .. path, body or "{}"))
      end
      local function count()
        return post("sql?timeout=55", '{"sql":"SELECT count(*) AS n FROM t"}').body
      end
      local rows = 0
      while post "command/add".status == 200 do
        rows = rows + 900
      end
      assert.equal(('[{"n":%d}]'):format(rows), count())
      assert.equal(200, post("command/clear", "0").status)
      assert.equal(('[{"n":%d}]'):format(rows // 3 * 2), count())
      local added = cluster.eventually(
        "rows are taken",
        function() return tonumber(post "command/scatter".body) end
      )
      assert.equal(('[{"n":%d}]'):format(rows // 3 * 2 + added), count())
      assert.not_matches("cannot be written", c:log "n1")

      -- Another program's read prevents a reset of the WAL, so the second delete stops halfway.
      local held, file = c.folder .. "/held", c.nodes.n1.data .. "/tables.db"
      local reader = cluster.process("nsenter", {
        "-U",
        "-m",
        "--preserve-credentials",
        "-t",
        c.nodes.n1.process.pid,
        "sqlite3",
        "-readonly",
        file,
        "BEGIN",
        "SELECT count(*) FROM t",
        (".shell touch %s; while test -e %s; do sleep 0.1; done"):format(held, held),
      }, { log = held .. ".log" })
      cluster.eventually(
        "the read",
        function() return uv.fs_stat(held), cluster.read_file(reader.log) end
      )
      assert.equal(200, post("command/renew", "1").status)
      cluster.eventually(
        "a full disk",
        function() return c:log "n1":find "the SQL tables cannot be written" end
      )
      local disk = ("/proc/%d/root%s"):format(reader.pid, c.nodes.n1.data)
      c:kill "n1"
      expect.exit(0, cluster.execute("cp", { "-a", disk .. "/.", c.nodes.n1.data }))
      os.remove(held)
      cluster.wait(reader)
      local function unfinished()
        return cluster.execute("sqlite3", { "-readonly", file, "SELECT done FROM _unfinished" })
      end
      expect.exit(0, unfinished())
      c.options.wrap = nil
      c:start()
      assert.equal('[{"n":1}]', count())
      assert.matches("no such table", expect.exit(1, unfinished()))
    end
  )

  cluster.it(
    "deletes large rows and drops a table that would not fit in the WAL #extra",
    function()
      local app = cluster.folder()
      finally(function() cluster.remove(app) end)
      local source = [[
      local dropped, fsm = %s, { commands = {} }
      local shape = { columns = { n = "integer", text = "string" }, key = { "n" } }
      fsm.sql = { tables = { a = shape, b = not dropped and shape or nil } }
      function fsm.commands.add(_, n, ctx)
        for _, name in ipairs { "a", "b" } do ctx.sql.put(name, { n = n, text = ("x"):rep(400000) }) end
      end
      function fsm.commands.clear(_, _, ctx) ctx.sql.delete("a", "all") end
      return fsm]]
      cluster.write_file(app .. "/fsm.lua", source:format(false))
      local c <close> = on_disks({ 200 }, app)
      local function post(path, body) return assert(c:http("n1", "POST", "/v1/" .. path, body)) end
      local function count()
        return post("sql?timeout=55", '{"sql":"SELECT count(*) AS n FROM a"}').body
      end
      for n = 1, 100 do
        assert.equal(200, post("command/add", tostring(n)).status)
      end
      assert.equal('[{"n":100}]', count())
      expect.exit(0, cluster.moonclave("purge", "--addr", c:address "n1")) -- empties the WAL
      leave_free(c, "n1", 25)
      assert.equal(200, post("command/clear", "{}").status)
      assert.equal('[{"n":0}]', count())
      cluster.write_file(app .. "/fsm.lua", source:format(true))
      expect.exit(
        0,
        cluster.moonclave("deploy", app, "--keep-data", "--yes", "--addr", c:address "n1")
      )
      expect.exit(0, cluster.moonclave("dormant", "--drop", "--yes", "--addr", c:address "n1"))
      assert.equal('[{"n":0}]', count())
      assert.not_matches("cannot be written", c:log "n1")
    end
  )
end)

describe("a follower without disk space for a second copy of the SQL tables #extra", function()
  local APP = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.init() return {} end
function fsm.commands.put(_, a, ctx)
  for n = 1, a.rows do ctx.sql.put("t", { n = n, text = ("x"):rep(100000) }) end
end
return fsm
]]

  cluster.it("warns beforehand, and catches up by itself after it has fallen behind", function()
    local app = os.tmpname()
    finally(function() os.remove(app) end)
    cluster.write_file(app, APP)
    local c <close> = on_disks({ 40, 40, 40 }, app)
    local follower, other = table.unpack(c:others(c:leader()))
    local function post(name, path, body)
      return cluster.eventually(path, function()
        local answer = c:http(name, "POST", path, body)
        return answer and answer.status == 200 and answer.body, answer and answer.body
      end)
    end
    local function expect_health(pattern)
      cluster.eventually(pattern, function()
        local _, text = cluster.moonclave("health", "--addr", c:address(other))
        return text:find(pattern), text
      end)
    end
    local function rows(name)
      return post(name, "/v1/sql?consistency=stale", '{"sql":"SELECT count(*) AS n FROM t"}')
    end
    for _, name in ipairs(c.names) do
      for _, setting in ipairs {
        "disk_reserve_bytes=1MiB",
        "trailing_entries=0",
        "append_window=4",
      } do
        expect.exit(
          0,
          cluster.moonclave(
            "config",
            "set",
            setting,
            "--experimental",
            "--addr",
            c:address(name)
          )
        )
      end
    end
    post(other, "/v1/command/put", '{"rows":40}')
    cluster.eventually("the rows", function() return rows(follower) == '[{"n":40}]' end)
    leave_free(c, follower, 2)
    expect_health(follower .. " has %d MiB of free disk space, too little for a second copy")
    c:signal(follower, "sigstop")
    -- These are more entries than a leader sends to a follower that does not respond.
    for _ = 1, 30 do
      post(other, "/v1/command/put", '{"rows":0}')
    end
    local missed = number(c, other, "last_index")
    for _, name in ipairs(c:others(follower)) do
      cluster.eventually(name .. " has dropped the entries that the follower needs", function()
        post(name, "/v1/command/put", '{"rows":0}')
        post(name, "/v1/admin/snapshot", "{}")
        return number(c, name, "first_index") > missed
      end)
    end
    c:signal(follower, "sigcont")
    all_apply(c)
    assert.matches("deletes its outdated SQL tables", c:log(follower))
    assert.equal('[{"n":40}]', rows(follower))
  end)
end)
