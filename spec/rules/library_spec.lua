-- Checks the layout that lua/moonclave/README.md describes, and that the guide and the examples
-- teach only the public names of src/replicated/vm/names.c.
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"

local PUBLIC = fsm.public_names()
local TOOLS = { base = true, client = true, kit = true, cli = true }
local STATEFUL = require "moonclave.base.collections".set {
  "leases",
  "leasing",
  "limiter",
  "locks",
  "queue",
  "runner",
  "scheduler",
  "workflows",
}
local DEPLOYED = "lua/moonclave/modules ! -path '*/sim[./]*' ! -name meta.lua"
local IN_BUNDLE = "lua_modules/share/lua/5.4/moonclave/"

local function find(arguments) return shell.lines(shell.must("find %s | sort", arguments)) end

-- Returns the private modules of Moonclave that a text requires.
local function private_requires(text)
  local list = {}
  for name in text:gmatch "require[%s(,\\]*[\"'[]+(moonclave[%w_.]*)" do
    if not PUBLIC[name] and name ~= "moonclave_client" then list[#list + 1] = name end
  end
  return list
end

describe("the guide, the examples and the template", function()
  it("require only public modules", function()
    local paths =
      find "README.md src/guide src/template examples -type f ! -path '*/node_modules/*'"
    local wrong = {}
    for _, path in ipairs(paths) do
      -- These checks run only in the source tree, and are not installed.
      local is_check = path:find "^examples/[^/]+/spec/" and not path:find "_spec%.lua$"
      wrong[path] = not is_check and private_requires(shell.read(path))[1] or nil
    end
    assert.is_true(#paths > 100)
    assert.same({}, wrong)
  end)

  it(
    "are searched for every way to write a require",
    function()
      assert.same(
        {
          "moonclave.runner",
          "moonclave.queue.api",
          "moonclave_client.json",
          "moonclave.fsmcore",
        },
        private_requires [=[
        require "moonclave.queue"  require "moonclave.runner"  require('moonclave.queue.api')
        pcall(require, "moonclave_client.json")  require [[moonclave.fsmcore]] ]=]
      )
    end
  )
end)

describe("the Lua library", function()
  it("has only Lua files, READMEs and the client's rockspec", function()
    local others = find "lua -type f ! -name '*.lua' ! -name README.md"
    assert.same({ "lua/moonclave_client/moonclave-client-scm-1.rockspec" }, others)
  end)

  it("deploys the files of modules/, except simulator plugins and annotations", function()
    local source, expected = "", { ["fsm.lua"] = true }
    for name in pairs(PUBLIC) do
      source = source .. ("require %q\n"):format(name)
    end
    for _, path in ipairs(find(DEPLOYED .. " -name '*.lua' -printf '%P\\n'")) do
      expected[IN_BUNDLE .. path] = true
    end
    local deployed = {}
    for path in pairs(fsm.files(fsm.bundle { ["fsm.lua"] = source })) do
      deployed[path] = true
    end
    assert.same(expected, deployed)
  end)

  -- Returns, for each file in the folders, a library file that it loads and that `allowed` rejects.
  local function wrong_loads(folders, allowed)
    local wrong = {}
    for _, path in ipairs(find(folders .. " -name '*.lua'")) do
      for call, name in shell.read(path):gmatch '(%a+)[ (]"moonclave[./]([%w_./]+)' do
        local loads = call == "require" or call == "library"
        if loads and not allowed(name:match "^[%w_]+") then wrong[path] = name end
      end
    end
    return wrong
  end

  it("lets the files that decide outcomes load only each other", function()
    local function allowed(folder) return folder == "sandbox" end
    assert.same({}, wrong_loads("lua/moonclave/sandbox", allowed))
  end)

  it("lets no file that runs on a node load the test kit or the commands", function()
    local function allowed(folder) return not TOOLS[folder] end
    for _, folder in ipairs { DEPLOYED, "lua/moonclave/node", "lua/moonclave/worker" } do
      assert.same({}, wrong_loads(folder, allowed))
    end
  end)

  -- spec/system/modules/workflows/review_spec.lua shows that the tools read no module's state
  -- either.
  it("lets no other code require or recognise the files of a shipped module", function()
    local wrong = {}
    for _, path in ipairs(find "lua/moonclave src -name '*.lua' -o -name '*.c' -o -name '*.js'") do
      local is_exempt = path:find "^lua/moonclave/modules/"
        or path == "src/replicated/vm/names.c"
      local comment = path:find "%.lua$" and "%-%-[^\n]*" or "/%*.-%*/"
      local code = is_exempt and "" or shell.read(path):gsub(comment, "")
      for name in code:gmatch "[\"'/]moonclave[./]([%w_./]+)" do
        local module = name:gsub("^modules[./]", ""):match "^%w*"
        if STATEFUL[module] then wrong[path] = name end
      end
    end
    assert.same({}, wrong)
  end)

  it("lets only the commands load the commands", function()
    local function allowed(folder) return folder ~= "cli" end
    assert.same({}, wrong_loads("lua ! -path 'lua/moonclave/cli/*'", allowed))
  end)
end)
