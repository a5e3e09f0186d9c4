-- fsm.arguments: the declared arguments of commands and queries are checked, whatever interface a
-- call comes from.
local fsm = require "native.machine"
local support = require "support.fsm"

local SOURCE = [[
local function echo(_, arguments) return arguments end
return {
  commands = { add = echo, free = echo },
  queries = { range = echo, all = echo, add = echo },
  arguments = {
    add = { key = "string", by = "number", on = "boolean", options = "table", value = "any" },
    range = { from = "integer", to = "integer" },
    all = {},
  },
}]]

describe("declared arguments", function()
  local machine
  setup(function() machine = support.machine(SOURCE) end)

  local function told(code, reply)
    return code == "ok" and reply or code .. ": " .. reply.message
  end
  local function ask(name, arguments) return told(machine:query(name, arguments)) end
  local function apply(name, arguments)
    return told(machine:apply({ index = 2 }, name, arguments))
  end

  it("may use a required argument's declaration for the items of a list", function()
    local shared = support.machine [[
      local NAME = { type = "string", required = true }
      return {
        commands = {},
        queries = { find = function() return true end },
        arguments = { find = { name = NAME, others = { type = "list", items = NAME } } },
      }]]
    assert.is_true(told(shared:query("find", { name = "a", others = { "b" } })))
    assert.matches("'name' is missing", told(shared:query("find", { others = {} })))
  end)

  it("are converted to their types, also from the strings of a URL", function()
    assert.same({ from = 10, to = -3 }, ask("range", { from = "10", to = "-3" }))
    assert.equal("integer", math.type(ask("range", { from = "10" }).from))
    assert.equal("integer", math.type(ask("range", { from = 10.0 }).from))
    assert.same(
      { by = 1.5, on = true, key = "10" },
      apply("add", { by = "1.5", on = "true", key = "10" })
    )
    assert.same(
      { by = 1e3, on = false, options = { 1 } },
      apply("add", { by = "1e3", on = "false", options = { 1 } })
    )
  end)

  it("of the type number are finite, also in lists and tables", function()
    local nested = support.machine [[return { commands = {}, queries = { q = function() end },
      arguments = { q = { list = { type = "list", items = "number" },
        record = { type = "table", fields = { n = { type = "number", min = 0 } } } } } }]]
    for _, n in ipairs { 0 / 0, math.huge, -math.huge } do
      assert.equal(
        "bad_request: add: the argument 'by' must be a number, not infinite or NaN",
        apply("add", { by = n })
      )
      assert.equal("bad_request", (nested:query("q", { list = { 1, n } })))
      assert.equal("bad_request", (nested:query("q", { record = { n = n } })))
    end
  end)

  it("can be nullable, except for the items of a list #extra", function()
    local function load(declared)
      local source = "return { commands = { set = print }, arguments = { set = { a = %s } } }"
      return select(2, fsm.new():load(fsm.bundle { ["fsm.lua"] = source:format(declared) }))
    end
    local text = "{ type = 'string', nullable = true }"
    assert.is_nil(load(text))
    assert.matches("cannot be nullable", load("{ type = 'list', items = " .. text .. " }"))
  end)

  it("may be omitted, and null counts as omitted unless the type is any", function()
    assert.same({}, ask "range")
    assert.same({ to = 1 }, ask("range", { from = fsm.null, to = 1 }))
    assert.same({ value = fsm.null }, apply("add", { value = fsm.null, key = fsm.null }))
  end)

  it("are rejected if they have another type, and the error names the right one", function()
    for message, arguments in pairs {
      ["range: the argument 'from' must be an integer, not the text \"ten\""] = { from = "ten" },
      ["range: the argument 'to' must be an integer, not the text \"010\""] = { to = "010" },
      ["range: the argument 'to' must be an integer, not the number 1.5"] = { to = 1.5 },
      ["range: the argument 'from' must be an integer, not a table"] = {
        from = { 1 },
        to = "x",
      },
    } do
      assert.equal("bad_request: " .. message, ask("range", arguments))
    end
    assert.equal(
      "bad_request: add: the argument 'key' must be a string, not the number 10",
      apply("add", { key = 10 })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not the text \"0x10\"",
      apply("add", { by = "0x10" })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not the text \"1e999\"",
      apply("add", { by = "1e999" })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not these bytes",
      apply("add", { by = "\xff" })
    )
    assert.equal(
      ("bad_request: add: the argument 'by' must be a number, not the text \"%s\"..."):format(
        ("é"):rep(20)
      ),
      apply("add", { by = ("é"):rep(30) })
    )
  end)

  it("are rejected if a name is unknown, and the error lists the known names", function()
    assert.equal(
      "bad_request: range has no argument 'form': it takes from and to",
      ask("range", { form = 1, to = 2, z = 1 })
    )
    assert.equal(
      "bad_request: range has no argument 'without a name': it takes from and to",
      ask("range", { 1 })
    )
    assert.equal(
      "bad_request: all has no argument 'x': it takes nothing",
      ask("all", { x = 1 })
    )
    assert.equal(
      "bad_request: range takes named arguments, in a table, not a string",
      ask("range", "a")
    )
  end)

  it("report the first wrong type in name order, before any unknown name", function()
    for _ = 1, 20 do -- Each machine has another order of keys.
      local code, reply =
        support.machine(SOURCE):query("add", { a = 1, value = 1, options = 1, on = 1, key = 1 })
      assert.equal(
        "bad_request: add: the argument 'key' must be a string, not the number 1",
        told(code, reply)
      )
    end
  end)

  it("apply to both the command and the query of that name", function()
    assert.same({ by = 2 }, apply("add", { by = "2" }))
    assert.same({ by = 2 }, ask("add", { by = "2" }))
  end)

  it(
    "do not restrict a command that has no declaration",
    function()
      assert.same({ from = "10", any = { 1 } }, apply("free", { from = "10", any = { 1 } }))
    end
  )

  it("are validated when the app loads", function()
    for arguments, message in pairs {
      ["{ get = { a = 'integer' } }"] = "fsm.lua: arguments.get: there is no command and no "
        .. "query of that name",
      ["{ put = { a = 'int' } }"] = "fsm.lua: arguments.put.a: a type is",
      ["{ put = { 'a' } }"] = "fsm.lua: arguments.put must be a table of names and types",
      ["{ put = 'a' }"] = "fsm.lua: arguments.put must be a table of names and types",
      ["{ put = { a = { 'integer' } } }"] = "fsm.lua: arguments.put.a: a type is",
      ["{ put = { a = { type = 'string', requried = true } } }"] = "fsm.lua: arguments.put.a: the type string has no "
        .. "option `requried`: it has type, required, default, nullable, min, max and one_of",
      ["{ put = { a = { type = 'any', required = 1 } } }"] = "fsm.lua: arguments.put.a.required must "
        .. "be true or false",
      ["{ put = { a = { type = 'any', required = true, default = 1 } } }"] = "fsm.lua: arguments.put.a: give required",
      ["{ put = { a = { type = 'integer', min = 2, max = 1 } } }"] = "fsm.lua: arguments.put.a: min is above max",
      ["{ put = { a = { type = 'integer', min = 0.5 } } }"] = "fsm.lua: arguments.put.a.min must be an integer",
      ["{ put = { a = { type = 'list', max = -1 } } }"] = "fsm.lua: arguments.put.a.max must be "
        .. "an integer from 0",
      ["{ put = { a = { type = 'number', max = 1 / 0 } } }"] = "fsm.lua: arguments.put.a.max must be "
        .. "a finite number",
      ["{ put = { a = { type = 'string', one_of = {} } } }"] = "fsm.lua: arguments.put.a.one_of must be a list of",
      ["{ put = { a = { type = 'string', one_of = { 'x', 1 } } } }"] = "fsm.lua: arguments.put.a.one_of must be a list",
      ["{ put = { a = { type = 'list', items = { type = 'table', fields = { b = 'int' } } } } }"] = "fsm.lua: arguments.put.a.items.fields.b: a type is",
      ["{ put = { a = { type = 'list', items = { type = 'any', default = 1 } } } }"] = "fsm.lua: arguments.put.a.items: an item cannot be missing",
      ["{ put = { a = { type = 'integer', default = 0, min = 1 } } }"] = "fsm.lua: arguments.put.a: the argument "
        .. "'default' must be an "
        .. "integer of at least "
        .. "1, not the number 0",
      ["5"] = "fsm.lua: `arguments` is a table of tables",
      ["{ 5 }"] = "fsm.lua: `arguments` is a table of tables",
    } do
      local _, text = pcall(
        support.machine,
        ("return { commands = { put = function() end }, arguments = %s }"):format(arguments)
      )
      assert.matches("script_error: " .. message, text, 1, true)
    end
  end)
end)

