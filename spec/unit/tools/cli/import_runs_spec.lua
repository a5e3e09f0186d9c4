-- Adding lines to the plan of an import in runs must have the same result as adding each alone.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local plans = require "moonclave.cli.import.plan"

local USERS = {
  key = { "id" },
  columns = {
    { name = "id", type = "integer" },
    { name = "name", type = "string", optional = true },
    { name = "rank", type = "number", default = 1.0 },
  },
  named_indexes = { { name = "by_name", columns = { "name" }, unique = true } },
}
local REPLIES = {
  app = { sql = { tables = { users = USERS, others = USERS } } },
  config = { settings = { entry_bytes_max = { value = 200 } } },
}

-- Every path of this cluster is a table that has a key.
local CLUSTER = {
  where = function() return {} end,
  current_status = function(self)
    return { level = 5, time_ms = 5, wall_ms = 5, timers = {} }, self
  end,
  require_app = function() end,
  rpc = function(_, name) return REPLIES[name] end,
  client = { rpc = function() return { items = { { key = "old" } } } end },
}

-- Returns what the plan says or why it fails, and the number of lines in runs.
local function outcome(texts, with_runs)
  local plan <close> = plans.new(CLUSTER, { keys = {}, from = 1, mode = "replace" }, "file")
  local lines, in_runs, i = {}, 0, 1
  for number, text in ipairs(texts) do
    lines[number] = assert(archive.from_json(text))
  end
  local fine, why = pcall(function()
    while lines[i] do
      plan:add(i, channel.unpack(lines[i])[1], lines[i], true)
      local count = with_runs and plan:add_run(lines, i + 1) or 0
      i, in_runs = i + 1 + count, in_runs + count
    end
    plan:finish()
  end)
  if not fine then return why.message or plan.number .. ": " .. why, in_runs end
  local result = { largest = plan.key_check.largest, shape = plan.shape.root }
  for name in ("matched lines bytes rows overwritten replaced expired"):gmatch "%a+" do
    result[name] = plan[name]
  end
  for batch in plan:batches() do
    table.insert(result, plans.split_runs(batch))
  end
  return result, in_runs
end

-- Puts each case between ordinary lines.
local function compare(format, cases)
  for _, case in ipairs(cases) do
    local texts =
      { format:format(1), format:format(2), case, format:format(4), format:format(5) }
    local result, in_runs = outcome(texts, true)
    assert.same(outcome(texts, false), result, case)
    assert.is_true(in_runs > 0, case)
  end
end

local function user(fields) return '{"table":"users","row":{' .. fields .. "}}" end
local function item(key, value) return ('{"path":["items",%s],"value":%s}'):format(key, value) end

describe("a run in an import", function()
  local long = '"' .. ("x"):rep(200) .. '"'

  it("treats rows as single lines do", function()
    local ordinary = user '"id":%d'
    compare(ordinary, {
      user '"id":70.0,"name":null,"rank":2',
      user '"id":2.0',
      user '"id":3.5',
      user '"id":3,"name":"\\u0000"',
      user '"id":3,"name":{"a":1}',
      user '"id":3,"more":1',
      user('"id":3,"name":' .. long),
      '{"table":"users","row":[]}',
      '{"table":"users","row":{"id":3},"with_next":true}',
      '{"table":"users","rows":[]}',
      '{"table":"others","row":{"id":2}}',
    })
  end)

  it("checks the unique indexes of its rows", function()
    local texts = { user '"id":1', user '"id":2,"name":"a"', user '"id":3,"name":"a"' }
    assert.matches("line 3: the row is a duplicate of line 2", (outcome(texts, true)))
  end)

  it("treats records as single lines do", function()
    local ordinary = item("%d", '{"a":1}')
    compare(ordinary, {
      item('"90"', "null"),
      item(3, '{"a":{"80":[{}]},"b":[]}'),
      item(3, "[1,1,1,1,1,1,1]"),
      item(3, '{"a":{"$pairs":[[60,1]]}}'),
      item(3, '{"$table":"undecided"}'),
      item(3, long),
      item(2, 1),
      item(2.5, 1),
      item('2,"a","b"', 1),
      '{"path":["items",3],"value":1,"expires":1}',
      '{"path":["other",3],"value":1}',
      '{"path":["items"],"value":1}',
    })
  end)
end)
