-- The language of types, wherever it is used (guide/state.md).
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local support = require "support.units.fsm"

local null = sim.null
local HEAD = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
]]

local function start(files)
  local folder <close> = shell.folder()
  shell.write_files(folder.path, files)
  return sim.cluster { app = folder.path, nodes = 1 }
end

describe("a type", function()
  local TYPES = [[return {
    string = "string", bytes = "bytes", integer = "integer", number = "number",
    boolean = "boolean", optional = "integer?", default = { type = "integer", default = 7 },
  }]]
  local FSM = HEAD
    .. [[
    for name, declared in pairs(require "shared") do
      local columns = { id = { type = "integer" }, v = declared }
      fsm.sql.tables[name .. "s"] = { columns = columns, key = { "id" } }
      fsm.declare["argument_" .. name] = { arguments = columns }
      fsm.commands["argument_" .. name] = function(_, row) return row end
      fsm.declare["result_" .. name] = { arguments = { row = "any" }, result = columns }
      fsm.commands["result_" .. name] = function(_, a) return a.row end
      fsm.commands["column_" .. name] = function(_, a, ctx)
        ctx.sql.put(name .. "s", a.row)
        return ctx.sql.get(name .. "s", { id = 1 })
      end
    end
    return fsm]]
  local API = [[
    local routes = {}
    for name, declared in pairs(require "shared") do
      routes["POST /" .. name] = {
        body = { id = "integer", v = declared },
        handler = function(request) return 200, request:json() end,
      }
    end
    return { routes = routes }]]
  local NO = "rejected"
  -- A type, a value, and what becomes of that value. The named fields are the exceptions: text is
  -- converted only in requests, a result's string may have any bytes, and a result keeps its null.
  local VERDICTS = {
    { "string", "é", "é" },
    { "string", "", "" },
    { "string", "a\0b", NO, result = "a\0b" },
    { "string", "\255", NO, result = "\255" },
    { "string", 1, NO },
    { "string", nil, NO },
    { "string", null, NO },
    { "bytes", "a\0\255", "a\0\255" },
    { "bytes", 1, NO },
    { "bytes", { "a" }, NO },
    { "integer", 10, 10 },
    { "integer", 10.0, 10 },
    { "integer", math.mininteger, math.mininteger },
    { "integer", 1.5, NO },
    { "integer", 1e19, NO },
    { "integer", "10", 10, result = NO, column = NO },
    { "integer", "ten", NO },
    { "integer", true, NO },
    { "number", 1.5, 1.5 },
    { "number", 2, 2 },
    { "number", "1.5", 1.5, result = NO, column = NO },
    { "number", false, NO },
    { "boolean", false, false },
    { "boolean", "true", true, result = NO, column = NO },
    { "boolean", 1, NO },
    { "boolean", nil, NO },
    { "optional", 1, 1 },
    { "optional", nil, nil },
    { "optional", null, nil, result = null },
    { "optional", "", NO },
    { "default", 1, 1 },
    { "default", nil, 7 },
    { "default", null, 7 },
  }

  it("gives the same verdicts for arguments, routes, results and columns", function()
    local c <close> = start { ["fsm.lua"] = FSM, ["api.lua"] = API, ["shared.lua"] = TYPES }
    local function route(name, row)
      local body = json.encode(row)
      local response = assert(c:request { method = "POST", path = "/" .. name, body = body })
      return response.status == 200 and response:json()
    end
    for i, verdict in ipairs(VERDICTS) do
      local name, row = verdict[1], { id = 1, v = verdict[2] }
      for use, got in pairs {
        argument = c:command("argument_" .. name, row) or false,
        route = route(name, row),
        result = c:command("result_" .. name, { row = row }) or false,
        column = c:command("column_" .. name, { row = row }) or false,
      } do
        local wanted = verdict[use] or verdict[3]
        assert.same({ i, use, wanted }, { i, use, not got and NO or got and got.v })
      end
    end
  end)
end)

