-- `moonclave deploy` against one real node: the report that it shows before it sends anything, the
-- apps that it rejects, its JSON output, and `deploy` in the REPL.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

-- Runs the program without a terminal. Returns the exit code, standard output and standard error.
local function run(...) return shell.moonclave { ... } end

local FSM = [[
local fsm = { version = %s, commands = {}, queries = { get = function(s, q) return s.items[q.key] end } }
function fsm.init() return { items = {}, flat = { one = 1, two = 2 }, list = { 1, 2, 3 }, gone = "text" } end
function fsm.commands.put(state, command) if state.items[command.key] then error { code = "taken" } end
  state.items[command.key] = { value = command.value } return true end
%s
return fsm
]]
local API = 'local api = { routes = {} }\napi.routes["GET /old"] = function() return 200, '
  .. '"old" end\n%s\nreturn api\n'

local folder, count = nil, 0

-- Makes a folder with an fsm.lua of that version, and these other files.
local function app(version, body, files)
  count = count + 1
  local path = folder .. "/app" .. count
  assert(os.execute("mkdir " .. path))
  files = files or {}
  files["fsm.lua"] = FSM:format(version, body or "")
  files["api.lua"] = files["api.lua"] or API:format ""
  for name, text in pairs(files) do
    cluster.write_file(path .. "/" .. name, text)
  end
  return path
end

local MIGRATE = [[
function fsm.commands.touch(state, command) state.items[command.key].ttl = 1 return true end
fsm.commands.put = nil
function fsm.migrate(state, from)
  log("from", from)
  for _, item in pairs(state.items) do item.ttl = 0 end
  state.flat.two, state.flat.three, state.list[2] = 2.0, { "new" }, nil
  state.gone = nil
  return state
end]]

