-- How the tools reach an archive and choose its moment: storage that rejects a request, and times
-- without a zone.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local uv = require "luv"

-- Acts as rclone 1.60.1 does if the remote rejects the download of a file that matches $HIDDEN, and
-- with $NARROW as rclone 1.73 does with credentials for only the files below the place. With
-- $APPENDS, it is a script that adds its own slash to a prefix in an object store.
local SCRIPT = [[
case $1 in
  lsf)
    case $2 in
      */) [ -z "$APPENDS" ] || exit 0 ;;
      *) [ -z "$NARROW" ] || { echo "HeadObject: 403"; exit 1; } ;;
    esac
    ls "$2" ;;
  copyto) case $2 in $HIDDEN) ;; *) cp "$2" "$3" ;; esac ;;
esac]]

describe("an archive", function()
  local c, place

  local function run(variable, ...)
    return cluster.execute("env", { variable, cluster.program, ... })
  end

  local function restore(variable, ...)
    local via = "--via=sh " .. shell.quote(c.folder .. "/script")
    return run(variable, "restore", place, "--verify", via, ...)
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.started { nodes = 1 }
      place = c.folder .. "/archive"
      shell.write(c.folder .. "/script", SCRIPT)
      local archiver = cluster.process(
        cluster.program,
        { "backup", "--follow", place, "--addr", c:address "n1" },
        { log = c.folder .. "/archiver.log" }
      )
      local _ <close> = setmetatable(
        {},
        { __close = function() cluster.signal(archiver, "sigkill") end }
      )
      cluster.eventually(
        "a snapshot",
        function() return cluster.read_file(archiver.log):find "snapshot at" end
      )
      assert.equal(200, c:http("n1", "PUT", "/kv/a", "1").status)
      cluster.signal(archiver, "sigterm")
      expect.exit(0, cluster.wait(archiver))
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("is not called damaged if a download fails with the exit code 0", function()
    for _, hidden in ipairs { "HIDDEN=*.log", "HIDDEN=*.backup" } do
      assert.matches("has not downloaded", expect.exit(74, restore(hidden)))
      assert.matches("has not downloaded", expect.exit(74, restore(hidden, "--to=latest")))
    end
  end)

  cluster.it("is not called damaged if a local file cannot be opened", function()
    local copy = c.folder .. "/copy"
    shell.must("cp -r '%s' '%s'", place, copy)
    local log = shell.lines(shell.must("ls '%s'/*.log", copy))[1]
    assert(os.remove(log))
    assert(uv.fs_symlink(log, log))
    assert.matches("%.log: ", expect.exit(74, cluster.moonclave("restore", copy, "--verify")))
  end)

  cluster.it("is listed with a final slash only if the storage needs one", function()
    expect.exit(0, restore "NARROW=1")
    expect.exit(0, restore "APPENDS=1")
  end)

  cluster.it("is read at a time without a zone only on a machine that is on UTC", function()
    local commands = {
      { "restore", place, "--verify" },
      { "export", "--backup", place },
      { "sql", "--backup", place },
    }
    for _, words in ipairs(commands) do
      local function at(zone, time)
        return run("TZ=" .. zone, words[1], "--to=" .. time, table.unpack(words, 2))
      end
      assert.matches(
        "append %-0800 for its local",
        expect.exit(2, at("PST8", "2001-01-05 14:30"))
      )
      local london = "GMT0BST,M3.5.0/1,M10.5.0"
      assert.matches("append %+0000", expect.exit(2, at(london, "2001-01-05 14:30")))
      assert.matches("append %+0100", expect.exit(2, at(london, "2001-07-05 14:30")))

      assert.matches("begins later", expect.exit(1, at("UTC0", "2001-01-05 14:30")))
      assert.matches("begins later", expect.exit(1, at("PST8", "2001-01-05 14:30-0800")))
      assert.matches("begins later", expect.exit(1, at("PST8", "2001-01-05 14:30Z")))
    end
  end)
end)