describe("a declared result", function()
  local FSM = HEAD
    .. [[
    local USER = { name = "string", role = { type = "string", default = "guest" } }
    local NOTES = { id = "integer", text = "string", secret = "string?" }
    fsm.sql.tables.notes = { columns = NOTES, key = { "id" } }
    fsm.sql.queries.notes = "SELECT *, id > 1 AS is_late FROM notes"
    fsm.sql.queries.secrets = "SELECT secret FROM notes"
    fsm.feed("news", { table = "notes" })
    fsm.declare = {
      save = { result = USER },
      user = { result = types.optional(USER) },
      empty = { result = { list = types.list "any", map = types.map "any", record = {} } },
      ranks = { result = types.map(USER) },
      notes = { result = types.list { id = "integer", is_late = "boolean" } },
      secrets = { result = types.list { secret = "string" } },
      news = { result = types.list { text = "string" } },
    }
    function fsm.init(_, ctx)
      ctx.sql.put("notes", { id = 1, text = "a", secret = "s" })
      ctx.sql.put("notes", { id = 2, text = "b" })
      return { list = {} }
    end
    function fsm.commands.save(state, user) state.user = user return state.user end
    function fsm.commands.set(state, user) state.user = user end
    function fsm.commands.nested(_, user) return fsm.command("save", user) end
    function fsm.queries.user(state) return state.user end
    function fsm.queries.empty(state) return { list = state.list, map = {}, record = {} } end
    function fsm.queries.ranks() return { { name = "a", hash = "h" } } end
    return fsm]]
  local API = [[
    local cluster = require "moonclave.cluster"
    return { routes = { ["GET /:name"] = function(request)
      return 200, cluster.query(request.params.name)
    end } }]]
  local ANN, SHOWN = { name = "ann", hash = "h", zone = 1 }, { name = "ann", role = "guest" }
  local c
  before_each(function() c = start { ["fsm.lua"] = FSM, ["api.lua"] = API } end)
  after_each(function() c:close() end)

  it("reaches clients and api.lua with only its declared fields, and with defaults", function()
    assert.same({}, { c:query "user" })
    assert.same(SHOWN, c:command("save", ANN))
    assert.same(SHOWN, c:query "user")
    assert.same(SHOWN, c:request { path = "/user" }:json())
    assert.same(ANN, c:state("n1").user)
  end)

  it("reaches a nested call whole", function() assert.same(ANN, c:command("nested", ANN)) end)

  it("fails the call if it has another shape, and the command is rolled back", function()
    for _, name in ipairs { "save", "nested" } do
      local _, err = c:command(name, { name = 5 })
      assert.equal("command_failed", err.code)
      assert.matches(
        "the result of save does not have the declared type: 'name' must",
        err.message
      )
      assert.is_nil(c:state("n1").user)
    end
    c:command("set", { "ann" })
    assert.matches("it must be a record, not a list", select(2, c:query "user").message)
  end)

  it("decides whether a table is an array or an object", function()
    assert.equal('{"list":[],"map":{},"record":{}}', c:request { path = "/empty" }.body)
    assert.equal('{"1":{"name":"a","role":"guest"}}', c:request { path = "/ranks" }.body)
  end)

  it("applies to the rows of a SELECT, and a feed keeps its cursor", function()
    assert.same({ { id = 1, is_late = false }, { id = 2, is_late = true } }, c:query "notes")
    local _, err = c:query "secrets"
    assert.equal("command_failed", err.code)
    assert.matches("'[2].secret' must be a string, not nil", err.message, 1, true)
    local row = c:query("news")[1]
    assert.same({ _epoch = 0, _index = row._index, _number = row._number, text = "a" }, row)
    assert.is_true(row._index + row._number > 0)
  end)

  it("applies to live queries", function()
    c:command("set", ANN)
    assert.same(SHOWN, c:live "user"())
    assert.same({ id = 1, is_late = false }, c:live "notes"()[1])
  end)
end)

