-- `backup --follow` and `restore --to` on real nodes. The tests of each group share one cluster and
-- archive, and depend on their order.
local cluster = require "support.cluster"
local expect = require "support.expect"
local files = require "moonclave.cli.archive.files"
local iso8601 = require "moonclave.base.iso8601"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

-- The first version has no SQL tables.
local APP = [[
local fsm = { commands = {} }
function fsm.commands.add(state, _, ctx)
  state.count = (state.count or 0) + 1
  state[state.count] = ctx.time
  --ctx.sql.put("items", { n = state.count, time = ctx.time })
  return { count = state.count }
end
function fsm.commands.wipe(state, _, ctx)
  local count = state.count
  for n = 1, count do state[n] = nil end
  state.count = nil
  --ctx.sql.delete("items", "all")
  return { count = count, index = ctx.index, time = ctx.time }
end
function fsm.commands.add_tomorrow(_, _, ctx) ctx.after(86400000, "add") end
function fsm.commands.spin(_, _, ctx)
  log "burns"
  while true do end
end
--fsm.sql = { tables = { items = { key = { "n" }, columns = { n = "integer", time = "integer" } } }
--}
return fsm]]

-- A command with rclone's subcommands, for remote paths that begin with "far:". It fails while a
-- file named "down" exists, and hangs once if a file named "hang" exists. With a file named "full",
-- it stores only the file `owner` until something is deleted. With a file "tear.KIND", an
-- upload to NAME.KIND leaves its first bytes under that name, creates the file "torn", and fails.
local COMMAND = [[
cd "$(dirname "$0")" || exit
[ ! -e down ] || { echo "the store is down"; exit 5; }
! mv hang hung 2>/dev/null || { sleep 600 & echo $! > hung; wait; }
case $3 in far:*/0* | far:*/keep-* | *.partial) [ ! -e full ] || exit 7 ;; esac
case $3 in far:*) [ ! -e "tear.${3##*.}" ] || { head -c 30 "$2" > "${3#far:}"; touch torn; exit 5; } ;; esac
case $1 in
  lsf) [ -d "${2#far:}" ] || exit 3; ls "${2#far:}" ;;
  copyto) mkdir -p "$(dirname "${3#far:}")" && cp "${2#far:}" "${3#far:}.$$" && mv "${3#far:}.$$" "${3#far:}" ;;
  moveto) mv "${2#far:}" "${3#far:}" ;;
  deletefile) rm "${2#far:}" && rm -f full ;;
esac]]

-- Like COMMAND, but its first download grows for six seconds.
local SLOW_COMMAND = [[
cd "$(dirname "$0")" || exit
if [ "$1" = copyto ] && mkdir slowed 2>/dev/null; then
  for _ in $(seq 12); do echo >> "$3.partial"; sleep 0.5; done
  rm "$3.partial"
fi
exec sh command "$@"]]

local folder, c, archiver, place

local function path(name) return folder.path .. "/" .. name end

local function number(text, key) return math.tointeger(text:match('"' .. key .. '":(%d+)')) end

local function hash(text, key) return text:match('"' .. (key or "state_hash") .. '":"(%x+)"') end

local function addresses()
  local list = {}
  for i, name in ipairs(c.names) do
    list[i] = c:address(name)
  end
  return "--addr=" .. table.concat(list, ",")
end

local function must(...) return expect.exit(0, cluster.moonclave(...)) end

