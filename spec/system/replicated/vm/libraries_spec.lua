-- Rocks in an app, and the idioms of real libraries that a state machine must allow or reject.
local api_node = require "support.units.api"
local native = require "native.machine"
local shell = require "support.shell"
local support = require "support.units.fsm"
local value, failure = support.value, support.failure

local ROCKS = "lua_modules/share/lua/5.4/"
local CURE = "name the library in fsm.reset_after_each_call"

local function write_files(folder, files)
  for path, text in pairs(files) do
    shell.must("mkdir -p %s", shell.quote(folder .. "/" .. (path:match "^(.*)/" or "")))
    shell.write(folder .. "/" .. path, text)
  end
end

-- Runs the body as a command of an app that also has these files. Returns its result, or the
-- message of its error.
local function run(files, before, body)
  files["fsm.lua"] = ("%s\nreturn { commands = { run = function(state)\n%s end } }"):format(
    before,
    body
  )
  local code, reply = support.machine(files):apply({ index = 2 }, "run")
  return code == "ok" and reply or reply.message
end

-- Returns the lines that `moonclave check` prints for an app.
local function check(files)
  local folder <close> = shell.folder()
  write_files(folder.path .. "/app", files)
  return shell.lines(
    shell.without_access(
      select(2, shell.run("cd '%s' && '%s' check app --entries 20", folder.path, shell.program))
    )
  )
end

