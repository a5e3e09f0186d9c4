-- The annotations that `moonclave new` and `moonclave types` write for editors.
local shell = require "support.shell"

local SERVER = "build/luals/bin/lua-language-server"

-- Each line with a comment has the mistake that the comment names.
local MISTAKES = [[
local fsm = require "moonclave.fsm" { version = 1 }
local json = require "moonclave.json"
local timezones = require "moonclave.timezones"
local flows = fsm.use("flows", require "moonclave.workflows")
local jobs = fsm.use("jobs", require "moonclave.queue")
fsm.sql = { tables = {
  notes = { columns = { id = "integer", tag = "string?" }, key = { "id" },
    indexes = { by_tag = { "tag" } } },
  users = { columns = { name = "string" }, key = { "name" } },
} }
fsm.declare.ship = { arguments = {
  package = { type = "string", default = "box" },
  size = { type = "string?", one_of = { "s", 'x"\n' } },
  address = { type = "record?", fields = { city = "string?" } },
  lines = { type = "list", items = { n = "any?" } },
} }
function fsm.commands.ship(_, args, ctx)
  log(args.package:upper(), args.size, args.lines[1].n, json.encode(timezones.names()))
  log(args.sise) -- undefined-field
  log(args.lines[1].m) -- undefined-field
  local address = args.address
  log(address.city) -- need-check-nil
  log(json.encod) -- undefined-field
  log(timezones.dat) -- undefined-field
  local user = ctx.sql.get("users", { name = "a" })
  log(user.name) -- need-check-nil
  log(user and user.tag) -- undefined-field
  for note in ctx.sql.range("notes.by_tag", "all") do
    log(note.id, note.tag)
    log(note.name) -- undefined-field
  end
  flows.start { id = "a", name = "wait" }
  flows.start { id = "a", nam = "wait" } -- missing-fields
  return jobs.counts()
end
function fsm.queries.undeclared(_, args, ctx)
  log(args.anything, assert(ctx.sql.get(args.table, {})).anything)
  return ctx.tim -- undefined-field
end
function flows.define.wait(flow)
  flow:sleep(1)
  flow:slep(1) -- undefined-field
end
return fsm
]]

describe("the annotations for editors #extra", function()
  local folder, app
  before_each(function()
    folder = shell.folder()
    app = folder.path .. "/shop"
    shell.must("'%s' new '%s'", shell.program, app)
  end)
  after_each(function() folder.remove() end)

  local function write_types() return (shell.moonclave { "types", app, "--language", "lua" }) end

  it("include every file of annotations", function()
    local paths = shell.must "ls lua/moonclave/kit/meta/*.lua lua/moonclave/modules/*/meta.lua"
    for path in paths:gmatch "%S+" do
      local name = path:match "(%w+)/meta%.lua$" or path:match "(%w+)%.lua$"
      assert.equal(shell.read(path), shell.read(("%s/.types/meta_%s.lua"):format(app, name)))
    end
  end)

  it("never replace the user's own files, and are kept if the app does not load", function()
    local function contents() return shell.must("cd '%s' && cat .luarc.json .types/*", app) end
    shell.write(app .. "/.luarc.json", "{}")
    shell.write(app .. "/.types/app.lua", "---@meta")
    local before = contents()
    assert.equal(0, write_types())
    shell.write(app .. "/fsm.lua", "return return")
    assert.equal(1, write_types())
    assert.equal(before, contents())
  end)

  it("need a folder, and say so for an app that is a single file", function()
    local code, _, problem = shell.moonclave { "types", app .. "/fsm.lua", "--language", "lua" }
    assert.matches("needs the app's folder", problem, 1, true)
    assert.equal(2, code)
  end)

  if not shell.has(SERVER) and not shell.has "micromamba" then
    return pending "needs lua-language-server, which scripts/deps --all installs with micromamba"
  end

  -- Returns the code of each problem by "FILE:LINE".
  local function problems()
    local command = "env -u LD_PRELOAD %s --check '%s' --logpath '%s/log' --metapath '%s/meta'"
    local _, output = shell.run(command, SERVER, app, folder.path, folder.path)
    assert.matches("Diagnosis complete", output)
    local found = {}
    for place, code in output:gmatch "([%w_]+%.lua:%d+):%d+.-\27%[35m%(([%l-]+)%)" do
      found[place] = code
    end
    return found, output
  end

  it("let lua-language-server accept a new app, and find a misspelt argument", function()
    assert.matches("no problems found", (select(2, problems())))
    local source = shell.read(app .. "/fsm.lua")
    shell.write(app .. "/fsm.lua", (source:gsub("args%.count", "args.cuont", 1)))
    assert.matches("Undefined field `cuont`.* 1 problems found", (select(2, problems())))
  end)

  it("check the uses of the app's rocks, but not the rocks or a second test kit", function()
    local rocks = app .. "/lua_modules/share/lua/5.4"
    shell.must("mkdir -p '%s/moonclave'", rocks)
    shell.write(rocks .. "/moonclave/sim.lua", shell.read "lua/moonclave/sim.lua")
    shell.write(rocks .. "/rock.lua", "return { f = function() return undefined end }")
    shell.write(app .. "/use.lua", 'return require "rock".f(1)')
    assert.same({ ["use.lua:1"] = "redundant-parameter" }, problems())
  end)

  it("describe the arguments, rows, modules and workflows of an app made by hand", function()
    shell.must("rm -r '%s' && mkdir '%s'", app, app)
    shell.write(app .. "/fsm.lua", MISTAKES)
    assert.equal(0, write_types())
    local expected = {}
    for number, line in ipairs(shell.lines(MISTAKES)) do
      expected["fsm.lua:" .. number] = line:match "%-%- (.*)"
    end
    assert.same(expected, problems())
  end)
end)