describe("moonclave deploy", function()
  local c, address

  -- Runs the command with the node's address.
  local function deploy(path, ...) return run("deploy", path, "--addr", address, ...) end
  local function eval(text, ...) return run("repl", address, "-e", text, ...) end
  local function hash() return select(2, eval "status().app.hash"):match "%x+" end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c = cluster.new { nodes = 1, app = app(1) }
      c:start()
      address = "127.0.0.1:" .. c.nodes.n1.port
      for i = 1, 12 do
        c:http("n1", "POST", "/v1/command/put", ('{"key":"k%02d","value":"v%d"}'):format(i, i))
      end
      c:signal("n1", "sigterm") -- so that the commands for the dry run are on the disk
      cluster.wait(c.nodes.n1.process)
      c:start "n1"
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  it("explains invalid arguments, and a path that is not an app", function()
    local nothing = folder .. "/nothing"
    for _, row in ipairs {
      { 2, "which app? `moonclave deploy APP`, a folder with an fsm.lua or a .lua file" },
      { 1, "there is no app at " .. nothing, nothing },
      {
        2,
        "--dry-run and --skip-dry-run: give one of them",
        c.app,
        "--dry-run",
        "--skip-dry-run",
      },
      { 2, "--json cannot ask for confirmation: add --yes or --dry-run", c.app, "--json" },
      { 2, "there is no flag --dryrun: did you mean --dry-run?", c.app, "--dryrun" },
      { 1, "no node responds", c.app, "--addr", "127.0.0.1:1" },
    } do
      local code, printed, complaint = run("deploy", table.unpack(row, 3))
      assert.equal(row[1], code, complaint)
      assert.equal("", printed)
      assert.is_truthy(complaint:find(row[2], 1, true), complaint)
      assert.matches("^moonclave: deploy: [^\n]+\n$", complaint)
    end
    assert(os.execute("mkdir " .. nothing))
    local _, complaint = expect.exit(1, deploy(nothing))
    assert.matches("fsm%.lua", complaint)
  end)

  it("does nothing if the cluster already runs the same app", function()
    local code, printed, complaint = deploy(c.app)
    assert.same({ 0, "" }, { code, complaint })
    assert.matches(
      "^the cluster runs this app already %(app %x+, since index %d+%): there is nothing to do\n$",
      printed
    )
    assert.matches('"deployed":false.*"same":true', select(2, deploy(c.app, "--json", "--yes")))
  end)

  it("shows a change of tzdata, and warns if this machine's is older", function()
    local fsm, report = require "moonclave.fsmcore", require "moonclave.cli.deploy.report"
    local tzdata = require "support.units.tzdata"
    local function bundle_with(release)
      local zones <close> = require "support.shell".folder()
      tzdata.make(zones.path, "Z Test 1 - TEST\n", "slim", release)
      local _ <close> = tzdata.use(zones.path)
      return fsm.bundle { ["fsm.lua"] = 'require "moonclave.timezones"' }
    end
    local function text(from, to)
      local found = {
        report = { warnings = {} },
        app = { bundle = bundle_with(from) },
        bundle = bundle_with(to),
        trial = { rejected = "only the files are compared" },
      }
      found.contents = fsm.files(found.bundle)
      report.complete(found)
      return report.text(found)
    end
    assert.matches("\ntzdata    2030c %-> 2031a$", text("2030c", "2031a"))
    assert.matches("tzdata 2030c is older than the cluster's 2031a", text("2031a", "2030c"))
    assert.is_nil(text("2031a", "2031a"):find "tzdata")
  end)

  it("does not walk through the tables that are unchanged", function()
    local scans = 0
    local function machine(number)
      local made =
        require("support.units.fsm").machine [[return { commands = { run = function(state, n)
        state.same, state.other = { a = { { 1 } } }, { a = { n = n }, b = { n = 0 } }
      end } }]]
      made:apply({ index = 2 }, "run", number)
      return setmetatable({}, {
        __index = function(_, name)
          if name == "scan" then scans = scans + 1 end
          return function(_, ...) return made[name](made, ...) end
        end,
      })
    end
    local changes = require "moonclave.cli.stored.changes".between(machine(1), machine(2))
    assert.same({ 1, { "other", "a" } }, { changes.changed, changes.first[1].path })
    assert.equal(4, scans) -- the root and `other`, in both states
  end)

  it("shows a table whose JSON type changes, and warns of lost expiries", function()
    local fsm, report = require "moonclave.fsmcore", require "moonclave.cli.deploy.report"
    local function machine(body)
      local made = require("support.units.fsm").machine(
        ("return { commands = { run = function(state) %s end } }"):format(body)
      )
      made:apply({ index = 2 }, "run")
      return made
    end
    local old = machine "state.ids = moonclave.object { 1, 2 } expire(state.ids, 1, 10)"
    local changes =
      require "moonclave.cli.stored.changes".between(old, machine "state.ids = { 1, 2 }")
    local bundle = fsm.bundle { ["fsm.lua"] = "" }
    local found = {
      report = { warnings = {} },
      app = { bundle = bundle },
      contents = fsm.files(bundle),
      about = {},
      status = {},
      mask = require "moonclave.cli.deploy.report.mask".OFF,
      trial = {
        changes = changes,
        before = old:names(),
        after = old:names(),
        commands = {},
        timers = { before = 0, after = 0 },
        reviews = {},
        rows = {},
        sql = require "moonclave.sandbox.schema".compare({}, {}),
      },
    }
    report.complete(found)
    assert.same(
      { { change = "changed", path = "ids", before = "a JSON object", after = "a JSON array" } },
      found.report.state.first
    )
    assert.matches("^keys that will expire: 1 now, 0 after migrate", found.report.warnings[1])
  end)

  it("shows the fields of results that are no longer hidden", function()
    local function version(result, route)
      local fsm = 'fsm.declare = { get = { access = "internal", result = %s } }'
      local api = 'api.routes["GET /r"] = { result = %s, handler = print }'
      return app(1, fsm:format(result), { ["api.lua"] = API:format(api:format(route)) })
    end
    local function printed(...) return (select(2, deploy(...))) end
    local LIST = '{ type = "list", items = { id = "any", owner = { name = "any"%s } } }'
    local narrow = version(LIST:format "", '{ id = "any" }')
    local wide = version(LIST:format ', hash = "any"', "nil")
    assert.equal(0, deploy(narrow, "--yes"))
    local LINES =
      "\n[opens ]+the result of get: owner.hash\n +the result of GET /r: all fields\n"
    assert.matches(LINES, printed(wide, "--dry-run"))
    assert.matches(LINES, printed(wide, "--skip-dry-run"))
    assert.equal(0, deploy(wide, "--yes"))
    local text = printed(narrow, "--yes")
    assert.not_matches("the result of", text)
    assert.matches(
      "\nnarrows   get: result%[%].owner.hash is no longer returned\n +GET /r: ",
      text
    )
    assert.matches(LINES, select(2, run("rollback", "--addr", address, "--dry-run")))
    assert.equal(0, deploy(app(1), "--yes"))
  end)

  it("shows only the access rules that change", function()
    local function printed(rules, ...)
      local next_version = app(
        1,
        "function fsm.commands.fresh() end fsm.declare = " .. rules,
        { ["api.lua"] = API:format "" }
      )
      return (select(2, deploy(next_version, ...)))
    end
    for _, flag in ipairs { "--dry-run", "--skip-dry-run" } do -- Without --yes, nothing is sent.
      local text = printed('{ put = { access = "public" } }', flag)
      assert.not_matches("\naccess ", text)
      assert.not_matches("\ncloses ", text)
      assert.matches("\nopens     write %-> public: put\n +nobody %-> write: fresh\n%S", text)
      assert.matches("\nwarning   anybody may call `put` with any arguments", text)
    end
    assert.matches(
      "\ncloses    write %-> admin: put\n%S",
      printed('{ put = { access = "admin" } }', "--dry-run")
    )
    assert.matches(
      '"opens":%[%]',
      printed(
        '{ put = { access = "admin" }, fresh = { access = "internal" } }',
        "--dry-run",
        "--json"
      )
    )
  end)

  cluster.it("warns if api.token_header goes, or a new route hides a built-in one", function()
    local function version(header, ...)
      local text = ("api.token_header = %q"):format(header)
      for _, route in ipairs { "GET /healthz", ... } do
        text = ("%s api.routes[%q] = function() return 200 end"):format(text, route)
      end
      return app(1, "", { ["api.lua"] = API:format(text) })
    end
    local own <close> = cluster.started { nodes = 1, app = version "x-token" }
    assert.equal(200, own:http("n1", "GET", "/v1/openapi.json").status) -- This waits for api.lua.
    local function report(...)
      return (select(2, run("deploy", version(...), "--dry-run", "--addr", own:address "n1")))
    end
    local text = report(nil, "GET /metrics", "POST /v1/command/:name", "GET /ui/*rest")
    assert.matches("\nwarning   api.token_header is no longer x%-token", text)
    assert.equal(3, select(2, text:gsub("\nwarning   the route `[^`]+` hides", "")))
    text = report("X-Token", "POST /metrics", "GET /v1/*rest", "GET /uid")
    assert.not_matches("\nwarning", text)
    assert.matches("dry run", text)
  end)

  cluster.it("warns if a SELECT loses its check", function()
    local function version(query)
      local body = [[
        local checked = { sql = "SELECT 1 AS n", check = function() end }
        fsm.declare = { kept = { arguments = {} }, cards = { arguments = {} } }
        local cards = { columns = { id = "integer" }, key = { "id" } }
        fsm.sql = { tables = { cards = cards }, queries = { kept = checked, cards = %s } }]]
      return app(1, body:format(query))
    end
    local own <close> = cluster.new { nodes = 1, app = version "checked" }
    own:start()
    local _, text = run(
      "deploy",
      version "checked.sql",
      "--dry-run",
      "--addr",
      "127.0.0.1:" .. own.nodes.n1.port
    )
    assert.matches("\nwarning   the SELECT `cards` no longer has a check", text)
    assert.not_matches("`kept`", text)
  end)

  it("shows what would change with --dry-run, and sends nothing", function()
    local before = hash()
    local next_version = app(2, MIGRATE, {
      ["more.lua"] = "return 1\nlocal x = os.time()\n",
      ["api.lua"] = API:format 'api.routes["GET /new"] = function() return 200, "new" end',
    })
    local code, printed, complaint = deploy(next_version, "--dry-run", "--show-calls")
    assert.same({ 0, "" }, { code, complaint })
    assert.equal(before, hash())
    for _, line in ipairs {
      "version   1 -> 2\n",
      "files     ~ api.lua  +1 -1\n",
      "          ~ fsm.lua  +10 -2\n",
      "          + more.lua  +2\n",
      "commands  + touch\n          - put\n",
      "state     items: 1 added, 2 removed, 14 changed; ",
      "          ~ flat.two  2 -> 2.0\n",
      '          - gone  "text"\n',
      '          + flat.three  { "new" }\n',
      '          ~ items.k01  { value = "v1" } -> { ttl = 0, value = "v1" }\n',
      "          ... 2 more\n          ~ items.k10",
      "          - list[2]  2\n",
      "it logs   from 1\n",
      "warning   more.lua:2: ",
      "dry run: nothing has changed\n",
    } do
      assert.is_truthy(printed:find(line, 1, true), line .. "in:\n" .. printed)
    end
    assert.is_nil(printed:find "items%.k09")
    assert.is_nil(printed:find "\nqueries ")

    printed = expect.exit(0, deploy(next_version, "--dry-run", "--show-calls", "--json"))
    for _, field in ipairs {
      '"deployed":false',
      '"version":{"from":1,"to":2}',
      '"path":"more.lua"',
      '"added":["touch"]',
      '"removed":["put"]',
      '"change":"changed","path":"items.k01"',
      '"logged":["from 1"]',
      '"problems":[]',
      '"replaces":"' .. before .. '"',
      '"takes_ms":',
    } do
      assert.is_truthy(printed:find(field, 1, true), field .. " in " .. printed)
    end
    assert.is_nil(printed:find('"rejected"', 1, true))
  end)

  it("shortens long values in its text, but not in JSON", function()
    local long =
      app(2, 'function fsm.migrate(state) state.gone = ("x"):rep(300) .. "!" return state end')
    assert.matches(
      'gone  "text" %-> "x+ %.%.%.\n',
      (expect.exit(0, deploy(long, "--dry-run", "--show-calls")))
    )
    local printed = expect.exit(0, deploy(long, "--dry-run", "--json", "--show-calls"))
    assert.matches(("x"):rep(300) .. '!.*"more":false', printed)
  end)

  it("says how long commands will wait if the migration is slow #extra", function()
    local slow = app(2, "function fsm.migrate(state) for _ = 1, 6e7 do end return state end")
    local printed = expect.exit(0, deploy(slow, "--dry-run"))
    assert.matches(
      "\ntakes     %d%d%d+%.%d ms here to switch versions: "
        .. "commands and queries wait while each node does this\n"
        .. " +busy or slower nodes can take several times as long",
      printed
    )
  end)

  it(
    "does not send an app that the cluster would reject, and gives the reason and line",
    function()
      local before = hash()
      for _, row in ipairs {
        {
          app(2, "function fsm.migrate(state)\n  state.items = nil\n  error 'half way'\nend"),
          "migrate from version 1: fsm.lua:7: half way",
          "fsm.lua:7: in function <fsm.lua:5>",
        },
        { app(0), "the newer app has no fsm.rollback" },
        {
          app(2, "function fsm.migrate() end"),
          "it must return the state, or a table to take its place",
        },
        {
          app(
            2,
            "require 'moonclave.fsm'(fsm).on_deploy = function() error { code = 'not today' } end"
          ),
          "not today",
        },
        { app(2, "x = = 1"), "fsm.lua:5: unexpected symbol near '='" },
        { app(2, "function fsm.migrate(state) while true do end end"), "migrate_steps_max" },
        {
          app(2, nil, { ["api.lua"] = "error 'no api'" }),
          "nothing was sent: api.lua:1: no api: the file does not load on this machine; "
            .. "--force sends it anyway",
        },
        { app(2, nil, { ["policy.lua"] = "return 7" }), "policy.lua" },
      } do
        if row[2] == "migrate_steps_max" then
          eval("config{ migrate_steps_max = 100000 }", "-y")
        end
        local _, complaint = expect.exit(1, deploy(row[1], "-y"))
        assert.is_truthy(complaint:find(row[2], 1, true), complaint)
        assert.is_truthy(complaint:find("nothing was sent", 1, true), complaint)
        if row[3] then assert.is_truthy(complaint:find(row[3], 1, true), complaint) end
        -- such a traceback would name no line
        assert.is_nil(complaint:find("^%[C%]: in %?"), complaint)
        assert.not_matches("moonclave/fsm.lua", complaint, 1, true)
        local printed = expect.exit(1, deploy(row[1], "--dry-run", "--json"))
        assert.matches('"deployed":false', printed, 1, true)
      end
      eval("config{ migrate_steps_max = 2000000000 }", "-y")
      assert.equal(before, hash())
    end
  )

  it("rejects a version in which recent commands from the log fail #extra", function()
    local before = hash()
    local function put(body)
      return "function fsm.commands.put(state, command)\n  " .. body .. "\nend"
    end
    -- Only init would create state.totals, and there is no migrate.
    local forgotten = app(2, put "state.totals.puts = state.totals.puts + 1")
    local code, printed, complaint = deploy(forgotten, "-y")
    assert.equal(1, code)
    assert.is_truthy(
      printed:find(
        "\ntried     the log's last 12 commands: 0 succeeded, 12 failed"
          .. "\n          ! put  12 of 12: fsm.lua:6: attempt to index a nil value "
          .. "(field 'totals')\n",
        1,
        true
      ),
      printed
    )
    assert.is_truthy(
      complaint:find(
        "nothing was sent: put fails with the new version, in 12 of 12 calls that were tried, "
          .. "where the running version succeeds: fsm.lua:6: ",
        1,
        true
      ),
      complaint
    )
    assert.not_matches("ctx.user", complaint)
    assert.matches(
      '"tried":{"commands":12,"compared":12,"differences":%[%],'
        .. '"findings":%[{"count":12,"error":"fsm.lua:6: .-"untested":%["put"%]',
      select(2, deploy(forgotten, "--dry-run", "--json"))
    )
    assert.equal(0, (deploy(forgotten, "--dry-run", "--force")))
    assert.matches(
      "\ntried     the log's last 12 commands: 12 succeeded\n",
      select(2, deploy(app(2), "--dry-run"))
    )
    assert.equal(before, hash())
  end)

  it("asks for confirmation, and does nothing without a terminal", function()
    local before = hash()
    local printed, complaint = expect.exit(2, deploy(app(2)))
    assert.matches("version   1 %-> 2\n.*state     stays as it is %(18 items, ", printed)
    assert.matches(
      "not done: it changes the app of the whole cluster; add %-%-yes to confirm",
      complaint
    )
    local nobody, _, unconfirmed = eval(("deploy %q"):format(c.app))
    assert.equal(1, nobody)
    assert.matches(
      "unconfirmed: all nodes will switch to the app in .* without a terminal: add %-y",
      unconfirmed
    )
    assert.equal(before, hash())
  end)

  it("migrates the state, and switches to the new routes and commands", function()
    local path = app(2, MIGRATE, {
      ["api.lua"] = "local api = { routes = {} }\n"
        .. 'api.routes["GET /new"] = function() return 200, "new" end\nreturn api\n',
    })
    local printed = expect.exit(0, deploy(path, "-y"))
    assert.matches("\ndeployed at index %d+: version 1 %-> 2 %(app %x+%)\n$", printed)
    assert.same(
      { 0, '{ ttl = 0, value = "v1" }\n' },
      { (eval 'get{ key = "k01" }'), (select(2, eval 'get{ key = "k01" }')) }
    )
    cluster.run(function()
      assert.equal("new", c:http("n1", "GET", "/new").body)
      assert.equal(404, c:http("n1", "GET", "/old").status)
    end)
    assert.equal(1, (eval 'command.put{ key = "a" }'))
    assert.matches("there is nothing to do", select(2, deploy(path, "-y")))
  end)

  it(
    "rolls back only with an fsm.rollback, and asks if that does not undo the migration",
    function()
      local function cents(undo)
        return app(
          3,
          ([[
function fsm.migrate(state) state.flat.one = state.flat.one * 100 return state end
fsm.rollback = { [3] = %s }]]):format(undo)
        )
      end
      local function one() return tonumber((select(2, eval "state.flat.one"))) end
      local older = app(2, "fsm.rollback = { [2] = function(state) return state end }")
      expect.exit(0, deploy(cents "nil", "-y"))
      for _, flag in ipairs { "--force", "--skip-dry-run", "--keep-data" } do
        local _, complaint = expect.exit(1, deploy(older, "-y", flag))
        assert.matches("the newer app has no fsm.rollback[3]", complaint, 1, true)
      end
      expect.exit(0, deploy(cents "function(state) return state end", "-y"))
      local _, question = expect.exit(2, deploy(older, "--show-calls"))
      assert.matches(
        "again would change 1 item, first flat.one 100 -> 10000",
        question,
        1,
        true
      )
      local sound =
        cents "function(state) state.flat.one = state.flat.one // 100 return state end"
      expect.exit(0, deploy(sound, "-y"))
      local printed = expect.exit(0, deploy(older, "-y"))
      assert.matches("\nversion   3 %-> 2, a rollback\n", printed)
      assert.not_matches("upgrading again", printed)
      assert.equal(1, one())
    end
  )

  it("skips the trial with --skip-dry-run, and leaves the checks to the cluster", function()
    local back = app(1)
    local broken = app(3, "nonsense(")
    local code, _, complaint = deploy(broken, "--skip-dry-run", "-y")
    assert.equal(1, code)
    assert.matches("the app does not load, nothing was sent: fsm%.lua:6: ", complaint)
    local raises = app(3, "function fsm.migrate() error 'not here' end")
    code, _, complaint = deploy(raises, "--skip-dry-run", "-y") -- found by the cluster itself
    assert.equal(1, code)
    assert.matches(
      "the app is rejected, nothing has changed: migrate from version 2: fsm%.lua:5: not here",
      complaint
    )
    local done, printed = deploy(back, "--skip-dry-run", "--yes", "--json")
    assert.equal(0, done)
    assert.matches('"deployed":true.*"index":%d+.*"version":{"from":2,"to":1}', printed)

    -- That rollback was not checked. A forced deploy clears its record for the tests below.
    local again = app(2, "fsm.rollback = { [2] = function(state) return state end }")
    expect.exit(1, deploy(again, "-y"))
    expect.exit(0, deploy(again, "-y", "--force"))
    expect.exit(0, deploy(back, "-y"))
  end)

  it("checks all pending timers, and tries some of them #extra", function()
    local LATER = [[
function fsm.commands.later(_, _, ctx) for i = 1, 50 do ctx.after(1e9, "%s", { who = i }) end end
function fsm.commands.%s(_, command, ctx) assert(ctx.timer and ctx.due == ctx.time) return %s end
fsm.commands.later = %s]]
    local function version(name, result) return app(1, LATER:format(name, name, result, "nil")) end
    expect.exit(
      0,
      deploy(app(1, LATER:format("remind", "remind", "1", "fsm.commands.later")), "-y")
    )
    expect.exit(0, eval "command.later{}")
    local renamed = version("notify", "1")
    for _, flag in ipairs { "--force", "--skip-dry-run" } do
      local _, complaint = expect.exit(1, deploy(renamed, "-y", flag))
      assert.matches("50 of the pending timers cannot run.*no command 'remind'", complaint)
    end
    local printed, complaint =
      expect.exit(1, deploy(version("remind", "command.user.id"), "-y"))
    assert.matches("\n +! remind  10 of 10: fsm.lua:6: attempt to index", printed)
    assert.matches("pending timers of remind fail only with the new version", complaint)
    printed = expect.exit(0, deploy(version("remind", "command.who + 1"), "-y"))
    assert.matches("\ntimers    50 pending; 10 tried: none breaks\n", printed)
    printed = expect.exit(0, deploy(renamed, "-y", "--keep-data"))
    assert.matches("\ntimers    50 pending; 10 tried\n +! remind  10 of 10", printed)
  end)

  it("is rejected if somebody else has deployed since the dry run", function()
    local bundle = require "moonclave.fsmcore".bundle(app(7))
    local before = hash()
    local client = require "moonclave".connect { addresses = { address } }
    local result, err =
      client:admin("deploy", { bundle = bundle, replaces = ("%016x"):format(12) })
    client:close()
    assert.is_nil(result)
    assert.equal("conflict", err.code)
    assert.matches("meant to follow the app 000000000000000c", err.message)
    assert.equal(before, hash())
  end)

  it("reports an api.lua that fails after its trial, and is available in the REPL", function()
    local api =
      "if require 'moonclave.cluster'.status().app.hash ~= %q then error 'no api' end return {}"
    local broken = app(8, nil, { ["api.lua"] = api:format(hash()) })
    for _, outcome in ipairs { "deployed at index", "runs this app already" } do
      local code, printed = deploy(broken, "--force", "-y")
      assert.equal(1, code, printed)
      assert.matches(outcome .. ".*\nn%d cannot load api.lua: api.lua:1: no api\n", printed)
    end
    assert.equal(3, (run("health", "--addr", address)))
    local path = app(9, "function fsm.commands.fresh() return 'yes' end")
    local code, printed = run(
      "repl",
      address,
      "-y",
      "-e",
      ("deploy(%q, { dry_run = true })"):format(path),
      "-e",
      ("deploy %q"):format(path),
      "-e",
      "fresh{}"
    )
    assert.equal(0, code)
    assert.matches(
      "dry run: nothing has changed\n.*deployed at index %d+: version 8 %-> 9 %(app %x+%)\n.*yes\n",
      printed
    )
    code, printed = run("repl", address, "-y", "--json", "-e", ("deploy %q"):format(c.app))
    assert.equal(1, code) -- version 1 does not follow 9
    assert.matches('"deployed":false', printed, 1, true)
  end)

  -- While its Lua state closes, luv runs callbacks on the thread that loaded it. That is a
  -- handler's coroutine, which has been collected by then.
  it(
    "repeatedly replaces an app whose handlers have left luv timers and sockets open",
    function()
      local files = {
        ["api.lua"] = [[
      local api, kept = { routes = {} }, {}
      api.routes["GET /open"] = function()
        local uv = require "luv"
        for _ = 1, 20 do uv.new_timer():start(10, 10, function() end) end
        local socket = uv.new_tcp()
        socket:bind("127.0.0.1", 0)
        socket:listen(8, function() end)
        error "its thread is not used again"
      end
      api.routes["GET /reuse"] = function()
        collectgarbage()
        collectgarbage()
        for i = 1, 3000 do kept[i] = ("\255"):rep(100 + i % 200) .. i end
        return 200, #kept
      end
      return api]],
      }
      cluster.run(function()
        for version = 20, 22 do
          local code, _, complaint = deploy(app(version, nil, files), "-y")
          assert.same({ 0, "" }, { code, complaint })
          assert.equal(500, c:http("n1", "GET", "/open").status)
          assert.equal("3000", c:http("n1", "GET", "/reuse").body)
        end
        assert.matches("^" .. c.nodes.n1.id, (select(2, eval "status().id"):gsub('"', "")))
      end)
    end
  )
end)
