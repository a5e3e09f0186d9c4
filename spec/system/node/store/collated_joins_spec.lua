-- Joins that compare texts with a collation. In SQLite 3.40.1, a Bloom filter takes texts of
-- different lengths for unequal, which 3.42.0 no longer does. The letters
-- below change their length when they are folded, by CaseFolding.txt of Unicode 14.0.0.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local sql_file = require "native.sql_file"

local PARTS = { "10 k\u{3a9}", "große", "bolt", "nut" }
local ORDERED = { "10 k\u{2126}", "GRO\u{1e9e}E", "BOLT", "nut      " }
local ORDER_COUNT = 1000

local function declare(named_indexes)
  local columns = { { name = "id", type = "integer" }, { name = "name", type = "string" } }
  return { columns = columns, key = { "id" }, named_indexes = named_indexes }
end

describe("a join with a collation", function()
  local folder, writer, reader

  local function select(sql)
    local call = channel.pack { name = "q", sql = sql }
    return channel.unpack(assert(sql_file.select(reader, call)))[1]
  end

  lazy_setup(function()
    folder = cluster.folder()
    writer = sql_file.new(folder)
    assert(writer:run "open")
    local index = { name = "by_name", columns = { "name" }, ignore_case = true }
    local schema = { orders = declare(), parts = declare(), stock = declare { index } }
    local changes = { channel.pack { 0, schema } }
    local function put(name, id, text)
      changes[#changes + 1] = channel.pack { 1, name, 1, #changes, id, text }
    end
    for id, name in ipairs(PARTS) do
      put("parts", id, name)
      put("stock", id, name)
    end
    for id = 1, ORDER_COUNT do
      put("orders", id, ORDERED[id] or "something else")
    end
    assert(writer:run("write", { index = 1, bytes = table.concat(changes) }))
    assert(writer:run "scan")
    reader = sql_file.reader(folder)
  end)

  lazy_teardown(function()
    do
      local _ <close> = reader
    end
    writer:__close()
    cluster.remove(folder)
  end)

  for _, case in ipairs {
    { "an automatic index", 3, "CROSS JOIN parts AS p ON o.name = p.name COLLATE ignore_case" },
    {
      "a declared index and another condition",
      3,
      'CROSS JOIN stock AS p ON o.name = p.name COLLATE "Ignore_Case" AND p.id % 9',
    },
    {
      "the collation of a subquery's column",
      3,
      [[CROSS JOIN (SELECT rank() OVER (ORDER BY id), name COLLATE ignore_case AS name FROM parts)
        AS p ON p.name = o.name]],
    },
    {
      "a LEFT JOIN that looks for missing rows",
      ORDER_COUNT - 3,
      "LEFT JOIN parts AS p ON o.name = p.name COLLATE ignore_case WHERE p.id IS NULL",
    },
    { "RTRIM", 1, "CROSS JOIN parts AS p ON o.name = p.name COLLATE RTRIM" },
  } do
    it("matches texts of different lengths with " .. case[1], function()
      for _ = 1, 2 do -- The second call finds the statement prepared.
        assert.equal(case[2], #select("SELECT o.id FROM orders AS o " .. case[3]))
      end
    end)
  end

  it("matches texts of different lengths with INDEXED BY", function()
    local sql = [[SELECT o.id FROM orders AS o CROSS JOIN stock AS p %s
      ON o.name = p.name COLLATE ignore_case AND p.id %% 9]]
    local plan = select("EXPLAIN QUERY PLAN " .. sql:format "")
    local index = plan[#plan].detail:match "INDEX (.-) %("
    assert.equal(3, #select(sql:format('INDEXED BY "' .. index .. '"')))
  end)

  it("leaves the connection with automatic indexes, and restricted to SELECTs", function()
    local sql = "SELECT o.id FROM orders AS o CROSS JOIN parts AS p ON o.name = p.name"
    select(sql .. " COLLATE ignore_case")
    local plan = select("EXPLAIN QUERY PLAN " .. sql)
    assert.matches("AUTOMATIC", plan[#plan].detail)
    assert.has_error(function() select "PRAGMA page_count" end)
  end)

  it("names a column after the expression as it was written", function()
    local column = "max(o.name COLLATE ignore_case)"
    local from =
      " FROM orders AS o CROSS JOIN parts AS p ON o.name = p.name COLLATE ignore_case"
    assert.same({ { [column] = ORDERED[2] } }, select("SELECT " .. column .. from))
  end)
end)
