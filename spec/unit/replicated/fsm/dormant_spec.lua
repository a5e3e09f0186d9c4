-- Removing and dropping tables and columns, dormant references, and rollbacks during an incident.
local fsm = require "native.machine"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function new_table() return { key = { "id" }, columns = { id = "integer" } } end
local function refers(parent, action)
  return { type = "integer?", references = parent, on_delete = action }
end
local users, orders, cards = new_table(), new_table(), new_table()
local tables = { users = users, orders = orders }
fsm.sql = { tables = tables }
function fsm.commands.run(state, code, ctx)
  return assert(load("local state, sql = ... " .. code))(state, ctx.sql)
end
%s
return fsm]]
local KEEP_DATA = { keeps_data = true }
local ROLLBACK = { keeps_data = true, is_rollback = true }

local machine, index

local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end
local function entry(flags)
  index = index + 1
  local made = { index = index, time = index }
  for name, value in pairs(flags or {}) do
    made[name] = value
  end
  return made
end
local function ok(code, result)
  assert.equal("ok", code, type(result) == "table" and result.message or tostring(result))
  return result
end
local function start(text, settings)
  machine, index = fsm.new(settings), 1
  ok(machine:load(app(text)))
end
local function deploy(text, flags) ok(machine:upgrade(app(text), entry(flags))) end
local function rejection(text, flags)
  return (select(2, machine:upgrade(app(text), entry(flags))))
