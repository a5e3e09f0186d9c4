-- `moonclave check`: which mistakes it finds, where it locates them, and which code it accepts.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local folder = shell.folder()

-- Writes the app's files, and returns the exit code of check and its lines without the access
-- rules. `environment`: a list of NAME=VALUE.
local function check(files, flags, environment)
  shell.must("rm -rf '%s/app' && mkdir '%s/app'", folder.path, folder.path)
  for path, text in pairs(files) do
    shell.write(folder.path .. "/app/" .. path, text)
  end
  local code, text = shell.run(
    "cd '%s' && env %s '%s' check app %s",
    folder.path,
    table.concat(environment or {}, " "),
    shell.program,
    flags or "--entries 0"
  )
  text = shell.without_access(text)
  return code, shell.lines(text), text
end

-- Returns a state machine with `body` as its command. The body begins in line 1.
local function machine(body, before)
  return ([[%slocal function run(state, command, ctx) %s end
local function init() return { list = {}, items = {} } end
return { init = init, commands = { run = run } }]]):format(before or "", body)
end

describe("moonclave check", function()
  teardown(function() folder.remove() end)

  it("accepts a repeating timer that reads a row", function()
    local app = [[return {
      sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } },
      commands = { tick = function(_, _, ctx)
        ctx.after(2000, "tick", {})
        ctx.sql.get("t", { id = 1 })
      end } }]]
    local code, _, text = check({ ["fsm.lua"] = app }, "--entries 300")
    assert.equal(0, code, text)
  end)

  it(
    "accepts an app without commands and queries, unless sim.lua is meant to test it",
    function()
      local app = {
        ["fsm.lua"] = [[return { commands = {},
        sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } } }]],
      }
      expect.exit(0, check(app, "--entries 9"))
      app["sim.lua"] = "return {}"
      assert.matches("no queries to call", expect.exit(1, check(app, "--entries 9"))[1])
    end
  )

  it("finds a misspelled field in each function of policy.lua", function()
    for _, policy in ipairs {
      "return { admit = function(server)\nreturn server.labls.zone end }",
      "return { plan = function(view)\nreturn view.learners[1].labls.zone end }",
    } do
      local code, lines = check { ["fsm.lua"] = machine "", ["policy.lua"] = policy }
      assert.same(
        { 1, "app/policy.lua:2: a member has no field `labls` [raises]" },
        { code, lines[1] }
      )
    end
  end)

  it("finds a module that a command requires too late, whatever its arguments", function()
    local app = { ["fsm.lua"] = machine "return require('oth' .. 'er')" }
    local lines = expect.exit(1, check(app, "--entries 9"))
    assert.matches("^app/fsm.lua:1: module 'other' was not loaded.*%[not there%]$", lines[1])
  end)

  it("finds an update that clears an expiry, unless the function takes care of it", function()
    local ADD, EXPIRE = "t[k] = (t[k] or 0) + 1 ", "expire(state.items, k, ctx.time + 9) "
    for body, is_found in pairs {
      [ADD .. "if t[k] == 1 then " .. EXPIRE .. "end"] = true,
      ["if t[k] then t[k] = t[k] + 1 else t[k] = 1 " .. EXPIRE .. "end"] = true,
      [EXPIRE .. "local n = t[k] state.items[k] = 1 + n"] = true,
      [ADD] = false,
      ["if k then " .. ADD .. "end " .. EXPIRE] = false,
      ["local old = expires(t, k) " .. ADD .. "if old then expire(t, k, old) end"] = false,
      [EXPIRE .. "t[k].n = t[k].n + 1 state.list[k] = state.list[k] + 1"] = false,
    } do
      local _, _, text = check { ["fsm.lua"] = machine("local t, k = state.items, 1 " .. body) }
      assert.equal(
        is_found,
        text:find "fsm.lua:1: this assignment clears the expiry" ~= nil,
        body
      )
    end
  end)

  it("finds code that expects nil and an error from a call that raises", function()
    local lines = expect.exit(
      1,
      check {
        ["fsm.lua"] = [[local fsm = require "moonclave.fsm" { version = 1 }
        local jobs = fsm.use("jobs", require "moonclave.queue")
        function fsm.commands.a() assert(jobs.push {}) end
        function fsm.commands.b() local _, err = fsm.command "a" return err end
        function fsm.commands.c() return assert(jobs.take {}, "idle").id, assert(jobs.take {}.id) end
        function fsm.commands.d() local ok, err = moonclave.try(jobs.push, {}) return ok or err end
        return fsm]],
        ["api.lua"] = [[local c, routes = require "moonclave.cluster", {}
        routes["GET /a"] = function() return 200, assert(c.command "a") end
        routes["GET /b"] = function() for _, err in c.live "jobs.counts" do error(err) end end
        routes["GET /c"] = function(r) local a, b = c.command "a", assert(r:json()) return a, b end
        return { routes = routes }]],
      }
    )
    assert.matches("^app/api.lua:2: c.command raises .* remove `assert` %[call%]$", lines[1])
    assert.matches("^app/api.lua:3: c.live returns one value", lines[2])
    assert.matches("^app/fsm.lua:3: jobs.push raises", lines[3])
    assert.matches("^app/fsm.lua:4: fsm.command returns one value.*moonclave.try", lines[4])
    assert.matches("4 findings", lines[#lines])
  end)

  it("finds names that the declarations and the shipped modules lack", function()
    local lines = expect.exit(
      1,
      check {
        ["fsm.lua"] = [[local fsm = require "moonclave.fsm" { version = 1 }
        local flows = fsm.use("flows", require "moonclave.workflows")
        function flows.define.ask(flow) return flow:wait "decision" end
        fsm.declare.buy = { arguments = { coupon = "string?" } }
        function fsm.commands.buy(_, args) args.id = 1 return { args.id, args.coupon, args.cupon } end
        function fsm.commands.a(_, args) flows.signal { id = args.id, name = "decison" } end
        function fsm.commands.b(_, args) flows.signal { id = args.id, name = "decision" } end
        return fsm]],
        ["api.lua"] = [[local crypto, routes = require "moonclave.crypto", {}
        routes["GET /a"] = function() return 200, crypto.token() .. crypto.random_bytes(8) end
        routes["POST /b/:id"] = { body = { kind = "string" }, handler = function(r)
          return 200, { r.data.kind, r.params.id, r.query.free, r.data.knid, r.params.di } end }
        return { routes = routes }]],
      }
    )
    assert.matches(
      "^app/api.lua:2: moonclave.crypto has no `random_bytes`.* random, ",
      lines[1]
    )
    assert.matches("^app/api.lua:4: `knid` is always nil.*: it has kind", lines[2])
    assert.matches("^app/api.lua:4: `di` is always nil", lines[3])
    assert.matches("^app/fsm.lua:5: `cupon` is always nil.*: it has coupon", lines[4])
    assert.matches("^app/fsm.lua:6: no workflow waits for .*`decison`", lines[5])
    assert.equal(6, #lines)
  end)

  it("finds names that the global `moonclave` and the pure modules lack", function()
    local lines = expect.exit(
      1,
      check {
        ["fsm.lua"] = [[local fsm = require "moonclave.fsm" { version = 1 }
        function fsm.queries.a() return moonclave.try(tostring, 1) or moonclave.nap() end
        return fsm]],
        ["api.lua"] = [[local json, routes = require "moonclave.json", {}
        routes["GET /a"] = function() moonclave.sleep(1) return 200, moonclave.time_ms() end
        routes["GET /b"] = function() return 200, json.parse(json.encode(moonclave.null)) end
        routes["GET /c"] = function(moonclave) return 200, moonclave.path end
        return { routes = routes }]],
      }
    )
    assert.matches("^app/api.lua:2: moonclave has no `sleep`: it has .*time_ms", lines[1])
    assert.matches("^app/api.lua:3: moonclave.json has no `parse`: it has decode", lines[2])
    assert.matches("^app/fsm.lua:2: moonclave.nap does not exist", lines[3])
    assert.equal(4, #lines)
  end)

  local function check_api(api)
    return check {
      ["fsm.lua"] = [[local fsm = require "moonclave.fsm" { version = 1 }
      fsm.declare.redeem = { arguments = { changes = { push = "boolean?" }, free = "any?" } }
      function fsm.commands.redeem(_, args) return { args.changes.push, args.free and 1 } end
      function fsm.queries.card() return 1 end
      return fsm]],
      ["api.lua"] = 'local cluster, routes = require "moonclave.cluster", {}\n'
        .. api
        .. "\nreturn { routes = routes }",
    }
  end

  it("finds a handler's call of a command or query that the app lacks", function()
    local lines = expect.exit(
      1,
      check_api [[routes["POST /a"] = function(r) moonclave.try(cluster.command, "redem", {})
        pcall(cluster.query, "crad")
        cluster.command "card"
        cluster.command "redeem" cluster.query "card" cluster.command(r.body) end]]
    )
    assert.matches(
      "^app/api.lua:2: the app has no command `redem`: did you mean redeem",
      lines[1]
    )
    assert.matches("^app/api.lua:3: the app has no query `crad`: did you mean card", lines[2])
    assert.matches("^app/api.lua:4: the app has no command `card`", lines[3])
    assert.equal(4, #lines)
  end)

  -- Returns the unknown commands that check finds, as "FILE NAME". `in_module` is the body of a
  -- module's command.
  local function unknown_commands(in_app, in_module)
    local _, _, text = check {
      ["fsm.lua"] = ([[local fsm = require "moonclave.fsm" { version = 1 }
        fsm.use("poll", require "poll")
        for name in ("expire"):gmatch ".+" do fsm.commands[name] = function() end end
        %s
        return fsm]]):format(in_app),
      ["poll.lua"] = ([[return function(_, options)
        local commands = {}
        for name in ("close"):gmatch ".+" do commands[name] = function() end end
        if options.sweeps then function commands.sweep() end end
        function commands.open(state, _, ctx) %s end
        return { commands = commands } end]]):format(in_module or ""),
    }
    assert.not_matches("%[loading%]", text)
    local found = {}
    for file, name in text:gmatch "(%a+)%.lua:%d+: the app has no command `(.-)`" do
      found[#found + 1] = file .. " " .. name
    end
    return table.concat(found, ", ")
  end

  it(
    "finds a misspelled command of a timer, in code that never runs",
    function()
      assert.equal(
        "fsm a, fsm b, fsm c, fsm d, fsm e, fsm f, fsm close, "
          .. "fsm h, fsm i, fsm j, poll clos",
        unknown_commands(
          [[local NAME, pages = "d", {}
        function pages.after() end
        function fsm.commands.run(state, _, c)
          c.after(1, "a") c.at(math.max(c.time, 1), "b", {}) pcall(c.every, 1, "c")
          local after = c.after
          after(1, NAME) after(1, state.x and "e" or "f") after(1, "close")
        end
        function fsm.migrate(_, _, context) context.after(1, "h") end
        local function arm(ctx, world) ctx.after(1, "i") world.ctx.after(1, "j") end]],
          'ctx.after(1, "clos")'
        )
      )
    end
  )

  it(
    "accepts the timers of modules, computed names, and other functions named `at`",
    function()
      assert.equal(
        "",
        unknown_commands(
          [[local clock = { at = function() end }
        local function show(ctx) ctx.at(1, "noon") end
        function fsm.commands.run(state, args, ctx)
          ctx.after(1, "expire") ctx.after(1, "poll.close") ctx.after(1, "ex" .. args.rest)
          local name = "none"
          name = args.name
          ctx.after(1, name) ctx.after(1, state.x == "y" and "expire" or name)
          if fsm.has "extra" then ctx.after(1, "extra") end
          if fsm.commands.option then ctx.after(1, "option") end
          local chosen = state.x and "expire" or "nothing"
          if chosen ~= "nothing" then ctx.after(1, chosen) end
          ctx.after(1, "later") -- check: ignore
          clock.at(1, "noon") args.every(1, "day") show(clock)
          do local ctx = clock ctx.at(1, "noon") end
        end
        fsm.use("inline", { commands = { tick = function(_, _, ctx) ctx.after(1, "tick") end } })]],
          'ctx.after(1, "close") if options.sweeps then ctx.every(1, "sweep") end'
        )
      )
    end
  )

  it("finds a name that a nested record lacks, also through a local variable", function()
    local lines = expect.exit(
      1,
      check_api [[local function show(value) return value end
      routes["POST /a"] = { body = { object = { amount = "integer" }, free = "any" },
        handler = function(r) local object = r.data.object
          r.data.object.added = 1
          return 200, { object.amount, object.added, r.data.free.a.b, show(object.ammount) } end }]]
    )
    assert.matches("^app/api.lua:6: `ammount` is always nil.*: it has amount", lines[1])
    assert.equal(2, #lines)
    lines = expect.exit(
      1,
      check {
        ["fsm.lua"] = [[local fsm, types = require "moonclave.fsm" {}, require "moonclave.types"
        fsm.declare.a = { arguments = { changes = types.patch { push = "boolean" } } }
        function fsm.commands.a(_, args) return args.changes.psuh end
        return fsm]],
      }
    )
    assert.matches("^app/fsm.lua:3: `psuh` is always nil.*: it has push", lines[1])
  end)

  it("finds a request header that is read with capital letters", function()
    local route = 'routes["GET /a"] = function(r) return 200, r.headers["%s"] end'
    local lines = expect.exit(1, check_api(route:format "X-Event"))
    assert.matches("^app/api.lua:2: `X%-Event` is always nil.*write `x%-event`", lines[1])
    expect.exit(0, check_api(route:format "x-event"))
  end)

  it("notes a route that allows a larger body than the nodes' settings", function()
    local function lines_for(mib, comment, flags)
      local api = [[return { routes = { ["PUT /a"] = { limits = { body_bytes = %d << 20 },
        handler = function() end } } } -- %s]]
      local files = { ["fsm.lua"] = machine "", ["api.lua"] = api:format(mib, comment) }
      return expect.exit(0, check(files, flags))
    end
    local lines = lines_for(64)
    assert.matches("^app/api.lua:2: note: PUT /a .* 2097152 bytes .* entry_bytes_max", lines[1])
    assert.matches("8388608 bytes .* http_body_bytes_max .*%[body%]$", lines[2])
    assert.same({ 2, 1 }, { #lines_for(3), #lines_for(2) })
    assert.equal(1, #lines_for(64, "check: ignore"))
    shell.write(folder.path .. "/node.lua", "return { entry_bytes_max = 3 << 20 }")
    assert.equal(1, #lines_for(3, "", "--entries 0 --config node.lua"))
  end)

  it("finds a PATCH route whose body should be a patch", function()
    local route = 'routes["PATCH /a"] = { body = %s, handler = function() return 204 end }'
    for _, body in ipairs { '{ a = "string?" }', '{ a = { type = "integer", default = 1 } }' } do
      local lines = expect.exit(1, check_api(route:format(body)))
      assert.matches("^app/api.lua:2: .*`a`.*types%.patch", lines[1])
      expect.exit(0, check_api(route:format('require "moonclave.types".patch ' .. body)))
    end
    expect.exit(0, check_api(route:format '{ a = "string" }'))
  end)

  it("makes up times, and finds a query without arguments that always fails", function()
    local app = [[local fsm = require "moonclave.fsm" { version = 1 }
      fsm.declare.open = { access = "write", arguments = { closes = "integer" } }
      function fsm.commands.open(_, args, ctx) ctx.at(args.closes, "open", args) end
      function fsm.queries.overdue(state) return %s end
      return fsm]]
    expect.exit(0, check({ ["fsm.lua"] = app:format "state.a" }, "--entries 200"))
    local lines =
      expect.exit(1, check({ ["fsm.lua"] = app:format "state.a.b" }, "--entries 200"))
    assert.matches("^app/fsm.lua:4: every query overdue fails", lines[1])
  end)

  it("finds a type that is a table with options beside it", function()
    local function declaring(declared)
      return check {
        ["fsm.lua"] = ([[local fsm, types = require "moonclave.fsm" {}, require "moonclave.types"
        fsm.declare.a = { arguments = { b = %s } }
        function fsm.commands.a() end
        return fsm]]):format(declared),
      }
    end
    for _, declared in ipairs {
      '{ type = { n = "integer?" }, default = {} }',
      'types.optional { type = types.list "string", default = {} }',
      '{ type = types.list "string", max = 3 }',
    } do
      assert.matches("write types.record", expect.exit(1, declaring(declared))[1])
    end
    expect.exit(0, declaring 'types.record({ n = "integer?" }, { default = {} })')
    expect.exit(0, declaring '{ type = { type = "string" }, default = "any", min = "integer" }')
  end)

  it("finds an invalid result of policy.lua", function()
    local policy = "return { plan = function() return 1 end }"
    local lines = expect.exit(1, check { ["fsm.lua"] = machine "", ["policy.lua"] = policy })
    assert.matches("^app/policy.lua:1: plan must return a table", lines[1])
  end)

  it("accepts a policy that relies on labels of the real members", function()
    local policy = "return { admit = function(member) return #member.labels.rack > 1 end }"
    assert.equal(0, (check { ["fsm.lua"] = machine "", ["policy.lua"] = policy }))
  end)

  it("notes a result that is an array in one call and an object in another", function()
    local app = [[
      local function toggle(state) state.on = not state.on end
      local function users(state)
        local online = %s
        if state.on then online.ann = true end
        return { { online = online } }
      end
      return { commands = { toggle = toggle }, queries = { users = users } }]]
    local code, lines = check({ ["fsm.lua"] = app:format "{}" }, "--entries 20")
    assert.same({
      0,
      "app/fsm.lua: note: users: result[].online is a JSON array in one call and an object in "
        .. "another: make it with moonclave.object {} or moonclave.array {} [json type]",
    }, { code, lines[1] })
    assert.equal(
      1,
      #select(2, check({ ["fsm.lua"] = app:format "moonclave.object {}" }, "--entries 20"))
    )
  end)

  it("says how to make a list of a stored {} whose key 1 was assigned", function()
    local function first_line(empty, key, result)
      local app = [[return { declare = { open = { result = %s } }, commands = {
        open = function(state, _, ctx)
          local t = %s state.tally = t t[%s] = 0
          return { tally = t }
        end } }]]
      return select(2, check({ ["fsm.lua"] = app:format(result, empty, key) }, "--entries 9"))[1]
    end
    for _, result in ipairs { "nil", '{ tally = "any" }' } do
      assert.matches(
        "note: open: result.tally reaches clients as a JSON object .* moonclave.array {}",
        first_line("{}", 1, result)
      )
    end
    assert.matches(
      "must be a list, .* create a list with moonclave.array {}",
      first_line("{}", 1, '{ tally = "list" }')
    )
    assert.matches("^check: ", first_line("moonclave.array {}", 1))
    assert.matches("^check: ", first_line("{}", "#t + 1"))
    assert.matches("^check: ", first_line("{}", "ctx.new_id()"))
    assert.matches("^check: ", first_line("{}", 1, '{ tally = "map" }'))
  end)

  it("does not take the arguments of a SELECT for its result", function()
    local code, lines = check({
      ["fsm.lua"] = [[return { commands = { pass = function() end },
        declare = { echo = { arguments = { n = "integer?" } } },
        sql = { tables = { t = { columns = { n = "integer" }, key = { "n" } } },
          queries = { echo = "SELECT n FROM t WHERE n = :n" } } }]],
    }, "--entries 50")
    assert.same({ 0, 1 }, { code, #lines }, lines[1])
  end)

  it("finds an argument that a function of the program would ignore", function()
    local code, _, text = check {
      ["fsm.lua"] = machine [[ctx.sql.delete("t", {}, "all", { limit = 1 })
        ctx.sql.get("t", {}, { columns = { "a" } })
        ctx.sql.put("t", {}, command.options)
        local sql, more = ctx.sql, { keep_ms = 1 } sql.insert("t", {}, more)
        pcall(ctx.sql.update, "t", {}, {}, { upsert = true })
        expire(state.items, 1, ctx.time, { renew = true })
        ctx.after(1, "run", {}, { key = "a" })
        require "moonclave.types".optional("integer", { default = 1 })
        ctx.sql.delete("t", {}, { from = 1 }) ctx.sql.get("t", next(command)) log(1, {}, {})
        command.sql.get("t", {}, {}) ctx.sql.get("t", {}, nil)
        local function expire() end expire(1, 2, 3, {})
        ctx.sql.get("t", {}, {}) -- check: ignore
      ]],
      ["api.lua"] = 'require "moonclave.crypto".token(64) return {}',
    }
    local found = {}
    for place, name in text:gmatch "app/(%S+): ([%w.]+)%b() takes no further argument" do
      found[#found + 1] = place .. " " .. name
    end
    assert.equal(1, code)
    assert.same({
      "api.lua:1 crypto.token",
      "fsm.lua:1 ctx.sql.delete",
      "fsm.lua:2 ctx.sql.get",
      "fsm.lua:3 ctx.sql.put",
      "fsm.lua:4 ctx.sql.insert",
      "fsm.lua:5 ctx.sql.update",
      "fsm.lua:6 expire",
      "fsm.lua:7 ctx.after",
      "fsm.lua:8 types.optional",
    }, found)
  end)

  it("notes a mistyped action, but not one whose worker may be elsewhere", function()
    local fsm = require "support.units.workflows".source(
      'function flows.define.a(f) f:call("mail", nil, { irreversible = true })\n'
        .. 'f:call("charge", nil, { irreversible = true }) end'
    )
    local api = "local api = { actions = {} } function api.actions.%s() end return api"
    local code, lines = check { ["fsm.lua"] = fsm, ["api.lua"] = api:format "chrage" }
    assert.same({
      0,
      2,
      "app/fsm.lua:2: note: api.actions has no `charge`, and nothing calls its `chrage`: correct "
        .. "the name [action]",
    }, { code, #lines, lines[1] })
    assert.equal(1, #select(2, check { ["fsm.lua"] = fsm, ["api.lua"] = api:format "charge" }))
  end)

  it("notes options for an action that no workflow calls", function()
    local function lines_for(actions)
      local fsm = require "support.units.workflows".source(
        'function flows.define.a(f) f:call("charge", 1, { compensation = "refund" }) end',
        "{ actions = {\n" .. actions .. "\n} }"
      )
      return expect.exit(0, check { ["fsm.lua"] = fsm })
    end
    assert.equal(
      "app/fsm.lua:2: note: the option `actions` names `chrage`, which no workflow calls: did you "
        .. "mean `charge`? [action]",
      lines_for("chrage = { attempts = 1 }")[1]
    )
    assert.equal(1, #lines_for "charge = { attempts = 1 }, refund = { attempts = 1 }")
    assert.equal(1, #lines_for "computed = { attempts = 1 } -- check: ignore")
  end)

  it("notes a name that is both a command and an action", function()
    local fsm = require "support.units.workflows".source "\nfunction fsm.commands.refund() end"
    local api = "local function run() end return { actions = { %s = run } }"
    local lines = expect.exit(0, check { ["fsm.lua"] = fsm, ["api.lua"] = api:format "refund" })
    assert.matches("^app/fsm.lua:2: note: `refund` is both a command and an action", lines[1])
    assert.equal(1, #select(2, check { ["fsm.lua"] = fsm, ["api.lua"] = api:format "repay" }))
  end)

  it("notes a pcall around a step of a workflow, and no other pcall", function()
    local fsm =
      require "support.units.workflows".source [[local function pay(flow) pcall(flow.now, flow) end
      function flows.define.a(f, order)
        pcall(f.call, f, "charge", nil, { irreversible = true })
        xpcall(function() f:call("charge", nil, { irreversible = true }) end, tostring)
        pcall(pay, f)
        local function both() f:all { function() pay(f) end } end
        pcall(function() both() end)
        pcall(function() return order.name:upper() .. f.id end)
        moonclave.try(function() f:call("charge", pcall(tonumber, order), { irreversible = true }) end)
        pcall(pay, f) -- check: ignore
      end
      pcall(function() return function(flow) flow:sleep(1) end end)]]
    local code, lines = check { ["fsm.lua"] = fsm }
    local noted = {}
    for _, line in ipairs(lines) do
      for number in
        (line:match ".*: note: `x?pcall` .*`moonclave.try`.*" or ""):gmatch "lua:(%d+)"
      do
        noted[#noted + 1] = tonumber(number)
      end
    end
    table.sort(noted)
    assert.same({ 0, { 1, 3, 4, 5, 7 } }, { code, noted })
  end)

  it("notes a compensation that is neither a command nor an action", function()
    local fsm = require "support.units.workflows".source [[
      function flows.define.a(f) f:add_compensation "relaese"
        f:call("charge", 1, { compensation = "refnud" })
        f:call("charge", 1, { compensation = { attempts = 2, name = "give_back" } })
        f:call("charge", 1, { compensation = "elsewhere" }) -- check: ignore
        f:call("charge", 1, { compensation = "refund" })
        f:call("charge", 1, { compensation = "release" })
      end
      fsm.declare.release = { access = "internal" }
      function fsm.commands.release() end]]
    local api = "return { actions = { refund = function() end } }"
    local _, lines = check { ["fsm.lua"] = fsm, ["api.lua"] = api }
    assert.matches(":1: .*no command or action `relaese`, .* `release`", lines[1])
    assert.matches(":2: .* `refnud`, .* `refund`", lines[2])
    assert.matches(":3: .* `give_back`, .* define it", lines[3])
    assert.equal(4, #lines)
    assert.equal(2, #select(2, check { ["fsm.lua"] = fsm })) -- All its workers are external.
  end)

  it("rejects an invalid SELECT, and notes one that scans a whole table", function()
    local TYPES = { index = "integer", number = "integer", at = "integer", keys = "string" }
    local function arguments_of(statement)
      local fields = {}
      for name in statement:gmatch ":(%a+)" do
        fields[#fields + 1] = TYPES[name] and ("%s = %q"):format(name, TYPES[name])
      end
      return "{ " .. table.concat(fields, ", ") .. " }"
    end
    local function findings(statement, arguments)
      local code, lines = check {
        ["fsm.lua"] = ([=[return { commands = {}, declare = { q = { arguments = %s } }, sql = { queries = {
        q = [[%s]] },
        tables = { t = { columns = { k = "string", v = "integer", at = "integer" }, key = { "k" },
          indexes = { { "at" } } }, log = { columns = { v = "integer" }, key = { "v" },
          indexes = { { "_index", "_number" } } } } } }]=]):format(arguments, statement),
      }
      return code, #lines > 1 and lines[1] or nil
    end
    for statement, text in pairs {
      ["SELEKT 1"] = 'near "SELEKT": syntax error',
      ["SELECT nope FROM t"] = "no such column: nope",
      ['SELECT "nope" FROM t'] = "no such column: ",
      ["DELETE FROM t"] = "only SELECT is allowed",
      ["SELECT 1; SELECT 2"] = "give one statement",
      ["SELECT k FROM t NATURAL JOIN t AS u"] = "NATURAL JOIN is not supported",
      ["SELECT 'a' FROM t natural left join t AS u"] = "NATURAL JOIN is not supported",
      ["SELECT 'a natural join', nope FROM t"] = "no such column: nope",
      ["SELECT * FROM t EXCEPT SELECT * FROM t"] = "SELECT * cannot be combined with UNION",
      ["SELECT k FROM (SELECT t.* FROM t UNION SELECT * FROM t)"] = "SELECT * cannot be combined",
      ["SELECT k /* it's */ FROM t NATURAL/**/JOIN t AS u"] = "NATURAL JOIN is not supported",
      ["SELECT * FROM t ORDER BY k, (2) DESC"] = "SELECT * cannot be ordered or grouped by",
      ["SELECT k, k FROM t"] = "two columns of the result are named k",
    } do
      local code, line = findings(statement)
      assert.equal(1, code, statement)
      assert.matches("app/fsm.lua:2: sql.queries.q: " .. text, line, 1, true)
    end
    for _, statement in ipairs {
      "SELECT k FROM t WHERE v = 1 ORDER BY k LIMIT 1",
      "SELECT count(*) FROM t",
      "SELECT k FROM t ORDER BY v LIMIT 1",
    } do
      local code, line = findings(statement)
      assert.equal(0, code)
      assert.matches("note: sql.queries.q: it reads all of t,", line, 1, true)
    end
    for _, statement in ipairs {
      "SELECT v FROM t WHERE k = :user",
      "SELECT v FROM t ORDER BY at DESC LIMIT 5",
      "SELECT _index FROM t WHERE k = '_index'",
      "SELECT v FROM log WHERE (_index, _number) > (:index, :number) ORDER BY _index, "
        .. "_number LIMIT 9",
      "SELECT 1",
      "SELECT count(*), 2 * 3 UNION SELECT 1, 2 ORDER BY 2",
      "SELECT * FROM t WHERE k = 'a' ORDER BY 2 * v LIMIT 1, 2",
      "WITH u AS (SELECT 1 UNION SELECT 2) SELECT * FROM u",
      "SELECT * FROM (SELECT v FROM t WHERE at < :at ORDER BY at DESC LIMIT 5) ORDER BY v",
      "SELECT v FROM t WHERE k IN (SELECT value FROM json_each(:keys))",
    } do
      assert.same({ 0 }, { findings(statement, arguments_of(statement)) }, statement)
    end
    for _, clause in ipairs { "ORDER BY _index LIMIT 1", 'WHERE at = 1 AND "_INDEX" > 5' } do
      local _, line = findings("SELECT v FROM t " .. clause)
      assert.matches("note: .* by _index, for which t has no index", line)
    end
    for _, statement in ipairs { "SELECT unixepoch()", "SELECT date('now', '-1 day')" } do
      assert.same({ 0 }, { findings(statement) }, statement)
    end
    for _, clause in ipairs {
      "ORDER BY :keys",
      "order by :keys desc limit 1",
      "ORDER BY max(at, 1) DESC, :keys COLLATE NOCASE",
      "GROUP BY :keys HAVING count(*) > 1",
      "AND v IN (SELECT v FROM t WHERE k = 2 ORDER BY :keys)",
    } do
      local statement = "SELECT v FROM t WHERE k = 1 " .. clause
      local _, line = findings(statement, arguments_of(statement))
      assert.matches("note: sql.queries.q: it sorts or groups by :keys", line)
    end
    for _, clause in ipairs {
      "ORDER BY :keys = v DESC, v = :keys",
      "ORDER BY CASE :keys WHEN 'v' THEN v END",
      "ORDER BY coalesce(v, :keys, 1)",
      "ORDER BY v LIMIT 1, :number",
      "GROUP BY v UNION SELECT max(1, :number)",
    } do
      local statement = "SELECT v FROM t WHERE k = 1 " .. clause
      assert.same({ 0 }, { findings(statement, arguments_of(statement)) }, statement)
    end
    local UNITED = "SELECT %s FROM t WHERE k = 1 UNION ALL SELECT %s FROM t WHERE k = 2"
    assert.same({ 0 }, { findings(UNITED:format("k", "count(*)")) })
    local _, line = findings(UNITED:format("*", "t.*"))
    assert.matches("note: sql.queries.q: it combines SELECT * with UNION ALL", line, 1, true)
  end)

  it("prints the access rules, and notes an open command with undeclared arguments", function()
    local code, lines = check {
      ["fsm.lua"] = [[local function f() end
        return { commands = { bid = f, join = f, put = f, tick = f }, queries = { top = f, put = f },
          declare = { bid = { access = "user" }, join = { access = "public", arguments = {} },
            top = { access = "public" }, tick = { access = "internal" } } }]],
      ["api.lua"] = [[return { authenticate = function() end, routes = { ["GET /"] = print } }]],
    }
    assert.same({ 0, 2 }, { code, #lines })
    assert.matches(
      "note: every user may call `bid` with any arguments.*%[undeclared%]$",
      lines[1]
    )
    local _, text = shell.run("'%s' check '%s/app' --entries 0", shell.program, folder.path)
    assert.same({
      "access    public    join, top",
      "          user      bid",
      "          read      put (the query), GET /",
      "          write     put",
      "          internal  tick",
    }, { table.unpack(shell.lines(text), 1, 5) })
  end)

  it("locates a wrong access rule in fsm.lua, also if that file is the whole app", function()
    local _, lines = check {
      ["fsm.lua"] = [[return { commands = { a = function() end },
        declare = { a = { access = "user" } } }]],
    }
    assert.matches("^app/fsm.lua: the rule of `a` admits users", lines[1])
    local _, text = shell.run("cd '%s' && '%s' check app/fsm.lua", folder.path, shell.program)
    assert.matches("^app/fsm.lua: the rule of `a` admits users", text)
  end)

  it("notes a command of a timer or a workflow that declares no access", function()
    local files = {
      ["fsm.lua"] = [[local fsm = require "moonclave.fsm" {}
        for name in ("expire hold release tick pay"):gmatch "%a+" do fsm.commands[name] = function() end end
        fsm.declare = { tick = { access = "internal" }, pay = { access = "write" } }
        function fsm.commands.begin(_, _, ctx)
          ctx.at(math.max(ctx.time, 1), "expire")
          ctx.after(5, "expire") ctx.after(5, "tick") ctx.after(5, "pay")
        end
        function fsm.order(flow) flow:command("hold", {}, { compensation = "release" }) end
        fsm.order = nil
        return fsm]],
    }
    local code, lines = check(files)
    assert.same({ 0, 2 }, { code, #lines })
    assert.matches('5: note: .* `expire`.*access = "internal"', lines[1])
    assert.matches("2 more: hold (fsm.lua:8), release (fsm.lua:8) [access]", lines[1], 1, true)
    files["api.lua"] = 'return { access = { ["*"] = "internal" } }'
    assert.equal(1, #select(2, check(files)))
  end)

  it("shortens a long list of access rules only if its names need a token", function()
    local function text_of(rule)
      local rules = { commands = {}, queries = {}, routes = {} }
      for i = 101, 200 do
        rules.commands["c" .. i] = rule
      end
      return table.concat(require "moonclave.cli.check.bundle.access".lines(rules), "\n")
    end
    assert.matches("c130,%s+and 70 more", text_of "write")
    assert.equal(100, select(2, text_of("user"):gsub("c%d+", "")))
  end)

  it("has no findings for the examples #extra", function()
    for app, files in pairs { ["examples/kv"] = "3 files", ["examples/counter.lua"] = "1 file" } do
      local code, text = shell.run("'%s' check %s --entries 300", shell.program, app)
      assert.same({
        0,
        ("check: %s, 0 findings; 300 entries applied alike by three machines\n"):format(files),
      }, { code, shell.without_access(text) })
    end
  end)

  -- Each row has a command's body, the line of the finding, its rule, and words of its text.
  for _, row in ipairs {
    { "key = command.key return key", 1, "global", "key is a global here" },
    { "count = 1", 1, "global", "count is a global here" },
    { "return state.items[key]", 1, "not there", "there is no variable key here" },
    { "return key:upper()", 1, "not there", "there is no variable key here" },
    {
      "do local count = 1 end\nreturn count + 1",
      2,
      "not there",
      "there is no variable count here",
    },
    { "local m = { __lt = rawequal }", 1, "order", "define __le too" },
    { "local m = {} function m.__lt() end", 1, "order", "define __le too" },
    {
      "\n\nreturn os.time()",
      3,
      "not there",
      "os.time() is not available in a state machine: use ctx.time",
    },
    { "return os.date '!%F'", 1, "not there", "os.date without a time is not available" },
    {
      "return io.open 'x'",
      1,
      "not there",
      "io.open is not available in a state machine: a state machine touches no",
    },
    { "warn(1)", 1, "not there", "warn is not available in a state machine: use log(...)" },
    { "return math.pow(1, 2)", 1, "not there", "math.pow is not available" },
    {
      "return unpack {}",
      1,
      "not there",
      "unpack does not exist in a state machine: use table.unpack",
    },
    { "return stat or 1", 1, "not there", "stat does not exist" },
    { "return ctx.n or math.pow(1, 2)", 1, "not there", "math.pow is not available" },
    { "return coroutine.wrap(1)", 1, "not there", "coroutine.wrap is not available" },
    { "return stat.list", 1, "not there", "stat does not exist in a state machine" },
    { "return nothing", 1, "not there", "nothing does not exist in a state machine" },
    { "count_of = 1", 1, "global", "count_of is a global here" },
    { "\nfunction helper() end", 2, "global", "helper is a global here" },
    { "string.trim = 1", 1, "global", "string.trim cannot be set" },
    {
      "last = last + 1",
      2,
      "kept outside",
      "this assignment changes last",
      "local last = 0\n",
    },
    {
      "cache[1] = 2",
      2,
      "kept outside",
      "`cache[...] = ...` changes cache",
      "local cache = {}\n",
    },
    {
      "cache.a.b = 2",
      2,
      "kept outside",
      "`cache.a.b = ...` changes cache",
      "local cache = { a = {} }\n",
    },
    {
      "table.insert(cache, 1)",
      2,
      "kept outside",
      "`table.insert` changes cache",
      "local cache = {}\n",
    },
    {
      "table.sort(cache)",
      2,
      "kept outside",
      "`table.sort` changes cache",
      "local cache = {}\n",
    },
    {
      "table.move(cache, 1, 1, 2)",
      2,
      "kept outside",
      "`table.move` changes cache",
      "local cache = { 1 }\n",
    },
    {
      "local c = cache c.n = 1",
      2,
      "kept outside",
      "`c.n = ...` changes cache",
      "local cache = {}\n",
    },
    {
      "local c = cache.x or {} c.n = 1",
      2,
      "kept outside",
      "changes cache",
      "local cache = {}\n",
    },
    {
      "for _, c in pairs(cache) do c.n = 1 end",
      2,
      "kept outside",
      "changes cache",
      "local cache = {}\n",
    },
    {
      "local function f() last = 1 end f()",
      2,
      "kept outside",
      "changes last",
      "local last\n",
    },
  } do
    it(("finds the mistake in: %s"):format(row[1]:gsub("\n", " ")), function()
      local lines, text = expect.exit(1, check { ["fsm.lua"] = machine(row[1], row[5]) })
      local found
      for _, line in ipairs(lines) do
        if
          line:match "^app/fsm.lua:(%d+): " == tostring(row[2])
          and line:find(row[4], 1, true)
          and line:find("[" .. row[3] .. "]", 1, true)
        then
          found = true
        end
      end
      assert.is_true(found, text)
      assert.matches("^check: 1 file, %d+ findings?$", lines[#lines])
    end)
  end

  -- These bodies resemble mistakes, but are correct.
  for _, row in ipairs {
    {
      "state.x = 1 state.items.y = { z = 1 } table.insert(state.list, 1) table.sort(state.list)",
    },
    { "local items = state.items items.a = 1 items.b = { c = 1 } items.b.c = 2" },
    { "local item = state.items.a or {} item.n = 1 state.items.a = item" },
    { "for _, item in pairs(state.items) do item.n = 1 end" },
    { "local t = {} t.y = 1 state.x = t" },
    { "local t = {} state.x = t t = {} t.y = 1" },
    { "local t = {} t.y = 1 table.insert(t, 1) table.move(state.list, 1, 1, 1, t) return t" },
    { "local last = 0 last = last + 1 return last", "local last = 7\n" },
    {
      "return limits.most + #limits + get(limits)",
      "local limits = { most = 3 } local function get() return 1 end\n",
    },
    {
      "return step[command.kind]",
      "local step = {} for i = 1, 3 do step[i] = i end step.x = function() end\n",
    },
    {
      "return range(state.items), count(state.items), log 'x', math.floor(1.5), "
        .. "string.rep('x', 3), ctx.time",
    },
    {
      "return pairs, ipairs, next, tostring, utf8.char(65), table.unpack, setmetatable, "
        .. "moonclave.object {}",
    },
    { "local m = { __lt = rawequal, __le = rawequal } return math.sin(2 ^ 0.3)" },
    {
      "return range(state), nth(state, 1), rank(state, 1), unkey(key 'a'), pcall(key, 1)",
      "local nth = at\n",
    },
    { "return #{ 1, nil, 3 }, table.unpack { nil, 2 }" },
    { "local m = {} setmetatable({}, m) m.__mode = 'k'" },
    { "return '2 ^ 3', [[os.time()]] -- x ^ y\n" },
    { "goto done ::done:: return 1 << 2 | 3 // 2 ~ 1" },
    { "return os.date('!%F', os.time { year = 2031, month = 5, day = 17 })" },
    { "return os.time() -- check: ignore\n" },
  } do
    it(("has no finding for: %s"):format(row[1]), function()
      local code, _, text = check { ["fsm.lua"] = machine(row[1], row[2]) }
      assert.same({ 0, "check: 1 file, 0 findings\n" }, { code, text })
    end)
  end

  it("locates syntax errors and load errors in each file of an app", function()
    local good = machine "return 1"
    for _, row in ipairs {
      {
        { ["fsm.lua"] = "return {\n" },
        "app/fsm.lua:2: unexpected symbol near <eof> [syntax]",
      },
      {
        { ["fsm.lua"] = "return 7" },
        "app/fsm.lua: fsm.lua must return a table with `commands` [loading]",
      },
      { { ["fsm.lua"] = "\nerror 'at once'" }, "app/fsm.lua:2: at once [loading]" },
      {
        { ["fsm.lua"] = good, ["api.lua"] = "return {\n" },
        "app/api.lua:2: unexpected symbol near <eof> [syntax]",
      },
      {
        { ["fsm.lua"] = good, ["api.lua"] = "\nerror 'no api'" },
        "app/api.lua:2: no api [loading]",
      },
      {
        { ["fsm.lua"] = good, ["policy.lua"] = "\nreturn { admitt = function() end }" },
        "admitt",
      },
      {
        { ["fsm.lua"] = good, ["sim.lua"] = "return { comands = {} }" },
        "no field comands: did you mean commands?",
      },
    } do
      local _, text = expect.exit(1, check(row[1], "--entries 5"))
      assert.matches(row[2], text, 1, true)
      assert.is_nil(text:find("traceback", 1, true))
    end
  end)

  it("applies its rules to modules that fsm.lua requires, but not to api.lua", function()
    local code, lines, text = check {
      ["fsm.lua"] = machine("return require('helper').next()", ""),
      ["helper.lua"] = "local M = { n = 0 }\nfunction M.next() M.n = M.n + 1 return "
        .. "M.n end\nreturn M",
      ["api.lua"] = "local n = os.time()\nlocal function start() n = n + 1 return 2 ^ n end\n"
        .. "return { start = start }",
    }
    assert.equal(1, code)
    assert.equal(2, #lines, text)
    assert.matches(
      "^app/helper.lua:2: `M.n = ...` changes M, which is not in the state",
      lines[1]
    )
    assert.equal("check: 3 files, 1 finding", lines[2])
  end)

  it("finds the globals that handlers set, except those of api.globals", function()
    local code, lines, text = check {
      ["fsm.lua"] = machine "",
      ["aid.lua"] = "Aid = {}\nreturn function() hits = 1\nlast = 1 end",
      ["api.lua"] = [[local api = { routes = { ["GET /aid"] = require "aid" } } n = 0
        local function connect() db = {} end
        function api.start() connect() started = true end
        api.routes["GET /n"] = function(request) hits = 1
          n = tonumber(request.query.n) end
        api.globals = { "hits" }
        return api]],
    }
    assert.same({ 1, 3 }, { code, #lines }, text)
    assert.matches("^app/aid.lua:3: last is a global", lines[1])
    assert.matches("^app/api.lua:5: n is a global.*declare it `local`.*%[global%]$", lines[2])
  end)

  it(
    "notes the globals that handlers read, and that neither a worker nor the app sets",
    function()
      local files = {
        ["fsm.lua"] = machine "",
        ["api.lua"] = [[local names = {}
        for name in pairs(_G) do names[#names + 1] = name end
        error(("<%s>"):format(table.concat(names, ",")))]],
      }
      local of_worker = assert(select(3, check(files)):match "<([%w_,]+)>")
      files["words.lua"] = "Words = {} _G.Rules = {}"
      files["api.lua"] = ([[require "words"
      local function all() return Words, Rules, unpack or table.unpack, %s end
      local function read(request) return 200, json.decode(request.body) end
      return { routes = { ["POST /read"] = read } }]]):format(of_worker)
      local code, lines, text = check(files)
      assert.same({ 0, 2 }, { code, #lines }, text)
      assert.matches("^app/api.lua:3: note: there is no variable json here", lines[1])
    end
  )

  it(
    "lets a module probe for features as it loads, and honours `check: ignore file`",
    function()
      local library = "local unpack = table.unpack or unpack\nlocal M, n = {}, 0\n"
        .. "function M.f() n = n + 1 return os.clock(unpack {}) end\nreturn M"
      local files = {
        ["fsm.lua"] = machine("return library.f()", "local library = require 'library' "),
        ["library.lua"] = library,
      }
      local _, lines, text = check(files)
      assert.equal(3, #lines, text)
      assert.matches("^app/library.lua:3: os.clock", lines[1])
      assert.matches("^app/library.lua:3: this assignment changes n", lines[2])
      files["library.lua"] = "-- Somebody's. check: ignore file\n" .. library
      assert.equal("check: 2 files, 0 findings\n", select(3, check(files)))
    end
  )

  it(
    "replays a log, and finds machines that disagree after queries and after a restore",
    function()
      -- Each entry goes to the plain machine, then to the one that answers queries, then to the
      -- restored one.
      local function replay(body, expression)
        local source = ("return { commands = { sell = function(state, _, ctx) %s end } }"):format(
          body
        )
        local scratch = cluster.folder()
        local _ <close> = setmetatable({}, { __close = function() cluster.remove(scratch) end })
        return check(
          { ["fsm.lua"] = source },
          "--entries 50",
          shim.wrong_strtod(scratch .. "/strtod", expression)
        )
      end
      local _, lines, text =
        replay("return math.floor(tonumber(ctx.index .. '.00000'))", "calls % 3 == 2")
      assert.equal(2, #lines, text)
      assert.matches(
        "^app/fsm.lua: entry %d+, sell {}: it answers 0, but 1 on a node that answers queries",
        lines[1]
      )
      assert.equal("check: 1 file, 1 finding; machines differ", lines[2])
      _, lines, text = replay("state.n = tonumber(ctx.index .. '.00000')", "calls % 3 == 0")
      assert.equal(2, #lines, text)
      assert.matches(
        "^app/fsm.lua: entry %d+, sell {}: its state differs on a node that was restored",
        lines[1]
      )
    end
  )

  it("reports an error raised by a command from sim.lua, with its line", function()
    local code, _, text = check({
      ["fsm.lua"] = machine "\nreturn command.key .. 1",
      ["sim.lua"] = "return { commands = { run = function() return {} end } }",
    }, "--entries 20")
    assert.equal(1, code)
    assert.matches(
      "app/fsm.lua:2: attempt to concatenate a nil value (field 'key') [raises]",
      text,
      1,
      true
    )
  end)

  it("does not call api.actions unread when fsm.lua fails to load its modules", function()
    local _, lines =
      check { ["fsm.lua"] = "error 'oops'", ["api.lua"] = "return { actions = {} }" }
    assert.same({ "app/fsm.lua:1: oops [loading]", "check: 2 files, 1 finding" }, lines)
  end)

  it("only notes an internal command that fails on generated calls", function()
    local app = {
      ["fsm.lua"] = machine "return ctx.due // 1000",
      ["api.lua"] = "return { access = { ['*'] = 'internal' } }",
    }
    local lines = expect.exit(0, check(app, "--entries 20"))
    assert.matches("note: every command run fails", lines[1])
    app["sim.lua"] = "return { commands = { run = function() return {} end } }"
    expect.exit(1, check(app, "--entries 20"))
  end)

  it("makes up one series of calls, and ends it early only without --entries", function()
    local app = { ["fsm.lua"] = machine "for _ = 1, 5e3 do end" }
    assert.matches("; 400 entries applied", expect.exit(0, check(app, ""))[1])
    assert.matches("; 450 entries applied", expect.exit(0, check(app, "--entries 450"))[1])
    app["fsm.lua"] = machine "error { code = 'no' }"
    assert.matches("rejected, 30 of 30", expect.exit(0, check(app, "--entries 30"))[1])
  end)

  it("does not end early while a command of sim.lua has yet to succeed", function()
    local app = {
      ["fsm.lua"] = machine "for _ = 1, 1e4 do end if ctx.index <= 300 then error { code = 'no' } end",
      ["sim.lua"] = "return { commands = { run = function() return {} end } }",
    }
    assert.matches("0 findings; 300 entries applied", expect.exit(0, check(app, ""))[1])
  end)

  it("names sim.lua once in a finding about it", function()
    local app =
      { ["fsm.lua"] = machine "", ["sim.lua"] = "return { commands = { gone = print } }" }
    assert.matches(
      "^app/sim.lua: commands.gone: ",
      expect.exit(1, check(app, "--entries 20"))[1]
    )
  end)

  it("names fields that nothing reads", function()
    local app = { ["fsm.lua"] = "local f = { commands = {}, querys = {} }\nreturn f" }
    local _, lines = check(app, "--entries 0")
    assert.equal(
      "app/fsm.lua: nothing reads `querys`: write `queries`, or make it a local [loading]",
      lines[1]
    )
    _, lines = check { ["fsm.lua"] = "return { commands = {}, limits = {} }" }
    assert.equal("app/fsm.lua: nothing reads `limits`: make it a local [loading]", lines[1])
  end)

  for _, row in ipairs { -- a field of api.lua, a field of fsm.lua, and the expected message
    {
      "access = { Audit = 'admin' }",
      "",
      "the app has no such command or query: did you mean `audit`",
    },
    { "access = { flushall = 'admin' }", "", "did you mean `FLUSHALL`" },
    { "access = { ['GET /audit'] = 'admin' }", "", "the app has no such route" },
    { "access = { admit = 'admin' }", "", "correct or remove the name" },
    { "access = { [''] = 'admin' }", "", "correct or remove the name" },
    { "access = { ['GET /reports/*'] = 'admin' }", "", "the app has no such route" },
    { "access = { ['flows.*'] = 'write' }", "", "the app has no such module" },
    {
      "access = { audit = 'everybody' }",
      "",
      "the rule of `audit` is not one of public, user",
    },
    { "access = { FLUSHALL = 'read' }", "", "the role read, which cannot write" },
    { "ACCESS = { audit = 'admin' }", "", "an api has no `ACCESS`: it has `access`" },
    {
      "limits = {}",
      "",
      "nothing reads `limits`: make it a local if it is your own, or upgrade",
    },
    { "actions = {}", "", "nothing reads `actions`: use workflows" },
    { "arguments = { audit = {} }", "", "declare them in fsm.lua" },
    {
      "start = function() api.access = { audit = 'admin' } end",
      "",
      "set it outside start()",
    },
    {
      "",
      "access = { audit = 'admin' }",
      "`access`: write fsm.declare.NAME = { access = ... } [loading]",
    },
    { "results = { audit = 'any' }", "", "nothing reads `results`" },
    { "", "Queries = {}", "write `queries`, or make it a local [loading]" },
  } do
    it("rejects a declaration that would have no effect: " .. row[1] .. row[2], function()
      local code, _, text = check {
        ["api.lua"] = "local api api = { " .. row[1] .. " } return api",
        ["fsm.lua"] = "return { commands = { FLUSHALL = type }, queries = { audit = type }, "
          .. row[2]
          .. " }",
      }
      assert.equal(1, code)
      assert.matches(row[3], text, 1, true)
    end)
  end

  it("generates users for an app that reads ctx.user, unless sim.lua provides them", function()
    local files = {
      ["fsm.lua"] = [[
return { commands = { visit = function(state, _, ctx) state[ctx.user.id] = true end },
  queries = { known = function(state, _, ctx) return state[ctx.user.id] end } }]],
    }
    assert.matches(
      "^check: 1 file, 0 findings",
      expect.exit(0, check(files, "--entries 60"))[1]
    )
    files["sim.lua"] = "return { user = function() return nil end }"
    assert.matches(
      "nil value %(field .user.%)",
      expect.exit(1, check(files, "--entries 60"))[1]
    )
  end)

  it("names the code of a rejection that has no message", function()
    local fsm = "return { commands = { a = function() end }, queries = { q = function() error { "
      .. 'code = "%s" } end } }'
    for _, code in ipairs { "forbidden", "bad_request" } do
      assert.matches(
        "every query q is rejected, 9 of 9: the state machine rejected the command %(" .. code,
        expect.exit(0, check({ ["fsm.lua"] = fsm:format(code) }, "--entries 9"))[1]
      )
    end
  end)

  it("reports commands and queries that always fail, since they were not tested", function()
    local fsm = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { n = 0 } end
function fsm.commands.put(state, command) state.totals.n = command.n end
function fsm.commands.no() error { code = "no", message = "never", status = 200 } end
function fsm.commands.add(state, command) state.n = state.n + (command.by or 1) end
function fsm.queries.get(state, query) return state.items[query.key] end
fsm.declare = { add = { arguments = { by = "integer?" } }, put = { arguments = { n = "integer?" } },
  get = { arguments = { key = "string?" } } }
return fsm]]
    local lines = expect.exit(1, check({ ["fsm.lua"] = fsm }, "--entries 60"))
    assert.matches(
      "^app/fsm.lua:3: every command put fails, (%d+) of %1: attempt to index a nil value "
        .. "%(field 'totals'%)",
      lines[1]
    )
    assert.matches(
      "^app/fsm.lua:6: every query get fails, (%d+) of %1: .* %[never done%]$",
      lines[2]
    )
    assert.matches(
      "^app/fsm.lua: note: every command no is rejected, (%d+) of %1: never %(no%). "
        .. "Its arguments are made up",
      lines[3]
    )
    assert.equal(
      "app/fsm.lua: command no: an error has the status 200: it is a whole number from 400 to 599, "
        .. "or the client gets 409 [status]",
      lines[4]
    )
    -- A rejection may well be correct, so it is only a note.
    assert.matches("^check: 1 file, 3 findings; 60 entries applied", lines[5])
    assert.equal(5, #lines)
  end)

  it("gives one note for all that fails only on made-up arguments", function()
    local app = {
      ["fsm.lua"] = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { sum = 0 } end
function fsm.commands.add(state, command) state.sum = state.sum + command.line.price.cents end
function fsm.commands.close() error { code = "not_open" } end
function fsm.queries.times(state, query) return state.sum * query.rate.factor.value end
return fsm]],
    }
    local lines = expect.exit(0, check(app, "--entries 60"))
    assert.matches(
      "^app/fsm.lua: note: 3 commands and queries never succeeded .*: add, close, times%. "
        .. "For example, add: fsm.lua:3: attempt to index .*sim.lua %[never done%]$",
      lines[1]
    )
    assert.matches("^check: 1 file, 0 findings", lines[2])
    app["sim.lua"] = "return { invariants = { fine = function() return true end } }"
    assert.same(lines[1], expect.exit(0, check(app, "--entries 60"))[1])
    app["sim.lua"] = "return { commands = { close = function() return {} end } }"
    local _, text = expect.exit(1, check(app, "--entries 60"))
    assert.matches("app/fsm.lua: every command close is rejected", text)
    assert.matches("60 entries may be too few: .* with a larger %-%-entries", text)
  end)

  describe("runs the health functions, and", function()
    local function with_health(body)
      local source = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { n = 0 } end
function fsm.commands.add(state) state.n = state.n + 1 end
function fsm.health(state) %s end
return fsm]]
      return { ["fsm.lua"] = source:format(body) }
    end

    it("finds a result that a node would report as broken, once", function()
      for body, why in pairs {
        ['return { "late" }'] = "problem 1 is a string, not a table",
        ['return "late"'] = "it must return a list of problems, not a string",
        ['return { { code = "late" } }'] = "problem 1 needs a `message`",
        ["return state.gone.late"] = "attempt to index a nil value",
        ["while true do end"] = "",
      } do
        for _, entries in ipairs { 0, 20 } do
          local lines = expect.exit(1, check(with_health(body), "--entries " .. entries))
          assert.matches(
            "the app's health function fails: " .. why .. ".*%[health%]$",
            lines[1]
          )
          assert.matches("^check: 1 file, 1 finding", lines[2])
        end
      end
    end)

    it("finds a wrong result that only one of the later states has", function()
      local app = with_health 'return { state.n == 7 and "late" or nil }'
      assert.matches("is a string.*%[health%]$", expect.exit(1, check(app, "--entries 20"))[1])
    end)

    it("names the module whose function fails", function()
      local app = with_health ""
      app["fsm.lua"] = app["fsm.lua"]:gsub(
        "return fsm$",
        'fsm.use("own", { version = 1, health = function() return { "late" } end }) %0'
      )
      assert.matches("health function of the module own fails", expect.exit(1, check(app))[1])
    end)

    it("only notes an error in a state that made-up arguments have built", function()
      local app = with_health 'assert(state.n < 7, "odd")'
      assert.matches(
        "^app/fsm.lua:4: note: the app's health function fails: odd.*%[health%]$",
        expect.exit(0, check(app, "--entries 20"))[1]
      )
      app["sim.lua"] = "return { commands = { add = function() return {} end } }"
      expect.exit(1, check(app, "--entries 20"))
    end)

    it("accepts the problems that they report", function()
      local app = with_health 'return { { code = "late", message = "pay", count = state.n } }'
      assert.equal(1, #expect.exit(0, check(app, "--entries 20")))
    end)
  end)

  it("prints JSON with --json, and the same output for the same seed", function()
    local _, text = expect.exit(
      1,
      check({ ["fsm.lua"] = machine "local m = { __lt = 1 }" }, "--json --entries 10")
    )
    assert.matches(
      '^{"access":%b{},"entries":10,"files":1,'
        .. '"findings":%[{"file":"fsm.lua","line":1,"rule":"order","text":"only',
      text
    )
    assert.equal(
      text,
      select(
        3,
        check({ ["fsm.lua"] = machine "local m = { __lt = 1 }" }, "--json --entries 10")
      )
    )
    assert.same({
      0,
      '{"access":{"commands":{"add":"write"},"queries":{"get":"read"},"routes":{}},'
        .. '"entries":0,"files":1,"findings":[]}\n',
    }, { shell.run("'%s' check examples/counter.lua --json --entries 0", shell.program) })
  end)

  it("reports a missing app or an invalid flag in one line", function()
    for arguments, row in pairs {
      [""] = { 2, "check: which app?" },
      ["/nowhere"] = { 1, "check: there is no app at /nowhere" },
      ["examples"] = { 1, "has no fsm.lua" },
      ["examples/kv --entries many"] = { 2, "not a whole number" },
    } do
      local code, text = shell.run("'%s' check %s", shell.program, arguments)
      assert.equal(row[1], code)
      assert.matches(row[2], text, 1, true)
      assert.matches("^moonclave: [^\n]+\n$", text)
    end
  end)
end)

it("the analyser parses and links every Lua file of the project #deep", function()
  local paths = shell.lines(shell.must "find lua spec examples scripts -name '*.lua'")
  assert.is_true(#paths > 100)
  for _, path in ipairs(paths) do
    local text = shell.read(path):gsub("^#", "--")
    local fine, program =
      pcall(require "moonclave.kit.source.program".of, { ["fsm.lua"] = text })
    assert.is_true(fine and program.fsm.has["fsm.lua"], path .. ": " .. tostring(program))
  end
end)
