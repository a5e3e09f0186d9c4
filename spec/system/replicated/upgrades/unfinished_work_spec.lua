-- `upgrade finalize` meets other work in a cluster that 1.0.0 has founded. Either of them may be
-- rejected, but nothing may be lost or done twice.
local cluster = require "support.cluster"
local expect = require "support.expect"
local from_1_0 = require "support.compatibility.upgrades.from_1_0"
local json = require "moonclave.json"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "id" }, columns = { id = "integer", v = "integer" } }
fsm.sql.tables.t = t
function fsm.init() return { added = 0 } end
function fsm.commands.add(state, count, ctx)
  for id = state.added + 1, state.added + count do ctx.sql.put("t", { id = id, v = id }) end
  state.added = state.added + count
end
function fsm.queries.added(state) return state.added end
%s
return fsm]]
local RAISED = "now at level " .. from_1_0.LEVEL
local STALLED_MS = 3600000

local function post(c, name, path, body)
  return json.decode(cluster.eventually("a response to " .. path, function()
    local response = c:http(name, "POST", "/v1/" .. path, json.encode(body))
    return response and response.status == 200 and response.body, response and response.body
  end))
end

local function add(c, count)
  local response = assert(c:http(c:leader(), "POST", "/v1/command/add", tostring(count)))
  assert.equal(200, response.status, response.body)
end

-- Returns a node of 1.0.0 with the rows 1 to `rows`.
local function started(rows, wrap)
  local c = from_1_0.cluster { nodes = 1, fsm = APP:format "", wrap = wrap }
  add(c, rows)
  return c
end

-- Checks that the table has `count` rows, and that they all meet the condition.
local function expect_rows(c, count, condition, name)
  local sql = ("SELECT count(*) AS n, sum(%s) AS fit FROM t"):format(condition or "v = id")
  assert.same({ { n = count, fit = count } }, post(c, name or "n1", "sql", { sql = sql }))
end

-- Checks the level and the rows, and again after a crash.
local function expect_finalized(c, ...)
  expect_rows(c, ...)
  c:kill "n1"
  c:start "n1"
  expect_rows(c, ...)
  assert.equal(from_1_0.LEVEL, c:facts().level)
end

describe("finalize during a restore", function()
  -- Returns an upgraded node with 20 rows, and a backup of 1.0.0 with 10 rows.
  local function with_backup()
    local c = started(10)
    c:must(c.old, "backup", c:path "backup")
    add(c, 10)
    c:restart_with(c.new)
    return c, c:path "backup"
  end

  from_1_0.it(
    "succeeds while the rows are uploaded, and the restore must be repeated",
    function()
      local c <close>, backup = with_backup()
      local finalized, code, text =
        c:finalize_before({ "admin/tables", 2 }, c.new, "restore", backup, "--yes")
      assert.matches(RAISED, finalized)
      assert.matches(
        "nothing was restored: the cluster's level has risen",
        expect.exit(1, code, text)
      )
      expect_rows(c, 20)

      c:must(c.new, "restore", backup, "--yes")
      expect_finalized(c, 10)
    end
  )

  from_1_0.it("succeeds while 1.0.0 uploads the rows, and so does the restore", function()
    local c <close>, backup = with_backup()
    local finalized, code, text =
      c:finalize_before({ "admin/tables", 2 }, c.old, "restore", backup, "--yes")
    assert.matches(RAISED, finalized)
    expect.exit(0, code, text)
    expect_finalized(c, 10)
  end)

  from_1_0.it("is rejected once the restore is in the log, and the restore succeeds", function()
    local c <close>, backup = with_backup()
    local finalized, code, text =
      c:finalize_before({ "admin/restore", 2 }, c.new, "restore", backup, "--yes")
    assert.matches("a backup is being restored", finalized)
    expect.exit(0, code, text)
    assert.equal(5, c:facts().level)

    c:finalize()
    expect_finalized(c, 10)
  end)

  from_1_0.it("names --abort if the tool of the restore was killed", function()
    local c <close>, backup = with_backup()
    c:kill_before({ "admin/restore", 2 }, c.old, "restore", backup, "--yes")
    local text = expect.exit(1, c:run(c.new, "upgrade", "finalize", "--yes"))
    assert.matches("a backup is being restored.*`moonclave restore %-%-abort`", text)

    c:must(c.new, "restore", "--abort")
    c:finalize()
    expect_finalized(c, 20)
  end)
end)

describe("finalize during an import", function()
  local ROWS, SECOND_BATCH = 2001, { "state/import", 3 }

  -- Returns the arguments of an import that replaces the table, in two batches.
  local function import(c, ...)
    local lines = { '{"table":"t","rows":[]}' }
    for id = 1, ROWS do
      table.insert(lines, ('{"table":"t","row":{"id":%d,"v":%d}}'):format(id, -id))
    end
    shell.write(c:path "lines", table.concat(lines, "\n") .. "\n")
    return "import", c:path "lines", "--mode=replace", "--yes", ...
  end

  from_1_0.it("succeeds between two batches, and the import goes on", function()
    local c <close> = started(10)
    c:restart_with(c.new)
    local finalized, code, text = c:finalize_before(SECOND_BATCH, c.new, import(c))
    assert.matches(RAISED, finalized)
    expect.exit(0, code, text)
    expect_finalized(c, ROWS, "v = -id")
  end)

  from_1_0.it(
    "keeps the table locked that 1.0.0 has half imported, until it is repeated",
    function()
      local c <close> = started(10)
      c:kill_before(SECOND_BATCH, c.old, import(c))
      c:restart_with(c.new)
      c:finalize()
      assert.equal(503, c:http("n1", "POST", "/v1/command/add", "1").status)
      assert.matches("an import has [^}]* 2001", c:http("n1", "GET", "/v1/health").body)

      assert.matches("whole file", expect.exit(1, c:run(c.new, import(c, "--from=2001"))))
      c:must(c.new, import(c))
      expect_finalized(c, ROWS, "v = -id")
      add(c, 1)
    end
  )
end)

