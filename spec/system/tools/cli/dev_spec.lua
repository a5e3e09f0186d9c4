-- `moonclave dev` in a terminal, while an author edits the app.
local cluster = require "support.cluster"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local function literal(text) return (text:gsub("%p", "%%%0"):gsub("%s+", "%%s+")) end

-- Creates the app `shop`, and calls story(author).
local function session(story)
  local folder <close> = shell.folder()
  local claims, author, seen = {}, {}, ""
  local port, app = cluster.free_port(claims, 6), folder.path .. "/shop/"
  local _ <close> = setmetatable({}, {
    __close = function()
      if author.screen then author.screen:close() end
      for _, claim in ipairs(claims) do
        claim:close()
      end
    end,
  })
  shell.must(
    "cd '%s' && '%s' new shop && mkdir tmp && echo 'echo $1 >>opened' >browser",
    folder.path,
    shell.program
  )
  author.folder, author.url = folder.path, "http://127.0.0.1:" .. port + 3
  function author.start(...)
    seen = ""
    author.screen = screens.open({
      "env",
      "-C",
      folder.path,
      shell.program,
      "dev",
      "shop",
      "--port=" .. port,
      "--http-port=" .. port + 3,
      ...,
    }, {
      columns = 250,
      rows = 150,
      environment = { BROWSER = "sh browser", TMPDIR = folder.path .. "/tmp" },
    })
  end
  function author.save(file, text) -- by renaming, as many editors do
    shell.write(app .. ".new", text)
    assert(os.rename(app .. ".new", app .. file))
  end
  function author.edit(file, old, new)
    author.save(file, (shell.read(app .. file):gsub(literal(old), new, 1)))
  end
  function author.sees(text) -- below what was seen before
    seen = cluster.eventually(text, function()
      local all = author.screen:text()
      local _, last = all:find(literal(text):gsub("NUMBER", "%%d+"), #seen + 1)
      return last and all:sub(1, last), all
    end)
  end
  function author.types(text)
    author.screen:expect "#%d+>$"
    author.screen:type(text .. "\n")
  end
  function author.asks(path, body)
    return shell.must(
      "LD_PRELOAD= curl -s --noproxy '*' %s %s%s",
      body and "-d " .. shell.quote(body) or "",
      author.url,
      path
    )
  end
  story(author)
  author.types "exit"
  assert.equal(0, author.screen:ended())
  assert.same({}, shell.tree(folder.path .. "/tmp"))
end

describe("moonclave dev", function()
  cluster.it("says that it does not apply the rules of an app for admins", function()
    session(function(author)
      author.edit("fsm.lua", "return fsm", 'fsm.declare.take.access = "admin" return fsm')
      author.start()
      author.sees "Every client is an admin"
    end)
  end)

  cluster.it("does not take the rules of a module with _ in its name for the app's", function()
    session(function(author)
      local use = 'fsm.use("my_locks", require "moonclave.locks")'
      author.edit("fsm.lua", "return fsm", use .. " return fsm")
      author.start()
      author.sees "The app's routes"
      author.screen:expect "#%d+>$"
      assert.not_matches("Every client is an admin", author.screen:text())
    end)
  end)

  cluster.it("keeps the state, migrates it and starts afresh", function()
    session(function(author)
      author.start()
      author.sees(author.url .. "/ui/")
      author.asks("/items/fig/add", '{"count":3}')
      author.edit("fsm.lua", "] = count", "] = = count")
      author.sees "the old version keeps running"
      author.types "reset"
      author.sees "a new cluster needs an app that loads"
      assert.not_matches("\\x1b", author.screen:text(), 1, true) -- Its colours are not escaped.
      assert.matches('"count":4', author.asks("/items/fig/add", '{"count":1}'))
      author.edit("fsm.lua", "= = count", "= count + 0")
      author.sees "state kept"
      author.edit(
        "fsm.lua",
        "version = 1",
        "version = 2,\nmigrate = function(s) s.items.fig = s.fig * 2 return s end,"
      )
      author.sees "(field 'fig') shop/fsm.lua:7: migrate = function(s)"
      author.edit("fsm.lua", "s.fig * 2", "s.items.fig * 2")
      author.sees "1 changed"
      assert.matches('"count":8', author.asks "/items/fig")
      for _, line in ipairs {
        "starting  shop on 3 nodes",
        "ready     The dashboard is at " .. author.url .. "/ui/",
        "error     unexpected symbol near '='",
        "          shop/fsm.lua:33: state.items[args.name] = = count",
        "waiting   the old version keeps running",
        "reloaded  fsm.lua; state kept",
        "reloaded  fsm.lua; version 1 -> 2, state migrated: 0 added, 0 removed, 1 changed",
      } do
        assert.matches(line, author.screen:text(), 1, true)
      end
      author.types "reset"
      author.sees(author.url)
      assert.matches('"count":0', author.asks "/items/fig")
      assert.equal(author.url .. "/ui/\n", shell.read(author.folder .. "/opened"))
    end)
  end)

  cluster.it("prints a command that forces a migration after an inexact rollback", function()
    session(function(author)
      local function run(command)
        return shell.must("cd '%s' && %s --yes", author.folder, command)
      end
      author.start("--nodes=1", "--no-open")
      author.sees(author.url .. "/ui/")
      author.asks("/items/fig/add", '{"count":3}')
      author.edit(
        "fsm.lua",
        "version = 1",
        "version = 2, migrate = function(s) s.items.fig = s.items.fig * 2 return s end,\n"
          .. "rollback = { [2] = function(s) return s end },"
      )
      author.sees "1 changed"
      local address = author.screen:text():match "%-%-addr %S+"
      run(("'%s' rollback %s"):format(shell.program, address))
      author.edit("fsm.lua", "* 2", "* 10")
      author.sees "its rollback was inexact"
      author.sees "the old version keeps running"
      run(assert(author.screen:text():match "[^\n]* deploy 'shop' %-%-force[^\n]*"))
      assert.matches('"count":60', author.asks "/items/fig")
      author.edit("fsm.lua", "* 10", "* 10 --[[ to cents ]]")
      author.sees "state kept"
      author.edit("fsm.lua", "items = {}", "items = {}, limit = 5")
      author.sees "state.limit would stay nil"
      author.sees "Or type `reset`"
    end)
  end)

  cluster.it("suggests only curl commands that succeed, and none of a module #extra", function()
    session(function(author)
      author.edit(
        "fsm.lua",
        "return fsm",
        [[
        fsm.use("a", require "moonclave.queue")
        function fsm.commands.abort() error { code = "never" } end
        fsm.declare.add.arguments.size = { type = "string", one_of = { "it's" } }
        return fsm]]
      )
      author.start("--nodes=1", "--no-open")
      author.sees "routes: GET /items, GET /items/:name, POST /items/:name/add"
      local responses = {}
      for line in author.screen:text():gmatch "curl [^\n]+" do
        responses[#responses + 1] = shell.must("LD_PRELOAD= %s -sf --noproxy '*'", line)
      end
      local item = '{"count":1,"name":"example"}'
      assert.same({ item, item, "[" .. item .. "]" }, responses)
    end)
  end)

  cluster.it(
    "finds a C rock in lua_modules, which other clusters must install #extra",
    function()
      session(function(author)
        local app = author.folder .. "/shop"
        local other <close> = cluster.started { nodes = 1, app = app }
        -- Lua ignores the part from the hyphen when it looks for the function luaopen_lfs.
        local rocks, lfs =
          app .. "/lua_modules/lib/lua/5.4", package.searchpath("lfs", package.cpath)
        shell.must("mkdir -p '%s' && cp '%s' '%s/lfs-own.so'", rocks, lfs, rocks)
        author.save(
          "api.lua",
          [[
        local lfs = require "lfs-own"
        return { routes = { ["GET /"] = function() return 200, lfs.attributes("/").mode end } }]]
        )
        author.start("--nodes=1", "--no-open")
        author.sees "lfs-own: modules in C are not deployed"
        assert.equal("directory", author.asks "/")
        author.edit("api.lua", "200", "201")
        author.sees "state kept"
        shell.must("'%s' check '%s' --entries 0", shell.program, app)
        local code, text =
          cluster.moonclave("deploy", app, "--yes", "--addr", other:address "n1")
        assert.not_equal(0, code)
        assert.matches("n1.*A module in C is not deployed: install it on every node", text)
      end)
    end
  )

  cluster.it("warns when a call shares a table or measures one with holes #extra", function()
    session(function(author)
      author.edit(
        "fsm.lua",
        "return fsm",
        [[
        function fsm.commands.risky(state, args)
          if args.code ~= 6 * 7919 then return end -- The check after a save cannot guess this.
          state.ignored = state.items -- check: ignore
          state.second = state.items
          return #{ [2] = 20 }
        end
        return fsm]]
      )
      author.start("--nodes=1", "--no-open")
      author.sees(author.url .. "/ui/")
      author.asks("/v1/command/risky", '{"code":47514}')
      author.sees "[holes] shop/fsm.lua:NUMBER: return #{"
      author.sees "[shared] shop/fsm.lua:NUMBER: state.second ="
      assert.not_matches("state.ignored", author.screen:text())
    end)
  end)

  cluster.it("shows each kind of error with its source line #extra", function()
    session(function(author)
      author.edit(
        "fsm.lua",
        "return fsm",
        [[
        fsm.commands.odd = require "odd"
        function fsm.commands.later(_, c, ctx) ctx.after(1, c.name, c.with) end
        function fsm.commands.work() moonclave._report_bug("job", "mail", "bad", "odd.lua:1") end
        fsm.sql = { tables = { t = { key = { "id" }, columns = { id = "integer" } } },
          queries = { wrong = "SELECT abs(-9223372036854775807 - 1) AS n" } }
        return fsm]]
      )
      author.start("--nodes=1", "--no-open")
      author.sees 'shop/fsm.lua:NUMBER: fsm.commands.odd = require "odd"'
      author.save("odd.lua", "return function(_, c)\n  error(c.why or os.time())\nend")
      author.sees "[not there] shop/odd.lua:2: error(c.why"
      author.asks("/v1/command/odd", '{"why":"now"}')
      author.sees "odd failed: now shop/odd.lua:2: error(c.why"
      author.asks("/v1/command/later", '{"name":"odd","with":{"why":"late"}}')
      author.sees "odd failed: late shop/odd.lua:2: error(c.why"
      author.asks("/v1/command/work", "{}")
      author.sees "job mail failed: bad shop/odd.lua:1: return function"
      author.asks "/v1/query/wrong"
      author.sees "select wrong failed: wrong: integer overflow"
      author.asks("/v1/command/later", '{"name":"take","with":{"name":"fig","count":1}}')
      author.sees "(take) failed at index NUMBER: not_enough"
      assert.not_matches("(odd) failed at index", author.screen:text(), 1, true)
      assert.not_matches("the app is loaded", author.screen:text())
      author.save("api.lua", "error 'early'")
      author.sees "early shop/api.lua:1: error 'early'"
      author.save(
        "api.lua",
        "return { routes = { ['GET /x'] = function(r)\nprint 'hello'\nreturn r.a.b end } }"
      )
      author.sees "reloaded api.lua"
      author.asks "/x"
      author.sees "log hello"
      author.sees "(field 'a') shop/api.lua:3: return r.a.b"
      os.remove(author.folder .. "/shop/api.lua")
      author.sees "reloaded api.lua (removed)"
      assert.is_nil((io.open(author.folder .. "/opened")))
    end)
  end)

  cluster.it("checks a saved app with the app_config of its config file #extra", function()
    session(function(author)
      shell.write(author.folder .. "/node.lua", "return { app_config = { shop = true } }")
      author.start("--nodes=1", "--no-open", "--config=node.lua")
      author.sees(author.url .. "/ui/")
      -- The check reaches the health function only if init has succeeded.
      author.edit(
        "fsm.lua",
        "return fsm",
        "local init = fsm.init function fsm.init(config) assert(config.shop) return init() end\n"
          .. "function fsm.health() return 1 end return fsm"
      )
      author.sees "[health]"
    end)
  end)

  cluster.it(
    "starts and reloads with a secret in its config, and has a REPL that kills nodes #extra",
    function()
      session(function(author)
        shell.must("cd '%s' && umask 077 && '%s' secret >secret", author.folder, shell.program)
        shell.write(author.folder .. "/node.lua", 'return { secret_file = "secret" }')
        author.start("--nodes=1", "--no-open", "--config=node.lua")
        author.sees(author.url .. "/ui/")
        author.sees "needs a token"
        author.edit(
          "fsm.lua",
          "return fsm",
          "function fsm.queries.fresh() return 6 * 7 end\n"
            .. "function fsm.commands.say(_, c) print('said', c.n) end return fsm"
        )
        author.sees "state kept"
        author.types "say{ n = 1 }"
        author.sees "said 1"
        author.types 'fresh{}, kill "n1"'
        author.sees 'n1 ended by signal 9; start "n1" starts it again 42'
        author.screen:type 'start "n1"\n'
        cluster.eventually("a new line is shown", function()
          author.types "say{ n = 2 }"
          return author.screen:text():find "said 2"
        end)
        assert.equal(
          1,
          select(2, author.screen:text():gsub("said 1", "")),
          "the restart shows an old line"
        )
      end)
    end
  )

  cluster.it(
    "keeps the state in --data, and deploys changed files unless --no-reload #extra",
    function()
      session(function(author)
        local function save(factor)
          author.save(
            "fsm.lua",
            ([[
          local fsm = require "moonclave.fsm" { version = 1 }
          function fsm.commands.bump(state)
            state.n = (state.n or 0) + 1
            print("bump", state.n)
            return state.n * %d
          end
          return fsm]]):format(factor)
          )
        end
        local function restart(...)
          author.types "exit"
          assert.equal(0, author.screen:ended())
          author.screen:close()
          author.start("--nodes=1", "--data=data", ...)
        end
        os.remove(author.folder .. "/shop/api.lua")
        os.remove(author.folder .. "/shop/sim.lua")
        save(1)
        author.start("--nodes=1", "--data=data", "--log-level=info")
        author.sees "n1 host:"
        author.sees(author.url .. "/v1/command/bump")
        assert.equal(1, tonumber(author.asks("/v1/command/bump", "{}")))
        restart "--no-reload"
        author.types "reset"
        author.sees "reset does not delete --data"
        save(10)
        restart "--no-reload"
        author.screen:expect "is not the cluster's" -- This may come before or after the next text.
        author.sees "to stop"
        assert.equal(2, tonumber(author.asks("/v1/command/bump", "{}")))
        restart()
        author.sees "reloaded fsm.lua; state kept"
        assert.equal(30, tonumber(author.asks("/v1/command/bump", "{}")))
        author.sees "bump 3"
        assert.not_matches("bump%s+[12]%s", author.screen:text())
        assert.not_matches("is not the cluster's", author.screen:text())
      end)
    end
  )

  it("rejects a number of nodes with which the cluster in --data cannot start", function()
    local folder <close> = shell.folder()
    shell.must("cd '%s' && mkdir n1 n2 n3", folder.path)
    for _, nodes in ipairs { 1, 4 } do
      local command = "timeout 20 '%s' dev examples/counter.lua --nodes=%d --data='%s'"
      local _, text = shell.run(command, shell.program, nodes, folder.path)
      assert.matches("give --nodes 3", text, 1, true)
    end
  end)

  it(
    "shows a line that all nodes log only once, and an error at most every two seconds",
    function()
      local show, output = require "moonclave.cli.dev.show".new "shop", {}
      function show.say(_, label) output[#output + 1] = label end
      for _, now in ipairs { 10, 11, 13 } do
        for node = 1, 3 do
          for _, line in ipairs {
            "INFO  fsm    hello",
            "DEBUG fsm    add failed: no",
            "INFO  raft   leads",
          } do
            show:log(node, "2026-11-23T10:04:53.123Z " .. line, nil, now)
          end
        end
      end
      assert.same({ "log", "error", "log", "log", "error" }, output)
    end
  )

  it("shows the app's own line for an error deep in a library", function()
    local show, output = require "moonclave.cli.dev.show".new "shop", nil
    function show.say(_, _, text) output = text end
    local bundle = require("moonclave.fsmcore").bundle {
      ["fsm.lua"] = "inner()\nouter()",
      ["lua_modules/lib.lua"] = "a()\nb()\nc()\nd()",
    }
    local traceback = ("1234"):gsub("%d", "lua_modules/lib.lua:%0 ") .. "fsm.lua:1 fsm.lua:2"
    show:problem("error", "failed", bundle, traceback)
    assert.matches("lib.lua:3: c%(%)\nshop/fsm.lua:1: inner%(%)$", output)
  end)
end)