describe("rocks", function()
  it("are deployed with the app, without the other files of package managers", function()
    local folder <close> = shell.folder()
    local wanted =
      { ["fsm.lua"] = "a", [ROCKS .. "b.lua"] = "b", [ROCKS .. "c/d/e/f/g/init.lua"] = "c" }
    write_files(folder.path, wanted)
    write_files(folder.path, {
      ["lua_modules/share/lua/5.1/b.lua"] = "",
      [ROCKS .. "moonclave/init.lua"] = "",
      ["lua_modules/lib/luarocks/rocks-5.4/b/1-1/test/run.lua"] = "",
      ["lua_modules/lib/lua/5.4/c.so"] = "",
      ["node_modules/x/y.lua"] = "",
    })
    assert.same(wanted, (native.files(native.bundle(folder.path))))
    assert.same(wanted, (native.files(native.bundle(folder.path .. "/"))))
  end)

  it("are searched after the app's own files, and receive their name and path", function()
    local files = {
      [ROCKS .. "a.lua"] = "return 'rock'",
      ["a/init.lua"] = "return 'own'",
      [ROCKS .. "b/init.lua"] = "return require(... .. '.c')",
      [ROCKS .. "b/c.lua"] = "return table.concat({ ... }, ' ')",
    }
    local expected = { "own", "b.c " .. ROCKS .. "b/c.lua" }
    assert.same(
      expected,
      run(files, "local a, b = require 'a', require 'b'", "return { a, b }")
    )
    files["api.lua"] = 'return { routes = { ["GET /"] = function() return 200, { require "a", '
      .. '(require "b") } end } }'
    assert.same(expected, api_node.new(files):answer "GET /".value)
  end)

  it(
    "may set globals in a handler",
    function()
      assert.equal(
        200,
        api_node
          .new {
            [ROCKS .. "old.lua"] = "return function() i = 1 return 200, '' end",
            ["api.lua"] = 'return { routes = { ["GET /"] = require "old" } }',
          }
          :answer "GET /".status
      )
    end
  )

  it("that are missing cause an error with the command that installs them", function()
    local advice = "run `luarocks %-%-lua%-version 5.4 %-%-tree lua_modules install ROCK` in the "
      .. "app's folder.* in C"
    assert.error_matches(
      function() support.machine "require 'absent'" end,
      "no module 'absent': .*" .. advice
    )
    assert.matches(
      "no file 'absent.lua' in the app: .*" .. advice,
      select(3, api_node.new():load "require 'absent'")
    )
  end)

  it("in the app's own folder may keep a cache without a finding, if they are reset", function()
    local counter = "local n = 0 return function() n = n + 1 end"
    local text = table.concat(check {
      ["fsm.lua"] = [[require "lib.part" require "library"
        return { commands = {}, reset_after_each_call = { "lib" } }]],
      ["lib/part.lua"] = counter,
      ["library.lua"] = counter,
    })
    assert.matches("library.lua:1: .*kept outside", text)
    assert.not_matches("part.lua", text)
  end)

  it("written in C are reported by check, but the files of tools are not", function()
    local lines = check {
      ["fsm.lua"] = "require 'lpeg'",
      ["lua_modules/lib/lua/5.4/lpeg.so"] = "",
      luarocks = "",
      ["lua_modules/lib/lua/5.4/mime/core.so"] = "",
      ["lua_modules/bin/tool"] = "",
      ["app-dev-1.rockspec"] = "",
      ["luacov.report.out"] = "",
      ["luacov.stats.out"] = "",
    }
    assert.matches(
      "note: lpeg, mime.core: modules in C are not deployed. fsm.lua cannot use",
      table.concat(lines)
    )
  end)

  it("written in C are not reported if they belong to Moonclave's own rock", function()
    local lines = check {
      ["fsm.lua"] = "return { commands = {} }",
      ["lua_modules/lib/lua/5.4/moonclave/simcore.so"] = "",
      ["lua_modules/lib/lua/5.4/moonclave_extras.so"] = "",
    }
    assert.matches("note: moonclave_extras: modules in C are not", table.concat(lines), 1, true)
  end)

  it("that make the app too large for a deploy are named by check and dev #extra", function()
    local folder <close> = shell.folder()
    write_files(folder.path, {
      ["app/fsm.lua"] = "return { commands = {} }",
      ["app/" .. ROCKS .. "tool/init.lua"] = (" "):rep(3 << 20),
      ["node.lua"] = "return { entry_bytes_max = '4MiB' }",
    })
    local function program(words)
      return shell.run("cd '%s' && timeout 20 '%s' %s", folder.path, shell.program, words)
    end
    for _, words in ipairs { "check app --entries 0", "dev app --no-reload" } do
      local code, text = program(words)
      assert.not_equal(0, code)
      assert.matches("its largest parts are " .. ROCKS .. "tool (3", text, 1, true)
    end
    assert.equal(0, (program "check app --entries 0 --config node.lua"))
  end)

  it("are reported by check only for faults that the app reaches", function()
    local files = {
      [ROCKS .. "unused.lua"] = "x = = 1",
      [ROCKS .. "mixed.lua"] = [[
      local n = 0
      return { pure = function() return 1 end,
        read = function() return io.read() end,
        count = function() n = n + 1 end }]],
    }
    files["fsm.lua"] = "return { commands = { pure = require 'mixed'.pure } }"
    assert.same(
      { "check: 1 file, 0 findings; 20 entries applied alike by three machines" },
      check(files)
    )
    files["fsm.lua"] = [[
      local mixed = require "mixed"
      local function sometimes(f) return function(_, _, ctx) return ctx.index % 2 == 0 and f() end end
      return { commands = { read = sometimes(mixed.read), count = sometimes(mixed.count) } }]]
    local found = check(files)
    table.sort(found)
    assert.equal(3, #found, table.concat(found, "\n"))
    assert.matches(
      "^app/" .. ROCKS .. "mixed.lua:3: io.read is not available.*%[not there%]$",
      found[1]
    )
    assert.matches(
      "^app/" .. ROCKS .. "mixed.lua:4: 'n' is outside the state.*%[kept outside%]$",
      found[2]
    )
  end)

  it("take one line each in the report of a deploy", function()
    local rock = { [ROCKS .. "pl/a.lua"] = "1\n2\n", [ROCKS .. "pl/b.lua"] = "3\n" }
    assert.same(
      { { change = "added", path = ROCKS .. "pl/", lines_added = 3, lines_removed = 0 } },
      require "moonclave.cli.deploy.report.files".compare({}, rock)
    )
  end)
end)

describe("a `require` within a function", function()
  local function files()
    return {
      ["lazy.lua"] = [[
        local require = require
        if jit then require "other_lua" end
        -- require "in_a_comment"
        return function() return require "first" () end]],
      ["first.lua"] = "return function() return select(2, pcall(require, 'second')) end",
      ["second.lua"] = "for _ = 1, 100000 do end return 7",
      ["other_lua.lua"] = "was_loaded = true",
      ["in_a_comment.lua"] = "was_loaded = true",
      ["broken.lua"] = "error 'needs a file system'",
    }
  end

  it(
    "has its module loaded in advance, but not modules in comments or dead code",
    function()
      assert.same(
        { 7 },
        run(files(), "local lazy = require 'lazy'", "return { lazy(), was_loaded }")
      )
    end
  )

  it("costs the same steps in the first command as in later ones", function()
    local app = files()
    app["fsm.lua"] =
      support.app("for _ = 1, command.n do end return lazy()", "local lazy = require 'lazy'")
    local function new()
      return support.machine(app, { settings = { command_steps_max = 200000 } })
    end
    local function fits(machine, n)
      return machine:apply({ index = 2 }, "run", { n = n }) == "ok"
    end
    local old, most = new(), 0
    for bit = 18, 0, -1 do
      most = fits(old, most | 1 << bit) and most | 1 << bit or most
    end
    assert.is_true(most > 190000)
    assert.same({ true, false }, { fits(new(), most), fits(new(), most + 1) })
  end)

  it(
    "returns a frozen module",
    function()
      assert.matches(
        "outside the state",
        run({ ["late.lua"] = "return {}" }, "", "require 'late'.n = 1")
      )
    end
  )

  it("of a broken, missing or computed module fails the command, not the loading", function()
    for _, name in ipairs { "'broken'", "'absent'", "('sec' .. 'ond')" } do
      assert.matches(
        "^fsm.lua:3: module '%a+' was not loaded with the app: require it at the top of fsm.lua$",
        run(files(), "", "return require " .. name)
      )
    end
  end)

  it("has its module loaded in advance within the step limit", function()
    assert.error_matches(
      function()
        support.machine(
          { ["fsm.lua"] = support.app "require 'loop'", ["loop.lua"] = "while true do end" },
          { settings = { command_steps_max = 100000 } }
        )
      end,
      "loop.lua:1: more than 100000 steps"
    )
  end)
end)

describe("a variable of a module", function()
  local function assign(old, new)
    local before = ("local v = %s local function set(_, x, ...) local y = x v = y end"):format(
      old
    )
    return select(
      2,
      support.run(("set(1, %s, 2, 3) return true"):format(new), { before = before })
    )
  end

  it("may be assigned the value that it already has", function()
    for old, new in pairs {
      ["'.'"] = "('0.5'):sub(2, 2)",
      ["1"] = "3 - 2",
      ["0.5"] = "1 / 2",
      ["nil"] = "nil",
      ["{}"] = "v",
      ["('x'):rep(99)"] = "v",
    } do
      assert.is_true(assign(old, new), old)
    end
  end)

  it("cannot be assigned a different value, even one that compares equal", function()
    for old, new in pairs {
      ["1"] = "1.0",
      ["0.0"] = "-0.0",
      ["nil"] = "false",
      ["'1'"] = "1",
      ["{}"] = "{}",
      ["2"] = "1",
      ["3"] = "4",
    } do
      assert.matches("'v' is outside the state", assign(old, new).message, old)
    end
  end)
end)

describe("a list with a class", function()
  local CLASS = "local List = { _name = 'List', __eq = rawequal, __tostring = table.concat, "
    .. "add = table.insert } "
    .. "List.__index, List.new, List.__concat = List, List, table.move "
    .. "local function class(meta) meta.__concat = List.__concat return meta end"

  it(
    "is plain data if the class only gives it methods",
    function()
      assert.same(
        { { "a", "b" }, { "c" }, {}, "nil" },
        value(
          [[
      local list = setmetatable({ "a" }, List)
      list:add "b"
      state.nested = { list = list }
      return { state.nested.list, setmetatable({ "c" }, List), setmetatable({}, List), type(list.add) }]],
          { before = CLASS }
        )
      )
    end
  )

  it(
    "stays a list in the state when it is empty",
    function()
      assert.equal(
        '{"none":[]}',
        value(
          "state.none = setmetatable({}, List) return json.encode(state)",
          { before = CLASS .. " local json = require 'moonclave.json'" }
        )
      )
    end
  )

  it("costs steps for the fields of its class, which are read each time", function()
    for _, use in ipairs {
      "state.x = list()",
      "json.encode(list())",
      "pcall(store, { a = type, b = list() })",
    } do
      local function run_with(methods)
        return (
          support.run(
            "local function store(t) state.x = t end for _ = 1, 200 do " .. use .. " end",
            {
              before = (
                "%s for i = 1, %d do List['m' .. i] = type end local json = require "
                .. "'moonclave.json' "
                .. "local function list() return setmetatable({}, List) end"
              ):format(CLASS, methods),
              settings = { command_steps_max = 300000 },
            }
          )
        )
      end
      assert.same({ "ok", "command_failed" }, { run_with(0), run_with(240) }, use)
    end
  end)

  it("is rejected if it may be an object, or if data would be lost", function()
    for _, object in ipairs {
      "{ x = 1 }, List",
      "{ [2] = 1 }, List",
      "{ 1, [0] = 1, [3] = 1 }, List",
      "{ 1 }, { __index = { add = type } }",
      "{}, class { __index = { balance = 0 } }",
      "{}, class { __index = type }",
      "{ 1 }, class { __index = { type, type } }",
      "{}, class { __index = List, __len = type }",
      "{}, class { __index = setmetatable({}, { __index = { n = 1 } }) }",
      "{}, class { __index = state }",
    } do
      for _, use in ipairs { "state.x = ", "return " } do
        assert.matches(
          "with a metatable is not plain data",
          (failure(use .. "setmetatable(" .. object .. ")", { before = CLASS })),
          object
        )
      end
    end
  end)
end)

describe("the copy of an object", function()
  -- Wrapped is built like a class of middleclass.
  local CLASSES = [[
    local Simple = {}
    Simple.__index = Simple
    local Wrapped = { __instanceDict = Simple }
    local function new(class, inner) return setmetatable({ class = class, inner }, Simple) end]]

  it("omits the field that refers to its class, also in nested objects", function()
    local body = "state.x = copy(new(Wrapped, new(Simple, 7))) return state.x"
    assert.same({ { 7 } }, value(body, { before = CLASSES }))
  end)

  it("keeps a field `class` that holds data", function()
    local body = "return copy { new 'first', new { year = 5 }, { class = {} } }"
    assert.same(
      { { class = "first" }, { class = { year = 5 } }, { class = {} } },
      value(body, { before = CLASSES })
    )
  end)
end)

describe("the debug library of fsm.lua", function()
  it(
    "reports source positions, but exposes no functions",
    function()
      assert.same(
        {
          { short_src = "fsm.lua", currentline = 3 },
          true,
          5,
          "why\nstack traceback:\nfsm.lua:3: in function <fsm.lua:2>",
        },
        value(
          "return { debug.getinfo(1, 'f'), "
            .. "not (debug.getinfo(-1) or debug.getinfo(1 << 40)), debug.traceback(5), "
            .. "debug.traceback 'why' }"
        )
      )
    end
  )
end)

-- These libraries are not installed, so each test reproduces the idiom that the library relies on.
describe("the idiom", function()
  it(
    "of serpent works: it looks for the functions of Lua 5.1 at each call",
    function()
      assert.same(
        { 1, 2 },
        value [[
      local nothing = setmetatable({}, { __index = function(t) return t end })
      local chunk = (loadstring or load)("return { 1, 2 }", nil, nil, nothing)
      return not setfenv and chunk()]]
      )
    end
  )

  it("of Teal works: fsm.lua begins with tests for other versions of Lua", function()
    local app = support.app(
      "return spread { highest }",
      "local spread, highest = unpack or table.unpack, math.maxinteger or math.pow(2, 53)"
    )
    assert.matches("^check: 1 file, 0 findings; 20 entries", check { ["fsm.lua"] = app }[1])
  end)

  it("of lunajson and lustache, a cache in the module, fails with advice", function()
    local files = {
      ["upper.lua"] = [[
      local function new()
        local cache, last = {}, nil
        return function(text) cache[text] = cache[text] or text:upper() last = text return cache[last] end
      end
      local cached = setmetatable({}, { __index = function(t, k) t[k] = k return k end })
      return { new = new, shared = new(), cached = cached }]],
    }
    local before = "local upper = require 'upper' local _ = upper.cached.known"
    assert.matches(CURE, run(files, before, "return upper.shared 'a'"), 1, true)
    assert.matches(CURE, run(files, before, "return upper.cached.other"), 1, true)
    assert.same(
      { "A", "known" },
      run(files, before, "return { upper.new() 'a', upper.cached.known }")
    )
  end)
end)

describe("the real library #extra", function()
  -- Returns the files of an installed module, or of its folder, as those of a rock.
  local function rock(module, folder)
    local root, files =
      assert(package.searchpath(module, package.path)):sub(1, -#module - 5), {}
    for _, name in ipairs(folder and shell.tree(root .. folder) or { module .. ".lua" }) do
      files[ROCKS .. (folder or "") .. name] = shell.read(root .. (folder or "") .. name)
    end
    return files
  end

  local compare = dofile "scripts/verify/libraries/compare.lua"
  local packaged = dofile "scripts/verify/libraries/packaged.lua"
  local it_on_debian = shell.run "test -f /etc/debian_version" == 0 and it or pending
  for _, job in ipairs(packaged.jobs) do
    it_on_debian(
      job.module .. " gives the same results as in lua5.4",
      function() compare(job, packaged.folders) end
    )
  end

  it("dkjson encodes and decodes", function()
    local files = rock "dkjson"
    assert.equal(
      '{"a":[1,2.5,"x"]}',
      run(
        files,
        "local json = require 'dkjson'",
        [[state.t = json.decode '{"a":[1,2.5,"x"]}' return json.encode(state.t)]]
      )
    )
    assert.matches("^check: 1 file, 0 findings", check(files)[1])
  end)

  it("Penlight makes lists, sets and classes", function()
    local files = rock("pl.utils", "pl/")
    assert.same(
      { { "a", "b" }, { "C", "D" }, { "e", "f" }, { true }, { a = 2 }, "{a=1}", 3 },
      run(
        files,
        [[
      local tablex, stringx, pretty = require "pl.tablex", require "pl.stringx", require "pl.pretty"
      require "pl.utils".function_arg(1, "==") pretty.write { a = 1 }
      local Point = require "pl.class" () function Point:_init(x) self.x = x end]],
        [[
      state.words = stringx.split "e f"
      return { tablex.keys { b = 1, a = 1 }, stringx.split("c,d", ","):map(string.upper), state.words,
        copy(tablex.makeset { 1 }), copy(tablex.count_map { "a", "a" }), pretty.write({ a = 1 }, ""), Point(3).x }]]
      )
    )
    assert.matches("^check: 1 file, 0 findings", check(files)[1])
    assert.same(
      { "a" },
      run(files, "local tablex = require 'pl.tablex'", "return tablex.keys { a = 1 }")
    )
  end)

  it("Penlight's objects are stored and rebuilt from their copied fields", function()
    local files = rock("pl.utils", "pl/")
    files["fsm.lua"] = [[
      local Account = require "pl.class" ()
      function Account:_init(fields) self.balance = fields.balance or 0 end
      function Account:deposit(amount) self.balance = self.balance + amount end

      local function deposit(state, args)
        local account = Account(state[args.name] or {})
        account:deposit(args.amount)
        state[args.name] = copy(account)
        return account.balance
      end
      return { commands = { deposit = deposit } }]]
    local machine = support.machine(files)
    for i = 1, 2 do
      local code, reply = machine:apply(
        { index = 1 + i },
        "deposit",
        { name = "a", amount = 5 }
      )
      assert.same({ "ok", 5 * i }, { code, reply })
    end
  end)

  it("TypeScriptToLua compiles the example of the guide", function()
    local folder <close> = shell.folder()
    write_files(folder.path, {
      ["tsconfig.json"] = '{ "compilerOptions": { "target": "esnext", "lib": '
        .. '["esnext"], "types": [], '
        .. '"skipLibCheck": true }, "tstl": { "luaTarget": "5.4", "noImplicitSelf": true } }',
      ["fsm.ts"] = shell.read "src/guide/state.md":match "```ts\n(.-)```"
        .. [[
        class Sized extends Error { get size() { return 1; } }
        class Small extends Sized {}
        export const queries = { kinds: () => {
          try { throw new Small("a"); } catch (e) { return [e instanceof Sized, `${e}`, `${new Error("b")}`]; }
        }, texts: () => {
          try { throw new RangeError("far"); } catch (e) { return [`${e}`, `${6 / 2}`, `${Math.floor(6 / 2)}`]; }
        } };]],
    })
    shell.must("build/typescript/node_modules/.bin/tstl -p '%s'", folder.path)
    local files = native.files(native.bundle(folder.path))
    local machine = support.machine(files)
    assert.same({ "RangeError: far", "3.0", "3" }, (select(2, machine:query "texts")))
    assert.same({ true, "Error: a", "Error: b" }, (select(2, machine:query "kinds")))
    for left = 1, 0, -1 do
      assert.equal(left, (select(2, machine:apply({ index = 2 }, "buy"))))
    end
    local code, err = machine:apply({ index = 3 }, "buy")
    assert.same({ "rejected", "sold_out", "none left" }, { code, err.code, err.message })
    assert.matches("^check: 1 file, 0 findings", check(files)[1])
  end)
end)
