-- The write of an import that has many rows, compared with one write for each row.
local channel = require "moonclave.channel"
local fsm = require "native.machine"

local null, pack = channel.null, channel.pack
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
local columns = { id = "integer", name = "string?", rank = { type = "number", default = 1 } }
fsm.sql.tables.t = { key = { "id" }, columns = columns }
local t = fsm.sql.tables.t
function fsm.commands.run(_, code, ctx) return assert(load("local sql = ... " .. code))(ctx.sql) end
%s
return fsm]]

local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end

local function start(text, settings, level)
  local machine = fsm.new(settings, level)
  local code, why = machine:load(app(text))
  assert.equal("ok", code, why)
  return machine
end

-- Returns "ok", or the error's message.
local function import(machine, index, writes)
  local body = pack { ["$import"] = type(writes) == "string" and writes or pack(writes) }
  local code, reply = machine:apply_bytes({ index = index, time = index }, body)
  return code == "ok" and code or reply.message
end

local function run(machine, index, code)
  local outcome, result = machine:apply({ index = index, time = index }, "run", code)
  assert.equal("ok", outcome, type(result) == "table" and result.message or nil)
  return result
end

local function singly(write)
  local writes = {}
  for i, values in ipairs(write.rows) do
    writes[i] = { absent = write.absent, row = {}, table = "t" }
    for position, name in ipairs(write.columns) do
      writes[i].row[name] = values[position]
    end
  end
  return writes
end

describe("an import of rows with shared names", function()
  local NAMES = { "name", "id", "rank" }
  local ROWS = { { "a", 1.0, 2 }, { null, 2, null }, { "b", 1, null } }

  for title, case in pairs {
    ["defaults and converted numbers"] = {},
    ["rows that must be absent"] = { absent = true },
    ["a column that is left out"] = { columns = { "id" }, rows = { { 1 } } },
    ["documents"] = {
      app = 'columns.doc, columns.tags = "map?", types.list "integer"',
      columns = { "tags", "id", "doc" },
      rows = { { { 1.0 }, 1, { b = { null, 0.5 }, a = "\n" } }, { {}, 2, null } },
    },
    ["filled and computed columns"] = {
      app = [[columns.rank = { type = "number?", fill = function(row) return row.id end }
        columns.twice = { type = "integer?", computed = function(row) return 2 * row.id end }]],
    },
    ["a dormant column"] = { before = 'columns.aged = "string?"' },
    ["a name that has become dormant"] = {
      before = 'columns.aged = "string?"',
      columns = { "id", "aged" },
      rows = { { 1, "x" } },
      error = "t has no column 'aged'",
    },
    ["a duplicate in a unique index"] = {
      app = 't.indexes = { by_name = { "name", unique = true } }',
      rows = { { "a", 1, 1 }, { "a", 2, 1 } },
      error = "by_name",
    },
    ["a missing key"] = { rows = { { "a", null, 1 } }, error = "t.id must be an integer" },
    ["a binary string"] = { rows = { { "\255", 1, 1 } }, error = "t.name must be a string" },
    ["a string that no command could read"] = {
      rows = { { ("x"):rep(70000), 1, 1 } },
      error = "value_bytes_max",
    },
  } do
    it("has the outcome of single rows for " .. title, function()
      local write = { columns = case.columns or NAMES, rows = case.rows or ROWS, table = "t" }
      write.absent = case.absent
      local outcomes = {}
      for i, writes in ipairs { { write }, singly(write) } do
        local machine = start(case.before or case.app or "", { value_bytes_max = 65536 })
        if case.before then
          run(machine, 2, 'sql.put("t", { id = 1, aged = "kept" })')
          assert.equal("ok", (machine:upgrade(app "", { index = 3, keeps_data = true })))
        end
        local outcome = import(machine, 4, writes)
        assert.matches(case.error or "^ok$", outcome)
        outcomes[i] = { outcome, machine:hash(), select(2, machine:changes(4)) }
      end
      assert.same(outcomes[2], outcomes[1])
    end)
  end

  it(
    "is malformed at the levels 5 and 6, also in a machine that has loaded a snapshot",
    function()
      for level = 5, 7 do
        local machine, restored = start("", {}, level), fsm.new({}, level)
        local hash, bytes = machine:snapshot_begin(), machine:snapshot_step(1 << 30)
        machine:snapshot_end()
        restored:restore_begin(app "", {})
        restored:restore_feed(bytes)
        assert.equal("ok", (restored:restore_finish({}, hash)))
        for _, each in ipairs { machine, restored } do
          local outcome = import(each, 2, { { columns = NAMES, rows = ROWS, table = "t" } })
          assert.matches(level < 7 and "the lines are malformed" or "^ok$", outcome)
        end
      end
    end
  )

  it("changes nothing if it is malformed", function()
    local machine = start 'columns.doc = "map?"'
    local hash = machine:hash()
    local function with_rows(names, rows)
      return "\x91\x83"
        .. pack "table"
        .. pack "t"
        .. pack "columns"
        .. pack(names)
        .. pack "rows"
        .. rows
    end
    for _, case in ipairs {
      { with_rows({ "id", "id" }, pack { { 1, 2 } }) },
      { with_rows({ "id", 7 }, pack { { 1, 2 } }) },
      { with_rows("id", pack { { 1 } }) },
      { with_rows({ "id" }, pack { { 1 }, { 2, 3 } }) },
      { with_rows({ "id" }, pack { 1 }) },
      { with_rows({ "id" }, pack { id = 1 }) },
      { with_rows({ "name", "id" }, pack { { { 1 }, 2 } }) },
      { with_rows({ "id" }, "\x92\x91\1") },
      { pack { { rows = { { 1 } }, table = "t" } } },
      { pack { { columns = { "id" }, rows = { { 1 } } } }, "the name of a table" },
      { with_rows({ "id", "doc" }, "\x91\x92\1\x82\xa1b\1\xa1a\2"), "repeated or not sorted" },
      { with_rows({ "id", "doc" }, "\x91\x92\1\x82\xa1a\1\xa1a\2"), "repeated or not sorted" },
      {
        with_rows({ "id", "doc" }, "\x91\x92\1\x81\xa1a" .. ("\x91"):rep(9999) .. "\1"),
        "too deep",
      },
    } do
      assert.matches(case[2] or "malformed", import(machine, 2, case[1]))
      assert.equal(hash, machine:hash())
    end
  end)

  it("gives each document the steps of a command", function()
    local machine =
      start('columns.a, columns.b = "list?", "list?"', { command_steps_max = 100000 })
    local function with_floats(count)
      local list = {}
      for i = 1, count do
        list[i] = 0.5
      end
      return { { columns = { "id", "a", "b" }, rows = { { 1, list, list } }, table = "t" } }
    end
    assert.equal("ok", import(machine, 2, with_floats(800)))
    assert.matches("steps", import(machine, 3, with_floats(1100)))
  end)
end)
