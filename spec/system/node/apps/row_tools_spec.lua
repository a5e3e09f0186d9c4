-- The tools that run the state machine outside a node, with an app that reads rows. The tests share
-- one node and its archive, and depend on their order.
local cluster = require "support.cluster"
local expect = require "support.expect"

local APP = [[
local fsm = { commands = {}, queries = {} }
local columns = { owner = "string", id = "integer", total = "number", odd = "boolean",
  raw = "bytes", note = "string?" }
fsm.sql = { tables = { sums = { columns = columns, key = { "owner", "id" } } } }
function fsm.commands.fill(state, _, ctx)
  for id = -50, 50 do
    ctx.sql.put("sums", { owner = "a", id = id, total = 100, odd = id % 2 == 1, raw = "\xff" })
  end
  ctx.after(3600000, "add", { id = 9 })
end
function fsm.commands.add(state, a, ctx)
  local row = ctx.sql.get("sums", { owner = "a", id = a.id })
  ctx.sql.update("sums", { owner = "a", id = a.id }, { total = row.total + 1 })
  state.last = row
  for _ = 1, a.id == 1 and 4 or 0 do fsm.queries.sum(state, {}, ctx) end -- a record in pieces
  if a.again then ctx.after(0, "add", { id = a.id }) end
  return "was " .. row.total
end
-- The changes of four calls are more than a replay keeps in memory.
function fsm.commands.churn(_, _, ctx)
  local raw = ("x"):rep(100000)
  for _ = 1, 11 do ctx.sql.put("sums", { owner = "z", id = 1, total = 0, odd = true, raw = raw }) end
  ctx.sql.delete("sums", { owner = "z", id = 1 })
end
function fsm.queries.sum(_, options, ctx)
  local sum = 0
  for row in ctx.sql.range("sums", { owner = "a" }, options) do sum = sum + row.total end
  return "sum " .. sum
end
return fsm]]
local SECOND = [[
fsm.version = 1
columns.unit = { type = "string", default = "it's \"x\" TEXT DEFAULT 1)" }
columns.paid = { type = "boolean", default = true }
function fsm.migrate(state, _, ctx)
  log(fsm.queries.sum(state, {}, ctx))
  ctx.sql.update("sums", { owner = "a", id = 1 }, { total = 500 })
  return state
end
fsm.rollback = {}
fsm.rollback[1] = function(state, ctx)
  log("back from " .. ctx.sql.get("sums", { owner = "a", id = 1 }).total)
  return state
end
return fsm]]

