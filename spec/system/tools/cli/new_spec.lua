-- `moonclave new` creates an app that works as its own README says.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local environment = ("eval \"$('%s' env)\" && "):format(shell.program)

describe("moonclave new", function()
  local folder
  setup(function()
    folder = shell.folder()
    folder.said = shell.must("cd '%s' && PATH=/none '%s' new shop", folder.path, shell.program)
  end)
  teardown(function() folder.remove() end)

  local function in_shop(command)
    return shell.run("cd '%s/shop' && %s%s", folder.path, environment, command)
  end

  it("writes an app with the given name, and lists the files", function()
    local tree = shell.lines(
      (table.concat(shell.tree(folder.path .. "/shop"), "\n"):gsub("%.types/%S+", ""))
    )
    assert.same({
      ".busted",
      ".editorconfig",
      ".luacheckrc",
      ".luacov",
      ".luarc.json",
      ".types/",
      "README.md",
      "api.lua",
      "fsm.lua",
      "sim.lua",
      "spec/",
      "spec/app_spec.lua",
    }, tree)
    for _, path in ipairs(tree) do
      if not path:match "/$" then
        assert.matches("\n  shop/" .. path .. "\n", folder.said, 1, true)
        local text = shell.read(folder.path .. "/shop/" .. path)
        assert.is_nil(text:find "@%u", path)
        for line in text:gmatch "[^\n]+" do
          assert.is_true(#line <= 120 and not line:find "%s$", path .. ": " .. line)
        end
      end
    end
    assert.matches("^# shop\n", shell.read(folder.path .. "/shop/README.md"))
    assert.matches(
      'describe("shop"',
      shell.read(folder.path .. "/shop/spec/app_spec.lua"),
      1,
      true
    )
  end)

  it("declares each type that its files name, and the test kit's functions", function()
    local all = shell.must("cd '%s/shop' && cat *.lua .types/*", folder.path)
    for name in all:gmatch "%-%-%-@[tpfr]%l+ %S* ?(moonclave%.[%w_.]*%w)" do
      assert(
        all:find("@class " .. name .. "[%s:]") or all:find("@alias " .. name .. "%s"),
        name
      )
    end
    assert.matches(":crash%b() end\n", all)
    local types = folder.path .. "/shop/.types/"
    for _, name in ipairs(shell.tree(types)) do
      assert(loadfile(types .. name))
    end
  end)

  it("writes a README that names every file, and only commands that exist", function()
    local text = shell.read(folder.path .. "/shop/README.md")
    for _, name in ipairs { "fsm.lua", "api.lua", "sim.lua", "spec/" } do
      assert.matches("| `" .. name .. "` |", text, 1, true)
    end
    for command in text:gmatch "moonclave (%l+)" do
      assert.equal(0, (shell.run("'%s' help %s", shell.program, command)), command)
    end
  end)

  it("writes a spec that passes with plain `busted`, whichever Lua that uses", function()
    local unset = "unset LUA_PATH LUA_CPATH LUA_PATH_5_4 LUA_CPATH_5_4"
    local text = expect.exit(
      0,
      shell.run("cd '%s/shop' && %s && busted -o plainTerminal", folder.path, unset)
    )
    assert.matches("\n5 successes / 0 failures / 0 errors / 0 pending", text, 1, true)
  end)

  it("writes a spec that fails with one line if the test kit is missing", function()
    local bare <close> = shell.folder()
    shell.must("cp '%s' '%s/moonclave'", shell.program, bare.path)
    local code, text = shell.run(
      "cd '%s/shop' && unset LUA_PATH LUA_CPATH LUA_PATH_5_4 LUA_CPATH_5_4 "
        .. "&& MOONCLAVE='%s/moonclave' busted",
      folder.path,
      bare.path
    )
    assert.equal(1, code)
    assert.matches("^[^\n]*the test kit is missing[^\n]*run `make`[^\n]*\n$", text)
  end)

  it("has its test kit after scripts/demo #extra", function()
    local build = shell.read "scripts/demo":match "(make %-j2[^>]*)>"
    local plan = shell.must("BUILD=build/unbuilt; %s --dry-run", build)
    assert.matches("/lua/moonclave/simcore.so", plan, 1, true)
  end)

  it("lets specs and sim.lua require its rocks, JSON, base64 and SHA-256", function()
    local copy <close> = shell.folder()
    shell.must(
      "cp -R '%s/shop/.' '%s' && mkdir -p '%s/lua_modules/share/lua/5.4/rock'",
      folder.path,
      copy.path,
      copy.path
    )
    shell.write(
      copy.path .. "/lua_modules/share/lua/5.4/rock/init.lua",
      [[
      local json, base64, sha256 = require "moonclave.json", require "moonclave.base64", require "moonclave.sha256"
      local text = '{"a":[9007199254740993,null,[],{}]}'
      assert(json.encode(json.decode(text)) == text and base64.decode(base64.encode "\255") == "\255")
      print(sha256.hex "abc")]]
    )
    shell.write(
      copy.path .. "/sim.lua",
      'require "rock" return { settings = { duration = 1, nodes = 1 } }'
    )
    shell.write(
      copy.path .. "/spec/app_spec.lua",
      'it("has a rock", function() require "rock" end)'
    )
    for _, command in ipairs {
      ("cd '%s' && busted"):format(copy.path),
      ("'%s' sim '%s' --seeds 1"):format(shell.program, copy.path),
    } do
      assert.matches(
        "ba7816bf8f01cfea414140de5dae2223",
        expect.exit(0, shell.run("%s", command))
      )
    end
  end)

  it("tells luacov to report only the app's own code", function()
    local settings = dofile(folder.path .. "/shop/.luacov")
    for name, expected in pairs { -- luacov matches a file's name without ".lua"
      fsm = true,
      ["lib/sim"] = true,
      sim = false,
      ["spec/app_spec"] = false,
      ["lua_modules/share/lua/5.4/rock"] = false,
      ["moonclave/sandbox/log"] = false,
      ["/usr/share/lua/5.4/busted/core"] = false,
    } do
      local is_reported = true
      for _, pattern in ipairs(settings.exclude) do
        if name:find(pattern) then is_reported = false end
      end
      assert.equal(expected, is_reported, name)
    end
  end)

  it("writes an app in which `moonclave check` finds nothing", function()
    local code, text = in_shop "moonclave check . --entries 500"
    assert.same(
      { 0, "check: 2 files, 0 findings; 500 entries applied alike by three machines\n" },
      { code, shell.without_access(text) }
    )
  end)

  it(
    "writes an app that passes `moonclave sim .`, which fails once the app is broken #extra",
    function()
      local text = expect.exit(0, in_shop "moonclave sim . --seeds 6")
      assert.matches("sim: 6 seeds, 0 violations", text, 1, true)
      local broken = shell.folder()
      local close <close> = broken
      shell.must("cp -R '%s/shop/.' '%s'", folder.path, broken.path)
      local fsm = shell.read(broken.path .. "/fsm.lua")
      local from, to = fsm:find("if count < 0 then", 1, true)
      shell.write(
        broken.path .. "/fsm.lua",
        fsm:sub(1, from - 1) .. "if count < -2 then" .. fsm:sub(to + 1)
      )
      text = expect.exit(
        1,
        shell.run("'%s' sim '%s' --seeds 3 --shrink-seconds 0", shell.program, close.path)
      )
      assert.matches("take ", text, 1, true)
    end
  )

  it(
    "writes an app that passes luacheck, which flags what a state machine may not use",
    function()
      if not shell.has "luacheck" then return pending "luacheck is not installed" end
      expect.exit(0, in_shop "mkdir .luarocks && echo 'variables = {}' >.luarocks/config.lua")
      local code, text = in_shop "luacheck --no-color ."
      assert.equal(0, code, text)
      shell.write(
        folder.path .. "/shop/bad.lua",
        "print(debug.traceback())\nreturn os.clock()\n"
      )
      shell.must("cd '%s/shop' && mv fsm.lua kept && mv bad.lua fsm.lua", folder.path)
      code, text = in_shop "luacheck --no-color ."
      shell.must("cd '%s/shop' && mv kept fsm.lua", folder.path)
      assert.equal(1, code, text)
      assert.matches("accessing undefined field 'clock' of global 'os'", text, 1, true)
      assert.matches("Total: 1 warning ", text, 1, true)
    end
  )

  it("writes an app that gives the responses shown in its README", function()
    cluster.run(function()
      local one <close> = cluster.started { nodes = 1, app = folder.path .. "/shop" }
      local function ask(method, path, body)
        local answer = one:http("n1", method, path, body)
        return { answer.status, answer.body }
      end
      assert.same(
        { 200, '{"count":3,"name":"apple"}' },
        ask("POST", "/items/apple/add", '{"count":3}')
      )
      assert.same(
        { 200, '{"count":1,"name":"apple"}' },
        ask("POST", "/items/apple/take", '{"count":2}')
      )
      assert.same({ 200, '[{"count":1,"name":"apple"}]' }, ask("GET", "/items"))
      assert.equal(409, ask("POST", "/items/apple/take", '{"count":2}')[1])
      assert.equal(400, ask("POST", "/items/apple/take", "[]")[1])
      assert.equal(400, ask("POST", "/items/apple/take", "{")[1])
      assert.equal(400, ask("GET", "/items?limit=0")[1])
      assert.same({ 200, '{"count":0,"name":"fig"}' }, ask("GET", "/items/fig"))
    end)
    local readme = shell.read(folder.path .. "/shop/README.md")
    assert.matches('/items/apple/take     # {"count":1,"name":"apple"}', readme, 1, true)
    assert.matches('# [{"count":1,"name":"apple"}]', readme, 1, true)
  end)

  it("never overwrites an existing file or folder", function()
    local before = shell.read(folder.path .. "/shop/fsm.lua")
    for _, name in ipairs { "shop", "./shop" } do
      local text =
        expect.exit(2, shell.run("cd '%s' && '%s' new %s", folder.path, shell.program, name))
      assert.equal(
        "moonclave: new: "
          .. name
          .. "/fsm.lua exists already: choose a folder that has no app\n",
        text
      )
    end
    shell.write(folder.path .. "/file", "x")
    assert.equal(2, (shell.run("cd '%s' && '%s' new file", folder.path, shell.program)))
    assert.equal(before, shell.read(folder.path .. "/shop/fsm.lua"))
    assert.equal("x", shell.read(folder.path .. "/file"))
  end)

  it("adds an app to an existing folder, and keeps its files and links #extra", function()
    local parent <close> = shell.folder()
    local app = parent.path .. '/my "app'
    shell.must("mkdir -p '%s/spec' && ln -s ../outside '%s/.busted'", app, app)
    shell.write(app .. "/README.md", "mine")
    local text = shell.must("cd '%s' && '%s' new .", app, shell.program)
    assert.matches("./README.md exists already, and was kept\n  ./fsm.lua\n", text, 1, true)
    assert.equal("mine", shell.read(app .. "/README.md"))
    assert.is_nil((io.open(parent.path .. "/outside")))
    assert.matches('describe("my-app"', shell.read(app .. "/spec/app_spec.lua"), 1, true)
  end)

  it("leaves an existing folder unchanged if it cannot add the whole app #extra", function()
    for _, obstacle in ipairs { "api.lua", ".types" } do
      local app <close> = shell.folder()
      shell.write(app.path .. "/" .. obstacle, "mine")
      local text = expect.exit(2, shell.run("cd '%s' && '%s' new .", app.path, shell.program))
      assert.matches(obstacle .. " exists already", text, 1, true)
      assert.same({ obstacle }, shell.tree(app.path))
    end
  end)

  local long = ("x"):rep(64)
  -- Each row has the command line, the exit code, and a part of the error.
  for _, row in ipairs {
    { "new", 2, "new: NAME is missing: " },
    { "new ''", 2, 'new: "": a name is 1 to 64 letters' },
    {
      "new 9shop",
      2,
      'new: "9shop": a name is 1 to 64 letters, digits, - and _, and begins with a letter',
    },
    { "new other/", 2, "begins with a letter" },
    { "new 'my shop'", 2, "begins with a letter" },
    { "new -- -shop", 2, "begins with a letter" },
    { "new 'a;b'", 2, "begins with a letter" },
    { "new " .. long .. "x", 2, "1 to 64" },
    { "new a b", 2, 'new: unexpected argument "b"' },
    {
      "new nowhere/shop",
      74,
      "new: nowhere/shop cannot be created: No such file or directory",
    },
    { "new /proc/shop", 74, "new: /proc/shop cannot be created: " },
  } do
    it("rejects `" .. row[1] .. "`", function()
      local before = shell.tree(folder.path)
      local code, text = shell.run("cd '%s' && '%s' %s", folder.path, shell.program, row[1])
      assert.equal(row[2], code, text)
      assert.matches(row[3], text, 1, true)
      assert.matches("^moonclave: [^\n]+\n$", text)
      assert.same(before, shell.tree(folder.path))
    end)
  end

  it("accepts a path, and a name of the maximum length", function()
    shell.must("cd '%s' && mkdir -p apps && '%s' new apps/%s", folder.path, shell.program, long)
    local text = shell.read(("%s/apps/%s/fsm.lua"):format(folder.path, long))
    assert.matches("^%-%- " .. long .. ": ", text)
    for line in text:gmatch "[^\n]+" do
      assert.is_true(#line <= 120)
    end
  end)

  it("leaves nothing behind if the disk is full", function()
    if not shell.has "unshare" then return pending "there is no unshare" end
    local code, text = shell.run(
      [[unshare -rm sh -c 'mkdir "%s/small" && mount -t tmpfs -o size=8k none "%s/small" &&
      cd "%s/small" && "%s" new shop; echo "code $?"; find "%s/small" -mindepth 1']],
      folder.path,
      folder.path,
      folder.path,
      shell.program,
      folder.path
    )
    if text:find("Operation not permitted", 1, true) then
      return pending "no namespaces here"
    end
    assert.equal(0, code, text)
    assert.matches(
      "^moonclave: new: shop/[^\n]+ cannot be written: No space left on device\ncode 74\n$",
      text
    )
  end)
end)
