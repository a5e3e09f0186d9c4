-- renamed_from, on a state machine with a real SQL file, and in the test kit.
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local new_node = require "search.script.rows_model.node"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local sql_file = require "native.sql_file"

local PEOPLE = [[people = { key = { "id" }, indexes = { { "phone" }, { "phone", "name" } },
  keep_ms = 100000, columns = { id = "integer", name = "string?", phone = "string?" } }]]
-- The new names sort in another order than the old ones.
local CONTACTS = [[contacts = { renamed_from = "people", key = { "uid" }, keep_ms = 100000,
  indexes = { { "mobile" }, { "mobile", "name" } },
  columns = { uid = { type = "integer", renamed_from = "id" }, name = "string?",
    mobile = { type = "string?", renamed_from = "phone" } } }]]
local PERSON, CONTACT =
  { id = 1, name = "ann", phone = "555" }, { uid = 1, name = "ann", mobile = "555" }
local APP = [[
local fsm = { version = %d, sql = { tables = { %s } }, commands = {} }
function fsm.commands.run(_, code, ctx) return load("local sql = ... " .. code)(ctx.sql) end
function fsm.migrate(state, _, ctx) local sql = ctx.sql %s return state end
local function unchanged(state) return state end
fsm.rollback = { unchanged, unchanged, unchanged }
return fsm]]

local function app(version, tables, migrate)
  return fsm.bundle { ["fsm.lua"] = APP:format(version, tables, migrate or "") }
end

local function people(columns)
  return ('people = { key = { "id" }, columns = { id = "integer", %s } }'):format(columns)
end

local function column(name, former)
  return ('%s = { type = "string?", renamed_from = %s },'):format(name, former)
end

