-- `moonclave types`, and what real type checkers make of its output.
local clients = require "support.clients.packages"
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- An app with a feed of documents, and with names that are not identifiers or differ only in
-- punctuation.
local ODD = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
local columns = { n = "integer", tags = types.list "string", grid = types.map(types.list "number") }
fsm.sql = { tables = { news = { columns = columns, key = { "n" } } } }
fsm.feed("2news", { table = "news", where = "n >= :least" })
for _, name in ipairs { "free", "a.b", "a_b" } do fsm.commands[name] = function() end end
local from = { type = "string", one_of = { 'x"\n', "y" } }
fsm.declare = {
  ["a.b"] = { arguments = { from = from, ["a-b"] = { type = "map?", items = "any" } } },
  a_b = { arguments = { n = { type = "integer?", one_of = { 1, 1 << 62 } } } },
  ["2news"] = {
    arguments = { least = { type = "integer", default = 0 } },
    result = { type = "list", items = columns },
  },
}
return fsm]],
  ["api.lua"] = [[
print "This must not become a part of the types."
return {}]],
}

-- Returns a folder with the client packages, the programs, and the types of both apps.
local function project(language, extension)
  local folder = shell.folder()
  clients.link(folder.path)
  shell.write_files(folder.path .. "/app", ODD)
  shell.must("cp spec/system/clients/type*.mts spec/system/clients/typed.py '%s'", folder)
  for name, app in pairs { warehouse = "examples/warehouse", odd = folder.path .. "/app" } do
    local code, text, problem = shell.moonclave { "types", app, "--language", language }
    assert.equal(0, code, problem)
    shell.write(("%s/%s.%s"):format(folder, name, extension), text)
  end
  return folder
end

-- Asserts that a checker's output has errors for the marked lines of `file`, and no others.
local function assert_rejects_marked(file, output)
  local marked, rejected, number = {}, {}, 0
  for line in io.lines("spec/system/clients/" .. file) do
    number = number + 1
    if line:find " wrong: " then marked[file .. ":" .. number] = true end
  end
  for path, line in output:gmatch "([%w_.]+)[:(](%d+)[%d,)]*: error" do
    rejected[path .. ":" .. line] = true
  end
  assert.same(marked, rejected, output)
end

-- Returns a program that compiles if the warehouse's real results have their declared types.
local function real_results()
  local c <close> = sim.cluster { app = "examples/warehouse", nodes = 1 }
  local lines = { 'import type { App } from "./warehouse.js";' }
  local function call(kind, name, args)
    local result, problem = c[kind](c, name, args)
    assert.is_nil(problem)
    local list = kind == "query" and "queries" or "commands"
    local line = '(%s) satisfies App["%s"]["%s"]["result"];'
    table.insert(lines, line:format(json.encode(result), list, name))
    return result
  end
  call("command", "pick")
  call("command", "register", { email = "a" })
  call("command", "describe", { sku = "t", name = "Tea" })
  call("command", "receive", { sku = "t", location = "A1", count = 5 })
  local items = { { sku = "t", count = 2 } }
  local order = call("command", "place", { email = "a", ref = "r", items = items })
  call("query", "order", { email = "a", ref = "r" })
  call("query", "shelf", { location = "A1" })
  call("query", "packing_list", { id = order.id })
  call("query", "search", { text = "tea" })
  call("command", "pick")
  return table.concat(lines, "\n")
end

describe("moonclave types", function()
  it("needs no api.lua, and prints only an error if the app does not load", function()
    local app <close> = shell.folder()
    shell.write(app.path .. "/fsm.lua", "return { commands = { add = function() end } }")
    local _, types = shell.moonclave { "types", app.path }
    assert.matches("add: {%s+args%?: unknown;%s+result: unknown;", types)
    for _, file in ipairs { "api.lua", "fsm.lua" } do
      shell.write(app.path .. "/" .. file, "error 'broken'")
      local code, text, problem = shell.moonclave { "types", app.path }
      assert.same({ 1, "" }, { code, text })
      assert.matches(file .. ":1: broken", problem, 1, true)
    end
  end)

  it("lets tsc reject wrong names, arguments and uses of results #extra", function()
    local folder <close> = project("typescript", "d.ts")
    shell.write(folder.path .. "/results.mts", real_results())
    local _, output = shell.run(
      "cd '%s' && '%s/build/linters/node_modules/typescript-7/bin/tsc' --noEmit --strict"
        .. " --module nodenext --target es2022 --skipDefaultLibCheck *.mts",
      folder,
      shell.here
    )
    assert_rejects_marked("typed.mts", output)
  end)

  it("lets mypy reject wrong names, arguments and uses of results #extra", function()
    local folder <close> = project("python", "py")
    local _, output = shell.run(
      "cd '%s' && mypy --strict --follow-imports silent typed.py warehouse.py odd.py",
      folder
    )
    assert_rejects_marked("typed.py", output)
    local program = "import moonclave, odd, warehouse; client = moonclave.connect('http://a:1');"
      .. " assert warehouse.typed(client) is client"
    shell.must("cd '%s' && /usr/bin/python3 -c %s", folder, shell.quote(program))
  end)
end)