describe("the columns of a table", function()
  it("are a valid record, and their patch is what ctx.sql.update takes", function()
    local c <close> = start {
      ["fsm.lua"] = HEAD .. [[
        local COLUMNS = {
          id = "integer",
          type = "string",
          memo = { type = "string?", renamed_from = "note" },
          stars = { type = "integer", default = 3 },
          parent = { type = "integer?", references = "cards", on_delete = "set_null" },
          size = { type = "integer?", computed = function(row) return #row.type end },
        }
        fsm.sql.tables.cards = { columns = COLUMNS, key = { "id" } }
        fsm.declare.add = { arguments = COLUMNS }
        fsm.declare.edit = { arguments = { changes = types.patch(COLUMNS) } }
        function fsm.commands.add(_, row, ctx) ctx.sql.insert("cards", row) end
        function fsm.commands.edit(_, a, ctx)
          ctx.sql.update("cards", { id = 1 }, a.changes)
          return ctx.sql.get("cards", { id = 1 })
        end
        return fsm]],
    }
    c:command("add", { id = 1, type = "a", memo = "m", stars = 5, parent = null })
    local row = { id = 1, type = "a", memo = "m", stars = 5, size = 1 }
    assert.same(row, c:command("edit", { changes = {} }))
    row.memo, row.type = nil, "b"
    assert.same(row, c:command("edit", { changes = { memo = null, type = "b" } }))
    local _, err = c:command("edit", { changes = { stars = null, type = null, mmo = 1 } })
    assert.same({
      { path = "changes.mmo", rule = "unknown" },
      { path = "changes.stars", rule = "type" },
      { path = "changes.type", rule = "type" },
    }, err.fields)
  end)
end)

describe("fsm.declare", function()
  local function load(code)
    local source = HEAD .. "fsm.commands.a, fsm.commands.b = print, print %s return fsm"
    return select(2, pcall(support.machine, source:format(code)))
  end

  it("can be assigned whole, unless that would discard an entry", function()
    assert.is_not_string(load "fsm.declare = { a = {} } fsm.declare.b = {}")
    assert.matches(
      "fsm.lua:3: this assignment would discard fsm.declare.b",
      load "fsm.declare.b = {} fsm.declare = { a = {} }"
    )
  end)

  it(
    "rejects a second declaration of a name, which would drop the first one's access",
    function()
      for _, first in ipairs {
        'fsm.declare.a = { access = "admin" }',
        'fsm.declare = { a = { access = "admin" } }',
      } do
        local message = load(first .. " fsm.declare.a = { arguments = {} }")
        assert.matches("fsm.lua:3: fsm.declare.a is declared twice", message)
      end
      assert.is_not_string(load [[fsm.declare.a = {} fsm.declare.a.access = "admin"
      fsm.declare = fsm.declare or {}
      local names = {} for name in pairs(fsm.declare) do names[#names + 1] = name end
      assert(names[1] == "a")]])
    end
  )

  it("rejects the names of a module, and a SELECT whose result is not a list", function()
    assert.matches(
      "`locks.acquire`, which belongs to a module",
      load 'fsm.use("locks", require "moonclave.locks") fsm.declare["locks.acquire"] = {}'
    )
    assert.matches(
      "declare.q.result: a SELECT returns a list of rows",
      load [[fsm.sql.tables.t = { columns = { id = "integer" }, key = { "id" } }
        fsm.sql.queries.q = "SELECT id FROM t" fsm.declare.q = { result = { id = "integer" } }]]
    )
  end)

  it("accepts an empty table of the state as a list, a map and a record", function()
    local c <close> = start {
      ["fsm.lua"] = HEAD
        .. [[
        function fsm.init() return { empty = {} } end
        fsm.declare.take = { arguments = { list = "list", map = "map", record = {} } }
        function fsm.commands.take() return true end
        function fsm.commands.pass(state)
          return fsm.command("take", { list = state.empty, map = state.empty, record = state.empty })
        end
        return fsm]],
    }
    assert.same({ true }, { c:command "pass" })
  end)
end)
