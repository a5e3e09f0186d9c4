-- The files of a cluster that has gone from 1.0.0 to the newest level: 1.0.0 rejects those of
-- that level and keeps their data, and this program restores those of both levels.
local cluster = require "support.cluster"
local expect = require "support.expect"
local folders = require "moonclave.folders"
local from_1_0 = require "support.compatibility.upgrades.from_1_0"
local json = require "moonclave.json"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
local t = { key = { "id" }, columns = { id = "string" } }
fsm.sql.tables.t = t
function fsm.commands.add(state, row, ctx)
  state.ids = (state.ids or "") .. row.id
  ctx.sql.put("t", row)
end
function fsm.queries.all(state, _, ctx)
  local rows = {}
  for row in ctx.sql.range("t", "all") do
    rows[#rows + 1] = row.id .. table.concat(row.tags or {})
  end
  return state.ids .. ": " .. table.concat(rows, " ")
end
%s
return fsm]]
local NEEDS = "the backup needs level " .. from_1_0.LEVEL
local LEVEL_6 = 't.columns.tags, t.large_rows = types.optional(types.list "string"), true'

local function add(c, id, tags)
  local response = c:http("n1", "POST", "/v1/command/add", json.encode { id = id, tags = tags })
  assert.equal(200, response.status, response.body)
end

local function contents(c) return json.decode(c:http("n1", "GET", "/v1/query/all").body) end

local function started(wrap)
  local c = from_1_0.cluster { nodes = 1, fsm = APP:format "", wrap = wrap }
  add(c, "a")
  return c
end

-- Deploys a document column and `large_rows`, and adds the row "d" with a document.
local function use_level_6(c)
  shell.write(c:path "next.lua", APP:format(LEVEL_6))
  c:must(c.new, "deploy", c:path "next.lua", "--yes")
  add(c, "d", { "1", "2" })
end

local function await_leader(c)
  cluster.eventually("n1 leads", function() return c:facts().role == "leader" end)
end

local function checksums(path)
  return shell.must("find %s -type f -exec sha256sum {} + | sort -k 2", shell.quote(path))
end

local function expect_rejection(code, text)
  assert.matches("level [6-9], [^\n]*this program", expect.exit(1, code, text))
  assert.not_matches("damaged", text)
  return text
end

describe("1.0.0 rejects a finalized data folder", function()
  local ADVICE = "The data is intact: use a newer release"

  local function check_tools(c)
    local data = c.nodes.n1.data
    local before = checksums(data)
    for _, words in ipairs {
      { "inspect", "replay", data },
      { "repair", "doctor", data, "--alone" },
      { "repair", "salvage", data, "--output", c:path "salvaged" },
      { "repair", "recover", data, "--yes" },
    } do
      expect_rejection(cluster.execute(c.old, words))
      assert.equal(before, checksums(data), words[2])
    end
  end

  -- Returns the log up to the index `last`, the snapshot, and the index and hash of the rows.
  local function stored(c, last)
    local folder <close>, log = folders.open(c.nodes.n1.data), {}
    last = last or folder:about().last_index
    folder:entries(1, last, function(entry) table.insert(log, entry.bytes) end, false, true)
    assert.same({}, folder:check())
    return { last = last, log = log, snapshot = { folder:snapshot() }, rows = folder:tables() }
  end

  -- 1.0.0 opens the folder for writing before it sees the level, and a sole voter votes for itself.
  -- The files therefore change, but the data must not.
  local function check_start(c)
    local before = stored(c)
    assert.matches(ADVICE, expect_rejection(cluster.execute(c.old, c:arguments "n1")))
    assert.same(before, stored(c, before.last))
  end

  local function finalized()
    local c = started()
    c:restart_with(c.new)
    c:finalize()
    c:must(c.new, "snapshot")
    return c
  end

  for how, state in pairs { stop = "stopped", kill = "killed" } do
    local title = ("of a %s node, and keeps its data"):format(state)

    from_1_0.it(title, function()
      local c <close> = finalized()
      add(c, "b")
      c[how](c, "n1")
      check_tools(c)
      check_start(c)
      c:start "n1"
      assert.equal("ab: a b", contents(c))
    end)

    from_1_0.it(title .. ", which has documents and large rows", function()
      local c <close> = finalized()
      use_level_6(c)
      c:must(c.new, "snapshot") -- The snapshot then has a schema that 1.0.0 does not know.
      add(c, "e", { "3" })
      c[how](c, "n1")
      check_tools(c)
      check_start(c)
      c:start "n1"
      assert.equal("ade: a d12 e3", contents(c))
    end)
  end

  from_1_0.it("of a node that was killed before its first snapshot at level 6", function()
    local c <close> = started(shim.wrap)
    c:restart_with(c.new)
    shim.set(c, "n1", { sql_write_ms = 3600000 }) -- A snapshot waits for the SQL file.
    add(c, "b")
    c:must(c.new, "upgrade", "finalize", "--yes", "--force")
    add(c, "c")
    c:kill "n1"
    shim.set(c, "n1", {})

    check_tools(c)
    local text = expect_rejection(cluster.execute(c.old, c:arguments "n1"))
    assert.matches("raises the cluster to level 6.*" .. ADVICE, text)
    c:start "n1"
    assert.equal("abc: a b c", contents(c))
  end)
end)

