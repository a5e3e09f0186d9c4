-- An archive remembers --keep, so that one run without that flag deletes no history. The node's
-- clock begins in the past, and the tests depend on their order.
local cluster = require "support.cluster"
local expect = require "support.expect"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local shim = require "support.faults.shim"

-- A storage script for a local folder.
local SCRIPT = [[
case $1 in
  lsf) ls "$2" ;;
  copyto) cp "$2" "$3.$$" && mv "$3.$$" "$3" ;;
  moveto) mv "$2" "$3" ;;
  deletefile) rm "$2" ;;
esac]]

local old_commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then old_commit = release.commit end
end

describe("the retention period of an archive #extra", function()
  if not shim.library() then return pending "needs a C compiler and LD_PRELOAD" end
  if not programs.has_commit(old_commit) then return pending "git lacks the commit of 1.1.0" end
  local c, old, via

  local function path(name) return c.folder .. "/" .. name end

  local function files(name, pattern)
    return shell.lines(shell.output(("ls '%s' | grep '%s'"):format(path(name), pattern)))
  end

  local function copy(from, to) shell.must("cp -r '%s' '%s'", path(from), path(to)) end

  local function start(days_ago)
    shim.set(c, "n1", { clock_ms = -days_ago * 86400000 })
    c:start "n1"
  end

  local function words(name, ...)
    return { "backup", "--follow", path(name), "--addr", c:address "n1", ... }
  end

  -- Runs an archiver until its second snapshot, before which the first one has deleted old files.
  local function archive(program, name, ...)
    local archiver = cluster.process(program, words(name, "--snapshot-every=0s", ...))
    local _ <close> = setmetatable({}, {
      __close = function()
        cluster.signal(archiver, "sigkill")
        os.remove(archiver.log)
      end,
    })
    local said = cluster.eventually("two snapshots", function()
      local text = cluster.read_file(archiver.log)
      assert(not archiver.exited, text)
      c:http("n1", "PUT", "/kv/a", "1")
      return text:find "snapshot at.*snapshot at" and text, text
    end)
    cluster.signal(archiver, "sigterm")
    expect.exit(0, cluster.wait(archiver), said)
    return said
  end

  local function has_oldest(name) return files(name, "backup$")[1] == files("old", "backup$")[1] end

  -- Release 1.1.0 writes an archive with snapshots that are 20 days old.
  lazy_setup(function()
    old = programs.of_commit(old_commit)
    cluster.run(function()
      c = cluster.new { nodes = 1, wrap = shim.wrap, flags = { "--initial-level=6" } }
      shell.write(path "script", SCRIPT)
      via = "--via=sh " .. shell.quote(path "script")
      start(20)
      archive(old, "old", "--keep=30d")
      os.remove(path "old/snapshot.partial") -- The archiver may have stopped within a download.
      c:stop "n1"
      start(0)
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("must be given once for a long archive of 1.1.0, which stays unchanged", function()
    copy("old", "rejected")
    for _, flag in ipairs { "--timeout=60", via } do
      local text = expect.exit(2, cluster.execute(cluster.program, words("rejected", flag)))
      assert.matches("reaches back to .* Give %-%-keep once", text)
      shell.must("diff -r '%s' '%s'", path "old", path "rejected")
    end
  end)

  cluster.it("applies to later runs, in a folder and with --via", function()
    copy("old", "long")
    archive(cluster.program, "long", "--keep=30d")
    assert.matches("kept for 30 d", archive(cluster.program, "long", via))
    assert.is_true(has_oldest "long")
  end)

  cluster.it("does not keep 1.1.0 from reading the archive", function()
    expect.exit(0, cluster.execute(old, { "restore", "--verify", path "long" }))
    expect.exit(0, cluster.execute(old, { "export", "--backup", path "long", "--to=latest" }))
  end)

  cluster.it("is the longer one after an interrupted change", function()
    shell.write(path "long/keep-60", "")
    archive(cluster.program, "long")
    assert.is_true(has_oldest "long")
  end)

  cluster.it("is shortened by another --keep", function()
    archive(cluster.program, "long", "--keep=1d", via)
    assert.is_false(has_oldest "long")
    assert.same({ "keep-86400" }, files("long", "^keep"))
  end)

  cluster.it("is seven days for an archive of 1.1.0 that would lose nothing by that", function()
    copy("long", "short")
    assert(os.remove(path "short/keep-86400"))
    archive(cluster.program, "short")
    assert.same({ "keep-604800" }, files("short", "^keep"))
  end)
end)
