-- Unique indexes and references in commands, deploys, timers and imports.
local depth = require "support.depth"
local fsm = require "native.machine"
local pack = require "moonclave.channel".pack

local APP = [[
local function refers(name, on_delete, type)
  return { type = type or "integer?", references = name, on_delete = on_delete }
end
local fsm = { commands = {}, sql = { tables = {
  users = { key = { "id" }, columns = { id = "integer", mail = "string?", seat = "number?",
    active = "boolean?" }, indexes = { by_mail = { "mail", unique = true, ignore_case = true },
    by_seat = { "seat", unique = true, where = { active = { true } } } } },
  nodes = { key = { "id" }, columns = { id = "integer", up = refers("nodes", "cascade"),
    pin = refers "nodes", user = refers("users", "cascade") } },
  tags = { key = { "node", "tag" }, columns = { node = refers("nodes", "cascade", "integer"),
    tag = "string", user = refers "users" } },
} } }
function fsm.commands.run(_, code, ctx)
  return load("local ctx, sql, put = ... " .. code)(ctx, ctx.sql, ctx.sql.put)
end
function fsm.commands.try(_, call, ctx)
  local done, err = pcall(ctx.sql[call[1] ], table.unpack(call, 2))
  local nodes = {}
  for row in ctx.sql.range("nodes", "all") do nodes["n" .. row.id] = row end
  return { code = done and "ok" or err.code, nodes = nodes }
end
%s
return fsm]]

local machine, index

local function app(more) return fsm.bundle { ["fsm.lua"] = APP:format(more or "") } end

local function entry()
  index = index + 1
  return { index = index, time = index }
end

local function start()
  machine, index = fsm.new(), 0
  assert.same({ "ok" }, { machine:load(app(), {}, entry()) })
end

local function outcome(wanted, code, reply)
  assert.equal(wanted, code, type(reply) == "table" and reply.message or nil)
  return reply
end

local function run(code) return outcome("ok", machine:apply(entry(), "run", code)) end
local function rejected(code) return outcome("rejected", machine:apply(entry(), "run", code)) end
local function import(writes)
  return machine:apply_bytes(entry(), pack { ["$import"] = pack(writes) })
end

local function count(name)
  return run(
    ("local n = 0 for _ in sql.range(%q, 'all') do n = n + 1 end return n"):format(name)
  )
end

