-- fsm.declare: the declared arguments of commands and queries are checked, whatever interface a
-- call comes from.
local fsm = require "native.machine"
local support = require "support.units.fsm"

local SOURCE = [[
local function echo(_, arguments) return arguments end
return {
  commands = { add = echo, free = echo },
  queries = { range = echo, all = echo, add = echo },
  declare = {
    add = { arguments = {
      key = "string?", by = "number?", on = "boolean?", options = "list?", value = "any?" } },
    range = { arguments = { from = "integer?", to = "integer?" } },
    all = { arguments = {} },
    free = { access = "public" },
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
      local NAME = { type = "string" }
      return {
        commands = {},
        queries = { find = function() return true end },
        declare = { find = { arguments = { name = NAME, others = { type = "list", items = NAME } } } },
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
      declare = { q = { arguments = { list = { type = "list?", items = "number" },
        record = { type = "record?", fields = { n = { type = "number", min = 0 } } } } } } }]]
    for _, n in ipairs { 0 / 0, math.huge, -math.huge } do
      assert.equal(
        "bad_request: add: the argument 'by' must be a number, not infinite or NaN",
        apply("add", { by = n })
      )
      assert.equal("bad_request", (nested:query("q", { list = { 1, n } })))
      assert.equal("bad_request", (nested:query("q", { record = { n = n } })))
    end
  end)

  it("of the type integer reject a float that may have been rounded", function()
    for _, n in ipairs { 2.0 ^ 53, -2.0 ^ 53, 1e18, -2.0 ^ 63 } do
      assert.equal(
        "bad_request: range: the argument 'to' must be an integer, not a float of 2^53 or more "
          .. "in size, which may have been rounded: send a 64-bit integer",
        ask("range", { to = n })
      )
    end
    for _, n in ipairs { 2.0 ^ 53 - 1, 1 - 2.0 ^ 53, math.maxinteger } do
      assert.equal(("%d"):format(n), tostring(ask("range", { to = n }).to))
    end
  end)

  it("may be omitted, and null counts as omitted unless the type is any", function()
    assert.same({}, ask "range")
    assert.same({ to = 1 }, ask("range", { from = fsm.null, to = 1 }))
    assert.same({ value = fsm.null }, apply("add", { value = fsm.null, key = fsm.null }))
  end)

  it("are rejected if they have another type, and the error names the right one", function()
    for message, arguments in pairs {
      ["range: the argument 'from' must be an integer, not a string"] = { from = "ten" },
      ["range: the argument 'to' must be an integer, not a string"] = { to = "010" },
      ["range: the argument 'to' must be an integer, not a float"] = { to = 1.5 },
      ["range: the argument 'from' must be an integer, not a list"] = {
        from = { 1 },
        to = "x",
      },
    } do
      assert.equal("bad_request: " .. message, ask("range", arguments))
    end
    assert.equal(
      "bad_request: add: the argument 'key' must be a string, not an integer",
      apply("add", { key = 10 })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not a string",
      apply("add", { by = "0x10" })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not a string",
      apply("add", { by = "1e999" })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not bytes that are not UTF-8",
      apply("add", { by = "\xff" })
    )
    assert.equal(
      "bad_request: add: the argument 'by' must be a number, not a string",
      apply("add", { by = ("é"):rep(30) })
    )
  end)

  it("are rejected if a name is unknown, and the error lists the known names", function()
    assert.equal(
      "bad_request: range has no argument 'form': it takes from and to",
      ask("range", { form = 1, to = 2, z = 1 })
    )
    assert.equal(
      "bad_request: range takes named arguments, in a table, not a list",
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
        "bad_request: add: the argument 'key' must be a string, not an integer",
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
    local function assert_rejected(declare, message)
      local source = "return { commands = { put = function() end }, declare = %s }"
      local _, text = pcall(support.machine, source:format(declare))
      assert.matches("script_error: fsm.lua: " .. message, tostring(text), 1, true)
    end
    for declare, message in pairs {
      ["{ get = {} }"] = "declare.get: there is no command and no query of that name",
      ["{ put = { a = 'integer' } }"] = "declare.put has no option `a`",
      ["{ put = { access = print } }"] = "declare.put.access is not one of",
      ["{ put = { arguments = { 'a' } } }"] = "declare.put.arguments must be a table of names",
      ["{ put = { arguments = 'a' } }"] = "declare.put.arguments must be a record",
      ["{ put = { arguments = { type = 'list' } } }"] = "declare.put.arguments must be a record",
      ["{ put = { result = 'int' } }"] = "declare.put.result: a type is",
      ["5"] = "`declare` is a table of tables",
      ["{ 5 }"] = "`declare` is a table of tables",
    } do
      assert_rejected(declare, message)
    end
    for declared, message in pairs {
      ["'int'"] = ": a type is",
      ["print"] = ": a type is",
      ["'table'"] = ': there is no type "table"',
      ["{ 'integer' }"] = " must be a table of names and types. For a list, write types.list",
      ["{ type = 'string', mx = 1 }"] = ": the type string has no option `mx`: it has type, default",
      ["{ type = 'string', id = 'integer' }"] = ": the type string has no option `id`: it has type, "
        .. "default, min, max and one_of. If this is a record with a field named type",
      ["{ type = 'any', required = true }"] = ": remove `required`",
      ["{ type = 'any', nullable = true }"] = ": remove `nullable`",
      ["{ type = 'integer', min = 2, max = 1 }"] = ": min is above max",
      ["{ type = 'integer', min = 0.5 }"] = ".min must be an integer",
      ["{ type = 'integer', max = 2^63 }"] = ".max must be an integer",
      ["{ type = 'integer', max = '9' }"] = ".max must be an integer",
      ["{ type = 'integer', one_of = { 1.5 } }"] = ".one_of must be a list of",
      ["{ type = 'list', max = -1 }"] = ".max must be an integer from 0",
      ["{ type = 'number', max = 1 / 0 }"] = ".max must be a finite number",
      ["{ type = 'string', one_of = {} }"] = ".one_of must be a list of",
      ["{ type = 'string', one_of = { 'x', 1 } }"] = ".one_of must be a list of",
      ["{ type = 'list', items = { b = 'int' } }"] = ".items.b: a type is",
      ["{ type = 'list', items = 'string?' }"] = ".items: an item cannot be missing",
      ["{ type = 'map', items = { type = 'any', default = 1 } }"] = ".items: an item cannot be",
      ["{ type = 'any', default = print }"] = ".default must be plain data",
      ["{ type = 'integer', default = 0, min = 1 }"] = ": the argument 'default' must be an integer",
      [("{ a = "):rep(8) .. "'any'" .. (" }"):rep(8)] = (".a"):rep(8)
        .. " is nested deeper than 8",
    } do
      local declare = ("{ put = { arguments = { a = %s } } }"):format(declared)
      assert_rejected(declare, "declare.put.arguments.a" .. message)
    end
  end)
end)

describe("arguments with options", function()
  local machine
  setup(
    function()
      machine = support.machine [[
      local function echo(_, arguments) return arguments end
      local line = {
        item = { type = "string", min = 1, max = 3 },
        count = { type = "integer", default = 1, min = 1, max = 9 },
      }
      return {
        commands = { keep = function(state, arguments)
          table.insert(arguments.tags, "new")
          state.kept = arguments
          return state.kept
        end },
        queries = { order = echo, fit = echo },
        declare = {
          order = { arguments = { id = "integer", lines = { type = "list?", items = line, max = 2 } } },
          fit = { arguments = {
            size = { type = "string?", one_of = { "s", "m", "l" } },
            floor = { type = "integer?", one_of = { 0, 2 } },
            share = { type = "number?", min = 0, max = 1.5 },
            big = { type = "integer?", max = (1 << 62) + 1 },
            numbers = { type = "list?", items = "integer" },
            things = "list?",
            raw = { type = "bytes?", max = 3 },
            counts = { type = "map?", items = "integer", max = 30 },
          } },
          keep = { arguments = {
            tags = { type = "list", default = {} },
            on = { type = "boolean", default = false },
            page = { type = "record", default = {}, fields = { limit = { type = "integer", default = 10 } } },
          } },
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
    assert.equal(wrong .. "a smaller one", ask("fit", { share = -1 }))
    assert.equal(wrong .. "a larger one", ask("fit", { share = "1.75" }))
    assert.equal(wrong .. "infinite or NaN", ask("fit", { share = 0 / 0 }))
    assert.same({ big = (1 << 62) + 1 }, ask("fit", { big = (1 << 62) + 1 }))
    assert.matches("must be an integer of at most", ask("fit", { big = (1 << 62) + 2 }))
  end)

  it("may be declared with whole floats where the type needs integers", function()
    local function declared(zero, thousand)
      local source = [[return { commands = { put = function() end },
        declare = { put = { arguments = {
          n = { type = "integer", min = ZERO, max = THOUSAND, default = THOUSAND },
          size = { type = "integer", one_of = { ZERO, THOUSAND } },
          text = { type = "string", max = THOUSAND },
          list = { type = "list", items = "integer", min = ZERO, default = { THOUSAND } },
          share = { type = "number", max = 1e3, default = 1e3 },
        } } } }]]
      source = source:gsub("%u+", { ZERO = zero, THOUSAND = thousand })
      return support.machine(source):names().declare.put.arguments
    end
    local floats = declared("0.0", "1e3")
    assert.same(declared("0", "1000"), floats)
    for _, value in ipairs { floats.n.max, floats.n.default, floats.list.default[1] } do
      assert.equal("integer", math.type(value))
    end
    assert.equal("float", math.type(floats.share.default))
  end)

  it("have their length measured in characters, or in bytes for the type bytes", function()
    local function item(text) return ask("order", { id = 1, lines = { { item = text } } }) end
    local wrong =
      "order: the argument 'lines[1].item' must be a string of 1 to 3 characters, not one of "
    assert.same({ id = 1, lines = { { item = "ééé", count = 1 } } }, item "ééé")
    assert.equal(wrong .. 4, item "éééé")
    assert.equal(wrong .. 0, item "")
    assert.same({ raw = "\0\255a" }, ask("fit", { raw = "\0\255a" }))
    assert.matches("of at most 3 bytes, not one of 4", ask("fit", { raw = "éé" }))
  end)

  it("may be restricted to a list of values", function()
    assert.same({ size = "l", floor = 2 }, ask("fit", { size = "l", floor = "2" }))
    assert.equal(
      [[fit: the argument 'size' must be "s", "m" or "l", not another value]],
      ask("fit", { size = "xl" })
    )
    assert.equal(
      "fit: the argument 'floor' must be 0 or 2, not another value",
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
    for _, other in ipairs { { a = 1 }, { [2] = 1 }, { 1, a = 1 }, fsm.object { 1 } } do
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
    assert.equal("order: the argument 'lines[1]' must be a record, not an integer", lines(7))
  end)

  it("may be maps, whose keys are text", function()
    assert.same({ counts = { a = 1, b = 2 } }, ask("fit", { counts = { a = "1", b = 2 } }))
    assert.matches("'counts.b' must be an integer", ask("fit", { counts = { b = fsm.null } }))
    assert.matches(
      "must be a map of at most 30 items, not a list",
      ask("fit", { counts = { 1 } })
    )
    assert.matches("numbers as keys", ask("fit", { counts = { [5] = 1 } }))
    assert.matches("a key that is not text", ask("fit", { counts = { ["\255"] = 1 } }))
  end)

  it("list each mistake in `fields`, sorted, and without the caller's values", function()
    local lines = { { item = "", count = 10 }, { cuont = 1 }, { item = 5 } }
    assert.same({
      { path = "aa", rule = "unknown" },
      { path = "id", rule = "required" },
      { path = "lines", rule = "max", limit = 2, size = 3 },
      { path = "lines[1].count", rule = "max", limit = 9 },
      { path = "lines[1].item", rule = "min", limit = 1, size = 0 },
      { path = "lines[2].cuont", rule = "unknown" },
      { path = "lines[2].item", rule = "required" },
      { path = "lines[3].item", rule = "type" },
    }, select(2, machine:query("order", { aa = 1, lines = lines })).fields)
    local _, err = machine:query("fit", { size = "xl" })
    assert.same({ { path = "size", rule = "one_of" } }, err.fields)
  end)

  it("list only the first 20 mistakes, whatever the order of a table", function()
    local numbers, counts, unknown = {}, {}, {}
    for i = 1, 30 do
      numbers[i], counts[("k%02d"):format(i)], unknown[("k%02d"):format(i)] = "x", "x", 1
    end
    for format, arguments in pairs {
      ["numbers[%d]"] = { numbers = numbers },
      ["counts.k%02d"] = { counts = counts },
      ["k%02d"] = unknown,
    } do
      local fields = select(2, machine:query("fit", arguments)).fields
      assert.equal(20, #fields)
      for i, field in ipairs(fields) do
        assert.equal(format:format(i), field.path)
      end
    end
  end)
end)

it("a query cannot declare an argument whose name its URL reserves", function()
  local source = "return { commands = { c = log }, queries = { q = log }, declare = { %s } }"
  support.machine(source:format "c = { arguments = { timeout = 'integer' } }")
  for _, name in ipairs { "timeout", "consistency" } do
    assert.error_matches(
      function()
        support.machine(source:format("q = { arguments = { " .. name .. " = 'any' } }"))
      end,
      "declare.q.arguments." .. name .. ": this name is reserved"
    )
  end
end)
