-- The calls for failed work, with items that are near the limits of a query or a command.
local fsm = require "native.machine"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("own", {
  init = function() return { failed = {} } end,
  commands = { add = function(state, items) state.failed = items end },
  failures = {
    items = function(state) return assert(state.failed, "no items") end,
    describe = function(state, id)
      local item = state.failed[id]
      if item.raises then error("no description", 0) end
      local nested = {}
      for _ = 1, item.depth or 0 do nested = { nested } end
      local text = ("x"):rep(item.bytes or 0)
      return { arguments = { nested, text, text }, error = item.error }
    end,
    retry = function() end,
    dismiss = function() end,
  },
})
function next() error "the app has replaced this global" end
return fsm
]]

local machine

local function start(items)
  machine = fsm.new { value_bytes_max = 65536, command_steps_max = 1000000 }
  assert.equal("ok", (machine:load(fsm.bundle { ["fsm.lua"] = APP })))
  assert.equal("ok", (machine:apply({}, "own.add", items)))
end

local function result_of(outcome, reply)
  assert(outcome == "ok", reply.message)
  return reply
end

-- Returns the items of all pages.
local function list()
  local items, page = {}, {}
  repeat
    page = result_of(machine:query("$failures", { kind = "own", after = page.after }))
    table.move(page.items, 1, #page.items, #items + 1, items)
  until not page.after
  return items
end

describe("the list of failed work", function()
  it("has smaller pages if the arguments are large", function()
    start { { bytes = 20000 }, { bytes = 20000 }, { bytes = 20000 } }
    local items = list()
    assert.same({ 3, 20000 }, { #items, #items[3].arguments[2] })
  end)

  it("leaves out arguments that no reply can hold", function()
    start { { bytes = 40000, error = "a" }, { depth = 126 }, {} }
    local items = list()
    assert.same({ id = 1, count = 1, error = "a", arguments_omitted = true }, items[1])
    assert.same({ true, 3 }, { items[2].arguments_omitted, #items[3].arguments })
  end)

  it("names a module whose function `items` fails", function()
    start {}
    machine:apply({}, "own.add", false)
    assert.matches(
      "cannot list its failed work: .*no items",
      result_of(machine:query "$failures").kinds[1].error
    )
  end)

  it("has no line numbers of the library, whose comments may change", function()
    machine = fsm.new()
    local app = APP:gsub("return { arguments.-\n", "\n")
      :gsub("retry = function%(%)", "%0 error('x', 2)")
    assert.equal("ok", (machine:load(fsm.bundle { ["fsm.lua"] = app })))
    machine:apply({}, "own.add", { {} })
    assert.matches("^cannot be described", list()[1].error)
    local _, reply = machine:apply({}, "$failures.retry", { kind = "own", id = 1 })
    assert.not_matches("failures", list()[1].error .. reply.message .. reply.traceback)
  end)

  it("has a short text in UTF-8 as the error of every item", function()
    start { { error = "a\xffb" }, { raises = true }, { error = "x" .. ("é"):rep(5000) } }
    local items, kinds = list(), result_of(machine:query("$failures", {})).kinds
    assert.same({ "a\\xffb", "a\\xffb" }, { items[1].error, kinds[1].error })
    assert.equal("cannot be described: no description", items[2].error)
    assert.equal("x" .. ("é"):rep(999) .. "...", items[3].error)
  end)
end)