describe("finalize during `exec --each`", function()
  local CODE = "row.v = row.v + 1000 ctx.sql.put('t', row)"
  local THIRD_BATCH = { "command/$exec", 5 } -- Two dry runs come first.
  local function each(...) return "exec", "-e", CODE, "--each=t", "--batch-size=5", "--yes", ... end

  from_1_0.it("succeeds between two batches, and each row is changed once", function()
    local c <close> = started(30)
    c:restart_with(c.new)
    local finalized, code, text = c:finalize_before(THIRD_BATCH, c.new, each())
    assert.matches(RAISED, finalized)
    expect.exit(0, code, text)
    expect_finalized(c, 30, "v = id + 1000")
  end)

  from_1_0.it("keeps the position of a run that 1.0.0 has left unfinished", function()
    local c <close> = started(30)
    c:kill_before(THIRD_BATCH, c.old, each())
    c:restart_with(c.new)
    c:finalize()
    expect_rows(c, 30, "v = id + 1000 * (id <= 10)")
    assert.matches("%-%-resume", expect.exit(1, c:run(c.new, each())))

    c:must(c.new, each "--resume")
    expect_finalized(c, 30, "v = id + 1000")
  end)
end)

describe("finalize during the build of an index and the fill of a column", function()
  local ROWS = 1500 -- A deploy builds the indexes of up to 1000 rows at once.
  local NEXT_APP = APP:format [[
t.indexes = { by_v = { "v", unique = true } }
t.columns.twice = { type = "integer?", fill = function(row) return 2 * row.v end }
function fsm.commands.find(_, v, ctx) return ctx.sql.get("t.by_v", { v = v }).id end
function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) end]]

  -- The leader takes no step of a build until it has written the deploy to its SQL file. A dry
  -- run would also wait for that file.
  local function finalize_during_build(c)
    c:restart_with(c.new)
    shell.write(c.app, NEXT_APP)
    expect_rows(c, ROWS)
    shim.set(c, "n1", { sql_write_ms = STALLED_MS })
    c:must(c.new, "deploy", c.app, "--yes", "--skip-dry-run")
    assert.matches(RAISED, c:must(c.new, "upgrade", "finalize", "--yes", "--force"))
    assert.equal(1, c:facts().tables_indexes.building)
  end

  local function expect_built(c)
    cluster.eventually("the build and the fill have ended", function()
      local filled = post(c, "n1", "sql", { sql = "SELECT count(twice) AS n FROM t" })[1].n
      return filled == ROWS and type(c:facts().tables_indexes) ~= "table"
    end)
    assert.equal(ROWS, post(c, "n1", "command/find", ROWS))
    local twin = json.encode { id = 0, v = 7, twice = 14 }
    assert.matches("by_v", c:http("n1", "POST", "/v1/command/put", twin).body)
    expect_finalized(c, ROWS, "v = id AND twice = 2 * id")
  end

  from_1_0.it("succeeds, and both end at the new level", function()
    local c <close> = started(ROWS, shim.wrap)
    finalize_during_build(c)
    shim.set(c, "n1", {})
    expect_built(c)
  end)

  from_1_0.it("succeeds, and both end after a crash of the node", function()
    local c <close> = started(ROWS, shim.wrap)
    finalize_during_build(c)
    c:kill "n1"
    shim.set(c, "n1", {})
    c:start "n1"
    expect_built(c)
  end)

  from_1_0.it("succeeds while 1.0.0's index waits for a duplicate to be corrected", function()
    local c <close> = started(ROWS)
    c:must(c.old, "exec", "-e", "ctx.sql.put('t', { id = 1, v = 2 })", "--yes")
    shell.write(c.app, NEXT_APP)
    c:must(c.old, "deploy", c.app, "--yes", "--force")
    local function has_duplicates()
      return c:http("n1", "GET", "/v1/health").body:find "duplicate"
    end
    cluster.eventually("the duplicate is reported", has_duplicates)

    c:restart_with(c.new)
    c:finalize()
    cluster.eventually("the duplicate is still reported", has_duplicates)
    post(c, "n1", "command/put", { id = 1, v = 1, twice = 2 })
    expect_built(c)
  end)
end)

describe("finalize during a deploy", function()
  for _, command in ipairs { "deploy", "rollback" } do
    from_1_0.it("makes `" .. command .. "` repeat its dry run at the new level", function()
      local c <close> = started(10)
      shell.write(c.app, APP:format "-- the second app")
      c:must(c.old, "deploy", c.app, "--yes")
      shell.write(c.app, APP:format "-- the third app")
      c:restart_with(c.new)

      local before = c:facts().app.hash
      local words = { command, "--yes", command == "deploy" and c.app or nil }
      local finalized, code, text =
        c:finalize_before({ "log/commands", 1 }, c.new, table.unpack(words))
      assert.matches(RAISED, finalized)
      assert.matches(
        "nothing was sent: .*level 5.*level " .. from_1_0.LEVEL .. ".*repeat",
        expect.exit(1, code, text)
      )
      assert.equal(before, c:facts().app.hash)

      c:must(c.new, table.unpack(words))
      assert.not_equal(before, c:facts().app.hash)
    end)
  end
end)
