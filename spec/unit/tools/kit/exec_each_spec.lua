-- The batches of `exec --each` in the test kit: what the code is given, what it may write, and the
-- record of the run.
local merge = require "moonclave.base.collections".merge
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.tasks = {
  key = { "list", "id" },
  columns = { id = "integer", list = "string", rank = "integer" },
  indexes = { by_rank = { "rank" } },
}
fsm.sql.tables.nodes = { key = { "id" }, columns = { id = "integer",
  parent = { type = "integer?", references = "nodes", on_delete = "cascade" },
  friend = { type = "integer?", references = "nodes", on_delete = "set_null" } } }
fsm.sql.tables.labels = { key = { "id" }, columns = { id = "integer",
  node = { type = "integer", references = "nodes", on_delete = "cascade" } } }
function fsm.init(_, ctx)
  for _, list in ipairs { "a", "b" } do
    for id = 1, 3 do ctx.sql.put("tasks", { list = list, id = id, rank = 0 }) end
  end
  for id = 1, 3 do
    ctx.sql.put("nodes", { id = id })
    ctx.sql.put("labels", { id = id, node = id })
  end
  local users = { [7] = { n = 0 }, ann = { n = 0 }, bob = { n = 0 } }
  return { list = { 1, 2 }, n = 0, other = {}, shop = { users = users } }
end
function fsm.commands.reset(state, args) state.shop.users[args.name].n = 0 end
function fsm.queries.ranks(_, _, ctx)
  local text = ""
  for row in ctx.sql.range("tasks", "all") do text = text .. row.rank end
  return text
end
function fsm.queries.all(state) return state end
return fsm
]]
local RAISE = "row.rank = row.rank + 1 ctx.sql.put('tasks', row)"
local USERS = "state.shop.users"