describe("the rules of SQL tables", function()
  before_each(function()
    start()
    run "put('users', { id = 1, mail = 'Ä', seat = 1, active = true }) put('users', { id = 2 })"
  end)

  it("reject a duplicate from put, insert and update, and name the index", function()
    for _, code in ipairs {
      "put('users', { id = 0, mail = 'ä' })",
      "sql.insert('users', { id = 3, mail = 'Ä' })",
      "sql.update('users', { id = 2 }, { mail = 'ä' })",
    } do
      assert.same({
        code = "duplicate",
        table = "users",
        index = "by_mail",
        message = "a row of users would be a duplicate in the unique index by_mail",
      }, rejected(code))
    end
  end)

  it("allow NULLs, a row's own value, and a value that has become free", function()
    run "put('users', { id = 3 }) put('users', { id = 1, mail = 'ä' })"
    run "sql.update('users', { id = 1 }, { mail = 'b' }) put('users', { id = 2, mail = 'ä' })"
    run "sql.delete('users', 'all') put('users', { id = 4, mail = 'b' })"
  end)

  it("check a row when it enters a partial index", function()
    run "put('users', { id = 2, seat = 1.0, active = false })"
    assert.equal("by_seat", rejected "sql.update('users', { id = 2 }, { active = true })".index)
  end)

  it("keep a value unique among the rows in which a new column is NULL", function()
    local soft = app [[local users = fsm.sql.tables.users
      users.columns.gone, users.indexes.by_mail.where = "integer?", { gone = null }]]
    run "put('users', { id = 7, mail = 'x' })"
    assert.equal("ok", (machine:upgrade(soft, entry())))
    assert.equal("by_mail", rejected "put('users', { id = 8, mail = 'x' })".index)
    run "sql.update('users', { id = 7 }, { gone = 0 }) put('users', { id = 8, mail = 'x' })"
    assert.equal(8, run "return sql.get('users.by_mail', { mail = 'x' }).id")
    assert.equal("by_mail", rejected "sql.update('users', { id = 7 }, { gone = null })".index)
  end)

  -- Headscale has this rule for the prefixes of its pre-authentication keys
  -- (github.com/juanfont/headscale at 0bdff615, hscontrol/db/schema.sql).
  it("keep a string unique unless it is empty or NULL", function()
    local change = "fsm.sql.tables.users.indexes.by_mail.where = { mail = { except = '' } }"
    assert.equal("ok", machine:upgrade(app(change), entry()))
    run "put('users', { id = 3, mail = '' }) put('users', { id = 4, mail = '' })"
    assert.equal("by_mail", rejected "sql.update('users', { id = 3 }, { mail = 'ä' })".index)
    assert.is_true(run "return sql.get('users.by_mail', { mail = '' }) == nil")
    assert.equal(1, count "users.by_mail")
    assert.matches("duplicate rows", outcome("script_error", machine:upgrade(app(), entry())))
  end)

  it("do not read the parent again if an update keeps the reference", function()
    run "put('users', { id = 3, mail = ('x'):rep(1000000) }) put('nodes', { id = 1, user = 3 })"
    local limited = "return (moonclave._limited(3000, function() %s end, tostring))"
    assert.is_true(run(limited:format "sql.update('nodes', { id = 1 }, { pin = 1 })"))
    assert.is_false(run(limited:format "put('nodes', { id = 1, user = 3 })"))
  end)

  it("cascade through tables, unless a child would remain", function()
    run "put('nodes', { id = 1, user = 1 }) put('tags', { node = 1, tag = 'a', user = 1 })"
    run "put('nodes', { id = 2 }) put('tags', { node = 2, tag = 'a', user = 1 })"
    assert.same({
      code = "has_children",
      table = "tags",
      column = "user",
      message = "a row of tags would refer to a deleted row of users in its column user",
    }, rejected "sql.delete('users', { id = 1 })")
    run "put('tags', { node = 2, tag = 'a' }) sql.delete('users', 'all')"
    assert.same({ 0, 1, 1 }, { count "users", count "nodes", count "tags" })
  end)

  -- At 3e2d4ac4, the error of a cascade over 60,000 rows asked about an endless loop.
  it("name the tables of a delete whose children take too many steps", function()
    local function failure(code)
      return outcome("command_failed", machine:apply(entry(), "run", code)).message
    end
    run "for id = 1, 2000 do put('nodes', { id = id, user = 1 }) end"
    for _, steps in ipairs { 100000, 400000 } do -- The second limit is reached among grandchildren.
      machine:configure { command_steps_max = steps }
      assert.matches(
        "a delete from users has many children in the table 'nodes'. Delete or update",
        failure "pcall(sql.delete, 'users', { id = 1 })"
      )
    end
    local limited = "moonclave._limited(50000, sql.delete, tostring, 'users', { id = 1 })"
    assert.matches("many children", run(("return (select(2, %s))"):format(limited)))
    assert.matches(
      "endless loop",
      failure [[while true do
        put('users', { id = 9 }) put('nodes', { id = 0, user = 9 }) sql.delete('users', { id = 9 })
      end]]
    )
  end)

  it("name the tables of a delete that sets too many children to NULL", function()
    local more = "fsm.sql.tables.nodes.columns.user.on_delete = 'set_null'"
    assert.equal("ok", (machine:upgrade(app(more), entry())))
    run "for id = 1, 2000 do put('nodes', { id = id, user = 1 }) end"
    machine:configure { command_steps_max = 300000 }
    local _, reply = machine:apply(entry(), "run", "sql.delete('users', { id = 1 })")
    assert.matches("a delete from users has many children in the table 'nodes'", reply.message)
  end)

  it("follow a long chain, and count its steps", function()
    run "for id = 1, 3000 do put('nodes', { id = id, up = math.max(id - 1, 1) }) end"
    local delete = "sql.delete, tostring, 'nodes', { id = 1 }"
    assert.is_false(run(("return (moonclave._limited(100000, %s))"):format(delete)))
    assert.equal(3000, count "nodes")
    assert.is_true(run(("return (xpcall(%s))"):format(delete)))
    assert.equal(0, count "nodes")
  end)

  it(
    "forget the values and the cascades of a savepoint that is rolled back",
    function()
      run [[put('nodes', { id = 1, user = 1 })
      assert(select(2, moonclave._savepoint(function()
        sql.delete('users', { id = 1 })
        put('users', { id = 3, mail = 'ä' })
        put('users', { id = 4, mail = 'b' })
        error('undone', 0)
      end, tostring)) == 'undone')
      put('users', { id = 5, mail = 'b' })
      put('tags', { node = 1, tag = 'a' })
      assert(not pcall(put, 'users', { id = 6, mail = 'ä' }))
      assert(not pcall(put, 'nodes', { id = 2, user = 4 }))]]
    end
  )

  it(
    "follow a renamed parent, and are checked again for another parent or a default",
    function()
      local RENAME = [[local t = fsm.sql.tables
      t.people, t.users = t.users, nil
      t.people.renamed_from = "users"
      t.nodes.columns.user.references, t.tags.columns.user.references = "people", "people" ]]
      run "put('nodes', { id = 1, user = 2 })"
      local function fails(wanted, change)
        assert.matches(
          wanted,
          outcome("script_error", machine:upgrade(app(RENAME .. change), entry()))
        )
      end
      local ADD = "t.people.columns.n = { type = 'integer', default = 9 } "
      fails("without a parent", "t.nodes.columns.user.references = 'nodes'")
      fails("without a parent", ADD .. "t.people.columns.n.references = 'nodes'")
      fails("duplicate rows", ADD .. "t.people.indexes.n = { 'n', unique = true }")
      assert.equal("ok", machine:upgrade(app(RENAME), entry()))
      run "sql.delete('people', { id = 2 })"
      assert.equal(0, count "nodes")
    end
  )

  it("ignore rows that have expired", function()
    local CODES = [[fsm.sql.tables.codes = { key = { "id" }, keep_ms = 1000,
      columns = { id = "integer", user = refers "users" },
      indexes = { i = { "user", unique = true } } }]]
    assert.equal("ok", machine:upgrade(app(CODES), entry()))
    run "put('codes', { id = 1, user = 1 }) put('codes', { id = 2, user = 2 })"
    assert.equal("has_children", rejected "sql.delete('users', { id = 2 })".code)
    index = index + 2000
    machine:advance(entry())
    run "put('codes', { id = 3, user = 1 }) sql.delete('users', { id = 2 })"
  end)

  it("apply to init, migrate and rollback, and name the row there", function()
    local body = "function(s, ...) select(-1, ...).sql.put('tags', { node = 9, tag = 'a' }) end"
    local function check(code, text)
      assert.equal("script_error", code)
      assert.matches(
        'the row { node = 9, tag = "a" } of tags refers to a missing row of nodes',
        text,
        1,
        true
      )
    end
    check(fsm.new():load(app("fsm.init = " .. body), {}, entry()))
    check(machine:upgrade(app("fsm.version, fsm.migrate = 1, " .. body), entry()))
    local newer = app(("fsm.version, fsm.rollback = 1, { %s }"):format(body))
    assert.equal("ok", machine:upgrade(newer, entry()))
    check(machine:upgrade(app(), entry()))
  end)

  it("apply to timers", function()
    run [[for id = 2, 3 do ctx.after(0, "run", ("put('nodes', { id = N, user = N })"):gsub("N", id) .. "") end]]
    machine:advance(entry())
    assert.equal(1, count "nodes")
  end)

  it("apply to an imported row, unless it is skipped because its key exists", function()
    local write = { table = "users", row = { id = 2, mail = "ä" } }
    assert.equal("by_mail", outcome("rejected", import { write }).index)
    write.absent = true
    outcome("ok", import { write })
    write.row.id = 3
    assert.matches(
      "{ id = 3 } of users",
      outcome("rejected", import { write }).message,
      1,
      true
    )
  end)

  it("let an import write a cycle, but neither leave an orphan nor cascade", function()
    local first = { table = "nodes", row = { id = 1, up = 2, user = 1 } }
    local empty = { table = "users", range = "all" }
    assert.equal("missing_parent", outcome("rejected", import { first }).code)
    outcome("ok", import { first, { table = "nodes", row = { id = 2, up = 1 } } })
    assert.equal("has_children", outcome("rejected", import { empty }).code)
    outcome("ok", import { empty, { table = "users", row = { id = 1 } } })
    assert.same({ 1, 2 }, { count "users", count "nodes" })
  end)

  it("do not set NULL in an import, or in a table that an import has locked", function()
    local change = "fsm.sql.tables.nodes.columns.user.on_delete = 'set_null'"
    assert.equal("ok", machine:upgrade(app(change), entry()))
    run "put('nodes', { id = 1, user = 1 })"
    local empty = { table = "users", range = "all" }
    assert.equal("has_children", outcome("rejected", import { empty }).code)
    outcome(
      "ok",
      import { { unfinished = { name = "f", line = 1, tables = { nodes = true } } } }
    )
    assert.matches("import", rejected "pcall(sql.delete, 'users', { id = 1 })".code)
  end)
end)

