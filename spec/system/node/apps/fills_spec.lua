-- A declared backfill on a real cluster. A row that fails holds it in the middle.
local cluster = require "support.cluster"
local expect = require "support.expect"
local pages = require "support.faults.pages"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer", text = "string" }
fsm.sql = { tables = { t = { key = { "id" }, columns = columns, keep_ms = 86400000 } } }
function fsm.commands.add(_, _, ctx)
  for id = 1, 3000 do
    ctx.sql.put("t", { id = id, text = id == 2700 and "x" or tostring(id) })
  end
end
function fsm.commands.repair(_, _, ctx) ctx.sql.delete("t", { id = 2700 }) end
%s
return fsm]]
local FILLED = [[
local function number_of(row) return assert(tonumber(row.text), "no number") end
columns.n = { type = "integer?", fill = number_of }
fsm.sql.tables.t.indexes = { by_n = { "n", unique = true } }]]
local MARKED = [[
columns.mark = { type = "string?", fill = function(row) return "<" .. row.id .. ">" end }]]
local SWITCHED = "columns.n, columns.text, fsm.commands.add = 'integer', nil, nil"
local POSITIONS = "SELECT max(_index), sum(_number) FROM t WHERE id != 2700"

describe("a declared backfill", function()
  cluster.it("reports the row that stops it, and ends after a crash and a restore", function()
    local c <close> = cluster.new { nodes = 1 }
    local function try(code, name, ...)
      return (expect.exit(code, cluster.moonclave(name, "--addr=" .. c:address "n1", ...)))
    end
    local function run(...) return try(0, ...) end
    local function call(code)
      expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", code))
    end
    local function deploy(code, text)
      cluster.write_file(c.app, APP:format(text))
      return try(code, "deploy", c.app, "--yes", "--keep-data", "--force", "--show-calls")
    end
    local function await_failure()
      cluster.eventually("the row in the health report", function()
        local _, text = cluster.moonclave("health", "--addr=" .. c:address "n1")
        return text:find "the fill of t.n has stopped" and text:find "it is { id = 2700 }"
      end)
      assert.matches('"n":2699', run("sql", "SELECT count(n) AS n FROM t", "--json"))
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format "")
    c:start()
    call "command.add {}"
    local positions = run("sql", POSITIONS, "--json")
    local report = deploy(0, FILLED)
    assert.matches("fills     t.n after the deploy; tried on 602 sampled rows, and", report)
    assert.matches(
      "forced    the function of t.n fails for the row { id = 2700 }: .*no number",
      report
    )
    assert.matches("the index t.by_n is not ready", report)
    assert.matches("~ t[1].n  nil -> 1", report, 1, true)
    await_failure()
    assert.matches("fills: 0 running, 1 failed; 2699 rows done", run "status")
    assert.matches("id = 2700.*no number", run("failures", "fill:t.n"))
    assert.matches("before its fill has finished", deploy(1, SWITCHED))
    local scan = "\nfsm.sql.queries = { texts = 'SELECT text FROM t' }"
    assert.matches("sql.queries.texts: it reads all of t", deploy(0, FILLED .. scan))
    assert.not_matches("it reads all of", deploy(0, FILLED .. "\n" .. scan))
    local function report_without_fill()
      cluster.write_file(c.app, APP:format "columns.n = 'integer?'")
      return run("deploy", c.app, "--dry-run", "--json")
    end
    assert.matches("the fill of t.n is abandoned", report_without_fill())
    cluster.write_file(c.app, APP:format((FILLED:gsub("return assert", "return -assert"))))
    assert.matches("t.n keeps its existing values.*exec", run("deploy", c.app, "--dry-run"))
    assert.not_matches("keeps its existing values", deploy(0, FILLED .. " -- edited"))
    c:kill "n1"
    c:start()
    await_failure()
    run("backup", c.folder .. "/backup")
    call "command.repair {}"
    run("restore", c.folder .. "/backup", "--yes")
    await_failure()
    call "command.repair {}"
    cluster.eventually("the fill to end", function()
      local status = c:status "n1"
      return status and not status:find "tables_fills"
    end)
    assert.matches("t.n no longer has a fill", report_without_fill())
    deploy(0, SWITCHED)
    assert.matches('"n":2999', run("sql", "SELECT count(*) AS n FROM t WHERE n = id", "--json"))
    assert.equal(positions, run("sql", POSITIONS, "--json"))
  end)

  cluster.it("has a report that says which values a deploy or a rollback changes", function()
    local c <close> = cluster.new { nodes = 1 }
    local function run(name, ...)
      return (expect.exit(0, cluster.moonclave(name, "--addr=" .. c:address "n1", ...)))
    end
    local function deploy(text, ...)
      cluster.write_file(c.app, APP:format(text))
      return run("deploy", c.app, "--yes", ...)
    end
    local function await(text)
      cluster.eventually(
        text,
        function()
          return select(2, cluster.moonclave("health", "--addr=" .. c:address "n1")):find(text)
        end
      )
    end
    local computed = "columns.n = { type = 'integer?', computed = function(row) return %s end }"
    local by_id = computed:format "row.id"
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format(by_id))
    c:start()
    expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", "command.add {}"))
    cluster.write_file(c.app, APP:format "columns.n = 'integer?'")
    assert.matches("NOT possible.*cannot become computed", run("deploy", c.app, "--dry-run"))
    -- The sample has the first 1,000 and the last 1,000 rows, and so misses this change.
    local in_middle = computed:format "row.id > 1000 and row.id <= 2000 and 0 or row.id"
    local index = " fsm.sql.tables.t.indexes = { by_n = { 'n', unique = true } }"
    cluster.write_file(c.app, APP:format(in_middle .. index))
    assert.matches(
      "nothing was sent: the code of the computed column t.n has changed",
      expect.exit(1, cluster.moonclave("deploy", "--addr=" .. c:address "n1", c.app, "--yes"))
    )
    local in_newer = computed:format "row.id > 2000 and -row.id or row.id"
    cluster.write_file(c.app, APP:format(in_newer .. index))
    assert.matches(
      "nothing was sent: the computed column t.n changes in 1000 of 2000 sampled rows",
      expect.exit(1, cluster.moonclave("deploy", "--addr=" .. c:address "n1", c.app, "--yes"))
    )
    cluster.write_file(c.app, APP:format(computed:format "row.text * 2"))
    assert.matches(
      "nothing was sent: the function of t.n fails for the row { id = 2700 }",
      expect.exit(
        1,
        cluster.moonclave("deploy", "--addr=" .. c:address "n1", c.app, "--yes", "--show-calls")
      )
    )
    assert.matches(
      "t.n is computed again.* changes 601 of 602 sampled rows",
      deploy(computed:format "row.text * 2", "--force")
    )
    await "t.n cannot be computed for a row"
    assert.matches('"n":2999', run("sql", "SELECT sum(n = 2 * id) AS n FROM t", "--json"))
    run("failures", "fill:t.n", "--retry", "--all", "--yes")
    local report = deploy ""
    assert.matches("discards the computed column t.n", report)
    assert.matches("the log's last 1 command: 1 succeeded", report)
    deploy(MARKED)
    run("rollback", "--yes")
    assert.matches("t.mark keeps its existing values", deploy((MARKED:gsub("<", "["))))
    deploy "columns.mark = 'string?'"
    assert.matches("the fill of t.mark does not restart", run("rollback", "--yes"))
  end)

  cluster.it("fills imported rows, of which one that fails does not stop the import", function()
    local c <close> = cluster.new { nodes = 1 }
    local function run(name, ...)
      return (expect.exit(0, cluster.moonclave(name, "--addr=" .. c:address "n1", ...)))
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format(FILLED))
    c:start()
    local line = '{"table":"t","row":{"id":%d,"text":"%s"}}\n'
    cluster.write_file(c.folder .. "/rows", line:format(1, "1") .. line:format(2, "x"))
    run("import", c.folder .. "/rows", "--yes")
    cluster.eventually("the fill stops", function() return run("failures"):find "fill:t.n" end)
    assert.matches(
      '"n":1}\n?.*"id":2}',
      run("sql", "SELECT id, n FROM t ORDER BY id", "--json")
    )
  end)

  local function salvage_from_backup(before, after)
    local c <close> = cluster.new { nodes = 1, flags = { "--trailing-entries=0" } }
    local function run(...) return (expect.exit(0, cluster.moonclave(...))) end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format(before))
    c:start()
    local data, address, backup =
      c.nodes.n1.data, "--addr=" .. c:address "n1", c.folder .. "/old"
    run("repl", c:address "n1", "-e", "command.add {}")
    run("backup", backup, address)
    cluster.write_file(c.app, APP:format(after))
    run("deploy", c.app, "--yes", address)
    cluster.eventually("the fill to end", function()
      local status = c:status "n1"
      return status and not status:find "tables_fills"
    end)
    run("purge", address) -- The log must not have the entries of the fill.
    c:stop "n1"
    local bytes = cluster.read_file(data .. "/tables.db")
    local page = bytes:find("<500>", 1, true) // pages.BYTES + 1
    cluster.write_file(data .. "/tables.db", pages.with_stale(bytes, ("\0"):rep(#bytes), page))
    local _, text = cluster.moonclave("repair", "salvage", data, "--yes", "--from", backup)
    assert.matches("t: %d+ rows saved, %d+ lost", text)
    c:start()
    assert.matches(
      '"n":0',
      run("sql", "SELECT sum(mark IS NOT '<' || id || '>') AS n FROM t", "--json", address)
    )
  end

  cluster.it(
    "is not undone by a salvage from a backup that precedes it",
    function() salvage_from_backup("", MARKED) end
  )

  cluster.it("gets no outdated computed values from a salvage", function()
    local computed = MARKED:gsub("fill", "computed")
    salvage_from_backup(computed:gsub("<", "["), computed)
  end)
end)
