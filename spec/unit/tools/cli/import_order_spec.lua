-- The sorting of an import's rows, compared with table.sort.
local channel = require "moonclave.channel"
local line_formats = require "moonclave.lines"
local orders = require "moonclave.cli.import.order"
local places = require "moonclave.cli.import.places"

local TABLE = {
  key = { "a", "b" },
  columns = {
    { name = "a", type = "string" },
    { name = "b", type = "integer" },
    { name = "c", type = "string" },
  },
}

-- Returns rows as { line, a, b, c }. Every second line of the file has one.
local function rows_of(count, key_of, bytes)
  local rows = {}
  for i = 1, count do
    local a, b = key_of(i)
    rows[i] = { 2 * i, a, b, ("x"):rep(bytes or 0) }
  end
  return rows
end

local function random_key(i)
  return "a long prefix " .. math.random(999), i * 7919 % 65537 - 30000
end

-- Returns the lines in the order of their emission, and the fingerprint.
local function emitted(rows, piece_rows)
  local checker, lines, last = line_formats.checker { t = TABLE }, {}, 0
  local order
  order = orders.new(places.new(), function(_, bytes)
    for _, row in ipairs(channel.unpack(bytes)) do
      assert(row[1] > last, "the numbers do not ascend")
      last, lines[#lines + 1] = row[1], order:line_of(row[1])
      local given = rows[lines[#lines] // 2]
      assert(given[2] == row[2] and given[3] == row[3] and given[4] == row[4], "another row")
    end
  end)
  for first = 1, #rows, piece_rows do
    local piece = {}
    for i = first, math.min(first + piece_rows - 1, #rows) do
      piece[#piece + 1] = channel.pack(rows[i])
    end
    order:add("t", checker, table.concat(piece))
  end
  order:flush()
  order:close()
  assert.equal(#rows, #lines)
  return table.concat(lines, " "), order:steps().fingerprint
end

local function lines_of(rows)
  local lines = {}
  for i, row in ipairs(rows) do
    lines[i] = row[1]
  end
  return table.concat(lines, " ")
end

describe("the order of an import", function()
  local usual = orders.SORTED_BYTES_MIN
  before_each(function() math.randomseed(1) end)
  after_each(function() orders.SORTED_BYTES_MIN = usual end)

  for title, case in pairs {
    ["many small rows"] = { 12000, 0, 1 },
    ["rows that fill several runs"] = { 12000, 5000, usual },
  } do
    it("sorts " .. title .. " in the same way, however they arrive", function()
      orders.SORTED_BYTES_MIN = case[3]
      local rows = rows_of(case[1], random_key, case[2])
      local lines, fingerprint = emitted(rows, 1000)
      assert.is_true(lines == emitted(rows, 7))

      local first = tonumber(fingerprint:match "%d+$") // 2
      assert.is_true(first < 5000)
      local rest = table.move(rows, first, #rows, 1, {})
      table.sort(rest, function(x, y) return x[2] < y[2] or x[2] == y[2] and x[3] < y[3] end)
      assert.is_true(lines == lines_of(table.move(rest, 1, #rest, first, rows)))
    end)
  end

  it("keeps a small table as it is, and a large one that is nearly sorted", function()
    local rows = rows_of(9000, random_key)
    assert.same({ lines_of(rows) }, { emitted(rows, 100) })
    orders.SORTED_BYTES_MIN = 1
    rows = rows_of(9000, function(i) return "a", (i ~ 3) % 7000 end)
    assert.same({ lines_of(rows) }, { emitted(rows, 100) })
  end)

  it(
    "matters to feeds, cycles of references, and unique values that are overwritten",
    function()
      local schema = {
        fed = { columns = {}, indexes = { { "_index", "_number" } } },
        own = { columns = { { references = "own" } } },
        hen = { columns = { { references = "egg" } } },
        egg = { columns = { { references = "hen" } } },
        nest = { columns = { { references = "egg" } }, named_indexes = { { unique = true } } },
      }
      for name in pairs(schema) do
        assert.equal(name == "nest", orders.may_sort(schema, name, false), name)
        assert.is_false(orders.may_sort(schema, name, true), name)
      end
    end
  )
end)
