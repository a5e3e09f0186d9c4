-- Records are packed between commands (src/state/proxies.c). Scripts see no difference.
local fsm = require "native.machine"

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
