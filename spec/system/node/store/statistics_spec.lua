-- The statistics for the query planner. The job "scan" does one step of sampling.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local pages = require "support.faults.pages"
local sql_file = require "native.sql_file"

local function schema(name, indexes, former_names)
  local columns = {
    { name = "a", type = "integer" },
    { name = "b", type = "integer" },
    { name = "c", type = "string", optional = true },
  }
  local declared =
    { columns = columns, key = { "a", "b" }, indexes = indexes, renamed_from = former_names }
  return channel.pack { 0, { [name] = declared } }
end

describe("the planner's statistics", function()
  local folder, writer, index

  local function write(bytes)
    index = index + 1
    assert(writer:run("write", { index = index, bytes = bytes }))
  end
  -- values(n) returns a, b and c. By default, five rows have the same `a`.
  local function put(first, last, values)
    local changes = {}
    for n = first, last do
      local a, b, c = (n - 1) // 5, n, "text" .. n
      if values then
        a, b, c = values(n)
      end
      local change = channel.pack { 1, "t", index + 1, n, a, b, c or false }
      changes[#changes + 1] = c and change or change:sub(1, -2) .. "\xc0"
    end
    write(table.concat(changes))
  end
  local function select(sql)
    return channel.unpack(assert(sql_file.select(folder, channel.pack { sql = sql })))[1]
  end
  local function step() assert(writer:run "scan") end
  local function figures(condition)
    step()
    return select("SELECT stat FROM sqlite_stat1 WHERE " .. condition)[1].stat:match "[%d ]*%d"
  end
  local function of_key() return figures "idx = tbl" end
  local function of_index(column)
    local named =
      "idx = (SELECT name FROM sqlite_schema WHERE sql GLOB 'CREATE INDEX*(?%s?[,)]*')"
    return figures(named:format(column)):match "^%d+ %d+" -- With large_rows, the key follows.
  end
  local function close() local _ <close> = writer end
  local function open()
    writer = sql_file.new(folder)
    assert(writer:run "open")
  end
  local function bytes_read_by(body)
    local function total() return cluster.read_file("/proc/self/io"):match "rchar: (%d+)" end
    close()
    open()
    local before = total()
    body()
    return total() - before
  end

  before_each(function()
    folder, index = cluster.folder(), 0
    open()
    write(schema("t", { { "c" }, { "_index", "_number" } }))
  end)
  after_each(function()
    close()
    cluster.remove(folder)
  end)

  it("follow a table that grows and shrinks", function()
    step()
    put(1, 500)
    assert.equal("500 5 1", of_key())
    put(501, 2000)
    assert.equal("2000 5 1", of_key())
    write(channel.pack { 2, "t", 40, 9999 })
    assert.equal("200 5 1", of_key())
  end)

  it("are written after a restart only if they are far off", function()
    put(1, 500)
    step()
    for _, case in ipairs { { 600, "500 5 1" }, { 2000, "2000 5 1" } } do
      put(501, case[1])
      close()
      open()
      assert.equal(case[2], of_key())
    end
  end)

  it("cover a new index and a renamed table", function()
    put(1, 500)
    step()
    write(schema("t", { { "b" } }))
    assert.equal("500 1", of_index "b")
    write(schema("u", { { "b" } }, { "t" }))
    write(channel.pack { 2, "u", 0, 19 })
    assert.equal("400 5 1", of_key())
    assert.same({ { tbl = "u" } }, select "SELECT DISTINCT tbl FROM sqlite_stat1")
  end)

  it("keep the index of a mostly NULL column for its values, and avoid it for NULL", function()
    write(schema("t", { { "b" }, { "c" } }))
    put(1, 3000, function(n) return n, n // 20, n % 100 == 0 and "text" .. n or nil end)
    step()
    for condition, used in pairs {
      ["c IS NULL AND b = 5"] = "b=",
      ["c = 'x' ORDER BY b"] = "c=",
    } do
      local plan = select("EXPLAIN QUERY PLAN SELECT * FROM t WHERE " .. condition)
      assert.matches("^SEARCH .*" .. used, plan[1].detail)
    end
  end)

  it("are not skewed by a frequent lowest value", function()
    put(1, 7000, function(n) return n, n, n > 5000 and "text" .. n or "" end)
    assert.equal("7000 2", of_index "c")
  end)

  it("show that a column of a large table has few values", function()
    write(schema("t", { { "b" }, { "c" } }))
    put(1, 51000, function(n) return (n - 1) // 1000, n, n > 10 and "done" or "new" end)
    assert.equal("1048576 1000 1", of_key()) -- The samples of `a` are as uniform as those of `c`.
    for condition, used in pairs {
      ["c = 'done' AND b BETWEEN 5 AND 50"] = "b>",
      ["c = 'new' ORDER BY b"] = "c=",
      ["c IN ('new', 'failed') ORDER BY a, b LIMIT 10"] = "c=",
    } do
      local plan = select("EXPLAIN QUERY PLAN SELECT * FROM t WHERE " .. condition)
      assert.matches("^SEARCH .*" .. used, plan[1].detail)
    end
  end)

  it("are not counted as rows, and leave the file sound and at its position", function()
    put(1, 500)
    assert.equal("500 5 1", of_key())
    assert.equal(index, select("SELECT log_index FROM _moonclave")[1].log_index)
    close()
    assert.equal(500, sql_file.inspect(folder))
  end)

  it("leave no transaction open when their write finds damage", function()
    local path = folder .. "/tables.db"
    put(1, 500)
    close()
    pages.flip(path, 39 * 8) -- The header now counts a free page that does not exist.
    pages.seal(path)
    open()
    local _, code = writer:run "scan"
    assert.equal("corrupt", code)
    write "" -- The host may have submitted a write before it learns of the damage.
  end)

  it("read only a part of a large table", function()
    write(schema "t")
    put(1, 51000, function(n) return n, n, ("x"):rep(250) end)
    assert.is_true(bytes_read_by(step) < 8e6)
    assert.equal("1048576 1 1", of_key())
  end)

  it("do not turn the searches of lookups, expiry and feeds into scans", function()
    local searches = {
      ["(a, b) >= (1, 1) AND (a, b) <= (1, 1) ORDER BY a, b"] = "PRIMARY KEY",
      ["(a) >= (1) ORDER BY a DESC, b DESC"] = "PRIMARY KEY",
      ["_index <= 5"] = "_index<",
      ["(_index, _number) > (1, 1) AND b = 1 ORDER BY _index, _number"] = "_number%)>",
      ["c = 'same'"] = "c=",
    }
    for _, rows in ipairs { 1, 1000 } do
      put(1, rows, function(n) return 1, n, "same" end)
      of_key()
      for condition, used in pairs(searches) do
        local plan = select("EXPLAIN QUERY PLAN SELECT * FROM t WHERE " .. condition)
        assert.equal(1, #plan, condition)
        local detail = plan[1].detail:gsub("INDEX sqlite_autoindex_t_1", "PRIMARY KEY")
        assert.matches("^SEARCH .*" .. used, detail)
      end
    end
  end)

  cluster.it("reach the open connections of a running node", function()
    cluster.write_file(
      folder .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local function numbers() return { columns = { n = "integer" }, key = { "n" } } end
      fsm.sql = { tables = { x = numbers(), y = numbers() } }
      function fsm.commands.fill(_, counts, ctx)
        for name, count in pairs(counts) do
          for n = 1, count do ctx.sql.put(name, { n = n }) end
        end
      end
      return fsm]]
    )
    local c <close> = cluster.started { nodes = 1, app = folder .. "/fsm.lua" }
    local function post(path, body)
      local answer = c:http("n1", "POST", "/v1/" .. path, json.encode(body))
      assert.equal(200, answer.status, answer.body)
      return json.decode(answer.body)
    end
    local join = { sql = "EXPLAIN QUERY PLAN SELECT n FROM x JOIN y USING (n)" }
    for _, case in ipairs {
      { "x", { x = 2, y = 500 } },
      { "y", { x = 3000 } },
      { "x", { y = 9000 } },
    } do
      local smaller, counts = table.unpack(case)
      post("command/fill", counts)
      cluster.eventually("all connections read the smaller table first", function()
        for _ = 1, 10 do
          if not post("sql", join)[1].detail:find("^SCAN " .. smaller) then return false end
        end
        return true
      end)
    end
  end)
end)
