-- ctx.sql.get and ctx.sql.range on named indexes. These machines have no file.
-- spec/search/script/rows_model_spec.lua tests the same reads with one.
local fsm = require "native.machine"

local APP = [[
local fsm = require "moonclave.fsm" {}
fsm.sql = { tables = { t = {
  key = { "id" },
  columns = { id = "integer", name = "string?", board = "integer?",
    place = { type = "number", default = 0 } },
  indexes = {
    by_name = { "name", unique = true, ignore_case = true },
    by_place = { "board", "place" },
    first = { "place", where = { board = { 1 } } },
    named = { "name", where = { name = { except = null } } },
    boards = { "board", where = { board = { 1, 2 } } },
    by_board = { "place", "board" },
  },
} } }
local function run(_, code, ctx)
  local function ids(...)
    local list = {}
    for row in ctx.sql.range(...) do list[#list + 1] = row.id end
    return table.concat(list, " ")
  end
  return assert(load("local sql, ids = ... " .. code))(ctx.sql, ids)
end
fsm.commands.run = run
fsm.use("m", { commands = { run = run }, sql = { tables = { t = {
  key = { "a", "id" }, columns = { a = "integer", id = "integer", n = "integer" },
  indexes = { by_n = { "n" } },
} } } })
function fsm.init(_, ctx)
  ctx.sql.put("t", { id = 1, name = "Ärger", board = 1, place = 2 })
  ctx.sql.put("t", { id = 2, name = "b", board = 1, place = -0.5 })
  ctx.sql.put("t", { id = 3, board = 1, place = 2 })
  ctx.sql.put("t", { id = 4, name = "C" })
  return {}
end
return fsm]]

local function run(code, command, level)
  local machine = fsm.new(nil, level)
  assert.same({ "ok" }, { machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, { index = 1 }) })
  local outcome, reply = machine:apply({ index = 2 }, command or "run", code)
  return outcome == "ok" and reply or reply.message
end