describe("arguments with options", function()
  local machine
  setup(
    function()
      machine = support.machine [[
      local function echo(_, arguments) return arguments end
      local line = { type = "table", fields = {
        item = { type = "string", required = true, min = 1, max = 3 },
        count = { type = "integer", default = 1, min = 1, max = 9 },
      } }
      return {
        commands = { keep = function(state, arguments)
          table.insert(arguments.tags, "new")
          state.kept = arguments
          return state.kept
        end },
        queries = { order = echo, fit = echo },
        arguments = {
          order = { id = { type = "integer", required = true }, lines = { type = "list", items = line, max = 2 } },
          fit = {
            size = { type = "string", one_of = { "s", "m", "l" } }, floor = { type = "integer", one_of = { 0, 2 } },
            share = { type = "number", min = 0, max = 1.5 }, big = { type = "integer", max = (1 << 62) + 1 },
            numbers = { type = "list", items = "integer" }, things = "list",
          },
          keep = {
            tags = { type = "list", default = {} }, on = { type = "boolean", default = false },
            page = { type = "table", default = {}, fields = { limit = { type = "integer", default = 10 } } },
          },
        },
      }]]
    end
  )

  local function ask(name, arguments)
    local code, reply = machine:query(name, arguments)
    if code == "ok" then return reply end
    assert.equal("bad_request", code, reply.message)
    return reply.message
  end

  it("may be required, and a misspelled name is reported before a missing one", function()
    assert.equal("order: the argument 'id' is missing: give an integer", ask "order")
    assert.equal(
      "order: the argument 'id' is missing: give an integer",
      ask("order", { id = fsm.null })
    )
    assert.equal("order has no argument 'di': it takes id and lines", ask("order", { di = 1 }))
  end)

  it("get their defaults, also nested ones, and each call gets its own copy", function()
    for index = 2, 3 do
      local _, kept =
        machine:apply({ index = index }, "keep", index == 3 and { on = fsm.null } or nil)
      assert.same({ tags = { "new" }, on = false, page = { limit = 10 } }, kept)
    end
    local _, kept = machine:apply(
      { index = 4 },
      "keep",
      { on = true, page = { limit = "3" }, tags = { "old" } }
    )
    assert.same({ tags = { "old", "new" }, on = true, page = { limit = 3 } }, kept)
  end)

  it("must be within min and max, inclusive", function()
    for _, share in ipairs { 0, 1.5, "0.5" } do
      assert.equal(tonumber(share), ask("fit", { share = share }).share)
    end
    local wrong = "fit: the argument 'share' must be a number from 0 to 1.5, not "
    assert.equal(wrong .. "the number -1", ask("fit", { share = -1 }))
    assert.equal(wrong .. "the number 1.75", ask("fit", { share = "1.75" }))
    assert.equal(wrong .. "infinite or NaN", ask("fit", { share = 0 / 0 }))
    assert.same({ big = (1 << 62) + 1 }, ask("fit", { big = (1 << 62) + 1 }))
    assert.matches("must be an integer of at most", ask("fit", { big = (1 << 62) + 2 }))
  end)

  it("have their length measured in characters, or in bytes if they are not UTF-8", function()
    local function item(text) return ask("order", { id = 1, lines = { { item = text } } }) end
    local wrong =
      "order: the argument 'lines[1].item' must be a string of 1 to 3 characters, not one of "
    assert.same({ id = 1, lines = { { item = "ééé", count = 1 } } }, item "ééé")
    assert.equal(wrong .. 4, item "éééé")
    assert.equal(wrong .. 0, item "")
    assert.equal(wrong .. 5, item "a\x80\x80\x80\x80")
  end)

  it("may be restricted to a list of values", function()
    assert.same({ size = "l", floor = 2 }, ask("fit", { size = "l", floor = "2" }))
    assert.equal(
      [[fit: the argument 'size' must be "s", "m" or "l", not the text "xl"]],
      ask("fit", { size = "xl" })
    )
    assert.equal(
      "fit: the argument 'floor' must be 0 or 2, not the number 1",
      ask("fit", { floor = 1 })
    )
  end)

  it("may be lists and nested tables, and errors give the path to the wrong value", function()
    assert.same(
      { numbers = { 1, 2 }, things = { fsm.null } },
      ask("fit", { numbers = { "1", 2 }, things = { fsm.null } })
    )
    assert.equal(
      "fit: the argument 'numbers[2]' must be an integer, not null",
      ask("fit", { numbers = { 1, fsm.null } })
    )
    for _, other in ipairs { { a = 1 }, { [2] = 1 }, { 1, a = 1 }, fsm.object {} } do
      assert.equal(
        "fit: the argument 'things' must be a list, not a table",
        ask("fit", { things = other })
      )
    end
    local function lines(...) return ask("order", { id = 1, lines = { ... } }) end
    local tea = { item = "tea" }
    assert.equal(
      "order: the argument 'lines' must be a list of at most 2 items, not one of 3",
      lines(tea, tea, tea)
    )
    assert.equal(
      "order: the argument 'lines[2].item' is missing: give a string of 1 to 3 characters",
      lines(tea, {})
    )
    assert.equal(
      "order has no argument 'lines[1].cuont': lines[1] takes count and item",
      lines { cuont = 1 }
    )
    assert.equal("order: the argument 'lines[1]' must be a table, not the number 7", lines(7))
  end)
end)

it("a query cannot declare an argument whose name its URL reserves", function()
  local source = "return { commands = { c = log }, queries = { q = log }, arguments = { %s } }"
  support.machine(source:format "c = { timeout = 'integer' }")
  for _, name in ipairs { "timeout", "consistency" } do
    assert.error_matches(
      function() support.machine(source:format("q = { a = 'any', " .. name .. " = 'any' }")) end,
      "arguments.q." .. name .. ": this name is reserved"
    )
  end
end)