-- Runs a command that asks the cluster, and may be repeated after an election.
local function ask(...)
  local words = { ... }
  words[#words + 1] = addresses()
  return cluster.eventually(words[1] .. " succeeds", function()
    local code, text = cluster.moonclave(table.unpack(words))
    return code == 0 and text, text
  end)
end

local keys = 0

-- Applies a command exactly once, through any running node.
local function call(name)
  keys = keys + 1
  local options = { headers = { ["idempotency-key"] = "k" .. keys } }
  return cluster.eventually(name .. " is done", function()
    local answer, why =
      c:http(c.names[math.random(#c.names)], "POST", "/v1/command/" .. name, "{}", options)
    return answer and answer.status == 200 and answer.body, answer and answer.body or why
  end)
end

local function add(count)
  for _ = 2, count do
    call "add"
  end
  return number(call "add", "count")
end

local function metric(name, node)
  return tonumber(
    c:http(node or c:leader(), "GET", "/metrics").body:match("\nmoonclave_" .. name .. " (%S+)")
  )
end

local function said() return cluster.read_file(archiver.log) end

local function follow(...)
  os.remove(path "archiver.log")
  archiver = cluster.process(
    cluster.program,
    { "backup", "--follow", place, addresses(), ... },
    { log = path "archiver.log" }
  )
end

local function end_archiver(signal)
  cluster.signal(archiver, signal)
  return cluster.wait(archiver), said()
end

-- Waits until all nodes know that every moment up to now can be restored.
local function wait_for_archive()
  local began, index = uv.hrtime(), metric "commit_index"
  for _, name in ipairs(c.names) do
    cluster.eventually(name .. " has a complete archive", function()
      local waited_s = (uv.hrtime() - began) / 1e9
      return metric("archive_index", name) >= index
        and metric("archive_age_seconds", name) < waited_s,
        said()
    end)
  end
end

-- Makes each node compact its current log, unless it keeps that log for the archiver.
local function compact()
  for _ = 1, 3 do
    add(2)
    for _, name in ipairs(c.names) do
      cluster.eventually(
        name .. " takes a snapshot",
        function() return c:http(name, "POST", "/v1/admin/snapshot", "{}").status == 200 end
      )
    end
  end
end

local function moment(to, from, ...)
  return must("restore", from or place, "--to", to, "--verify", "--json", ...)
end

local function names(kind, of)
  local list = {}
  for name in shell.output("ls " .. shell.quote(of or place)):gmatch("%d[^\n]*%." .. kind) do
    list[#list + 1] = name
  end
  return list
end

local function copy(name)
  shell.must("cp -r %s %s", shell.quote(place), shell.quote(path(name)))
  return path(name)
end

local function flip(file, at)
  local bytes = shell.read(file)
  shell.write(
    file,
    bytes:sub(1, at - 1) .. string.char(bytes:byte(at) ~ 1) .. bytes:sub(at + 1)
  )
end

local function set_up(nodes, wrap)
  lazy_setup(function()
    folder, archiver = shell.folder(), nil
    place = path "archive"
    shell.write(path "app.lua", APP)
    shell.write(path "next.lua", (APP:gsub("%-%-", "")))
    cluster.run(
      function()
        c = cluster.started {
          nodes = nodes,
          wrap = wrap,
          app = path "app.lua",
          flags = { "--trailing-entries=0" },
        }
      end
    )
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function()
      local _ <close> = c
      if archiver then end_archiver "sigkill" end
    end)
  end)
end

describe("an archive of three nodes", function()
  local before_tables, backup, wipe, wanted
  set_up(3)

  cluster.it(
    "gets every entry despite load, a deploy, two failovers, a killed archiver and compaction",
    function()
      follow()
      wait_for_archive()
      cluster.with_clients(2, function(_, going)
        while going() do
          call "add"
          cluster.sleep(5)
        end
      end, function()
        add(5)
        ask("deploy", path "next.lua", "--yes")
        for _ = 1, 2 do
          local leader = c:leader()
          c:kill(leader)
          add(5)
          c:start(leader)
        end
        wait_for_archive()
        end_archiver "sigkill"
        compact()
        backup = ask("backup", path "node.backup", "--json")
        follow()
        add(5)
        wipe = call "wipe"
        add(5)
      end)
      local index = number(wipe, "index") - 1
      wanted =
        ask("inspect", "replay", "--from=" .. index, "--to=" .. index):match "state hash (%x+)"
      wait_for_archive()
      assert.equal(1, #names "backup")
      assert.matches(
        "all checksums match\n  restores  index %d+ %b() to index %d+ %b()\n$",
        must("restore", "--verify", place)
      )
      before_tables = tonumber(
        must("inspect", "log", place, "--type=deploy", "--first=1"):match "\n *(%d+) "
      ) - 1
    end
  )

  cluster.it("produces the same backup as a node did at the same index", function()
    local made = moment(number(backup, "index"))
    -- The checksum covers both trees and the members.
    assert.equal(hash(backup, "checksum"), hash(made, "checksum"))
    assert.is_nil(number(moment(before_tables), "tables"))
  end)

  cluster.it(
    "shows which command deleted a key, and finds the moment before it by time",
    function()
      local index, time = number(wipe, "index"), iso8601.format(number(wipe, "time"))
      assert.equal(
        index,
        number(must("inspect", "log", place, "--grep=wipe", "--last=1", "--json"), "index")
      )
      assert.matches(
        index .. " [^\n]* wipe .*: %d+ %-> %(none%)",
        must("inspect", "replay", place, "--key=[2]")
      )
      local earlier = moment(time)
      assert.is_true(number(earlier, "time_ms") < number(wipe, "time"))
      local following = must(
        "inspect",
        "log",
        place,
        "--first=1",
        "--json",
        "--from=" .. number(earlier, "index") + 1
      )
      assert.equal(number(wipe, "time"), number(following, "time_ms"))
    end
  )

  cluster.it("makes a new cluster that is restored from it ask for an archiver", function()
    local new <close> = cluster.new { nodes = 1, app = false }
    new:launch()
    cluster.eventually("n1 leads", function() return new:log("n1"):find "has no app" end)
    local text = must("restore", place, "--to=latest", "--yes", "--addr=" .. new:address "n1")
    assert.matches('"expected":true', new:status "n1")
    assert.matches("is not archived", text)
  end)

  cluster.it(
    "restores the state and rows from before a command that deleted everything",
    function()
      assert.matches(
        "state hash " .. wanted,
        ask("restore", place, "--to=" .. number(wipe, "index") - 1, "--yes")
      )
      for _, name in ipairs(c.names) do
        cluster.eventually(
          name .. " has the state",
          function() return hash(c:status(name)) == wanted, c:status(name) end
        )
      end
      local rows = ask(
        "sql",
        "--json",
        "SELECT count(*) AS rows, min(n) AS low, max(n) AS high FROM items"
      )
      local low = number(moment(before_tables), "items") -- the count, and one item for each command
      assert.same(
        { low, number(wipe, "count"), number(wipe, "count") - low + 1 },
        { number(rows, "low"), number(rows, "high"), number(rows, "rows") }
      )
    end
  )

  cluster.it(
    "continues after a restore, and still has the moments that were rolled back",
    function()
      assert.equal(number(wipe, "count") + 1, add(1))
      wait_for_archive()
      assert.matches("archived up to index", expect.exit(0, end_archiver "sigterm"))
      assert.equal(hash(c:status(c:leader())), hash(moment "latest"))
      assert.equal(0, number(moment(number(wipe, "index")), "items"))
      local without = copy "without"
      for i, name in ipairs(names "backup") do
        assert(i == 1 or os.remove(without .. "/" .. name))
      end
      assert.matches(
        "entry %d+ restores a backup, whose SQL tables are not in the log. The last "
          .. "restorable moment",
        expect.exit(1, cluster.moonclave("restore", without, "--to=latest", "--verify"))
      )
      assert.matches(
        "no snapshot follows it",
        expect.exit(1, cluster.moonclave("restore", without, "--verify"))
      )
    end
  )

  cluster.it(
    "names a damaged or missing file, and offers the last restorable moment",
    function()
      local logs, to = names "log", "--to=" .. number(wipe, "index")
      local first, second = tonumber(logs[1]:match "%d+"), tonumber(logs[2]:match "%d+")
      local function offered(status, pattern, damaged)
        local text =
          expect.exit(status, cluster.moonclave("restore", damaged, to, "--yes", addresses()))
        assert.matches(pattern, text)
        assert.matches(
          "problem   [^\n]*" .. pattern,
          expect.exit(status, cluster.moonclave("restore", "--verify", damaged))
        )
        local index = text:match "The last restorable moment is index %d+ %b(): %-%-to (%d+)"
        assert.equal(hash(moment(index), "checksum"), hash(moment(index, damaged), "checksum"))
        return tonumber(index)
      end
      local flipped, cut, gap = copy "flipped", copy "cut", copy "gap"
      local bytes = shell.read(place .. "/" .. logs[1])
      flip(flipped .. "/" .. logs[1], #bytes)
      assert.is_true(
        offered(70, logs[1] .. " is damaged: entry %d+: its checksum", flipped) >= second - 2
      )
      shell.write(cut .. "/" .. logs[2], "")
      offered(70, logs[2] .. " is damaged in its head", cut)
      os.remove(gap .. "/" .. logs[1])
      assert.is_true(
        offered(1, ("entries %%d+ to %d are not in the archive"):format(second - 1), gap)
          >= first
      )
      assert.matches(
        "ends before that moment. The last restorable",
        expect.exit(
          1,
          cluster.moonclave("restore", place, "--to=2999-01-01 00:00Z", "--verify")
        )
      )
      assert.matches(
        "begins later: its oldest moment is index",
        expect.exit(
          1,
          cluster.moonclave("restore", place, "--to=2001-01-01T00:00:00Z", "--verify")
        )
      )
    end
  )
end)

describe("a number after --to that is not an index of the log", function()
  set_up(1)

  cluster.it("is rejected with the index or the time that it may stand for", function()
    local function rejection(to)
      return expect.exit(1, cluster.moonclave("restore", place, "--to=" .. to, "--verify"))
    end
    ask("backup", path "backup")
    ask("restore", path "backup", "--yes")
    follow()
    wait_for_archive()
    local count = add(2)
    local before_wipe = number(call "wipe", "index") - 1
    wait_for_archive()
    local index = rejection(before_wipe):match "If it is a ctx.index, use %-%-to (%d+)"
    assert.equal(count + 1, number(moment(index), "items"))
    for _, time in ipairs { 1800000000, 1800000000000 } do
      assert.matches("Unix time, use --to 2027-01-15T08:00:00.000Z", rejection(time), 1, true)
    end
    assert.matches("ahead of the log's index by ctx.epoch", rejection(1 << 52))
  end)
end)

describe("a node whose archiver has stopped #extra", function()
  if not shim.library() then return pending "needs a C compiler and LD_PRELOAD" end
  set_up(1, shim.wrap)

  local function set_free_space(mib)
    shim.set(c, "n1", { free_mib = mib })
    cluster.eventually(
      "the node has measured its disk",
      function() return (number(c:status "n1", "disk_free_bytes") or 0) >> 20 == mib end
    )
  end

  cluster.it(
    "keeps the entries that the archive lacks, after a restart on a small disk",
    function()
      follow()
      wait_for_archive()
      end_archiver "sigkill"
      compact()
      c:kill "n1"
      shim.set(c, "n1", { free_mib = 400 })
      c:start "n1"
      set_free_space(210)
      compact()
      follow()
      wait_for_archive()
      end_archiver "sigkill"
      must("restore", "--verify", place)
    end
  )

  cluster.it("deletes them once half of the free space is gone, and reports the gap", function()
    c:kill "n1"
    shim.set(c, "n1", { free_mib = 400 })
    c:start "n1"
    set_free_space(400)
    compact()
    set_free_space(190)
    compact()
    follow()
    wait_for_archive()
    assert.matches('"archive_gap"', c:http("n1", "GET", "/v1/health").body)
    expect.exit(1, cluster.moonclave("restore", "--verify", place))
  end)
end)

describe("an archive of one node #extra", function()
  set_up(1)

  cluster.it("allows only one archiver, and its age grows only while none runs", function()
    follow()
    wait_for_archive()
    add(2)
    wait_for_archive()
    wait_for_archive() -- Nothing is written meanwhile.
    assert.matches(
      "another `backup %-%-follow` is writing",
      expect.exit(1, cluster.moonclave("backup", "--follow", place, addresses()))
    )
    expect.exit(0, end_archiver "sigterm")
    local age = metric "archive_age_seconds"
    cluster.eventually(
      "the age grows",
      function() return metric "archive_age_seconds" > age + 0.1 end
    )
  end)

  cluster.it("stops its archiver when its folder is emptied, and then starts afresh", function()
    follow()
    wait_for_archive()
    shell.must("rm %s/*", shell.quote(place))
    add(1)
    assert.matches("was emptied", expect.exit(1, cluster.wait(archiver), said()))
    follow()
    wait_for_archive()
    add(1)
    expect.exit(0, end_archiver "sigterm")
  end)

  cluster.it("has its last log file replaced if that file is damaged", function()
    local last = place .. "/" .. table.remove(names "log")
    flip(last, #shell.read(last))
    add(1)
    follow()
    wait_for_archive()
    assert.matches("is damaged", expect.exit(0, end_archiver "sigterm"))
    must("restore", "--verify", place)
  end)

  cluster.it(
    "continues from a snapshot after a gap, and restores no moment within the gap",
    function()
      local last = number(moment "latest", "index")
      c:stop "n1"
      shell.must("cp -r %s %s", shell.quote(c.nodes.n1.data), shell.quote(path "old-disk"))
      c:start "n1"
      ask("backup", "--unfollow")
      assert.matches('"expected":false', c:status "n1")
      compact()
      follow()
      wait_for_archive()
      assert.matches("gap from entry " .. last + 1, c:http("n1", "GET", "/v1/health").body)
      assert.matches("no node has entry " .. last + 1, expect.exit(0, end_archiver "sigterm"))
      assert.matches(
        ("not in the archive. The last restorable moment is index %d .* The next snapshot"):format(
          last
        ),
        expect.exit(1, cluster.moonclave("restore", place, "--to=" .. last + 2, "--verify"))
      )
      assert.matches(
        "damaged: entries " .. last + 1,
        expect.exit(70, cluster.moonclave("inspect", "log", place))
      )
      assert.equal(hash(c:status "n1"), hash(moment "latest"))
    end
  )

  cluster.it(
    "accepts nothing from a cluster whose disk was rolled back, or from another cluster",
    function()
      local before = shell.tree(place)
      c:stop "n1"
      shell.must(
        "rm -r %s && mv %s %s",
        shell.quote(c.nodes.n1.data),
        shell.quote(path "old-disk"),
        shell.quote(c.nodes.n1.data)
      )
      c:start "n1"
      add(20)
      assert.matches(
        "does not continue the log",
        expect.exit(1, cluster.moonclave("backup", "--follow", place, addresses()))
      )
      local other <close> = cluster.started { nodes = 1 }
      assert.matches(
        "is the archive of cluster %x+, and this is cluster",
        expect.exit(
          1,
          cluster.moonclave("backup", "--follow", place, "--addr=" .. other:address "n1")
        )
      )
      assert.same(before, shell.tree(place))
      local foreign = copy "foreign"
      local replaced = foreign .. "/" .. table.remove(names "backup")
      assert(os.remove(replaced))
      must("backup", replaced, "--addr=" .. other:address "n1")
      assert.matches(
        "is of another cluster",
        expect.exit(70, cluster.moonclave("restore", "--verify", foreign))
      )
    end
  )

  cluster.it(
    "survives a --via command that fails for a while, and loses only expired files",
    function()
      local via, far = "--via=sh " .. shell.quote(path "command"), path "far"
      shell.write(path "command", COMMAND)
      place = "far:far"
      local oldest
      for round = 1, 3 do -- Each archiver begins a file of the log, and takes a snapshot.
        add(1)
        follow(via, "--snapshot-every=0s", round < 3 and "--keep=1d" or "--keep=0s")
        cluster.eventually(
          "a snapshot",
          function() return said():find "snapshot at", said() end
        )
        if round == 2 then
          shell.write(path "down", "")
          add(1)
          assert.matches("the store is down", expect.exit(74, end_archiver "sigterm"))
          os.remove(path "down")
          local index = number(moment("latest", nil, via), "index")
          flip(far .. "/" .. table.remove(names("backup", far)), 200)
          -- The same moment is restored from the older snapshot.
          assert.equal(index, number(moment("latest", nil, via), "index"))
        elseif round == 1 then
          oldest = { names("backup", far)[1], names("log", far)[1] }
          expect.exit(0, end_archiver "sigterm")
        end
      end
      cluster.eventually("old files are deleted", function()
        add(1) -- Files are deleted after a snapshot, which needs a new entry.
        return names("backup", far)[1] ~= oldest[1] and names("log", far)[1] ~= oldest[2],
          said()
      end)
      wait_for_archive()
      expect.exit(0, end_archiver "sigterm")
      must("restore", place, via, "--to=latest", "--output", path "latest.backup")
      assert.equal(
        hash(c:status "n1"),
        hash(must("restore", "--verify", "--json", path "latest.backup"))
      )
    end
  )

  cluster.it("frees space in a full remote store when its retention is shortened", function()
    local via = "--via=sh " .. shell.quote(path "command")
    add(1)
    follow(via, "--snapshot-every=0s", "--keep=1d")
    cluster.eventually(
      "a second snapshot",
      function() return said():find "snapshot at", said() end
    )
    end_archiver "sigkill"
    local taken_ms = number(moment("latest", nil, via), "time_ms")
    cluster.eventually(
      "that snapshot is in the past",
      function() return os.time() * 1000 > taken_ms end
    )
    shell.write(path "full", "")
    add(1)
    follow(via, "--keep=0s")
    wait_for_archive()
    end_archiver "sigkill"
    assert.equal(hash(c:status "n1"), hash(moment("latest", nil, via)))
  end)

  cluster.it("kills a --via command that hangs, with its children, and continues", function()
    follow("--via=sh " .. shell.quote(path "command"), "--timeout=2")
    wait_for_archive()
    shell.write(path "hang", "")
    add(1)
    wait_for_archive()
    local stat = "/proc/" .. shell.read(path "hung"):match "%d+" .. "/stat"
    cluster.eventually(
      "the child has ended",
      function() return not cluster.read_file(stat):find "%(sleep%) [^Z]" end
    )
  end)

  cluster.it("lets a second archiver take over a remote store that cannot be locked", function()
    local first, via = archiver, "--via=sh " .. shell.quote(path "command")
    local _ <close> = setmetatable(
      {},
      { __close = function() cluster.signal(first, "sigkill") end }
    )
    follow(via)
    cluster.eventually(
      "the second archiver runs",
      function() return said():find "archiving", said() end
    )
    add(1)
    assert.equal(1, cluster.wait(first))
    wait_for_archive()
    assert.equal(hash(c:status "n1"), hash(moment("latest", nil, via)))
  end)

  cluster.it("does not print the --via command, which may contain a password", function()
    local text = expect.exit(
      74,
      cluster.moonclave("restore", place, "--verify", "--via=PASSWORD=tulip false")
    )
    assert.matches("failed at `lsf far:far/`: exit code 1", text)
    assert.not_matches("tulip", text)
  end)
end)

describe("an archive that is read with --via #extra", function()
  set_up(1)

  cluster.it(
    "ends a restore whose --via command hangs, but waits for a slow download",
    function()
      follow()
      wait_for_archive()
      end_archiver "sigterm"
      local function verify(command)
        local via = "--via=sh " .. shell.quote(path(command))
        return cluster.moonclave("restore", place, "--verify", "--timeout=3", via)
      end
      shell.write(path "command", COMMAND)
      shell.write(path "hang", "")
      assert.matches("it did not end in time", expect.exit(74, verify "command"))

      shell.write(path "slow", SLOW_COMMAND)
      expect.exit(0, verify "slow")
    end
  )
end)

describe("an archive with three snapshots and three log files #extra", function()
  local logs, snapshots
  set_up(1)

  local function without(...)
    local damaged = copy("copy" .. uv.hrtime())
    for _, name in ipairs { ... } do
      assert(os.remove(damaged .. "/" .. name))
    end
    return damaged
  end

  local function verify(status, damaged)
    return expect.exit(status, cluster.moonclave("restore", "--verify", damaged))
  end

  local function index_of(name) return tonumber(name:match "%d+") end

  cluster.it(
    "is searched for a key from its oldest snapshot, or within --from and --to",
    function()
      follow()
      wait_for_archive()
      for round = 1, 3 do
        add(2)
        wait_for_archive()
        end_archiver "sigterm"
        if round == 3 then break end
        -- The spec adds the snapshots itself, so that each lies at the end of a log file.
        local about = ask("backup", path "new.backup", "--json")
        local name = files.snapshot_name {
          index = number(about, "index"),
          time_ms = number(about, "time_ms"),
        }
        assert(os.rename(path "new.backup", place .. "/" .. name))
        follow()
      end
      logs, snapshots = names "log", names "backup"
      assert.matches(", 5 shown", must("inspect", "replay", place, "--last=5"))
      local text = must("inspect", "replay", place, "--key=[1]")
      assert.matches("%[1%]: %(none%) %-> %d+", text)
      assert.matches(
        ("replayed entries %d to %%d+, 1 shown"):format(index_of(snapshots[1]) + 1),
        text
      )
      assert.matches(
        ", 4 shown",
        must("inspect", "replay", place, "--key=count", "--to=" .. index_of(snapshots[3]))
      )
      assert.matches(
        ", 2 shown",
        must("inspect", "replay", place, "--key=count", "--from=" .. index_of(snapshots[3]) + 1)
      )
    end
  )

  cluster.it(
    "reports each missing log file that a snapshot follows, and is searched past it",
    function()
      local gap = ("entries %d to %d"):format(
        index_of(snapshots[2]) + 1,
        index_of(snapshots[3])
      )
      local after = {}
      for _, name in ipairs(logs) do
        after[#after + 1] = index_of(name) > index_of(snapshots[2]) and name or nil
      end
      for damaged, last in pairs { [without(after[1])] = 6, [without(table.unpack(after))] = 4 } do
        assert.matches("problem   " .. gap .. " are not in the archive", verify(1, damaged))
        local text =
          expect.exit(1, cluster.moonclave("inspect", "replay", damaged, "--key=count"))
        assert.matches(gap .. " cannot be searched[^\n]*\n    count: 2 %-> 4\n", text)
        assert.matches(("%%-> %d\n%%-%%- replayed[^\n]* except 2 in gaps"):format(last), text)
      end
      assert.matches("has no log file", verify(1, without(table.unpack(logs))))
    end
  )

  cluster.it("reports truncated and misnamed files, and restores past a stray one", function()
    local wanted = hash(moment "latest")
    for _, name in ipairs { logs[#logs], snapshots[2] } do
      local damaged, bytes = without(), shell.read(place .. "/" .. name)
      shell.write(damaged .. "/" .. name, bytes:sub(1, -2))
      assert.matches(name .. " is damaged", verify(70, damaged), 1, true)
    end
    for name, other in pairs {
      [logs[1]] = ("%016d.log"):format(index_of(logs[#logs]) + 1),
      [snapshots[1]] = snapshots[1]:gsub("%-2", "-1"),
    } do
      local damaged = without()
      shell.write(damaged .. "/" .. other, shell.read(place .. "/" .. name))
      assert.matches(other, verify(70, damaged), 1, true)
      assert.equal(wanted, hash(moment(number(moment "latest", "index"), damaged)))
    end
    assert.matches("precede the oldest snapshot", verify(0, without(snapshots[1])))
    assert.matches(
      "cluster%-ID is missing",
      verify(70, without(shell.output("ls " .. shell.quote(place)):match "cluster%-%x+"))
    )
  end)
end)

describe("an archive with a skipped entry #extra", function()
  set_up(1)

  cluster.it("reports a missing .skip file, and takes the SKIP from its log", function()
    c:stop "n1"
    table.insert(c.flags, "--command-steps-max=100000000000")
    c:start "n1"
    follow()
    wait_for_archive()
    cluster.spawn(function() c:http("n1", "POST", "/v1/command/spin", "{}") end)
    for run = 1, 2 do
      cluster.eventually(
        "the command runs",
        function() return select(2, c:log("n1"):gsub("burns", "")) == run end
      )
      c:kill "n1"
      c:launch "n1"
    end
    local index = cluster.eventually(
      "the node halts",
      function() return (c:status "n1" or ""):match 'halted_at":([1-9]%d*)' end
    )
    ask("repair", "skip", index, "--yes")
    add(1)
    wait_for_archive()
    end_archiver "sigterm"
    assert(os.remove(place .. "/" .. names "skip"[1]))
    assert.matches(
      "skip file of entry %d+ is missing",
      expect.exit(70, cluster.moonclave("restore", "--verify", place))
    )
    assert.equal(hash(c:status "n1"), hash(moment "latest"))
  end)
end)

describe("an archive whose snapshots fail #extra", function()
  set_up(1)

  cluster.it("ages until a snapshot succeeds, although its log is copied", function()
    shell.write(path "command", COMMAND)
    place = "far:far"
    follow("--via=sh " .. shell.quote(path "command"), "--snapshot-every=0s")
    wait_for_archive()
    shell.write(path "tear.partial", "")
    add(1)
    cluster.eventually(
      "a snapshot fails",
      function() return said():find "has failed", said() end
    )
    local failed_at = uv.hrtime()
    for _ = 1, 2 do
      add(1)
      local index = metric "commit_index"
      cluster.eventually(
        "the log is copied",
        function() return metric "archive_index" >= index end
      )
    end
    cluster.eventually("the age counts from before the failure", function()
      local failing_s = (uv.hrtime() - failed_at) / 1e9
      return metric "archive_age_seconds" >= failing_s
    end)
    os.remove(path "tear.partial")
    wait_for_archive()
  end)
end)

describe("an archive on a remote that shows interrupted uploads #extra", function()
  set_up(1)

  -- Kills the archiver after a torn upload. With arguments, first starts it.
  local function tear(kind, ...)
    os.remove(path "torn")
    shell.write(path("tear." .. kind), "")
    add(1)
    if ... then follow(...) end
    cluster.eventually(
      "an upload is torn",
      function() return uv.fs_stat(path "torn"), said() end
    )
    end_archiver "sigkill"
    os.remove(path("tear." .. kind))
  end

  cluster.it("gets back the entries of a log file that an upload has destroyed", function()
    local via = "--via=sh " .. shell.quote(path "command")
    shell.write(path "command", COMMAND)
    place = "far:far"
    follow(via)
    wait_for_archive()
    add(3)
    wait_for_archive()
    tear "log"
    compact()
    follow(via)
    wait_for_archive()
    end_archiver "sigterm"
    must("restore", "--verify", place, via)
  end)

  cluster.it("never has a part of a snapshot under a snapshot's name", function()
    local via = "--via=sh " .. shell.quote(path "command")
    tear("partial", via, "--snapshot-every=0s")
    must("restore", "--verify", place, via)
    follow(via)
    cluster.eventually(
      "the part is deleted",
      function()
        return not shell.output("ls " .. shell.quote(path "far")):find "partial", said()
      end
    )
  end)

  cluster.it("has no upload that outlives its archiver", function()
    wait_for_archive()
    shell.write(path "hang", "")
    add(1)
    local pid = cluster.eventually(
      "the command hangs",
      function() return cluster.read_file(path "hung"):match "%d+" end
    )
    end_archiver "sigkill"
    cluster.eventually(
      "the command has ended",
      function() return not cluster.read_file("/proc/" .. pid .. "/stat"):find "%) [^Z]" end
    )
  end)
end)

describe("an archive of a cluster whose time was ahead #extra", function()
  if not shim.library() then return pending "needs a C compiler and LD_PRELOAD" end
  set_up(1, shim.wrap)
  local ahead

  cluster.it(
    "finds a moment by time after `repair time`, although earlier entries have later times",
    function()
      follow()
      wait_for_archive()
      end_archiver "sigterm"
      c:stop "n1"
      shim.set(c, "n1", { clock_ms = 86400000 })
      c:start "n1"
      add(1)
      cluster.sleep(20) -- The next command gets a later time.
      ahead = call "wipe"
      follow "--snapshot-every=0s"
      cluster.eventually("a snapshot", function() return said():find "snapshot at", said() end)
      end_archiver "sigterm"
      shim.set(c, "n1", {})
      cluster.eventually(
        "the time is set back",
        function() return ask("repair", "time", "--yes"):find "set back" end
      )
      local count = add(2)
      cluster.sleep(20) -- The next command gets a later time.
      local wipe = call "wipe"
      follow()
      wait_for_archive()
      end_archiver "sigterm"
      assert.equal(count + 1, number(moment(iso8601.format(number(wipe, "time"))), "items"))
      local without = copy "without"
      assert(os.remove(without .. "/" .. names "rewind"[1]))
      assert.matches(
        "rewind file of entry %d+ is missing",
        expect.exit(70, cluster.moonclave("restore", "--verify", without))
      )
    end
  )

  cluster.it("rejects a time that occurs twice, and names the index of each moment", function()
    local to = "--to=" .. iso8601.format(number(ahead, "time"))
    local function choices()
      local text = expect.exit(1, cluster.moonclave("restore", place, to, "--verify"))
      return { text:match "occurs twice.*%-%-to (%w+).*%-%-to (%w+)" }
    end
    local earlier = tostring(number(ahead, "index") - 1)
    assert.same({ earlier, "latest" }, choices())

    local last = metric "commit_index"
    c:stop "n1"
    shim.set(c, "n1", { clock_ms = 2 * 86400000 })
    c:start "n1"
    add(1)
    follow()
    wait_for_archive()
    end_archiver "sigterm"
    local found = choices()
    assert.equal(earlier, found[1])
    assert.is_true(tonumber(found[2]) >= last)
    assert.is_true(number(moment(found[2]), "time_ms") < number(ahead, "time"))
    assert.is_true(number(moment(tonumber(found[2]) + 1), "time_ms") > number(ahead, "time"))

    shim.set(c, "n1", {})
    cluster.eventually(
      "the time is set back",
      function() return ask("repair", "time", "--yes"):find "set back" end
    )
  end)

  cluster.it(
    "deletes a snapshot with a future time once a later snapshot has expired",
    function()
      local future = place .. "/" .. names "backup"[2]
      follow("--snapshot-every=0s", "--keep=0s")
      cluster.eventually("the snapshot is deleted", function()
        add(1)
        return not uv.fs_stat(future), said()
      end)
    end
  )
end)

describe("an archive of a cluster that has restored an old backup #extra", function()
  if not shim.library() then return pending "needs a C compiler and LD_PRELOAD" end
  set_up(1, shim.wrap)

  cluster.it("finds a time before the restore, although the held time is earlier", function()
    call "add_tomorrow"
    ask("backup", path "old")
    c:stop "n1"
    shim.set(c, "n1", { clock_ms = 40 * 86400000 })
    c:start "n1"
    ask("repair", "time", "--forward", "--yes")
    follow()
    wait_for_archive()
    local count = add(2)
    cluster.sleep(20) -- The next command gets a later time.
    local wipe = call "wipe"
    assert.matches("over 30 days old", ask("restore", path "old", "--yes"))
    wait_for_archive()
    end_archiver "sigterm"
    ask("config", "set", "sessions_max=500") -- A command would be rejected.
    follow "--snapshot-every=0s"
    cluster.eventually("a snapshot", function() return said():find "snapshot at", said() end)
    end_archiver "sigterm"
    assert.equal(count + 1, number(moment(iso8601.format(number(wipe, "time"))), "items"))
  end)
end)

describe("the command line of an archive", function()
  it("names a parent folder that is missing", function()
    local parent <close> = shell.folder()
    local absent = parent.path .. "/absent"
    local code, _, errors =
      shell.moonclave { "backup", "--follow", absent .. "/kv/", "--addr=127.0.0.1:1" }
    assert.matches("the folder " .. absent .. " does not exist", errors, 1, true)
    assert.equal(74, code)
  end)

  it("parses ISO 8601 times, and rejects impossible ones", function()
    for text, ms in pairs {
      ["2026-12-26T14:30:05Z"] = 0,
      ["2026-12-26 14:30:05.25"] = 250,
      ["20261226T143005.007Z"] = 7,
      ["2026-12-26T15:30:05+01:00"] = 0,
      ["2026-12-26T11:00:05-0330"] = 0,
      ["2026-12-26 14:30 UTC"] = -5000,
    } do
      assert.equal(1798295405000 + ms, iso8601.parse(text), text)
    end
    for _, text in ipairs {
      "14:30",
      "2026-02-30T00:00",
      "2026-12-26T24:00",
      "2026-12-26T14:30:61",
      "2026-12-26 14:30 CET",
      "2026-12-26T14:30:5",
      "2026-12-26T14:30.5",
    } do
      assert.is_nil(iso8601.parse(text), text)
    end
  end)

  it("explains what is wrong with invalid arguments", function()
    for pattern, words in pairs {
      ["every goes with"] = { "backup", "x", "--snapshot-every=15min" },
      ["give a number and a unit"] = { "backup", "--follow=x", "--keep=7" },
      ["goes with %-%-follow"] = { "backup", "x", "--via=rclone" },
      ["say which moment"] = { "restore", "." },
      ["give an index, latest, or a time"] = { "restore", ".", "--to=yesterday" },
      ["not the folder of an archive"] = { "restore", "Makefile", "--to=5" },
    } do
      assert.matches(pattern, select(2, expect.exit(2, shell.moonclave(words))))
    end
  end)
end)
