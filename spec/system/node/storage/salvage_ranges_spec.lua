-- `repair salvage` on tables without the index on `_index`, for which it reports ranges of keys.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local pages = require "support.faults.pages"

-- The key of `single` is the rowid. The keys are not consecutive, so that one could be missing.
local FSM = [[
local fsm = { commands = {} }
local columns = { n = "integer", part = "string", text = "string" }
fsm.sql = { tables = {
  single = { columns = columns, key = { "n" } },
  compound = { columns = columns, key = { "n", "part" } },
  twin = { columns = columns, key = { "n", "part" }, indexes = { { "_index", "_number" } } },
  children = { columns = { up = { type = "integer", references = "single" } }, key = { "up" } },
} }
fsm.sql.tables.named = { columns = columns, key = { "n" }, indexes = { by_part = { "part" } } }
local NAMES = { "single", "compound", "twin" }
function fsm.commands.fill(_, _, ctx)
  for _, name in ipairs { "named", table.unpack(NAMES) } do
    for n = 10, 3000, 10 do
      if name == "single" and n % 500 == 0 and n < 2500 then -- The read record gets no text.
        ctx.sql.put(name, { n = n, part = "a", text = "" })
        ctx.sql.put("children", { up = n })
      end
      ctx.sql.put(name, { n = n, part = "a", text = ("<%s %d>"):format(name, n) .. ("x"):rep(100) })
    end
  end
end
function fsm.commands.remove(_, _, ctx)
  for _, name in ipairs(NAMES) do ctx.sql.delete(name, "all", { from = 2500, to = 2500 }) end
end
function fsm.commands.read(_, _, ctx)
  assert(not ctx.sql.get("single", { n = 2500 }))
  ctx.sql.range("named.by_part", "all")()
  for row in ctx.sql.range("compound", "all", { limit = 1 }) do return row.n end
end
return fsm
]]
local FILLED = [[
fsm.sql.tables.named.columns = { n = "integer", part = "string", text = "string",
  twice = { type = "%s", fill = function(row) return 2 * row.n end } }
function fsm.commands.touch(_, n, ctx) ctx.sql.update("named", { n = n }, { twice = null }) end
return fsm
]]