describe("reading an index", function()
  it("get ignores case, and sees the command's own writes", function()
    local GET = " return (sql.get('t.by_name', { name = 'äRGER' }) or { id = 0 }).id"
    local RENAME = "sql.update('t', { id = 1 }, { name = 'x' }) "
    assert.equal(1, run(GET))
    assert.equal(0, run(RENAME .. GET))
    assert.equal(9, run(RENAME .. "sql.put('t', { id = 9, name = 'ärger' })" .. GET))
  end)

  -- An iterator keeps a short bound in itself, and a long one in a string, which may cost steps.
  it("passes keys of all lengths in both directions, in the steps of level 6", function()
    local machine = fsm.new(nil, 6)
    assert.same({ "ok" }, { machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, { index = 1 }) })
    local code = [[for id = 10, 99 do
      sql.put('t', { id = id, name = id .. ('x'):rep(id * 37 % 90) })
    end
    return { ids('t.by_name', 'all', { from = '10', to = '9z' }),
      ids('t.by_name', 'all', { from = '10', to = '9z', reverse = true }) }]]
    machine:steps()
    local _, reply = machine:apply({ index = 2 }, "run", code)
    local up, down = {}, {}
    for i = 1, 90 do
      up[i], down[i] = 9 + i, 100 - i
    end
    assert.same({ table.concat(up, " "), table.concat(down, " ") }, reply)
    assert.equal(32976, machine:steps())
  end)

  it("finds a row again after its deletion was read and then undone", function()
    local code = [[moonclave._savepoint(function()
      sql.delete('t', { id = 1 })
      error(ids('t.first', { place = 2 }))
    end, tostring)
    return ids('t.first', { place = 2 })]]
    assert.equal("1 3", run(code))
  end)

  for arguments, expected in pairs {
    ["'t.by_name', 'all'"] = "3 2 4 1",
    ["'t.by_name', 'all', { after = sql.get('t', { id = 3 }), from = null, to = 'c' }"] = "2 4",
    ["'t.by_place', { board = null }"] = "4",
    ["'t.by_place', { board = 1 }, { from = 0 }"] = "1 3",
    ["'t.by_place', { board = 1 }, { after = -0.5, limit = 1 }"] = "1",
    ["'t.by_place', { board = 1, place = 2 }, { after = 1 }"] = "3",
    ["'t.first', 'all', { reverse = true }"] = "3 1 2",
  } do
    it(
      ("range(%s) returns the rows [%s]"):format(arguments, expected),
      function() assert.equal(expected, run("return ids(" .. arguments .. ")")) end
    )
  end

  for call, message in pairs {
    ["get('t.other', {})"] = "has no index 't.other'",
    ["get('t.first', { place = 2 })"] = "t.first is not a unique index",
    ["get('t.by_name', { name = null })"] = "can have several rows with null",
    ["get('t.by_name', { name = 'b', id = 2 })"] = "found by the columns of the index",
    ["get('t.by_name', { name = 1 })"] = "name must be a string",
    ["range('t.by_name', {})"] = "needs a value for the column 'name'",
    ["range('t.by_place', { place = 2 })"] = "needs a value for the column 'board'",
    ["range('t.first', 'all', { after = { id = 1 } })"] = "but it is missing",
    ["delete('t.by_name', { name = 'b' })"] = "has no table 't.by_name'",
  } do
    it(
      call .. " raises an error",
      function() assert.matches(message, run("sql." .. call), 1, true) end
    )
  end

  for title, case in pairs {
    ["that it moves forward"] = { "to = 9", "row.id", 1, "2 1 3" },
    ["that it moves backward, in reverse"] = { "reverse = true", "row.id", -1, "3 1 2" },
    ["without counting it twice for the limit"] = { "limit = 2", "row.id", 1, "2 1" },
    ["that it has moved before reaching it"] = { "", "1", 5, "2 3 1" },
  } do
    it("a loop gets a row only once " .. title, function()
      local code = [[local met = {}
        for row in sql.range("t.by_place", { board = 1 }, { %s }) do
          met[#met + 1] = row.id
          sql.update("t", { id = %s }, { place = row.place + %d })
        end
        return table.concat(met, " ")]]
      assert.equal(case[4], run(code:format(table.unpack(case))))
    end)
  end

  it("a module reads the indexes of its own tables", function()
    local code = "sql.put('t', { a = 1, id = 7, n = 5 }) return ids('t.by_n', { n = 5 })"
    assert.equal("7", run(code, "m.run"))
  end)

  it(
    "a bound after all indexed columns needs a primary key of one column",
    function()
      assert.matches(
        "no column after the prefix",
        run("ids('t.by_n', { n = 5 }, { from = 1 })", "m.run")
      )
    end
  )
end)

describe("a `to` on an optional column", function()
  local function ids(arguments, level) return run("return ids(" .. arguments .. ")", nil, level) end

  for arguments, earlier in pairs {
    ["'t.by_name', 'all', { to = 'b' }"] = "3 2",
    ["'t.by_name', 'all', { to = 'b', reverse = true }"] = "2 3",
    ["'t.by_name', 'all', { from = -math.huge, to = 'b' }"] = "3 2",
    ["'t.by_board', { place = 0 }, { to = 5 }"] = "4",
  } do
    it("needs a `from` from level 7 on: " .. arguments, function()
      assert.matches("`to` needs a `from`.*`from = 0`.*`from = null`", ids(arguments))
      assert.same({ earlier, earlier }, { ids(arguments, 5), ids(arguments, 6) })
    end)
  end

  for arguments, expected in pairs {
    ["'t.by_name', 'all', { from = '', to = 'b' }"] = "2",
    ["'t.by_name', 'all', { from = null, to = 'b' }"] = "3 2",
    ["'t.by_name', 'all', { from = null, to = 'b', reverse = true }"] = "2 3",
    ["'t.by_name', 'all', { to = math.huge }"] = "3 2 4 1",
    ["'t.by_name', { name = null }, { to = 3 }"] = "3",
    ["'t.by_place', { board = 1 }, { to = 0 }"] = "2",
    ["'t.named', 'all', { to = 'b' }"] = "4 2",
    ["'t.boards', 'all', { to = 1 }"] = "1 2 3",
  } do
    it(
      "is the same at each level if NULL is not in doubt: " .. arguments,
      function() assert.same({ expected, expected }, { ids(arguments, 6), ids(arguments) }) end
    )
  end
end)
