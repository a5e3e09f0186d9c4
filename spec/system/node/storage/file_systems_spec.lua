-- File systems on which the files that a node maps into memory can fail.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.faults.shim"

local APP = [[
local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
local function add(_, _, ctx) ctx.sql.put("t", { n = 7 }) end
return { commands = { add = add }, sql = { tables = tables } }]]

local function start_with_row(c)
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP)
  c:start()
  assert.equal(200, c:http("n1", "POST", "/v1/command/add", "{}").status)
  expect.exit(0, cluster.moonclave("snapshot", "--addr", c:address "n1"))
end

describe("a file system without shared mmap #plain", function()
  local function run(c, arguments)
    local preload = shim.no_shared_mmap(c.folder .. "/mmap")
    c.nodes.n1.process = cluster.process(
      "env",
      { preload[1], preload[2], cluster.program, table.unpack(arguments) },
      { log = c.folder .. "/n1.log" }
    )
    return cluster.wait(c.nodes.n1.process), c:log "n1"
  end

  cluster.it("is rejected at the start of a node, even if the app has no SQL table", function()
    local c <close> = cluster.new { nodes = 1 }
    assert.matches("/n1: .*shared mmap.*ext4 or XFS", expect.exit(2, run(c, c:arguments "n1")))
  end)

  cluster.it("is named as the reason why a tool cannot open SQL tables", function()
    local c <close> = cluster.new { nodes = 1 }
    local backup = c.folder .. "/backup"
    start_with_row(c)
    expect.exit(0, cluster.moonclave("backup", backup, "--addr", c:address "n1"))
    c:stop "n1"
    local code, text = run(c, { "restore", "--verify", backup })
    assert.not_equal(0, code)
    assert.matches("shared mmap.*ext4 or XFS", text)
  end)
end)

-- scripts/verify/btrfs also fills the disk.
describe("a data folder on btrfs #extra", function()
  local MOUNT = [[
    cd "$0" && truncate --size=300M image && mkfs.btrfs image && mount -o loop,X-mount.mkdir image disk &&
    echo is-mounted && exec sleep 600]]

  -- The test gets a cluster, and the path at which this process sees the future data folder of n1.
  local function it_on_btrfs(title, test)
    it(title, function()
      local can_mount =
        "grep -qw btrfs /proc/filesystems && test -w /dev/loop-control && unshare -m true"
      if not os.execute(can_mount) then
        return pending "mounting needs root, and a kernel with btrfs"
      end
      cluster.run(function()
        local c <close> = cluster.new { nodes = 1 }
        local holder = cluster.process(
          "unshare",
          { "-m", "sh", "-c", MOUNT, c.folder },
          { log = c.folder .. "/holder.log" }
        )
        finally(function() cluster.signal(holder, "sigkill") end)
        cluster.eventually(
          "btrfs is mounted",
          function() return c:log "holder":find "is%-mounted", c:log "holder" end
        )
        function c.options.wrap(_, _, program, arguments)
          return "nsenter", { "-m", "-t", holder.pid, program, table.unpack(arguments) }
        end
        c.nodes.n1.data = c.folder .. "/disk/n1"
        test(c, ("/proc/%d/root%s"):format(holder.pid, c.nodes.n1.data))
      end)
    end)
  end

  local function count_flagged(data)
    local script = 'cd "$0" && lsattr -dl . applying last-hash tables.db-shm'
    return select(
      2,
      expect.exit(0, cluster.execute("sh", { "-c", script, data })):gsub("No_COW", "")
    )
  end

  -- Leaves the folder of a killed node, without any flags.
  local function write_unflagged(c, data)
    start_with_row(c)
    c:kill "n1"
    local script = 'mv "$0" "$0.old" && cp -a --reflink=never "$0.old" "$0"'
    expect.exit(0, cluster.execute("sh", { "-c", script, data }))
    assert.equal(0, count_flagged(data))
  end

  it_on_btrfs("is created without copy-on-write", function(c, data)
    start_with_row(c)
    assert.equal(4, count_flagged(data))
    assert.matches(
      "No_COW",
      expect.exit(0, cluster.execute("lsattr", { "-l", data .. "/acknowledged" }))
    )
  end)

  it_on_btrfs(
    "gets the flag for its existing mapped files, and keeps their contents",
    function(c, data)
      write_unflagged(c, data)
      local pages = { data .. "/applying", data .. "/last-hash" }
      for _, path in ipairs(pages) do
        cluster.write_file(path, cluster.read_file(path):sub(1, -5) .. "kept")
        cluster.write_file(path .. ".new", "left by a crash")
      end

      c:start()
      assert.equal(4, count_flagged(data))
      for _, path in ipairs(pages) do
        assert.equal("kept", cluster.read_file(path):sub(4093))
      end
      assert.equal(
        '[{"n":7}]',
        c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT n FROM t"}').body
      )
      assert.not_matches("copy%-on%-write", c:log "n1")
    end
  )

  it_on_btrfs(
    "keeps a WAL index that another program is using, with a warning",
    function(c, data)
      write_unflagged(c, data)
      local program, arguments =
        c.options.wrap(c, "n1", "sqlite3", { c.nodes.n1.data .. "/tables.db" })
      local command = ("%s '%s' >'%s/sqlite.log'"):format(
        program,
        table.concat(arguments, "' '"),
        c.folder
      )
      local sqlite <close> = assert(io.popen(command, "w"))
      sqlite:write("SELECT n FROM t;\n"):flush()
      cluster.eventually(
        "sqlite3 has read the row",
        function() return c:log "sqlite" == "7\n" end
      )

      c:start()
      c:kill "n1" -- The node has inherited the pipe to sqlite3.
      assert.matches("tables.db-shm: copy-on-write cannot be turned off", c:log "n1", 1, true)
      assert.equal(3, count_flagged(data))
    end
  )
end)