describe("renamed_from", function()
  local folder, node

  -- Applies an entry, and writes nothing to the file. A replay must give the same results.
  local function apply(step)
    local entry, first = { index = node.applied + 1, time = node.applied * 1000 }, nil
    node:apply(function(machine)
      local results = { step(machine, entry) }
      first = first or results
      assert.same(first, results)
    end)
    return table.unpack(first)
  end

  local function run(code)
    local outcome, reply = apply(
      function(machine, entry) return machine:apply(entry, "run", code) end
    )
    assert.equal("ok", outcome)
    return reply
  end

  local function rows(name)
    return run(
      ("local t = {} for row in sql.range(%q, 'all') do t[#t + 1] = row end return t"):format(
        name
      )
    )
  end

  local function deploy(bundle, allows_all)
    local code, text = apply(function(machine, entry)
      entry.keeps_data, entry.shortens_retention = allows_all, allows_all
      return machine:upgrade(bundle, entry)
    end)
    return code == "ok", text
  end

  local function select(statement)
    node:write(node.applied)
    return channel.unpack(assert(sql_file.select(folder, channel.pack { sql = statement })))[1]
  end

  local function rejects(message, bundle)
    local accepted, text = deploy(bundle, true)
    assert.is_false(accepted)
    assert.matches(message, text, 1, true)
    assert.same({ PERSON }, rows "people")
  end

  before_each(function()
    math.randomseed(1)
    local machine = fsm.new()
    assert.equal("ok", machine:load(app(1, PEOPLE), {}, { index = 1, time = 0 }))
    folder = shell.must("mktemp -d"):match "%S+"
    node = new_node(folder, machine, {})
    function node.lag() end
    run 'sql.put("people", { id = 1, name = "ann", phone = "555" })'
    node:take_snapshot(app(1, PEOPLE), { index = 2, time = 1000 })
    node.base = 2
    node:follow()
  end)

  after_each(function()
    node:__close()
    shell.must("rm -r '%s'", folder)
  end)

  for _, writes in ipairs { false, true } do
    it(
      ("keeps %s rows through the versions 2, 1, 2 and a replay"):format(
        writes and "written" or "unwritten"
      ),
      function()
        run 'for id = 2, 4 do sql.put("people", { id = id, phone = "p" .. id }) end'
        run 'sql.delete("people", "all", { from = 3, to = 4 })'
        for _, version in ipairs { 2, 1, 2 } do
          assert(deploy(app(version, version == 1 and PEOPLE or CONTACTS)))
          if writes then node:write(node.applied) end
          if version == 1 then
            assert.same({ PERSON, { id = 2, phone = "p2" } }, rows "people")
          else
            assert.same({ CONTACT, { uid = 2, mobile = "p2" } }, rows "contacts")
          end
        end
        assert.same(rows "contacts", select "SELECT * FROM contacts ORDER BY uid")
        node:restart()
        assert.same(CONTACT, run 'return sql.get("contacts", { uid = 1 })')
      end
    )
  end

  it("rewrites neither rows nor indexes", function()
    run 'for id = 2, 2000 do sql.put("people", { id = id, phone = ("5"):rep(200) }) end'
    node:write(node.applied)
    node:open()
    assert(deploy(app(2, CONTACTS)))
    assert.same({ { n = 2000 } }, select "SELECT count(mobile) AS n FROM contacts")
    local wal <close> = assert(io.open(folder .. "/tables.db-wal"))
    assert.is_true(wal:seek "end" < 8 * 4096)
  end)

  it("keeps the index on _index while keep_ms, a declaration or a feed needs it", function()
    local function indexed_after(bundle)
      assert(deploy(bundle, true))
      return select [[SELECT group_concat(tbl_name) AS names FROM sqlite_schema
        WHERE type = 'index' AND sql GLOB '*_number*']][1].names
    end
    local plain = CONTACTS:gsub("keep_ms = 100000,", "")
    local declared = plain:gsub('{ "mobile" }', '{ "_index", "_number" }')
    assert.equal("contacts", indexed_after(app(2, CONTACTS)))
    assert.is_not_string(indexed_after(app(2, plain)))
    assert.equal("contacts", indexed_after(app(2, declared)))
    local source = [[local fsm = require "moonclave.fsm" { version = 2 }
      local shared = { columns = { n = "integer" }, key = { "n" }, indexes = {} }
      fsm.sql = { tables = { followed = shared, other = shared } }
      fsm.feed("first", { table = "followed" })
      fsm.feed("second", { table = "followed" })
      return fsm]]
    local library = assert(package.searchpath("moonclave.modules.fsm", package.path))
    local files =
      { ["fsm.lua"] = source, ["moonclave/fsm.lua"] = shell.must("cat '%s'", library) }
    assert.equal("contacts,followed", indexed_after(fsm.bundle(files))) -- One is dormant.
  end)

  it("lets later versions drop an index, and use the old names again", function()
    assert(deploy(app(2, CONTACTS)))
    local later = CONTACTS:gsub('renamed_from = "people",', ""):gsub('{ "mobile" },', "")
    assert(deploy(app(3, later .. "," .. PEOPLE)))
    assert.same({ {}, { CONTACT } }, { rows "people", rows "contacts" })
    local indexes = select "SELECT sql FROM sqlite_schema WHERE sql LIKE '%INDEX % ON %mobile%'"
    assert.equal(1, #indexes)
    assert.matches('("mobile","name"', indexes[1].sql, 1, true)
    assert.matches(
      "leave out INDEXED BY",
      ({ node.machine:check_select 'SELECT 1 FROM people INDEXED BY "index:3"' })[3]
    )
  end)

  it("keeps the age of rows", function()
    assert(deploy(app(2, CONTACTS)))
    apply(function(machine, entry) machine:advance { index = entry.index, time = 101000 } end)
    assert.same({}, rows "contacts")
  end)

  it("follows a list of names, with or without the versions between", function()
    local names = { "phone", "mobile", "cell" }
    local columns = {
      column("phone", nil),
      column("mobile", '"phone"'),
      column("cell", '{ "phone", "mobile" }'),
    }
    for _, version in ipairs { 3, 3, 2, 3, 1 } do
      assert(deploy(app(version, people(columns[version] .. 'name = "string?"'))))
      assert.equal("555", rows("people")[1][names[version]])
      assert.same(rows "people", select "SELECT * FROM people")
    end
  end)

  it("rejects swaps, merges, copies and other types", function()
    for message, columns in pairs {
      ["renamed from `phone`, which is still declared"] = column("name", '"phone"')
        .. column("phone", '"name"'),
      ["both `a` and `b` are renamed from `phone`"] = column("a", '"phone"')
        .. column("b", '"phone"'),
      ["people.a would get the data of both"] = column("a", '{ "name", "phone" }'),
      ["people.a cannot change from"] = 'a = { type = "integer?", renamed_from = "phone" }',
      ["renamed_from must be a name"] = column("a", "true"),
    } do
      rejects(message, app(2, people(columns)))
    end
  end)

  it("does not replace the data of a column that stays, but makes the other dormant", function()
    local bundle = app(2, people(column("name", '"phone"')))
    assert.matches("people.phone cannot be renamed to name", ({ deploy(bundle) })[2], 1, true)
    assert(deploy(bundle, true))
    assert.same(
      { { name = PERSON.name, _dormant_phone = PERSON.phone } },
      select "SELECT name, _dormant_phone FROM people"
    )
  end)

  it("is advised when migrate reads a column or a table that the deploy removes", function()
    local replaced = people 'name = "string?", mobile = "string?"'
    local loop = [[for row in sql.range("people", "all") do
      row.mobile, row.phone = row.phone, nil
      sql.put("people", row)
    end]]
    assert.matches("%-%-keep%-data.*renamed_from", ({ deploy(app(2, replaced, loop)) })[2])
    rejects("the new one with renamed_from", app(2, replaced, loop))
    rejects(
      "makes the column people.phone dormant",
      app(2, replaced, 'state.p = copy(sql.get("people", { id = 1 })).phone')
    )
    rejects("makes the table people dormant", app(2, replaced:gsub("people", "other"), loop))
    rejects(
      "renames the column people.phone to mobile",
      app(2, people(column("mobile", '"phone"') .. 'name = "string?"'), loop)
    )
    rejects("renames the table people to contacts", app(2, CONTACTS, loop))
  end)

  it("is not needed for on_deploy to read a table that has lost a column", function()
    local source = ([[local fsm = require "moonclave.fsm" { version = 2 }
      fsm.sql = { tables = { %s } }
      function fsm.migrate(state) return state end
      function fsm.on_deploy(state, ctx) state.id = ctx.sql.get("people", { id = 1 }).id end
      return fsm]]):format(people 'name = "string?"')
    assert(deploy(fsm.bundle { ["fsm.lua"] = source }, true))
    assert.equal(1, node.machine:state().id)
  end)

  it("lets migrate read, write and store rows under the new names", function()
    assert(deploy(app(
      2,
      CONTACTS,
      [[local row = sql.get("contacts", { uid = 1 })
      row.mobile = (row.prefix or "+") .. row.mobile
      sql.put("contacts", row)
      state.row = row]]
    )))
    assert.equal("+555", node.machine:state().row.mobile)
    assert.same({ node.machine:state().row }, rows "contacts")
  end)
end)

describe("renamed_from in the test kit", function()
  local function with_module(tables, name)
    local source = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local function put(_, row, ctx) ctx.sql.put("NAME", row) return true end
      fsm.use("book", { sql = { tables = { TABLES } }, commands = { put = put } })
      fsm.feed("feed", { table = "book_NAME" })
      return fsm]]
    return { ["fsm.lua"] = source:gsub("%u+", { NAME = name, TABLES = tables }) }
  end

  it("starts a new cluster, and renames a module's table without moving its feed", function()
    local path = os.tmpname()
    finally(function() os.remove(path) end)
    assert(io.open(path, "w")):write(with_module(CONTACTS, "contacts")["fsm.lua"]):close()
    local c <close> = sim.cluster { app = path, nodes = 3, seed = 1 }
    assert(c:command("book.put", CONTACT))
    local fed = assert(c:query("feed", {}))
    c:crash "n3"
    assert(c:deploy(with_module(PEOPLE, "people")))
    assert.same({ PERSON }, c:sql "SELECT * FROM book_people")
    assert(c:snapshot "n2")
    assert(c:deploy(with_module(CONTACTS, "contacts")))
    c:crash "n2"
    c:restart "n2"
    c:restart "n3"
    c:settle()
    assert.same(fed, c:query("feed", {}))
  end)
end)
