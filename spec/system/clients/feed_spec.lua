-- fsm.feed, which declares the query that the client libraries read.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
%s
fsm.sql = { tables = { order = { columns = { from = "string" }, key = { "from" }, keep_ms = 60000 } } }
function fsm.commands.add(_, names, ctx)
  for _, name in ipairs(names) do ctx.sql.put("order", { from = name }) end
end
return fsm
]]

local function app_with(folder, declaration)
  cluster.write_file(folder.path .. "/fsm.lua", APP:format(declaration))
  return folder.path
end

describe("fsm.feed", function()
  it("returns the matching rows after a cursor, in the order of writing", function()
    local folder <close> = shell.folder()
    local declaration = [[
      fsm.feed("rows", { table = "order", where = '"from" = :user OR "from" = :also' })
      fsm.declare.rows = { arguments = { also = "string?" } }]]
    local c <close> = sim.cluster { app = app_with(folder, declaration) }
    c:command("add", { "zoe", "bob", "ann" })
    local as_ann = { user = { id = "ann" } }
    local rows = assert(c:query("rows", { also = "zoe" }, as_ann))
    assert.same({ "zoe", "ann" }, { rows[1].from, rows[2].from, rows[3] })
    local after = { also = "zoe", index = rows[1]._index, number = rows[1]._number }
    assert.same({ rows[2] }, c:query("rows", after, as_ann))
  end)

  it("keeps the cursor in its rows, in whichever form their type is declared", function()
    for _, result in ipairs {
      '{ type = "list", items = { from = "string" } }',
      '{ type = "list?", items = { from = "string" } }',
      '{ type = "list", items = { type = "map" } }',
      '{ type = "list", items = { type = "record", fields = { from = "string" } } }',
    } do
      local folder <close> = shell.folder()
      local declaration =
        'fsm.feed("rows", { table = "order" }) fsm.declare.rows = { result = %s }'
      local c <close> = sim.cluster { app = app_with(folder, declaration:format(result)) }
      c:command("add", { "zoe" })
      local row = assert(c:query "rows")[1]
      assert.same({ "zoe", "integer" }, { row.from, math.type(row._index) }, result)
    end
  end)

  it("rejects a cursor only if keep_ms has deleted a row after it", function()
    local folder <close> = shell.folder()
    local c <close> =
      sim.cluster { app = app_with(folder, 'fsm.feed("rows", { table = "order" })') }
    local function after(row, checked)
      local rows, err =
        c:query("rows", { index = row._index, number = row._number, checked = checked })
      return rows and #rows or err.code
    end
    c:command("add", { "zoe", "bob", "ann" })
    local zoe, bob, ann = table.unpack((assert(c:query "rows")))
    c:run(40)
    c:command("add", { "ann" }) -- This row is replaced, so it does not expire with the others.
    assert.equal(2, after(zoe))
    c:run(40)
    assert.same({ "cursor_expired", 1, 1 }, { after(zoe), after(bob), after {} })
    assert.same({ "cursor_expired", 1 }, { after({}, bob._index - 1), after(zoe, bob._index) })
    c:run(40)
    assert.same({ "cursor_expired", 0 }, { after(ann), after {} })

    local renamed = APP:format('fsm.feed("rows", { table = "sale" })')
      :gsub("order = {", 'sale = { renamed_from = "order",')
    cluster.write_file(folder.path .. "/fsm.lua", (renamed:gsub("version = 1", "version = 2")))
    assert(c:deploy(folder.path))
    assert.equal("cursor_expired", after(ann))
  end)

  cluster.it("rejects a cursor from before a restore, without a client library", function()
    local folder <close> = shell.folder()
    local app = app_with(folder, 'fsm.feed("rows", { table = "order" })')
    shell.write(
      app .. "/fsm.lua",
      (shell.read(app .. "/fsm.lua"):gsub(", keep_ms = 60000", ""))
    )
    local c <close> = cluster.started { nodes = 1, app = app }
    local function post(path, body)
      return json.decode(assert(c:http("n1", "POST", "/v1/" .. path, json.encode(body))).body)
    end
    local function after(row)
      return post(
        "query/rows",
        { epoch = row._epoch, index = row._index, number = row._number }
      )
    end
    local function operate(verb, ...)
      local code, text =
        cluster.moonclave(verb, c.folder .. "/b", "--addr", c:address "n1", ...)
      assert.equal(0, code, text)
    end
    post("command/add", { "zoe", "bob" })
    operate "backup"
    local zoe = after({ _index = 0 })[1]
    for _ = 1, 2 do
      operate("restore", "--yes")
      assert.equal("cursor_invalid", (after(zoe).error or {}).code)
      zoe = after({ _index = 0 })[1]
      assert.equal("bob", after(zoe)[1].from)
    end
  end)

  it("accepts * for all columns", function()
    local folder <close> = shell.folder()
    local app = app_with(folder, 'fsm.feed("rows", { table = "order", columns = "*" })')
    local c <close> = sim.cluster { app = app }
    assert.equal(sim.null, c:command("add", { "zoe" }))
    assert.equal("zoe", assert(c:query "rows")[1].from)
  end)

  it("rejects a wrong declaration when the app loads", function()
    local folder <close> = shell.folder()
    for declaration, message in pairs {
      ['fsm.feed("a", { table = "orders" })'] = "fsm.sql has no table orders",
      ['fsm.feed("a", { table = "order", were = "1" })'] = "fsm.lua:2: fsm.feed: the options",
      ['fsm.feed("a", { table = "order" }) fsm.declare.a = { arguments = { index = "any" } }'] = "rename yours",
    } do
      local _, text = shell.run("'%s' check '%s'", shell.program, app_with(folder, declaration))
      assert.matches(message, text, 1, true)
    end
  end)
end)