describe("a backup", function()
  from_1_0.it(
    "of the newest level is rejected by 1.0.0, and one of 1.0.0 restores at that level",
    function()
      local c <close> = started()
      local backups = c:path "backups"
      shell.make_folders(backups)
      c:must(c.old, "backup", backups .. "/old")
      c:restart_with(c.new)
      c:finalize()
      c:must(c.new, "backup", backups .. "/plain")
      use_level_6(c)
      c:must(c.new, "backup", backups .. "/documents")

      local earlier <close>, before = started(), checksums(backups)
      add(earlier, "z")
      for _, path in ipairs { backups .. "/plain", backups .. "/documents" } do
        expect_rejection(cluster.execute(c.old, { "restore", "--verify", path }))
        expect_rejection(cluster.execute(c.old, { "export", "--backup", path }))
        expect_rejection(earlier:run(c.old, "restore", path, "--yes", "--force"))
      end
      earlier:restart_with(c.new)
      for _, path in ipairs { backups .. "/plain", backups .. "/documents" } do
        local text = expect.exit(1, earlier:run(c.new, "restore", path, "--yes", "--force"))
        assert.matches(NEEDS .. ", the cluster runs level 5", text)
      end
      assert.equal(before, checksums(backups))
      assert.equal("az: a z", contents(earlier))

      assert.matches(
        "keeps level " .. from_1_0.LEVEL,
        c:must(c.new, "restore", backups .. "/old", "--yes")
      )
      assert.equal("a: a", contents(c))
      use_level_6(c)
      assert.equal("ad: a d12", contents(c))
    end
  )

  from_1_0.it_with_previous(
    "of the newest level fails its dry run on an empty cluster of 1.1.0",
    function()
      local c <close> = started()
      local path = c:path "documents"
      c:restart_with(c.new)
      c:finalize()
      use_level_6(c)
      c:must(c.new, "backup", path)

      local empty <close> = from_1_0.cluster { nodes = 1, app = false }
      await_leader(empty)
      empty:stop "n1"
      empty.programs.n1 = from_1_0.previous_program()
      empty:launch()
      await_leader(empty)
      local text = expect.exit(1, empty:run(c.new, "restore", path, "--dry-run"))
      assert.matches(NEEDS .. ", the cluster would begin at level 6", text)

      empty:stop "n1"
      empty.programs.n1 = c.new
      empty:launch()
      await_leader(empty)
      empty:must(c.new, "restore", path, "--yes")
      assert.equal("ad: a d12", contents(empty))
    end
  )
end)

-- That export would have each document as a string. 1.0.0's import takes such a file for valid, so
-- it would empty the table before the cluster rejects the first document.
from_1_0.it("1.0.0 cannot export a finalized cluster, whose documents it misreads", function()
  local c <close> = started()
  local path = c:path "export.jsonl"
  assert.matches("runs 1.0.0, which is too old", expect.exit(1, c:run(c.new, "export", path)))
  c:restart_with(c.new)
  c:must(c.old, "export", path)
  local before = shell.read(path)

  c:finalize()
  use_level_6(c)
  expect_rejection(c:run(c.old, "export", path))
  assert.equal(before, shell.read(path))

  c:must(c.new, "export", path)
  assert.matches('"tags":["1","2"]', shell.read(path), 1, true)
  assert.equal(200, c:http("n1", "GET", "/v1/backup").status)
end)

describe("an archive that 1.0.0 has begun", function()
  -- Starts the archiver of `program`. Closing the result stops it.
  local function follow(c, program)
    local words = c:words("backup", "--follow", c:path "archive")
    local process = cluster.process(program, words, { log = c:path "archive.log" })
    local function stop()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
    end
    return setmetatable({}, { __close = stop })
  end

  -- Waits until the archive has the present moment, and returns that moment.
  local function archived(c)
    local index = c:facts().commit_index
    cluster.eventually("the archive has index " .. index, function()
      local archive = c:facts().archive
      return type(archive) == "table" and archive.index >= index,
        cluster.read_file(c:path "archive.log")
    end)
    return { to = "--to=" .. index, contents = contents(c) }
  end

  from_1_0.it("restores the moments before and after finalize", function()
    local c <close>, moments = started(), {}
    local function mark(id)
      add(c, id)
      table.insert(moments, archived(c))
    end

    do
      local _ <close> = follow(c, c.old)
      archived(c)
      mark "b"
      c:restart_with(c.new)
      mark "c"
    end
    local _ <close> = follow(c, c.new)
    mark "x"
    c:finalize()
    mark "y"
    use_level_6(c)
    mark "z"
    assert.equal("abcxydz: a b c d12 x y z", moments[5].contents)

    local archive = c:path "archive"
    local verified = expect.exit(0, cluster.moonclave("restore", "--verify", archive, "--json"))
    assert.equal(1, #json.decode(verified).ranges, "the archive has a gap")

    -- The moments of level 5 also remain a way back to 1.0.0.
    local earlier <close> = started()
    earlier:must(c.old, "restore", archive, moments[3].to, "--yes")
    expect_rejection(earlier:run(c.old, "restore", archive, moments[4].to, "--yes"))
    assert.equal(moments[3].contents, contents(earlier))

    for _, moment in ipairs(moments) do
      c:must(c.new, "restore", archive, moment.to, "--yes")
      assert.equal(moment.contents, contents(c))
    end
  end)
end)

from_1_0.it("1.0.0's finalize has no dry run, but the app must load at level 6", function()
  local c <close> = started()
  shell.write(c:path "old.lua", APP:format 'assert(not require("moonclave.json").decode_plain)')
  c:must(c.old, "deploy", c:path "old.lua", "--yes", "--force")
  c:restart_with(c.new)
  local text = expect.exit(1, c:run(c.old, "upgrade", "finalize", "--yes"))
  assert.matches("does not load at level 6", text)

  c:must(c.old, "rollback", "--yes")
  text = c:must(c.old, "upgrade", "finalize", "--yes")
  assert.matches("now at level 6", text)
  assert.not_matches("dry run", text)
  assert.equal("a: a", contents(c))
end)
