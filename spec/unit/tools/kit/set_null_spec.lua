-- References with on_delete = "set_null". Headscale needs one: a user's pre-authentication keys
-- outlive the user, while the user's nodes are deleted (github.com/juanfont/headscale at 0bdff615,
-- hscontrol/db/schema.sql).
local shell = require "support.shell"
local sim = require "moonclave.sim"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function refers(name, on_delete)
  return { type = "integer?", references = name, on_delete = on_delete }
end
local keys = { key = { "id" }, search = { "name" }, columns = { id = "integer", name = "string?",
  user = refers("users", "set_null"), issuer = refers("users", "set_null") } }
fsm.sql = { queries = {}, tables = {
  users = { key = { "id" }, columns = { id = "integer", boss = refers("users", "set_null") } },
  nodes = { key = { "id" }, columns = { id = "integer", user = refers("users", "cascade"),
    key = refers "keys" } },
  keys = keys,
} }
local function run(_, a, ctx) return load("local sql = ... " .. a.code)(ctx.sql) end
fsm.commands.run, fsm.queries.ask = run, run
%s
return fsm]]
local DELETE = "sql.delete('users', { id = 1 }) "
local UNIQUE = "keys.indexes = { free = { 'name', unique = true, where = { user = null } } } "
local LABEL = [[keys.columns.label = { type = "string?",
  computed = function(row) return row.user and "owned" or %s end } ]]

describe("deleting the parent of rows with set_null", function()
  local c
  after_each(function() c:close() end)

  local function run(code)
    local result, err = c:command("run", { code = code })
    assert.is_nil(err)
    return result
  end
  local function deploy(text)
    assert(c:deploy({ ["fsm.lua"] = SOURCE:format(text) }, { keep_data = true }))
    c:settle()
  end
  local function start(text)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE:format(text or ""))
    c = sim.cluster { app = folder.path, nodes = 1 }
    run [[for id = 1, 3 do sql.put('users', { id = id, boss = 1 }) end
      for id = 1, 3 do sql.put('keys', { id = id, name = 'k', user = id // 3 + 1, issuer = id }) end
      sql.put('nodes', { id = 1, user = 1, key = 1 })]]
    c:run(1)
  end
  -- Returns the values of a column in the order of the ids, with "-" for NULL.
  local function values(source, column)
    local list = {}
    for i, row in
      ipairs(assert(c:sql(("SELECT %s FROM %s ORDER BY id"):format(column, source))))
    do
      list[i] = row[column] or "-"
    end
    return table.concat(list, " ")
  end

  it("clears only the columns that refer to it, also in its own table", function()
    start()
    run(DELETE)
    assert.same({ "- - 2", "- 2 3" }, { values("keys", "user"), values("keys", "issuer") })
    assert.same({ "- -", "" }, { values("users", "boss"), values("nodes", "id") })
  end)

  it("works for a range and for the whole table, and brings back no deleted row", function()
    start()
    run "sql.delete('users', 'all', { from = 1, to = 2 })"
    assert.same({ "3", "- - 3" }, { values("users", "id"), values("keys", "issuer") })
    run "sql.delete('users', 'all')"
    assert.same({ "", "- - -" }, { values("users", "id"), values("keys", "issuer") })
  end)

  it("follows a cascade, and deletes a child that the cascade reaches too", function()
    start [[keys.columns.made_on = refers("nodes", "cascade")
      keys.columns.used_on = refers("nodes", "set_null")]]
    run "sql.update('keys', { id = 1 }, { made_on = 1 })"
    run "sql.update('keys', { id = 3 }, { used_on = 1 })"
    run(DELETE)
    assert.same({ "2 3", "- -" }, { values("keys", "id"), values("keys", "used_on") })
  end)

  it("clears all columns of a child before it checks the child", function()
    start "keys.indexes = { i = { 'user', unique = true, where = { issuer = null } } }"
    run("sql.update('keys', { id = 2 }, { issuer = 1 }) " .. DELETE)
    assert.equal("- - 3", values("keys", "issuer"))
  end)

  for code, text in pairs {
    duplicate = UNIQUE,
    has_children = "fsm.sql.tables.users.columns.boss.on_delete = 'reject'",
    no_label = LABEL:format "row.id == 1 and 'free' or error { code = 'no_label' }",
  } do
    it("changes nothing if the command catches the error " .. code, function()
      start(text)
      assert.same(
        { code, 1 },
        run [[local _, err = pcall(sql.delete, 'users', { id = 1 })
        sql.put('nodes', { id = 2, user = 1 })
        return { err.code, sql.get('keys', { id = 1 }).user }]]
      )
      assert.same({ "1 1 2", "1 1" }, { values("keys", "user"), values("nodes", "user") })
      assert.equal("1", values("nodes WHERE id = 2", "_number"))
    end)
  end

  it("changes nothing wherever its steps run out", function()
    start()
    run "for id = 4, 100 do sql.put('keys', { id = id, user = 1 }) end"
    local steps = run [[for steps = 1000, 1000000, 2000 do
      if moonclave._limited(steps, sql.delete, tostring, 'users', { id = 1 }) then return steps end
      assert(sql.get('users', { id = 1 }) and sql.get('keys', { id = 1 }).user)
    end]]
    assert.is_true(steps > 10000)
    assert.equal("3", values("keys WHERE user NOT NULL", "id"))
  end)

  it("updates the computed columns and the search index", function()
    start(LABEL:format "'free'" .. "keys.search = { 'label' }")
    run(DELETE)
    assert.equal("1 2", values("keys_search('free')", "id"))
  end)

  it("keeps dormant values, and a computed column follows when it returns", function()
    start(LABEL:format "'free'")
    deploy "keys.columns.name, keys.search = nil"
    run(DELETE)
    deploy(LABEL:format "'free'")
    assert.same(
      { "k k k", "free free owned" },
      { values("keys", "name"), values("keys", "label") }
    )
  end)

  for what, text in pairs {
    column = "keys.columns.user = nil",
    table = "fsm.sql.tables.keys, fsm.sql.tables.nodes = nil",
  } do
    it("also changes a dormant " .. what, function()
      start()
      deploy(text)
      run(DELETE .. "sql.put('users', { id = 1 })")
      deploy ""
      assert.equal("- - 2", values("keys", "user"))
    end)
  end

  it("restarts the age of a child, as an update does", function()
    start "keys.keep_ms, fsm.sql.tables.nodes.columns.key = 10000, 'integer'"
    c:run(5)
    run(DELETE)
    c:run(7)
    assert.equal("1 2", values("keys", "id"))
    c:run(5)
    assert.equal("", values("keys", "id"))
  end)

  it("updates live queries", function()
    start [[fsm.declare.of = { arguments = { owner = "integer" } }
      fsm.sql.queries.of = "SELECT id FROM keys WHERE user = :owner"]]
    local watched = c:live("of", { owner = 1 })
    local indexed =
      c:live("ask", { code = "return { (sql.range('keys._user', { user = null })()) }" })
    assert.same({ 2, 0 }, { #watched(), #indexed() })
    run(DELETE)
    assert.same({ 0, 1 }, { #watched(), #indexed() })
  end)

  it("shows the children as changed in the preview of a transaction", function()
    start()
    local keys = assert(c:exec("ctx." .. DELETE, { dry_run = true, differences = 1 })).rows.keys
    assert.same({ 2, 1 }, { keys.changed, keys.first[1].before })
    assert.equal("1 1 2", values("keys", "user"))
  end)
end)