describe("repair salvage without an index of the keys", function()
  local c, data, intact, old_backup

  local function run(...) return expect.exit(0, cluster.moonclave(...)) end
  local function copy_to(folder)
    cluster.remove(folder)
    expect.exit(0, cluster.execute("cp", { "-a", intact, folder }))
  end
  local function query(folder, statement)
    local file = ("file:%s/tables.db?immutable=1"):format(folder)
    return expect.exit(0, cluster.execute("sqlite3", { file, statement }))
  end
  local function root_of(name)
    return tonumber(
      query(intact, ("SELECT rootpage FROM sqlite_schema WHERE name = '%s'"):format(name))
    )
  end
  -- Do not search for the row 10, of which the read record has a copy.
  local function page_with(name, n)
    local bytes = cluster.read_file(data .. "/tables.db")
    for at in bytes:gmatch(("()<%s %d>"):format(name, n)) do
      -- The fill's read record has copies of rows on overflow pages, which begin with a zero.
      local before = at // pages.BYTES
      if bytes:byte(before * pages.BYTES + 1) ~= 0 then return before + 1 end
    end
  end
  -- Fills a page with zeros, and returns the number of rows that it had.
  local function damage(number, folder)
    local file <close> = assert(io.open((folder or data) .. "/tables.db", "r+b"))
    file:seek("set", (number - 1) * pages.BYTES)
    local _, count = file:read(pages.BYTES):gsub("<%l+ %d+>", "")
    file:seek("cur", -pages.BYTES)
    file:write(("\0"):rep(pages.BYTES))
    return count
  end
  local function salvage(code, ...)
    return expect.exit(code, cluster.moonclave("repair", "salvage", data, "--yes", ...))
  end
  local function assert_rows(name, condition)
    local all = "SELECT * FROM " .. name
    local wanted = query(intact, ("%s WHERE %s ORDER BY n"):format(all, condition or "1"))
    assert.equal(wanted, query(data, all .. " ORDER BY n"))
  end
  -- Checks that a table lacks `count` rows, and that the list of losses covers exactly these.
  local function assert_lost(name, count)
    local terms = { "0" }
    local list = count > 0 and cluster.read_file(data .. "/tables.salvaged-1.lost") or ""
    for line in list:gmatch "[^\n]+" do
      local lost = json.decode(line)
      local range = lost.range
      if lost.table == name then
        terms[#terms + 1] = lost.key and "n = " .. lost.key.n
          or ("n > %d AND n < %d"):format(
            range.after and range.after.n or 0,
            range.before and range.before.n or 9999
          )
      end
    end
    assert_rows(name, ("NOT (%s)"):format(table.concat(terms, " OR ")))
    assert.equal(299 - count, tonumber(query(data, "SELECT count(*) FROM " .. name)))
  end
  local function it(title, body)
    cluster.it(title, function()
      copy_to(data)
      body()
    end)
  end

  -- After the backup, the row 2500 is deleted, and a column of `named` is filled and made required.
  -- Only the command `read` remains in the log.
  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1, flags = { "--trailing-entries=0" } }
      data, intact, old_backup = c.nodes.n1.data, c.folder .. "/intact", c.folder .. "/old"
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, FSM)
      c:start()
      local address = c:address "n1"
      run("repl", address, "-e", "command.fill()")
      run("backup", old_backup, "--addr", address)
      run("repl", address, "-e", "command.remove()")
      for _, kind in ipairs { "integer?", "integer" } do
        cluster.write_file(c.app, (FSM:gsub("return fsm\n", FILLED:format(kind))))
        run("deploy", c.app, "--yes", "--skip-dry-run", "--addr", address)
        cluster.eventually(
          "the fill ends",
          function() return not json.decode(c:status "n1").tables_fills end
        )
      end
      local index = json.decode(c:status "n1").applied_index
      run("backup", c.folder .. "/unused", "--addr", address)
      cluster.eventually(
        "the log is shortened",
        function() return json.decode(c:status "n1").first_index > index end
      )
      c:stop "n1"
      local older = cluster.read_file(data .. "/tables.db")
      c:start()
      run("repl", c:address "n1", "-e", "command.read()")
      c:stop "n1"
      cluster.write_file(c.folder .. "/before-read.db", older)
      assert(os.rename(data, intact))
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  it("keeps the children of lost rows, and prints a SELECT that lists them", function()
    damage(page_with("single", 500))
    local statement = salvage(1):match "children may have lost their parents.-(SELECT[^\n]+)"
    assert.equal("500\n", query(data, ("SELECT up FROM (%s)"):format(statement)))
  end)

  it("reports outdated rows that lack a filled value, which a write then computes", function()
    damage(page_with("named", 500))
    local output = salvage(1, "--from", old_backup, "--outdated")
    local statement = assert(output:match "lack a value for twice.-(SELECT[^\n]+)", output)
    assert.equal("500\n", query(data, ("SELECT n FROM (%s) WHERE n = 500"):format(statement)))
    c:start()
    run("repl", c:address "n1", "-e", "command.touch(500)")
    -- A SELECT waits until the row is in the file. A node that stops leaves it to its next start.
    local twice = "SELECT twice FROM named WHERE n = 500"
    local rows = run("sql", twice, "--json", "--addr", c:address "n1")
    c:stop "n1"
    assert.same({ { twice = 1000 } }, json.decode(rows))
    assert.equal("1000\n", query(data, twice))
  end)

  for _, name in ipairs { "single", "compound" } do
    describe(("and with a %s key"):format(name), function()
      it("reports the range of a damaged leaf, and takes nothing from an old backup", function()
        local count = damage(page_with(name, 500))
        assert.matches(
          "rows may be lost after %b{} and before %b{}\n  %-%-outdated adds",
          salvage(1, "--from", old_backup)
        )
        assert_lost(name, count)
      end)

      it("takes outdated rows only within the lost range", function()
        damage(page_with(name, 500))
        salvage(1, "--from", old_backup, "--outdated")
        assert_rows(name)
      end)

      it("loses nothing if two files lack neighbouring leaves", function()
        local other = c.folder .. "/other"
        copy_to(other)
        local count = damage(page_with(name, 20))
        damage(page_with(name, 10 * (count + 2)), other)
        assert.matches(name .. ": 299 rows saved, none lost", salvage(0, "--from", other))
        assert_rows(name)
      end)

      it("finds the rows below a damaged root, and reports a damaged leaf there", function()
        local count = damage(root_of(name)) + damage(page_with(name, 500))
        damage(page_with("twin", 500))
        salvage(1)
        assert_lost(name, count)
      end)
    end)
  end

  it("loses nothing with an interior page that has only rowids", function()
    damage(root_of "single")
    assert.matches("single: 299 rows saved, none lost", salvage(0))
    assert_rows "single"
  end)

  it("finds the rows below the damaged roots of several tables", function()
    damage(root_of "single")
    local compound, twin = damage(root_of "compound"), damage(root_of "twin")
    -- With large_rows, an interior page has no rows.
    assert.matches("single: 299 rows saved, none lost", salvage(compound + twin > 0 and 1 or 0))
    assert_rows "single"
    assert_lost("compound", compound)
    assert_lost("twin", twin)
  end)

  it("leaves out pages that may belong to another table", function()
    damage(2) -- the pointer map, which has the parent of each page
    damage(root_of "compound")
    local count = damage(root_of "twin")
    assert.matches("rows may be lost with any key", salvage(1))
    assert_lost("compound", 299)
    assert_lost("twin", count) -- Its index identifies its rows.
  end)

  it("calls a replayed command uncertain only if it reads a lost range", function()
    local function report_without(name, n)
      cluster.write_file(data .. "/tables.db", cluster.read_file(c.folder .. "/before-read.db"))
      damage(page_with(name, n))
      os.remove(c.folder .. "/salvaged")
      os.remove(c.folder .. "/salvaged.lost")
      return salvage(1, "--output", c.folder .. "/salvaged")
    end
    assert.not_matches("reads rows", report_without("single", 500))
    assert.not_matches("reads rows", report_without("compound", 2900))
    assert.matches("reads rows of compound that may be lost", report_without("compound", 20))
    assert.matches("reads rows of named that may be lost", report_without("named", 2900))
  end)
end)
