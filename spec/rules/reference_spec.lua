-- The guide's reference lists exactly the names that scripts can use.
require "moonclave.sim" -- lets `require` find the deployed modules

local api_node = require "support.units.api"
local fsm = require "support.units.fsm"
local reference = require "moonclave.cli.docs.reference"
local shell = require "support.shell"

local META = "lua/moonclave/kit/meta"

local function set_of(text, pattern, set)
  set = set or {}
  for name in text:gmatch(pattern or "%S+") do
    set[name] = true
  end
  return set
end

local function path_of(file)
  if file == "timezones" then return "lua/moonclave/modules/timezones/meta.lua" end
  return ("%s/%s.lua"):format(META, file)
end

-- Returns the set of functions and values that an annotation file documents. `objects` maps a class
-- to the name under which its fields are added as well.
local function documented(file, objects, set)
  set = set or {}
  local path = path_of(file)
  for _, entry in ipairs(reference.entries(shell.read(path))) do
    local is_alias = entry.signature and not entry.signature:find(entry.name .. "(", 1, true)
    if not entry.class and not is_alias then
      assert(entry.text ~= "", entry.name .. " is not explained: describe it in " .. path)
      set[entry.name:gsub(":", ".")] = true
    end
    for _, part in ipairs(objects[entry.name] and entry.parts or {}) do
      set[objects[entry.name] .. "." .. part.name:gsub("%?", "")] = true
    end
  end
  return set
end

-- A name that begins with an underscore is private, and needs no documentation. `path` is the file
-- that has the annotations.
local function assert_same(real, written, path)
  local wrong = {}
  for name in pairs(real) do
    local is_private = name:find "^_" or name:find "%._"
    wrong[#wrong + 1] = not (written[name] or is_private) and name .. " is not documented"
      or nil
  end
  for name in pairs(written) do
    wrong[#wrong + 1] = not real[name] and name .. " does not exist" or nil
  end

  local message = "%s\nEdit the annotations in %s, and then run `make reference`."
  assert(#wrong == 0, message:format(table.concat(wrong, "\n"), path))
end

-- Lua that collects the names of all globals, and of the fields of global tables.
local WALK = [[
local names = {}
local function walk(prefix, t) for name in pairs(t) do names[#names + 1] = prefix .. name end end
walk("", _G)
for name, value in pairs(_G) do if type(value) == "table" and name ~= "_G" then walk(name .. ".", value) end end
]]
local STOCK = shell.must(
  "lua5.4 -e %s",
  shell.quote("arg = nil " .. WALK .. "print(table.concat(names, ' '))")
)

describe("the guide's reference", function()
  -- The sandbox cannot be listed. So a script tries each name of Lua, and each word in quotes in
  -- the sandbox's source.
  it("lists exactly the names in the sandbox", function()
    local words = set_of(
      shell.must(
        "find %s -name '*.c' -exec cat {} +",
        "src/replicated/vm src/replicated/fsm src/node/script"
      ),
      '"([%a_][%w_]*)"',
      set_of(STOCK, "[%w_]+")
    )
    local real = fsm.value(
      [[
      local found = {}
      local function try(prefix, t)
        for word in pairs(command) do
          local there, value = pcall(function() return t[word] end)
          if there and type(value) == "table" and word ~= "_G" then
            try(prefix .. word .. ".", value)
          elseif there and value ~= nil then
            found[prefix .. word] = true
          end
        end
      end
      try("", _G)
      try("ctx.", ctx)
      return found]],
      { arguments = words }
    )
    real["ctx.due"], real["ctx.timer"] = true, true -- nil unless a timer has called
    -- The fields of ctx.caller are documented with its class.
    real["ctx.caller"], real["ctx.caller.name"], real["ctx.caller.role"] = true, nil, nil
    real["ctx.user"] = true -- nil unless a user has called
    local written = documented("fsm", { ["moonclave.context"] = "ctx" })
    for library, names in shell.read(META .. "/fsm.lua"):gmatch "\n%- (%w+): `(.-)`" do
      for name in names:gmatch "%S+" do
        written[(library == "globals" and "" or library .. ".") .. name] = true
      end
    end
    assert_same(real, written, path_of "fsm")
  end)

  it("lists exactly the names in the pure modules", function()
    local list = [[
      local set = { ["os.date"] = true, ["os.time"] = true }
      for _, module in ipairs { "json", "base64", "sha256" } do
        for name in pairs(require("moonclave." .. module)) do set[module .. "." .. name] = true end
      end
      return set]]
    local written = documented("pure", {})
    assert_same(load(list)(), written, path_of "pure")
    assert_same(fsm.value(list), written, path_of "pure")
  end)

  it("lists exactly the names in moonclave.timezones and moonclave.types", function()
    for _, module in ipairs { "timezones", "types" } do
      local real = {}
      for name in pairs(require("moonclave." .. module)) do
        real[module .. "." .. name] = true
      end
      assert_same(real, documented(module, {}), path_of(module))
    end
  end)

  it("lists exactly the names that a handler has beyond standard Lua", function()
    local node = api_node.new('return { routes = { ["GET /"] = function(request) ' .. WALK .. [[
      walk("cluster.", require "moonclave.cluster")
      walk("http.", require "moonclave.http")
      walk("request.", request)
      walk("request.", { json = request.json, cookies = request.cookies }) -- its metatable gives these
      walk("request.", { set_operation = request.set_operation, mark_long_poll = request.mark_long_poll })
      return 200, table.concat(names, " ") end },
      route_middleware = { function(request, next) return next(request) end } }]])
    local exchange = node:request "GET /?a"
    local written = set_of(STOCK .. " null moonclave key unkey") -- documented for fsm.lua
    written["os.exit"], written["os.setlocale"] = nil, nil
    for _, file in ipairs { "api", "cluster", "http" } do
      documented(file, { ["moonclave.request"] = "request" }, written)
    end
    written["request.user"] = nil -- nil unless a user has called
    written["request.id"] = nil -- nil unless a server has passed on the request
    written["request.data"] = nil -- nil unless the route declares a body
    written["request.parts"] = nil -- nil unless the route declares a multipart form
    assert_same(set_of(node.answers[exchange].body), written, path_of "{api,cluster,http}")
  end)

  it(
    "lists exactly the fields that sim.lua may return",
    function()
      assert_same(
        set_of(
          shell.read "lua/moonclave/kit/sim/app.lua":match "local FIELDS = (%b{})",
          "([%w_]+) ="
        ),
        set_of(
          reference.page("lua/moonclave"):match "### moonclave.sim.scenario\n(.-)###",
          "\n%- %[?`([%w_]+)"
        ),
        "lua/moonclave/kit/sim/app.lua"
      )
    end
  )

  it("lists exactly the fields that api.lua and policy.lua may return", function()
    for file, real in pairs {
      api = set_of(
        shell.read "lua/moonclave/worker/load.lua":match "local fields = (%b{})",
        '{ "([%w_]+)"'
      ),
      policy = set_of(
        shell.read "lua/moonclave/node/policy/run.lua":match "FUNCTIONS = (%b{})",
        "([%w_]+) ="
      ),
    } do
      local written = {}
      for name in pairs(documented(file, { ["moonclave." .. file] = "" })) do
        set_of(name, "%f[^\0]%.(.*)", written)
      end
      assert_same(real, written, path_of(file))
    end
  end)
end)
