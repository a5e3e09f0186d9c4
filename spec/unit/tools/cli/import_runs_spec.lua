-- Adding lines to the plan of an import in runs must have the same result as adding each alone.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local line_formats = require "moonclave.lines"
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
local STAFF = {
  key = { "id" },
  columns = {
    { name = "boss", type = "integer", optional = true, references = "staff" },
    { name = "id", type = "integer" },
  },
}
local WORDS = { key = { "word" }, columns = { { name = "word", type = "string" } } }
local REPLIES = {
  app = { sql = { tables = { users = USERS, others = USERS, staff = STAFF, words = WORDS } } },
  config = { settings = { entry_bytes_max = { value = 200 } } },
}

-- Every path of this cluster is a table that has a key.
local CLUSTER = {
  where = function() return {} end,
  current_status = function(self)
    return { level = self.level, time_ms = 5, wall_ms = 5, timers = {} }, self
  end,
  require_app = function() end,
  rpc = function(_, name) return REPLIES[name] end,
  client = { rpc = function() return { items = { { key = "old" } } } end },
}

-- Adds lines as parser.lua does.
local function add_in_runs(plan, texts)
  local text, at, first = table.concat(texts, "\n") .. "\n", 1, 1
  while at <= #text do
    local bytes, count, after, _, name =
      line_formats.from_json(text, at, 999, first, plan.checkers)
    local lines, i = name and {} or channel.unpack(bytes), 1
    if name then plan:add_rows(name, bytes) end
    while lines[i] do
      plan:add(first + i - 1, channel.unpack(lines[i])[1], lines[i], true)
      i = i + 1 + plan:add_run(lines, i + 1)
    end
    at, first = after, first + count
  end
end

local function add_alone(plan, texts)
  for number, text in ipairs(texts) do
    local bytes = assert(archive.from_json(text))
    plan:add(number, channel.unpack(bytes)[1], bytes, true)
  end
end

-- Returns what the plan says or why it fails, and the number of lines in runs.
local function outcome(texts, with_runs, level)
  CLUSTER.level = level or 7
  local plan <close> = plans.new(CLUSTER, { keys = {}, from = 1, mode = "replace" }, "file")
  local alone = 0
  function plan.add(...)
    alone = alone + 1
    return plans.add(...)
  end
  local fine, why = pcall(function()
    (with_runs and add_in_runs or add_alone)(plan, texts)
    plan:finish()
  end)
  local in_runs = plan.number - alone
  local duplicate, what = plan.key_check:finish(plan.places)
  if duplicate then return duplicate .. ": " .. what, in_runs end
  if not fine then return why.message or plan.number .. ": " .. why, in_runs end

  local result = { shape = plan.shape.root, bytes = plan.spool.bytes }
  result.largest, result.too_large = plan.key_check.largest, plan.key_check.too_large
  for name in ("matched lines rows overwritten replaced expired"):gmatch "%a+" do
    result[name] = plan[name]
  end
  local lines = { numbers = {}, writes = {} }
  for batch in plan:batches() do
    local split = plan.spool:split_runs(batch)
    table.move(split.numbers, 1, #split.numbers, #lines.numbers + 1, lines.numbers)
    table.move(split.writes, 1, #split.writes, #lines.writes + 1, lines.writes)
    result[#result + 1] = with_runs and batch or nil
  end
  result.split = lines
  return result, in_runs
end

-- Puts each case between ordinary lines.
local function compare(format, cases)
  for _, case in ipairs(cases) do
    local texts =
      { format:format(1), format:format(2), case, format:format(4), format:format(5) }
    for level = 6, 7 do
      local result, in_runs = outcome(texts, true, level)
      for i = 1, type(result) == "table" and #result or 0 do
        result[i] = nil
      end
      assert.same(outcome(texts, false, level), result, case)
      assert.is_true(in_runs > 0, case)
    end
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

  it("names the columns once at level 7, and in each row before that", function()
    local texts = { user '"id":1', user '"id":2,"name":"b"', user '"id":3,"rank":2' }
    local null = channel.null
    local function last_writes(level)
      local writes = outcome(texts, true, level)[1].writes
      return (channel.unpack(writes[#writes]))
    end
    REPLIES.config.settings.entry_bytes_max.value = 2000
    finally(function() REPLIES.config.settings.entry_bytes_max.value = 200 end)

    local rows = { { 2, "b", null }, { 3, null, 2 } }
    assert.same(
      { { columns = { "id", "name", "rank" }, rows = rows, table = "users" } },
      last_writes(7)
    )
    assert.same({
      { row = { id = 2, name = "b" }, table = "users" },
      { row = { id = 3, rank = 2 }, table = "users" },
    }, last_writes(6))
  end)

  it("finds the first repeated key, also among keys that have left the memory", function()
    REPLIES.config.settings.entry_bytes_max.value = 1 << 21
    finally(function() REPLIES.config.settings.entry_bytes_max.value = 200 end)
    local texts, format = {}, '{"table":"words","row":{"word":"%d' .. ("x"):rep(4000) .. '"}}'
    for i = 1, 2000 do
      texts[i] = format:format(i <= 1900 and i or i - 1893)
    end
    assert.matches("^1901: the key .* of words is also in line 8:", (outcome(texts, true)))
  end)

  it("finds the integers that ids must pass, and those that they cannot", function()
    local texts = {}
    for i, word in ipairs { "a", "0070", "90x", ("9"):rep(30), (1 << 52) + 1, 1 << 52 } do
      texts[i] = ('{"table":"words","row":{"word":"%s"}}'):format(word)
    end
    local result = outcome(texts, true)
    assert.same({ 70, 1 << 52 }, { result.largest, result.too_large })
  end)

  it("keeps a batch open for a while if its rows wait for their parents", function()
    REPLIES.config.settings.entry_bytes_max.value = 1 << 21
    finally(function() REPLIES.config.settings.entry_bytes_max.value = 200 end)
    local function with_boss(boss)
      local texts = { '{"table":"staff","rows":[]}' }
      for id = 2, math.max(boss, 7000) do
        texts[id] = ('{"table":"staff","row":{"id":%d,"boss":%s}}'):format(
          id,
          id == 9 and boss or "null"
        )
      end
      return (outcome(texts, true))
    end

    local batches = with_boss(4500)
    assert.same({ 1, 6001 }, { batches[1].numbers[1], batches[2].numbers[1] })
    assert.matches("line 9: staff.boss = 16001 .* parents come first", with_boss(16001))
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
