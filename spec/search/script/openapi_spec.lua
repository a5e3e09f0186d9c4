-- Ajv, a validator of JSON Schema, judges random bodies for random types by the node's OpenAPI
-- description. It must accept exactly the bodies that the node accepts, and all of its responses.
--
-- The bodies leave out what the node accepts beyond the description (guide/clients.md):
-- numbers and booleans as text, {"$bytes": ...} for a string, and in a command, [] for an object
-- and {} for a list, because a client in Lua has only one empty table.
local depth = require "support.depth"
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local TYPES_PER_APP, BODIES_PER_TYPE = 25, 20
local NAMES = { "a", "b", "c", "type" }
local SCALARS = { "any", "boolean", "bytes", "integer", "number", "string" }
local CHARACTERS = { "x", "x", "y", "é", "😀", "\\n" }
local STRANGE = {
  "null",
  "null",
  "true",
  "1",
  "2.0",
  "1.5",
  "1e30",
  '""',
  '"x"',
  '"\\u0000"',
  "{}",
  '{"a":null}',
  "[1]",
  "[null]",
  "[]", -- The last is not sent to commands.
}

local FSM = [[
local fsm = require "moonclave.fsm" {}
for i, declared in ipairs(require "declared") do
  fsm.commands["echo" .. i] = function(_, args) return args end
  fsm.declare["echo" .. i] = { arguments = { value = declared }, result = { value = declared } }
end
return fsm]]

local API = [[
local routes = {}
for i, declared in ipairs(require "declared") do
  routes["POST /echo" .. i] = {
    body = declared.type:find "^[sb][ty]" and { value = declared } or declared,
    unknown = i % 3 == 0 and "ignore" or nil,
    status = 201,
    result = { value = declared },
    handler = function(request)
      return 201, declared.type:find "^[sb][ty]" and request.data or { value = request.data }
    end,
  }
end
return { routes = routes }]]

local random = math.random

local function pick(list) return list[random(#list)] end

local function add_options(declared, kind)
  if (kind == "string" or kind == "integer") and random(4) == 1 then
    declared.one_of = kind == "string" and { "x", "é" } or { 1, 2 }
  elseif kind ~= "any" and kind ~= "boolean" and kind ~= "record" then
    declared.min, declared.max = random(3) == 1 and 1 or nil, random(2) == 1 and 3 or nil
  end
end

local DEFAULTS =
  { any = 1, boolean = false, bytes = "x", integer = 1, number = 1.5, string = "x" }

local function random_type(level, is_item)
  local is_nested = random(3) > level
  local kind = pick(is_nested and { "record", "record", "list", "map" } or SCALARS)
  local declared = { type = kind }
  add_options(declared, kind)
  if kind == "record" then
    declared.fields, declared.patch = {}, random(3) == 1
    for _, name in ipairs(NAMES) do
      declared.fields[name] = random(2) == 1 and random_type(level + 1) or nil
    end
  elseif is_nested then
    declared.items = random_type(level + 1, true)
  end
  if not is_item and random(3) == 1 then declared.type = kind .. "?" end
  if not is_item and random(4) == 1 then declared.default = DEFAULTS[kind] end
  return declared
end

local function random_size() return pick { 0, 1, 1, 1, 2, 2, 3, 3, 4 } end

local function random_items(make)
  local items = {}
  for i = 1, random_size() do
    items[i] = make(i)
  end
  return items
end

-- Returns JSON text that has the type, or nearly so.
local function random_value(declared, is_for_command)
  local kind = declared.type:match "%l+"
  local function inner(of) return random_value(of, is_for_command) end
  if kind == "any" or random(12) == 1 then
    local strange = STRANGE[random(#STRANGE - (is_for_command and 1 or 0))]
    return is_for_command and kind == "list" and strange == "{}" and '{"a":1}' or strange
  elseif kind == "boolean" then
    return pick { "true", "false" }
  elseif kind == "integer" or kind == "number" then
    return random_size() .. (kind == "number" and pick { "", ".5" } or "")
  elseif kind == "bytes" and random(3) == 1 then
    return ('{"$bytes":"%s"}'):format(pick { "", "/w==", "////", "/////w==" })
  elseif kind == "bytes" or kind == "string" then
    return '"' .. table.concat(random_items(function() return pick(CHARACTERS) end)) .. '"'
  elseif kind == "list" then
    return "["
      .. table.concat(random_items(function() return inner(declared.items) end), ",")
      .. "]"
  end
  local function entry(i) return ('"k%d":%s'):format(i, inner(declared.items)) end
  local members = kind == "map" and random_items(entry) or {}
  for _, name in ipairs(kind == "record" and NAMES or {}) do
    local field = declared.fields[name]
    if random(field and 10 or 30) <= (field and 9 or 1) then
      members[#members + 1] = ('"%s":%s'):format(name, field and inner(field) or "1")
    end
  end
  return "{" .. table.concat(members, ",") .. "}"
end

-- Sends a random body to the route or the command of a type, and returns the case for judge.js.
local function try(c, number, declared)
  local is_for_command = random(4) == 1
  local body = random_value(declared, is_for_command)
  if is_for_command or declared.type:find "^[sb][ty]" then body = '{"value":' .. body .. "}" end
  local path = (is_for_command and "/v1/command/echo" or "/echo") .. number
  local response = c:request { path = path, body = body }
  assert.is_nil(response.headers["moonclave-warning"], body)
  return { path = path, body = body, status = response.status, response = response.body }
end

describe("the OpenAPI description #extra", function()
  it("lets Ajv accept the same bodies as the node, and all of the node's results", function()
    local accepted, rejected = 0, 0
    depth.each_seed(depth(2, 4), function(seed)
      math.randomseed(seed)
      local folder <close>, all, cases, lines = shell.folder(), {}, {}, {}
      for i = 1, TYPES_PER_APP do
        all[i] = random_type(i % 5 == 0 and 3 or 0)
      end
      shell.write_files(folder.path .. "/app", {
        ["declared.lua"] = ('return require "moonclave.json".decode(%q)'):format(
          json.encode(all)
        ),
        ["fsm.lua"] = FSM,
        ["api.lua"] = API,
      })
      local c <close> = sim.cluster { app = folder.path .. "/app", nodes = 1 }
      for i = 1, TYPES_PER_APP * BODIES_PER_TYPE do
        local number = i % TYPES_PER_APP + 1
        cases[i] = try(c, number, all[number])
        lines[i], cases[i].type = json.encode(cases[i]), all[number]
      end
      shell.write_files(folder.path, {
        ["openapi.json"] = c:request({ path = "/v1/openapi.json" }).body,
        ["cases"] = table.concat(lines, "\n"),
      })
      local verdicts = shell.lines(
        shell.must(
          "NODE_PATH=build/ajv/node_modules node spec/support/external/ajv/judge.js '%s' '%s'",
          folder.path .. "/openapi.json",
          folder.path .. "/cases"
        )
      )
      for i, case in ipairs(cases) do
        local is_accepted = case.status ~= 400
        assert.equal(tostring(is_accepted) .. " true", verdicts[i], json.encode(case))
        accepted, rejected =
          accepted + (is_accepted and 1 or 0), rejected + (is_accepted and 0 or 1)
      end
    end)
    assert.is_true(accepted > rejected / 4 and rejected > accepted / 4)
    if depth.is_deep then
      print(("Ajv agrees on %d accepted and %d rejected bodies"):format(accepted, rejected))
    end
  end)
end)
