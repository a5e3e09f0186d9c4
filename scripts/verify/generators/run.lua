-- Generates clients in Go and TypeScript with Redocly CLI, for the app of `moonclave new`, for
-- examples/warehouse and for the app in this folder. Each declared type must reach the client, and
-- main.go and main.mts must compile, and get the right results from real nodes.
--   scripts/verify/generators/run
--
-- Every record must have a type, and large integers must stay exact.
local cluster = require "support.cluster"
local json = require "dkjson"
local shell = require "support.shell"

local HERE = shell.here .. "/scripts/verify/generators"
local TOOLS = shell.here .. "/build/generators"
local ENVIRONMENT = table.concat({
  ('PATH=%s:%s:"$PATH"'):format(
    shell.quote(TOOLS .. "/node_modules/.bin"),
    shell.quote(TOOLS .. "/go/bin")
  ),
  "GOCACHE=" .. shell.quote(TOOLS .. "/cache"),
  "REDOCLY_TELEMETRY=off REDOCLY_SUPPRESS_UPDATE_NOTICE=true",
}, " ")

local FROM_GO = [[
5 map[count:3 name:nut] nut 3
true 9007199254740993 9007199254740993 picked nut
9007199254740993 9007199254740993 9007199254740993 0
9007199254740993 7 <nil>
]]
local FROM_TYPESCRIPT = [[
7 {"count":7,"name":"nut"}
new ts null
2 3 text
]]

local function run_in(folder, command)
  return shell.must("cd '%s' && export %s && %s", folder, ENVIRONMENT, command)
end

-- Returns true if a value or its items are declared as `any`, or as `bytes`. Bytes are a string or
-- an object, and Go has no type for such a union.
local function has_no_go_type(schema)
  local items = schema.items or schema.additionalProperties
  if items then return has_no_go_type(items) end
  if schema.anyOf then return schema.anyOf[2]["$ref"] == "#/components/schemas/Bytes" end
  return not (schema.type or schema["$ref"])
end

-- Checks that each named schema has become a struct in Go, whose fields have the declared types.
local function check_types(app, schemas, source)
  local structs, count = {}, 0
  for name, fields in source:gmatch "\ntype (%w+) struct (%b{})" do
    structs[name:lower()] = fields
  end
  for name, schema in pairs(schemas) do
    local fields = assert(structs[name:lower():gsub("_", "")], name .. " is not a struct")
    for field in fields:gmatch '%Wany +`json:"([^,"]*)' do
      assert(
        has_no_go_type(schema.properties[field]),
        ("%s.%s has no type"):format(name, field)
      )
    end
    count = count + 1
  end
  print(("%s: %d structs"):format(app, count))
end

-- Writes the app's clients into the folder `name`, and returns the node's URL.
local function generate(folder, name, c)
  local description = c:http("n1", "GET", "/v1/openapi.json").body
  shell.write_files(folder, { [name .. "/openapi.json"] = description })
  run_in(
    folder .. "/" .. name,
    "redocly generate-client openapi.json --output client.ts --generator typescript"
      .. " --generator go --go-package "
      .. name
  )
  local source = shell.read(("%s/%s/client.go"):format(folder, name))
  check_types(name, json.decode(description).components.schemas, source)
  return "http://127.0.0.1:" .. c.nodes.n1.http_port
end

local function expect(language, expected, output)
  io.write(language, ":\n", output)
  assert(output == expected, "the output should be:\n" .. expected)
end

cluster.run(function()
  local temporary <close> = shell.folder()
  local folder = temporary.path
  assert(cluster.moonclave("new", folder .. "/shop") == 0)
  local template <close> = cluster.started { nodes = 1, app = folder .. "/shop" }
  local warehouse <close> =
    cluster.started { nodes = 1, app = shell.here .. "/examples/warehouse" }
  local nested <close> = cluster.started { nodes = 1, app = HERE .. "/app" }
  local urls = table.concat({
    generate(folder, "template", template),
    generate(folder, "warehouse", warehouse),
    generate(folder, "nested", nested),
  }, " ")
  shell.write_files(folder, {
    ["go.mod"] = "module calls\ngo 1.23\n",
    ["main.go"] = shell.read(HERE .. "/main.go"),
    ["package.json"] = '{ "type": "module" }',
    ["main.mts"] = shell.read(HERE .. "/main.mts"),
  })
  expect("Go", FROM_GO, run_in(folder, "go run . " .. urls))
  run_in(
    folder,
    "tsc --strict --module nodenext --target es2022 --skipDefaultLibCheck main.mts"
  )
  expect("TypeScript", FROM_TYPESCRIPT, run_in(folder, "node main.mjs " .. urls))
end)
print "The generated clients have types, and got the right results."