describe("references under pcall", function()
  local function find_orphan(nodes, column)
    for name, row in pairs(nodes) do
      if row[column] and not nodes["n" .. row[column]] then return name end
    end
  end

  local function random_parent() return math.random(3) > 1 and math.random(8) or nil end

  -- Changes the model. Returns the same change as a call, and its code if an orphan remains.
  local function change(nodes)
    local id, kind = math.random(8), math.random(8)
    if kind > 2 then
      local old = kind > 6 and nodes["n" .. id] or {}
      local row = { id = id, up = random_parent() or old.up, pin = random_parent() or old.pin }
      nodes["n" .. id] = row
      return old.id and { "update", "nodes", { id = id }, row } or { "put", "nodes", row },
        "missing_parent"
    end
    local to = kind == 1 and id or math.random(8)
    for each = id, to do
      nodes["n" .. each] = nil
    end
    while find_orphan(nodes, "up") do
      nodes[find_orphan(nodes, "up")] = nil
    end
    local range = kind == 2 and { from = id, to = to } or nil
    return { "delete", "nodes", range and "all" or { id = id }, range }, "has_children"
  end

  it("give the same rows and rejections as a model", function()
    for seed = 1, depth(3, 30) do
      math.randomseed(seed)
      start()
      local nodes = {}
      for step = 1, 300 do
        local changed = {}
        for name, row in pairs(nodes) do
          changed[name] = row
        end
        local call, code = change(changed)
        if not (find_orphan(changed, "up") or find_orphan(changed, "pin")) then
          nodes, code = changed, "ok"
        end
        assert.same(
          { code = code, nodes = nodes },
          outcome("ok", machine:apply(entry(), "try", call)),
          ("seed %d, step %d"):format(seed, step)
        )
      end
    end
  end)
end)
