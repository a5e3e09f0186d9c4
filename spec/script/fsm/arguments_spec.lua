-- fsm.arguments: the declared arguments of commands and queries are checked, whatever interface a call comes from.
local fsm = require "native.machine"
local support = require "script.fsm.support"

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

  local function told(code, reply) return code == "ok" and reply or code .. ": " .. reply.message end
  local function ask(name, arguments) return told(machine:query(name, arguments)) end
  local function apply(name, arguments) return told(machine:apply({ index = 2 }, name, arguments)) end

  it("come as what they are to be, also from text, which is all that an address has", function()
    assert.same({ from = 10, to = -3 }, ask("range", { from = "10", to = "-3" }))
    assert.equal("integer", math.type(ask("range", { from = "10" }).from))
    assert.equal("integer", math.type(ask("range", { from = 10.0 }).from))
    assert.same({ by = 1.5, on = true, key = "10" }, apply("add", { by = "1.5", on = "true", key = "10" }))
    assert.same({ by = 1e3, on = false, options = { 1 } }, apply("add", { by = "1e3", on = "false", options = { 1 } }))
  end)

  it("may be left out; null leaves one out, but where anything is wanted", function()
    assert.same({}, ask "range")
    assert.same({ to = 1 }, ask("range", { from = fsm.null, to = 1 }))
    assert.same({ value = fsm.null }, apply("add", { value = fsm.null, key = fsm.null }))
  end)

  it("are refused where they are of another type, with what was wanted", function()
    for message, arguments in pairs {
      ["range: the argument 'from' must be an integer, not the text \"ten\""] = { from = "ten" },
      ["range: the argument 'to' must be an integer, not the text \"010\""] = { to = "010" },
      ["range: the argument 'to' must be an integer, not a number"] = { to = 1.5 },
      ["range: the argument 'from' must be an integer, not a table"] = { from = { 1 }, to = "x" },
    } do
      assert.equal("bad_request: " .. message, ask("range", arguments))
    end
    assert.equal("bad_request: add: the argument 'key' must be a string, not a number", apply("add", { key = 10 }))
    assert.equal("bad_request: add: the argument 'by' must be a number, not the text \"0x10\"",
      apply("add", { by = "0x10" }))
    assert.equal("bad_request: add: the argument 'by' must be a number, not the text \"1e999\"",
      apply("add", { by = "1e999" }))
    assert.equal("bad_request: add: the argument 'by' must be a number, not these bytes", apply("add", { by = "\xff" }))
    assert.equal(("bad_request: add: the argument 'by' must be a number, not the text \"%s\"..."):format(("é"):rep(20)),
      apply("add", { by = ("é"):rep(30) }))
  end)

  it("are refused where there is none of that name", function()
    assert.equal("bad_request: range has no argument 'form': it takes from and to",
      ask("range", { form = 1, to = 2, z = 1 }))
    assert.equal("bad_request: range has no argument 'without a name': it takes from and to", ask("range", { 1 }))
    assert.equal("bad_request: all takes no arguments, and got 'x'", ask("all", { x = 1 }))
    assert.equal("bad_request: range takes named arguments, in a table, not a string", ask("range", "a"))
  end)

  it("are refused for the first wrong type by name, before any unknown name", function()
    for _ = 1, 20 do -- Each machine has another order of keys.
      local code, reply = support.machine(SOURCE):query("add", { a = 1, value = 1, options = 1, on = 1, key = 1 })
      assert.equal("bad_request: add: the argument 'key' must be a string, not a number", told(code, reply))
    end
  end)

  it("hold for the command and for the query of their name", function()
    assert.same({ by = 2 }, apply("add", { by = "2" }))
    assert.same({ by = 2 }, ask("add", { by = "2" }))
  end)

  it("are anything where nothing is declared", function()
    assert.same({ from = "10", any = { 1 } }, apply("free", { from = "10", any = { 1 } }))
  end)

  it("are themselves checked as the app loads", function()
    for arguments, message in pairs {
      ["{ get = { a = 'integer' } }"] = "fsm.lua: arguments.get: there is no command and no query of that name",
      ["{ put = { a = 'int' } }"] = "fsm.lua: arguments.put.a: a type is",
      ["{ put = { 'a' } }"] = "fsm.lua: arguments.put must be a table of names and types",
      ["{ put = 'a' }"] = "fsm.lua: arguments.put must be a table of names and types",
      ["5"] = "fsm.lua: `arguments` is a table of tables",
      ["{ 5 }"] = "fsm.lua: `arguments` is a table of tables",
    } do
      local _, text = pcall(support.machine,
        ("return { commands = { put = function() end }, arguments = %s }"):format(arguments))
      assert.matches("script_error: " .. message, text, 1, true)
    end
  end)
end)