end
local function drop(names) deploy("", { drops_dormant = true, dropped_names = names }) end
local function run(code) return ok(machine:apply(entry(), "run", code)) end
local function rows(name)
  return run(
    ([[local list = {}
    for id = 1, 3 do list[#list + 1] = sql.get(%q, { id = id }) end return list]]):format(
      name
    )
  )
end

describe("a deploy with keep_data", function()
  local MORE =
    'tables.cards, users.columns.fax, users.columns.note = cards, "string?", "string?" '
  local function remove_all()
    start(MORE)
    run 'sql.put("users", { id = 1, fax = "f", note = "n" }) sql.put("cards", { id = 1 })'
    deploy("", KEEP_DATA)
  end

  it("keeps the tables and columns that the app lacks", function()
    remove_all()
    assert.same({ { id = 1 } }, rows "users")
    deploy(MORE)
    assert.same({ { id = 1, fax = "f", note = "n" } }, rows "users")
    assert.same({ { id = 1 } }, rows "cards")
  end)

  it(
    "leaves data that can be dropped by name, unlike the data that the app declares",
    function()
      remove_all()
      drop "users.fax users users.id card"
      assert.same({ cards = true }, machine:dormant().tables)
      drop "cards"
      deploy(MORE)
      assert.same({ { { id = 1, note = "n" } }, {} }, { rows "users", rows "cards" })
    end
  )

  it("keeps the tables of a module whose state its migration deletes", function()
    start 'fsm.use("bank", { sql = { tables = { cards = cards } } })'
    deploy("fsm.version = 2 function fsm.migrate(s) s.bank = nil return s end", KEEP_DATA)
    assert.same({ bank_cards = true }, machine:dormant().tables)
  end)
end)

it("dropping a dormant module by name deletes only its own timers", function()
  start [[for _, name in ipairs { "a", "b" } do
    fsm.use(name, { commands = { tick = function(_, _, ctx) ctx.after(1000, "tick") end } })
  end]]
  ok(machine:apply(entry(), "a.tick"))
  ok(machine:apply(entry(), "b.tick"))
  deploy("", KEEP_DATA)
  drop "a"
  assert.same({ ["b.tick"] = 1 }, machine:dormant().timers)
  assert.same({}, (machine:advance(entry { time = 5000 })))
end)

describe("a dormant reference", function()
  local function with(action)
    return ([[tables.cards = cards
      cards.columns.user, orders.columns.user = refers("users", %q), refers("users", %q)
    ]]):format(action, action)
  end
  local function roll_back(text)
    start(text)
    run [[for id = 1, 2 do
      sql.put("users", { id = id })
      sql.put("cards", { id = id, user = id })
      sql.put("orders", { id = id, user = id })
    end]]
    deploy("", ROLLBACK)
  end
  local REUSE = 'sql.delete("users", { id = 1 }) sql.put("users", { id = 1 })'
  local CLEARED, SECOND = { id = 1 }, { id = 2, user = 2 }

  for action, cards in pairs { cascade = { SECOND }, set_null = { CLEARED, SECOND } } do
    it(
      ("with %s gives a new parent no children, and deletes no visible row"):format(action),
      function()
        roll_back(with(action))
        run(REUSE)
        deploy(with(action))
        assert.same({ cards, { CLEARED, SECOND } }, { rows "cards", rows "orders" })
        assert.equal("validating", machine:builds()["cards(user)"].stage)
      end
    )
  end

  it("is not undone by the fill of its column, unless the operator asks for that", function()
    local filled = with "cascade"
      .. "orders.columns.user.fill = function(row) return row.id end"
    local function built_orders()
      for _ = 1, 6 do
        ok(machine:build(entry()))
      end
      return rows "orders"
    end
    roll_back(filled)
    run(REUSE)
    deploy "-- another version without the column"
    deploy(filled)
    assert.same({ CLEARED, SECOND }, built_orders())
    assert.matches("may have cleared", machine:fills()["orders.user"].error)
    ok(machine:apply(entry(), "$failures.retry", { kind = "fill:orders.user", all = true }))
    assert.same({ { id = 1, user = 1 }, SECOND }, built_orders())
  end)

  it("follows a rename of its parent", function()
    roll_back(with "cascade")
    deploy 'tables.users, tables.people, users.renamed_from = nil, users, "users"'
    run 'sql.delete("people", { id = 1 })'
    deploy(with "cascade")
    assert.same({ SECOND }, rows "cards")
  end)

  it(
    "keeps its index of several columns, so that a delete need not wait for another",
    function()
      start(with "cascade" .. 'orders.indexes = { by_user = { "user", "id", unique = true } }')
      run 'sql.put("users", { id = 1 }) for id = 1, 1001 do sql.put("orders", { id = id }) end'
      deploy("", ROLLBACK)
      assert.same({}, machine:builds())
      run(REUSE)
    end
  )

  it("accepts a new row whose default has no parent", function()
    roll_back(
      with "cascade" .. 'orders.columns.user.type, orders.columns.user.default = "integer", 1'
    )
    run 'sql.delete("users", { id = 1 }) sql.put("orders", { id = 3 })'
  end)

  it("accepts a delete whose NULL makes a duplicate in a dormant table", function()
    local unique = with "set_null"
      .. [[cards.columns.kind = { type = "integer", default = 0 }
      cards.indexes = { spare = { "kind", unique = true, where = { user = null } } }]]
    roll_back(unique)
    run 'sql.delete("users", "all")'
    deploy(unique)
    assert.equal("failed", machine:builds()["cards.spare"].stage)
  end)

  it("ends when its column or its parent is dropped", function()
    roll_back(with "cascade")
    deploy("fsm.sql = nil", KEEP_DATA)
    deploy("fsm.sql = nil", { drops_dormant = true, dropped_names = "users orders.user" })
    deploy ""
    run('sql.put("users", { id = 1 }) ' .. REUSE)
    deploy(with "cascade")
    assert.same({ { id = 1, user = 1 }, SECOND }, rows "cards")
    assert.same({ { id = 1 }, { id = 2 } }, rows "orders")
  end)
end)

describe("a rollback", function()
  local LOOSE = 'orders.columns.user = "integer?"'
  local STRICT = [[orders.columns.user = refers "users"
    orders.indexes = { by_user = { "user", unique = true } }]]
  local function break_rules()
    start(LOOSE)
    run 'sql.put("orders", { id = 1, user = 7 }) sql.put("orders", { id = 2, user = 7 })'
  end

  it(
    "lists the duplicates and orphans that reject another deploy, and admits no more",
    function()
      break_rules()
      assert.matches("has duplicate rows", rejection(STRICT, KEEP_DATA))
      deploy(STRICT, ROLLBACK)
      assert.equal("failed", machine:builds()["orders.by_user"].stage)
      assert.equal("{ id = 1 }, { id = 2 }", machine:builds()["orders(user)"].offenders)
      local _, reply = machine:apply(entry(), "run", 'sql.put("orders", { id = 3, user = 7 })')
      assert.equal("duplicate", reply.code)
    end
  )

  local OTHER = 'fsm.use("other", {}) function fsm.on_deploy(state) state.flag = true end '
  local QUEUE = OTHER
    .. [[fsm.use("jobs", { commands = { push = function(state, _, ctx)
    ctx.exceed_limit(50)
    state[#state + 1] = ("x"):rep(40000)
  end } })]]

  it(
    "sets aside a module that has overfilled the state, which can return or be dropped",
    function()
      start(QUEUE, { state_bytes_max = 100000 })
      for _ = 1, 3 do
        ok(machine:apply(entry(), "jobs.push"))
      end
      deploy(OTHER, ROLLBACK)
      deploy(QUEUE)
      assert.equal(3, run "return #state.jobs")
      deploy("", KEEP_DATA)
      drop "jobs"
      assert.same({ other = true }, machine:dormant().modules)
      run "state.more = 1"
    end
  )

  it("may write keys and rows on a low disk, unlike another deploy", function()
    start(QUEUE .. [[fsm.version, tables.cards = 2, cards
      fsm.rollback = { [2] = function(state, ctx)
        state.old = "form"
        ctx.sql.put("users", { id = 1 })
        return state
      end }]])
    assert.matches("disk space", rejection("", { keeps_data = true, no_growth = true }))
    deploy("", { keeps_data = true, is_rollback = true, no_growth = true })
    assert.same({ { id = 1 } }, rows "users")
  end)
end)
