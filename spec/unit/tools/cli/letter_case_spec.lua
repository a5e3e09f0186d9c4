-- Which names of files stop an app because of their letter case, and which do not.
local analyser = require "moonclave.cli.check.analyser"
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local shell = require "support.shell"

local FSM = "return { queries = { one = function() return 1 end } }"
local LAZY = 'return { routes = { ["GET /"] = function() return 200, require "%s" end } }'

local function objections(files)
  local folder <close> = shell.folder()
  files["fsm.lua"] = files["fsm.lua"] or FSM
  shell.write_files(folder.path, files)
  local texts = {}
  local app = { files = fsm.files(fsm.bundle(folder.path)), path = folder.path }
  for i, one in ipairs(analyser.apply(app, "file names")) do
    texts[i] = gate.stops(one) and gate.text_of(one)
  end
  return table.concat(texts, "\n")
end

describe("the letter case of a name", function()
  it("stops an app that would not use the file", function()
    for path, wanted in pairs {
      ["API.lua"] = "api.lua",
      ["api.LUA"] = "api.lua",
      ["Policy.lua"] = "policy.lua",
      ["Sim.lua"] = "sim.lua",
      ["Public/css/a.css"] = "public/",
    } do
      local found = objections { [path] = "return {}" }
      assert.matches("letter case counts: rename it to " .. wanted, found, 1, true)
    end
  end)

  it("stops an app that requires a module by another spelling", function()
    for _, path in ipairs { "lib/Util.lua", "Lib/util.lua", "lib/util.LUA" } do
      local found = objections { ["api.lua"] = LAZY:format "lib.util", [path] = "return {}" }
      assert.matches("^" .. path .. ": .* rename it to lib/util.lua %[file name%]$", found)
    end
  end)

  it(
    "does not let a file of secrets into the log",
    function() assert.matches("into every backup", objections { ["Secrets.lua"] = "return {}" }) end
  )

  it("stops no module that the app requires as it is spelled", function()
    for _, name in ipairs { "API", "Policy", "Public.pages" } do
      local main = ('require "%s" '):format(name) .. FSM
      assert.equal("", objections { ["fsm.lua"] = main, [name:gsub("%.", "/") .. ".lua"] = "" })
    end
    local rock = "lua_modules/share/lua/5.4/util.lua"
    assert.equal(
      "",
      objections { ["api.lua"] = LAZY:format "util", [rock] = "", ["Util.lua"] = "" }
    )
  end)
end)