describe("a batch of exec --each", function()
  local folder, c
  before_each(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    c = sim.cluster { app = folder.path, nodes = 1 }
  end)
  after_each(function()
    c:close()
    folder.remove()
  end)

  local function batch(each, code, options)
    return c:exec(code, merge({ each = each, batch = 1, batch_size = 2 }, options))
  end
  local function outcome(...)
    local _, err = batch(...)
    return err and err.code or "ok"
  end

  it("changes nothing if the app is not the one that it names", function()
    local hash = c:status(c:leader()).app.hash
    assert.equal("app_changed", outcome("tasks", RAISE, { app_hash = ("0"):rep(16) }))
    assert.equal("000000", c:query "ranks")
    assert.equal("ok", outcome("tasks", RAISE, { app_hash = hash }))
    assert.equal("110000", c:query "ranks")
  end)
  local function progress() return assert(c:exec("", { dry_run = true })).progress end

  -- Runs all batches, and returns their output. `between` is called after each batch.
  local function walk(each, code, between)
    local output, options = "", { batch = 1 }
    repeat
      local report = assert(batch(each, code, options))
      output, options = output .. report.output, { run = report.run, batch = options.batch + 1 }
      if between then between(options.batch - 1) end
    until not report.position
    return (output:gsub("\n", " "))
  end

  it("gets each row once and in key order, even if it changes an index or its copy", function()
    local code = "print(row.list .. row.id) " .. RAISE .. " row.list, row.id = 'a', 0"
    assert.equal("a1 a2 a3 b1 b2 b3 ", walk("tasks", code))
    assert.equal("111111", c:query "ranks")
  end)

  it("gets each item of a map once, while it changes, replaces or deletes them", function()
    assert.equal("7 ann bob ", walk(USERS, "print(item_key) item.n = item.n + 1"))
    walk(USERS, "state.shop.users[item_key] = item.n == 1 and false")
    assert.equal(
      "false false false ",
      walk(USERS, "print(item) state.shop.users[item_key] = nil")
    )
    assert.same({}, c:query("all").shop.users)
  end)

  it("walks a map whose keys are not text", function()
    assert(c:exec [[state.other = { ["\0"] = 0, ["\254"] = 0, ["\255"] = 0, [-1] = 0 }]])
    walk("state.other", "state.other[item_key] = item + 1")
    assert.equal("1 1 1 1 ", walk("state.other", "print(item)"))
  end)

  it("meets the rows that clients add ahead of its position, but not behind it", function()
    local function write(number)
      if number > 1 then return end
      assert(
        c:exec [[ctx.sql.delete("tasks", { list = "a", id = 2 })
        for _, id in ipairs { 0, 9 } do ctx.sql.put("tasks", { list = "a", id = id, rank = 0 }) end]]
      )
    end
    assert.equal("a1 a2 a3 a9 b1 b2 b3 ", walk("tasks", "print(row.list .. row.id)", write))
  end)

  it("may write only to its own row in the walked table", function()
    local OWN = "local own = { list = row.list, id = row.id } "
    for code, wanted in pairs {
      ["ctx.sql.delete('tasks', own)"] = "ok",
      ["ctx.sql.delete('tasks', own) ctx.sql.insert('tasks', row)"] = "ok",
      ["ctx.sql.delete('nodes', 'all') state.n = 1"] = "ok",
      ["ctx.sql.delete('tasks', own) row.id = row.id + 9 ctx.sql.put('tasks', row)"] = "stray_write",
      ["row.id = 0 ctx.sql.put('tasks', row)"] = "stray_write",
      ["row.list = 'b' ctx.sql.put('tasks', row)"] = "stray_write",
      -- Both rows are in this batch.
      ["own.id = 3 - row.id ctx.sql.update('tasks', own, { rank = 1 })"] = "stray_write",
      ["ctx.sql.delete('tasks', { list = row.list }, { from = row.id, to = 9 })"] = "stray_write",
      ["ctx.sql.delete('tasks', { list = row.list }, { from = 0, to = row.id })"] = "stray_write",
      ["pcall(ctx.sql.delete, 'tasks', 'all')"] = "stray_write",
    } do
      assert.equal(wanted, outcome("tasks", OWN .. code, { dry_run = true }), code)
    end
  end)

  it("may cascade to other tables, but not to other rows of the walked table", function()
    local DELETE = "ctx.sql.delete('nodes', { id = row.id })"
    assert.equal(2, assert(batch("nodes", DELETE, { dry_run = true })).rows.labels.removed)
    for _, column in ipairs { "parent", "friend" } do
      assert(c:exec(("ctx.sql.put('nodes', { id = 3, %s = 2 })"):format(column)))
      local _, err = batch("nodes", DELETE)
      assert.same({ "stray_write", { "nodes", 2 } }, { err.code, err.stopped_at })
    end
    local DELETE_PARENT = "ctx.sql.delete('nodes', { id = row.node })"
    assert.equal("ok", outcome("labels", DELETE_PARENT, { dry_run = true }))
    assert(c:exec "ctx.sql.put('labels', { id = 9, node = 1 })")
    assert.equal("stray_write", outcome("labels", DELETE_PARENT))
  end)

  it("may write only to its own item in the walked map", function()
    for code, wanted in pairs {
      ["item.tags = {} table.insert(item.tags, 1, 'x')"] = "ok",
      ["state.other[item_key], users[item_key] = item, nil"] = "ok",
      ["state.other.users = { ann = 1 } state.other.users.ann = 2 state.shop.name = 'x'"] = "ok",
      ["table.sort(state.list, function(a, b) return a > b end)"] = "ok",
      ["command.reset { name = item_key }"] = "ok",
      ["users[item_key .. 'x'], users[item_key] = item, nil"] = "stray_write",
      ["users.bob = nil"] = "stray_write",
      ["users.ann.n = 1"] = "stray_write",
      ["command.reset { name = 'bob' }"] = "stray_write",
      ["state.other.alias = users state.other.alias.bob.n = 1"] = "stray_write",
      ["state.shop.users = copy(users)"] = "stray_write",
      ["state.shop = nil"] = "stray_write",
    } do
      local found =
        outcome(USERS, "local users = state.shop.users " .. code, { dry_run = true })
      assert.equal(wanted, found, code)
    end
  end)

  it("cannot change an earlier item through a table that they share", function()
    walk(USERS, "item.shared = state.other item.shared.name = item_key")
    local users = c:query("all").shop.users
    assert.same({ 7, "ann" }, { users[7].shared.name, users.ann.shared.name })
  end)

  it("rejects a list, an index, and a name that is not a table or a map", function()
    for _, each in ipairs {
      "state.list",
      "state.n",
      "state.none.users",
      "state.",
      "state",
      "shop",
      "tasks.by_rank",
    } do
      assert.equal("cannot_walk", outcome(each, ""), each)
    end
    for _, options in ipairs { { each = "tasks" }, { batch = 1 }, { run = 1 }, { cursor = 1 } } do
      assert.equal("bad_request", select(2, c:exec("", options)).code)
    end
    assert.equal("bad_request", outcome("tasks", "", { batch_size = 0 }))
  end)

  it("changes nothing after an error, which names the row", function()
    local run = assert(batch("tasks", RAISE)).run
    for _, mistake in ipairs { "error 'x'", "return nil, { code = 'no' }", "while true do end" } do
      local code = RAISE .. " if row.list == 'b' then " .. mistake .. " end"
      local _, err = batch("tasks", code, { run = run, batch = 2 })
      assert.same({ "tasks", "b", 1 }, err.stopped_at, mistake)
    end
    assert.same({ "110000", { "tasks", "a", 2 } }, { c:query "ranks", progress().position })
  end)

  it("is applied only if it is the next batch, also after a deploy", function()
    local run = assert(batch("tasks", RAISE, { batch_size = 4 })).run
    assert(c:deploy { ["fsm.lua"] = APP .. "-- changed" })
    assert.equal("unfinished_run", outcome("tasks", RAISE))
    assert.equal("wrong_batch", outcome("tasks", RAISE, { run = run }))
    assert.equal("wrong_batch", outcome("tasks", RAISE, { run = run, batch = 3 }))
    assert.equal("bad_request", outcome("nodes", "", { run = run, batch = 2 }))
    assert(batch("tasks", RAISE, { run = run, batch = 2, batch_size = 4 }))
    assert.same({ "111111", true }, { c:query "ranks", progress().finished })
    assert.equal("wrong_batch", outcome("tasks", RAISE, { run = run, batch = 3 }))
  end)

  it("is rejected if another run has finished since its preview", function()
    local previewed = assert(batch("tasks", RAISE, { dry_run = true })).run
    assert(c:exec "")
    local other = assert(batch("tasks", RAISE, { batch_size = 100 })).run
    assert.equal("wrong_batch", outcome("tasks", RAISE, { run = previewed }))
    assert.equal("111111", c:query "ranks")
    assert(batch("tasks", RAISE, { run = previewed, replaces = other }))
  end)

  it("replaces only the run that it names, and only if it is applied", function()
    local old = assert(batch("tasks", "")).run
    assert.equal("unfinished_run", outcome("nodes", "", { replaces = old + 1 }))
    assert.equal("command_failed", outcome("nodes", "error 'x'", { replaces = old }))
    assert(batch("nodes", "", { replaces = old, dry_run = true }))
    assert.equal(old, progress().run)
    local new = assert(batch("nodes", "", { replaces = old })).run
    assert.equal("wrong_batch", outcome("tasks", "", { run = old, batch = 2 }))
    assert.equal("unfinished_run", select(2, c:exec("", { replaces = old })).code)
    assert(c:exec("", { replaces = new }))
    assert.equal("wrong_batch", outcome("nodes", "", { run = new, batch = 2 }))
  end)
end)
