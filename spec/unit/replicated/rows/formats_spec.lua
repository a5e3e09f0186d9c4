-- moonclave.rows, through which the tools reach the formats of rows. Its results are compared with
-- the changes and lookups of a real state machine.
local channel = require "moonclave.channel"
local formats = require "moonclave.rows"
local fsm = require "native.machine"

local SOURCE = [[
return {
  sql = { tables = { t = {
    key = { "owner", "n" }, columns = { owner = "string", n = "integer", paid = "boolean?" },
  } } },
  commands = { run = function(_, code, ctx) load("local sql = ... " .. code)(ctx.sql) end },
}]]

describe("moonclave.rows", function()
  local machine, schema

  before_each(function()
    machine = fsm.new()
    assert.equal(
      "ok",
      machine:load(fsm.bundle { ["fsm.lua"] = SOURCE }, {}, { index = 1, time = 0 })
    )
    schema = machine:sql().tables
  end)

  local function changes_of(code)
    assert.equal("ok", (machine:apply({ index = 2 }, "run", code)))
    return machine:batch(2)
  end

  it("encodes changes as the state machine does", function()
    assert.equal(machine:batch(1), formats.schema_change(channel.pack(schema)))
    local row = { _index = 2, _number = 1, owner = "a", n = -5 }
    assert.equal(
      changes_of "local row = { owner = 'a', n = -5 } sql.put('t', row) sql.delete('t', row)",
      formats.put_change("t", schema.t, row) .. formats.delete_change("t", schema.t, row)
    )
  end)

  it("decodes changes with the schema that precedes them", function()
    local declaration = machine:batch(1)
    local changes = changes_of [[
      sql.put("t", { owner = "a", n = 1, paid = false })
      sql.delete("t", { owner = "a", n = 1 })
      sql.delete("t", { owner = "b" }, { from = 3, to = math.huge })]]
    local expected = {
      { change = "put", table = "t", row = { owner = "a", n = 1, paid = false } },
      { change = "delete", table = "t", key = { owner = "a", n = 1 } },
      { change = "delete", table = "t", key = { owner = "b" }, range = { from = 3 } },
    }
    assert.same(expected, formats.decode_changes(schema, changes))
    assert.same(expected, formats.decode_changes(nil, declaration .. changes))
    assert.error_matches(function() formats.decode_changes(nil, changes) end, "no table 't'")
    assert.error_matches(
      function() formats.decode_changes(schema, changes:sub(1, -2)) end,
      "not changes of rows"
    )
  end)

  it("splits the rows of a SELECT, and gives each its primary key", function()
    local first, second = { 1, 1, 9, "a", channel.null }, { 1, 2, -3, "b", 1 }
    local rows, keys = formats.split_rows(schema, { table = "t" }, { first, second })
    assert.same({ formats.lookup_result { first }, formats.lookup_result { second } }, rows)
    assert.same({ formats.key("t", { "a", 9 }), formats.key("t", { "b", -3 }) }, keys)
    assert.same({ {}, {} }, { formats.split_rows(schema, { table = "t" }, {}) })
  end)

  it("turns a lookup into a SELECT, and its rows into the answer", function()
    local name, statement, arguments
    machine:follow_rows(function(lookup)
      name, statement, arguments = lookup.table, formats.lookup_select(schema, lookup, "paid")
      return lookup.base, formats.lookup_result { { 1, 1, 9, "a", channel.null } }, false
    end, 1)
    changes_of "assert(sql.range('t', { owner = 'a' }, { after = -7 })().n == 9)"
    assert.equal(
      'SELECT _index, _number, "n", "owner", "paid" FROM "t" WHERE (paid) '
        .. 'AND ("owner", "n") > (?, ?) AND ("owner") <= (?) ORDER BY "owner", "n"',
      statement
    )
    assert.same({ "t", { "a", -7, "a" } }, { name, arguments })
  end)
end)