describe("with commands that read rows,", function()
  local c, address, data, added

  local function path(name) return c.folder .. "/" .. name end
  local function run(...) return expect.exit(0, cluster.moonclave(...)) end
  local function has(text, part) assert.matches(part, text, 1, true) end
  local function call(code) return run("repl", c:address "n1", "-e", code) end
  local function replay(...) return cluster.moonclave("inspect", "replay", ...) end
  local function rows(source, ...)
    return run("sql", "SELECT * FROM sums ORDER BY owner, id", "--json", source, ...)
  end

  local function debug(source, input, what)
    cluster.write_file(path "input", input)
    local line = "'%s' inspect replay %s --debug %s <%s"
    return select(
      2,
      cluster.execute(
        "sh",
        { "-c", line:format(cluster.program, source, what or added, path "input") }
      )
    )
  end

  -- Zeroes the pages of the stopped node's tables that are of this kind and have this text.
  local function damage(kind, text)
    local bytes, pages = cluster.read_file(data .. "/tables.db"), {}
    for at = 1, #bytes, 4096 do
      local page = bytes:sub(at, at + 4095)
      pages[#pages + 1] = page:byte() == kind and page:find(text, 1, true) and ("\0"):rep(4096)
        or page
    end
    assert.is_true(bytes ~= table.concat(pages))
    cluster.write_file(data .. "/tables.db", table.concat(pages))
  end

  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("an archive restores the latest moment", function()
    c = cluster.new { nodes = 1, flags = { "--trailing-entries=60" } }
    c.app, address, data = path "fsm.lua", "--addr=" .. c:address "n1", c.nodes.n1.data
    cluster.write_file(c.app, APP)
    cluster.write_file(path "second.lua", (APP:gsub("return fsm$", SECOND)))
    c:start()
    call "command.fill {}"
    run("backup", path "first.backup", address)
    call "for _ = 1, 70 do command.add { id = 0 } end"
    run("backup", path "early.backup", address)
    local archiver = cluster.process(
      cluster.program,
      { "backup", "--follow", path "archive", address },
      { log = path "archiver.log" }
    )
    local _ <close> = setmetatable({}, {
      __close = function()
        cluster.signal(archiver, "sigterm")
        cluster.wait(archiver)
      end,
    })
    local function wait_for_archive()
      cluster.eventually("the archive has all rows", function()
        local _, text = cluster.moonclave(
          "sql",
          "SELECT * FROM sums ORDER BY owner, id",
          "--json",
          "--backup",
          path "archive",
          "--to=latest"
        )
        return text:find(rows(address), 1, true), text
      end)
    end
    wait_for_archive()
    call "command.add { id = 1, again = true }"
    call "for _ = 1, 4 do command.churn {} end command.add { id = 2 }"
    added = tonumber(
      run("sql", "SELECT _index FROM sums WHERE id = 2", "--json", address):match "%d+"
    )
    wait_for_archive()
  end)

  cluster.it("a node can replay its whole history, also after further snapshots", function()
    for _ = 1, 3 do
      call "command.add { id = 1 }"
      run("backup", path "late.backup", "--history", address)
    end
    for _, source in ipairs { address, path "late.backup" } do
      local text = expect.exit(0, replay(source))
      has(text, "from the snapshot")
      has(text, "was 104.0")
      has(text, "matches the node's")
    end
    has(call(("at(%d).last.id"):format(added)), "2")
  end)

  cluster.it(
    "the profiler counts the same steps from records as from an archive's tables",
    function()
      local function steps(source)
        return expect
          .exit(0, replay(source, "--profile", "--from=" .. added, "--to=" .. added))
          :match "%d+ steps"
      end
      assert.equal(steps(address), steps(path "archive"))
    end
  )

  cluster.it("a query and another app get the right rows, or an error", function()
    local query, app =
      "--query=sum { from = -40, to = 2, reverse = true }", "--app=" .. path "second.lua"
    has(expect.exit(0, replay(path "archive", query)), "sum 4373.0")
    has(expect.exit(0, replay(path "late.backup", query)), "sum 4376.0")
    has(expect.exit(0, replay(path "archive", app)), '"was 100.0", next app: "was 500.0"')
    has(expect.exit(0, replay(address, query, "--profile")), "sum 4376.0")
    has(expect.exit(1, replay(address, query, "--to=" .. added)), "the query reads rows")
    has(expect.exit(1, replay(address, app)), "--app reads rows")
  end)

  cluster.it("an expression in the debugger does not disturb the command's reads", function()
    local input = 'n\np ctx.sql.get("sums", { owner = "a", id = 0 }).total\nc\nc\n'
    assert.matches("170%.0.*was 100%.0", debug(path "archive", input))
    assert.matches(
      "only the rows that the command itself reads.*was 100%.0",
      debug(address, input)
    )
  end)

  cluster.it("the debugger can read any row in a query of a node's present state", function()
    local input = 'n\np ctx.sql.get("sums", { owner = "a", id = 0 }).total\nc\nc\n'
    assert.matches(
      "170%.0.*sum 200%.0",
      debug(address, input, "last --query 'sum { from = 49 }'")
    )
  end)

  cluster.it("the dry run of a deploy reads the node's rows", function()
    cluster.write_file(path "broken.lua", (APP:gsub("row.total %+ 1", "row.note + 1")))
    local text =
      expect.exit(1, cluster.moonclave("deploy", path "broken.lua", "--dry-run", address))
    has(text, "where the running version succeeds")
    has(text, "correct the code")
    has(run("deploy", path "second.lua", "--yes", "--show-calls", address), "sum 10176.0")
    text = run("deploy", c.app, "--dry-run", "--keep-data", "--show-calls", address)
    has(text, "back from 500.0")
    assert.not_matches("not available", text)
  end)

  cluster.it("an import may leave out the columns whose defaults `sql` lists", function()
    local text = run("sql", address)
    has(text, "paid boolean = true")
    assert.not_matches("_reads", text)
    cluster.write_file(
      path "row.jsonl",
      '{"table":"sums","row":{"owner":"b","id":1,"total":1,"odd":true,"raw":"x"}}\n'
    )
    run("import", path "row.jsonl", "--yes", address)
    has(run("sql", "SELECT paid FROM sums WHERE owner = 'b'", address), "true")
  end)

  cluster.it(
    "a data folder is replayed, and is salvaged with its records and defaults #extra",
    function()
      call "command.add { id = 3 }"
      local before = rows(address)
      c:stop "n1"
      run("repair", "doctor", data)
      has(expect.exit(0, replay(data)), "was 104.0")
      has(
        expect.exit(0, replay(data, "--backup", path "early.backup", "--query=sum")),
        "sum 10572.0"
      )
      run("repair", "salvage", data, "--output", path "whole.backup")
      has(rows("--backup=" .. path "whole.backup"), before)
      damage(10, "\xff")
      has(run("repair", "salvage", data, "--from", path "early.backup", "--yes"), "none lost")
      has(expect.exit(0, replay(data)), "was 104.0")
      c:start()
      assert.equal(before, rows(address))
    end
  )

  cluster.it("a cluster that has restored a backup is replayed and recovered #extra", function()
    local pair <close> = cluster.new { nodes = 2 }
    local own = pair:address "n1"
    pair.app = c.app
    pair:start()
    pair:leader()
    run("restore", path "early.backup", "--yes", "--addr", own)
    run("repl", own, "-e", "command.add { id = 0 }")
    rows("--addr=" .. own)
    has(expect.exit(0, replay("--addr", own)), "was 170.0")
    pair:kill("n1", "n2")
    run("repair", "recover", pair.nodes.n1.data, "--yes")
    pair:start "n1"
    has(run("repl", own, "-e", "command.add { id = 0 }"), "was 171.0")
  end)

  cluster.it(
    "a salvage names the first entry whose rows and record are both lost #extra",
    function()
      call "command.add { id = 4 }"
      rows(address)
      c:kill "n1"
      for _, ending in ipairs { "", "-wal", "-shm" } do
        os.remove(data .. "/tables.db" .. ending)
      end
      local text =
        run("repair", "salvage", data, "--from", path "late.backup", "--output", path "out")
      has(text, "none lost")
      assert.not_matches("may be lost", text)
      local code, report = cluster.moonclave("repair", "salvage", data, "--yes")
      assert.equal(1, code)
      has(report, "reads rows of sums that may be lost")
      c:start()
      call "command.fill {}"
      has(call "command.add { id = 4 }", "was 100.0")
    end
  )
end)
