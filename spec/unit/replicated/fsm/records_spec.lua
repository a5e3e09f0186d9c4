-- Records are packed between commands (src/replicated/state/proxies.c). Scripts see no difference.
local fsm = require "native.machine"
local sim = require "moonclave.sim"
local shell = require "support.shell"
local support = require "support.units.fsm"

local APP = [[
local fsm = { version = 1, commands = {}, queries = {} }
function fsm.init() return { items = {} } end
function fsm.commands.fill(state, command)
  for i = 1, command.count do state.items["k" .. i] = { n = i, name = "item " .. i } end
end
function fsm.commands.double(state, command)
  for _, item in pairs(state.items) do item.n = item.n * 2 end
  assert(not command.fail)
end
function fsm.commands.swap(state, command)
  local items, one, other = state.items, command.one, command.other
  local held = items[one]
  items[one], items[other] = items[other], items[one]
  held.name = "moved"
  return held == items[other]
end
function fsm.commands.clear(state) state.items = {} end
function fsm.queries.get(state, query) return state.items[query.key] or "none" end
return fsm]]

describe("records in a large table", function()
  it("are changed, rolled back, swapped and deleted like any table", function()
    local machine, index = fsm.new(), 1
    assert.equal("ok", (machine:load(fsm.bundle { ["fsm.lua"] = APP }, {}, { index = 1 })))
    local function apply(expected, name, arguments)
      index = index + 1
      local code, reply = machine:apply({ index = index }, name, arguments)
      assert.equal(expected, code)
      return reply
    end
    local function get(key) return (select(2, machine:query("get", { key = key }))) end
    local empty = machine:hash()
    apply("ok", "fill", { count = 10000 })
    apply("ok", "double", {})
    apply("command_failed", "double", { fail = true })
    assert.is_true(apply("ok", "swap", { one = "k1", other = "k2" }))
    for i = 3, 200 do
      assert.same({ n = 2 * i, name = "item " .. i }, get("k" .. i))
    end
    assert.same(
      { { n = 4, name = "item 2" }, { n = 2, name = "moved" } },
      { get "k1", get "k2" }
    )
    apply("ok", "clear", {})
    assert.equal("none", get "k1")
    assert.equal(empty, machine:hash())
  end)
end)

describe("tables within packed records", function()
  local machine
  local function run(code) return machine:apply({ index = 2 }, "run", code) end
  local function value(code)
    machine:pack()
    local status, reply = run(code)
    assert(status == "ok", status ~= "ok" and reply.message)
    return reply
  end

  before_each(function()
    machine = support.machine(support.app [[
      local sum, held = 0, {}
      if command == "fill" then
        state.orders = {}
        for i = 1, 3000 do
          state.orders["o" .. i] = { address = { zip = i }, lines = { { n = 1 } }, notes = {} }
        end
      elseif command == "edit" or command == "fail" then
        for _, order in pairs(state.orders) do
          if order.address.zip % 100 == 0 then held[#held + 1] = order.lines[1] end
          order.lines[1].n = order.lines[1].n + 1000
        end
        for _, line in ipairs(held) do line.n = 0 end
        assert(command == "edit")
      elseif command == "sum" then
        for _, address, lines in range(state.orders, { fields = { "address", "lines" } }) do
          sum = sum + address.zip + lines[1].n
        end
      elseif command == "note" then
        table.insert(state.orders.o1.notes, "first")
      end
      return { sum, state.orders.o1 }]])
    value "fill"
  end)

  it("are read, changed and rolled back while a loop packs the records behind it", function()
    local hash, zips = machine:hash(), 3000 * 3001 // 2
    machine:pack()
    assert.same({ "command_failed", hash }, { (run "fail"), machine:hash() })
    assert.equal(zips + 3000, value("sum")[1])
    value "edit"
    assert.equal(zips + 2970 * 1001, value("sum")[1])
  end)

  it("stay undecided while they are empty, and are returned as objects", function()
    machine:pack()
    assert.matches("\xa5notes\x80", machine:encode(), 1, true)
    assert.is_nil(machine:encode():find("\xa5notes\xde", 1, true))
    value "note"
    assert.matches("\xa5notes\x91\xa5first", machine:encode(), 1, true)
  end)
end)

describe("a range with fields", function()
  it("yields a record whose earlier handle ends during the same step", function()
    local machine = support.machine(support.app [[
      if command == "fill" then
        for i = 1, 500 do state[i] = { text = ("x"):rep(1200), address = { zip = i } } end
        return
      end
      -- The addresses keep their handles for longer than the large tables around them.
      local held, sum = {}, 0
      local function make_garbage(count) for _ = 1, count do local _ = ("x"):rep(10000) end end
      for i, customer in ipairs(state) do
        held[i] = customer.address
        make_garbage(10)
      end
      for i = 1, #held do held[i] = nil end
      for _ = 1, 10 do held[#held + 1] = ("x"):rep(500000) end
      for _, address in range(state, { fields = { "address" } }) do sum = sum + address.zip end
      return sum]])
    assert.equal("ok", (machine:apply({ index = 2 }, "run", "fill")))
    machine:pack()
    local code, sum = machine:apply({ index = 3 }, "run", "sum")
    assert.same({ "ok", 500 * 501 // 2 }, { code, sum })
  end)
end)

describe("a live query that returns packed records", function()
  it("runs again after a write to a table deep within them", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      function fsm.init() return { small = { a = { { 1 } } }, large = { ("x"):rep(2000), a = { { 1 } } } } end
      function fsm.commands.add(state, key) state[key].a[1][1] = 2 end
      function fsm.queries.get(state, key) return state[key] end
      return fsm]]
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert(c:snapshot "n1")
    c:crash "n1"
    c:restart "n1"
    c:run(5)
    for _, key in ipairs { "small", "large" } do
      local next_value = c:live("get", key, { timeout = 0.3 })
      assert.same({ { 1 } }, next_value().a)
      c:command("add", key)
      assert.same({ { 2 } }, next_value().a)
    end
  end)
end)
