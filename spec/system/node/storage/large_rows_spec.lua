-- The option large_rows on a real node: the deploy's report, and the salvage of damaged files.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local pages = require "support.faults.pages"

local ROWS = 300
-- The rows are not written in the order of their keys, so those of one page are scattered.
local APP = [[
local columns = { id = "string", text = "string" }
return {
  sql = { tables = { t = { columns = columns, key = { "id" }, large_rows = %s } } },
  commands = { fill = function(_, _, ctx)
    for i = 1, 300 do
      local id = ("k%%03d"):format(i * 7 %% 300)
      ctx.sql.put("t", { id = id, text = "<" .. id .. ">" .. ("x"):rep(1200) })
    end
  end },
}]]

describe("a table with large_rows", function()
  local c
  local function run(code, ...) return (expect.exit(code, cluster.moonclave(...))) end
  local function write_app(option) cluster.write_file(c.app, APP:format(option)) end
  local function start(option)
    c = cluster.new { nodes = 1, flags = { "--trailing-entries=0" } }
    c.app = c.folder .. "/fsm.lua"
    write_app(option)
    c:start()
    run(0, "repl", c:address "n1", "-e", "command.fill()")
  end
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("is announced with its cost by the deploy that rewrites it", function()
    local function tool(name, ...) return run(0, name, "--addr", c:address "n1", "--yes", ...) end
    start "nil"
    write_app "true"
    for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do
      local report = tool("deploy", c.app, flag)
      assert.matches("rewrites the table t in the layout for large rows", report)
      assert.matches("t, 300 rows: [^\n]* s, and about [%d.]+ MB", report)
    end

    assert.not_matches("rewrites", tool "rollback")
    write_app "false"
    local report = json.decode(tool("deploy", c.app, "--dry-run", "--json"))
    assert.same({ "rewrites the table t in the layout for small rows" }, report.sql.changed)
    -- The new table alone takes a page for each row, in the WAL and again in the file.
    assert.is_true(report.builds[1].bytes > 2 * ROWS * pages.BYTES)
  end)

  cluster.it("loses only the rows of its damaged pages in a salvage", function()
    start "true"
    local index, data = json.decode(c:status "n1").applied_index, c.nodes.n1.data
    run(0, "backup", c.folder .. "/unused", "--addr", c:address "n1")
    cluster.eventually(
      "the log is shortened",
      function() return json.decode(c:status "n1").first_index > index end
    )
    c:stop "n1"

    local path = data .. "/tables.db"
    local intact = cluster.read_file(path)
    local function query(statement)
      local file = ("file:%s?immutable=1"):format(path)
      return (expect.exit(0, cluster.execute("sqlite3", { file, statement })))
    end
    local function root_of(name)
      return tonumber(
        query(("SELECT rootpage FROM sqlite_schema WHERE name = '%s'"):format(name))
      )
    end
    local all, root, key_root =
      query "SELECT * FROM t ORDER BY id", root_of "t", root_of "sqlite_autoindex_t_1"
    local leaf = intact:find "<k150>" // pages.BYTES + 1

    -- Salvages the file without these pages. Returns the number of ranges that it reports as lost.
    local function salvage(code, ...)
      local bytes, lost = intact, {}
      for _, number in ipairs { ... } do
        local at = (number - 1) * pages.BYTES
        for id in bytes:sub(at + 1, at + pages.BYTES):gmatch "<(k%d+)>" do
          lost[id] = true
        end
        bytes = bytes:sub(1, at) .. ("\0"):rep(pages.BYTES) .. bytes:sub(at + pages.BYTES + 1)
      end
      local folder = c.folder .. "/damaged"
      cluster.remove(folder)
      expect.exit(0, cluster.execute("cp", { "-a", data, folder }))
      path = folder .. "/tables.db"
      cluster.write_file(path, bytes)
      run(code, "repair", "salvage", folder, "--yes")

      local kept = all:gsub("(k%d+)[^\n]*\n", function(id) return lost[id] and "" end)
      assert.equal(kept, query "SELECT * FROM t ORDER BY id")
      if code == 0 then return assert.same({}, lost) end
      local count = 0
      for line in io.lines(folder .. "/tables.salvaged-1.lost") do
        local range = json.decode(line).range
        for id in pairs(lost) do
          local is_after = not range.after or range.after.id < id
          if is_after and (not range.before or id < range.before.id) then lost[id] = nil end
        end
        count = count + 1
      end
      assert.same({}, lost)
      return count
    end

    salvage(0, root)
    salvage(0, key_root)
    assert.equal(3, salvage(1, leaf)) -- Each of the page's three rows has a range of its own.
    assert.equal(3, salvage(1, root, leaf))
    assert.equal(1, salvage(1, key_root, leaf))
  end)
end)
